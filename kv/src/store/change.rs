//! Executes changes of a range's membership, leader and bounds on its leader.
//!
//! Invariant: a change of members or a merge with an expected membership (`only_if`, the log position of
//! its entry) is refused if the range has another by then.
//! Invariant: a new replica's id has never been used before, in any range.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use pontoon_raft::{Group, MemberChange, Membership, MembershipError, NodeId, Peer, ReplicaId};

use crate::cluster::{
    Call, CallAnswer, ChangeKind, OpenReplica, PeerError, RangeChange, Recipient,
};
use crate::error::Error;
use crate::keys;
use crate::range::{Refusal, Replica, into_error};
use crate::store::Store;

/// How long a node may take to open a replica.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a change of voters.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

fn refuse(message: impl Into<String>) -> Refusal {
    Refusal::Error(Error::Unavailable {
        message: message.into(),
    })
}

impl Store {
    /// Applies a change to a range that this node leads.
    pub(crate) async fn change_range(&self, change: RangeChange) -> Result<(), Refusal> {
        let Some(replica) = self.router.ranges.of(change.range) else {
            return Err(Refusal::NotServed);
        };
        if !replica.is_presumed_leader() {
            return Err(Refusal::NotLeader(replica.group().leader_hint()));
        }
        // The range may have been quiescent, and a proposal needs a lease.
        replica.await_leadership().await?;
        let Ok(_guard) = replica.state().reconfiguration_lock.try_lock() else {
            return Err(refuse("the range is being changed"));
        };
        // Invariant: the membership of a range that is frozen for a merge does not change.
        if replica.state().is_frozen() {
            return Err(refuse("the range is about to be merged"));
        }
        let only_if = change.membership;
        let group = replica.group();
        let before = group.status().membership;
        let changed = match change.what {
            ChangeKind::Add(node) => {
                let peer = self.prepare_member(&replica, node).await?;
                group
                    .change_members(MemberChange::AddLearner(peer), only_if)
                    .await
            }
            ChangeKind::Voters(voters) => {
                let changed = group.change_members(MemberChange::Voters(voters), only_if);
                self.runtime
                    .timeout(CHANGE_TIMEOUT, Box::pin(changed))
                    .await
                    .unwrap_or(Err(MembershipError::Ambiguous))
            }
            ChangeKind::Remove(learner) => {
                let removed = BTreeSet::from([learner]);
                let changed = group.change_members(MemberChange::RemoveLearners(removed), only_if);
                changed.await
            }
            ChangeKind::Lead(to) => self.transfer_leadership(&replica, to).await,
            ChangeKind::Merge(right) => return self.merge_right(&replica, right, only_if).await,
            ChangeKind::Split(key) => {
                return Ok(Box::pin(self.split_at(&key)).await?);
            }
        };
        changed.map_err(|error| match error {
            MembershipError::NotLeader { hint } => Refusal::NotLeader(hint),
            error => refuse(error.to_string()),
        })?;
        self.close_removed(&before, group);
        Ok(())
    }

    /// Asks the nodes of removed members to close their replicas. If a request is lost, the coordinator,
    /// the node that plans replica placement, repeats it later.
    fn close_removed(&self, before: &Membership, group: &Group) {
        let status = group.status();
        if !status.membership_committed {
            return;
        }
        for (replica, node_store) in &before.members {
            if !status.membership.members.contains_key(replica) {
                let call = Call::Close {
                    range: group.id().0,
                    replica: *replica,
                    membership: status.membership.position,
                };
                let (router, to) = (Arc::clone(&self.router), node_store.node);
                self.runtime.spawn(async move {
                    if let Err(refusal) = router.call_node(to, call).await {
                        tracing::debug!(%to, ?refusal, "could not close a removed replica");
                    }
                });
            }
        }
    }

    /// A replica id above all that have been used.
    pub(super) async fn draw_replica_id(&self) -> Result<ReplicaId, Error> {
        // Bootstrap replicas do not take their ids from the counter: each has the id of its node. So the
        // counter starts above every id that such a node can have.
        let first = 1 + self
            .router
            .view_cache
            .highest_node()
            .0
            .max(INITIAL_MEMBERS_MAX);
        let number = self
            .txn_context
            .next_number(keys::next_replica_key(), first);
        number.await.map(ReplicaId)
    }

    /// Asks `node` to create an empty replica.
    async fn prepare_member(&self, replica: &Replica, node: NodeId) -> Result<Peer, Refusal> {
        let status = replica.group().status();
        if status.purged.is_none() {
            // The replica would get the log from its first entry instead of a snapshot, and so miss the
            // range's initial data, such as the rows inherited in a split, which are in no entry.
            return Err(refuse("the log of the range is not truncated yet"));
        }
        let node_store = self
            .router
            .view_cache
            .node_store(node)
            .ok_or_else(|| refuse(format!("the address of {node} is unknown")))?;
        if !self.router.view_cache.holds_data(node) {
            return Err(refuse(format!("{node} does not have the data role")));
        }
        let opening = OpenReplica {
            descriptor: replica.state().descriptor(),
            replica: self.draw_replica_id().await?,
        };
        if node == self.router.me.node_store.node {
            return Err(refuse(format!("{node} has a replica already")));
        }
        let peers = self
            .router
            .peers
            .as_ref()
            .ok_or_else(|| refuse("there is no other node"))?;
        let called = peers.call(Recipient::Node(node), Call::Open(opening));
        match self.runtime.timeout(OPEN_TIMEOUT, called).await {
            Some(Ok(CallAnswer::Opened(replica))) => Ok(Peer {
                replica,
                node_store,
            }),
            Some(Ok(_)) => Err(refuse(format!("{node} sent an unexpected response"))),
            Some(Err(PeerError::Refused(refusal))) => {
                Err(refuse(format!("{node}: {}", into_error(refusal).reason())))
            }
            Some(Err(error)) => Err(refuse(format!("{node}: {error}"))),
            None => Err(refuse(format!("{node} does not answer"))),
        }
    }
}

/// Replica ids up to this one are reserved for the replicas created at cluster bootstrap.
const INITIAL_MEMBERS_MAX: u64 = 100;
