//! [`Names`]: names the columns and subqueries of a plan for the printer of expressions.

use std::collections::HashMap;

use pontoon_bind::definitions::deparse::deparse_planned;
use pontoon_bind::tree::{AggCall, Callee, ColId, Expr, SortKey, SubqueryId};
use pontoon_catalog::types::type_scope::shown_on_one_line;

use crate::context::ExecContext;

const UNNAMED: &str = "?column?";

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
            call.function.name(),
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

    /// A call in the select list that is not an expression.
    pub(super) fn call(&self, function: &Callee, args: &[Expr]) -> String {
        let args = function
            .built_in()
            .map_or(args, |built_in| built_in.written_args(args));
        format!("{}({})", function.name(), self.list(args))
    }

    pub(super) fn expr(&self, expr: &Expr) -> String {
        let cx = self.cx.eval.as_ref();
        match deparse_planned(expr, &|part| self.name_of(part), cx) {
            Ok(text) => shown_on_one_line(&text, cx),
            Err(_) => UNNAMED.to_owned(),
        }
    }

    /// The text of a column or a subquery.
    fn name_of(&self, expr: &Expr) -> Option<String> {
        Some(match expr {
            Expr::Column(id, _) => match self.columns.get(id) {
                Some((Some(alias), name))
                    if self.qualifies && self.scanned.as_ref() != Some(alias) =>
                {
                    format!("{alias}.{name}")
                }
                Some((_, text)) => text.clone(),
                None => UNNAMED.to_owned(),
            },
            Expr::Subquery(query) => self.subqueries.get(&query.id).cloned().unwrap_or_default(),
            _ => return None,
        })
    }
}
