//! Chooses the statements that start without waiting for a timestamp, and repeats those for which that was too early.
//! `docs/internals/early-starts.md` has the argument.
//!
//! Invariant: the client gets neither a result nor an error that depends on an unconfirmed snapshot or catalog.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_exec::is_rerun;
use pontoon_exec::unlocked::RowDemand;
use pontoon_kv::ConflictReason;
use pontoon_parse::Statement;

use super::replay::is_conflict;
use super::state::Session;

/// Whether an error is about the state of the cluster or of a wait, which a newer snapshot does not change.
fn is_independent_of_snapshot(error: &SqlError) -> bool {
    let [first, second, ..] = error.state.0;
    matches!(&[first, second], b"08" | b"53" | b"57" | b"58")
        || error.state == SqlState::LOCK_NOT_AVAILABLE
}

/// The error of an attempt that has started early, or else a conflict that restarts its statement.
pub(super) fn after_early_failure(error: SqlError) -> SqlError {
    if is_rerun(&error) || is_conflict(&error) || is_independent_of_snapshot(&error) {
        return error;
    }
    let reason = ConflictReason::ReadWrite;
    pontoon_kv::Error::Conflict { reason }.into()
}

impl Session {
    /// Whether a statement that is its whole transaction may start early, as far as that is known before it is bound.
    pub(super) fn may_start_early(&self, statement: &Statement) -> bool {
        self.shared.engine.db.has_peers()
            && matches!(
                statement,
                Statement::Query(..)
                    | Statement::Insert(..)
                    | Statement::Update(..)
                    | Statement::Delete(..)
                    | Statement::Merge(..)
                    | Statement::WithWrites(..)
            )
            && self.demand == RowDemand::All
            && self.is_client()
            && !self.is_continued()
            && !self.shared.settings().current().forces_replay
    }
}
