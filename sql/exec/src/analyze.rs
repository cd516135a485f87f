//! Computes the statistics of a table from a sample of its rows.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_base::{memory_limit, scheduling};
use pontoon_bind::definitions::index::BoundIndex;
use pontoon_bind::routines::user_function::calls_user_function;
use pontoon_bind::tree::{ColId, Expr};
use pontoon_catalog::desc::{ColumnDesc, IndexDesc, TableDesc};
use pontoon_catalog::statistics::{
    ColumnStatistics, GroupStatistics, IndexStatistics, TableStatistics, estimate_distinct,
};
use pontoon_catalog::table::{Layout, key};
use pontoon_kv::Value;
use pontoon_plan::eval::{Row, eval};
use pontoon_types::context::fixed_settings::FixedSettings;
use pontoon_types::{Datum, Oid};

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
            let own = index.columns.get(at);
            let own = own.and_then(|key| key.expression.as_ref()?.statistics_target);
            let target = own.and_then(|own| own.try_into().ok()).unwrap_or(target);
            if !matches!(key, Expr::Column(..)) && target > 0 {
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

    /// A number for the value of a column in each row, equal for equal values.
    fn codes_of(&self, position: usize, ty: Oid) -> Result<Vec<usize>, SqlError> {
        let mut known = HashMap::new();
        let codes = self.values.iter().map(|row| {
            let (mut key, next) = (Vec::new(), known.len());
            append_group_key(
                &self.layout.datum(&self.layout.view(row)?, position)?,
                ty,
                &mut key,
            );
            Ok(*known.entry(key).or_insert(next))
        });
        codes.collect()
    }

    fn distinct_among(&self, columns: &[&Vec<usize>]) -> f64 {
        let mut counts = HashMap::new();
        for row in 0..self.values.len() {
            let codes = Vec::from_iter(columns.iter().map(|codes| codes.get(row)));
            *counts.entry(codes).or_default() += 1;
        }
        estimate_distinct(counts.into_values(), self.rows)
    }

    /// The statistics of each subset of an object's columns.
    async fn of_object(
        &self,
        columns: &[(usize, &ColumnDesc)],
    ) -> Result<Vec<GroupStatistics>, SqlError> {
        let (mut all, mut groups) = (Vec::new(), Vec::new());
        for (position, column) in columns {
            let codes = self.codes_of(*position, column.ty.oid)?;
            all.push((column.attnum, self.distinct_among(&[&codes]), codes));
        }
        for subset in (0..1_u32 << all.len()).filter(|subset| subset.count_ones() > 1) {
            self.pause().await?;
            let members = Vec::from_iter(
                all.iter()
                    .zip(0..)
                    .filter(|(_, at)| subset >> at & 1 == 1)
                    .map(|(own, _)| own),
            );
            let possible: f64 = members.iter().map(|(_, distinct, _)| distinct).product();
            let distinct =
                self.distinct_among(&Vec::from_iter(members.iter().map(|(.., codes)| codes)));
            groups.push(GroupStatistics {
                columns: members.iter().map(|(attnum, ..)| *attnum).collect(),
                occurring: (distinct / possible).min(1.0),
            });
        }
        Ok(groups)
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
        let objects = cx
            .catalog
            .statistics_of(table.oid)
            .filter(|(_, own)| own.target != Some(0));
        for columns in
            Vec::from_iter(objects.filter_map(|(_, own)| cx.catalog.sampled_columns(own)))
        {
            statistics.groups.extend(sample.of_object(&columns).await?);
        }
        statistics
            .groups
            .sort_by_key(|own| Reverse(own.columns.len()));
        Ok(statistics)
    })
}
