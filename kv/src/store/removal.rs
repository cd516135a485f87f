//! Deletes the data of closed replicas. That takes many seconds for a large range on a busy node, so it runs outside
//! [`Store::replica_mutex`], which a split or a new replica needs at once.
//!
//! Invariant: no replica gets keys whose rows are being deleted. The closed replica's descriptor keeps other ranges
//! from them and is deleted last, and [`Removals`] keeps its own range from opening.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::MutexGuard;

use crate::error::Error;
use crate::keys::{Span, meta};
use crate::range::{Descriptor, remove_rows, remove_with_files};
use crate::storage::{Engine, Space, WriteBatch};
use crate::store::Store;
use crate::store::replicas::{destroy_log, stored_except};

/// The deletions that run or wait.
#[derive(Default)]
pub(crate) struct Removals {
    ranges: Mutex<BTreeSet<u64>>,
    /// Held by the one that runs. Two at once could each leave their common keys to the other.
    pub(crate) turn: tokio::sync::Mutex<()>,
}

impl Removals {
    pub(super) fn has(&self, range: u64) -> bool {
        self.ranges.lock().contains(&range)
    }
}

/// Keeps a range in [`Removals`] until it is dropped.
struct Removal<'a>(&'a Removals, u64);

impl Drop for Removal<'_> {
    fn drop(&mut self) {
        self.0.ranges.lock().remove(&self.1);
    }
}

impl Store {
    /// Releases `guard`, which is that of `replica_mutex`, and deletes the data of a closed replica after that of
    /// earlier ones. Returns at once if another call does so already.
    pub(super) async fn remove_in_turn(
        &self,
        guard: MutexGuard<'_, ()>,
        range: u64,
    ) -> Result<(), Error> {
        if !self.removals.ranges.lock().insert(range) {
            return Ok(());
        }
        let _removal = Removal(&self.removals, range);
        drop(guard);
        let _turn = self.removals.turn.lock().await;
        self.delete_replica_data(range).await
    }

    /// Deletes a closed replica from the engine: first its rows, then its metadata.
    pub(super) async fn delete_replica_data(&self, range: u64) -> Result<(), Error> {
        let stored = self.engine.get(Space::Meta, &meta::descriptor(range))?;
        if let Some(stored) = stored {
            let span = Descriptor::decode(&stored)?.span;
            let engine = Arc::clone(&self.engine);
            let remove_span = match self.disk_budget.stats().is_nearly_full {
                true => remove_with_files,
                false => remove_rows,
            };
            let remove = move || {
                let unclaimed_spans = unclaimed(&*engine, range, span)?;
                unclaimed_spans
                    .iter()
                    .try_for_each(|span| remove_span(&*engine, span))
            };
            self.runtime.try_blocking(remove).await?;
        }
        let mut batch = WriteBatch::default();
        for key in meta::of_replica(range) {
            batch.remove(Space::Meta, key);
        }
        self.write_engine(batch).await
    }

    /// Completes removals that a restart interrupted; `removed_ranges` lists the ranges that were not opened.
    ///
    /// Invariant: they were in the store before any replica was opened. So a range that log replay
    /// has split off since is not among them, though it is not open yet.
    pub(crate) async fn finish_removals(&self, removed_ranges: &[u64]) -> Result<(), Error> {
        for range in removed_ranges {
            let guard = self.replica_mutex.lock().await;
            // A request may have opened a new replica since.
            if self.router.ranges.of(*range).is_none() {
                destroy_log(&self.host, *range).await?;
                self.remove_in_turn(guard, *range).await?;
            }
        }
        Ok(())
    }
}

/// The parts of a span that no stored range other than `range` holds or waits for.
fn unclaimed(engine: &dyn Engine, range: u64, span: Span) -> Result<Vec<Span>, Error> {
    let others = stored_except(engine, range)?;
    Ok(others.fold(vec![span], |left, other| {
        let parts = left.iter().flat_map(|span| span.without(&other.span));
        parts.collect()
    }))
}
