//! Tests of the replica placement planner against a cluster model that executes its steps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use pontoon_raft::{LogPosition, Membership, NodeAndStore, NodeId, Peer, ReplicaId, StoreId};

use crate::cluster::{ChangeKind, NodeRow, NodeState, NodeStatus, RangeReport};
use crate::keys::Span;
use crate::placement::{PlacementConfig, PlannerInput, Step, plan, stuck};
use crate::range::Descriptor;

pub(super) struct Model {
    pub(super) planner_input: PlannerInput,
    /// The next unused range id or replica id.
    next: u64,
}

fn node_store(node: u64) -> NodeAndStore {
    NodeAndStore {
        node: NodeId(node),
        store: StoreId(node),
    }
}

/// A live node, and the time since its last heartbeat.
pub(crate) fn node(number: u64) -> (NodeStatus, Duration) {
    let status = NodeStatus {
        row: NodeRow {
            node_store: node_store(number),
            ..NodeRow::default()
        },
        alive: true,
        stopping: false,
        usage: Default::default(),
        replicas: 0,
        leads: 0,
    };
    (status, Duration::ZERO)
}

/// Zero lag for every member.
fn zero_lags(membership: &Membership) -> Vec<(ReplicaId, Option<u64>)> {
    let members = membership.members.keys();
    members.map(|replica| (*replica, Some(0))).collect()
}

impl Model {
    /// A cluster in which every range has one replica, on the first node.
    pub(super) fn new(nodes: u64, ranges: u64) -> Self {
        let range = |number| RangeReport {
            descriptor: Descriptor {
                frozen: None,
                range: number,
                generation: 1,
                span: Span {
                    start: Bytes::copy_from_slice(&number.to_be_bytes()),
                    end: Bytes::copy_from_slice(&(number + 1).to_be_bytes()),
                },
            },
            membership: Membership {
                position: Some(LogPosition { term: 1, index: 1 }),
                configs: vec![BTreeSet::from([ReplicaId(1)])],
                members: BTreeMap::from([(ReplicaId(1), node_store(1))]),
            },
            is_membership_stable: true,
            leader: Peer {
                replica: ReplicaId(1),
                node_store: node_store(1),
            },
            lags: vec![(ReplicaId(1), Some(0))],
            bytes: 0,
            requests: 0,
            top_source: None,
            term: 1,
            cost: 0,
            anchor: None,
        };
        Self {
            planner_input: PlannerInput {
                nodes: (1..=nodes).map(node).collect(),
                ranges: (1..=ranges).map(range).collect(),
                ..PlannerInput::default()
            },
            next: 100,
        }
    }

    /// A cluster with each user range on the listed nodes, the first of which leads. Range 1, the system
    /// range, precedes them.
    pub(super) fn of(nodes: u64, ranges: &[Vec<u64>]) -> Self {
        let mut model = Self::new(nodes, ranges.len() as u64 + 1);
        let system: Vec<u64> = (1..=if nodes < 5 { 3 } else { 5 }).collect();
        let all = std::iter::once(&system).chain(ranges);
        for (range, nodes) in model.planner_input.ranges.iter_mut().zip(all) {
            let members = (1..).map(ReplicaId);
            let members = members.zip(nodes.iter().map(|node| node_store(*node)));
            range.membership.members = members.collect();
            let members = range.membership.members.keys();
            range.membership.configs = vec![members.copied().collect()];
            range.lags = zero_lags(&range.membership);
            range.leader.node_store = node_store(nodes[0]);
        }
        model
    }

    /// Splits a range at `key`; the new range has the same members and leader.
    pub(super) fn split(&mut self, range: u64, key: Bytes) {
        let mut numbers = self.planner_input.ranges.iter();
        let parent = numbers.position(|known| known.descriptor.range == range);
        let parent = &mut self.planner_input.ranges[parent.unwrap()];
        assert!(parent.descriptor.span.start < key && key < parent.descriptor.span.end);
        let mut child = parent.clone();
        parent.descriptor.span.end = key.clone();
        child.descriptor.span.start = key;
        child.descriptor.range = self.next;
        self.next += 1;
        self.planner_input.ranges.push(child);
    }

    /// Executes plans until the planner converges; returns the number of steps.
    pub(super) fn settle(&mut self) -> usize {
        let mut done: Vec<String> = Vec::new();
        for _ in 0..2_000 {
            let (mut input, config) = (self.planner_input.clone(), PlacementConfig::default());
            super::fold_groups(&mut input, &config);
            let steps = plan(&input, &config);
            if steps.is_empty() {
                return done.len();
            }
            for step in steps {
                let Step { node, change, why } = &step;
                done.push(format!("{node}: {} {:?}, {why}", change.range, change.what));
                self.carry_out(step);
            }
        }
        let last = done.len().saturating_sub(30);
        panic!("the plan never comes to an end: {:#?}", &done[last..]);
    }

    /// Executes a step, and asserts that it is valid.
    pub(super) fn carry_out(&mut self, step: Step) {
        if let ChangeKind::Split(key) = step.change.what {
            return self.split(step.change.range, key);
        }
        let range = self.range_of(step.change.range);
        assert_eq!(range.membership.position, step.change.membership);
        assert_eq!(range.leader.node_store.node, step.node);
        if let ChangeKind::Merge(right) = step.change.what {
            return self.merge_right(step.change.range, right);
        }
        let new = ReplicaId(self.next);
        self.next += 1;
        let range = self.range_of(step.change.range);
        let members = &mut range.membership;
        match step.change.what {
            ChangeKind::Add(node) => {
                let held = members
                    .members
                    .values()
                    .any(|node_store| node_store.node == node);
                assert!(!held, "two replicas of a range on {node}");
                members.members.insert(new, node_store(node.0));
                range.lags.push((new, Some(0)));
            }
            ChangeKind::Voters(voters) => {
                assert!(voters.contains(&range.leader.replica));
                let before = members.voters();
                members
                    .members
                    .retain(|replica, _| voters.contains(replica) || !before.contains(replica));
                members.configs = vec![voters];
            }
            ChangeKind::Remove(learner) => {
                assert!(members.learners().contains(&learner));
                members.members.remove(&learner);
            }
            ChangeKind::Lead(to) => {
                assert!(members.voters().contains(&to));
                range.leader = Peer {
                    replica: to,
                    node_store: members.members[&to],
                };
            }
            ChangeKind::Merge(_) | ChangeKind::Split(_) => unreachable!("done before"),
        }
        if let Some(position) = &mut members.position {
            position.index += 1;
        }
    }

    /// Makes the first member the leader of each range that `node` leads.
    fn elect_others_than(&mut self, node: u64) {
        for range in &mut self.planner_input.ranges {
            if range.leader.node_store.node == NodeId(node) {
                let (replica, node_store) = range.membership.members.first_key_value().unwrap();
                range.leader = Peer {
                    replica: *replica,
                    node_store: *node_store,
                };
            }
        }
    }

    fn range_of(&mut self, number: u64) -> &mut RangeReport {
        let mut ranges = self.planner_input.ranges.iter_mut();
        let range = ranges.find(|range| range.descriptor.range == number);
        range.unwrap()
    }

    /// Merges `right` into `left`, which must be on the same nodes.
    fn merge_right(&mut self, left: u64, right: u64) {
        let mut ranges = self.planner_input.ranges.iter();
        let at = ranges.position(|range| range.descriptor.range == right);
        let right = self.planner_input.ranges.remove(at.unwrap());
        let left = self.range_of(left);
        assert_eq!(left.descriptor.span.end, right.descriptor.span.start);
        let nodes = |range: &RangeReport| -> BTreeSet<NodeId> {
            assert!(range.membership.learners().is_empty());
            let members = range.membership.members.values();
            members.map(|node_store| node_store.node).collect()
        };
        assert_eq!(nodes(left), nodes(&right));
        left.descriptor.span.end = right.descriptor.span.end;
        left.bytes += right.bytes;
        left.requests += right.requests;
    }

    /// A node's status, and the time since its last heartbeat.
    pub(super) fn node(&mut self, number: u64) -> &mut (NodeStatus, Duration) {
        let mut nodes = self.planner_input.nodes.iter_mut();
        nodes
            .find(|(status, _)| status.row.node_store.node == NodeId(number))
            .unwrap()
    }

    /// Replicas and leaders of each node.
    pub(super) fn counts(&self) -> BTreeMap<u64, (usize, usize)> {
        let mut counts: BTreeMap<u64, (usize, usize)> = BTreeMap::new();
        for range in &self.planner_input.ranges {
            for node_store in range.membership.members.values() {
                counts.entry(node_store.node.0).or_default().0 += 1;
            }
            counts.entry(range.leader.node_store.node.0).or_default().1 += 1;
        }
        counts
    }

    /// The distinct voter counts of the ranges.
    pub(super) fn voter_counts(&self) -> BTreeSet<usize> {
        let ranges = self.planner_input.ranges.iter();
        ranges
            .map(|range| range.membership.voters().len())
            .collect()
    }
}

#[test]
fn ranges_have_one_voter_on_two_nodes_and_three_on_three() {
    let mut model = Model::new(1, 3);
    assert_eq!(model.settle(), 0);
    model.planner_input.nodes.push(node(2));
    model.settle();
    assert_eq!(model.voter_counts(), BTreeSet::from([1]));
    model.planner_input.nodes.push(node(3));
    model.settle();
    assert_eq!(model.voter_counts(), BTreeSet::from([3]));
    let counts = model.counts();
    assert!(
        counts.values().all(|(replicas, _)| *replicas == 3),
        "{counts:?}"
    );
    // Node 1 leads range 1 and one user range.
    assert_eq!(counts[&1].1, 2);
}

#[test]
fn nodes_get_equal_numbers_of_replicas_and_leaders() {
    let mut model = Model::new(3, 40);
    model.settle();
    model.planner_input.nodes.extend([node(4), node(5)]);
    model.settle();
    let counts = model.counts();
    for (replicas, leaders) in counts.values() {
        // These counts include range 1 with its five replicas, which rebalancing ignores.
        assert!((23..=26).contains(replicas), "{counts:?}");
        assert!((7..=10).contains(leaders), "{counts:?}");
    }
}

#[test]
fn a_recently_silent_node_gets_no_leadership() {
    let mut model = Model::new(3, 12);
    model.settle();
    model.node(2).1 = Duration::from_secs(2);
    model.elect_others_than(2);
    model.settle();
    assert_eq!(model.counts()[&2].1, 0, "it may be dead");
    model.node(2).1 = Duration::from_millis(700);
    model.settle();
    assert!(model.counts()[&2].1 >= 3, "its heartbeats resumed");
}

#[test]
fn a_dead_voter_is_removed_only_with_a_replacement() {
    let mut model = Model::new(3, 5);
    model.settle();
    let (status, silent) = model.node(2);
    status.alive = false;
    *silent = Duration::from_secs(10);
    model.elect_others_than(2);
    model.settle();
    assert_eq!(model.counts()[&2].0, 5, "it may come back");
    model.node(2).1 = Duration::from_secs(600);
    model.settle();
    assert_eq!(
        model.voter_counts(),
        BTreeSet::from([3]),
        "no node can replace it"
    );
    let placement_config = PlacementConfig::default();
    let why = stuck(&model.planner_input, &placement_config);
    assert_eq!(why[0].0, model.planner_input.ranges[0].descriptor.range);
    assert!(why[0].1.contains("no other node"));
    model.planner_input.nodes.push(node(4));
    model.settle();
    assert_eq!(model.voter_counts(), BTreeSet::from([3]));
    assert_eq!(model.counts().get(&2), None);
}

#[test]
fn a_member_that_is_lost_is_replaced() {
    let mut model = Model::new(4, 3);
    model.settle();
    let range = &model.planner_input.ranges[2];
    let voters = range.membership.voters();
    let lost = *voters.iter().find(|r| **r != range.leader.replica).unwrap();
    model
        .planner_input
        .lost
        .insert((range.descriptor.range, lost));
    assert!(model.settle() > 0);
    let voters = model.planner_input.ranges[2].membership.voters();
    assert!(!voters.contains(&lost) && voters.len() == 3, "{voters:?}");
}

#[test]
fn a_lost_member_is_replaced_on_its_own_node_and_two_voters_never_become_one() {
    for does_node_fail in [false, true] {
        let mut model = Model::new(3, 3);
        model.settle();
        let range = &mut model.planner_input.ranges[2];
        let voters = range.membership.voters();
        let lost = *voters.iter().find(|r| **r != range.leader.replica).unwrap();
        let (number, node) = (range.descriptor.range, range.membership.members[&lost].node);
        if does_node_fail {
            range.membership.members.remove(&lost);
            range.membership.configs[0].remove(&lost);
            model.planner_input.nodes[node.0 as usize - 1].0.alive = false;
        }
        model.planner_input.lost.insert((number, lost));
        model.settle();
        let voters = model.planner_input.ranges[2].membership.voters();
        assert!(!voters.contains(&lost), "{voters:?}");
        assert_eq!(voters.len(), if does_node_fail { 2 } else { 3 });
    }
}

#[test]
fn decommissioning_moves_replicas_and_draining_moves_only_leaders() {
    let mut model = Model::new(4, 12);
    model.settle();
    model.node(1).0.row.state = NodeState::Leaving;
    model.settle();
    assert_eq!(model.counts().get(&1), None);
    assert_eq!(model.voter_counts(), BTreeSet::from([3]));
    // A draining node gives up only its leaderships.
    model.node(2).0.stopping = true;
    model.settle();
    let (replicas, leaders) = model.counts()[&2];
    assert!(replicas > 0 && leaders == 0);
}

#[test]
fn decommissioning_stops_at_three_nodes() {
    let mut model = Model::new(5, 12);
    model.settle();
    assert_eq!(model.voter_counts(), BTreeSet::from([3, 5]));
    for leaving in 1..=3 {
        model.node(leaving).0.row.state = NodeState::Leaving;
        model.settle();
        assert_eq!(model.counts().contains_key(&leaving), leaving == 3);
        assert_eq!(model.voter_counts(), BTreeSet::from([3]));
    }
}

#[test]
fn range_1_shrinks_by_removing_its_dead_and_unresponsive_voters() {
    for silent in 2..=4 {
        let mut model = Model::of(5, &[]);
        model.node(silent).0.alive = false;
        model.node(5).0.alive = false;
        model.settle();
        assert_eq!(
            model.voter_counts(),
            BTreeSet::from([5]),
            "they may come back"
        );
        model.node(5).1 = Duration::from_secs(600);
        model.settle();
        let living = (1..=4).filter(|node| *node != silent);
        assert!(model.counts().into_keys().eq(living), "{silent}");
    }
}

#[test]
fn busy_leaders_are_spread() {
    let mut model = Model::new(3, 10);
    model.settle();
    let led = |model: &Model, node: u64| -> Vec<u64> {
        let mut ranges = model.planner_input.ranges.iter();
        let own = ranges
            .by_ref()
            .filter(|r| r.leader.node_store.node == NodeId(node));
        let own = own.filter(|range| range.descriptor.range > 1);
        own.map(|range| range.descriptor.range).collect()
    };
    // One node leads all loaded ranges.
    let hot = led(&model, 1);
    for range in &mut model.planner_input.ranges {
        range.requests = u64::from(hot.contains(&range.descriptor.range)) * 4_000;
    }
    let steps = model.settle();
    assert!((1..20).contains(&steps), "{steps} steps");
    for node in 1..=3 {
        let led = led(&model, node);
        let used = led.iter().filter(|range| hot.contains(range)).count();
        assert!((1..=2).contains(&used), "{node} leads {led:?} of {hot:?}");
        assert!((2..=4).contains(&led.len()));
    }
    // The load of a single range cannot be spread.
    for range in &mut model.planner_input.ranges {
        range.requests = u64::from(range.descriptor.range == hot[0]) * 40_000;
    }
    assert_eq!(model.settle(), 0);
}

#[test]
fn a_node_without_the_data_role_gets_no_replicas() {
    let mut model = Model::new(4, 12);
    model.node(4).0.row.roles.data = false;
    model.settle();
    assert_eq!(model.counts().get(&4), None);
    assert_eq!(model.voter_counts(), BTreeSet::from([3]));
    // It does not take the replicas of a leaving node either.
    model.node(2).0.row.state = NodeState::Leaving;
    model.settle();
    assert_eq!(model.counts()[&2].0, 12);
    let placement_config = PlacementConfig::default();
    let why = stuck(&model.planner_input, &placement_config);
    assert_eq!(why[0].0, model.planner_input.ranges[0].descriptor.range);
    assert!(why[0].1.contains("no other node"));
    model.node(2).0.row.state = NodeState::Active;
    model.settle();

    // A node that loses the role gives up its replicas as soon as another node can take them.
    model.node(3).0.row.roles.data = false;
    model.settle();
    assert_eq!(model.counts()[&3], (12, 0), "it leads nothing any more");
    model.node(4).0.row.roles.data = true;
    model.settle();
    assert_eq!(model.counts().get(&3), None);
    assert_eq!(model.voter_counts(), BTreeSet::from([3]));
}

#[test]
fn a_full_node_gets_no_replicas() {
    let mut model = Model::new(4, 3);
    model.node(4).0.usage.disk_bytes = 100 << 30;
    model.node(4).0.usage.free_bytes = 4 << 30;
    model.settle();
    assert_eq!(model.counts().get(&4), None);
    model.node(4).0.usage.free_bytes = 40 << 30;
    model.settle();
    assert!(model.counts()[&4].0 > 0);
}

#[test]
fn replicas_move_off_a_full_node_and_return_only_after_a_cooldown() {
    let mut model = Model::new(3, 6);
    model.settle();
    let was_full = |model: &mut Model, seconds| {
        let ago = Duration::from_secs(seconds);
        model.planner_input.were_full.insert(NodeId(3), ago);
        model.settle();
    };
    was_full(&mut model, 0);
    assert_eq!(
        model.voter_counts(),
        BTreeSet::from([3]),
        "no voter is removed"
    );
    assert_eq!(model.counts()[&3].1, 0, "it leads nothing");
    model.planner_input.nodes.push(node(4));
    was_full(&mut model, 0);
    assert_eq!(model.counts().get(&3), None);
    assert_eq!(model.voter_counts(), BTreeSet::from([3]));
    was_full(&mut model, 60);
    assert_eq!(model.counts().get(&3), None);
    was_full(&mut model, 3_600);
    assert!(model.counts()[&3].0 > 0);
}

#[test]
fn a_recently_full_node_can_replace_a_decommissioning_node() {
    let mut model = Model::new(4, 6);
    let ago = Duration::from_secs(60);
    model.planner_input.were_full.insert(NodeId(4), ago);
    model.settle();
    assert_eq!(model.counts().get(&4), None);
    model.node(2).0.row.state = NodeState::Leaving;
    model.settle();
    assert_eq!(model.counts().get(&2), None);
    assert_eq!(model.voter_counts(), BTreeSet::from([3]));
}

#[test]
fn an_abandoned_joint_configuration_is_completed() {
    let mut model = Model::new(4, 3);
    model.settle();
    let range = &mut model.planner_input.ranges[1];
    let old = range.membership.voters();
    let mut new = old.clone();
    new.remove(old.iter().find(|r| **r != range.leader.replica).unwrap());
    range.membership.configs = vec![old, new.clone()];
    range.is_membership_stable = false;
    model.planner_input.changing.insert(2);
    assert!(plan(&model.planner_input, &PlacementConfig::default()).is_empty());
    model.planner_input.changing.clear();
    let steps = plan(&model.planner_input, &PlacementConfig::default());
    let [step] = steps.as_slice() else {
        panic!("{steps:?}")
    };
    assert_eq!(step.change.what, ChangeKind::Voters(new));
}

#[test]
fn the_smallest_neighbours_on_the_same_nodes_are_merged() {
    let placement_config = PlacementConfig::default();
    let planned_merge = |model: &Model| {
        let steps = plan(&model.planner_input, &placement_config);
        steps.iter().find_map(|step| match step.change.what {
            ChangeKind::Merge(right) => Some((step.change.range, right)),
            _ => None,
        })
    };
    let mut model = Model::new(3, 5);
    model.settle();
    assert_eq!(
        planned_merge(&model),
        None,
        "their bounds may have changed just now"
    );
    for range in 1..=5 {
        model
            .planner_input
            .bounds_age
            .insert(range, placement_config.merge_after);
    }
    for (n, range) in (0..).zip(&mut model.planner_input.ranges) {
        range.bytes = [0, 9 << 20, 2 << 20, 1 << 20, 20 << 20][n];
    }
    assert_eq!(planned_merge(&model), Some((3, 4)));
    model.planner_input.ranges[2].bytes = 32 << 20;
    assert_eq!(planned_merge(&model), Some((4, 5)));
    model.planner_input.ranges[3].bytes = 16 << 20;
    assert_eq!(planned_merge(&model), None, "they are not small");
    model.planner_input.ranges[1].bytes = 0;
    model.planner_input.ranges[2].bytes = 0;
    assert_eq!(planned_merge(&model), Some((2, 3)));
    let wanted = model.planner_input.ranges[2].descriptor.span.start.clone();
    model.planner_input.manual_splits.insert(wanted);
    assert_eq!(planned_merge(&model), Some((3, 4)));
    model.planner_input.manual_splits.clear();
    model.planner_input.bounds_age.remove(&2);
    assert_eq!(planned_merge(&model), Some((3, 4)));
    model.planner_input.changing.insert(4);
    assert_eq!(planned_merge(&model), None);
}

#[test]
fn replicas_are_spread_over_zones() {
    let mut model = Model::new(6, 9);
    for (n, (status, _)) in (0..).zip(&mut model.planner_input.nodes) {
        let zone = ["a", "a", "b", "b", "c", "c"][n];
        status.row.locality = vec![("zone".into(), zone.into())];
    }
    model.settle();
    for range in model
        .planner_input
        .ranges
        .iter()
        .filter(|r| r.descriptor.range > 1)
    {
        let stores = range.membership.members.values();
        let zones: BTreeSet<u64> = stores
            .map(|node_store| (node_store.node.0 - 1) / 2)
            .collect();
        assert_eq!(zones.len(), 3, "{range:?}");
    }
}

#[test]
fn no_region_keeps_a_majority_after_nodes_of_others_have_joined() {
    let regions = ["b", "a", "a", "a", "b", "c", "c"];
    let in_region = |n: u64| {
        let (mut status, age) = node(n);
        let tiers = [
            ("region", regions[n as usize - 1]),
            ("zone", &n.to_string()),
        ];
        status.row.locality = Vec::from(tiers.map(|(tier, name)| (tier.into(), name.into())));
        (status, age)
    };
    let mut model = Model::new(1, 3);
    model.planner_input.nodes.clear();
    for n in 1..=7 {
        model.planner_input.nodes.push(in_region(n));
        model.settle();
    }
    for range in &model.planner_input.ranges {
        let members = &range.membership.members;
        for region in ["a", "b", "c"] {
            let nodes = members.values().map(|member| member.node.0 as usize);
            let there = nodes.filter(|n| regions[n - 1] == region).count();
            assert!(there * 2 < members.len(), "{region}: {range:?}");
        }
    }
}

#[test]
fn leaders_in_transfer_count_for_their_targets() {
    let mut model = Model::of(3, &vec![vec![1, 2, 3]; 6]);
    let steps = |model: &Model| plan(&model.planner_input, &PlacementConfig::default());
    assert_eq!(steps(&model).len(), 2);
    let targets = [2, 2, 3, 3].map(NodeId);
    model.planner_input.next_leaders = (4..).zip(targets).collect();
    // The old leader still reports the ranges, and then no node does.
    assert_eq!(steps(&model), []);
    model.planner_input.ranges.truncate(3);
    assert_eq!(steps(&model), []);
}

#[test]
fn slow_moves_give_a_new_node_its_share_and_no_more() {
    const ROUNDS_PER_STEP: usize = 20;
    for (bytes, at_once) in [(1 << 20, 12), (200 << 20, 1)] {
        let mut model = Model::of(3, &vec![vec![1, 2, 3]; 24]);
        model.settle();
        model.planner_input.nodes.push(node(4));
        let ranges = model.planner_input.ranges.iter_mut();
        ranges.for_each(|range| range.bytes = bytes);
        let (mut running, mut added, mut most_at_once) = (Vec::new(), 0, 0);
        for round in 0..100 * ROUNDS_PER_STEP {
            for (_, step) in running.extract_if(.., |(due, _): &mut (usize, Step)| *due == round) {
                model.planner_input.changing.remove(&step.change.range);
                model.planner_input.next_members.remove(&step.change.range);
                model.carry_out(step);
            }
            for step in plan(&model.planner_input, &PlacementConfig::default()) {
                let (input, range) = (&mut model.planner_input, step.change.range);
                match step.change.what {
                    ChangeKind::Lead(_) => {
                        model.carry_out(step);
                        continue;
                    }
                    ChangeKind::Add(node) => {
                        input.next_members.insert(range, node);
                        most_at_once = input.next_members.len().max(most_at_once);
                        added += 1;
                    }
                    _ => {}
                }
                input.changing.insert(range);
                running.push((round + ROUNDS_PER_STEP, step));
            }
        }
        assert_eq!((added, most_at_once), (18, at_once));
        assert_eq!(model.settle(), 0);
    }
}
