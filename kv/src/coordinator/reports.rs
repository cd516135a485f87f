//! [`TermState`]: what the coordinator keeps in memory during one term, built from node heartbeats (reports).
//!
//! It yields the cluster view and the input of the placement planner, tracks range changes in progress, and
//! finds replicas that are orphaned or missing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use pontoon_raft::{LogPosition, NodeId, Peer, ReplicaId};

use crate::cluster::{
    NodeRow, NodeState, NodeStatus, OpenReplica, RangeReport, Receipt, Report, ReportChanges,
    RunningChange, View, find_range,
};
use crate::coordinator::load_history::LoadHistory;
use crate::coordinator::operator::OperatorRequests;
use crate::placement;

/// A longer gap between two failures to change a range starts a new series of failures. It exceeds the 30 s
/// that one attempt to change the voters may take.
const FAILURE_INTERVAL: Duration = Duration::from_secs(45);
/// A leadership transfer or a new replica that no report confirms within this time has failed.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// A leadership transfer that no report confirms yet.
#[derive(Debug)]
struct Transfer {
    to: NodeId,
    /// The term of the old leader.
    term: u64,
    began: Duration,
}

/// A new replica that no report confirms yet.
#[derive(Debug)]
struct Addition {
    to: NodeId,
    /// The position of the membership without it.
    membership: Option<LogPosition>,
    /// When the request to add it was last seen running.
    requested: Duration,
}

/// The node reports and range changes of one Raft term of range 1, whose leader is the coordinator.
#[derive(Debug, Default)]
pub(crate) struct TermState {
    inner: Mutex<ReportState>,
}

#[derive(Debug, Default)]
struct ReportState {
    /// The coordinator's term; state from earlier terms is discarded.
    term: u64,
    /// When this node began coordinating in the term.
    since: Duration,
    /// Counts heartbeats and loads of `rows`; part of the view's revision.
    changes: u64,
    /// Counts the updates that affect planning: changed reports, range changes and lost members.
    report_changes: u64,
    /// The nodes as stored in the system range, which is range 1 and holds the cluster metadata.
    rows: BTreeMap<NodeId, NodeRow>,
    /// Each node's last heartbeat, and when it arrived.
    reports: BTreeMap<NodeId, (Report, Duration)>,
    /// The receipts of those reports.
    receipts: BTreeMap<NodeId, Receipt>,
    /// Changes of a range's membership, leader or bounds in progress, with their start times.
    changing: BTreeMap<u64, (RunningChange, Duration)>,
    /// Leadership transfers, by range.
    transfers: BTreeMap<u64, Transfer>,
    /// New replicas, by range.
    additions: BTreeMap<u64, Addition>,
    /// By range: the times of the first and the last of the consecutive failures to change it.
    failures: BTreeMap<u64, (Duration, Duration)>,
    /// Orphaned replicas, which are not members of their range, and when each was first seen.
    orphans: BTreeMap<ReplicaLocation, Duration>,
    /// Members that are missing from their nodes, and since when.
    missing: BTreeMap<ReplicaLocation, Duration>,
    /// Members (range id, replica id) that their nodes have removed permanently.
    lost: BTreeSet<(u64, ReplicaId)>,
    /// Each range's descriptor generation and when it was first seen, which gives the age of its bounds.
    bounds: BTreeMap<u64, (u64, Duration)>,
    /// The load of each range.
    load: LoadHistory,
    /// Admin requests for ranges.
    operator_requests: OperatorRequests,
}

impl TermState {
    /// Resets the state if `term` has changed.
    pub(super) fn enter_term(&self, term: u64, now: Duration) {
        let mut inner = self.inner.lock();
        if inner.term != term {
            *inner = ReportState {
                term,
                since: now,
                ..ReportState::default()
            };
        }
    }

    /// Records a whole report.
    pub(super) fn note(&self, report: Report, now: Duration) -> Receipt {
        let mut inner = self.inner.lock();
        let node = report.row.node_store.node;
        let known = inner.reports.get(&node);
        let is_unchanged = known.is_some_and(|(known, _)| known.equals_except_usage(&report));
        inner.reports.insert(node, (report, now));
        inner.acknowledge(node, !is_unchanged)
    }

    /// Records a heartbeat; `None` if it continues another report than the one that is known.
    pub(super) fn note_changes(&self, changes: ReportChanges, now: Duration) -> Option<Receipt> {
        let Some(base) = changes.base else {
            return Some(self.note(changes.into_report(), now));
        };
        let mut inner = self.inner.lock();
        let node = changes.changed.row.node_store.node;
        inner
            .receipts
            .get(&node)
            .filter(|receipt| **receipt == base)?;
        let (report, at) = inner.reports.get_mut(&node)?;
        *at = now;
        let is_changed = changes.apply_to(report);
        Some(inner.acknowledge(node, is_changed))
    }

    /// Whether the node rows have been loaded in this term.
    pub(super) fn knows_nodes(&self) -> bool {
        !self.inner.lock().rows.is_empty()
    }

    /// Whether a node has sent a heartbeat in this term.
    pub(super) fn has_report_of(&self, node: NodeId) -> bool {
        self.inner.lock().reports.contains_key(&node)
    }

    /// The time since a node's last heartbeat or, without one, since this term's state was created.
    pub(super) fn time_since_report(&self, node: NodeId, now: Duration) -> Duration {
        let inner = self.inner.lock();
        let report = inner.reports.get(&node);
        now.saturating_sub(report.map_or(inner.since, |(_, at)| *at))
    }

    /// A counter that increases when planner input changes: node reports, range changes or lost
    /// members. Elapsed time and disk usage do not affect it.
    pub(super) fn report_changes(&self) -> u64 {
        self.inner.lock().report_changes
    }

    /// Installs the node rows of the system range. Returns the rows that need rewriting, because their
    /// nodes' last heartbeats report other values, with those values.
    pub(super) fn install_rows(&self, rows: Vec<NodeRow>) -> Vec<NodeRow> {
        let mut inner = self.inner.lock();
        inner.rows = rows
            .into_iter()
            .map(|row| (row.node_store.node, row))
            .collect();
        inner.changes += 1;
        let differs = |(node, row): (&NodeId, &NodeRow)| {
            let (report, _) = inner.reports.get(node)?;
            let reported = NodeRow {
                state: row.state,
                ..report.row.clone()
            };
            (reported != *row && row.state != NodeState::Gone).then_some(reported)
        };
        inner.rows.iter().filter_map(differs).collect()
    }

    /// Builds the cluster view; `system` lists the members of the system range.
    pub(super) fn view(&self, me: NodeId, system: Vec<Peer>, now: Duration) -> View {
        let inner = self.inner.lock();
        let statuses = inner.statuses(now).into_iter().map(|(status, _)| status);
        // Include decommissioned nodes, so that every node can reject them.
        let gone = inner.rows.values();
        let gone = gone.filter(|row| row.state == NodeState::Gone);
        let gone = gone.map(|row| NodeStatus {
            row: row.clone(),
            alive: false,
            stopping: false,
            usage: Default::default(),
            replicas: 0,
            leads: 0,
        });
        let mut nodes: Vec<_> = statuses.chain(gone).collect();
        nodes.sort_by_key(|status| status.row.node_store.node);
        View {
            coordinator: me,
            revision: (inner.term, inner.changes),
            nodes,
            system,
            system_position: None,
        }
    }

    /// Builds the planner's input, with the ranges in the order of their ids.
    pub(super) fn planner_input(&self, now: Duration) -> placement::PlannerInput {
        let mut inner = self.inner.lock();
        inner
            .changing
            .retain(|_, (_, began)| now.saturating_sub(*began) < CHANGE_TIMEOUT);
        let recent = inner.reports.values();
        let recent = recent.filter(|(_, at)| now.saturating_sub(*at) <= HEARTBEAT_TIMEOUT);
        let mut reported = Vec::from_iter(recent.flat_map(|(report, _)| &report.leads));
        // A deposed leader may still report a range; the highest term wins.
        reported.sort_by_cached_key(|range| (range.descriptor.range, Reverse(range.term)));
        reported.dedup_by_key(|range| range.descriptor.range);
        let mut ranges = Vec::from_iter(reported.into_iter().cloned());
        inner.load.carry_over(&mut ranges, now);
        let known = &mut inner.bounds;
        known.retain(|range, _| find_range(&ranges, *range).is_some());
        let mut ages = Vec::with_capacity(ranges.len());
        for report in &ranges {
            let generation = report.descriptor.generation;
            let since = known
                .entry(report.descriptor.range)
                .or_insert((generation, now));
            if since.0 != generation {
                *since = (generation, now);
            }
            ages.push((report.descriptor.range, now.saturating_sub(since.1)));
        }
        placement::PlannerInput {
            next_leaders: inner.next_leaders(&ranges, now),
            next_members: inner.next_members(&ranges, now),
            bounds_age: ages.into_iter().collect(),
            nodes: inner.statuses(now),
            ranges,
            changing: inner.changing.keys().copied().collect(),
            lost: inner.lost.clone(),
            ..placement::PlannerInput::default()
        }
    }

    /// Runs `access` on the admin requests, under the lock.
    pub(super) fn operator_requests<T>(
        &self,
        access: impl FnOnce(&mut OperatorRequests) -> T,
    ) -> T {
        access(&mut self.inner.lock().operator_requests)
    }

    /// Records that a member's node has removed it permanently.
    pub(super) fn note_lost_member(&self, member: (u64, ReplicaId)) {
        let mut inner = self.inner.lock();
        inner.report_changes += 1;
        inner.lost.insert(member);
    }

    /// Records the start of a range change.
    pub(super) fn begin_change(&self, change: RunningChange, now: Duration) {
        let mut inner = self.inner.lock();
        inner.report_changes += 1;
        inner.changing.insert(change.range, (change, now));
    }

    /// Records the start of a leadership transfer, so that the planner knows the new leader before that
    /// node's next heartbeat reports it.
    pub(super) fn begin_transfer(&self, range: &RangeReport, to: ReplicaId, now: Duration) {
        if let Some(node_store) = range.membership.members.get(&to) {
            let transfer = Transfer {
                to: node_store.node,
                term: range.term,
                began: now,
            };
            let transfers = &mut self.inner.lock().transfers;
            transfers.insert(range.descriptor.range, transfer);
        }
    }

    /// Records the request for a new replica, so that the planner counts it before a heartbeat reports it.
    pub(super) fn begin_addition(&self, range: &RangeReport, to: NodeId, now: Duration) {
        let addition = Addition {
            to,
            membership: range.membership.position,
            requested: now,
        };
        let additions = &mut self.inner.lock().additions;
        additions.insert(range.descriptor.range, addition);
    }

    /// The changes in progress, and the moves that operators have requested.
    pub(super) fn changes_and_requested_moves(&self) -> Vec<RunningChange> {
        let inner = self.inner.lock();
        let begun = inner.changing.values().map(|(change, _)| change.clone());
        let wanted = inner.operator_requests.moves();
        begun.chain(wanted).collect()
    }

    /// Records the outcome of a change, and returns for how long changes of the range have been failing.
    /// `is_done`: the change succeeded or is obsolete.
    pub(super) fn note_outcome(&self, range: u64, is_done: bool, now: Duration) -> Duration {
        let mut inner = self.inner.lock();
        if !is_done {
            inner.additions.remove(&range);
        }
        let failures = &mut inner.failures;
        let first = match failures.remove(&range) {
            _ if is_done => return Duration::ZERO,
            Some((first, last)) if now <= last + FAILURE_INTERVAL => first,
            _ => now,
        };
        failures.insert(range, (first, now));
        now.saturating_sub(first)
    }

    /// Records the end of a range change.
    pub(super) fn end_change(&self, range: u64) {
        let mut inner = self.inner.lock();
        inner.report_changes += 1;
        inner.changing.remove(&range);
    }

    /// Orphaned replicas: held by a node, but absent from their range's membership for a grace period.
    pub(super) fn orphans(
        &self,
        planner_input: &placement::PlannerInput,
        now: Duration,
    ) -> Vec<ReplicaLocation> {
        // Almost every replica is a member, and this list is much faster to search than the ranges.
        let members = Vec::from_iter(planner_input.ranges.iter().flat_map(|range| {
            let members = range.membership.members.keys();
            members.map(|replica| (range.descriptor.range, *replica))
        }));
        let mut inner = self.inner.lock();
        // An unresponsive node is not asked to close anything; it reports its replicas when it returns.
        let reports = inner.reports.iter();
        let recent = reports.filter(|(_, (_, at))| now.saturating_sub(*at) <= HEARTBEAT_TIMEOUT);
        let held = recent.flat_map(|(node, (report, _))| {
            let held = report.replicas.iter();
            held.map(|(range, replica, is_initialized)| {
                ((*node, *range, *replica), *is_initialized)
            })
        });
        let is_orphan = |(orphan, _): &(ReplicaLocation, bool)| {
            let (_, range, replica) = orphan;
            members.binary_search(&(*range, *replica)).is_err()
                && find_range(&planner_input.ranges, *range).is_some_and(|known| known.is_membership_stable)
                // A change in progress may be about to make it a member.
                && !planner_input.changing.contains(range)
        };
        let current_orphans: BTreeMap<ReplicaLocation, bool> = held.filter(is_orphan).collect();
        inner
            .orphans
            .retain(|orphan, _| current_orphans.contains_key(orphan));
        for orphan in current_orphans.keys() {
            inner.orphans.entry(*orphan).or_insert(now);
        }
        let is_past_grace = |(orphan, is_initialized): &(&ReplicaLocation, &bool)| {
            let since = inner.orphans.get(*orphan).copied().unwrap_or(now);
            let time_limit = if **is_initialized {
                ORPHAN_GRACE
            } else {
                EMPTY_ORPHAN_GRACE
            };
            now.saturating_sub(since) >= time_limit
        };
        let orphans = current_orphans.iter().filter(is_past_grace);
        orphans.map(|(orphan, _)| *orphan).collect()
    }
}

impl TermState {
    /// Members that have been missing from their live nodes for a grace period. This happens when a
    /// replica catches up by snapshot and so skips the split that would have created the new range's replica.
    pub(super) fn missing(
        &self,
        planner_input: &placement::PlannerInput,
        now: Duration,
    ) -> Vec<(NodeId, OpenReplica)> {
        let mut inner = self.inner.lock();
        let mut missing = BTreeMap::new();
        for range in planner_input
            .ranges
            .iter()
            .filter(|range| range.is_membership_stable)
        {
            let range_id = range.descriptor.range;
            for (replica, node_store) in &range.membership.members {
                let Some((report, at)) = inner.reports.get(&node_store.node) else {
                    continue;
                };
                let is_down = now.saturating_sub(*at) > HEARTBEAT_TIMEOUT;
                if !is_down && !report.holds(range_id, *replica) {
                    let opening = OpenReplica {
                        descriptor: range.descriptor.clone(),
                        replica: *replica,
                    };
                    missing.insert((node_store.node, range_id, *replica), opening);
                }
            }
        }
        inner
            .missing
            .retain(|location, _| missing.contains_key(location));
        for location in missing.keys() {
            inner.missing.entry(*location).or_insert(now);
        }
        let is_past_grace = |location: &ReplicaLocation| {
            let since = inner.missing.get(location);
            since.is_some_and(|since| now.saturating_sub(*since) >= MISSING_GRACE)
        };
        let found = missing
            .into_iter()
            .filter(|(location, _)| is_past_grace(location));
        found.map(|((node, ..), opening)| (node, opening)).collect()
    }
}

/// An orphaned or missing replica: node, range and replica id.
pub(super) type ReplicaLocation = (NodeId, u64, ReplicaId);

/// The heartbeat timeout, after which a node counts as down.
pub(super) const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(4_000);
/// A range change that takes longer than this may be retried.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The grace period of an initialized orphaned replica. Its node makes the final check before
/// closing it.
const ORPHAN_GRACE: Duration = Duration::from_secs(5);
/// The grace period of an empty orphaned replica; by then the change that was to add it has failed.
const EMPTY_ORPHAN_GRACE: Duration = Duration::from_secs(70);
/// A member that is missing from its node for this long is created there.
const MISSING_GRACE: Duration = Duration::from_secs(3);

impl ReportState {
    /// Counts a heartbeat, and names the node's report after it.
    fn acknowledge(&mut self, node: NodeId, is_changed: bool) -> Receipt {
        self.changes += 1;
        self.report_changes += u64::from(is_changed);
        let receipt = (self.term, self.changes);
        self.receipts.insert(node, receipt);
        receipt
    }

    /// Drops the leadership transfers that are confirmed or timed out, and returns the targets of the others.
    fn next_leaders(&mut self, ranges: &[RangeReport], now: Duration) -> BTreeMap<u64, NodeId> {
        self.transfers.retain(|range, transfer| {
            let is_reported =
                find_range(ranges, *range).is_some_and(|entry| entry.term > transfer.term);
            !is_reported && now < transfer.began + TRANSFER_TIMEOUT
        });
        let transfers = self.transfers.iter();
        transfers.map(|(range, entry)| (*range, entry.to)).collect()
    }

    /// Drops the new replicas that are confirmed or timed out, and returns the nodes of the others.
    fn next_members(&mut self, ranges: &[RangeReport], now: Duration) -> BTreeMap<u64, NodeId> {
        self.additions.retain(|range, addition| {
            if self.changing.contains_key(range) {
                addition.requested = now;
            }
            let is_reported = find_range(ranges, *range)
                .is_some_and(|entry| entry.membership.position != addition.membership);
            !is_reported && now < addition.requested + TRANSFER_TIMEOUT
        });
        let additions = self.additions.iter();
        additions.map(|(range, entry)| (*range, entry.to)).collect()
    }

    /// Each node's status and the time since its last heartbeat.
    fn statuses(&self, now: Duration) -> Vec<(NodeStatus, Duration)> {
        let status = |row: &NodeRow| {
            let report = self.reports.get(&row.node_store.node);
            let last = report.map_or(self.since, |(_, at)| *at);
            let heartbeat_age = now.saturating_sub(last);
            let report = report.map(|(report, _)| report);
            let status = NodeStatus {
                row: row.clone(),
                alive: heartbeat_age <= HEARTBEAT_TIMEOUT,
                stopping: report.is_some_and(|report| report.stopping),
                usage: report.map(|report| report.usage).unwrap_or_default(),
                replicas: report.map_or(0, |report| report.replicas.len() as u64),
                leads: report.map_or(0, |report| report.leads.len() as u64),
            };
            (status, heartbeat_age)
        };
        let rows = self.rows.values();
        rows.filter(|row| row.state != NodeState::Gone)
            .map(status)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::load_history::tests::report;

    #[test]
    fn a_success_or_a_pause_ends_a_series_of_failures() {
        let term_state = TermState::default();
        let note = |is_done, now| term_state.note_outcome(7, is_done, Duration::from_secs(now));
        assert_eq!(note(false, 10), Duration::ZERO);
        assert_eq!(note(false, 45).as_secs(), 35);
        assert_eq!(note(false, 80).as_secs(), 70);
        assert_eq!(note(false, 140), Duration::ZERO);
        assert_eq!(note(true, 141), Duration::ZERO);
        assert_eq!(note(false, 142), Duration::ZERO);
    }

    #[test]
    fn the_leader_report_with_the_higher_term_wins() {
        let now = Duration::from_secs(1);
        for (old, new) in [(1, 2), (2, 1)] {
            let term_state = TermState::default();
            term_state.enter_term(1, now);
            for (leader, term) in [(old, 4), (new, 5)] {
                let mut row = NodeRow::default();
                row.node_store.node = NodeId(leader);
                let leads = vec![RangeReport {
                    term,
                    ..report(leader, 0)
                }];
                let heartbeat = Report {
                    row,
                    leads,
                    usage: Default::default(),
                    replicas: Vec::new(),
                    stopping: false,
                };
                term_state.note(heartbeat, now);
            }
            let planner_input = term_state.planner_input(now);
            let leaders: Vec<u64> = planner_input
                .ranges
                .iter()
                .map(|report| report.leader.node_store.node.0)
                .collect();
            assert_eq!(leaders, [new]);
        }
    }
}
