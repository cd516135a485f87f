//! [`ViewLayout`]: what the binder records about a query in order to print it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use pontoon_catalog::settings::variables::reports_later_version;
use pontoon_catalog::stored_sql::defined_names::StoredQuery;
use pontoon_parse::{LockClauseId, NodeId, SyntaxNode, parse_query};
use pontoon_types::{Datum, PgType};
use sqlparser::ast::{Expr as Ast, InTarget, LockClause, Query, SetExpr, TableFactor};

use super::clauses::{lock_text, outputs, unwrapped};
use super::expression::{BREAK, QueryPrinter, indented};
use crate::analysis::same::same;
use crate::analysis::walk::any_expr;
use crate::context::{BindContext, Binder};
use crate::queries::query::BoundSubquery;
use crate::scope::names::{Level, NamedTable, Namespace};
use crate::state::recording::Recording;
use crate::tree::{BoundQuery, ColId, Expr, Rel};

/// The recorded parts of a query.
#[derive(Default)]
pub(crate) struct ViewLayout {
    /// Whether redundant parentheses are omitted.
    pub(super) is_pretty: bool,
    /// The columns of the outermost query are printed without their table.
    has_bare_columns: bool,
    pub(super) bound: BTreeMap<NodeId, Expr>,
    /// The text of each locking clause.
    pub(super) locks: BTreeMap<LockClauseId, String>,
    /// The text of each item in FROM.
    pub(super) items: BTreeMap<NodeId, String>,
    /// The text of each expression that its bound form does not determine, such as a column or a subquery.
    forms: BTreeMap<Vec<FormId>, Vec<(Expr, String)>>,
    /// The row type of each reference to a whole row.
    pub(super) row_types: BTreeMap<NodeId, PgType>,
    /// The columns that stand for calls, such as those of aggregates.
    pub(super) call_results: BTreeSet<ColId>,
    /// Whether a join has an alias, which hides its tables from a locking clause.
    has_join_alias: bool,
    /// The names of the WITH queries, which hide tables.
    pub(super) cte_names: BTreeSet<String>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum FormId {
    Column(u32),
    Subquery(u32),
}

/// The columns and subqueries of an expression. Only expressions that agree in them need to be compared.
fn ids_in(e: &Expr) -> Vec<FormId> {
    let (mut ids, mut pending) = (Vec::new(), vec![e]);
    while let Some(e) = pending.pop() {
        match e {
            Expr::Column(id, _) => ids.push(FormId::Column(id.0)),
            Expr::Subquery(query) => ids.push(FormId::Subquery(query.id.0)),
            _ => e.for_each_child(&mut |child| pending.push(child)),
        }
    }
    ids
}

impl ViewLayout {
    pub(super) fn form_of(&self, e: &Expr) -> Option<&String> {
        self.forms
            .get(&ids_in(e))?
            .iter()
            .find_map(|(own, text)| same(own, e).then_some(text))
    }
}

impl Binder<'_> {
    fn printer<'p>(&'p self, layout: &'p ViewLayout) -> QueryPrinter<'p> {
        QueryPrinter {
            layout,
            cx: &self.cx,
            clauses: &self.clauses,
            spellings: &self.spellings,
            has_bare_columns: false,
            has_visible_names: true,
        }
    }

    /// Runs `record` if a query is to be printed. If that fails, the recording ends.
    fn record(&mut self, record: impl FnOnce(&mut Self, &mut ViewLayout) -> Option<()>) {
        if let Some(mut layout) = self.recording.take_layout()
            && record(self, &mut layout).is_some()
        {
            self.recording = Recording::Layout(layout);
        }
    }

    pub(crate) fn record_expression(&mut self, written: &Ast, bound: &Expr, level: &Level<'_>) {
        self.record(|binder, layout| {
            let copy = binder.clone_within_limit(bound).ok()?;
            layout.bound.insert(written.id(), copy);
            match (written, bound) {
                (Ast::Identifier(_), Expr::Row(..) | Expr::Case { .. }) => {
                    let row = binder.with_row_type(written, bound.clone(), level).ok()?;
                    layout.row_types.insert(written.id(), row.ty());
                }
                (Ast::Function(_), Expr::Column(id, _)) => {
                    layout.call_results.insert(*id);
                }
                _ => {}
            }
            let bound = match (written, bound) {
                (
                    Ast::In {
                        target: InTarget::Subquery(_),
                        ..
                    },
                    Expr::Not(test),
                ) => &**test,
                _ => bound,
            };
            let printer = QueryPrinter {
                has_bare_columns: layout.has_bare_columns && level.parent.is_none(),
                ..binder.printer(layout)
            };
            let Some(text) = printer.form(written, bound, level)? else {
                return Some(());
            };
            match layout.form_of(bound) {
                // A column's name must be valid in all places.
                Some(other) if *other != text => return None,
                Some(_) => {}
                None => layout
                    .forms
                    .entry(ids_in(bound))
                    .or_default()
                    .push((bound.clone(), text)),
            }
            Some(())
        });
    }

    /// Records the type that a literal in a select list or in VALUES has received.
    pub(crate) fn record_target(&mut self, written: &Ast, bound: &Expr) {
        if let (Some(layout), Expr::Const(..)) = (self.recording.layout(), bound) {
            layout.bound.insert(written.id(), bound.clone());
        }
    }

    /// Records the types that a set operation has given to the literals of its operands.
    pub(crate) fn record_set_operands(
        &mut self,
        written: [&SetExpr; 2],
        bound: [&BoundSubquery; 2],
    ) {
        for (written, bound) in written.into_iter().zip(bound) {
            if self.recording.layout().is_some()
                && let (SetExpr::Select(_), Rel::Project { exprs, .. }) =
                    (unwrapped(written), &bound.rel)
            {
                for ((item, _), (value, _)) in outputs(written).into_iter().flatten().zip(exprs) {
                    self.record_target(item, value);
                }
            }
        }
    }

    /// Records the casts of arguments that are printed from their syntax.
    pub(crate) fn record_arguments<'q>(
        &mut self,
        written: impl Iterator<Item = &'q Ast>,
        bound: &[Expr],
    ) {
        if let Some(layout) = self.recording.layout() {
            layout
                .bound
                .extend(written.map(Ast::id).zip(bound.iter().cloned()));
        }
    }

    pub(crate) fn record_lock(
        &mut self,
        id: LockClauseId,
        clause: &LockClause,
        covered: &[&NamedTable],
    ) {
        self.record(|binder, layout| {
            let is_weak = binder.clauses.is_weak_lock(id);
            let locked = covered.iter().filter(|item| !item.lockable_keys.is_empty());
            let text: String = locked
                .map(|item| lock_text(clause, is_weak, &item.alias))
                .collect();
            if text.is_empty() || layout.has_join_alias {
                return None;
            }
            layout.locks.insert(id, text);
            Some(())
        });
    }

    pub(crate) fn record_from_item(&mut self, item: &TableFactor, names: &Namespace) {
        self.record(|binder, layout| {
            let text = binder.printer(layout).item(item, names)?;
            layout.has_join_alias |= matches!(item, TableFactor::NestedJoin { alias: Some(_), .. });
            layout.items.insert(item.id(), text);
            Some(())
        });
    }
}

/// Prints the query `sql` by `print`. Returns the text, and its bound form if that equals the query's.
fn printed(
    cx: &BindContext<'_>,
    sql: &str,
    layout: ViewLayout,
    print: impl FnOnce(QueryPrinter<'_>, &Query) -> Option<String>,
) -> Option<(String, BoundQuery)> {
    let new_binder = || Binder::new(cx).without_policies().without_folding();
    let (query, mut binder) = (parse_query(sql).ok()?, new_binder());
    binder.recording = Recording::Layout(Box::new(ViewLayout {
        cte_names: pontoon_parse::cte_names(sql),
        ..layout
    }));
    let stored = binder.in_stored_sql(|binder| binder.query(&query)).ok()?;
    let layout = binder.recording.take_layout()?;
    let text = print(binder.printer(&layout), &query)?.replace(BREAK, "\n");
    // A dump restores the definition from this text, and a written cast does not always equal an implicit one.
    let shown = new_binder()
        .stored_query(StoredQuery {
            sql: &text,
            names: None,
        })
        .ok()?;
    (outline(&shown.rel) == outline(&stored.rel)).then_some((text, shown))
}

/// The [current text](crate::current_text) of a view with these column names, for the search path of `cx`.
/// Its types, functions and constants keep their stored form.
pub fn laid_out(
    cx: &BindContext<'_>,
    sql: &str,
    names: &[&str],
    is_pretty: bool,
) -> Option<String> {
    let has_bare_columns = reports_later_version(cx.eval) && reads_one_table(sql);
    let layout = ViewLayout {
        is_pretty,
        has_bare_columns,
        ..ViewLayout::default()
    };
    let (text, shown) = printed(cx, sql, layout, |printer, query| {
        QueryPrinter {
            has_bare_columns,
            ..printer
        }
        .query(query, names)
    })?;
    let own = shown.output.iter().map(|column| &*column.name);
    own.eq(names.iter().copied()).then_some(text)
}

/// [`laid_out`] for the condition in the query of a policy.
pub(crate) fn laid_out_condition(cx: &BindContext<'_>, sql: &str) -> Option<String> {
    let (layout, mut condition) = (
        ViewLayout {
            has_bare_columns: true,
            ..ViewLayout::default()
        },
        String::new(),
    );
    printed(cx, sql, layout, |printer, query| {
        let SetExpr::Select(select) = &*query.body else {
            return None;
        };
        let table = printer
            .layout
            .items
            .get(&select.from.first()?.relation.id())?;
        condition = QueryPrinter {
            has_bare_columns: true,
            ..printer
        }
        .expr(select.selection.as_ref()?)?;
        Some(format!("SELECT FROM {table} WHERE {condition}"))
    })?;
    // No query encloses it, so it has one level of indentation less.
    Some(
        condition
            .replace(&indented(BREAK, 8), BREAK)
            .replace(BREAK, "\n"),
    )
}

/// The type of each expression of a tree in turn, with its function, value or column. It omits what printing may
/// change: the nesting of AND and OR, and the NULL of an ELSE.
pub(crate) fn outline(rel: &Rel) -> Vec<(PgType, String)> {
    let (nodes, columns) = (RefCell::new(Vec::new()), RefCell::new(BTreeMap::new()));
    any_expr(rel, &|e| {
        let detail = match e {
            Expr::And(_) | Expr::Or(_) | Expr::Const(Datum::Null, _) => return false,
            Expr::Call { function, .. } | Expr::ArrayCompare { function, .. } => {
                function.name.to_owned()
            }
            Expr::UserCall { callee, .. } => format!("{:?}", callee.signature),
            Expr::Const(value, _) => format!("{value:?}"),
            Expr::Column(id, _) => {
                let next = columns.borrow().len();
                columns.borrow_mut().entry(*id).or_insert(next).to_string()
            }
            _ => String::new(),
        };
        nodes.borrow_mut().push((e.ty(), detail));
        false
    });
    nodes.into_inner()
}

/// From version 16 PostgreSQL prints the columns of such a query without their table.
fn reads_one_table(sql: &str) -> bool {
    let Ok(query) = parse_query(sql) else {
        return false;
    };
    let SetExpr::Select(select) = &*query.body else {
        return false;
    };
    query.with.is_none()
        && matches!(&*select.from, [only] if only.joins.is_empty() && matches!(only.relation, TableFactor::Table { .. }))
}
