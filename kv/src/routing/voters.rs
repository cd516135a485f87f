//! [`RangeVoters`]: the voters of each range, from this node's local state.

use pontoon_raft::NodeId;

use crate::keys::Span;
use crate::range::Replica;
use crate::routing::Router;

/// The voters of one range.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RangeVoters {
    /// The range.
    pub range: u64,
    /// Its keys.
    pub span: Span,
    /// One set of voters, or two in a joint configuration; a write needs a majority of each.
    pub configs: Vec<Vec<NodeId>>,
}

/// [`RangeVoters::configs`] as a replica knows them.
pub(crate) fn voters_of(replica: &Replica) -> Vec<Vec<NodeId>> {
    let membership = replica.group().status().membership;
    let node = |voter| {
        membership
            .members
            .get(voter)
            .map(|node_store| node_store.node)
    };
    let configs = membership.configs.iter();
    configs
        .map(|voters| voters.iter().filter_map(node).collect())
        .collect()
}

impl Router {
    /// The voters of every known range in key order, from the local replica if initialized, otherwise from
    /// the range cache, whose entries do not tell learners from voters.
    pub fn range_voters(&self) -> Vec<RangeVoters> {
        let replicas = self.replicas().into_iter();
        let initialized = replicas.filter(|replica| replica.state().is_initialized());
        let mut ranges: Vec<RangeVoters> = initialized
            .map(|replica| RangeVoters {
                range: replica.state().range,
                span: replica.state().descriptor().span,
                configs: voters_of(&replica),
            })
            .collect();
        for location in self.range_cache.locations() {
            let local = self.ranges.at(&location.descriptor.span.start);
            let is_initialized = local.map(|replica| replica.state().is_initialized());
            if is_initialized == Some(true) {
                continue;
            }
            // A leader may have died between the removal of this node and the publication of that.
            let is_member = |node: &NodeId| *node != self.id() || is_initialized.is_some();
            let listed = location.members.iter().map(|peer| peer.node_store.node);
            ranges.push(RangeVoters {
                range: location.descriptor.range,
                span: location.descriptor.span,
                configs: vec![listed.filter(is_member).collect()],
            });
        }
        ranges.sort_by(|a, b| a.span.start.cmp(&b.span.start));
        ranges
    }
}
