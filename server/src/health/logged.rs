//! [`LogDebouncer`]: decides which changes of the cluster's health are logged. The health monitor passes it
//! one diagnosis per round, about once a second.
//!
//! Unresponsive ("silent") nodes, troubles, lost quorums and the first full disk are logged at once. Under-replication
//! and disk state flap during rebalancing and compaction, so other changes must persist for several rounds.
//! Full disks with the same effect on writes are logged at most once a minute, since nodes with equal disks
//! fill up one shortly after another, and each would get a line.

use std::collections::BTreeSet;

use pontoon_kv::NodeId;
use pontoon_kv::cluster::TroubleKind;

use crate::diagnosis::Diagnosis;

/// Rounds for which a change that is not urgent must last.
const ROUNDS_MIN: u32 = 5;
/// Rounds after which a line about full disks may come again: a minute.
const REPEATED_AFTER_ROUNDS: u32 = 60;

/// The parts of a diagnosis whose change deserves a log line.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct HealthSummary {
    silent: BTreeSet<NodeId>,
    lacks_majority: bool,
    /// Some range has a quorum, but also a voter on a silent node.
    is_degraded: bool,
    /// The nodes whose disks are full.
    full: BTreeSet<NodeId>,
    refuses_writes: bool,
    /// Each trouble, and whether its node has withdrawn.
    troubles: BTreeSet<(NodeId, TroubleKind, bool)>,
}

/// The last logged state, with the history for debouncing.
#[derive(Debug, Default)]
pub(super) struct LogDebouncer {
    last_logged: HealthSummary,
    /// The latest state and the number of consecutive rounds that found it.
    latest: (HealthSummary, u32),
    /// Of each recent line about full disks: whether writes were refused, and its age in rounds.
    recent: Vec<(bool, u32)>,
}

impl LogDebouncer {
    /// Whether the last logged line names a full disk.
    pub(super) fn names_full_disk(&self) -> bool {
        !self.last_logged.full.is_empty()
    }

    /// Takes the diagnosis of a round; true if it is to be logged.
    pub(super) fn should_log(&mut self, diagnosis: &Diagnosis) -> bool {
        let troubles = diagnosis.troubles.iter().flat_map(|(node, notice)| {
            let troubles = notice.troubles.iter();
            troubles.map(|trouble| (*node, trouble.kind, notice.is_withdrawn))
        });
        let summary = HealthSummary {
            silent: diagnosis.silent_since.keys().copied().collect(),
            lacks_majority: !diagnosis.unavailable.is_empty(),
            is_degraded: diagnosis.degraded > 0,
            full: diagnosis.full.clone(),
            refuses_writes: diagnosis.refuses_writes,
            troubles: troubles.collect(),
        };
        let rounds = if summary == self.latest.0 {
            self.latest.1.saturating_add(1)
        } else {
            1
        };
        self.recent.retain_mut(|(_, age)| {
            *age += 1;
            *age < REPEATED_AFTER_ROUNDS
        });
        let last_logged = &self.last_logged;
        let is_urgent = summary.silent != last_logged.silent
            || summary.troubles != last_logged.troubles
            || summary.lacks_majority != last_logged.lacks_majority;
        let is_due =
            rounds >= ROUNDS_MIN || (last_logged.full.is_empty() && !summary.full.is_empty());
        let repeats = !summary.full.is_empty()
            && self
                .recent
                .iter()
                .any(|(refused, _)| *refused == summary.refuses_writes);
        let should_log = is_urgent || (summary != *last_logged && is_due && !repeats);
        if should_log {
            self.last_logged = summary.clone();
            if !summary.full.is_empty() {
                self.recent.push((summary.refuses_writes, 0));
            }
        }
        self.latest = (summary, rounds);
        should_log
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A character for each round: `f` and `g` a full disk on two different nodes, `s` a silent node, `.`
    /// healthy. Returns `!` for each round that is logged and a space for the others.
    fn lines(rounds: &str) -> String {
        let mut logged = LogDebouncer::default();
        let round = |state: char| {
            let mut diagnosis = Diagnosis::default();
            diagnosis.full.extend((state == 'f').then_some(NodeId(1)));
            diagnosis.full.extend((state == 'g').then_some(NodeId(3)));
            diagnosis
                .silent_since
                .extend((state == 's').then_some((NodeId(2), 0)));
            if logged.should_log(&diagnosis) {
                '!'
            } else {
                ' '
            }
        };
        rounds.chars().map(round).collect()
    }

    #[test]
    fn a_disk_that_is_full_now_and_then_is_logged_once() {
        assert_eq!(lines(".f..ff.f......s."), " !          ! !!");
        assert_eq!(lines("fgggggg.....g"), "!          ! ");
    }

    #[test]
    fn a_disk_that_is_full_again_is_logged_after_a_minute() {
        let lines = lines(&format!("f.....{}", "f".repeat(100)));
        let rounds: Vec<usize> = lines.match_indices('!').map(|(at, _)| at).collect();
        assert_eq!(rounds, [0, 5, 60]);
    }
}
