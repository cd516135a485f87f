//! [`ReportChanges`]: a heartbeat that carries only what the coordinator does not know yet.
//!
//! Invariant: a node and the coordinator have equal reports under the same [`Receipt`]. Both apply the same changes,
//! and the coordinator refuses changes to any other receipt. The node then sends its whole report.

use pontoon_raft::ReplicaId;
use serde::{Deserialize, Serialize};

use crate::cluster::{RangeReport, Report};

/// The most ranges in one heartbeat whose measures have only drifted. They take turns.
const REFRESHED_MAX: usize = 32;
/// A smaller change of a range's load, or one below a quarter, waits for its turn.
const URGENT_LOAD_MIN: u64 = 100;

/// Names a node's report at the coordinator: the coordinator's term, and a counter.
pub type Receipt = (u64, u64);

/// The difference between two reports of a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReportChanges {
    /// The earlier report; `None` if `changed` is whole.
    pub base: Option<Receipt>,
    /// The later report, with only the replicas and led ranges that differ.
    pub changed: Report,
    /// The [`RangeReport::cost`] and the anchor of each of those ranges.
    costs: Vec<(u64, Option<u64>)>,
    /// The ranges of which the node has no replica any more.
    closed: Vec<u64>,
    /// The ranges that it no longer leads.
    unled: Vec<u64>,
}

/// A node's copy of its report at the coordinator.
#[derive(Debug)]
pub(crate) struct SentReport {
    report: Report,
    /// The range at which the next turn of measures begins.
    next_refreshed: u64,
}

type HeldReplica = (u64, ReplicaId, bool);

/// An element of a report's lists, which are in the order of the range ids.
trait OfRange {
    fn range(&self) -> u64;
}

impl OfRange for HeldReplica {
    fn range(&self) -> u64 {
        self.0
    }
}

impl OfRange for RangeReport {
    fn range(&self) -> u64 {
        self.descriptor.range
    }
}

fn find<T: OfRange>(all: &[T], range: u64) -> Option<&T> {
    all.get(all.binary_search_by_key(&range, T::range).ok()?)
}

fn removed<T: OfRange>(before: &[T], after: &[T]) -> Vec<u64> {
    let ranges = before.iter().map(T::range);
    ranges
        .filter(|range| find(after, *range).is_none())
        .collect()
}

fn update<T: OfRange>(all: &mut Vec<T>, changed: Vec<T>, removed: &[u64]) {
    if !removed.is_empty() {
        all.retain(|own| removed.binary_search(&own.range()).is_err());
    }
    for new in changed {
        match all.binary_search_by_key(&new.range(), T::range) {
            Ok(at) => drop(all.splice(at..=at, [new])),
            Err(at) => all.insert(at, new),
        }
    }
}

/// Whether placement may decide otherwise by the later report of a range.
fn is_urgent(before: &RangeReport, after: &RangeReport) -> bool {
    let facts = |range: &RangeReport| (range.leader, range.term, range.is_membership_stable);
    let mut members = after.membership.members.keys();
    facts(before) != facts(after)
        || before.descriptor != after.descriptor
        || before.anchor != after.anchor
        || before.membership != after.membership
        || members.any(|member| before.has_caught_up(*member) != after.has_caught_up(*member))
        || before.load().abs_diff(after.load()) > URGENT_LOAD_MIN.max(before.load() / 4)
}

impl ReportChanges {
    /// The changes from the report that the coordinator has acknowledged, and its report after them.
    pub(crate) fn since(
        known: Option<(Receipt, SentReport)>,
        mut report: Report,
    ) -> (Self, SentReport) {
        let Some((base, mut sent)) = known else {
            let whole = Self::of(None, report.clone());
            return (
                whole,
                SentReport {
                    report,
                    next_refreshed: 0,
                },
            );
        };
        let before = &sent.report;
        let closed = removed(&before.replicas, &report.replicas);
        let unled = removed(&before.leads, &report.leads);
        (report.replicas).retain(|replica| find(&before.replicas, replica.0) != Some(replica));
        let first = (report.leads).partition_point(|range| range.range() < sent.next_refreshed);
        report.leads.rotate_left(first);
        let mut turns = REFRESHED_MAX;
        report
            .leads
            .retain(|range| match find(&before.leads, range.range()) {
                Some(old) if old == range => false,
                Some(old) if !is_urgent(old, range) => {
                    let has_turn = turns > 0;
                    if has_turn {
                        (turns, sent.next_refreshed) = (turns - 1, range.range() + 1);
                    }
                    has_turn
                }
                _ => true,
            });
        let changes = Self {
            closed,
            unled,
            ..Self::of(Some(base), report)
        };
        changes.clone().apply_to(&mut sent.report);
        (changes, sent)
    }

    fn of(base: Option<Receipt>, changed: Report) -> Self {
        Self {
            base,
            costs: changed
                .leads
                .iter()
                .map(|range| (range.cost, range.anchor))
                .collect(),
            changed,
            closed: Vec::new(),
            unled: Vec::new(),
        }
    }

    /// [`Self::changed`] with the costs and anchors, which its encoding lacks.
    pub(crate) fn into_report(mut self) -> Report {
        for (range, cost) in self.changed.leads.iter_mut().zip(self.costs) {
            (range.cost, range.anchor) = cost;
        }
        self.changed
    }

    /// Makes the later report of the earlier. Returns whether more than the disk's usage has changed.
    pub(crate) fn apply_to(mut self, report: &mut Report) -> bool {
        let (closed, unled) = (
            std::mem::take(&mut self.closed),
            std::mem::take(&mut self.unled),
        );
        let Report {
            row,
            usage,
            replicas,
            leads,
            stopping,
        } = self.into_report();
        let is_changed = (&row, stopping) != (&report.row, report.stopping)
            || replicas.len() + leads.len() + closed.len() + unled.len() > 0;
        (report.row, report.usage, report.stopping) = (row, usage, stopping);
        update(&mut report.replicas, replicas, &closed);
        update(&mut report.leads, leads, &unled);
        is_changed
    }
}

impl Report {
    /// Whether the node holds a replica.
    pub fn holds(&self, range: u64, replica: ReplicaId) -> bool {
        find(&self.replicas, range).is_some_and(|(_, held, _)| *held == replica)
    }
}

/// A range among reports in the order of their ids.
pub(crate) fn find_range(ranges: &[RangeReport], range: u64) -> Option<&RangeReport> {
    find(ranges, range)
}
