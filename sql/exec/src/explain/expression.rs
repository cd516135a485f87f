//! [`Names`]: writes the expressions of a plan as PostgreSQL does.

use std::collections::HashMap;
use std::fmt::Write as _;

use pontoon_base::stack::with_stack;
use pontoon_bind::routines::user_function::as_user_call;
use pontoon_bind::tree::{AggCall, ColId, Expr, SortKey, SubqueryId};
use pontoon_types::registry::{Function, registry};
use pontoon_types::{Datum, io};

use crate::context::ExecContext;

/// The name and the arguments of a call as the statement has them.
pub(super) fn as_written<'e>(function: &Function, args: &'e [Expr]) -> (&'e str, &'e [Expr]) {
    match as_user_call(function, args) {
        Some((stored, args)) => (
            stored.split_once('.').map_or(stored, |(_, name)| name),
            args,
        ),
        None => (function.name, function.written_args(args)),
    }
}

/// The texts of the columns and subqueries of the operators printed so far.
pub(super) struct Names<'a> {
    pub(super) cx: &'a ExecContext,
    /// The alias of a column's table with its name, or else the expression that computes it.
    pub(super) columns: HashMap<ColId, (Option<String>, String)>,
    pub(super) subqueries: HashMap<SubqueryId, String>,
    /// Columns have the alias of their table, unless it is `scanned`.
    pub(super) qualifies: bool,
    pub(super) scanned: Option<String>,
}

impl Names<'_> {
    pub(super) fn aggregate(&self, call: &AggCall) -> String {
        let args = if call.args.is_empty() {
            "*".to_owned()
        } else {
            self.list(&call.args)
        };
        let mut text = format!(
            "{}({}{args}",
            call.function.name,
            if call.distinct { "DISTINCT " } else { "" }
        );
        text.extend(
            (!call.order.is_empty())
                .then(|| format!(" ORDER BY {}", self.keys(&call.order).join(", "))),
        );
        text.push(')');
        text.extend(
            call.filter
                .iter()
                .map(|filter| format!(" FILTER (WHERE {})", self.expr(filter))),
        );
        text
    }

    pub(super) fn conditions(&self, conditions: &[Expr]) -> String {
        let parts: Vec<String> = conditions.iter().map(|c| self.expr(c)).collect();
        match parts.as_slice() {
            [one] => one.clone(),
            _ => format!("({})", parts.join(" AND ")),
        }
    }

    pub(super) fn keys(&self, keys: &[SortKey]) -> Vec<String> {
        keys.iter()
            .map(|k| {
                let mut text = self.expr(&k.expr);
                if k.descending {
                    text.push_str(" DESC");
                }
                if k.nulls_first != k.descending {
                    text.push_str(if k.nulls_first {
                        " NULLS FIRST"
                    } else {
                        " NULLS LAST"
                    });
                }
                text
            })
            .collect()
    }

    pub(super) fn list(&self, exprs: &[Expr]) -> String {
        exprs
            .iter()
            .map(|e| self.expr(e))
            .collect::<Vec<_>>()
            .join(", ")
    }

    fn constant(&self, value: &Datum, ty: pontoon_types::PgType) -> String {
        let mut text = String::new();
        match value {
            Datum::Null => text.push_str("NULL"),
            Datum::Bool(value) => text = value.to_string(),
            _ => {
                io::output(value, ty, self.cx.eval.as_ref(), &mut text);
                if !matches!(value, Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_)) {
                    text = format!(
                        "'{}'::{}",
                        text.replace('\'', "''"),
                        pontoon_types::format_type(ty, self.cx.eval.types())
                    );
                }
            }
        }
        text
    }

    /// An expression, roughly as PostgreSQL writes it.
    pub(super) fn expr(&self, expr: &Expr) -> String {
        with_stack(|| self.node(expr))
    }

    fn node(&self, expr: &Expr) -> String {
        match expr {
            Expr::Const(value, ty) => self.constant(value, *ty),
            Expr::Param(n, _) => format!("${}", n + 1),
            Expr::Column(id, _) => match self.columns.get(id) {
                Some((Some(alias), name))
                    if self.qualifies && self.scanned.as_ref() != Some(alias) =>
                {
                    format!("{alias}.{name}")
                }
                Some((_, text)) => text.clone(),
                None => "?column?".to_owned(),
            },
            Expr::Call { function, args, .. } => self.call(function, args),
            Expr::Cast { arg, ty, .. } => {
                format!(
                    "({})::{}",
                    self.expr(arg),
                    pontoon_types::format_type(*ty, self.cx.eval.types())
                )
            }
            Expr::And(items) => self.joined(items, " AND "),
            Expr::Or(items) => self.joined(items, " OR "),
            Expr::Not(arg) => format!("(NOT {})", self.expr(arg)),
            Expr::IsNull { arg, negated } => {
                format!(
                    "({} IS {}NULL)",
                    self.expr(arg),
                    if *negated { "NOT " } else { "" }
                )
            }
            Expr::IsBool {
                arg,
                value,
                negated,
            } => {
                let value = match value {
                    Some(true) => "TRUE",
                    Some(false) => "FALSE",
                    None => "UNKNOWN",
                };
                let not = if *negated { "NOT " } else { "" };
                format!("({} IS {not}{value})", self.expr(arg))
            }
            Expr::IsDistinct {
                left,
                right,
                negated,
                ..
            } => {
                let not = if *negated { "NOT " } else { "" };
                format!(
                    "({} IS {not}DISTINCT FROM {})",
                    self.expr(left),
                    self.expr(right)
                )
            }
            Expr::Case {
                whens, otherwise, ..
            } => {
                let mut text = String::from("CASE");
                for (c, r) in whens {
                    let _ = write!(text, " WHEN {} THEN {}", self.expr(c), self.expr(r));
                }
                if let Some(o) = otherwise {
                    let _ = write!(text, " ELSE {}", self.expr(o));
                }
                text.push_str(" END");
                text
            }
            Expr::Coalesce(items, _) => format!("COALESCE({})", self.list(items)),
            Expr::Extreme { args, greatest, .. } => {
                let name = if *greatest { "GREATEST" } else { "LEAST" };
                format!("{name}({})", self.list(args))
            }
            Expr::ArrayCompare {
                left,
                function,
                array,
                all,
                ..
            } => {
                let operator = registry()
                    .operators()
                    .find(|o| o.function == *function)
                    .map_or(function.name, |o| o.name);
                let word = if *all { "ALL" } else { "ANY" };
                format!(
                    "({} {operator} {word} ({}))",
                    self.expr(left),
                    self.expr(array)
                )
            }
            Expr::Array { items, .. } => format!("ARRAY[{}]", self.list(items)),
            Expr::Subscript { array, .. } => format!("({})[...]", self.expr(array)),
            Expr::Row(items, _) => format!("ROW({})", self.list(items)),
            Expr::Field { record, index, .. } => format!("({}).f{}", self.expr(record), index + 1),
            Expr::Subquery(query) => self.subqueries.get(&query.id).cloned().unwrap_or_default(),
        }
    }

    fn call(&self, function: &Function, args: &[Expr]) -> String {
        let operator = registry().operators().find(|o| o.function == function);
        match (operator.map(|o| o.name), args) {
            (Some(op), [a, b]) => format!("({} {op} {})", self.expr(a), self.expr(b)),
            (Some(op), [a]) => format!("({op} {})", self.expr(a)),
            _ => {
                let (name, args) = as_written(function, args);
                format!("{name}({})", self.list(args))
            }
        }
    }

    fn joined(&self, items: &[Expr], by: &str) -> String {
        format!(
            "({})",
            items
                .iter()
                .map(|e| self.expr(e))
                .collect::<Vec<_>>()
                .join(by)
        )
    }
}
