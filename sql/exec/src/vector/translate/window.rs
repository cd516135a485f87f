//! Translates window functions: for each window a stable sort, and the operator that computes its calls.

use std::sync::Arc;

use arrow::datatypes::DataType;
use pontoon_base::error::SqlError;
use pontoon_bind::analysis::same::same;
use pontoon_bind::tree::{ColId, Column, Derivation, Expr, FrameUnit, SortKey, WindowCall};
use pontoon_plan::node::Plan;
use pontoon_plan::prune::for_each_expr;
use pontoon_types::arrow::arrow_type;
use pontoon_types::{Oid, PgType};

use super::aggregate::guarded;
use super::descent::{Order, Translator, unexpected};
use super::relation::Relation;
use crate::query::column_positions;
use crate::rows::Slots;
use crate::vector::batch_size::{BATCH_BYTES, BATCH_ROWS};
use crate::vector::form::Form;
use crate::vector::operators::runs::RunStarts;
use crate::vector::operators::window::{Window, WindowColumns};

/// With more windows the row engine computes all, since each takes a logical plan.
const WINDOWS_MAX: usize = 16;

fn share_window(a: &WindowCall, b: &WindowCall) -> bool {
    let same_key = |(a, b): (&SortKey, &SortKey)| {
        same(&a.expr, &b.expr) && (a.descending, a.nulls_first) == (b.descending, b.nulls_first)
    };
    (a.partition.len(), a.order.len()) == (b.partition.len(), b.order.len())
        && a.partition
            .iter()
            .zip(&b.partition)
            .all(|(a, b)| same(a, b))
        && a.order.iter().zip(&b.order).all(same_key)
}

/// Whether all rows have one value that may be long. A column would copy it for each; the row engine shares it.
fn may_be_long_and_shared(arg: &Expr) -> bool {
    let is_variable = matches!(arrow_type(arg.ty().oid), DataType::Utf8 | DataType::Binary);
    match arg {
        Expr::Const(value, _) => value.memory() > BATCH_BYTES / BATCH_ROWS,
        _ => is_variable && arg.has_subquery() && arg.columns().is_empty(),
    }
}

impl Translator<'_> {
    pub(super) async fn window(
        &self,
        plan: &Plan,
        input: &Plan,
        calls: &[WindowCall],
    ) -> Result<Relation, SqlError> {
        let mut windows: Vec<Vec<(&WindowCall, &Column)>> = Vec::new();
        for own in calls
            .iter()
            .zip(plan.columns.iter().skip(input.columns.len()))
        {
            match windows.iter_mut().find(|window| {
                window
                    .iter()
                    .take(1)
                    .all(|(first, _)| share_window(first, own.0))
            }) {
                Some(window) => window.push(own),
                None => windows.push(vec![own]),
            }
        }
        let (mut rows, mut exprs) = (self.translate(input, Order::OfKeys).await?, Vec::new());
        for_each_expr(plan, &mut |expr| exprs.push(expr));
        if windows.len() > WINDOWS_MAX
            || calls
                .iter()
                .flat_map(|call| &call.args)
                .any(may_be_long_and_shared)
            || super::parallel::has_effects(plan)
            || self.scope(&[&rows], exprs).await?.is_none()
        {
            return self.by_all_rows(plan, vec![rows]).await;
        }
        // The row number stays behind the input's columns, under an id that no expression uses.
        self.number_rows(&mut rows)?;
        let id = ColId(
            plan.columns
                .iter()
                .map(|column| column.id.0 + 1)
                .max()
                .unwrap_or(0),
        );
        rows.columns.push(Column {
            id,
            name: "ordinal".into(),
            ty: PgType::new(Oid::INT8),
            collation: Derivation::default(),
        });
        // The rows leave in the order of the first window, as from the row engine.
        for (number, window) in windows.iter().enumerate().rev() {
            let id = if number == 0 { plan.id } else { 0 };
            rows = self
                .one_window(rows, window, input.columns.len(), (id, plan.rows))
                .await?;
        }
        let (all, slots) = (rows.references(), Slots::new(&rows.columns));
        let positions = column_positions(&slots, &plan.columns)?;
        self.select(
            &mut rows,
            positions
                .into_iter()
                .filter_map(|at| all.get(at).cloned())
                .collect(),
            &plan.columns,
        )?;
        Ok(rows)
    }

    /// Appends the columns of calls that share their keys. `ordinal` is the position of the row number.
    async fn one_window(
        &self,
        mut rows: Relation,
        calls: &[(&WindowCall, &Column)],
        ordinal: usize,
        measured: (u64, f64),
    ) -> Result<Relation, SqlError> {
        let (first, _) = calls.first().ok_or_else(unexpected)?;
        let mut operands = Vec::from_iter(
            first
                .partition
                .iter()
                .chain(first.order.iter().map(|key| &key.expr))
                .map(|key| (key.clone(), Form::for_order(key.ty()))),
        );
        for (call, _) in calls {
            operands.extend(
                guarded(&call.args, call.filter.as_ref())
                    .chain(range_key(call).cloned())
                    .map(|arg| (arg, Form::Plain)),
            );
            operands.extend(call.filter.clone().map(|filter| (filter, Form::Mask)));
        }
        let scope = self
            .scope(&[&rows], operands.iter().map(|(expr, _)| expr).collect())
            .await?
            .ok_or_else(unexpected)?;
        let columns = self.extend(
            &mut rows,
            operands
                .iter()
                .map(|(expr, form)| scope.expr(expr, *form))
                .collect::<Result<_, _>>()?,
        )?;
        let mut positions = columns
            .iter()
            .map(|column| rows.position(column))
            .collect::<Result<Vec<_>, _>>()?
            .into_iter();
        let mut next = |count: usize| Vec::from_iter(positions.by_ref().take(count));
        let (partitions, peers) = (
            RunStarts::new(next(first.partition.len())),
            RunStarts::new(next(first.order.len())),
        );
        let own = calls.iter().map(|(call, _)| WindowColumns {
            call: WindowCall::clone(call),
            args: next(call.args.len()),
            key: next(range_key(call).iter().count()).pop(),
            filter: next(call.filter.iter().count()).pop(),
        });
        let window = Window {
            executor: Arc::clone(&self.executor),
            calls: own.collect(),
            partitions,
            peers,
            width: rows.columns.len(),
        };
        let directions = first.partition.iter().map(|_| (true, false)).chain(
            first
                .order
                .iter()
                .map(|key| (!key.descending, key.nulls_first)),
        );
        let keys = columns
            .into_iter()
            .zip(directions)
            .map(|(key, (ascending, nulls_first))| key.sort(ascending, nulls_first));
        let ordinal = rows
            .references()
            .into_iter()
            .nth(ordinal)
            .map(|ordinal| ordinal.sort(true, false));
        rows.sort(keys.chain(ordinal).collect(), None)?;
        let all = Vec::from_iter(
            rows.columns
                .iter()
                .chain(calls.iter().map(|(_, column)| *column))
                .cloned(),
        );
        self.source(window.over(self.gathered(rows).await?), &all, measured)
    }
}

/// The key that the offsets of a call's frame apply to.
fn range_key(call: &WindowCall) -> Option<&Expr> {
    call.order
        .first()
        .filter(|_| matches!(call.frame, Some((FrameUnit::Range, ..))))
        .map(|key| &key.expr)
}
