//! [`Deferred`]: the checks deferred to the end of a transaction, and the SET CONSTRAINTS modes.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use pontoon_parse::statement::Deferral;
use pontoon_types::Oid;

use super::exclusion::Recheck;
use crate::integrity::events::Pending;

/// The SET CONSTRAINTS modes: true for DEFERRED.
#[derive(Clone, Default)]
struct Modes {
    all: Option<bool>,
    named: BTreeMap<Oid, bool>,
}

impl Modes {
    fn defers(&self, constraint: Oid, deferral: Deferral) -> bool {
        let explicit = self.named.get(&constraint).copied().or(self.all);
        deferral.is_deferrable() && explicit.unwrap_or(deferral == Deferral::InitiallyDeferred)
    }
}

/// A deferred trigger, or a list of row changes whose check against one constraint is deferred.
struct Postponed {
    constraint: Oid,
    deferral: Deferral,
    written_table: Oid,
    /// `None` once the commit has taken it.
    pending: Option<Pending>,
    /// The round (call of [`Deferred::take_due`]) that checked this list; `None` while it is pending. A
    /// checked list is kept, because a rollback to an earlier savepoint makes it pending again.
    checked_in: Option<u64>,
}

#[derive(Default)]
struct Backlog {
    lists: Vec<Postponed>,
    /// A rollback to a savepoint keeps these, since the check reads each row again.
    rechecks: Vec<Recheck>,
    /// Number of rounds of checks so far, one per [`Deferred::take_due`].
    rounds: u64,
    modes: Modes,
}

/// The deferred checks of a session's transaction.
#[derive(Default)]
pub struct Deferred(Mutex<Backlog>);

/// The state of [`Deferred`] at a savepoint.
pub struct DeferredMark {
    /// The length of [`Backlog::lists`].
    lists: usize,
    rounds: u64,
    modes: Modes,
}

impl Deferred {
    /// Whether a constraint is deferred at this moment.
    pub(super) fn defers(&self, constraint: Oid, deferral: Deferral) -> bool {
        self.0.lock().modes.defers(constraint, deferral)
    }

    pub(super) fn postpone(
        &self,
        (constraint, deferral): (Oid, Deferral),
        written_table: Oid,
        pending: Pending,
    ) {
        self.0.lock().lists.push(Postponed {
            constraint,
            deferral,
            written_table,
            pending: Some(pending),
            checked_in: None,
        });
    }

    /// Returns what is no longer deferred, everything at commit, and marks it as checked. Between two triggers, the
    /// events of a subject join its first one.
    pub(super) fn take_due(&self, commits: bool) -> Vec<Pending> {
        let backlog = &mut *self.0.lock();
        backlog.rounds += 1;
        let mut due = Vec::new();
        for list in backlog.lists.iter_mut().filter(|l| l.checked_in.is_none()) {
            let mut pending = match commits {
                true => list.pending.take(),
                false if backlog.modes.defers(list.constraint, list.deferral) => continue,
                false => list.pending.clone(),
            };
            list.checked_in = Some(backlog.rounds);
            let mut checks = due.iter_mut().rev().map_while(|own| match own {
                Pending::Check(subject, events) => Some((*subject, events)),
                Pending::Trigger(_) => None,
            });
            if let Some(Pending::Check(subject, events)) = &mut pending
                && let Some((_, known)) = checks.find(|(own, _)| own == subject)
            {
                known.append(events);
            } else {
                due.extend(pending);
            }
        }
        due
    }

    pub(super) fn recheck_at_commit(&self, rows: Vec<Recheck>) {
        self.0.lock().rechecks.extend(rows);
    }

    pub(super) fn take_rechecks(&self) -> Vec<Recheck> {
        std::mem::take(&mut self.0.lock().rechecks)
    }

    /// Whether a trigger is among the pending events.
    pub fn has_triggers(&self) -> bool {
        self.0
            .lock()
            .lists
            .iter()
            .any(|own| own.checked_in.is_none() && matches!(own.pending, Some(Pending::Trigger(_))))
    }

    /// Whether checks are pending for writes to `table`, or to any table if `None`.
    pub fn is_pending(&self, table: Option<Oid>) -> bool {
        let backlog = self.0.lock();
        let mut pending = backlog
            .lists
            .iter()
            .rev()
            .filter(|l| l.checked_in.is_none());
        pending.any(|list| table.is_none_or(|table| list.written_table == table))
            || (table.is_none() && !backlog.rechecks.is_empty())
    }

    /// SET CONSTRAINTS; `None` is ALL.
    pub fn set(&self, constraints: Option<Vec<Oid>>, deferred: bool) {
        let modes = &mut self.0.lock().modes;
        match constraints {
            Some(oids) => modes.named.extend(oids.iter().map(|oid| (*oid, deferred))),
            None => {
                modes.named.clear();
                modes.all = Some(deferred);
            }
        }
    }

    /// The state for a savepoint.
    pub fn mark(&self) -> DeferredMark {
        let backlog = self.0.lock();
        DeferredMark {
            lists: backlog.lists.len(),
            rounds: backlog.rounds,
            modes: backlog.modes.clone(),
        }
    }

    /// Rolls back to a savepoint.
    pub fn roll_back_to(&self, mark: &DeferredMark) {
        let backlog = &mut *self.0.lock();
        backlog.lists.truncate(mark.lists);
        backlog.modes = mark.modes.clone();
        if backlog.rounds > mark.rounds {
            for list in &mut backlog.lists {
                list.checked_in = list.checked_in.filter(|round| *round <= mark.rounds);
            }
        }
    }

    /// Discards the events before a restart or replay of the transaction, whose statements record them again.
    pub fn forget_events(&self) {
        let mut backlog = self.0.lock();
        backlog.lists.clear();
        backlog.rechecks.clear();
    }

    /// Resets the state at the end of a transaction.
    #[inline]
    pub fn clear(&self) {
        *self.0.lock() = Backlog::default();
    }
}
