//! [`Logged`]: which changes of a diagnosis get a line in the log.
//!
//! Silent nodes and lost majorities get one at once. What follows from them, and the state of disks, changes
//! back and forth while replicas move and files are merged, so it must last for some rounds first.

use std::collections::BTreeSet;

use pontoon_kv::NodeId;

use super::diagnosis::Diagnosis;

/// Rounds for which a change that is not urgent must last.
const ROUNDS_MIN: u32 = 5;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Kind {
    silent: BTreeSet<NodeId>,
    lacks_majority: bool,
    is_degraded: bool,
    full: BTreeSet<NodeId>,
    refuses_writes: bool,
}

/// What the log has said last.
#[derive(Debug, Default)]
pub(super) struct Logged {
    said: Kind,
    /// What the last rounds have found, and how many in a row.
    found: (Kind, u32),
}

impl Logged {
    /// Takes the diagnosis of a round; true if it is to be logged.
    pub(super) fn is_news(&mut self, diagnosis: &Diagnosis) -> bool {
        let kind = Kind {
            silent: diagnosis.silent.keys().copied().collect(),
            lacks_majority: !diagnosis.unavailable.is_empty(),
            is_degraded: diagnosis.degraded > 0,
            full: diagnosis.full.clone(),
            refuses_writes: diagnosis.refuses_writes,
        };
        let rounds = if kind == self.found.0 {
            self.found.1.saturating_add(1)
        } else {
            1
        };
        let said = &self.said;
        let is_urgent = kind.silent != said.silent
            || kind.lacks_majority != said.lacks_majority
            || (said.full.is_empty() && !kind.full.is_empty());
        let is_news = is_urgent || (kind != *said && rounds >= ROUNDS_MIN);
        if is_news {
            self.said = kind.clone();
        }
        self.found = (kind, rounds);
        is_news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_is_full_now_and_then_is_logged_once() {
        let mut logged = Logged::default();
        let round = |state: char| {
            let mut diagnosis = Diagnosis::default();
            diagnosis.full.extend((state == 'f').then_some(NodeId(1)));
            diagnosis
                .silent
                .extend((state == 's').then_some((NodeId(2), 0)));
            if logged.is_news(&diagnosis) { '!' } else { ' ' }
        };
        let lines: String = ".f..ff.f......s.".chars().map(round).collect();
        assert_eq!(lines, " !          ! !!");
    }
}
