//! Compares the failures that two sets of voters survive.
//!
//! A *failure domain* is a node, or all nodes whose localities begin with the same tiers, such as a region.

use std::collections::BTreeSet;

use pontoon_raft::NodeId;

use super::{NodeStatus, View};

impl View {
    /// Whether `voters` keep a majority after every loss of one failure domain that leaves `others` theirs. Nodes that
    /// are down or unknown count as lost already.
    pub(crate) fn survive_as_much(
        &self,
        voters: &BTreeSet<NodeId>,
        others: &BTreeSet<NodeId>,
    ) -> bool {
        let alive = |nodes: &BTreeSet<NodeId>| {
            let is_alive =
                |known: &&NodeStatus| known.alive && nodes.contains(&known.row.node_store.node);
            (
                Vec::from_iter(self.nodes.iter().filter(is_alive)),
                nodes.len(),
            )
        };
        let (voters, others) = (alive(voters), alive(others));
        let is_harmless = |is_lost: &dyn Fn(&NodeStatus) -> bool| {
            let survive = |(alive, all): &(Vec<&NodeStatus>, usize)| {
                alive.iter().filter(|node| !is_lost(node)).count() > all / 2
            };
            survive(&voters) || !survive(&others)
        };
        is_harmless(&|_| false)
            && voters.0.iter().all(|lost| {
                let locality = &lost.row.locality;
                let mut domains = (1..=locality.len()).filter_map(|tiers| locality.get(..tiers));
                is_harmless(&|node| node.row.node_store.node == lost.row.node_store.node)
                    && domains
                        .all(|domain| is_harmless(&|node| node.row.locality.starts_with(domain)))
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::test_node;

    /// Nodes 1 to 3 are in region a, 4 and 5 in b, 6 and 7 in c. Nodes 1 and 2 share a zone.
    fn survive_as_much(down: u64, voters: [u64; 3], others: [u64; 3]) -> bool {
        let places = ["a1", "a1", "a2", "b1", "b2", "c1", "c2"];
        let nodes = (1..).zip(places).map(|(n, place)| {
            let (mut status, (region, zone)) = (test_node(n).0, place.split_at(1));
            status.alive = n != down;
            status.row.locality = vec![
                ("region".into(), region.into()),
                ("zone".into(), zone.into()),
            ];
            status
        });
        let view = View {
            nodes: nodes.collect(),
            ..View::default()
        };
        let [voters, others] = [voters, others].map(|ids| BTreeSet::from(ids.map(NodeId)));
        view.survive_as_much(&voters, &others)
    }

    #[test]
    fn voters_survive_as_much_unless_one_failure_takes_only_their_majority() {
        assert!(survive_as_much(0, [1, 4, 6], [1, 5, 7]));
        assert!(survive_as_much(0, [1, 4, 6], [1, 2, 3]));
        assert!(!survive_as_much(0, [1, 2, 3], [1, 4, 6]), "a region");
        assert!(!survive_as_much(0, [1, 4, 5], [1, 2, 3]), "another region");
        assert!(!survive_as_much(0, [1, 2, 4], [1, 3, 4]), "a zone");
        assert!(!survive_as_much(6, [1, 4, 6], [1, 5, 7]), "one is down");
        assert!(survive_as_much(6, [1, 4, 6], [1, 4, 6]));
        assert!(!survive_as_much(0, [1, 4, 8], [1, 5, 7]), "one is unknown");
    }
}
