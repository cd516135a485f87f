//! What the full disks of other nodes mean for a range.
//!
//! A follower cannot refuse single entries, so the leader refuses rows for it. Then the follower keeps its
//! reserve and does not lag, and `DROP` frees its room as on a single node. A range goes on without a full
//! voter only where that is of no use: another node can replace the voter, or its reserve is gone.

use std::collections::BTreeMap;
use std::time::Duration;

use pontoon_raft::NodeId;

use crate::cluster::{NodeState, NodeStatus, View};

/// A node counts as full for so long after it has said so. It says so twice a second.
pub(super) const FULL_FOR: Duration = Duration::from_secs(3);
/// It is avoided for so long after that: the replicas that have left would fill it again.
pub(crate) const SPARED_FOR: Duration = Duration::from_secs(600);

/// The last notice of a node that its disk is full.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FullNotice {
    /// How long ago it came.
    pub age: Duration,
    /// The node's reserve is gone too.
    pub is_exhausted: bool,
}

impl FullNotice {
    /// Whether the disk still counts as full.
    pub(crate) fn holds(&self) -> bool {
        self.age < FULL_FOR
    }
}

/// The nodes, and those of them that are full or were so lately. The `configs` of a range are its voters:
/// one set, or two during an exchange.
pub(crate) struct FullDisks {
    pub(crate) view: View,
    pub(crate) notices: BTreeMap<NodeId, FullNotice>,
}

impl FullDisks {
    /// The full voter for whose sake a range refuses rows.
    pub(crate) fn obstacle(&self, configs: &[Vec<NodeId>]) -> Option<NodeId> {
        let voters = configs.iter().flatten().copied();
        let mut full = voters.filter(|node| self.is_full(*node));
        match self.has_majority(configs, |node| !self.is_full(node)) {
            true => {
                full.find(|node| !self.is_exhausted(*node) && !self.is_replaced(*node, configs))
            }
            false => full.next(),
        }
    }

    /// Whether the replica on `node` stops taking entries.
    ///
    /// Invariant: a majority of the voters that answer goes on, so a `DROP` commits.
    pub(crate) fn pauses(&self, node: NodeId, configs: &[Vec<NodeId>]) -> bool {
        if self.is_exhausted(node) {
            return self.has_majority(configs, |other| !self.is_exhausted(other));
        }
        let votes = configs.iter().flatten().any(|voter| *voter == node);
        self.is_full(node) && votes && self.obstacle(configs).is_none()
    }

    fn is_full(&self, node: NodeId) -> bool {
        self.notices.get(&node).is_some_and(FullNotice::holds)
    }

    fn is_exhausted(&self, node: NodeId) -> bool {
        let notice = self.notices.get(&node);
        notice.is_some_and(|notice| notice.holds() && notice.is_exhausted)
    }

    fn status(&self, node: NodeId) -> Option<&NodeStatus> {
        let mut statuses = self.view.nodes.iter();
        statuses.find(|status| status.row.place.node == node)
    }

    fn has_majority(&self, configs: &[Vec<NodeId>], counts: impl Fn(NodeId) -> bool) -> bool {
        let is_alive = |node| self.status(node).is_some_and(|status| status.alive);
        configs.iter().all(|voters| {
            let counted = voters.iter().filter(|of| is_alive(**of) && counts(**of));
            counted.count() * 2 > voters.len()
        })
    }

    /// Whether a node with ample room can take the place of a full voter, or is doing so. Placement rules
    /// are not considered.
    fn is_replaced(&self, full: NodeId, configs: &[Vec<NodeId>]) -> bool {
        let left = self.status(full).map_or(0, |of| of.usage.free_bytes);
        let old = configs.first().map_or(&[][..], Vec::as_slice);
        self.view.nodes.iter().any(|status| {
            let (row, node) = (&status.row, status.row.place.node);
            let works = status.alive && row.state == NodeState::Active && row.roles.data;
            let has_room = status.usage.free_bytes / 2 > left && !self.notices.contains_key(&node);
            works && has_room && !old.contains(&node)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{NodeRow, Usage};

    /// A letter for each node, of which the first three vote: `.` has room, `,` has little, `l` was full
    /// lately, `f` is full, `x` is exhausted, `d` is dead. Returns the obstacle and the paused voters.
    fn decide(nodes: &str) -> (Option<u64>, Vec<u64>) {
        let mut disks = FullDisks {
            view: View::default(),
            notices: BTreeMap::new(),
        };
        for (node, letter) in (1..).map(NodeId).zip(nodes.chars()) {
            let mut row = NodeRow::default();
            row.place.node = node;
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
        (disks.obstacle(&configs).map(|of| of.0), paused.collect())
    }

    #[test]
    fn a_full_voter_stops_rows_unless_it_is_replaced_or_exhausted() {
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
    fn pauses_never_take_the_majority() {
        let letters: Vec<char> = ".,lfxd".chars().collect();
        for case in 0..6_usize.pow(4) {
            let letter = |place| letters[case / 6_usize.pow(place) % 6];
            let nodes: String = (0..4).map(letter).collect();
            let (dead, paused) = (nodes[..3].matches('d').count(), decide(&nodes).1.len());
            assert!(paused == 0 || dead + paused < 2, "{nodes}");
        }
    }
}
