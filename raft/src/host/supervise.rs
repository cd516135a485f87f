//! The supervisor of a host's groups. In each periodic round it reports and reopens failed replicas, compacts
//! logs and quiesces idle groups. It also lets a restarted replica campaign once its *vote guard* is over:
//! the time for which a leader's lease may rest on an acknowledgement from before the restart.
//!
//! A replica has failed when its state machine or one of openraft's tasks has panicked, or when openraft has
//! exited. A disk failure ends the process instead.
//!
//! Invariant: a panic while supervising one group does not stop the supervision of the others.

use std::panic::AssertUnwindSafe;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use openraft::async_runtime::WatchReceiver;

use super::open::HostInner;
use crate::group::{Core, CoreFailure, GroupInner, HostContext, Running};
use crate::ids::GroupId;
use crate::state_machine::StorageError;

/// Callbacks from a host to the process it runs in.
pub trait HostEvents: Send + Sync + 'static {
    /// The disk failed. Nothing more will be made durable; the process should end.
    fn fatal(&self, error: StorageError);

    /// A leader has shown that the log lacks entries that it has acknowledged: the store is an older copy of
    /// itself. It may have forgotten votes too, so none of its replicas may run again.
    fn log_lost(&self, error: StorageError) {
        self.fatal(error);
    }

    /// A replica has failed. It is reopened from disk, unless [`Self::fatal`] follows.
    fn group_down(&self, group: GroupId, reason: String) {
        let _ = (group, reason);
    }

    /// A group that was down runs again.
    fn group_up(&self, group: GroupId) {
        let _ = group;
    }
}

/// Rounds to wait after the n-th failure to reopen a group: 1, 2, 4, ... up to this.
const BACKOFF_ROUNDS_MAX: u32 = 64;

pub(super) async fn supervise(host: Weak<HostInner>, every: Duration) {
    let mut ticks = tokio::time::interval(every);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(host) = host.upgrade() else { return };
        let groups: Vec<_> = host.groups.read().values().cloned().collect();
        for group in groups {
            // The likeliest source of a panic is reopening the state machine.
            let supervised = AssertUnwindSafe(host.supervise_group(&group)).catch_unwind();
            if supervised.await.is_err() {
                tracing::error!("internal error while supervising range {}", group.id.0);
                group.reopen_failures.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

/// Purges entries that are durable in the state machine and beyond the entry or byte limit retained for
/// lagging peers. openraft purges by entry count after a snapshot, which here is just the durable position;
/// purging by bytes needs an explicit trigger. A limit may be exceeded by a quarter, so that entries are
/// purged in batches.
///
/// # Errors
/// When openraft has exited.
async fn compact_log(core: &Core, host_context: &HostContext) -> Result<(), CoreFailure> {
    // openraft's indexes start at 0, the log's at 1.
    let (applied, snapshot) = {
        let metrics = core.metrics.borrow_watched();
        let applied = metrics.last_applied.as_ref().map_or(0, |id| id.index() + 1);
        let snapshot = metrics.snapshot.as_ref().map_or(0, |id| id.index() + 1);
        (applied, snapshot)
    };
    let bytes_kept = host_context.log_bytes_kept();
    let purged = core.log.state().purged.map_or(0, |position| position.index);
    let entries_kept = host_context.config.log_entries_kept;
    let too_many_entries = applied.saturating_sub(purged) > entries_kept + entries_kept / 4
        && applied.saturating_sub(snapshot) > entries_kept / 4;
    let too_many_bytes = core.log.bytes() > bytes_kept + bytes_kept / 4;
    if too_many_entries || (too_many_bytes && applied > snapshot) {
        core.raft.trigger().snapshot().await?;
    }
    let first_kept = if too_many_bytes {
        core.log.first_index_of_suffix(bytes_kept)
    } else {
        0
    };
    // The first entry is purged as soon as it is durable in the state machine, so that a joining replica is
    // sent a snapshot. It needs one, since the log does not contain the group's initial state.
    let upto_min = u64::from(purged == 0 && snapshot > 0);
    if purged == 0 && snapshot == 0 && applied > 0 && !too_many_entries && !too_many_bytes {
        core.raft.trigger().snapshot().await?;
    }
    let upto = first_kept.saturating_sub(1).min(snapshot).max(upto_min);
    if upto > purged {
        // openraft counts from 0.
        core.raft.trigger().purge_log(upto - 1).await?;
    }
    Ok(())
}

impl HostInner {
    async fn supervise_group(&self, group: &Arc<GroupInner>) {
        match group.running() {
            None => self.try_reopen(group).await,
            Some(Running::OpenRaft(core)) => self.supervise_core(group, core).await,
            Some(Running::SingleReplica(single)) => match single.failure() {
                None => {
                    let host_context = &group.host_context;
                    let entries_kept = host_context.config.log_entries_kept;
                    single
                        .compact(entries_kept, host_context.log_bytes_kept())
                        .await;
                }
                Some(reason) => {
                    let panicked = single.has_panicked();
                    drop(single);
                    self.handle_failure(group, reason, panicked, panicked).await;
                }
            },
        }
    }

    /// Supervises a replica that runs under openraft; `core` is its openraft instance.
    async fn supervise_core(&self, group: &Arc<GroupInner>, core: Arc<Core>) {
        if let Some(reason) = core.log_loss.get() {
            let error = StorageError::new(format!("range {}: {reason}", group.id.0));
            group.stop().await;
            return self.events.log_lost(error);
        }
        let failure = match core.failure() {
            Some(failure) => failure,
            None => match compact_log(&core, &group.host_context).await {
                Err(failure) => failure,
                Ok(()) => {
                    // The vote guard may have ended.
                    core.switch_timers();
                    return group.supervise_quiescence(&core);
                }
            },
        };
        let machine_panicked = core.applier.has_panicked();
        let (reason, panicked, reopens) = match failure {
            CoreFailure::Panic(reason) => (reason, true, true),
            CoreFailure::Storage(reason) => (reason, machine_panicked, machine_panicked),
            CoreFailure::Ended(_) if let Some(cause) = core.applier.failure() => {
                (cause.clone(), machine_panicked, machine_panicked)
            }
            CoreFailure::Ended(reason) => (reason, machine_panicked, true),
        };
        // The core holds the state machine, which must be dropped before another is opened.
        drop(core);
        self.handle_failure(group, reason, panicked, reopens).await;
    }

    /// Stops a failed replica and reopens it if `reopens`. That is false after a disk failure, which leaves
    /// the on-disk state unknown and is fatal. `panicked` makes reopening back off, since a panic is likely
    /// to repeat.
    async fn handle_failure(
        &self,
        group: &Arc<GroupInner>,
        reason: String,
        panicked: bool,
        reopens: bool,
    ) {
        if panicked {
            let applied = group.cell.applied_index();
            group.note_panic(applied, reason.clone());
        }
        group.stop_running().await;
        tracing::error!("the replica of range {} has stopped: {reason}", group.id.0);
        self.events.group_down(group.id, reason.clone());
        if reopens {
            self.try_reopen(group).await;
        } else {
            let message = format!("range {}: {reason}", group.id.0);
            self.events.fatal(StorageError::new(message));
        }
    }

    async fn try_reopen(&self, group: &Arc<GroupInner>) {
        match group.restart(BACKOFF_ROUNDS_MAX).await {
            // No restart is needed, or it is not due yet.
            Ok(false) => {}
            Ok(true) => {
                tracing::info!("the replica of range {} has restarted", group.id.0);
                self.events.group_up(group.id);
            }
            Err(error) => {
                tracing::error!(
                    "could not restart the replica of range {}: {error}",
                    group.id.0
                );
                if let crate::error::OpenError::Storage(error) = error {
                    self.events.fatal(error);
                }
            }
        }
    }
}
