//! Tests of tenant groups in the planner.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use pontoon_raft::NodeId;

use super::tests::Model;
use crate::cluster::{RangeReport, Rule, TenantGroup};
use crate::keys;
use crate::range::RequestSource;

/// The tables and indexes of the group. Index 2 of table 20 begins with another column.
const INDEXES: [(u32, u32); 4] = [(10, 1), (20, 1), (20, 3), (40, 1)];

fn key((table, index): (u32, u32), tenant: u8) -> Bytes {
    let mut key = keys::table_prefix(table, index);
    if index != 1 {
        keys::encode_not_null(&mut key);
    }
    [key, vec![tenant]].concat().into()
}

fn grouped(indexes: &[u32]) -> Rule {
    let (name, indexes) = ("shop".to_owned(), indexes.to_vec());
    Rule {
        group: Some(TenantGroup { name, indexes }),
        ..Rule::default()
    }
}

impl Model {
    fn with_group(nodes: u64) -> Self {
        let mut model = Self::new(nodes, 2);
        model.planner_input.ranges[0].descriptor.span = keys::system_span();
        model.planner_input.ranges[1].descriptor.span = keys::user_span();
        let rules = [(10, &[1][..]), (20, &[3, 1]), (40, &[1])];
        let rules = rules.map(|(table, indexes)| (table, grouped(indexes)));
        model.planner_input.rules = rules.into_iter().collect();
        model.settle();
        model
    }

    fn holder(&mut self, key: &Bytes) -> &mut RangeReport {
        let mut ranges = self.planner_input.ranges.iter_mut();
        (ranges.find(|range| range.descriptor.span.contains(key))).unwrap()
    }

    fn split_at(&mut self, key: Bytes) {
        let range = self.holder(&key).descriptor.range;
        self.split(range, key);
    }

    /// The tenants at which ranges of an index begin.
    fn cuts(&mut self, index: (u32, u32)) -> Vec<u8> {
        let begins = |tenant: &u8| {
            let key = key(index, *tenant);
            self.holder(&key).descriptor.span.start == key
        };
        (0..100).filter(begins).collect()
    }

    /// The one leader of a tenant's keys.
    fn tenant_leader(&mut self, tenant: u8) -> u64 {
        let leaders = INDEXES.map(|index| self.holder(&key(index, tenant)).leader.node_store.node);
        assert!(leaders.iter().all(|own| *own == leaders[0]), "{leaders:?}");
        leaders[0].0
    }

    /// Lets all merges happen.
    fn settle_for_long(&mut self) {
        for _ in 0..3 {
            let ranges = self.planner_input.ranges.iter_mut();
            let ages = ranges.map(|range| {
                range.bytes = range.bytes.max(1);
                (range.descriptor.range, Duration::from_hours(1))
            });
            self.planner_input.bounds_age = ages.collect();
            self.settle();
        }
    }
}

#[test]
fn a_rule_keeps_its_group_in_the_store() {
    for (retention_ms, is_inherited) in [(None, false), (None, true), (Some(1 << 62), false)] {
        let rule = Rule {
            replicas: Some(5),
            retention_ms,
            is_inherited,
            ..grouped(&[1, 7])
        };
        assert_eq!(Rule::decode(&rule.encode().unwrap()).unwrap(), rule);
    }
}

#[test]
fn a_group_within_one_range_stays_there() {
    assert_eq!(Model::with_group(6).planner_input.ranges.len(), 2);
}

#[test]
fn pinned_bounds_divide_all_indexes_and_the_pieces_spread() {
    let mut model = Model::with_group(6);
    for tenant in [10, 20, 30, 40, 50] {
        model.split_at(key((20, 1), tenant));
        (model.planner_input.manual_splits).insert(key((20, 1), tenant));
    }
    model.settle_for_long();
    for index in INDEXES {
        assert_eq!(model.cuts(index), [10, 20, 30, 40, 50], "{index:?}");
    }
    assert_eq!(model.cuts((20, 2)), [0; 0]);
    let leaders = [5, 15, 25, 35, 45, 55].map(|tenant| model.tenant_leader(tenant));
    assert!(BTreeSet::from(leaders).len() >= 5, "{leaders:?}");

    model.planner_input.manual_splits.clear();
    model.settle_for_long();
    for index in INDEXES {
        assert_eq!(model.cuts(index), [0; 0], "{index:?}");
    }
    model.tenant_leader(5);
}

#[test]
fn only_a_heavy_piece_takes_the_bound_of_another_index() {
    let heavy: [fn(&mut RangeReport); 2] =
        [|range| range.cost = 12_000, |range| range.bytes = 3 << 30];
    for make_heavy in heavy {
        let mut model = Model::with_group(3);
        model.split_at(key((40, 1), 50));
        model.settle();
        assert_eq!(model.cuts((10, 1)), [0; 0]);
        assert_eq!(model.tenant_leader(0), model.tenant_leader(50));
        make_heavy(model.holder(&key((40, 1), 50)));
        model.settle_for_long();
        for index in INDEXES {
            assert_eq!(model.cuts(index), [50], "{index:?}");
        }
    }
}

#[test]
fn a_piece_follows_the_clients_of_any_of_its_tables() {
    let mut model = Model::with_group(6);
    model.split_at(key((10, 1), 50));
    model.settle();
    for node in 1..=6 {
        model.holder(&key((40, 1), 50)).top_source = Some(RequestSource {
            node: NodeId(node),
            requests: 5_000,
            total_requests: 5_000,
        });
        model.settle();
        assert_eq!(model.tenant_leader(50), node);
    }
}

#[test]
fn placement_ends_for_any_number_of_nodes_and_pieces() {
    for (nodes, pieces) in (3..8).flat_map(|nodes| (1..8).map(move |pieces| (nodes, pieces))) {
        let mut model = Model::with_group(nodes);
        for tenant in 1..pieces {
            model.split_at(key((10, 1), tenant));
        }
        for requests in [0, 1_500] {
            let ranges = model.planner_input.ranges.iter_mut();
            ranges.skip(1).for_each(|range| range.requests = requests);
            model.settle();
            (0..pieces).for_each(|tenant| _ = model.tenant_leader(tenant));
        }
    }
}

#[test]
fn a_bound_between_the_clients_of_two_nodes_divides_the_group_and_stays() {
    let mut model = Model::with_group(3);
    model.split_at(key((40, 1), 50));
    model.settle();
    for (tenant, node) in [(0, 2), (50, 3)] {
        model.holder(&key((40, 1), tenant)).top_source = Some(RequestSource {
            node: NodeId(node),
            requests: 5_000,
            total_requests: 5_000,
        });
    }
    model.settle_for_long();
    assert_eq!([0, 50].map(|tenant| model.tenant_leader(tenant)), [2, 3]);
}
