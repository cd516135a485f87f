//! Tests of placement rules: parsing, encoding, and their effect on the planner.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::tests::Model;
use crate::cluster::{
    ChangeKind, Constraint, OperatorAction, Overview, ParseConstraintError, RangeReport, Rule,
    Rules, View, decode_row,
};
use crate::keys::{self, Span};
use crate::placement::{PlacementConfig, objection, plan, stuck, unmet};

/// The table that has a rule.
const TABLE: u32 = 100;
/// A second table with a rule.
const OTHER: u32 = 200;

fn constraint(text: &str) -> Option<Constraint> {
    Some(text.parse().unwrap())
}

fn constrained_rule(replicas: Option<u8>, locality: &str) -> Rule {
    Rule {
        replicas,
        constraint: constraint(locality),
        ..Rule::default()
    }
}

impl Model {
    /// A converged cluster with nodes in these regions and zones, and one range for all user keys.
    fn with_localities(localities: &[(&str, &str)]) -> Self {
        let mut model = Self::new(localities.len() as u64, 2);
        for (n, (region, zone)) in (1..).zip(localities) {
            let pair = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
            model.node(n).0.row.locality = [("region", *region), ("zone", *zone)].map(pair).into();
        }
        model.planner_input.ranges[0].descriptor.span = keys::system_span();
        model.planner_input.ranges[1].descriptor.span = keys::user_span();
        model.settle();
        model
    }

    fn set_rules(&mut self, rules: impl IntoIterator<Item = (u32, Rule)>) {
        self.planner_input.rules = rules.into_iter().collect();
    }

    /// The one range of a table.
    fn range(&self, table: u32) -> &RangeReport {
        let span = keys::table_span(table);
        let mut ranges = self.planner_input.ranges.iter();
        let range = ranges.find(|range| range.descriptor.span == span);
        range.unwrap_or_else(|| panic!("{:#?}", self.planner_input.ranges))
    }

    /// The nodes that hold the table's replicas, and the one that leads.
    fn nodes(&self, table: u32) -> (Vec<u64>, u64) {
        let range = self.range(table);
        let voters = range.membership.voters();
        assert_eq!(voters.len(), range.membership.members.len(), "learners");
        let members = range.membership.members.values();
        let nodes: BTreeSet<u64> = members.map(|node_store| node_store.node.0).collect();
        (nodes.into_iter().collect(), range.leader.node_store.node.0)
    }

    fn unmet(&self, table: u32, rule: &Rule) -> Option<String> {
        let overview = Overview {
            view: View {
                nodes: self
                    .planner_input
                    .nodes
                    .iter()
                    .map(|(n, _)| n.clone())
                    .collect(),
                ..View::default()
            },
            ranges: self.planner_input.ranges.clone(),
            stuck: Vec::new(),
            moves: Vec::new(),
        };
        unmet(rule, &keys::table_span(table), &overview)
    }

    /// The first planned change.
    fn next(&self) -> Option<ChangeKind> {
        let steps = plan(&self.planner_input, &PlacementConfig::default());
        steps.into_iter().next().map(|step| step.change.what)
    }
}

/// The region and zone of nodes 1 to 6.
const SIX_NODES: &[(&str, &str)] = &[
    ("us", "a"),
    ("us", "b"),
    ("us", "c"),
    ("eu", "a"),
    ("eu", "b"),
    ("eu", "c"),
];

#[test]
fn constraints_round_trip_as_text_and_malformed_ones_are_refused() {
    for text in ["region=eu", "region=eu,zone=a", "rack=7,region=us east"] {
        assert_eq!(constraint(text).unwrap().to_string(), text);
    }
    assert_eq!(constraint(" a = b , c=d"), constraint("a=b,c=d"));
    for text in ["", "eu", "=eu", "region=", "region=eu,", "a=b=c"] {
        let refused = text.parse::<Constraint>();
        assert!(
            matches!(refused, Err(ParseConstraintError::Form(_))),
            "{text}"
        );
    }
    let refused = "zone=a,zone=b".parse::<Constraint>();
    assert_eq!(refused, Err(ParseConstraintError::Twice("zone".to_owned())));
}

#[test]
fn a_rule_round_trips_and_its_key_is_in_the_system_span() {
    let rule = Rule {
        leaders: constraint("zone=a"),
        ..constrained_rule(Some(5), "region=eu")
    };
    assert_eq!(decode_row::<Rule>(&rule.encode().unwrap()).unwrap(), rule);
    assert!(decode_row::<Rule>(b"\x07").is_err());
    let key = keys::placement_rule_key(TABLE);
    assert!(keys::placement_rule_span().contains(&key));
    assert!(keys::system_span().contains(&key));
}

#[test]
fn adjacent_equal_rules_have_no_boundary() {
    let eu = constrained_rule(None, "region=eu");
    let us = constrained_rule(None, "region=us");
    let rules: Rules = [(7, us.clone()), (5, eu.clone()), (6, eu.clone())]
        .into_iter()
        .collect();
    let key = |table: u32| keys::table_span(table).start;
    assert!(rules.is_boundary(&key(5)) && rules.is_boundary(&key(7)) && rules.is_boundary(&key(8)));
    assert!(!rules.is_boundary(&key(6)) && !rules.is_boundary(&key(9)));
    let span = |from, to| Span {
        start: key(from),
        end: key(to),
    };
    assert_eq!(rules.of(&span(5, 7)), Some(&eu));
    assert_eq!(rules.of(&span(7, 8)), Some(&us));
    assert_eq!(rules.of(&span(6, 8)), None, "two rules");
    assert_eq!(rules.of(&span(4, 6)), None, "not for all of it");
    assert_eq!(rules.boundary_within(&span(4, 9)), Some(&key(5)));
    assert_eq!(rules.boundary_within(&span(6, 9)), Some(&key(7)));
    assert_eq!(rules.boundary_within(&span(5, 7)), None);
}

#[test]
fn a_table_moves_to_its_region_with_its_leader() {
    let mut model = Model::with_localities(SIX_NODES);
    let rule = constrained_rule(None, "region=eu");
    model.set_rules([(TABLE, rule.clone())]);
    assert!(model.unmet(TABLE, &rule).is_some());
    model.settle();
    let (nodes, leader) = model.nodes(TABLE);
    assert_eq!(nodes, [4, 5, 6]);
    assert!(nodes.contains(&leader));
    assert_eq!(model.unmet(TABLE, &rule), None);
    // It also moves to the other region, which replaces every voter.
    let rule = constrained_rule(None, "region=us");
    model.set_rules([(TABLE, rule.clone())]);
    model.settle();
    assert_eq!(model.nodes(TABLE).0, [1, 2, 3]);
    assert_eq!(model.unmet(TABLE, &rule), None);
}

#[test]
fn tables_have_their_own_numbers_of_replicas() {
    let mut model = Model::with_localities(SIX_NODES);
    let rule_with = |replicas| Rule {
        replicas: Some(replicas),
        ..Rule::default()
    };
    model.set_rules([(TABLE, rule_with(1)), (OTHER, rule_with(5))]);
    model.settle();
    assert_eq!(model.nodes(TABLE).0.len(), 1);
    assert_eq!(model.nodes(OTHER).0.len(), 5);
    let three = model.planner_input.ranges.iter();
    let three = three.filter(|range| range.membership.voters().len() == 3);
    assert_eq!(three.count(), 1, "only the range between them");
    // A single replica follows its constraint.
    let rule = constrained_rule(Some(1), "region=eu,zone=b");
    model.set_rules([(TABLE, rule.clone()), (OTHER, rule_with(3))]);
    model.settle();
    assert_eq!(model.nodes(TABLE), (vec![5], 5));
    assert_eq!(model.nodes(OTHER).0.len(), 3);
    let rule = constrained_rule(Some(1), "region=us,zone=c");
    model.set_rules([(TABLE, rule.clone())]);
    model.settle();
    assert_eq!(model.nodes(TABLE), (vec![3], 3));
    model.set_rules([(TABLE, rule_with(3))]);
    model.settle();
    assert_eq!(model.nodes(TABLE).0.len(), 3);
}

#[test]
fn replicas_violate_a_constraint_until_eligible_nodes_join() {
    let mut model = Model::with_localities(&SIX_NODES[..3]);
    let rule = constrained_rule(None, "region=eu");
    model.set_rules([(TABLE, rule.clone())]);
    model.settle();
    assert_eq!(model.nodes(TABLE).0, [1, 2, 3]);
    let why = model.unmet(TABLE, &rule).unwrap();
    assert!(
        why.contains("has a replica on n1, which is not region=eu; there are"),
        "{why}"
    );
    let range = model.range(TABLE).descriptor.range;
    let mut stuck = stuck(&model.planner_input, &PlacementConfig::default()).into_iter();
    let (_, why) = stuck.find(|(id, _)| *id == range).unwrap();
    assert!(why.contains("no other node of region=eu can"), "{why}");
    // The first of three eligible nodes joins.
    let mut more = Model::with_localities(SIX_NODES)
        .planner_input
        .nodes
        .split_off(3)
        .into_iter();
    model.planner_input.nodes.extend(more.next());
    model.settle();
    let (nodes, leader) = model.nodes(TABLE);
    assert_eq!((nodes.len(), leader), (3, 4), "{nodes:?}");
    assert!(nodes.contains(&4));
    model.planner_input.nodes.extend(more);
    model.settle();
    assert_eq!(model.nodes(TABLE).0, [4, 5, 6]);
    assert_eq!(model.unmet(TABLE, &rule), None);
}

#[test]
fn leaders_follow_the_leader_preference() {
    let mut model = Model::with_localities(SIX_NODES);
    for (region, zone, leader) in [("eu", "b", 5), ("eu", "c", 6), ("us", "a", 1)] {
        let rule = Rule {
            replicas: Some(1 + u8::from(zone != "c") * 2),
            constraint: constraint(&format!("region={region}")),
            leaders: constraint(&format!("region={region},zone={zone}")),
            ..Rule::default()
        };
        model.set_rules([(TABLE, rule.clone())]);
        model.settle();
        assert_eq!(model.nodes(TABLE).1, leader);
        assert_eq!(model.unmet(TABLE, &rule), None);
    }
    // A preference without a constraint brings one replica there.
    let rule = Rule {
        leaders: constraint("region=eu"),
        ..Rule::default()
    };
    model.set_rules([(TABLE, rule.clone())]);
    model.settle();
    let (nodes, leader) = model.nodes(TABLE);
    assert!(nodes.len() == 3 && leader > 3, "{nodes:?} {leader}");
    // Leadership moves away while that node drains, and ends up in the preferred region.
    let (status, _) = model.node(leader);
    status.stopping = true;
    model.settle();
    let other = model.nodes(TABLE).1;
    assert!(other != leader);
    model.node(leader).0.stopping = false;
    model.settle();
    assert!(model.nodes(TABLE).1 > 3);
}

/// Rebalancing converges under any rules, and does not violate them.
#[test]
fn rebalancing_converges_without_violating_rules() {
    let mut model = Model::with_localities(SIX_NODES);
    let tables: BTreeMap<u32, Rule> = (0..40)
        .map(|n| {
            let region = ["eu", "us"][n as usize % 2];
            let zone = ["a", "b", "c"][n as usize / 2 % 3];
            let rule = Rule {
                replicas: [None, Some(1), Some(3), Some(5)][n as usize % 4],
                constraint: (n % 3 > 0).then(|| constraint(&format!("region={region}")).unwrap()),
                leaders: (n % 5 > 0).then(|| constraint(&format!("zone={zone}")).unwrap()),
                ..Rule::default()
            };
            (1_000 + n * 2, rule)
        })
        .collect();
    model.set_rules(tables.clone());
    model.settle();
    for (table, rule) in &tables {
        // Three nodes of a region cannot hold five replicas.
        if rule.replicas != Some(5) || rule.constraint.is_none() {
            assert_eq!(model.unmet(*table, rule), None, "{rule:?}");
        }
    }
    model.node(5).0.row.state = crate::cluster::NodeState::Leaving;
    model.settle();
    // Constrained ranges have no other node in their region, and stay.
    for (table, _) in tables.iter().filter(|(_, rule)| rule.constraint.is_none()) {
        assert!(!model.nodes(*table).0.contains(&5));
    }
    model.set_rules([]);
    model.settle();
    assert!(
        model.voter_counts() == BTreeSet::from([3, 5]),
        "range 1 has five"
    );
}

#[test]
fn the_only_preferred_leader_passes_to_its_replacement() {
    let mut model = Model::with_localities(&[("eu", "a"), ("eu", "b"), ("eu", "c"), ("eu", "a")]);
    let rule = Rule {
        leaders: constraint("zone=a"),
        ..Rule::default()
    };
    model.set_rules([(TABLE, rule)]);
    model.settle();
    let (range, old) = (model.range(TABLE), model.nodes(TABLE).1);
    let new = 5 - old;
    let change = crate::cluster::RangeChange {
        range: range.descriptor.range,
        membership: range.membership.position,
        what: ChangeKind::Add(pontoon_raft::NodeId(new)),
    };
    let (node, why) = (range.leader.node_store.node, "a test");
    model.carry_out(super::Step { node, change, why });
    model.settle();
    let (nodes, leader) = model.nodes(TABLE);
    assert!(
        nodes.len() == 3 && [old, new].contains(&leader),
        "{nodes:?}, {leader}"
    );
}

#[test]
fn ranges_split_at_rule_boundaries_and_merge_once_the_rule_is_removed() {
    let mut model = Model::with_localities(&SIX_NODES[..1]);
    let rule = Rule {
        replicas: Some(3),
        ..Rule::default()
    };
    model.set_rules([(TABLE, rule.clone())]);
    assert_eq!(model.next(), None, "one node has nothing to part for");
    let mut model = Model::with_localities(&SIX_NODES[..3]);
    model.set_rules([(TABLE, rule)]);
    let span = keys::table_span(TABLE);
    assert_eq!(model.next(), Some(ChangeKind::Split(span.start.clone())));
    model.settle();
    let starts: Vec<&Bytes> = model
        .planner_input
        .ranges
        .iter()
        .map(|range| &range.descriptor.span.start)
        .collect();
    assert_eq!(starts.len(), 4, "{starts:?}");
    assert!(starts.contains(&&span.start) && starts.contains(&&span.end));
    for range in &model.planner_input.ranges {
        let age = PlacementConfig::default().merge_after;
        model
            .planner_input
            .bounds_age
            .insert(range.descriptor.range, age);
    }
    assert_eq!(model.next(), None, "they stay apart");
    model.set_rules([]);
    assert!(matches!(model.next(), Some(ChangeKind::Merge(_))));
}

#[test]
fn an_operator_cannot_merge_ranges_of_different_retention() {
    let mut model = Model::with_localities(&[("eu", "a"), ("eu", "b"), ("eu", "c")]);
    let rule = Rule {
        retention_ms: Some(600_000),
        ..Rule::default()
    };
    model.set_rules([(TABLE, rule)]);
    model.settle();
    let (ranges, start) = (&model.planner_input.ranges, keys::table_span(TABLE).start);
    let left = ranges
        .iter()
        .find(|report| report.descriptor.span.end == start);
    let right = ranges
        .iter()
        .find(|report| report.descriptor.span.start == start);
    let merge = OperatorAction::Merge(right.unwrap().descriptor.range);
    let why = objection(
        &model.planner_input,
        &PlacementConfig::default(),
        left.unwrap(),
        &merge,
    );
    assert!(why.unwrap().contains("differ in retention"));
}

/// The number of voters of each range, in key order.
fn voter_counts(model: &Model) -> Vec<usize> {
    let mut ranges = Vec::from_iter(&model.planner_input.ranges);
    ranges.sort_by_key(|range| &range.descriptor.span.start);
    Vec::from_iter(ranges.iter().map(|range| range.membership.voters().len()))
}

fn counted(replicas: u8) -> Rule {
    Rule {
        replicas: Some(replicas),
        ..Rule::default()
    }
}

#[test]
fn the_catalog_and_the_system_range_have_as_many_replicas_as_any_table() {
    let mut model = Model::with_localities(&[("eu", "a"); 7]);
    assert_eq!(voter_counts(&model), [5, 3]);
    // The ranges: system, catalog, first table, the keys between, second table, later keys.
    for (replicas, counts) in [
        (5, [5, 5, 5, 3, 1, 5]),
        (7, [7, 7, 7, 3, 1, 7]),
        (1, [5, 3, 1, 3, 1, 3]),
    ] {
        model.set_rules([(TABLE, counted(replicas)), (OTHER, counted(1))]);
        model.settle();
        assert_eq!(voter_counts(&model), counts);
    }
}

#[test]
fn the_default_of_the_cluster_applies_to_tables_without_a_count() {
    let mut model = Model::with_localities(SIX_NODES);
    model.set_rules([(Rule::OF_CLUSTER, counted(5))]);
    model.settle();
    assert_eq!(voter_counts(&model), [5, 5]);
    for (replicas, counts) in [(5, [5, 5, 3, 5, 3, 5]), (1, [5, 3, 3, 1, 3, 3])] {
        let default = (Rule::OF_CLUSTER, counted(replicas));
        model.set_rules([default, (TABLE, counted(3)), (OTHER, counted(3))]);
        model.settle();
        assert_eq!(voter_counts(&model), counts);
    }
}

#[test]
fn the_default_of_a_database_splits_ranges_only_if_it_is_lower() {
    let (higher, lower) = (Rule::inherited(5), Rule::inherited(1));
    assert_eq!(Rule::decode(&higher.encode().unwrap()).unwrap(), higher);
    let mut model = Model::with_localities(SIX_NODES);
    model.set_rules([(OTHER, higher.clone())]);
    model.settle();
    assert_eq!(voter_counts(&model), [5, 5]);
    let between = (150, higher.clone());
    model.set_rules([(TABLE, lower.clone()), between, (OTHER, lower)]);
    model.settle();
    assert_eq!(voter_counts(&model), [5, 5, 1, 5, 1, 5]);
    model.set_rules([(TABLE, higher)]);
    model.settle();
    assert_eq!(voter_counts(&model), [5, 5, 5, 3, 3, 5]);
    // Only neighbours with equal counts merge.
    for range in &mut model.planner_input.ranges {
        range.bytes = 1_000;
    }
    let ranges = model.planner_input.ranges.iter();
    let age = PlacementConfig::default().merge_after;
    model.planner_input.bounds_age = ranges.map(|range| (range.descriptor.range, age)).collect();
    model.settle();
    assert_eq!(voter_counts(&model), [5, 5, 3, 5]);
}
