//! [`Partitioner`]: hash-partitions rows for a shuffle, so that equal keys reach the same consumer.
//!
//! Every node computes the same partition for a row: the CRC-32C of its keys in Arrow's row format, modulo
//! the number of partitions.

use arrow::array::{ArrayRef, RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use arrow::row::{RowConverter, SortField};
use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_bind::tree::{Column, Expr};
use tokio::sync::mpsc;

use super::produce::{PAGE_BYTES, PageResult};
use super::wire::{Failure, Finished, Page, encode_batches};
use crate::context::ExecContext;
use crate::error::from_arrow;
use crate::remote::operators::{Keys, Shuffle};
use crate::vector::batch_size::bytes_of;
use crate::vector::columns::Columns;
use crate::vector::evaluate::Evaluator;
use crate::vector::form::Form;

/// Sends rows to partitions.
pub(super) struct Partitioner<'a> {
    keys: PartitionKey,
    converter: Option<RowConverter>,
    partitions: Vec<Partition>,
    /// The producer's statistics, which count the rows and bytes sent.
    totals: &'a Mutex<Finished>,
}

/// The partitioning key.
enum PartitionKey {
    By(Box<Evaluator>, Vec<(Expr, Form)>),
    /// This many leading columns.
    First(usize),
}

/// A partition's output channel and buffered batches.
struct Partition {
    /// `None` once the consumer needs no more rows.
    to: Option<mpsc::Sender<PageResult>>,
    batches: Vec<RecordBatch>,
    bytes: usize,
}

impl<'a> Partitioner<'a> {
    /// Creates one partition per sender. [`Self::shuffle_by`] must set the key before the first batch.
    pub(super) fn new(to: Vec<mpsc::Sender<PageResult>>, totals: &'a Mutex<Finished>) -> Self {
        let partition = |to| Partition {
            to: Some(to),
            batches: Vec::new(),
            bytes: 0,
        };
        Self {
            keys: PartitionKey::First(0),
            converter: None,
            partitions: to.into_iter().map(partition).collect(),
            totals,
        }
    }

    /// Sets the partitioning key for rows with these columns.
    pub(super) fn shuffle_by(&mut self, cx: &ExecContext, shuffle: &Shuffle, columns: &[Column]) {
        let keys = match &shuffle.keys {
            Keys::Exprs(keys) => keys,
            Keys::First(count) => {
                self.keys = PartitionKey::First(*count);
                return;
            }
        };
        self.keys = PartitionKey::By(
            Box::new(Evaluator::new(cx.clone(), columns, Vec::new())),
            keys.clone(),
        );
    }

    /// Whether a send has found each consumer closed.
    pub(super) fn has_no_consumers(&self) -> bool {
        self.partitions
            .iter()
            .all(|partition| partition.to.is_none())
    }

    /// Routes the rows of a batch to their partitions.
    pub(super) async fn take(&mut self, batch: &RecordBatch) -> Result<(), SqlError> {
        for (number, rows) in self.partition_indexes(batch)?.into_iter().enumerate() {
            let Some(partition) = self.partitions.get_mut(number).filter(|_| !rows.is_empty())
            else {
                continue;
            };
            let partition_rows =
                take_record_batch(batch, &UInt32Array::from(rows)).map_err(from_arrow)?;
            partition.bytes += bytes_of(&partition_rows);
            partition.batches.push(partition_rows);
            if partition.bytes >= PAGE_BYTES {
                partition.send(None, self.totals).await?;
            }
        }
        Ok(())
    }

    /// The row indexes for each partition.
    fn partition_indexes(&mut self, batch: &RecordBatch) -> Result<Vec<Vec<u32>>, SqlError> {
        let columns = Columns {
            arrays: batch.columns().to_vec(),
            rows: batch.num_rows(),
        };
        let keys: Vec<ArrayRef> = match &self.keys {
            PartitionKey::By(evaluator, keys) => keys
                .iter()
                .map(|(key, form)| form.apply(evaluator.array(key, &columns)?, key.ty().oid))
                .collect::<Result<_, _>>()?,
            PartitionKey::First(count) => columns.arrays.into_iter().take(*count).collect(),
        };
        let converter = match &mut self.converter {
            Some(converter) => converter,
            none => {
                let fields = keys
                    .iter()
                    .map(|key| SortField::new(key.data_type().clone()));
                let converter = RowConverter::new(fields.collect()).map_err(from_arrow)?;
                none.insert(converter)
            }
        };
        let rows = converter.convert_columns(&keys).map_err(from_arrow)?;
        let partitions = self.partitions.len().max(1);
        let mut by_partition = vec![Vec::new(); partitions];
        for (row, number) in rows.iter().zip(0..) {
            let partition = crc32c::crc32c(row.data()) as usize % partitions;
            if let Some(partition_rows) = by_partition.get_mut(partition) {
                partition_rows.push(number);
            }
        }
        Ok(by_partition)
    }

    /// Flushes and closes all partitions.
    pub(super) async fn end(&mut self) -> Result<(), SqlError> {
        for partition in &mut self.partitions {
            partition.send(Some(0), self.totals).await?;
            partition.to = None;
        }
        Ok(())
    }

    /// Sends the error to all consumers.
    pub(super) async fn fail(&mut self, error: SqlError) {
        let failure = Failure::from(error);
        for partition in &mut self.partitions {
            if let Some(to) = partition.to.take() {
                // The consumer may be gone.
                let _ = to.send(Err(failure.clone())).await;
            }
        }
    }
}

impl Partition {
    /// Sends the buffered batches as one page. `rows_read` is `Some(0)` to mark the last page; the real
    /// number of table rows read reaches the session's node in `totals`.
    async fn send(
        &mut self,
        rows_read: Option<u64>,
        totals: &Mutex<Finished>,
    ) -> Result<(), SqlError> {
        let batches = std::mem::take(&mut self.batches);
        self.bytes = 0;
        let Some(to) = &self.to else {
            return Ok(());
        };
        let rows: usize = batches.iter().map(RecordBatch::num_rows).sum();
        let page = Page {
            batches: encode_batches(&batches)?,
            rows_read,
            reads: Vec::new(),
        };
        let bytes = page.batches.len();
        if to.send(Ok(page)).await.is_err() {
            self.to = None;
            return Ok(());
        }
        let mut totals = totals.lock();
        totals.rows += rows as u64;
        totals.bytes += bytes as u64;
        Ok(())
    }
}
