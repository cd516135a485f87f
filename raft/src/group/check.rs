//! Verifies the invariants of a replica, and Raft's safety properties between two replicas.

use crate::group::{Group, Running};
use crate::ids::LogPosition;
use crate::invariant::{Violation, ensure};
use crate::log_store::GroupLog;

/// A replica's log and the last entry that it has applied.
fn progress(running: &Running) -> (&dyn GroupLog, Option<LogPosition>) {
    match running {
        Running::OpenRaft(core) => (&*core.log, core.applier.applied()),
        Running::SingleReplica(single) => (&**single.log(), single.applier().applied()),
    }
}

impl Group {
    /// Verifies this replica's log against its state machine. The two are not read atomically, so a
    /// multi-threaded runtime can cause a false violation.
    pub fn check(&self) -> Result<(), Violation> {
        let Some(running) = self.inner.running() else {
            return Ok(());
        };
        let (log, applied) = progress(&running);
        log.check()?;
        let state = log.state();
        let index = |position: Option<LogPosition>| position.map(|at| at.index);
        let snapshot = index(state.expected_snapshot);
        ensure(
            index(applied) <= index(state.last).max(snapshot),
            "the state machine is not ahead of the log",
        )?;
        ensure(
            index(state.purged) <= index(applied).max(snapshot),
            "only applied entries are purged",
        )?;
        match &running {
            Running::OpenRaft(_) => Ok(()),
            Running::SingleReplica(single) => single.check(),
        }
    }

    /// Verifies this replica against another one of its group.
    pub fn check_against(&self, other: &Self) -> Result<(), Violation> {
        let (Some(ours), Some(theirs)) = (self.inner.running(), other.inner.running()) else {
            return Ok(());
        };
        ensure(
            self.replica() != other.replica(),
            "a replica id is used once",
        )?;
        let [one, two] = [self, other].map(Self::status);
        ensure(
            !(one.leads && two.leads && one.term == two.term),
            "a term has one leader",
        )?;
        let ((_, Some(applied)), (log, Some(their_applied))) = (progress(&ours), progress(&theirs))
        else {
            return Ok(());
        };
        // Until a snapshot has replaced it, a log can still hold entries that were never committed.
        let is_comparable = applied.index <= their_applied.index
            && log.position(their_applied.index) == Some(their_applied);
        ensure(
            !is_comparable
                || log
                    .position(applied.index)
                    .is_none_or(|entry| entry == applied),
            "replicas apply the same entries",
        )
    }
}
