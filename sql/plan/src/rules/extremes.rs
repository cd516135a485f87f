//! Feeds an aggregate of only `min` and `max` with one row for each call: the first in the order of its argument.

use pontoon_bind::analysis::walk::is_volatile;
use pontoon_bind::tree::{AggCall, Column, Expr, Rel, SortKey};
use pontoon_types::registry::Meaning;
use pontoon_types::{Datum, Oid, PgType};

use crate::free;
use crate::node::{Cost, Op, Plan};
use crate::planner::{Goal, Planner};

fn order_of(call: &AggCall) -> Option<SortKey> {
    let [arg] = call.args.as_slice() else {
        return None;
    };
    let descending = call.function.meaning() == Meaning::Max;
    let is_plain = call.filter.is_none()
        && !is_volatile(arg)
        && !arg.has_subquery()
        && !arg.ty().oid.is_record();
    (is_plain && (descending || call.function.meaning() == Meaning::Min)).then(|| SortKey {
        expr: arg.clone(),
        descending,
        nulls_first: descending,
    })
}

impl Planner<'_> {
    /// Some rows of `input` among which each call finds its result; `None` unless indexes have all the orders.
    pub(crate) fn extreme_rows(
        &mut self,
        input: &Rel,
        calls: &[(AggCall, Column)],
    ) -> Option<Plan> {
        let keys: Vec<SortKey> = calls
            .iter()
            .map(|(call, _)| order_of(call))
            .collect::<Option<_>>()?;
        if !self.explores() || free::has_effects(input) {
            return None;
        }
        let (columns, mut branches) = (input.output(), Vec::new());
        for key in keys {
            let is_present = Expr::IsNull {
                arg: Box::new(key.expr.clone()),
                negated: true,
            };
            let ordered = self.build_for(
                input,
                vec![is_present],
                Goal {
                    order: &[key],
                    rows: Some(1.0),
                },
            )?;
            let (cost, limit) = (
                Cost::blocking(ordered.cost_of(Some(1.0))),
                Some(Expr::Const(Datum::Int8(1), PgType::new(Oid::INT8))),
            );
            let first = ordered.below(1.0, |input| Op::Limit {
                input,
                limit,
                offset: None,
                with_ties: None,
                is_short: true,
            });
            branches.push(
                Plan { cost, ..first }.projected(free::references(&columns), columns.clone()),
            );
        }
        match branches.len() {
            1 => branches.pop(),
            rows => Some(Plan::new(
                Op::Append {
                    branches,
                    pruning: None,
                    merge: Vec::new(),
                },
                columns,
                rows as f64,
            )),
        }
    }
}
