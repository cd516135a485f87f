//! [`Deferred`]: the checks deferred to the end of a transaction, and the SET CONSTRAINTS modes.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use pontoon_parse::statement::Deferral;
use pontoon_types::Oid;

use super::events::{Event, Subject};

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

/// A list of row changes whose check against one constraint is deferred.
struct Postponed {
    /// The constraint, the written table and the kind of change.
    subject: Subject,
    deferral: Deferral,
    events: Vec<Event>,
    /// The round (call of [`Deferred::take_due`]) that checked this list; `None` while it is pending. A
    /// checked list is kept, because a rollback to an earlier savepoint makes it pending again.
    checked_in: Option<u64>,
}

#[derive(Default)]
struct Backlog {
    lists: Vec<Postponed>,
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

    pub(super) fn postpone(&self, subject: Subject, deferral: Deferral, events: Vec<Event>) {
        self.0.lock().lists.push(Postponed {
            subject,
            deferral,
            events,
            checked_in: None,
        });
    }

    /// Returns the events (row changes) whose check is no longer deferred, all of them at commit, and marks
    /// them as checked. Subjects are ordered by their first event.
    pub(super) fn take_due(&self, commits: bool) -> Vec<(Subject, Vec<Event>)> {
        let backlog = &mut *self.0.lock();
        backlog.rounds += 1;
        let mut due: Vec<(Subject, Vec<Event>)> = Vec::new();
        for list in backlog.lists.iter_mut().filter(|l| l.checked_in.is_none()) {
            let events = match commits {
                true => std::mem::take(&mut list.events),
                false if backlog.modes.defers(list.subject.constraint, list.deferral) => continue,
                false => list.events.clone(),
            };
            list.checked_in = Some(backlog.rounds);
            match due.iter_mut().find(|(subject, _)| *subject == list.subject) {
                Some((_, known)) => known.extend(events),
                None => due.push((list.subject, events)),
            }
        }
        due
    }

    /// Whether checks are pending for writes to `table`, or to any table if `None`.
    pub fn is_pending(&self, table: Option<Oid>) -> bool {
        let backlog = self.0.lock();
        let mut pending = backlog
            .lists
            .iter()
            .rev()
            .filter(|l| l.checked_in.is_none());
        pending.any(|list| table.is_none_or(|table| list.subject.written_table == table))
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
        self.0.lock().lists.clear();
    }

    /// Resets the state at the end of a transaction.
    #[inline]
    pub fn clear(&self) {
        *self.0.lock() = Backlog::default();
    }
}
