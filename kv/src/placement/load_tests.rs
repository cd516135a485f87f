//! Tests of load-based rebalancing, on the cluster model of [`super::tests`].
//!
//! The model's first range is the system range: `skip(1)` leaves it out, while `Model::counts` includes it.

use std::collections::BTreeMap;
use std::time::Duration;

use pontoon_raft::NodeId;
use proptest::prelude::*;

use super::tests::{Model, node};
use crate::cluster::{RangeReport, Rule};
use crate::keys;
use crate::placement::{PlacementConfig, plan};
use crate::range::RequestSource;

/// A range's nodes, leader first, and its requests per second.
type Shape = (Vec<u64>, u64);

impl Model {
    /// Requests a second to each node.
    fn loads(&self) -> BTreeMap<u64, u64> {
        let nodes = self.planner_input.nodes.iter();
        let mut loads: BTreeMap<u64, u64> = nodes
            .map(|(status, _)| (status.row.node_store.node.0, 0))
            .collect();
        for range in &self.planner_input.ranges {
            *loads.entry(range.leader.node_store.node.0).or_default() += range.requests;
        }
        loads
    }

    fn with_load(nodes: u64, shapes: &[Shape]) -> Self {
        let ranges: Vec<_> = shapes.iter().map(|(on, _)| on.clone()).collect();
        let mut model = Self::of(nodes, &ranges);
        for (range, (_, requests)) in model.planner_input.ranges.iter_mut().skip(1).zip(shapes) {
            range.requests = *requests;
        }
        model
    }

    /// Asserts that every user range has three members, and that replica counts differ by at most one.
    pub(super) fn assert_even(&self) {
        let mut counts = BTreeMap::new();
        for (status, _) in &self.planner_input.nodes {
            counts.insert(status.row.node_store.node.0, 0_usize);
        }
        for range in self.planner_input.ranges.iter().skip(1) {
            assert_eq!(range.membership.members.len(), 3, "{range:?}");
            for node_store in range.membership.members.values() {
                *counts.get_mut(&node_store.node.0).unwrap() += 1;
            }
        }
        let (least, most) = (counts.values().min(), counts.values().max());
        assert!(most.unwrap() - least.unwrap() <= 1, "{counts:?}");
    }
}

/// A pseudo-random number.
fn next_random(seed: &mut u64) -> u64 {
    *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
    *seed >> 33
}

#[test]
fn load_spreads_to_newly_added_nodes() {
    let mut model = Model::new(3, 41);
    model.settle();
    for range in model.planner_input.ranges.iter_mut().skip(1).take(10) {
        range.requests = 3_000;
    }
    model.settle();
    // Count-based rebalancing moves idle ranges to the new nodes first.
    model.planner_input.nodes.extend([node(4), node(5)]);
    let steps = model.settle();
    let loads = model.loads();
    assert!(
        loads.values().all(|load| (3_000..=9_000).contains(load)),
        "{loads:?}"
    );
    assert!(steps < 160, "{steps} steps");
    model.assert_even();
    assert_eq!(model.settle(), 0);
}

/// Replica counts start equal, so each incoming replica needs an outgoing one.
#[test]
fn busy_replicas_are_swapped_with_idle_ones() {
    let hot = (0..6).map(|n| (vec![1 + n % 3, 1 + (n + 1) % 3, 1 + (n + 2) % 3], 5_000));
    let cold = (0..6).map(|n| (vec![4 + n % 3, 4 + (n + 1) % 3, 4 + (n + 2) % 3], 10));
    let shapes: Vec<Shape> = hot.chain(cold).collect();
    let mut model = Model::with_load(6, &shapes);
    let steps = model.settle();
    let loads = model.loads();
    assert!(
        loads.values().all(|load| (5_000..=6_000).contains(load)),
        "{loads:?}"
    );
    assert!(steps <= 30, "{steps} steps");
    model.assert_even();
    let leaders: Vec<_> = model.counts().values().map(|(_, leads)| *leads).collect();
    assert!(
        leaders.iter().all(|leads| (1..=3).contains(leads)),
        "{leaders:?}"
    );
}

/// Two nodes must each give up a replica before they can take a busy one, and each is the best target for the
/// other's replica.
#[test]
fn rebalancing_converges_when_two_nodes_must_each_shed_a_replica() {
    let shapes = [
        (vec![2, 7, 8], 20),
        (vec![4, 1, 3], 8_000),
        (vec![2, 3, 8], 140),
        (vec![4, 3, 7], 8_000),
        (vec![3, 5, 1], 7_000),
        (vec![2, 1, 7], 120),
        (vec![2, 1, 5], 60),
        (vec![6, 4, 3], 190),
        (vec![2, 4, 5], 90),
        (vec![3, 5, 1], 170),
        (vec![2, 3, 6], 70),
        (vec![1, 7, 2], 6_000),
        (vec![4, 6, 7], 5_000),
        (vec![5, 7, 8], 60),
        (vec![2, 6, 8], 3_000),
        (vec![2, 8, 6], 1_000),
        (vec![7, 8, 4], 20),
        (vec![3, 1, 4], 110),
        (vec![7, 8, 6], 60),
        (vec![3, 4, 2], 2_000),
        (vec![1, 7, 6], 30),
        (vec![6, 7, 5], 160),
        (vec![5, 3, 2], 130),
        (vec![3, 7, 6], 1_000),
        (vec![5, 3, 6], 70),
        (vec![2, 1, 4], 0),
        (vec![4, 7, 5], 30),
        (vec![8, 7, 2], 50),
        (vec![7, 1, 5], 140),
    ];
    let mut model = Model::with_load(8, &shapes);
    let steps = model.settle();
    assert!(steps <= 100, "{steps} steps");
    model.assert_even();
}

#[test]
fn a_single_range_and_a_small_load_are_not_spread() {
    let mut model = Model::new(5, 31);
    model.settle();
    model.planner_input.ranges[7].requests = 50_000;
    assert_eq!(model.settle(), 0);
    for range in &mut model.planner_input.ranges {
        range.requests = 60;
    }
    assert_eq!(model.settle(), 0);
}

#[test]
fn load_rebalancing_respects_placement_constraints() {
    let shapes: Vec<Shape> = (0..6).map(|_| (vec![1, 2, 3], 5_000)).collect();
    let mut model = Model::with_load(5, &shapes);
    for n in 1..=5 {
        let region = if n <= 3 { "eu" } else { "us" };
        model.node(n).0.row.locality = vec![("region".into(), region.into())];
    }
    let start = |n: usize| keys::table_span(100 + n as u32).start;
    for (n, range) in model.planner_input.ranges.iter_mut().enumerate() {
        range.descriptor.span.start = start(n);
        range.descriptor.span.end = start(n + 1);
    }
    let rule = Rule {
        constraint: Some("region=eu".parse().unwrap()),
        ..Rule::default()
    };
    let rules = (101..=106).map(|table| (table, rule.clone()));
    model.planner_input.rules = rules.collect();
    model.settle();
    for range in model.planner_input.ranges.iter().skip(1) {
        let members = &range.membership.members;
        assert!(
            members.values().all(|node_store| node_store.node.0 <= 3),
            "{range:?}"
        );
    }
}

/// The round of each step, in 100 rounds with 10% measurement noise.
fn moved_by_noise(nodes: u64, shapes: &[Shape], mut seed: u64) -> Vec<usize> {
    let mut model = Model::with_load(nodes, shapes);
    model.settle();
    let mut steps = Vec::new();
    for round in 0..100 {
        for (range, (_, requests)) in model.planner_input.ranges.iter_mut().skip(1).zip(shapes) {
            range.requests = requests * (90 + next_random(&mut seed) % 21) / 100;
        }
        for step in plan(&model.planner_input, &PlacementConfig::default()) {
            steps.push(round);
            model.carry_out(step);
        }
    }
    steps
}

/// Two clusters whose leaders oscillate if a move may shift nearly the whole load difference, or if
/// ranges with similar load may swap.
#[test]
fn load_noise_does_not_make_leaders_oscillate() {
    let shapes = [
        (vec![3, 4, 2], 0),
        (vec![1, 2, 4], 2_492),
        (vec![1, 3, 4], 5_574),
        (vec![4, 1, 2], 3_873),
        (vec![1, 2, 4], 5_241),
        (vec![2, 3, 1], 4_925),
        (vec![1, 3, 4], 3_000),
        (vec![4, 1, 2], 0),
        (vec![1, 2, 3], 182),
        (vec![1, 2, 3], 5),
        (vec![1, 3, 4], 115),
    ];
    let steps = moved_by_noise(4, &shapes, 4_118_608_606_270_417_159);
    assert!(steps.len() <= 10, "{steps:?}");
    assert!(steps.iter().all(|round| *round < 50), "{steps:?}");
    let shapes = [
        (vec![2, 3, 4], 6_874),
        (vec![1, 2, 4], 6_856),
        (vec![1, 3, 4], 2_182),
        (vec![5, 4, 2], 7_378),
        (vec![4, 1, 5], 3_890),
        (vec![5, 1, 4], 7_317),
        (vec![4, 2, 1], 3_316),
        (vec![1, 2, 4], 119),
    ];
    let steps = moved_by_noise(5, &shapes, 17_306_748_038_197_446_967);
    assert!(steps.len() <= 6, "{steps:?}");
    assert!(steps.iter().all(|round| *round < 50), "{steps:?}");
}

/// A rule confines the idle ranges to their nodes, so count-based rebalancing would undo the move of a busy
/// range to those nodes.
#[test]
fn rebalancing_converges_when_a_rule_confines_the_idle_replicas() {
    let hot = (0..6).map(|_| (vec![1, 2, 3], 5_000));
    let cold = (0..6).map(|_| (vec![4, 5, 6], 10));
    let shapes: Vec<Shape> = hot.chain(cold).collect();
    let mut model = Model::with_load(6, &shapes);
    for n in 4..=6 {
        model.node(n).0.row.locality = vec![("region".into(), "us".into())];
    }
    let start = |n: usize| keys::table_span(100 + n as u32).start;
    for (n, range) in model.planner_input.ranges.iter_mut().enumerate() {
        range.descriptor.span.start = start(n);
        range.descriptor.span.end = start(n + 1);
    }
    let rule = Rule {
        constraint: Some("region=us".parse().unwrap()),
        ..Rule::default()
    };
    model.planner_input.rules = (107..=112).map(|table| (table, rule.clone())).collect();
    model.settle();
    model.assert_even();
}

/// Sets a range's main request source and its share of the requests.
fn set_top_source(range: &mut RangeReport, node: u64, percent: u64) {
    range.top_source = Some(RequestSource {
        node: NodeId(node),
        requests: 100 * percent,
        total_requests: 10_000,
    });
}

#[test]
fn leaders_follow_the_workload_with_hysteresis() {
    let shapes: Vec<Shape> = (0..9).map(|_| (vec![1, 2, 3], 2_000)).collect();
    let mut model = Model::with_load(3, &shapes);
    model.settle();
    let led_by = |model: &Model, node| model.counts()[&node].1;
    for (percent, leads) in [(60, 2..=4), (70, 9..=9), (55, 9..=9), (45, 2..=4)] {
        for range in model.planner_input.ranges.iter_mut().skip(1) {
            set_top_source(range, 2, percent);
        }
        model.settle();
        assert!(leads.contains(&led_by(&model, 2)), "{percent} %");
    }
}

#[test]
fn a_replica_and_then_the_leader_move_to_the_clients_of_a_range() {
    let shapes: Vec<Shape> = (0..6).map(|_| (vec![1, 2, 3], 2_000)).collect();
    let mut model = Model::with_load(6, &shapes);
    model.settle();
    for shift in [0, 3, 1] {
        let node_of = |range: u64| (range + shift) % 6 + 1;
        for range in model.planner_input.ranges.iter_mut().skip(1) {
            set_top_source(range, node_of(range.descriptor.range), 90);
        }
        model.settle();
        model.assert_even();
        for range in model.planner_input.ranges.iter().skip(1) {
            assert_eq!(
                range.leader.node_store.node.0,
                node_of(range.descriptor.range)
            );
        }
    }
}

#[test]
fn one_node_with_all_clients_gets_no_more_than_its_share_of_the_replicas() {
    let shapes: Vec<Shape> = (0..12).map(|_| (vec![1, 2, 3], 2_000)).collect();
    let mut model = Model::with_load(6, &shapes);
    for range in model.planner_input.ranges.iter_mut().skip(1) {
        set_top_source(range, 6, 100);
    }
    model.settle();
    model.assert_even();
    assert_eq!(model.counts()[&6].1, 6);
}

#[test]
fn leaders_are_balanced_by_cost_and_not_by_requests() {
    let shapes: Vec<Shape> = (0..6)
        .map(|n| {
            (
                vec![n / 2 + 1, (n / 2 + 1) % 3 + 1, (n / 2 + 2) % 3 + 1],
                300,
            )
        })
        .collect();
    let mut model = Model::with_load(3, &shapes);
    assert_eq!(model.settle(), 0);
    for range in &mut model.planner_input.ranges[1..3] {
        range.cost = 9_000;
    }
    model.settle();
    let ranges = &model.planner_input.ranges;
    assert_ne!(ranges[1].leader.node_store, ranges[2].leader.node_store);
}

#[test]
fn neighbours_with_the_clients_of_different_nodes_are_not_merged() {
    for (other_node, ranges_left) in [(2, 3), (1, 2)] {
        let mut model = Model::with_load(3, &[(vec![1, 2, 3], 200), (vec![1, 2, 3], 200)]);
        let input = &mut model.planner_input;
        for (range, node) in input.ranges.iter_mut().skip(1).zip([1, other_node]) {
            set_top_source(range, node, 90);
            (input.bounds_age).insert(range.descriptor.range, Duration::from_secs(3_600));
        }
        model.settle();
        assert_eq!(model.planner_input.ranges.len(), ranges_left);
    }
}

fn shape(nodes: u64) -> impl Strategy<Value = Shape> {
    let load = prop_oneof![4 => 0..200_u64, 1 => 500..8_000_u64, 1 => 3_000..4_000_u64];
    let all: Vec<u64> = (1..=nodes).collect();
    (prop::sample::subsequence(all, 3).prop_shuffle(), load)
}

/// A node count, and ranges on those nodes.
fn shapes() -> impl Strategy<Value = (u64, Vec<Shape>)> {
    (4..9_u64).prop_flat_map(|nodes| (Just(nodes), prop::collection::vec(shape(nodes), 8..60)))
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 100, ..ProptestConfig::with_cases(100) })]

    /// From any placement and load, the planner converges to even counts and load.
    #[test]
    fn load_rebalancing_converges((nodes, shapes) in shapes()) {
        let mut model = Model::with_load(nodes, &shapes);
        let steps = model.settle();
        prop_assert!(steps <= 12 * shapes.len() + 50, "{steps} steps for {}", shapes.len());
        model.assert_even();
        let loads = model.loads();
        // The bound is loose, because even counts limit load balance in a small cluster.
        let total: u64 = loads.values().sum();
        let largest = shapes.iter().map(|(_, requests)| *requests).max().unwrap_or(0);
        let most = loads.values().max().unwrap();
        prop_assert!(*most <= 2 * total / nodes + largest + 2_000, "{loads:?}");
    }

    /// All load starts on three nodes; the others get a share if there are enough idle ranges.
    #[test]
    fn load_on_three_nodes_spreads_across_the_cluster(
        nodes in 5..8_u64,
        hot in prop::collection::vec(1_500..4_000_u64, 8..16),
        cold in prop::collection::vec(prop::sample::subsequence(vec![1, 2, 3, 4], 3), 30..60),
    ) {
        let hot = hot.into_iter().map(|requests| (vec![1, 2, 3], requests));
        let shapes: Vec<Shape> = hot.chain(cold.into_iter().map(|on| (on, 20))).collect();
        let mut model = Model::with_load(nodes, &shapes);
        model.settle();
        model.assert_even();
        let loads = model.loads();
        let share = loads.values().sum::<u64>() / nodes;
        // The count limits may keep load away from one node.
        let mut loads: Vec<u64> = loads.into_values().collect();
        loads.sort_unstable();
        prop_assert!(loads[1] >= share / 4 && *loads.last().unwrap() <= share * 2 + 2_000, "{loads:?}");
    }

    /// Some ranges have a main request source, which may hold no replica.
    #[test]
    fn leaders_converge_on_their_request_sources(
        (nodes, shapes) in shapes(),
        sources in prop::collection::vec((1..9_u64, 0..=100_u64), 8..60),
    ) {
        let mut model = Model::with_load(nodes, &shapes);
        for (range, (node, percent)) in model.planner_input.ranges.iter_mut().skip(1).zip(&sources) {
            set_top_source(range, *node, *percent);
        }
        model.settle();
        model.assert_even();
        for (range, (node, percent)) in model.planner_input.ranges.iter().skip(1).zip(&sources) {
            let has_replica = range.membership.members.values().any(|node_store| node_store.node.0 == *node);
            if *percent >= 70 && has_replica {
                prop_assert_eq!(range.leader.node_store.node.0, *node);
            }
        }
        prop_assert_eq!(model.settle(), 0);
    }

    /// Failed steps are replanned or compensated.
    #[test]
    fn rebalancing_converges_although_steps_fail((nodes, shapes) in shapes(), mut seed in any::<u64>()) {
        let mut model = Model::with_load(nodes, &shapes);
        for _ in 0..40 * shapes.len() {
            let steps = plan(&model.planner_input, &PlacementConfig::default());
            if steps.is_empty() {
                break;
            }
            for step in steps {
                if next_random(&mut seed).is_multiple_of(2) {
                    model.carry_out(step);
                }
            }
        }
        model.settle();
        model.assert_even();
        prop_assert_eq!(model.settle(), 0);
    }

    /// Measurement noise of 10% causes almost no moves.
    #[test]
    fn load_noise_causes_few_moves((nodes, shapes) in shapes(), seed in any::<u64>()) {
        let steps = moved_by_noise(nodes, &shapes, seed);
        prop_assert!(steps.len() <= 30, "{steps:?}");
    }
}

/// Each tenant has a range in each of three tables, whose commits begin in the first.
#[test]
fn ranges_that_commit_together_spread_as_groups() {
    for (nodes, tenants) in [(3, 3), (3, 6), (4, 8), (6, 6), (6, 12)] {
        let mut model = Model::new(3, 1 + 3 * tenants);
        model.settle();
        for (range, n) in model.planner_input.ranges.iter_mut().skip(1).zip(0..) {
            range.requests = 2_000;
            range.anchor = (n >= tenants).then_some(2 + n % tenants);
        }
        model.planner_input.nodes.extend((4..=nodes).map(node));
        let steps = model.settle();
        let ranges = &model.planner_input.ranges;
        let leader = |range: &RangeReport| range.leader.node_store.node;
        for range in ranges {
            let anchor = range.anchor.map_or(range, |id| &ranges[id as usize - 1]);
            assert_eq!(leader(range), leader(anchor), "{nodes} nodes: {range:?}");
        }
        let (loads, share) = (model.loads(), 6_000 * tenants / nodes);
        assert!(loads.values().all(|load| *load == share), "{loads:?}");
        assert!(steps <= 30 * tenants as usize, "{steps} steps");
    }
}

/// Every commit writes the first range, such as a journal, and one of the others.
#[test]
fn a_group_with_the_load_of_many_nodes_parts() {
    let mut model = Model::new(8, 17);
    model.settle();
    for range in model.planner_input.ranges.iter_mut().skip(1) {
        range.requests = 5_000;
        range.anchor = (range.descriptor.range > 2).then_some(2);
    }
    model.settle();
    let loads = model.loads();
    assert!(loads.values().all(|load| *load <= 15_000), "{loads:?}");
}
