//! Computes the calls of one window over batches that are sorted by its keys.
//!
//! The batches, the rows of the current partition and the results each spill beyond a share of the query memory. The
//! functions and frames are those of the row engine.

use std::sync::Arc;

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{Field, Schema, SchemaRef};
use futures::{StreamExt, TryFutureExt, TryStreamExt, stream};
use pontoon_base::error::SqlError;
use pontoon_bind::tree::WindowCall;
use pontoon_types::Datum;
use pontoon_types::arrow::{arrow_type, build_array, datum_at};

use super::custom::{Batches, CustomExec, Operator, batch_with, lazily};
use super::runs::RunStarts;
use crate::error::{from_datafusion, into_datafusion};
use crate::rows::Executor;
use crate::rows::window::{Frame, PagedList, Partition};
use crate::vector::store::BatchStore;

/// The lists of all calls together hold at most one of this many parts of the query memory.
const MEMORY_PARTS: usize = 4;

/// A call, and where the input has its operands.
pub(crate) struct WindowColumns {
    pub(crate) call: WindowCall,
    pub(crate) args: Vec<usize>,
    /// A mask.
    pub(crate) filter: Option<usize>,
    /// The value of the first key in ORDER BY, if RANGE offsets apply to it.
    pub(crate) key: Option<usize>,
}

pub(crate) struct Window {
    pub(crate) executor: Arc<Executor>,
    pub(crate) calls: Vec<WindowColumns>,
    pub(crate) partitions: RunStarts,
    pub(crate) peers: RunStarts,
    /// The leading columns of the input that it passes on.
    pub(crate) width: usize,
}

/// One call while the input arrives.
struct RunningCall<'a> {
    columns: &'a WindowColumns,
    frame: Option<Frame>,
    partition: Partition,
    results: PagedList<Datum>,
}

impl Window {
    /// The operator that appends a column for each call.
    pub(crate) fn over(self, input: Operator) -> Operator {
        let passed = Vec::from_iter(input.schema().fields().iter().take(self.width).cloned());
        let results = self.calls.iter().map(|own| {
            Arc::new(Field::new(
                own.call.function.name(),
                arrow_type(own.call.ty.oid),
                true,
            ))
        });
        let (schema, own) = (
            Arc::new(Schema::new(Vec::from_iter(
                passed.into_iter().chain(results),
            ))),
            Arc::new(self),
        );
        Arc::new(CustomExec::over(
            "WindowExec",
            Arc::clone(&schema),
            input,
            move |batches| {
                lazily(
                    Arc::clone(&own)
                        .compute(batches, Arc::clone(&schema))
                        .map_err(into_datafusion),
                )
            },
        ))
    }

    async fn compute(
        self: Arc<Self>,
        mut batches: Batches,
        schema: SchemaRef,
    ) -> Result<Batches, SqlError> {
        let (resources, passed) = (
            &self.executor.cx.node_resources,
            Vec::from_iter(0..self.width),
        );
        let bytes_max = resources.memory_max() / MEMORY_PARTS / (2 * self.calls.len().max(1));
        let (mut calls, files) = (Vec::new(), &resources.spill_files);
        for columns in &self.calls {
            let frame = self.executor.frame_of(&columns.call, None).await?;
            calls.push(RunningCall {
                columns,
                frame,
                partition: Partition::spilling(files, bytes_max),
                results: PagedList::spilling(files, bytes_max),
            });
        }
        let (mut store, mut partitions, mut peers) = (
            BatchStore::new(resources),
            self.partitions.clone(),
            self.peers.clone(),
        );
        while let Some(batch) = batches.try_next().await.map_err(from_datafusion)? {
            let starts = partitions
                .of(&batch)
                .and_then(|starts| Ok(Vec::from_iter(starts.into_iter().zip(peers.of(&batch)?))))
                .map_err(from_datafusion)?;
            for call in &mut calls {
                for (row, (starts_partition, starts_peers)) in starts.iter().enumerate() {
                    if *starts_partition {
                        call.end_partition(&self.executor).await?;
                    }
                    call.push(&batch, row, *starts_peers)?;
                }
            }
            store.push(batch.project(&passed).map_err(crate::error::from_arrow)?)?;
        }
        let mut results = Vec::new();
        for mut call in calls {
            call.end_partition(&self.executor).await?;
            results.push((call.columns.call.ty.oid, call.results));
        }
        let mut first = 0;
        let extended = Arc::new(store).batches().map(move |batch| {
            let batch = batch?;
            let (rows, mut columns) = (first..first + batch.num_rows(), batch.columns().to_vec());
            first = rows.end;
            for (oid, list) in &mut results {
                let values = rows
                    .clone()
                    .map(|row| {
                        let value = list.get(row)?.cloned().unwrap_or_default();
                        pontoon_base::memory_limit::track_allocation(value.memory()).map(|()| value)
                    })
                    .collect::<Result<Vec<_>, SqlError>>()?;
                columns.push(build_array(*oid, values.iter())?);
            }
            batch_with(&schema, columns, rows.len()).map_err(from_datafusion)
        });
        Ok(stream::iter(extended).map_err(into_datafusion).boxed())
    }
}

impl RunningCall<'_> {
    fn push(
        &mut self,
        batch: &RecordBatch,
        row: usize,
        starts_peers: bool,
    ) -> Result<(), SqlError> {
        let WindowColumns {
            call,
            args,
            filter,
            key,
        } = self.columns;
        let value = |at: usize, oid| {
            batch
                .columns()
                .get(at)
                .map_or(Datum::Null, |column| datum_at(column.as_ref(), row, oid))
        };
        let passes = filter
            .and_then(|at| batch.columns().get(at))
            .is_none_or(|mask| mask.as_boolean().value(row));
        let args = passes.then(|| {
            args.iter()
                .zip(&call.args)
                .map(|(at, arg)| value(*at, arg.ty().oid))
                .collect()
        });
        let key = key
            .zip(call.order.first())
            .map(|(at, key)| value(at, key.expr.ty().oid));
        self.partition
            .push(key.unwrap_or_default(), args, starts_peers)
    }

    async fn end_partition(&mut self, executor: &Executor) -> Result<(), SqlError> {
        executor
            .window_values(
                &self.columns.call,
                &mut self.partition,
                self.frame.as_ref(),
                &mut self.results,
            )
            .await?;
        self.partition.clear();
        Ok(())
    }
}
