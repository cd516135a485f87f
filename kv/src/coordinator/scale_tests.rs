//! A coordinator with modelled nodes: real heartbeats, encodings and plans, but no Raft and no rows.
//!
//! `PONTOON_NODES` and `PONTOON_RANGES` enlarge the cluster, and the test prints the coordinator's share of a core.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use pontoon_raft::{LogPosition, NodeAndStore, NodeId, Peer, ReplicaId};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rustix::time::{ClockId, clock_gettime};

use super::TermState;
use super::load_history::tests::report;
use super::rounds::{LastPlan, PlanVersion, first_steps};
use crate::cluster::{
    ChangeKind, NodeRow, RangeChange, RangeReport, Receipt, Report, ReportChanges, SentReport,
    Usage,
};
use crate::keys;
use crate::placement::PlacementConfig;

const ROUND: Duration = Duration::from_millis(500);

fn processor_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}

fn node_store(node: u64) -> NodeAndStore {
    NodeAndStore {
        node: NodeId(node),
        ..NodeAndStore::default()
    }
}

fn row(node: u64) -> NodeRow {
    NodeRow {
        node_store: node_store(node),
        rpc: format!("node{node}.example:26257"),
        ..NodeRow::default()
    }
}

struct Model {
    /// The range with the id `n` is at `n - 2`.
    ranges: Vec<RangeReport>,
    /// The live nodes, with what the coordinator has acknowledged.
    nodes: BTreeMap<u64, Option<(Receipt, SentReport)>>,
    coordinator: TermState,
    last_plan: Option<LastPlan>,
    random: SmallRng,
    next_replica: u64,
    now: Duration,
    /// The coordinator's time.
    busy: Duration,
    /// The ranges in all heartbeats.
    sent_ranges: usize,
}

impl Model {
    /// Large, busy ranges with three replicas each, evenly spread. One in four has an anchor.
    fn new(nodes: u64, ranges: u64) -> Self {
        let key = |id: u64| Bytes::from([&[keys::TABLE][..], &id.to_be_bytes()].concat());
        let range = |id: u64| {
            let stride = 1 + id / nodes % (nodes / 2 - 1);
            let member = |n: u64| (ReplicaId(n + 1), node_store(1 + (id + n * stride) % nodes));
            let mut range = report(1, 50);
            (range.descriptor.range, range.bytes, range.top_source) = (id, 400 << 20, None);
            (range.descriptor.span.start, range.descriptor.span.end) = (key(id), key(id + 1));
            range.membership.members = (0..3).map(member).collect();
            range.membership.configs = vec![range.membership.members.keys().copied().collect()];
            range.membership.position = Some(LogPosition { term: 1, index: 1 });
            range.leader = range.membership.peer(ReplicaId(1)).unwrap();
            range.lags = (0..3).map(|n| (member(n).0, Some(0))).collect();
            range.anchor = (id / nodes % 4 == 3).then(|| id - nodes);
            range
        };
        let coordinator = TermState::default();
        coordinator.enter_term(1, Duration::ZERO);
        coordinator.install_rows((1..=nodes).map(row).collect());
        Self {
            ranges: (2..2 + ranges).map(range).collect(),
            nodes: (1..=nodes).map(|node| (node, None)).collect(),
            coordinator,
            last_plan: None,
            random: SmallRng::seed_from_u64(1),
            next_replica: 10,
            now: Duration::ZERO,
            busy: Duration::ZERO,
            sent_ranges: 0,
        }
    }

    fn reports(&self) -> BTreeMap<u64, Report> {
        let empty = |node: &u64| {
            let (replicas, leads) = (Vec::new(), Vec::new());
            (
                *node,
                Report {
                    row: row(*node),
                    usage: Usage::default(),
                    replicas,
                    leads,
                    stopping: false,
                },
            )
        };
        let mut reports = BTreeMap::from_iter(self.nodes.keys().map(empty));
        for range in &self.ranges {
            for (replica, at) in &range.membership.members {
                let Some(report) = reports.get_mut(&at.node.0) else {
                    continue;
                };
                report
                    .replicas
                    .push((range.descriptor.range, *replica, true));
                report
                    .leads
                    .extend((*replica == range.leader.replica).then(|| range.clone()));
            }
        }
        reports
    }

    fn send_heartbeats(&mut self) {
        self.now += ROUND;
        for (node, report) in self.reports() {
            let known = self.nodes.get_mut(&node).unwrap();
            let (changes, sent) = ReportChanges::since(known.take(), report);
            self.sent_ranges += changes.changed.leads.len();
            let encoded = postcard::to_vec(&changes).unwrap();
            let began = processor_time();
            let receipt = self
                .coordinator
                .note_changes(postcard::from_bytes(&encoded).unwrap(), self.now);
            postcard::to_vec(&self.coordinator.view(NodeId(1), Vec::new(), self.now)).unwrap();
            self.busy += processor_time() - began;
            *known = receipt.map(|receipt| (receipt, sent));
        }
    }

    /// The measures of every range drift, and the ranges with the ids `hot` have twenty times the load.
    fn run_round(&mut self, hot: &dyn Fn(u64) -> bool) {
        for range in &mut self.ranges {
            range.requests = self.random.random_range(45..55);
            range.cost = range.requests * if hot(range.descriptor.range) { 20 } else { 1 };
            range.bytes += 1;
        }
        self.send_heartbeats();
        let report_changes = self.coordinator.report_changes();
        let version = PlanVersion {
            term: 1,
            metadata_writes: 0,
            report_changes,
        };
        if self
            .last_plan
            .is_some_and(|last| last.holds(version, self.now))
        {
            return;
        }
        let began = processor_time();
        let mut input = self.coordinator.planner_input(self.now);
        assert!(self.coordinator.orphans(&input, self.now).is_empty());
        assert!(self.coordinator.missing(&input, self.now).is_empty());
        let steps = first_steps(&mut input, &PlacementConfig::default());
        self.last_plan = Some(LastPlan {
            version,
            at: self.now,
            rounds: input.rounds(),
        });
        drop(input);
        self.busy += processor_time() - began;
        steps
            .into_iter()
            .for_each(|step| self.carry_out(step.change));
    }

    fn carry_out(&mut self, change: RangeChange) {
        let range = &mut self.ranges[usize::try_from(change.range).unwrap() - 2];
        let membership = &mut range.membership;
        assert_eq!(
            membership.position, change.membership,
            "the plan is of an old report"
        );
        match change.what {
            ChangeKind::Add(node) => {
                self.next_replica += 1;
                membership
                    .members
                    .insert(ReplicaId(self.next_replica), node_store(node.0));
            }
            ChangeKind::Voters(voters) => {
                membership
                    .members
                    .retain(|replica, _| voters.contains(replica));
                membership.configs = vec![voters];
            }
            ChangeKind::Lead(to) if !self.nodes.contains_key(&membership.members[&to].node.0) => {
                return;
            }
            ChangeKind::Lead(to) => {
                (range.leader, range.term) = (membership.peer(to).unwrap(), range.term + 1)
            }
            other => panic!("{other:?}"),
        }
        membership.position.as_mut().unwrap().index += 1;
        range.lags = membership
            .members
            .keys()
            .map(|replica| (*replica, Some(0)))
            .collect();
    }

    fn kill(&mut self, node: u64) {
        self.nodes.remove(&node);
        for range in self
            .ranges
            .iter_mut()
            .filter(|range| range.leader.node_store.node.0 == node)
        {
            let mut members = range.membership.members.iter();
            let (replica, node_store) = members.find(|(_, at)| at.node.0 != node).unwrap();
            (range.leader, range.term) = (
                Peer {
                    replica: *replica,
                    node_store: *node_store,
                },
                range.term + 1,
            );
        }
    }

    fn are_all_replicated(&self) -> bool {
        self.ranges.iter().all(|range| {
            let mut members = range.membership.members.values();
            range.membership.voters().len() == 3
                && members.all(|at| self.nodes.contains_key(&at.node.0))
        })
    }

    /// Runs rounds until `is_over`, and returns the number of ranges in a heartbeat.
    fn phase(
        &mut self,
        name: &str,
        hot: &dyn Fn(u64) -> bool,
        is_over: &dyn Fn(&Self, u32) -> bool,
    ) -> usize {
        (self.busy, self.sent_ranges) = (Duration::ZERO, 0);
        let mut rounds = 0;
        while !is_over(self, rounds) {
            assert!(rounds < 2_400, "{name} does not end");
            self.run_round(hot);
            rounds += 1;
        }
        let (time, sent) = (
            ROUND * rounds,
            self.sent_ranges / self.nodes.len() / rounds as usize,
        );
        let share = self.busy.div_duration_f64(time);
        println!("{name}: {time:?}, {share:.3} of a core, {sent} ranges in a heartbeat");
        sent
    }

    fn assert_known(&self) {
        assert!(self.coordinator.planner_input(self.now).ranges == self.ranges);
    }
}

#[test]
fn a_coordinator_hears_of_changes_only_and_repairs_a_lost_node() {
    let size = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let (nodes, ranges) = (size("PONTOON_NODES", 8), size("PONTOON_RANGES", 640));
    let mut model = Model::new(nodes, ranges);
    model.phase("the start", &|_| false, &|_, rounds| rounds == 20);
    let sent = model.phase("even load", &|_| false, &|_, rounds| rounds == 40);
    assert!(sent <= 34, "{sent}");
    model.phase("a hot node", &|id| id % nodes == 0, &|_, rounds| {
        rounds == 40
    });
    model.kill(2);
    model.phase("the repair", &|_| false, &|model, _| {
        model.are_all_replicated()
    });
}

#[test]
fn a_large_change_is_reported_at_once_and_a_drift_in_its_turn() {
    let mut model = Model::new(4, 400);
    model.send_heartbeats();
    model.assert_known();
    model.sent_ranges = 0;
    model.send_heartbeats();
    assert_eq!(model.sent_ranges, 0);
    let changes: [fn(&mut RangeReport); 4] = [
        |range| range.cost = 1_000,
        |range| range.lags[1].1 = Some(5_000),
        |range| range.descriptor.generation += 1,
        |range| (range.leader, range.term) = (range.membership.peer(ReplicaId(2)).unwrap(), 2),
    ];
    for change in changes {
        model.ranges.iter_mut().for_each(change);
        model.send_heartbeats();
        model.assert_known();
    }
    // Ranges that drift all the time do not keep the others from their turns.
    model.ranges.iter_mut().for_each(|range| range.bytes = 0);
    for _ in 0..4 {
        model.ranges.iter_mut().for_each(|range| range.bytes += 1);
        model.send_heartbeats();
    }
    let known = model.coordinator.planner_input(model.now).ranges;
    assert!(known.iter().all(|range| range.bytes <= 4));
    model.ranges.truncate(100);
    model.send_heartbeats();
    model.assert_known();
    let nodes = model
        .coordinator
        .view(NodeId(1), Vec::new(), model.now)
        .nodes;
    assert_eq!(nodes.iter().map(|node| node.replicas).sum::<u64>(), 300);
}

#[test]
fn changes_of_a_report_that_the_coordinator_lacks_are_refused() {
    let mut model = Model::new(4, 40);
    let late = model.reports();
    let forget: [&dyn Fn(&Model); 2] = [
        &|model| {
            late.values()
                .for_each(|report| _ = model.coordinator.note(report.clone(), model.now))
        },
        &|model| model.coordinator.enter_term(2, model.now),
    ];
    for forget in forget {
        model.ranges.iter_mut().for_each(|range| range.term += 1);
        model.send_heartbeats();
        forget(&model);
        model.send_heartbeats();
        assert!(model.nodes.values().all(Option::is_none));
        model.send_heartbeats();
        model.assert_known();
    }
}

#[test]
fn a_plan_for_many_ranges_stands_for_several_rounds() {
    let version = |term, report_changes| PlanVersion {
        term,
        metadata_writes: 0,
        report_changes,
    };
    let due_after = |rounds, now| {
        let last = LastPlan {
            version: version(1, 0),
            at: Duration::ZERO,
            rounds,
        };
        (1..)
            .find(|round| !last.holds(now, ROUND * *round))
            .unwrap()
    };
    assert_eq!(
        [due_after(1, version(1, 1)), due_after(1, version(1, 0))],
        [1, 4]
    );
    assert_eq!(
        [due_after(10, version(1, 1)), due_after(10, version(1, 0))],
        [10, 40]
    );
    assert_eq!(due_after(10, version(2, 1)), 1);
}
