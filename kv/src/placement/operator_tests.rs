//! Tests of admin requests, on the cluster model of [`super::tests`].

use std::time::Duration;

use pontoon_raft::{NodeId, ReplicaId};

use crate::cluster::{ChangeKind, NodeState, OperatorAction, RangeReport};
use crate::placement::tests::Model;
use crate::placement::{PlacementConfig, is_fulfilled, objection, plan};

/// The reason to reject the request; empty if it is valid.
fn objection_to(model: &Model, range: &RangeReport, what: OperatorAction) -> String {
    let placement_config = PlacementConfig::default();
    objection(&model.planner_input, &placement_config, range, &what).unwrap_or_default()
}

fn holds(range: &RangeReport, node: u64) -> bool {
    let mut stores = range.membership.members.values();
    stores.any(|node_store| node_store.node == NodeId(node))
}

/// The index of a user range with a replica on `from` and none on `to`.
fn range_on(model: &Model, from: u64, to: u64) -> usize {
    let mut ranges = model.planner_input.ranges.iter().skip(1);
    let found = ranges.position(|range| holds(range, from) && !holds(range, to));
    found.unwrap() + 1
}

#[test]
fn a_requested_move_completes_and_a_pin_prevents_rebalancing() {
    for moves_leader in [false, true] {
        let mut model = Model::new(4, 8);
        model.settle();
        // Move from the node with the fewest replicas to the one with the most, to trigger rebalancing.
        let counts = model.counts();
        let by_count = |(_, (replicas, _)): &(&u64, &(usize, usize))| *replicas;
        let (from, _) = counts.iter().min_by_key(by_count).unwrap();
        let (to, _) = counts.iter().max_by_key(by_count).unwrap();
        assert_ne!(from, to);
        let at = range_on(&model, *from, *to);
        let range = &mut model.planner_input.ranges[at];
        let source_leads = range.leader.node_store.node == NodeId(*from);
        if source_leads != moves_leader {
            let mut members = range.membership.members.iter();
            let other =
                members.find(|(_, node_store)| (node_store.node == NodeId(*from)) == moves_leader);
            let (replica, node_store) = other.unwrap();
            (range.leader.replica, range.leader.node_store) = (*replica, *node_store);
        }
        let (from, to) = (NodeId(*from), NodeId(*to));
        let range = &model.planner_input.ranges[at];
        assert_eq!(
            objection_to(&model, range, OperatorAction::Move { from, to }),
            ""
        );
        let number = range.descriptor.range;
        model
            .planner_input
            .requested_moves
            .insert(number, (from, to));
        model.settle();
        assert!(is_fulfilled(&model.planner_input.ranges[at], (from, to)));
        model.planner_input.requested_moves.clear();
        model.planner_input.pinned_ranges.insert(number);
        model.settle();
        let range = &model.planner_input.ranges[at];
        assert!(is_fulfilled(range, (from, to)), "{range:?}");
        assert_eq!(range.membership.voters().len(), 3);
        // Moves of other ranges have evened out the replica counts.
        let replicas: Vec<_> = model.counts().values().map(|(n, _)| *n).collect();
        let (least, most) = (replicas.iter().min(), replicas.iter().max());
        assert!(most.unwrap() - least.unwrap() <= 2, "{replicas:?}");
        // A replica on a dead node is replaced even if its range is pinned.
        model.node(to.0).1 = Duration::from_secs(600);
        model.node(to.0).0.alive = false;
        model.settle();
        assert!(!holds(&model.planner_input.ranges[at], to.0));
    }
}

#[test]
fn a_request_that_would_be_undone_is_refused() {
    let mut model = Model::new(5, 9);
    model.node(5).0.row.roles.data = false;
    model.settle();
    let at = range_on(&model, 1, 4);
    let range = model.planner_input.ranges[at].clone();
    let moved = |from: u64, to: u64| OperatorAction::Move {
        from: NodeId(from),
        to: NodeId(to),
    };
    let why = objection_to(&model, &range, moved(4, 1));
    assert!(why.starts_with("n4 has no voting replica"), "{why}");
    let other = (2..=3).find(|node| holds(&range, *node)).unwrap();
    let why = objection_to(&model, &range, moved(1, other));
    assert!(why.contains("already"), "{why}");
    let why = objection_to(&model, &range, moved(1, 5));
    assert!(why.contains("data role"), "{why}");
    let why = objection_to(&model, &range, moved(1, 9));
    assert!(why.contains("no such node"), "{why}");
    let why = objection_to(
        &model,
        &range,
        OperatorAction::Lead(range.leader.node_store.node),
    );
    assert!(why.contains("leads range"), "{why}");
    let why = objection_to(&model, &range, OperatorAction::Lead(NodeId(4)));
    assert!(why.contains("voters are on n1, "), "{why}");
    model.node(4).0.row.state = NodeState::Leaving;
    let why = objection_to(&model, &range, moved(1, 4));
    assert!(why.contains("it is leaving the cluster"), "{why}");
    model.node(4).0.row.state = NodeState::Active;
    // The range needs repair first.
    model.node(other).0.row.state = NodeState::Leaving;
    let why = objection_to(&model, &range, moved(1, 4));
    assert!(why.contains("needs another change first: "), "{why}");
    model.node(other).0.row.state = NodeState::Active;
    let single = Model::new(2, 3);
    let range = &single.planner_input.ranges[1];
    let why = objection_to(&single, range, moved(1, 2));
    assert!(why.contains("no other replica"), "{why}");
}

#[test]
fn a_merge_needs_neighbours_on_the_same_nodes_and_no_manual_split() {
    let mut model = Model::new(3, 4);
    model.settle();
    let why = |model: &Model, left: usize, right| {
        objection_to(
            model,
            &model.planner_input.ranges[left],
            OperatorAction::Merge(right),
        )
    };
    assert_eq!(why(&model, 1, 3), "");
    assert!(why(&model, 1, 4).contains("does not begin where range 2 ends"));
    assert!(why(&model, 0, 2).contains("range 1 cannot be merged"));
    let start = model.planner_input.ranges[2].descriptor.span.start.clone();
    model.planner_input.manual_splits.insert(start);
    assert!(why(&model, 1, 3).contains("UNSPLIT"));
    model.planner_input.manual_splits.clear();
    model.planner_input.ranges[2].membership.members.clear();
    assert!(why(&model, 1, 3).contains("different nodes"));
}

/// A move that is abandoned midway leaves no learner behind.
#[test]
fn the_learner_of_an_abandoned_move_is_removed() {
    let mut model = Model::new(4, 6);
    model.settle();
    let at = range_on(&model, 1, 4);
    let number = model.planner_input.ranges[at].descriptor.range;
    let (from, to) = (NodeId(1), NodeId(4));
    model
        .planner_input
        .requested_moves
        .insert(number, (from, to));
    let steps = plan(&model.planner_input, &PlacementConfig::default());
    let mut of_range = steps.iter().filter(|step| step.change.range == number);
    let step = of_range.next().unwrap();
    assert_eq!(step.change.what, ChangeKind::Add(to));
    let node_store = model.node(4).0.row.node_store;
    let range = &mut model.planner_input.ranges[at];
    range.membership.members.insert(ReplicaId(99), node_store);
    // While it catches up there is nothing to do.
    range.lags.push((ReplicaId(99), Some(10_000)));
    let steps = plan(&model.planner_input, &PlacementConfig::default());
    assert!(steps.iter().all(|step| step.change.range != number));
    model.node(4).0.alive = false;
    let range = model.planner_input.ranges[at].clone();
    let why = objection_to(&model, &range, OperatorAction::Move { from, to });
    assert!(why.contains("it is unresponsive"), "{why}");
    model.planner_input.requested_moves.clear();
    model.settle();
    assert_eq!(model.planner_input.ranges[at].membership.members.len(), 3);
    assert!(!holds(&model.planner_input.ranges[at], 4));
}
