//! Writes a node's queued [events](crate::events) to the cluster, keeps the log within its limit, and carries the
//! queue over a shutdown.
//!
//! A node that is killed loses its queue; those events are only in its log. The saved queue also tells the next start
//! that the node has shut down in order.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::cluster::{Feature, decode_row, encode_row};
use crate::db::{Db, Node};
use crate::error::Error;
use crate::events::{EVENTS_PER_KIND_MAX, Event, EventKind, EventQueue, QueuedEvent};
use crate::keys::{self, meta};
use crate::shell::Runtime;
use crate::storage::{Space, WriteBatch};
use crate::txn::{IsolationLevel, ScanOptions, Txn, TxnContext, TxnOptions};

/// The pause after each attempt to write, which gathers a burst of events into few commits.
const WRITE_INTERVAL: Duration = Duration::from_millis(250);
/// The most rows of one kind that one transaction removes.
const REMOVED_MAX: usize = 10_000;

/// The queue of a node that has shut down.
#[derive(Serialize, Deserialize)]
struct SavedEvents {
    /// The wall clock at the shutdown, in milliseconds since 1970.
    wall_ms: u64,
    /// The clock of the queue at the shutdown.
    queue_ms: i64,
    events: Vec<QueuedEvent>,
}

impl Db {
    /// Logs an event and queues it for the cluster's [event log](crate::events). Never blocks and never fails.
    pub fn record_event(&self, kind: EventKind, message: impl AsRef<str>) {
        self.node().router.record_event(kind, message);
    }

    /// The cluster's event log, oldest first.
    ///
    /// # Errors
    /// [`Error::Unavailable`] without a majority.
    pub fn events(&self) -> BoxFuture<'_, Result<Vec<Event>, Error>> {
        let options = TxnOptions {
            read_only: true,
            ..TxnOptions::default()
        };
        Box::pin(async move {
            let txn = self.begin(options).await?;
            txn.events(&self.timeline().await?).await
        })
    }

    /// The events of this node that the cluster does not have yet, oldest first. Needs no majority.
    pub fn queued_events(&self) -> Vec<Event> {
        let node = self.node();
        node.router.event_queue.peek(node.clock.wall_ms())
    }
}

/// Writes the queue until the node is dropped.
pub(super) async fn write_queued(
    txn_context: Weak<TxnContext>,
    queue: Arc<EventQueue>,
    runtime: Runtime,
) {
    loop {
        queue.wait_for_work().await;
        let Some(strong) = txn_context.upgrade() else {
            return;
        };
        let version = strong.router.view_cache.cluster_version();
        if version.supports(Feature::Events)
            && let Err(error) = write_and_trim(&strong, &queue).await
        {
            tracing::debug!(%error, "could not write events, will retry");
        }
        drop(strong);
        runtime.sleep(WRITE_INTERVAL).await;
    }
}

async fn write_and_trim(txn_context: &Arc<TxnContext>, queue: &EventQueue) -> Result<(), Error> {
    // Other nodes add rows meanwhile, so reads are not validated.
    let options = TxnOptions {
        isolation: IsolationLevel::RepeatableRead,
        ..TxnOptions::default()
    };
    if !queue.is_empty() {
        let txn = Txn::begin(txn_context, options.clone()).await?;
        let rows = queue.rows(txn.start_timestamp(), queue.now_ms());
        for (key, event) in &rows {
            txn.put(key.clone().into(), encode_row(event)?)?;
        }
        txn.commit().await?;
        queue.remove_written(rows.len());
    }
    let mut result = Ok(());
    for kind in queue.take_grown() {
        if result.is_ok() {
            result = trim(txn_context, options.clone(), &kind).await;
        }
        if result.is_err() {
            queue.note_growth(&kind);
        }
    }
    result
}

/// Removes the rows of a kind beyond the newest [`EVENTS_PER_KIND_MAX`].
async fn trim(txn_context: &Arc<TxnContext>, options: TxnOptions, kind: &str) -> Result<(), Error> {
    let txn = Txn::begin(txn_context, options).await?;
    let newest_first = ScanOptions {
        reverse: true,
        limit: Some((EVENTS_PER_KIND_MAX + REMOVED_MAX) as u64),
        ..ScanOptions::default()
    };
    let mut scan = txn.scan(keys::event_kind_span(kind), newest_first);
    let mut found = Vec::new();
    while let Some(batch) = scan.next_batch().await? {
        found.extend(batch.iter().map(|(key, _)| Bytes::copy_from_slice(key)));
    }
    let has_more = found.len() == EVENTS_PER_KIND_MAX + REMOVED_MAX;
    for key in found.into_iter().skip(EVENTS_PER_KIND_MAX) {
        txn.delete(key)?;
    }
    txn.commit().await?;
    if has_more {
        txn_context.router.event_queue.note_growth(kind);
    }
    Ok(())
}

impl Node {
    /// Queues the events that the last shutdown has saved, and records the start. Without `saves_at_shutdown` the
    /// last run may have been of a release that saves nothing.
    pub(super) async fn record_start(&self, saves_at_shutdown: bool) -> Result<(), Error> {
        let queue = &self.router.event_queue;
        let stored = self.engine.get(Space::Meta, meta::SAVED_EVENTS)?;
        if let Some(stored) = &stored {
            let saved: SavedEvents = decode_row(stored)?;
            let mut batch = WriteBatch::default();
            batch.remove(Space::Meta, meta::SAVED_EVENTS);
            self.store.write_engine(batch).await?;
            // Durable before the events are written, or a crash would queue them again.
            self.store.sync_engine().await?;
            let stopped_ms = self.clock.wall_ms().saturating_sub(saved.wall_ms);
            let shift_ms = (queue.now_ms() - saved.queue_ms).saturating_sub_unsigned(stopped_ms);
            queue.put_back(saved.events.into_iter().map(|queued| QueuedEvent {
                recorded_ms: queued.recorded_ms.saturating_add(shift_ms),
                ..queued
            }));
        }
        let node = self.id();
        // An emptied store has lost the record of the shutdown.
        if stored.is_none() && saves_at_shutdown && !self.store.is_rebuilding() {
            let message = format!("{node} has started after a crash, a kill or a power failure");
            queue.record(EventKind::NodeCrashed, &message);
        } else {
            queue.record(EventKind::NodeStarted, &format!("{node} has started"));
        }
        Ok(())
    }

    /// Saves the queue for the next start. The caller has stopped the writing task, and syncs the engine.
    pub(super) async fn save_events(&self) -> Result<(), Error> {
        let queue = &self.router.event_queue;
        let saved = SavedEvents {
            wall_ms: self.clock.wall_ms(),
            queue_ms: queue.now_ms(),
            events: queue.unwritten(),
        };
        let mut batch = WriteBatch::default();
        batch.put(Space::Meta, meta::SAVED_EVENTS, encode_row(&saved)?);
        self.store.write_engine(batch).await
    }
}

#[cfg(test)]
mod tests;
