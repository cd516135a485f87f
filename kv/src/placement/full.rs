//! Decides how a range reacts to full disks on its members' nodes.
//!
//! A disk is *full* when only its reserve is left, the space set aside for compactions and for commits that
//! free space. It is *exhausted* when the reserve is used up too. *Row writes* are inserts and updates;
//! deletes and schema changes may use the reserve.
//!
//! A follower cannot reject individual entries, so the leader rejects row writes on its behalf. The follower
//! then keeps its disk reserve and does not lag, and `DROP` frees its space as on a single node. A range
//! continues without a full voter only if another node can replace it, or its reserve is exhausted.

use std::collections::BTreeMap;
use std::time::Duration;

use pontoon_raft::NodeId;

use crate::cluster::{NodeState, NodeStatus, View};

/// A node counts as full for this long after it reports a full disk. It sends two such notices per second.
pub(super) const FULL_FOR: Duration = Duration::from_secs(3);
/// For this long after a notice, a node gets replicas only as a last resort: moving them back would fill its
/// disk again.
pub(crate) const AVOIDED_FOR: Duration = Duration::from_secs(600);

/// A node's last full-disk notice.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FullNotice {
    /// How long ago it came.
    pub age: Duration,
    /// The node's disk reserve is exhausted too.
    pub is_exhausted: bool,
}

impl FullNotice {
    /// Whether the disk still counts as full.
    pub(crate) fn is_in_force(&self) -> bool {
        self.age < FULL_FOR
    }
}

/// The cluster view and the recent full-disk notices. In the methods, `configs` holds a range's
/// voters: one set, or two in a joint configuration.
pub(crate) struct FullDisks {
    pub(crate) view: View,
    pub(crate) notices: BTreeMap<NodeId, FullNotice>,
}

impl FullDisks {
    /// The full voter, if any, that makes a range reject row writes.
    pub(crate) fn blocking_voter(&self, configs: &[Vec<NodeId>]) -> Option<NodeId> {
        let voters = configs.iter().flatten().copied();
        let mut full = voters.filter(|node| self.is_full(*node));
        match self.has_majority(configs, |node| !self.is_full(node)) {
            true => {
                full.find(|node| !self.is_exhausted(*node) && !self.is_replaceable(*node, configs))
            }
            false => full.next(),
        }
    }

    /// Whether the replica on `node` stops taking entries.
    ///
    /// Invariant: a quorum of live voters stays unpaused, so a `DROP` commits.
    pub(crate) fn pauses(&self, node: NodeId, configs: &[Vec<NodeId>]) -> bool {
        if self.is_exhausted(node) {
            return self.has_majority(configs, |other| !self.is_exhausted(other));
        }
        let votes = configs.iter().flatten().any(|voter| *voter == node);
        self.is_full(node) && votes && self.blocking_voter(configs).is_none()
    }

    fn is_full(&self, node: NodeId) -> bool {
        self.notices.get(&node).is_some_and(FullNotice::is_in_force)
    }

    fn is_exhausted(&self, node: NodeId) -> bool {
        let notice = self.notices.get(&node);
        notice.is_some_and(|notice| notice.is_in_force() && notice.is_exhausted)
    }

    fn status(&self, node: NodeId) -> Option<&NodeStatus> {
        let mut statuses = self.view.nodes.iter();
        statuses.find(|status| status.row.node_store.node == node)
    }

    /// Whether the live voters for which `counts` holds are a majority of each set.
    fn has_majority(&self, configs: &[Vec<NodeId>], counts: impl Fn(NodeId) -> bool) -> bool {
        let is_alive = |node| self.status(node).is_some_and(|status| status.alive);
        configs.iter().all(|voters| {
            let counted = voters
                .iter()
                .filter(|voter| is_alive(**voter) && counts(**voter));
            counted.count() * 2 > voters.len()
        })
    }

    /// Whether a node with ample free space can replace a full voter, or is doing so. Placement
    /// rules are not considered.
    fn is_replaceable(&self, full: NodeId, configs: &[Vec<NodeId>]) -> bool {
        let free_on_full = self.status(full).map_or(0, |other| other.usage.free_bytes);
        let old_voters = configs.first().map_or(&[][..], Vec::as_slice);
        self.view.nodes.iter().any(|status| {
            let (row, node) = (&status.row, status.row.node_store.node);
            let is_in_service = status.alive && row.state == NodeState::Active && row.roles.data;
            let has_space =
                status.usage.free_bytes / 2 > free_on_full && !self.notices.contains_key(&node);
            is_in_service && has_space && !old_voters.contains(&node)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{NodeRow, Usage};

    /// One letter per node, of which the first three vote: `.` has free space, `,` has little, `l`
    /// was full recently, `f` is full, `x` is exhausted, `d` is dead. Returns the voter that blocks
    /// writes, and the paused voters.
    fn decide(nodes: &str) -> (Option<u64>, Vec<u64>) {
        let mut disks = FullDisks {
            view: View::default(),
            notices: BTreeMap::new(),
        };
        for (node, letter) in (1..).map(NodeId).zip(nodes.chars()) {
            let mut row = NodeRow::default();
            row.node_store.node = node;
            disks.view.nodes.push(NodeStatus {
                row,
                alive: letter != 'd',
                stopping: false,
                usage: Usage {
                    free_bytes: if ".ld".contains(letter) { 900 } else { 100 },
                    ..Usage::default()
                },
                replicas: 0,
                leads: 0,
            });
            if "lfx".contains(letter) {
                let age = FULL_FOR * u32::from(letter == 'l');
                let is_exhausted = letter == 'x';
                disks.notices.insert(node, FullNotice { age, is_exhausted });
            }
        }
        let configs = [(1..=3).map(NodeId).collect()];
        let paused = (1..=3).filter(|node| disks.pauses(NodeId(*node), &configs));
        (
            disks.blocking_voter(&configs).map(|other| other.0),
            paused.collect(),
        )
    }

    #[test]
    fn a_full_voter_blocks_writes_unless_it_is_replaceable_or_exhausted() {
        for nodes in ["...", "l..", "...f"] {
            assert_eq!(decide(nodes), (None, vec![]), "{nodes}");
        }
        for nodes in [".f.", ".f.,", ".f.l", ".f.d", ".fd.", ".ff.", ".xd", ".xx"] {
            assert_eq!(decide(nodes), (Some(2), vec![]), "{nodes}");
        }
        for nodes in [".f..", ".x."] {
            assert_eq!(decide(nodes), (None, vec![2]), "{nodes}");
        }
        assert_eq!(decide("fx."), (Some(1), vec![2]));
    }

    #[test]
    fn pausing_full_voters_never_loses_the_quorum() {
        let letters: Vec<char> = ".,lfxd".chars().collect();
        for case in 0..6_usize.pow(4) {
            let letter = |position| letters[case / 6_usize.pow(position) % 6];
            let nodes: String = (0..4).map(letter).collect();
            let (dead, paused) = (nodes[..3].matches('d').count(), decide(&nodes).1.len());
            assert!(paused == 0 || dead + paused < 2, "{nodes}");
        }
    }
}
