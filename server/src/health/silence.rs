//! The failure detector: which nodes are unresponsive ("silent"), and since when.
//!
//! The coordinator (the raft leader of range 1) answers each heartbeat with a view: the nodes and their
//! liveness. A node that a fresh view reports alive does not become a suspect. Every other peer does, unless
//! it is decommissioned, and is pinged directly. A new coordinator initially reports all nodes alive, so its
//! first view makes all of them suspects, and a later view that reports a suspect alive does not clear it: a
//! response does. This module takes time as an argument and does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use pontoon_kv::NodeId;
use pontoon_kv::cluster::{NodeState, View};

/// A node is silent after this long without a response. The coordinator uses the same timeout.
const SILENT_AFTER: Duration = Duration::from_secs(4);
/// A view is stale after this long without an update.
const STALE_AFTER: Duration = Duration::from_millis(1_500);

/// The nodes that this node suspects. All times count from the start of this node's health monitor.
#[derive(Debug, Default)]
pub(super) struct SuspectNodes {
    /// The last view's revision (the coordinator's term, a counter within it), and when it was first seen.
    view_seen: Option<((u64, u64), Duration)>,
    /// The coordinator's term when suspects were chosen last.
    term: Option<u64>,
    /// When each suspect was last known to be alive.
    suspects: BTreeMap<NodeId, Duration>,
    /// When each node answered last.
    answered: BTreeMap<NodeId, Duration>,
}

impl SuspectNodes {
    /// Updates the suspects from the newest view and returns the nodes to ping.
    pub(super) fn suspects(&mut self, me: NodeId, view: &View, now: Duration) -> Vec<NodeId> {
        let view_seen = self.note_view(view, now);
        let term = view.revision.0;
        let is_new_term = self.term.replace(term).is_some_and(|before| before != term);
        let is_view_unreliable = is_new_term || !self.has_coordinator(now);
        let others = view.nodes.iter().filter(|status| {
            status.row.node_store.node != me && status.row.state != NodeState::Gone
        });
        let suspects = others.filter_map(|status| {
            let node = status.row.node_store.node;
            let assumed_alive_at = match status.alive {
                false => Some(view_seen.saturating_sub(SILENT_AFTER)),
                true => is_view_unreliable.then_some(view_seen),
            };
            let answered = self.answered.get(&node).copied().unwrap_or_default();
            let known = self.suspects.get(&node).copied();
            Some((node, known.or(assumed_alive_at.map(|at| at.max(answered)))?))
        });
        self.suspects = suspects.collect();
        self.suspects.keys().copied().collect()
    }

    /// Records `view` as the latest, and returns the time at which its revision was first seen.
    pub(super) fn note_view(&mut self, view: &View, now: Duration) -> Duration {
        let view_seen = match self.view_seen {
            Some((revision, at)) if revision == view.revision => at,
            _ => now,
        };
        self.view_seen = Some((view.revision, view_seen));
        view_seen
    }

    /// Notes that a suspect has answered.
    pub(super) fn note_answer(&mut self, node: NodeId, now: Duration) {
        self.suspects.remove(&node);
        self.answered.insert(node, now);
    }

    /// The silent nodes, each with the time since it was last known or assumed alive.
    pub(super) fn silent(&self, now: Duration) -> BTreeMap<NodeId, Duration> {
        let suspects = self.suspects.iter();
        let silent_nodes = suspects.map(|(node, since)| (*node, now.saturating_sub(*since)));
        silent_nodes
            .filter(|(_, time)| *time >= SILENT_AFTER)
            .collect()
    }

    /// Whether fresh views are arriving. A view restored after a restart has term 0.
    pub(super) fn has_coordinator(&self, now: Duration) -> bool {
        self.view_seen
            .is_some_and(|((term, _), at)| term > 0 && now.saturating_sub(at) < STALE_AFTER)
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::diagnosis::tests::view;

    const ME: NodeId = NodeId(1);

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn no_node_is_pinged_in_a_healthy_cluster() {
        let mut detector = SuspectNodes::default();
        for second in 0..10 {
            let view = view((1, second), &[true; 3]);
            assert_eq!(detector.suspects(ME, &view, at(second)), []);
        }
    }

    #[test]
    fn an_unresponsive_node_stays_suspect_across_a_coordinator_change() {
        let mut detector = SuspectNodes::default();
        let to_ping = detector.suspects(ME, &view((1, 1), &[true, false, true]), at(10));
        assert_eq!(to_ping, [NodeId(2)]);
        assert_eq!(detector.silent(at(10)), [(NodeId(2), at(4))].into());
        detector.suspects(ME, &view((2, 1), &[true; 3]), at(11));
        detector.note_answer(NodeId(3), at(11));
        detector.suspects(ME, &view((2, 2), &[true; 3]), at(12));
        assert_eq!(detector.silent(at(12)), [(NodeId(2), at(6))].into());
        detector.note_answer(NodeId(2), at(12));
        assert!(detector.silent(at(12)).is_empty());
    }

    #[test]
    fn without_a_coordinator_downtime_counts_from_the_last_ping_response() {
        let (mut detector, view) = (SuspectNodes::default(), view((1, 1), &[true; 3]));
        for second in 10..30 {
            let to_ping = detector.suspects(ME, &view, at(second));
            if to_ping.contains(&NodeId(3)) && second <= 20 {
                detector.note_answer(NodeId(3), at(second));
            }
        }
        assert!(!detector.has_coordinator(at(29)));
        let silent = [(NodeId(2), at(19)), (NodeId(3), at(9))];
        assert_eq!(detector.silent(at(29)), silent.into());
    }
}
