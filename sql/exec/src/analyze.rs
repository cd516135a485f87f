//! Computes the statistics of a table from a sample of its rows.

use std::collections::HashMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_base::{memory_limit, scheduling};
use pontoon_bind::definitions::index::BoundIndex;
use pontoon_bind::routines::user_function::calls_user_function;
use pontoon_bind::tree::{ColId, Expr};
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::statistics::{
    ColumnStatistics, IndexStatistics, TableStatistics, estimate_distinct,
};
use pontoon_catalog::table::{Layout, key};
use pontoon_kv::Value;
use pontoon_plan::eval::{Row, eval};
use pontoon_types::Datum;
use pontoon_types::context::fixed_settings::FixedSettings;

use crate::context::ExecContext;
use crate::rows::append_group_key;

/// Sampled rows for each group of a histogram, as in PostgreSQL.
const ROWS_PER_TARGET: usize = 300;
/// Limit on the sum of a table's targets, which bounds the size of its statistics.
const TARGETS_MAX: usize = 10_000;
/// Bytes that the default of an added column may take in a sample. The sampler counts only stored bytes.
const DEFAULTS_BYTES_MAX: usize = 256 << 20;

/// A stored row, whose column ids are positions.
struct SampledRow<'a>(&'a Layout, &'a [u8]);

impl Row for SampledRow<'_> {
    fn column(&self, id: ColId) -> Option<Datum> {
        self.0.datum(&self.0.view(self.1).ok()?, id.0 as usize).ok()
    }
}

/// The sample of a table with `rows` rows.
struct TableSample<'a> {
    cx: &'a ExecContext,
    table: &'a TableDesc,
    layout: Arc<Layout>,
    values: Vec<Value>,
    rows: f64,
}

impl TableSample<'_> {
    fn values_of(&self, expr: &Expr) -> Option<Vec<Datum>> {
        let value = |row: &Value| {
            eval(
                expr,
                &SampledRow(&self.layout, row),
                &FixedSettings(self.cx.eval.as_ref()),
                &[],
            )
            .ok()
        };
        // A user's function must not run with the rights of the sampler.
        (!calls_user_function(expr)).then(|| self.values.iter().map(value).collect())?
    }

    /// `None` if an expression of the index cannot be computed here.
    fn of_index(&self, index: &IndexDesc, target: usize) -> Option<IndexStatistics> {
        let bound = BoundIndex::of(&self.cx.for_stored_expressions(), self.table, index).ok()?;
        let mut statistics = IndexStatistics {
            share: 1.0,
            ..IndexStatistics::default()
        };
        if let Some(predicate) = &bound.predicate {
            let indexed = self
                .values_of(predicate)?
                .iter()
                .filter(|value| matches!(value, Datum::Bool(true)))
                .count();
            statistics.share = indexed as f64 / self.values.len() as f64;
            // Its expressions need not be defined for the other rows.
            return Some(statistics);
        }
        let mut prefixes = vec![Vec::new(); self.values.len()];
        for (at, key) in bound
            .keys
            .iter()
            .enumerate()
            .filter(|_| bound.keys.len() > 1 || !index.is_simple())
        {
            let (values, ty) = (self.values_of(key)?, key.ty().oid);
            if !matches!(key, Expr::Column(..)) {
                statistics.expressions.insert(
                    at,
                    Arc::new(ColumnStatistics::of(ty, &values, self.rows, target)),
                );
            }
            prefixes
                .iter_mut()
                .zip(&values)
                .for_each(|(prefix, value)| append_group_key(value, ty, prefix));
            if at > 0 {
                let mut counts = HashMap::new();
                prefixes
                    .iter()
                    .for_each(|prefix| *counts.entry(prefix).or_default() += 1);
                statistics
                    .prefix_distinct
                    .push(estimate_distinct(counts.into_values(), self.rows));
            }
        }
        Some(statistics)
    }

    async fn pause(&self) -> Result<(), SqlError> {
        scheduling::yield_if_long().await;
        self.cx.eval.check_cancelled()
    }
}

/// Samples the rows that the transaction sees. `target` is the number of common values and groups for a column that
/// sets none. With fewer than `rows_min` rows, only those are counted.
pub fn sample<'a>(
    cx: &'a ExecContext,
    table: &'a TableDesc,
    target: usize,
    rows_min: u64,
) -> BoxFuture<'a, Result<TableStatistics, SqlError>> {
    Box::pin(async move {
        let own_target = |set: Option<i32>| {
            set.and_then(|own| usize::try_from(own).ok())
                .unwrap_or(target)
                .min(TARGETS_MAX / table.columns.len())
        };
        let columns = Vec::from_iter(
            table
                .live_columns()
                .map(|(at, column)| (at, column, own_target(column.tuning.statistics_target))),
        );
        let rows_max = ROWS_PER_TARGET
            * columns
                .iter()
                .map(|(.., target)| *target)
                .max()
                .unwrap_or(0);
        let defaults = table.columns.iter().filter_map(|own| own.missing.as_ref());
        let default_bytes = defaults.map(String::len).max().unwrap_or(0).max(1);
        let rows_max =
            rows_max.min(memory_limit::scaled(DEFAULTS_BYTES_MAX).div_ceil(default_bytes));
        let mut sampler = cx
            .txn
            .sample(key::index_span(table.storage, key::PRIMARY), rows_max);
        while sampler.advance().await? {
            cx.eval.check_cancelled()?;
            scheduling::yield_if_long().await;
        }
        let (rows, is_wanted) = (sampler.rows as f64, sampler.rows >= rows_min);
        let mut statistics = TableStatistics {
            rows,
            row_bytes: sampler.bytes as f64 / rows.max(1.0),
            ..TableStatistics::default()
        };
        let sample = TableSample {
            cx,
            table,
            layout: cx.layout(table)?,
            values: sampler.into_values(),
            rows,
        };
        if sample.values.is_empty() || !is_wanted {
            return Ok(statistics);
        }
        for (position, column, target) in columns {
            sample.pause().await?;
            if target > 0 {
                let values = sample
                    .values
                    .iter()
                    .map(|row| sample.layout.datum(&sample.layout.view(row)?, position));
                let found = ColumnStatistics::of(
                    column.ty.oid,
                    &values.collect::<Result<Vec<_>, _>>()?,
                    rows,
                    target,
                );
                statistics.columns.insert(column.attnum, Arc::new(found));
            }
        }
        for index in &table.indexes {
            sample.pause().await?;
            let found = (!index.is_inverted())
                .then(|| sample.of_index(index, own_target(None)))
                .flatten();
            statistics
                .indexes
                .extend(found.map(|found| (index.id, found)));
        }
        Ok(statistics)
    })
}
