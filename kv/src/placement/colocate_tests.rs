//! Tests of colocating and merging small neighbours, on the cluster model of [`super::tests`].

use std::collections::BTreeSet;
use std::time::Duration;

use proptest::prelude::*;

use super::tests::Model;
use crate::cluster::{ChangeKind, Rule, Rules};
use crate::keys;
use crate::placement::{PlacementConfig, plan};

/// A range's nodes (leader first), size in bytes and requests per second.
type Shape = (Vec<u64>, u64, u64);

const MIB: u64 = 1 << 20;

impl Model {
    /// A cluster with these user ranges, whose bounds are old enough for a merge. Their ids start at 2.
    fn small(nodes: u64, shapes: &[Shape]) -> Self {
        let ranges: Vec<_> = shapes.iter().map(|(on, ..)| on.clone()).collect();
        let mut model = Self::of(nodes, &ranges);
        for (range, (_, bytes, requests)) in
            model.planner_input.ranges.iter_mut().skip(1).zip(shapes)
        {
            (range.bytes, range.requests) = (*bytes, *requests);
            let age = PlacementConfig::default().merge_after;
            model
                .planner_input
                .bounds_age
                .insert(range.descriptor.range, age);
        }
        model
    }

    /// The nodes of each user range.
    fn nodes_of_all(&self) -> Vec<Vec<u64>> {
        let ranges = self.planner_input.ranges.iter().skip(1);
        let nodes = ranges.map(|range| {
            let stores = range.membership.members.values();
            let nodes: BTreeSet<u64> = stores.map(|node_store| node_store.node.0).collect();
            nodes.into_iter().collect()
        });
        nodes.collect()
    }

    /// The number of pairs that could still be merged.
    fn mergeable_pairs(&self) -> usize {
        let placement_config = PlacementConfig::default();
        let pairs = self.planner_input.ranges[1..].windows(2).filter(|pair| {
            let start = &pair[1].descriptor.span.start;
            pair[0].descriptor.span.end == *start
                && pair[0].bytes + pair[1].bytes <= placement_config.merge_bytes
                && pair[0].requests + pair[1].requests <= placement_config.merge_load
                && !self.planner_input.manual_splits.contains(start)
        });
        pairs.count()
    }
}

#[test]
fn the_smaller_range_moves_to_its_neighbour() {
    let shapes = [(vec![1, 2, 3], MIB, 10), (vec![4, 5, 6], 2 * MIB, 10)];
    let mut model = Model::small(6, &shapes);
    let mut were_colocated = false;
    for _ in 0..12 {
        for step in plan(&model.planner_input, &PlacementConfig::default()) {
            assert_eq!(step.change.range, 2, "{step:?}");
            model.carry_out(step);
        }
        were_colocated |= model.nodes_of_all() == [[4, 5, 6], [4, 5, 6]];
    }
    assert!(were_colocated);
    assert_eq!(model.nodes_of_all(), [[4, 5, 6]]);
    assert_eq!(model.settle(), 0);
}

#[test]
fn ranges_are_colocated_only_if_they_can_merge() {
    let shapes = [(vec![1, 2, 3], MIB, 10), (vec![4, 5, 6], 2 * MIB, 10)];
    let model = || Model::small(6, &shapes);
    let assert_not_moved = |mut model: Model| {
        model.settle();
        assert_eq!(model.nodes_of_all(), [[1, 2, 3], [4, 5, 6]]);
    };
    let mut pinned = model();
    pinned.planner_input.pinned_ranges.insert(3);
    assert_not_moved(pinned);
    let mut full = model();
    full.node(5).0.usage.disk_bytes = 100 << 30;
    assert_not_moved(full);
    let mut silent = model();
    silent.node(2).0.alive = false;
    silent.node(2).1 = Duration::from_secs(10);
    assert_not_moved(silent);
    let mut young = model();
    young
        .planner_input
        .bounds_age
        .insert(2, Duration::from_secs(10));
    assert_not_moved(young);
    let mut busy = model();
    busy.planner_input.ranges[1].requests = 2_600;
    assert_not_moved(busy);
    let mut unknown = model();
    unknown.planner_input.ranges[2].bytes = 0;
    assert_not_moved(unknown);
    let mut pinned_split = model();
    let start = pinned_split.planner_input.ranges[2]
        .descriptor
        .span
        .start
        .clone();
    pinned_split.planner_input.manual_splits.insert(start);
    assert_not_moved(pinned_split);
}

#[test]
fn pinned_ranges_merge_in_place() {
    let shapes = [(vec![1, 2, 3], MIB, 10), (vec![2, 3, 1], MIB, 10)];
    let mut model = Model::small(4, &shapes);
    model.planner_input.pinned_ranges.insert(2);
    let steps = plan(&model.planner_input, &PlacementConfig::default());
    assert_eq!(steps[0].change.what, ChangeKind::Merge(3));
}

/// While a learner catches up, the planner leaves both ranges alone.
#[test]
fn a_pair_is_not_rebalanced_during_colocation() {
    let shapes = [(vec![1, 2, 3], MIB, 10), (vec![4, 5, 6], 2 * MIB, 10)];
    let mut model = Model::small(6, &shapes);
    let step = plan(&model.planner_input, &PlacementConfig::default()).remove(0);
    assert!(matches!(step.change.what, ChangeKind::Add(_)));
    model.carry_out(step);
    let lags = &mut model.planner_input.ranges[1].lags;
    lags.last_mut().unwrap().1 = Some(10_000);
    assert_eq!(plan(&model.planner_input, &PlacementConfig::default()), []);
    // Unless one of them needs repair.
    model.node(1).0.stopping = true;
    let step = plan(&model.planner_input, &PlacementConfig::default()).remove(0);
    assert!(matches!(step.change.what, ChangeKind::Lead(_)), "{step:?}");
}

/// A colocation in progress is not abandoned for a pair that has become smaller.
#[test]
fn a_colocation_in_progress_keeps_its_priority() {
    let far = |bytes| [(vec![1, 2, 3], bytes, 10), (vec![4, 5, 6], 9 * MIB, 10)];
    let apart = (vec![1, 3, 5], 40 * MIB, 10);
    let shapes = [&far(MIB)[..], std::slice::from_ref(&apart), &far(2 * MIB)].concat();
    let mut model = Model::small(6, &shapes);
    // Let count-based rebalancing finish first.
    model.planner_input.bounds_age.clear();
    model.settle();
    let numbers = model
        .planner_input
        .ranges
        .iter()
        .map(|range| range.descriptor.range);
    let age = PlacementConfig::default().merge_after;
    model.planner_input.bounds_age = numbers.map(|number| (number, age)).collect();
    let step = plan(&model.planner_input, &PlacementConfig::default()).remove(0);
    assert!(matches!(step.change.what, ChangeKind::Add(_)), "{step:?}");
    let begun = step.clone();
    model.carry_out(step);
    for range in &mut model.planner_input.ranges {
        // The other pair becomes the smaller one.
        if range.bytes == 2 * MIB {
            range.bytes = MIB / 2;
        }
    }
    let steps = plan(&model.planner_input, &PlacementConfig::default());
    let [step] = steps.as_slice() else {
        panic!("{steps:?}")
    };
    assert_eq!(
        (step.change.range, step.why),
        (begun.change.range, begun.why)
    );
}

/// The merged range keeps the better locality diversity of the two.
#[test]
fn the_range_with_less_locality_diversity_moves() {
    let shapes = [(vec![1, 3, 5], MIB, 10), (vec![1, 2, 4], 9 * MIB, 10)];
    let mut model = Model::small(6, &shapes);
    for n in 1..=6_u64 {
        let zone = n.div_ceil(2).to_string();
        model.node(n).0.row.locality = vec![("zone".into(), zone)];
    }
    model.settle();
    assert_eq!(model.nodes_of_all(), [[1, 3, 5]]);
}

/// A leader preference does not prevent colocation, and still holds afterwards.
#[test]
fn ranges_with_a_leader_preference_are_colocated_and_merged() {
    let shapes = [(vec![1, 2, 3], MIB, 10), (vec![4, 5, 6], 2 * MIB, 10)];
    let mut model = Model::small(6, &shapes);
    for n in [1, 4] {
        model.node(n).0.row.locality = vec![("zone".into(), "a".into())];
    }
    let span = keys::table_span(100);
    let middle = [span.start.as_ref(), b"middle"].concat();
    model.planner_input.ranges[1].descriptor.span.start = span.start;
    model.planner_input.ranges[1].descriptor.span.end = middle.clone().into();
    model.planner_input.ranges[2].descriptor.span.start = middle.into();
    model.planner_input.ranges[2].descriptor.span.end = span.end;
    let rule = Rule {
        leaders: Some("zone=a".parse().unwrap()),
        ..Rule::default()
    };
    model.planner_input.rules = Rules::from_iter([(100, rule)]);
    model.settle();
    assert_eq!(model.nodes_of_all(), [[4, 5, 6]]);
    assert_eq!(model.planner_input.ranges[1].leader.node_store.node.0, 4);
}

/// Here each learner that rebalancing adds is on a node of a neighbour, so colocation completes the move, and
/// removes another replica than rebalancing intends. The counts stay uneven until the ranges merge.
#[test]
fn rebalancing_does_not_starve_merges() {
    let shapes = [
        (vec![2, 4, 1], 9, 0),
        (vec![2, 3, 1], 55, 1),
        (vec![1, 4, 2], 84, 1),
        (vec![2, 4, 1], 10, 2),
        (vec![2, 1, 3], 63, 0),
        (vec![4, 2, 1], 59, 1),
    ];
    let mut model = Model::small(4, &shapes);
    model.settle();
    assert_eq!(model.nodes_of_all().len(), 1);
}

fn shape(nodes: u64) -> impl Strategy<Value = Shape> {
    let all: Vec<u64> = (1..=nodes).collect();
    let on = prop::sample::subsequence(all, 3).prop_shuffle();
    let bytes = prop_oneof![3 => 1..MIB, 2 => MIB..20 * MIB, 1 => 20 * MIB..60 * MIB];
    let requests = prop_oneof![6 => 0..100_u64, 1 => 500..6_000_u64];
    (on, bytes, requests)
}

/// A node count, and ranges on those nodes.
fn shapes() -> impl Strategy<Value = (u64, Vec<Shape>)> {
    (4..8_u64).prop_flat_map(|nodes| (Just(nodes), prop::collection::vec(shape(nodes), 6..40)))
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 100, ..ProptestConfig::with_cases(60) })]

    /// From any placement, small neighbours are merged and the planner converges to even counts.
    #[test]
    fn all_mergeable_neighbours_are_merged(
        (nodes, shapes) in shapes(),
        manual_splits in prop::collection::vec(any::<prop::sample::Index>(), 0..4),
        zones in 1..4_u64,
    ) {
        let mut model = Model::small(nodes, &shapes);
        for n in 1..=nodes {
            let zone = (n % zones).to_string();
            model.node(n).0.row.locality = vec![("zone".into(), zone)];
        }
        for pinned_split in manual_splits {
            let range = pinned_split.get(&model.planner_input.ranges);
            let start = range.descriptor.span.start.clone();
            model.planner_input.manual_splits.insert(start);
        }
        let steps = model.settle();
        prop_assert!(steps <= 30 * shapes.len() + 50, "{steps} steps for {}", shapes.len());
        prop_assert_eq!(model.mergeable_pairs(), 0);
        if zones == 1 {
            model.assert_even();
        }
    }
}
