//! Prints the expressions of a view's query.

use std::cell::RefCell;

use pontoon_base::error::SqlError;
use pontoon_catalog::stored_sql::pretty::pretty;
use pontoon_parse::forms::NamedOperator;
use pontoon_parse::lexer::lex_beginning;
use pontoon_parse::{Clauses, Exclusion, NodeId, SyntaxNode};
use pontoon_types::defined::catalog_text;
use pontoon_types::defined::user_function::CalleeKind;
use pontoon_types::{Datum, PgType};
use sqlparser::ast::{
    Expr as Ast, Function, FunctionArguments, Ident, InTarget, OrderByExpr, OrderBySort, Query,
    WindowFrameBound, WindowSpec, WindowType,
};

use super::clauses::qualified;
use super::record::ViewLayout;
use crate::context::BindContext;
use crate::definitions::deparse::{Deparser, identifier};
use crate::definitions::spelling::{Spelling, named_values};
use crate::definitions::view_text::table_of;
use crate::expressions::call::{CallParts, split_among};
use crate::expressions::expr::row_items;
use crate::routines::user_function::stored_name_of;
use crate::scope::names::Level;
use crate::syntax::position::strip_parens;
use crate::tree::{Callee, CastKind, ColId, Expr};

/// A line break of the layout, unlike one in a string constant. No SQL text has a NUL.
pub(super) const BREAK: &str = "\0";

/// Indents all lines but the first.
pub(super) fn indented(text: &str, blanks: usize) -> String {
    text.replace(BREAK, &format!("{BREAK}{:blanks$}", ""))
}

pub(super) fn joined<T>(
    items: impl IntoIterator<Item = T>,
    separator: &str,
    print: impl FnMut(T) -> Option<String>,
) -> Option<String> {
    Some(
        items
            .into_iter()
            .map(print)
            .collect::<Option<Vec<_>>>()?
            .join(separator),
    )
}

/// Prints recorded parts of a query.
pub(super) struct QueryPrinter<'a> {
    pub(super) layout: &'a ViewLayout,
    pub(super) cx: &'a BindContext<'a>,
    pub(super) clauses: &'a Clauses,
    pub(super) spellings: &'a [(Expr, Spelling)],
    /// Columns are printed without their table, as in a policy outside its subqueries.
    pub(super) has_bare_columns: bool,
    /// The names of the output columns can be referred to, so even `?column?` is printed.
    pub(super) has_visible_names: bool,
}

impl QueryPrinter<'_> {
    pub(super) fn bound(&self, written: &Ast) -> Option<&Expr> {
        self.layout.bound.get(&written.id())
    }

    pub(super) fn expr(&self, written: &Ast) -> Option<String> {
        match written {
            Ast::QualifiedWildcard(name, _) => Some(qualified(name) + ".*"),
            _ => self.deparsed(self.bound(written)?),
        }
    }

    pub(super) fn list<'q>(&self, items: impl IntoIterator<Item = &'q Ast>) -> Option<String> {
        joined(items, ", ", |item| self.expr(item))
    }

    /// The deparser writes a numbered placeholder for each part that is printed here, since [`pretty`] knows
    /// neither queries nor line breaks.
    fn deparsed(&self, bound: &Expr) -> Option<String> {
        let parts = RefCell::new(Vec::new());
        let special = |e: &Expr| {
            let part = match (self.layout.form_of(e), e) {
                (
                    _,
                    Expr::Cast {
                        kind: CastKind::Collate(_),
                        ..
                    },
                ) => return None,
                (Some(text), Expr::Column(..) | Expr::Const(..)) if self.has_bare_columns => {
                    lex_beginning(text)
                        .last()
                        .and_then(|name| text.get(name.start..))
                        .map(str::to_owned)
                }
                (Some(text), _) => Some(text.clone()),
                (_, Expr::Case { .. }) => self.case(e, None),
                (_, Expr::Subscript { array, .. }) if self.is_call_result(array) => {
                    self.subscripted_call(e.clone())
                }
                // The cast of a whole row lists the present columns.
                (
                    _,
                    Expr::Cast {
                        kind: CastKind::Row,
                        ..
                    },
                ) if !self.layout.row_types.is_empty() => None,
                (_, Expr::Column(..) | Expr::Row(_, Some(_))) => None,
                (_, Expr::Call { function, .. }) if function.properties.is_internal => None,
                _ => return None,
            };
            let placeholder = part.map(|part| {
                parts.borrow_mut().push(part);
                format!("{BREAK}{}{BREAK}", parts.borrow().len() - 1)
            });
            Some(placeholder.ok_or_else(|| SqlError::internal("an expression has no layout")))
        };
        let text = Deparser {
            special: &special,
            spellings: self.spellings,
            cx: self.cx.eval,
        }
        .operand(bound)
        .ok()?;
        let text = if self.layout.is_pretty {
            pretty(&text)
        } else {
            text
        };
        let (parts, mut out) = (parts.into_inner(), String::new());
        for (at, piece) in text.split(BREAK).enumerate() {
            let piece = if at % 2 == 0 {
                piece
            } else {
                parts.get(piece.parse::<usize>().ok()?)?
            };
            append(&mut out, piece);
        }
        Some(out)
    }

    fn is_call_result(&self, e: &Expr) -> bool {
        matches!(e, Expr::Column(id, _) if self.layout.call_results.contains(id))
    }

    /// Prints `(array_agg(x))[1]`. An implicit cast makes the deparser write the parentheses that a column lacks.
    fn subscripted_call(&self, mut e: Expr) -> Option<String> {
        if let Expr::Subscript { array, .. } = &mut e {
            **array = Expr::Cast {
                arg: array.clone(),
                kind: CastKind::Binary,
                ty: array.ty(),
                explicit: false,
            };
        }
        self.deparsed(&e)
    }

    /// The type of the whole row that an expression names, if it does.
    pub(super) fn row_type(&self, written: &Ast) -> Option<PgType> {
        self.layout
            .row_types
            .get(&strip_parens(written).id())
            .copied()
    }

    /// The text of an expression that its bound form does not determine; `Some(None)` for any other.
    pub(super) fn form(
        &self,
        written: &Ast,
        bound: &Expr,
        level: &Level<'_>,
    ) -> Option<Option<String>> {
        Some(Some(match written {
            Ast::Identifier(name) if self.row_type(written).is_some() => {
                identifier(&name.value) + ".*"
            }
            Ast::Cast { expr, .. }
                if bound.ty().oid.is_composite() && self.row_type(expr) == Some(bound.ty()) =>
            {
                format!(
                    "{}::{}",
                    self.expr(expr)?,
                    catalog_text::type_name(bound.ty())
                )
            }
            // The merged column of a FULL JOIN has no table.
            Ast::Identifier(name) if matches!(bound, Expr::Coalesce(..)) => identifier(&name.value),
            Ast::Identifier(name) => column(name, bound, level)?,
            Ast::CompoundIdentifier(parts) => column(parts.last()?, bound, level)?,
            Ast::Subquery(query) => self.subquery(query)?,
            Ast::Exists {
                subquery,
                negated: false,
            } => format!("(EXISTS {})", self.subquery(subquery)?),
            Ast::In {
                expr,
                target: InTarget::Subquery(subquery),
                ..
            } => self.comparison(expr, "IN", subquery)?,
            Ast::AnyOp {
                left,
                compare_op,
                right,
                ..
            }
            | Ast::AllOp {
                left,
                compare_op,
                right,
            } if let (Ast::Subquery(query), Some(operator)) =
                (strip_parens(right), NamedOperator::of(compare_op)) =>
            {
                let operator = match (operator.name, matches!(written, Ast::AllOp { .. })) {
                    ("=", false) => "IN".to_owned(),
                    (name, is_all) => format!("{name} {}", if is_all { "ALL" } else { "ANY" }),
                };
                self.comparison(left, &operator, query)?
            }
            Ast::Case {
                operand: Some(operand),
                ..
            } => self.case(bound, Some(operand))?,
            Ast::Function(call) => return self.call_form(call, bound, level),
            _ => return Some(None),
        }))
    }

    fn subquery(&self, query: &Query) -> Option<String> {
        self.nested_query(query, false)
    }

    pub(super) fn nested_query(&self, query: &Query, has_visible_names: bool) -> Option<String> {
        let inner = QueryPrinter {
            has_visible_names,
            has_bare_columns: false,
            ..*self
        };
        Some(format!("({})", indented(&inner.query(query, &[])?, 8)))
    }

    fn comparison(&self, left: &Ast, operator: &str, query: &Query) -> Option<String> {
        let left = match (row_items(left), strip_parens(left)) {
            (Some(items), _) => format!("({})", self.list(items)?),
            (
                _,
                Ast::Identifier(_) | Ast::CompoundIdentifier(_) | Ast::Function(_) | Ast::Value(_),
            ) => self.expr(left)?,
            _ if self.layout.is_pretty => format!("({})", self.expr(left)?),
            _ => self.expr(left)?,
        };
        Some(format!("({left} {operator} {})", self.subquery(query)?))
    }

    /// With an `operand`, each bound condition compares it with a value.
    fn case(&self, bound: &Expr, operand: Option<&Ast>) -> Option<String> {
        let Expr::Case {
            whens,
            otherwise,
            ty,
        } = bound
        else {
            return None;
        };
        let mut out = format!("{BREAK}        CASE");
        if let Some(operand) = operand {
            out.extend([" ", &self.expr(operand)?]);
        }
        let mut add = |keyword: &str, e: &Expr| {
            out.push_str(keyword);
            self.deparsed(e)
                .map(|text| append(&mut out, &indented(&text, 4)))
        };
        for (condition, result) in whens {
            let condition = match (operand, condition) {
                (None, condition) => condition,
                (Some(_), Expr::Call { args, .. } | Expr::UserCall { args, .. }) => args.last()?,
                _ => return None,
            };
            add(&format!("{BREAK}            WHEN "), condition)?;
            add(" THEN ", result)?;
        }
        add(
            &format!("{BREAK}            ELSE "),
            otherwise
                .as_deref()
                .unwrap_or(&Expr::Const(Datum::Null, *ty)),
        )?;
        Some(format!("{out}{BREAK}        END"))
    }

    /// [`Self::form`] of a call.
    fn call_form(
        &self,
        call: &Function,
        bound: &Expr,
        level: &Level<'_>,
    ) -> Option<Option<String>> {
        if let FunctionArguments::Subquery(query) = &call.args {
            return Some(Some(format!("ARRAY{}", self.subquery(query)?)));
        }
        let Ok(parts) = split_among(call, &[]) else {
            // The named arguments of a user-defined function are a spelling.
            let has_row = named_values(call)?
                .iter()
                .any(|(_, value)| matches!(value, Ast::QualifiedWildcard(..)));
            return (!has_row).then_some(None);
        };
        Some(Some(match (parts.name.as_str(), bound) {
            ("pg_typeof" | "pg_collation_for", _) => return None,
            ("grouping", _) => format!("GROUPING({})", self.list(parts.args)?),
            ("nullif", Expr::Case { whens, .. }) => match &whens.first()?.0 {
                Expr::Call { args, .. } | Expr::UserCall { args, .. } => {
                    format!("NULLIF({})", self.arguments(args)?)
                }
                _ => return None,
            },
            (_, Expr::Column(id, _)) => self.collected_call(&parts, *id, level)?,
            (_, Expr::Call { .. } | Expr::UserCall { .. })
                if has_row(&parts) && parts.names.is_empty() && !parts.variadic =>
            {
                format!("{}({})", qualified(&call.name), self.list(parts.args)?)
            }
            _ if has_row(&parts) => return None,
            _ => return Some(None),
        }))
    }

    fn arguments(&self, args: &[Expr]) -> Option<String> {
        joined(args, ", ", |arg| self.deparsed(arg))
    }

    /// A call of an aggregate, window or set-returning function, whose result is the column `id`.
    fn collected_call(
        &self,
        parts: &CallParts<'_>,
        id: ColId,
        level: &Level<'_>,
    ) -> Option<String> {
        let collected = level.collected.borrow();
        let aggregates = collected
            .aggregates
            .iter()
            .map(|(call, column)| (&call.function, &call.args, column));
        let windows = collected
            .windows
            .iter()
            .map(|(call, column)| (&call.function, &call.args, column));
        let sets = collected
            .set_calls
            .iter()
            .map(|(function, args, column)| (function, args, column));
        let (function, args, _) = aggregates
            .chain(windows)
            .chain(sets)
            .find(|(.., column)| column.id == id)?;
        let mut out = match function {
            Callee::User(_) if has_row(parts) => return None,
            Callee::User(callee) if callee.kind == CalleeKind::Aggregate => stored_name_of(callee),
            Callee::User(callee) => {
                return Some(format!(
                    "{}({})",
                    stored_name_of(callee),
                    self.arguments(args)?
                ));
            }
            Callee::BuiltIn(function) => {
                catalog_text::built_in_name(function.oid, identifier(function.name))
            }
        };
        out.push_str(if parts.distinct { "(DISTINCT " } else { "(" });
        append(
            &mut out,
            &match parts {
                CallParts { variadic: true, .. } => return None,
                CallParts { star: true, .. } => "*".to_owned(),
                CallParts {
                    within_group: [],
                    args: written,
                    ..
                } if written.len() == args.len() && !has_row(parts) => self.arguments(args)?,
                _ => self.list(parts.args.iter().copied())?,
            },
        );
        for (keywords, keys) in [
            (" ORDER BY ", parts.order),
            (") WITHIN GROUP (ORDER BY ", parts.within_group),
        ] {
            if !keys.is_empty() {
                out.extend([keywords, &self.sort_keys(keys, |key| self.key(key))?]);
            }
        }
        out.push(')');
        if let Some(filter) = parts.filter {
            out.extend([" FILTER (WHERE ", &self.expr(filter)?, ")"]);
        }
        Some(match parts.over {
            Some(WindowType::NamedWindow(name)) => {
                format!("{out} OVER {}", identifier(&name.value))
            }
            Some(WindowType::WindowSpec(window)) => {
                format!("{out} OVER {}", self.window(parts.name_id, window)?)
            }
            None => out,
        })
    }

    /// A key of GROUP BY, PARTITION BY or ORDER BY.
    pub(super) fn key(&self, key: &Ast) -> Option<String> {
        let text = self.expr(key)?;
        Some(match (strip_parens(key), self.bound(key)?) {
            // A bare number would be the position of an output column.
            (_, Expr::Const(_, ty)) if !text.contains("::") => {
                format!("{text}::{}", catalog_text::type_name(*ty))
            }
            (
                _,
                Expr::Cast {
                    kind: CastKind::Function(_) | CastKind::Typmod,
                    ..
                },
            ) if text.contains("::") => format!("({text})"),
            (Ast::Identifier(_) | Ast::CompoundIdentifier(_), _) | (_, Expr::Const(..)) => text,
            (Ast::Function(_), _) if !self.layout.is_pretty && text.starts_with("GROUPING(") => {
                text
            }
            (Ast::Function(_), Expr::Call { .. } | Expr::UserCall { .. } | Expr::Column(..)) => {
                format!("({text})")
            }
            _ if self.layout.is_pretty => format!("({text})"),
            _ => text,
        })
    }

    pub(super) fn sort_keys(
        &self,
        keys: &[OrderByExpr],
        print: impl Fn(&Ast) -> Option<String>,
    ) -> Option<String> {
        joined(keys, ", ", |OrderByExpr { expr, options, .. }| {
            if let Some(OrderBySort::Using(operator)) = &options.sort {
                let operator = operator.to_string();
                let nulls = match options.nulls_first.unwrap_or(operator == "~>~") {
                    true => "FIRST",
                    false => "LAST",
                };
                return Some(format!("{} USING {operator} NULLS {nulls}", print(expr)?));
            }
            let order = match (options.sort == Some(OrderBySort::Desc), options.nulls_first) {
                (true, Some(false)) => " DESC NULLS LAST",
                (true, _) => " DESC",
                (false, Some(true)) => " NULLS FIRST",
                (false, _) => "",
            };
            Some(print(expr)? + order)
        })
    }

    pub(super) fn window(&self, owner: NodeId, window: &WindowSpec) -> Option<String> {
        let mut words = Vec::from_iter(
            window
                .window_name
                .iter()
                .map(|name| identifier(&name.value)),
        );
        let (partition, exclusion) = (&window.partition_by, self.clauses.exclusion(owner));
        if !partition.is_empty() {
            words.push(format!(
                "PARTITION BY {}",
                joined(partition, ", ", |key| self.key(key))?
            ));
        }
        if !window.order_by.is_empty() {
            words.push(format!(
                "ORDER BY {}",
                self.sort_keys(&window.order_by, |key| self.key(key))?
            ));
        }
        let edge = |bound: &WindowFrameBound| match bound {
            WindowFrameBound::Preceding(Some(offset)) => Some(self.expr(offset)? + " PRECEDING"),
            WindowFrameBound::Following(Some(offset)) => Some(self.expr(offset)? + " FOLLOWING"),
            keywords => Some(keywords.to_string()),
        };
        if let Some(frame) = &window.window_frame {
            words.push(
                match (frame.units, edge(&frame.start_bound)?, &frame.end_bound) {
                    (units, start, Some(end)) => {
                        format!("{units} BETWEEN {start} AND {}", edge(end)?)
                    }
                    (units, start, None) => format!("{units} {start}"),
                },
            );
        }
        words.extend(exclusion.map(|exclusion| match exclusion {
            Exclusion::CurrentRow => "EXCLUDE CURRENT ROW".to_owned(),
            Exclusion::Group => "EXCLUDE GROUP".to_owned(),
            Exclusion::Ties => "EXCLUDE TIES".to_owned(),
        }));
        Some(format!("({})", words.join(" ")))
    }
}

/// Whether an argument is a whole row, whose bound form lists the present columns.
fn has_row(call: &CallParts<'_>) -> bool {
    call.args
        .iter()
        .any(|arg| matches!(arg, Ast::QualifiedWildcard(..)))
}

/// Appends text, without blanks before a line break.
pub(super) fn append(out: &mut String, text: &str) {
    if text.starts_with(BREAK) {
        out.truncate(out.trim_end_matches(' ').len());
    }
    out.push_str(text);
}

/// A reference to a column, after the alias of its table.
fn column(name: &Ident, bound: &Expr, level: &Level<'_>) -> Option<String> {
    Some(format!(
        "{}.{}",
        table_of(&name.value, bound, level)?,
        identifier(&name.value)
    ))
}
