//! SEARCH and CYCLE of a recursive WITH query. sqlparser's syntax has no place for them, so the parser writes them
//! into the `settings` of the query, and the binder reads them from there.

use sqlparser::ast::{Expr, Ident, Query, Setting, Value};

use crate::cursor::{Parse, Parser};
use crate::expressions::expr::expr;

/// SEARCH ... FIRST BY `columns` SET `sequence`.
pub struct Search<'q> {
    pub is_breadth_first: bool,
    pub columns: Vec<&'q Ident>,
    pub sequence: &'q Ident,
}

/// CYCLE `columns` SET `mark` TO `values[0]` DEFAULT `values[1]` USING `path`.
pub struct Cycle<'q> {
    pub columns: Vec<&'q Ident>,
    pub mark: &'q Ident,
    pub values: [&'q Expr; 2],
    pub path: &'q Ident,
}

/// Both clauses.
#[derive(Default)]
pub struct Traversal<'q> {
    pub search: Option<Search<'q>>,
    pub cycle: Option<Cycle<'q>>,
}

fn names(items: &[Expr]) -> Vec<&Ident> {
    let names = items.iter().filter_map(|item| match item {
        Expr::Identifier(name) => Some(name),
        _ => None,
    });
    names.collect()
}

impl<'q> Traversal<'q> {
    /// The clauses of a WITH query; `None` if it has neither.
    pub fn of(query: &'q Query) -> Option<Self> {
        let mut found = Self::default();
        for Setting { key, value } in query.settings.as_ref()? {
            let Expr::Tuple(items) = value else { continue };
            match (key.value.as_str(), items.as_slice()) {
                (
                    "cycle",
                    [
                        columns @ ..,
                        Expr::Identifier(mark),
                        to,
                        default,
                        Expr::Identifier(path),
                    ],
                ) => {
                    let (columns, values) = (names(columns), [to, default]);
                    found.cycle = Some(Cycle {
                        columns,
                        mark,
                        values,
                        path,
                    });
                }
                (order, [columns @ .., Expr::Identifier(sequence)]) => {
                    let (columns, is_breadth_first) = (names(columns), order == "breadth");
                    found.search = Some(Search {
                        is_breadth_first,
                        columns,
                        sequence,
                    });
                }
                _ => {}
            }
        }
        Some(found)
    }
}

/// Parses the optional clauses after a WITH query into its `settings`.
pub(crate) fn parse(p: &mut Parser<'_>, query: &mut Query) -> Parse<()> {
    let name = |p: &mut Parser<'_>| p.column_id().map(Expr::Identifier);
    let mut add = |key: &str, items| {
        let (key, value) = (Ident::new(key), Expr::Tuple(items));
        query
            .settings
            .get_or_insert_default()
            .push(Setting { key, value });
    };
    if p.eat(&["search"]) {
        let order = if p.at(&["breadth"]) {
            "breadth"
        } else {
            "depth"
        };
        p.expect_words(&[order, "first", "by"])?;
        let mut items = p.commas(name)?;
        p.expect_words(&["set"])?;
        items.push(name(p)?);
        add(order, items);
    }
    if p.eat(&["cycle"]) {
        let mut items = p.commas(name)?;
        p.expect_words(&["set"])?;
        items.push(name(p)?);
        if p.eat(&["to"]) {
            items.push(expr(p)?);
            p.expect_words(&["default"])?;
            items.push(expr(p)?);
        } else {
            items.extend([true, false].map(|value| Expr::value(Value::Boolean(value))));
        }
        p.expect_words(&["using"])?;
        items.push(name(p)?);
        add("cycle", items);
    }
    Ok(())
}
