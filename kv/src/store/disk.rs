//! Samples free disk space a few times a second, so that commits are rejected before the disk is full.
//!
//! The *floor* is the space that commits leave free. The *ballast* is a preallocated file that is deleted
//! when the disk is full, to make space for the Raft log entries and flushes of commits that were already
//! accepted.

use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::shell::Volume;
use crate::storage::{BallastAction, DiskBudget, Sample};
use crate::store::Store;

/// The sampling interval.
const INTERVAL: Duration = Duration::from_millis(100);
/// The sampling interval while there is more free space than writes can fill between two samples.
const SLOW_SAMPLE_INTERVAL: Duration = Duration::from_millis(1_000);
/// The free space above the floor at which the longer interval applies.
const SLOW_SAMPLING_FREE_BYTES: u64 = 8 << 30;

/// Samples the disk until the node is dropped.
pub(super) async fn watch(store: Weak<Store>, volume: Arc<dyn Volume>) {
    loop {
        let Some(strong) = store.upgrade() else {
            return;
        };
        let runtime = strong.runtime.clone();
        strong.sample_disk(&volume).await;
        let stats = strong.disk_budget.stats();
        let above = |free: u64| free.saturating_sub(stats.floor_bytes);
        let has_ample_space = stats
            .free_bytes
            .is_some_and(|free| above(free) > SLOW_SAMPLING_FREE_BYTES);
        drop(strong);
        runtime
            .sleep(if has_ample_space {
                SLOW_SAMPLE_INTERVAL
            } else {
                INTERVAL
            })
            .await;
    }
}

impl Store {
    /// Samples the disk, and deletes or restores the ballast. If space is short, has the Raft logs
    /// truncated early and unused log and engine files removed, and notifies the other nodes.
    pub(crate) async fn sample_disk(&self, volume: &Arc<dyn Volume>) {
        let (engine, volume) = (Arc::clone(&self.engine), Arc::clone(volume));
        let (disk_budget, log) = (Arc::clone(&self.disk_budget), Arc::clone(&self.log));
        let reclaims = self.reclaim.is_running();
        let take_sample = move || {
            let needs = engine.prepare_disk();
            let Some(free) = volume.free_bytes() else {
                return;
            };
            let sample = Sample {
                free,
                ballast: volume.ballast_bytes(),
                headroom: needs.headroom_bytes,
                busy: needs.busy,
                reclaims,
                starved: needs.starved || log.stats().waits_for_space,
            };
            move_ballast(&disk_budget, &*volume, disk_budget.observe(sample));
        };
        // Returns `None` only when the runtime is shutting down.
        let _ = self.runtime.blocking(take_sample).await;
        self.host
            .keep_logs_short(self.disk_budget.stats().is_nearly_full);
        if self.disk_budget.is_low() {
            self.reclaim.request_file_removal();
        }
        self.exchange_full_notices();
    }
}

/// Deletes or recreates the ballast file.
fn move_ballast(disk_budget: &DiskBudget, volume: &dyn Volume, what: BallastAction) {
    let bytes = match what {
        BallastAction::Keep => return,
        BallastAction::Release => 0,
        BallastAction::Restore => disk_budget.reserve().ballast,
    };
    match volume.set_ballast(bytes) {
        Ok(()) if bytes == 0 => {
            tracing::warn!("the disk is full: the node is using the last of its reserve")
        }
        Ok(()) => tracing::debug!(bytes, "made the ballast file"),
        // Without the ballast, the floor is higher by its size; the next sample retries.
        Err(error) => tracing::debug!(%error, bytes, "could not change the ballast file"),
    }
}
