//! Prints the clauses of a view's query, each on its own line.

use pontoon_base::stack::with_stack;
use pontoon_catalog::names::parts;
use pontoon_parse::{LockClauseId, Sample, SyntaxNode};
use pontoon_types::defined::catalog_text::type_name;
use sqlparser::ast::{
    Distinct, Expr as Ast, FunctionArg, GroupByExpr, Ident, JoinConstraint, JoinOperator,
    LimitClause, LockClause, LockType, NamedWindowDefinition, NamedWindowExpr, NonBlock,
    ObjectName, OrderByKind, Query, Select, SelectItem, SetExpr, SetQuantifier, TableAlias,
    TableFactor, TableWithJoins, With,
};

use super::expression::{BREAK, QueryPrinter, append, indented, joined};
use crate::context::Binder;
use crate::definitions::deparse::identifier;
use crate::definitions::spelling::{label, named_value};
use crate::queries::from::{Relation, name_parts};
use crate::queries::query::output_position;
use crate::scope::names::Namespace;
use crate::syntax::output_name;
use crate::syntax::position::strip_parens;
use crate::tree::Expr;

fn name_list<'q>(names: impl IntoIterator<Item = &'q str>) -> String {
    Vec::from_iter(names.into_iter().map(identifier)).join(", ")
}

pub(super) fn qualified(name: &ObjectName) -> String {
    Vec::from_iter(parts(name).iter().map(|part| identifier(part))).join(".")
}

fn alias_text(alias: &TableAlias) -> Option<String> {
    let name = identifier(&alias.name.value);
    match alias.columns.as_slice() {
        [] => Some(name),
        columns if columns.iter().any(|column| column.data_type.is_some()) => None,
        columns => Some(format!(
            "{name}({})",
            name_list(columns.iter().map(|column| &*column.name.value))
        )),
    }
}

/// The alias of an item in FROM, with all its columns.
fn full_alias(names: &Namespace, has_types: bool) -> Option<String> {
    let columns = joined(&names.columns, ", ", |column| {
        let ty = has_types.then(|| format!(" {}", type_name(column.expr.ty())));
        Some(identifier(&column.name) + &ty.unwrap_or_default())
    })?;
    Some(format!(
        "{}({columns})",
        identifier(&names.tables.first()?.alias)
    ))
}

fn prefixed(is_set: bool, keyword: &str, text: String) -> String {
    if is_set {
        format!("{keyword} {text}")
    } else {
        text
    }
}

/// The expression and the name of each column of a query, by its first SELECT.
pub(super) fn outputs(mut body: &SetExpr) -> Option<Vec<(&Ast, String)>> {
    let select = loop {
        match body {
            SetExpr::Select(select) => break select,
            SetExpr::Query(query) => body = &query.body,
            SetExpr::SetOperation { left, .. } => body = left,
            _ => return None,
        }
    };
    let items = select.projection.iter().map(|item| match item {
        SelectItem::UnnamedExpr(e) => Some((e, output_name::of(e))),
        SelectItem::ExprWithAlias { expr, alias } => Some((expr, alias.value.clone())),
        _ => None,
    });
    items.collect()
}

/// Appends a clause on a new line. Its `keywords` include their indentation.
fn add_clause(out: &mut String, keywords: &str, text: &str) {
    out.extend([BREAK, keywords, " "]);
    append(out, text);
}

/// The body within any parentheses that have no clauses of their own.
pub(super) fn unwrapped(mut body: &SetExpr) -> &SetExpr {
    while let SetExpr::Query(query) = body
        && query.with.is_none()
        && query.order_by.is_none()
        && query.limit_clause.is_none()
        && query.fetch.is_none()
        && query.locks.is_empty()
    {
        body = &query.body;
    }
    body
}

/// The keywords of a set operation; `None` for another body.
fn set_keywords(body: &SetExpr) -> Option<String> {
    match unwrapped(body) {
        SetExpr::SetOperation {
            op,
            set_quantifier: SetQuantifier::All,
            ..
        } => Some(format!("{op} ALL")),
        SetExpr::SetOperation { op, .. } => Some(op.to_string()),
        _ => None,
    }
}

/// The line of a locking clause for one item of FROM.
pub(super) fn lock_text(clause: &LockClause, is_weak: bool, item: &str) -> String {
    let strength = match (clause.lock_type, is_weak) {
        (LockType::Update, false) => "UPDATE",
        (LockType::Update, true) => "NO KEY UPDATE",
        (LockType::Share, false) => "SHARE",
        (LockType::Share, true) => "KEY SHARE",
    };
    let wait = match clause.nonblock {
        Some(NonBlock::Nowait) => " NOWAIT",
        Some(NonBlock::SkipLocked) => " SKIP LOCKED",
        None => "",
    };
    format!("{BREAK} FOR {strength} OF {}{wait}", identifier(item))
}

impl QueryPrinter<'_> {
    /// `names` replace those of the first output columns.
    pub(super) fn query(&self, query: &Query, names: &[&str]) -> Option<String> {
        let mut out = query
            .with
            .as_ref()
            .map_or(Some(String::new()), |with| self.with(with))?;
        out.push_str(&self.body(&query.body, names)?);
        if let Some(OrderByKind::Expressions(keys)) =
            query.order_by.as_ref().map(|order| &order.kind)
        {
            add_clause(
                &mut out,
                "  ORDER BY",
                &self.sort_keys(keys, |key| self.output_key(key, &query.body))?,
            );
        }
        if let Some(LimitClause::LimitOffset { limit, offset, .. }) = &query.limit_clause {
            if let Some(offset) = offset {
                add_clause(&mut out, " OFFSET", &self.expr(&offset.value)?);
            }
            if let Some(limit) = limit {
                add_clause(&mut out, " LIMIT", &self.expr(limit)?);
            }
        }
        if let Some(fetch) = &query.fetch {
            let count = fetch
                .quantity
                .as_ref()
                .map_or(Some("1".to_owned()), |count| self.expr(count))?;
            match fetch.with_ties {
                true => add_clause(
                    &mut out,
                    " FETCH FIRST",
                    &format!("({count}) ROWS WITH TIES"),
                ),
                false => add_clause(&mut out, " LIMIT", &count),
            }
        }
        for index in 0..query.locks.len() {
            let query = query.id();
            out.push_str(self.layout.locks.get(&LockClauseId { query, index })?);
        }
        Some(out)
    }

    fn with(&self, with: &With) -> Option<String> {
        let inner = QueryPrinter {
            has_visible_names: true,
            ..*self
        };
        let queries = joined(&with.cte_tables, ", ", |cte| {
            if self.clauses.traversal(cte).is_some() {
                return None;
            }
            let query = indented(
                &format!("({BREAK}{}{BREAK})", inner.query(&cte.query, &[])?),
                8,
            );
            let option = cte.materialized.map(|option| format!("{option} "));
            Some(format!(
                "{} AS {}{query}",
                alias_text(&cte.alias)?,
                option.unwrap_or_default()
            ))
        })?;
        Some(format!(
            " WITH {}{queries}{BREAK}",
            if with.recursive { "RECURSIVE " } else { "" }
        ))
    }

    fn body(&self, body: &SetExpr, names: &[&str]) -> Option<String> {
        let body = unwrapped(body);
        with_stack(|| match body {
            SetExpr::Select(select) => self.select(select, body, names),
            SetExpr::Query(query) => Some(format!("({})", self.query(query, names)?)),
            SetExpr::Values(values) => {
                let rows = joined(&values.rows, ", ", |row| {
                    Some(format!(
                        "({})",
                        joined(&row.content, ",", |value| self.expr(value))?
                    ))
                });
                Some(format!(" VALUES {}", rows?))
            }
            SetExpr::SetOperation { left, right, .. } => {
                let nested =
                    |text: String| format!("({}{BREAK})", indented(&format!("{BREAK}{text}"), 8));
                let keywords = set_keywords(body)?;
                let first = match (self.body(left, names)?, set_keywords(left)) {
                    (text, Some(own)) if own != keywords => nested(text) + " ",
                    (text, _) => text + BREAK,
                };
                let later = QueryPrinter {
                    has_visible_names: false,
                    ..*self
                };
                Some(match (later.body(right, names)?, set_keywords(right)) {
                    (text, Some(_)) => format!("{first}{keywords} {}", nested(text)),
                    (text, None) => format!("{first}{keywords}{BREAK}{text}"),
                })
            }
            _ => None,
        })
    }

    /// Prints `select`, which is `body`.
    fn select(&self, select: &Select, body: &SetExpr, names: &[&str]) -> Option<String> {
        let mut out = match &select.distinct {
            Some(Distinct::On(keys)) => format!(
                " SELECT DISTINCT ON ({})",
                joined(keys, ", ", |key| self.output_key(key, body))?
            ),
            Some(Distinct::Distinct) => " SELECT DISTINCT".to_owned(),
            Some(Distinct::All) | None => " SELECT".to_owned(),
        };
        for (at, (e, name)) in outputs(body)?.iter().enumerate() {
            let text = self.target(e, name, names.get(at).copied())?;
            match (at, text.starts_with(BREAK)) {
                (0, _) => out.push(' '),
                (_, true) => out.push(','),
                (_, false) => out.extend([",", BREAK, "    "]),
            }
            append(&mut out, &text);
        }
        if !select.from.is_empty() {
            add_clause(
                &mut out,
                "   FROM",
                &joined(&select.from, &format!(",{BREAK}    "), |item| {
                    self.joins(item)
                })?,
            );
        }
        if let Some(condition) = &select.selection {
            add_clause(&mut out, "  WHERE", &self.expr(condition)?);
        }
        if let GroupByExpr::Expressions(keys, _) = &select.group_by
            && !keys.is_empty()
        {
            let keywords = if self.clauses.has_distinct_grouping(select) {
                "  GROUP BY DISTINCT"
            } else {
                "  GROUP BY"
            };
            add_clause(
                &mut out,
                keywords,
                &joined(keys, ", ", |key| self.group_key(key, body))?,
            );
        }
        if let Some(condition) = &select.having {
            add_clause(&mut out, " HAVING", &self.expr(condition)?);
        }
        if !select.named_window.is_empty() {
            let windows = joined(
                &select.named_window,
                ", ",
                |NamedWindowDefinition(name, window)| match window {
                    NamedWindowExpr::WindowSpec(window) => Some(format!(
                        "{} AS {}",
                        identifier(&name.value),
                        self.window(name.id(), window)?
                    )),
                    NamedWindowExpr::NamedWindow(_) => None,
                },
            );
            add_clause(&mut out, "  WINDOW", &windows?);
        }
        Some(out)
    }

    /// An item of a select list whose name is `own`, or `of_view` if it is a column of the view.
    fn target(&self, e: &Ast, own: &str, of_view: Option<&str>) -> Option<String> {
        let (text, name) = (self.expr(e)?, of_view.unwrap_or(own));
        if let row @ (Expr::Row(..) | Expr::Case { .. }) = self.bound(e)?
            && text.ends_with(".*")
        {
            // Without the cast, the star would be expanded.
            let ty = type_name(self.row_type(e).unwrap_or(row.ty()));
            return Some(format!("{text}::{ty} AS {}", identifier(name)));
        }
        let is_implied = match strip_parens(e) {
            Ast::Identifier(_) | Ast::CompoundIdentifier(_) => output_name::of(e) == name,
            _ => !self.has_visible_names && name == output_name::UNNAMED,
        };
        Some(if is_implied {
            text
        } else {
            format!("{text} AS {}", identifier(name))
        })
    }

    /// A key that can also be the name or the position of an output column of `body`.
    fn output_key(&self, key: &Ast, body: &SetExpr) -> Option<String> {
        let (outputs, is_select) = (outputs(body)?, matches!(body, SetExpr::Select(_)));
        let at = match strip_parens(key) {
            _ if is_select && self.bound(key).is_some() => return self.key(key),
            Ast::Identifier(name) => outputs.iter().position(|(_, own)| *own == name.value),
            _ => output_position(key, outputs.len(), "").ok()?,
        }?;
        match outputs.get(at)?.0 {
            e if is_select && !self.bound(e)?.columns().is_empty() => self.key(e),
            _ => Some((at + 1).to_string()),
        }
    }

    fn group_key(&self, key: &Ast, body: &SetExpr) -> Option<String> {
        let (keywords, sets) = match key {
            Ast::Rollup(sets) => ("ROLLUP", sets),
            Ast::Cube(sets) => ("CUBE", sets),
            Ast::GroupingSets(sets) if matches!(sets.as_slice(), [only] if only.is_empty()) => {
                return Some("()".to_owned());
            }
            Ast::GroupingSets(sets) => ("GROUPING SETS ", sets),

            Ast::Tuple(keys) => return joined(keys, ", ", |key| self.group_key(key, body)),
            _ => return self.output_key(key, body),
        };
        let sets = joined(sets, ", ", |set| {
            let keys = joined(set, ", ", |key| self.group_key(key, body))?;
            Some(match (key, set.as_slice()) {
                (_, [Ast::Tuple(_)]) => format!("({keys})"),
                (Ast::Rollup(_) | Ast::Cube(_), [_])
                | (_, [Ast::Rollup(_) | Ast::Cube(_) | Ast::GroupingSets(_)]) => keys,
                _ => format!("({keys})"),
            })
        });
        Some(format!("{keywords}({})", sets?))
    }

    /// `text` in parentheses that the pretty form omits.
    fn enclosed(&self, text: String) -> String {
        if self.layout.is_pretty {
            text
        } else {
            format!("({text})")
        }
    }

    fn joins(&self, item: &TableWithJoins) -> Option<String> {
        let text_of = |item: &TableFactor| self.layout.items.get(&item.id());
        let mut out = match &item.relation {
            TableFactor::NestedJoin {
                table_with_joins,
                alias: None,
            } => with_stack(|| self.joins(table_with_joins))?,
            first => text_of(first)?.clone(),
        };
        for join in &item.joins {
            let (keywords, constraint) = match &join.join_operator {
                JoinOperator::Inner(constraint) => ("     JOIN", constraint),
                JoinOperator::CrossJoin(constraint) => ("     CROSS JOIN", constraint),
                JoinOperator::LeftOuter(constraint) => ("     LEFT JOIN", constraint),
                JoinOperator::RightOuter(constraint) => ("     RIGHT JOIN", constraint),
                JoinOperator::FullOuter(constraint) => ("     FULL JOIN", constraint),
                _ => return None,
            };
            add_clause(&mut out, keywords, text_of(&join.relation)?);
            match constraint {
                JoinConstraint::None => {}
                JoinConstraint::On(condition) => {
                    out.extend([" ON ", &self.enclosed(self.expr(condition)?)])
                }
                JoinConstraint::Using(names) | JoinConstraint::UsingAlias(names, _) => {
                    let columns = joined(names, ", ", |name| Some(qualified(name)))?;
                    out.extend([" USING (", &columns, ")"]);
                    if let JoinConstraint::UsingAlias(_, alias) = constraint {
                        out.extend([" AS ", &identifier(&alias.value)]);
                    }
                }
                JoinConstraint::Natural => return None,
            }
            out = self.enclosed(out);
        }
        Some(out)
    }

    /// An operand of a join, which makes `names` visible.
    pub(super) fn item(&self, item: &TableFactor, names: &Namespace) -> Option<String> {
        let mut sample = String::new();
        let (text, alias) = match item {
            TableFactor::Table { name, alias, .. } => {
                if let Some(own) = &self.clauses.sample(name) {
                    sample = self.sample(own)?;
                }
                (
                    prefixed(self.clauses.is_only(name), "ONLY", self.relation(name)?),
                    alias,
                )
            }
            TableFactor::Derived {
                lateral,
                subquery,
                alias,
                ..
            } => (
                prefixed(*lateral, "LATERAL", self.nested_query(subquery, true)?),
                alias,
            ),
            TableFactor::NestedJoin {
                table_with_joins,
                alias,
            } => match self.joins(table_with_joins)? {
                text if self.layout.is_pretty => (format!("({text})"), alias),
                text => (text, alias),
            },
            TableFactor::Function {
                lateral,
                name,
                args,
                with_ordinality,
                alias,
            } => {
                let has_types = alias.iter().any(|alias| alias_text(alias).is_none());
                let name = match qualified(name) {
                    name if name == "unnest" && args.len() > 1 => name.to_uppercase(),
                    name => name,
                };
                let (args, is_correlated) = self.item_arguments(args)?;
                let ordinality = if *with_ordinality {
                    " WITH ORDINALITY"
                } else {
                    ""
                };
                let text = format!(
                    "{name}({args}){ordinality} {}",
                    full_alias(names, has_types)?
                );
                return Some(prefixed(*lateral || is_correlated, "LATERAL", text));
            }
            _ => return None,
        };
        Some(
            match alias {
                Some(alias) if alias.columns.is_empty() => format!("{text} {}", alias_text(alias)?),
                Some(_) => format!("{text} {}", full_alias(names, false)?),
                None => text,
            } + &sample,
        )
    }

    fn sample(&self, sample: &Sample) -> Option<String> {
        let mut out = format!(
            " TABLESAMPLE {} ({})",
            sample.method.to_string().to_lowercase(),
            self.expr(&sample.percent)?
        );
        if let Some(seed) = &sample.seed {
            out.extend([" REPEATABLE (", &self.expr(seed)?, ")"]);
        }
        Some(out)
    }

    /// The arguments of a function in FROM, and whether they use a column.
    fn item_arguments(&self, args: &[FunctionArg]) -> Option<(String, bool)> {
        let mut is_correlated = false;
        let text = joined(args, ", ", |arg| {
            let (name, e) = named_value(arg)?;
            is_correlated |= !self.bound(e)?.columns().is_empty();
            Some(match (name, arg) {
                (None, FunctionArg::Named { .. }) => format!("VARIADIC {}", self.expr(e)?),
                _ => label(name) + &self.expr(e)?,
            })
        })?;
        Some((text, is_correlated))
    }

    /// The name of a relation, without its schema if the search path finds it.
    fn relation(&self, name: &ObjectName) -> Option<String> {
        let (_, Ident { value: bare, .. }) = name_parts(name).ok()?;
        let oid = |name: &ObjectName| match Binder::new(self.cx).relation(name).ok()? {
            Relation::Table(table) => Some(table.oid),
            Relation::Virtual(table) => Some(table.oid),
        };
        let is_found =
            !self.layout.cte_names.contains(bare) && oid(name) == oid(&Ident::new(bare).into());
        Some(if is_found {
            identifier(bare)
        } else {
            qualified(name)
        })
    }
}
