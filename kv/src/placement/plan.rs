//! The placement planner: its input and settings, the order of its passes, and the repair of single
//! ranges. A *repair* is a change that a range needs regardless of balance, such as replacing a lost replica.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use pontoon_raft::{NodeId, ReplicaId};

use crate::cluster::{
    ChangeKind, DEFAULT_REPLICAS, NodeState, NodeStatus, RangeChange, RangeReport, Rules,
};
use crate::placement::balance::BALANCING_MAX;
use crate::placement::colocate::{self, Colocation};
use crate::placement::follow_workload::top_requester;
use crate::placement::full::{AVOIDED_FOR, FULL_FOR};
use crate::placement::merge::{self, Pair};
use crate::placement::movable::Movable;
use crate::placement::moves::NodeMoves;
use crate::placement::operator;
use crate::range::SYSTEM_RANGE;

/// One plan stands for a round of the coordinator for each so many ranges.
const RANGES_PER_ROUND: usize = 10_000;
/// A node receives no replicas when less than `1 / FREE_SPACE_DIVISOR` of its file system is free.
const FREE_SPACE_DIVISOR: u64 = 20;
/// A node without a heartbeat for this long is not made a leader: it may be down, though it has not
/// timed out yet. Nodes send two heartbeats per second.
const UNRESPONSIVE_AFTER: Duration = Duration::from_millis(1_500);

/// Cluster-wide placement settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PlacementConfig {
    /// The replication factor, unless the cluster sets a default.
    pub replicas: usize,
    /// The replication factor of range 1, the system range, unless a table has a higher one.
    pub system_replicas: usize,
    /// A node's replicas are replaced after this long without a heartbeat.
    pub dead_after: Duration,
    /// The maximum combined size of two ranges to merge; 0 disables merges.
    pub merge_bytes: u64,
    /// The maximum combined load of two ranges to merge.
    pub merge_load: u64,
    /// How long a range's bounds must be unchanged before it is merged.
    pub merge_after: Duration,
}

impl Default for PlacementConfig {
    fn default() -> Self {
        Self {
            replicas: DEFAULT_REPLICAS.into(),
            system_replicas: 5,
            dead_after: Duration::from_secs(60),
            // A sixteenth of the default split size, so a merged range is not split again soon.
            merge_bytes: 32 << 20,
            // A quarter of the default load at which a range is split.
            merge_load: 2_500,
            merge_after: Duration::from_secs(300),
        }
    }
}

/// The planner's input: the cluster state as the cluster coordinator sees it.
#[derive(Clone, Debug, Default)]
pub struct PlannerInput {
    /// The nodes, with the time since each one's last heartbeat.
    pub nodes: Vec<(NodeStatus, Duration)>,
    /// The ranges with a recent report from their leader.
    pub ranges: Vec<RangeReport>,
    /// Ranges that are being changed.
    pub changing: BTreeSet<u64>,
    /// Replicas, with their range ids, that are still members although their nodes have deleted them.
    pub lost: BTreeSet<(u64, ReplicaId)>,
    /// Nodes that have reported a full disk, and how long ago.
    pub were_full: BTreeMap<NodeId, Duration>,
    /// Nodes with a present or recent trouble, which are made no leaders.
    pub troubled: BTreeSet<NodeId>,
    /// The targets of leadership transfers that `ranges` does not show yet, by range. Balancing would
    /// overshoot without them.
    pub next_leaders: BTreeMap<u64, NodeId>,
    /// The nodes of new replicas that `ranges` does not show yet, by range, for the same reason.
    pub next_members: BTreeMap<u64, NodeId>,
    /// Pinned split keys, across which ranges are not merged.
    pub manual_splits: BTreeSet<Bytes>,
    /// The keys at which tenant groups need a bound. Folding the groups sets them.
    pub group_bounds: BTreeSet<Bytes>,
    /// The ranges that others follow. Folding the groups sets them.
    pub group_roots: BTreeSet<u64>,
    /// How long each range's bounds have been unchanged.
    pub bounds_age: BTreeMap<u64, Duration>,
    /// Replica moves requested by operators, by range: source and target.
    pub requested_moves: BTreeMap<u64, (NodeId, NodeId)>,
    /// Ranges pinned by a recent admin request; rebalancing skips them.
    pub pinned_ranges: BTreeSet<u64>,
    /// The per-table placement rules.
    pub rules: Rules,
}

impl PlannerInput {
    /// The rounds of the coordinator that one plan stands for. A plan reads all ranges, so a large cluster is
    /// planned less often, with more steps each time.
    pub(crate) fn rounds(&self) -> u32 {
        u32::try_from(self.ranges.len().div_ceil(RANGES_PER_ROUND).max(1)).unwrap_or(u32::MAX)
    }
}

/// A planned range change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Step {
    /// The range's leader, which executes the change.
    pub node: NodeId,
    /// What to change.
    pub change: RangeChange,
    /// A human-readable reason.
    pub why: &'static str,
}

const REASON_TOO_FEW: &str = "it has too few replicas";
const REASON_REPLACED: &str = "a replica must be replaced";

impl Step {
    /// The target node if this step adds a missing or replacement replica; `None` for all other steps.
    pub fn repairs_on(&self) -> Option<NodeId> {
        match (&self.change.what, self.why) {
            (ChangeKind::Add(node), REASON_TOO_FEW | REASON_REPLACED) => Some(*node),
            _ => None,
        }
    }
}

/// A range, its planned change and the reason.
pub(super) type Planned<'r> = (&'r RangeReport, ChangeKind, &'static str);

/// The planner's state for one node.
pub(super) struct PlannedNode<'a> {
    pub(super) status: &'a NodeStatus,
    /// It may be given replicas.
    pub(super) accepts_replicas: bool,
    /// It was full recently, and is given a replica only as a last resort.
    is_avoided: bool,
    /// Its disk is full.
    is_full: bool,
    /// Its replicas must move away.
    to_replace: bool,
    /// It may lead.
    pub(super) may_lead: bool,
    /// It may become a leader: its last heartbeat is recent enough, and it has had no trouble lately.
    pub(super) is_responsive: bool,
    /// The number of its replicas, including planned steps. Range 1 is not counted.
    pub(super) replicas: usize,
    /// The number of ranges that it leads, including planned and pending transfers. Range 1 is not counted.
    pub(super) leaders: usize,
    /// The load of the ranges that it leads.
    pub(super) load: u64,
    /// The number of its replicas whose ranges get most of their requests from it.
    pub(super) requested_replicas: usize,
    /// The moves in progress that concern it.
    pub(super) moves: NodeMoves,
}

impl PlannedNode<'_> {
    fn add_replica(&mut self, range: &RangeReport) {
        self.replicas += 1;
        self.requested_replicas += usize::from(self.is_top_requester(range));
    }

    /// Whether it sends most of a range's requests, so that it should keep its replica.
    fn is_top_requester(&self, range: &RangeReport) -> bool {
        top_requester(range) == Some(self.status.row.node_store.node)
    }
}

/// The working state of one planner run. Each planned step updates the counts in `node_states`.
pub(super) struct PlanningState<'a> {
    pub(super) placement_config: &'a PlacementConfig,
    pub(super) rules: &'a Rules,
    /// [`PlannerInput::group_bounds`].
    pub(super) group_bounds: &'a BTreeSet<Bytes>,
    /// [`PlannerInput::group_roots`].
    group_roots: &'a BTreeSet<u64>,
    /// [`PlannerInput::lost`].
    pub(super) lost: &'a BTreeSet<(u64, ReplicaId)>,
    pub(super) node_states: BTreeMap<NodeId, PlannedNode<'a>>,
    /// The voters of all ranges but range 1.
    pub(super) voter_count: usize,
    /// The maximum number of rebalancing moves.
    pub(super) balancing_max: usize,
    /// [`PlannerInput::rounds`].
    pub(super) rounds: u32,
    /// The number of ranges between two leaders, whose replicas no report shows.
    pub(super) unreported_ranges: usize,
}

/// The next steps: repairs and requested moves in the order of the input, then merges and rebalancing.
pub fn plan(planner_input: &PlannerInput, placement_config: &PlacementConfig) -> Vec<Step> {
    let mut plan = PlanningState::new(planner_input, placement_config);
    let pairs = merge::pairs(&plan, planner_input);
    let colocation = colocate::next(&plan, planner_input, &pairs);
    let mut steps = Vec::new();
    // Ranges that need no repair.
    let mut healthy = Vec::new();
    for range in &planner_input.ranges {
        if planner_input.changing.contains(&range.descriptor.range) {
            continue;
        }
        if !range.is_membership_stable {
            steps.extend(unfinished_change(range));
            continue;
        }
        let requested_move = planner_input.requested_moves.get(&range.descriptor.range);
        match plan.repair(range, requested_move, colocation.as_ref()) {
            Some((what, why)) => {
                plan.count_step(&what, range);
                steps.push(step(range, what, why));
            }
            None if requested_move.is_some() => {}
            None => healthy.push(range),
        }
    }
    let planned = plan.improve(planner_input, &healthy, &pairs, colocation.as_ref());
    let planned = planned.into_iter();
    steps.extend(planned.map(|(range, what, why)| step(range, what, why)));
    steps
}

/// Completes a joint configuration whose leader failed midway. Until then every commit needs a
/// quorum of both the old and the new voters.
fn unfinished_change(range: &RangeReport) -> Option<Step> {
    let [_, new_voters] = range.membership.configs.as_slice() else {
        return None;
    };
    let what = ChangeKind::Voters(new_voters.clone());
    Some(step(range, what, "a membership change is incomplete"))
}

/// The ranges that lack replicas while no node can take one, each with a message.
pub fn stuck(
    planner_input: &PlannerInput,
    placement_config: &PlacementConfig,
) -> Vec<(u64, String)> {
    let plan = PlanningState::new(planner_input, placement_config);
    let explained = |range: &RangeReport| Some((range.descriptor.range, why_stuck(&plan, range)?));
    planner_input.ranges.iter().filter_map(explained).collect()
}

fn why_stuck(plan: &PlanningState<'_>, range: &RangeReport) -> Option<String> {
    let members = Members::of(plan, range);
    let learners = members.learners.iter();
    let incoming = learners.filter(|learner| !plan.needs_replacement(range, **learner));
    let needed = members.needed(plan, range).saturating_sub(incoming.count());
    if needed == 0 || !range.is_membership_stable {
        return None;
    }
    let replicas = if needed == 1 { "replica" } else { "replicas" };
    match plan.candidate(range) {
        Some(_) => None,
        None => {
            let rule = plan.rule(range).and_then(|rule| rule.constraint.as_ref());
            let locality = rule.map_or_else(String::new, |constraint| format!(" of {constraint}"));
            Some(format!(
                "range {} needs {needed} more {replicas}, and no other node{locality} can hold one",
                range.descriptor.range
            ))
        }
    }
}

fn step(range: &RangeReport, what: ChangeKind, why: &'static str) -> Step {
    Step {
        node: range.leader.node_store.node,
        change: RangeChange {
            range: range.descriptor.range,
            membership: range.membership.position,
            what,
        },
        why,
    }
}

/// A range's members, classified by the planner.
pub(super) struct Members {
    /// Voters that stay.
    pub(super) to_keep: BTreeSet<ReplicaId>,
    /// Voters that must be replaced.
    pub(super) to_replace: BTreeSet<ReplicaId>,
    /// Members that do not vote yet.
    pub(super) learners: BTreeSet<ReplicaId>,
}

impl Members {
    fn of(plan: &PlanningState<'_>, range: &RangeReport) -> Self {
        let voters = range.membership.voters();
        let is_bad = |replica: &ReplicaId| plan.needs_replacement(range, *replica);
        let (to_replace, to_keep) = voters.into_iter().partition(is_bad);
        Self {
            to_keep,
            to_replace,
            learners: range.membership.learners(),
        }
    }

    /// The target number of voters.
    fn target(&self, plan: &PlanningState<'_>, range: &RangeReport) -> usize {
        let factor = plan.replication_factor(range);
        let accepts_replicas = |node_state: &&PlannedNode<'_>| {
            node_state.accepts_replicas && plan.admits(range, node_state.status)
        };
        let eligible = plan.node_states.values().filter(accepts_replicas);
        let possible = round_down_to_odd(eligible.take(factor).count());
        // Losing nodes does not lower the target, except for the extra voters of range 1, which
        // follow the cluster size.
        let mut kept = self.to_keep.len() + self.to_replace.len();
        if range.descriptor.range == SYSTEM_RANGE {
            kept = kept.min(self.to_keep.len().max(plan.placement_config.replicas));
        }
        // Two voters are what `drop_lost_voters` leaves of three, also if the third node then fails.
        if kept == 2 && plan.node_states.len() > 2 {
            kept = 3;
        }
        possible.max(round_down_to_odd(kept.min(factor)))
    }

    /// The number of missing voters.
    fn needed(&self, plan: &PlanningState<'_>, range: &RangeReport) -> usize {
        self.target(plan, range).saturating_sub(self.to_keep.len())
    }
}

/// What a range counts in the balance of leaders. A group counts once, at its root.
fn leaderships(range: &RangeReport) -> usize {
    usize::from(range.anchor.is_none())
}

/// The largest odd number up to `n`, but at least 1.
fn round_down_to_odd(n: usize) -> usize {
    n.saturating_sub(1 - n % 2).max(1)
}

impl<'a> PlanningState<'a> {
    pub(super) fn new(
        planner_input: &'a PlannerInput,
        placement_config: &'a PlacementConfig,
    ) -> Self {
        let node_state = |(status, heartbeat_age): &'a (NodeStatus, Duration)| {
            let dead = *heartbeat_age >= placement_config.dead_after;
            let active = status.row.state == NodeState::Active;
            let usage = &status.usage;
            let is_low_on_space =
                usage.disk_bytes > 0 && usage.free_bytes < usage.disk_bytes / FREE_SPACE_DIVISOR;
            let was_full = planner_input.were_full.get(&status.row.node_store.node);
            let was_full = |within| was_full.is_some_and(|ago| *ago < within);
            let is_in_service = status.alive && active && status.row.roles.data && !status.stopping;
            let (is_full, has_space) = (was_full(FULL_FOR), is_in_service && !is_low_on_space);
            let node_state = PlannedNode {
                status,
                accepts_replicas: has_space && !was_full(AVOIDED_FOR),
                is_avoided: has_space && was_full(AVOIDED_FOR) && !is_full,
                is_full,
                to_replace: dead || !active || !status.row.roles.data || is_full,
                may_lead: is_in_service && !is_full,
                is_responsive: *heartbeat_age < UNRESPONSIVE_AFTER
                    && !planner_input.troubled.contains(&status.row.node_store.node),
                replicas: 0,
                leaders: 0,
                load: 0,
                requested_replicas: 0,
                moves: NodeMoves::default(),
            };
            (status.row.node_store.node, node_state)
        };
        let mut plan = Self {
            placement_config,
            rules: &planner_input.rules,
            group_bounds: &planner_input.group_bounds,
            group_roots: &planner_input.group_roots,
            lost: &planner_input.lost,
            node_states: planner_input.nodes.iter().map(node_state).collect(),
            voter_count: 0,
            balancing_max: BALANCING_MAX * planner_input.rounds() as usize,
            rounds: planner_input.rounds(),
            unreported_ranges: 0,
        };
        // Range 1 is not counted: it is small, and counting it would push other leaders off its leader's
        // node, where they get timestamps from the oracle without a round trip.
        let counted = planner_input.ranges.iter();
        let mut unreported = planner_input.next_leaders.clone();
        for range in counted.filter(|range| range.descriptor.range != SYSTEM_RANGE) {
            plan.voter_count += colocate::voter_count(range);
            for node_store in range.membership.members.values() {
                if let Some(node_state) = plan.node_states.get_mut(&node_store.node) {
                    node_state.add_replica(range);
                }
            }
            plan.count_reported_move(range);
            if let Some(node) = planner_input.next_members.get(&range.descriptor.range) {
                plan.count_step(&ChangeKind::Add(*node), range);
            }
            if let Some(node_state) = plan.node_states.get_mut(&range.leader.node_store.node) {
                node_state.load += range.load();
            }
            let next_leader = planner_input.next_leaders.get(&range.descriptor.range);
            let leader = next_leader.unwrap_or(&range.leader.node_store.node);
            if let Some(node_state) = plan.node_states.get_mut(leader) {
                node_state.leaders += leaderships(range);
            }
            unreported.remove(&range.descriptor.range);
        }
        unreported.remove(&SYSTEM_RANGE);
        plan.unreported_ranges = unreported.len();
        for node in unreported.values() {
            if let Some(node_state) = plan.node_states.get_mut(node) {
                node_state.leaders += 1;
            }
        }
        plan
    }

    /// The nodes that may be given replicas.
    pub(super) fn receivers(&self) -> impl Iterator<Item = &PlannedNode<'a>> {
        let node_states = self.node_states.values();
        node_states.filter(|node_state| node_state.accepts_replicas)
    }

    pub(super) fn node_state(
        &self,
        range: &RangeReport,
        replica: ReplicaId,
    ) -> Option<&PlannedNode<'a>> {
        let node_store = range.membership.members.get(&replica)?;
        self.node_states.get(&node_store.node)
    }

    /// Whether balance leaves a node its replica: for its clients, or since a whole group would follow the next leader.
    pub(super) fn keeps_replica(&self, range: &RangeReport, node_state: &PlannedNode<'_>) -> bool {
        let leads = node_state.status.row.node_store.node == range.leader.node_store.node;
        node_state.is_top_requester(range)
            || leads && self.group_roots.contains(&range.descriptor.range)
    }

    /// Whether a member must be replaced.
    fn needs_replacement(&self, range: &RangeReport, replica: ReplicaId) -> bool {
        let lost = self.lost.contains(&(range.descriptor.range, replica));
        let node_state = self.node_state(range, replica);
        lost || node_state.is_none_or(|node_state| {
            node_state.to_replace || !self.admits(range, node_state.status)
        })
    }

    /// Updates the per-node counts for a planned step.
    pub(super) fn count_step(&mut self, what: &ChangeKind, range: &RangeReport) {
        match what {
            ChangeKind::Add(node) => {
                if let Some(node_state) = self.node_states.get_mut(node) {
                    node_state.add_replica(range);
                }
                self.count_new_move(range, *node);
            }
            ChangeKind::Lead(to) => {
                if let Some(node_state) = self.node_states.get_mut(&range.leader.node_store.node) {
                    node_state.leaders = node_state.leaders.saturating_sub(leaderships(range));
                    node_state.load = node_state.load.saturating_sub(range.load());
                }
                let node_store = range.membership.members.get(to);
                if let Some(node_state) =
                    node_store.and_then(|node_store| self.node_states.get_mut(&node_store.node))
                {
                    node_state.leaders += leaderships(range);
                    node_state.load += range.load();
                }
            }
            ChangeKind::Voters(voters) => {
                for (member, node_store) in &range.membership.members {
                    if let Some(node_state) = self.node_states.get_mut(&node_store.node)
                        && !voters.contains(member)
                    {
                        node_state.replicas = node_state.replicas.saturating_sub(1);
                    }
                }
            }
            ChangeKind::Remove(_) | ChangeKind::Merge(_) | ChangeKind::Split(_) => {}
        }
    }

    /// The next change that a range needs regardless of cluster balance.
    fn repair(
        &self,
        range: &RangeReport,
        requested_move: Option<&(NodeId, NodeId)>,
        colocation: Option<&Colocation>,
    ) -> Option<(ChangeKind, &'static str)> {
        let split = self.rule_split_key(range).map(ChangeKind::Split);
        let split = split.map(|what| (what, "a placement rule covers only part of it"));
        split.or_else(|| match requested_move {
            Some(requested_move) => operator::next(self, range, *requested_move),
            None => match colocation.filter(|colocation| colocation.is_in_progress(range)) {
                Some(colocation) => colocation.step(self, range),
                None => self.repair_members(range),
            },
        })
    }

    /// Plans a few rebalancing or merge steps for the ranges that need no repair.
    fn improve<'r>(
        &mut self,
        planner_input: &PlannerInput,
        healthy: &[&'r RangeReport],
        pairs: &[Pair<'r>],
        colocation: Option<&Colocation>,
    ) -> Vec<Planned<'r>> {
        let merge = merge::next(pairs, healthy);
        let is_exempt = |range: &RangeReport| {
            let number = range.descriptor.range;
            let merges = merge.is_some_and(|(left, right)| {
                [left, right]
                    .iter()
                    .any(|side| side.descriptor.range == number)
            });
            let is_colocating = colocation.is_some_and(|colocation| colocation.involves(range));
            let is_in_transfer = planner_input.next_leaders.contains_key(&number)
                || planner_input.next_members.contains_key(&number);
            planner_input.pinned_ranges.contains(&number)
                || merges
                || is_colocating
                || is_in_transfer
        };
        let stable = Movable::of(healthy.iter().filter(|range| !is_exempt(range)).copied());
        let mut planned = self.spread_over_localities(&stable);
        if planned.is_empty() {
            planned = self.plan_steps(&stable, Self::follow_workload);
        }
        if planned.is_empty() {
            planned = self.even_out_counts(&stable);
        }
        if planned.is_empty() {
            planned = self.spread_leaders(&stable);
        }
        if planned.is_empty() {
            planned = self.spread_replicas(planner_input, &stable);
        }
        if planned.is_empty() {
            planned = self.interleave_leaders(planner_input, &stable);
        }
        // A merge must not wait for rebalancing. If rebalancing adds a learner on a neighbour's node,
        // colocation completes the move and may leave the counts uneven; this repeats until the pair merges.
        if let Some((left, right)) = merge {
            let what = ChangeKind::Merge(right.descriptor.range);
            planned.insert(0, (left, what, "two small ranges are merged"));
        }
        if !planned.is_empty() {
            return planned;
        }
        let step = colocation.and_then(|colocation| {
            let range = colocation.ready(healthy)?;
            let (what, why) = colocation.step(self, range)?;
            Some((range, what, why))
        });
        step.into_iter().collect()
    }

    /// The next step that repairs a range's membership or leader placement.
    pub(super) fn repair_members(&self, range: &RangeReport) -> Option<(ChangeKind, &'static str)> {
        let members = Members::of(self, range);
        let leader_state = self.node_states.get(&range.leader.node_store.node);
        if leader_state.is_some_and(|node_state| {
            !node_state.may_lead || !self.admits(range, node_state.status)
        }) && let Some(to) = self.successor(range, &members.to_keep)
        {
            return Some((ChangeKind::Lead(to), "its leader's node may not lead"));
        }
        if let Some(to) = self.better_leader(range, &members) {
            return Some((
                ChangeKind::Lead(to),
                "its placement rule prefers that leader",
            ));
        }
        let lost = |learner: &&ReplicaId| {
            let node_state = self.node_state(range, **learner);
            self.needs_replacement(range, **learner)
                || node_state.is_none_or(|node_state| !node_state.status.alive)
        };
        if let Some(learner) = members.learners.iter().find(lost) {
            return Some((
                ChangeKind::Remove(*learner),
                "the node of a learner is gone, or may hold no replica",
            ));
        }
        let target = members.target(self, range);
        let needed = target.saturating_sub(members.to_keep.len());
        let preferred_slots = usize::from(self.needs_preferred_voter(range, &members));
        if members.learners.len() < needed.max(preferred_slots)
            && let Some(node) = self.candidate(range)
        {
            let why = if needed == 0 {
                "it has no replica in its leader locality"
            } else if members.to_replace.is_empty() {
                REASON_TOO_FEW
            } else {
                REASON_REPLACED
            };
            return Some((ChangeKind::Add(node), why));
        }
        self.drop_lost_voters(range, &members)
            .or_else(|| self.change_voters(range, &members, target))
    }

    /// The best leadership transfer target: by leader preference, then by fewest leaderships.
    pub(super) fn successor(
        &self,
        range: &RangeReport,
        among: &BTreeSet<ReplicaId>,
    ) -> Option<ReplicaId> {
        let successors = self.successors(range, among).into_iter();
        successors.min_by_key(|replica| {
            let node_state = self.node_state(range, *replica);
            let leaders = node_state.map_or(usize::MAX, |node_state| node_state.leaders);
            (self.rank(range, *replica), leaders, *replica)
        })
    }

    /// The eligible leadership transfer targets in `among`.
    pub(super) fn successors(
        &self,
        range: &RangeReport,
        among: &BTreeSet<ReplicaId>,
    ) -> Vec<ReplicaId> {
        among
            .iter()
            .filter(|replica| **replica != range.leader.replica)
            .filter(|replica| {
                let node_state = self.node_state(range, **replica);
                node_state.is_some_and(|node_state| node_state.may_lead && node_state.is_responsive)
            })
            .filter(|replica| range.has_caught_up(**replica))
            .copied()
            .collect()
    }

    /// The best node for a new replica: by leader preference if no member matches it yet, then by
    /// locality diversity, then by fewest replicas.
    fn candidate(&self, range: &RangeReport) -> Option<NodeId> {
        let members = range.membership.members.keys();
        let stay = members.filter(|replica| !self.needs_replacement(range, **replica));
        let stay: Vec<ReplicaId> = stay.copied().collect();
        let others: Vec<&NodeStatus> = stay
            .iter()
            .filter_map(|replica| self.node_state(range, *replica))
            .map(|node_state| node_state.status)
            .collect();
        let rule = self
            .rule(range)
            .filter(|_| self.without_preferred_voter(range, &stay));
        self.candidates(range)
            .min_by_key(|(node, node_state)| {
                let is_preferred_voter =
                    rule.is_none_or(|rule| rule.prefers(&node_state.status.row));
                (
                    !is_preferred_voter,
                    shared_tiers(node_state.status, others.iter().copied()),
                    node_state.replicas,
                    **node,
                )
            })
            .map(|(node, _)| *node)
            .or_else(|| self.last_resort(range))
    }

    /// A node that was full recently, for a range that loses a member for another reason than a full disk.
    fn last_resort(&self, range: &RangeReport) -> Option<NodeId> {
        let members = &range.membership.members;
        let is_lost = |replica: &ReplicaId| {
            self.needs_replacement(range, *replica)
                && self
                    .node_state(range, *replica)
                    .is_none_or(|state| !state.is_full)
        };
        let mut avoided = self.node_states.iter().filter(|(node, node_state)| {
            let is_member = members.values().any(|node_store| node_store.node == **node);
            node_state.is_avoided && !is_member && self.admits(range, node_state.status)
        });
        let (node, _) = avoided.next()?;
        members.keys().any(is_lost).then_some(*node)
    }

    /// The voter to remove: preferably one that must be replaced or is down, then the one that adds least
    /// locality diversity, on the node with most replicas. Spares those in `new` and, if possible, the only
    /// voter that matches the leader preference, and one that its node [keeps](Self::keeps_replica).
    pub(super) fn surplus(
        &self,
        range: &RangeReport,
        voters: &BTreeSet<ReplicaId>,
        new: &BTreeSet<ReplicaId>,
    ) -> Option<ReplicaId> {
        let crowding = |replica: ReplicaId| -> usize {
            let Some(node_state) = self.node_state(range, replica) else {
                return usize::MAX;
            };
            let others = voters.iter().filter(|other| **other != replica);
            let others = others.filter_map(|other| self.node_state(range, *other));
            shared_tiers(node_state.status, others.map(|other| other.status))
        };
        voters
            .iter()
            .filter(|replica| !new.contains(replica))
            .max_by_key(|replica| {
                let node_state = self.node_state(range, **replica);
                let to_replace = self.needs_replacement(range, **replica);
                let replica_count = node_state.map_or(usize::MAX, |node_state| node_state.replicas);
                let follows = **replica != range.leader.replica;
                let is_only_preferred = self.is_only_preferred_voter(range, voters, **replica);
                let is_down = node_state.is_none_or(|node_state| !node_state.status.alive);
                (
                    to_replace,
                    is_down,
                    !is_only_preferred,
                    crowding(**replica),
                    node_state.is_none_or(|node_state| !self.keeps_replica(range, node_state)),
                    replica_count,
                    follows,
                    **replica,
                )
            })
            .copied()
    }
}

/// The number of leading locality tiers that two nodes share.
pub(super) fn common_tiers(one: &NodeStatus, other: &NodeStatus) -> usize {
    let pairs = one.row.locality.iter().zip(&other.row.locality);
    pairs.take_while(|(a, b)| a == b).count()
}

/// The [`common_tiers`] of a node with each of the `others`, summed. A higher sum means less diversity.
pub(super) fn shared_tiers<'n>(
    node: &NodeStatus,
    others: impl Iterator<Item = &'n NodeStatus>,
) -> usize {
    others.map(|other| common_tiers(node, other)).sum()
}
