//! [`BatchStore`]: batches that are written once and read any number of times. Those that do not fit the query
//! memory go to a spill file.

use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use futures::{StreamExt, TryStreamExt, stream};
use pontoon_base::error::SqlError;

use super::batch_size::bytes_of;
use super::ipc::{decode_batches, encode_batches};
use super::operators::Batches;
use super::operators::compact::compact;
use crate::context::NodeResources;
use crate::error::{from_datafusion, into_datafusion};
use crate::memory::try_hold;
use crate::spill::{Extent, RandomFile, SpillFiles};

/// A store holds at most one of this many parts of the query memory.
const MEMORY_PARTS: usize = 4;

pub(crate) struct BatchStore {
    /// The first batches.
    resident: Vec<RecordBatch>,
    reservation: MemoryReservation,
    memory_max: usize,
    files: SpillFiles,
    /// The others.
    spilled: Option<(RandomFile, Vec<Extent>)>,
}

impl BatchStore {
    /// Reads a stream to its end.
    pub(crate) async fn of(
        resources: &NodeResources,
        mut batches: SendableRecordBatchStream,
    ) -> Result<Arc<Self>, SqlError> {
        let mut store = Self::new(resources);
        while let Some(batch) = batches.try_next().await.map_err(from_datafusion)? {
            store.push(batch)?;
        }
        Ok(Arc::new(store))
    }

    pub(crate) fn new(resources: &NodeResources) -> Self {
        Self {
            resident: Vec::new(),
            reservation: MemoryConsumer::new("stored batches")
                .register(resources.task_context().memory_pool()),
            memory_max: resources.memory_max(),
            files: resources.spill_files.clone(),
            spilled: None,
        }
    }

    pub(crate) fn push(&mut self, batch: RecordBatch) -> Result<(), SqlError> {
        let bytes = bytes_of(&batch);
        let (file, extents) = match &mut self.spilled {
            Some(spilled) => spilled,
            None if self.reservation.size() + bytes <= self.memory_max / MEMORY_PARTS
                && try_hold(&self.reservation, bytes, self.memory_max) =>
            {
                self.resident.push(compact(batch).map_err(from_datafusion)?);
                return Ok(());
            }
            none => none.insert((self.files.create()?, Vec::new())),
        };
        extents.push(file.append(&encode_batches(&[batch])?)?);
        Ok(())
    }

    /// The batches in their order.
    pub(crate) fn batches(
        self: Arc<Self>,
    ) -> impl Iterator<Item = Result<RecordBatch, SqlError>> + Send {
        (0..).map_while(move |number| self.batch(number).transpose())
    }

    /// [`Self::batches`] for an operator.
    pub(crate) fn stream(self: Arc<Self>) -> Batches {
        stream::iter(self.batches())
            .map_err(into_datafusion)
            .boxed()
    }

    fn batch(&self, number: usize) -> Result<Option<RecordBatch>, SqlError> {
        let (Some(number), Some((file, extents))) =
            (number.checked_sub(self.resident.len()), &self.spilled)
        else {
            return Ok(self.resident.get(number).cloned());
        };
        match extents.get(number) {
            Some(extent) => Ok(decode_batches(file.read(*extent)?)?.pop()),
            None => Ok(None),
        }
    }
}
