//! Applies placement rules in the planner. A table's rule may set its replication factor, the nodes that may
//! hold its replicas, the nodes preferred for its leaders, and how long its history is retained.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

use bytes::Bytes;
use pontoon_raft::{NodeId, ReplicaId};

use crate::cluster::{NodeStatus, RangeReport, Rule};
use crate::placement::follow_workload::is_led_by_top_requester;
use crate::placement::plan::{Members, PlannedNode, PlanningState};
use crate::range::SYSTEM_RANGE;

impl<'a> PlanningState<'a> {
    /// The rule for a range.
    pub(super) fn rule(&self, range: &RangeReport) -> Option<&'a Rule> {
        self.rules.of(&range.descriptor.span)
    }

    /// The key at which to split a range so that each part has one rule, or for a tenant group. On a single
    /// node only rules that set a retention need a split.
    pub(super) fn rule_split_key(&self, range: &RangeReport) -> Option<Bytes> {
        let span = &range.descriptor.span;
        let of_group = || {
            let mut later =
                (self.group_bounds).range::<Bytes, _>((Excluded(&span.start), Unbounded));
            later.next().filter(|key| **key < span.end)
        };
        let boundary = self.rules.boundary_within(span).or_else(of_group)?;
        let matters = self.receivers().count() > 1 || self.rules.sets_retention(span);
        matters.then(|| boundary.clone())
    }

    /// A range's replication factor.
    pub(super) fn replication_factor(&self, range: &RangeReport) -> usize {
        let built_in = match range.descriptor.range {
            SYSTEM_RANGE => self.placement_config.system_replicas,
            _ => self.placement_config.replicas,
        };
        self.rules.replicas(&range.descriptor.span, built_in)
    }

    /// Whether the range's rule, if any, allows a replica on the node.
    pub(super) fn admits(&self, range: &RangeReport, node: &NodeStatus) -> bool {
        self.rule(range).is_none_or(|rule| rule.admits(&node.row))
    }

    /// Whether a replica matches its range's leader preference. Without a rule, every replica does.
    fn is_preferred(&self, range: &RangeReport, replica: ReplicaId) -> bool {
        let rule = self.rule(range);
        let prefers = |node_state: &PlannedNode<'_>| {
            rule.is_none_or(|rule| rule.prefers(&node_state.status.row))
        };
        self.node_state(range, replica).is_some_and(prefers)
    }

    /// Nodes that could get a replica of a range.
    pub(super) fn candidates<'p>(
        &'p self,
        range: &'p RangeReport,
    ) -> impl Iterator<Item = (&'p NodeId, &'p PlannedNode<'a>)> {
        let members = &range.membership.members;
        self.node_states.iter().filter(move |(node, node_state)| {
            let is_member = members.values().any(|node_store| node_store.node == **node);
            node_state.accepts_replicas && !is_member && self.admits(range, node_state.status)
        })
    }

    /// Whether none of these replicas matches the leader preference.
    pub(super) fn without_preferred_voter(
        &self,
        range: &RangeReport,
        replicas: &[ReplicaId],
    ) -> bool {
        let mut replicas = replicas.iter();
        !replicas.any(|replica| self.is_preferred(range, *replica))
    }

    /// Whether a range needs a new replica to satisfy its leader preference, and a node is available.
    pub(super) fn needs_preferred_voter(&self, range: &RangeReport, members: &Members) -> bool {
        let Some(rule) = self.rule(range) else {
            return false;
        };
        let stay: Vec<_> = members.to_keep.union(&members.learners).copied().collect();
        let mut candidates = self.candidates(range);
        self.without_preferred_voter(range, &stay)
            && candidates.any(|(_, node_state)| rule.prefers(&node_state.status.row))
    }

    /// Whether a replica is the only one of `voters` that matches the leader preference.
    pub(super) fn is_only_preferred_voter(
        &self,
        range: &RangeReport,
        voters: &BTreeSet<ReplicaId>,
        replica: ReplicaId,
    ) -> bool {
        let others = voters.iter().filter(|other| **other != replica);
        let others: Vec<_> = others.copied().collect();
        let prefers = self.rule(range).is_some_and(|rule| rule.leaders.is_some());
        prefers && self.is_preferred(range, replica) && self.without_preferred_voter(range, &others)
    }

    /// The transfer target if the leader does not match the leader preference.
    pub(super) fn better_leader(
        &self,
        range: &RangeReport,
        members: &Members,
    ) -> Option<ReplicaId> {
        self.rule(range)?.leaders.as_ref()?;
        if self.is_preferred(range, range.leader.replica) {
            return None;
        }
        let preferred = |replica: &ReplicaId| self.is_preferred(range, *replica);
        let good = members.to_keep.iter().copied();
        self.successor(range, &good.filter(preferred).collect())
    }

    /// The voters that rebalancing may make the leader: only the current leader if its node sends most of the
    /// requests or the range follows an anchor, else only those that match the leader preference if the current leader does.
    pub(super) fn leader_candidates(&self, range: &RangeReport) -> BTreeSet<ReplicaId> {
        if is_led_by_top_requester(range) || range.anchor.is_some() {
            return BTreeSet::from([range.leader.replica]);
        }
        self.preferred_voters(range)
    }

    /// The voters, or only those that match the leader preference if the current leader does.
    pub(super) fn preferred_voters(&self, range: &RangeReport) -> BTreeSet<ReplicaId> {
        let mut voters = range.membership.voters();
        if self.is_preferred(range, range.leader.replica) {
            voters.retain(|replica| self.is_preferred(range, *replica));
        }
        voters
    }

    /// The sort key for choosing a leader: preferred replicas come first.
    pub(super) fn rank(&self, range: &RangeReport, replica: ReplicaId) -> usize {
        usize::from(!self.is_preferred(range, replica))
    }
}
