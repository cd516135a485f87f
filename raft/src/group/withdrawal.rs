//! Withdrawal: a host whose disk does not work leaves its groups to the other hosts.
//!
//! A withdrawn replica sends no message and refuses all. Its followers then elect a successor as after a
//! partition, and it cannot win an election. That takes neither the disk nor the replica's own tasks, which may
//! be blocked. Safety does not depend on this module: Raft allows any message to be lost.
//!
//! Invariant: a replica is withdrawn only while its group has a majority of voters on the nodes that were named
//! as healthy. Any other group needs this replica's vote to elect a leader, so it keeps the one that it has.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use openraft::async_runtime::WatchReceiver;
use parking_lot::RwLock;

use super::convert;
use super::handle::{Group, Running};
use super::types::MetricsWatch;
use crate::ids::NodeId;
use crate::membership::Membership;

/// The other nodes to which a host leaves its groups; none while its disk works.
#[derive(Debug, Default)]
pub(crate) struct Substitutes {
    /// Whether `nodes` has any; read for every message.
    is_any: AtomicBool,
    nodes: RwLock<BTreeSet<NodeId>>,
}

impl Substitutes {
    pub(crate) fn set(&self, nodes: BTreeSet<NodeId>) {
        let mut known = self.nodes.write();
        self.is_any.store(!nodes.is_empty(), Ordering::Relaxed);
        *known = nodes;
    }

    fn is_any(&self) -> bool {
        self.is_any.load(Ordering::Relaxed)
    }
}

/// Decides whether one replica is withdrawn.
pub(crate) struct Withdrawal {
    substitutes: Arc<Substitutes>,
    /// The source of the newest membership; set once openraft has started.
    metrics: OnceLock<MetricsWatch>,
}

impl Withdrawal {
    pub(super) fn new(substitutes: &Arc<Substitutes>) -> Arc<Self> {
        Arc::new(Self {
            substitutes: Arc::clone(substitutes),
            metrics: OnceLock::new(),
        })
    }

    pub(super) fn follow(&self, metrics: &MetricsWatch) {
        self.metrics.get_or_init(|| metrics.clone());
    }

    pub(super) fn is_in_force(&self) -> bool {
        self.substitutes.is_any()
            && self.metrics.get().is_some_and(|metrics| {
                let membership = convert::stored(&metrics.borrow_watched().membership_config);
                has_majority_on(&membership, &self.substitutes.nodes.read())
            })
    }
}

/// Whether `nodes` hold a majority of each set of voters. That is true of a replica without a membership, which
/// has no part in its group yet.
fn has_majority_on(membership: &Membership, nodes: &BTreeSet<NodeId>) -> bool {
    membership.configs.iter().all(|voters| {
        let stores = voters.iter().filter_map(|id| membership.members.get(id));
        2 * stores.filter(|at| nodes.contains(&at.node)).count() > voters.len()
    })
}

impl Group {
    /// Whether this replica has left its group to others; see [`crate::Host::withdraw_in_favour_of`].
    pub fn is_withdrawn(&self) -> bool {
        self.inner.host_context.substitutes.is_any()
            && matches!(self.inner.running(), Some(Running::OpenRaft(core)) if core.withdrawal.is_in_force())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{ReplicaId, StoreId};
    use crate::membership::NodeAndStore;

    #[test]
    fn a_replica_withdraws_only_from_a_group_that_can_elect_without_it() {
        let holds = |configs: &[&[u64]], healthy: &[u64]| {
            let member = |id| {
                let (node, store) = (NodeId(id), StoreId(id));
                (ReplicaId(id), NodeAndStore { node, store })
            };
            let voters = |ids: &&[u64]| ids.iter().copied().map(ReplicaId).collect();
            let membership = Membership {
                position: None,
                configs: configs.iter().map(voters).collect(),
                members: (1..=5).map(member).collect(),
            };
            has_majority_on(&membership, &healthy.iter().copied().map(NodeId).collect())
        };
        assert!(holds(&[&[1, 2, 3]], &[2, 3]));
        assert!(!holds(&[&[1, 2, 3]], &[2, 4, 5]), "learners do not vote");
        assert!(!holds(&[&[1]], &[2, 3]));
        assert!(!holds(&[&[1, 2]], &[2]));
        assert!(!holds(&[&[1, 2, 3], &[1, 2, 4]], &[2, 3]));
        assert!(holds(&[&[1, 2, 3], &[1, 2, 4]], &[2, 3, 4]));
    }
}
