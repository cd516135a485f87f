//! Maintains the engine's memory between flushes, and frees it on an idle node.
//!
//! The engine frees the memory of flushed writes and deletes old journals at its next flush. In a keyspace that is
//! written to little, that may never come.

use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::store::Store;

/// The interval between two checks.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// *Stale* bytes are those of flushed memtables that are still in memory. Fewer than this are left for the
/// next flush to free.
const STALE_BYTES_MIN: u64 = 8 << 20;
/// A larger change in stale bytes between checks means that the engine takes writes and will flush
/// soon.
const STEADY_BYTES_MAX: u64 = 1 << 20;

impl Store {
    /// Frees the memtables and the caches of the engine and the replicas, for a node that has become idle or
    /// is short of memory.
    pub async fn release_memory(&self) {
        let (engine, has_space) = (Arc::clone(&self.engine), !self.disk_budget.is_low());
        let replicas = self.router.ranges.all();
        let release = move || {
            for replica in replicas {
                replica.state().recent_writes.lock().clear();
            }
            engine.clear_caches();
            if has_space {
                engine.release_memtables()?;
            }
            engine.release_stale()
        };
        if let Some(Err(error)) = self.runtime.blocking(release).await {
            tracing::warn!("could not free the memory of recent writes: {error}");
        }
    }
}

/// Checks the memtables periodically until the node is dropped.
pub(super) async fn maintain_memtables(store: Weak<Store>) {
    let mut stale_before = 0;
    while let Some(runtime) = store.upgrade().map(|store| store.runtime.clone()) {
        runtime.sleep(CHECK_EVERY).await;
        let Some(store) = store.upgrade() else { return };
        let engine = Arc::clone(&store.engine);
        let check = move || {
            if let Err(error) = engine.release_journals() {
                tracing::warn!("could not free the disk space of old journals: {error}");
            }
            let stale = engine.flushed_memtable_bytes();
            if stale >= STALE_BYTES_MIN
                && stale.abs_diff(stale_before) < STEADY_BYTES_MAX
                && let Err(error) = engine.release_stale()
            {
                tracing::warn!("could not free the memory of flushed writes: {error}");
            }
            stale
        };
        stale_before = runtime.blocking(check).await.unwrap_or(0);
    }
}
