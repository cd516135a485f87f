//! [`DistributedScan`]: assigns the fragments of a scan to the nodes that lead its ranges.
//!
//! For a follower read, this node counts as the leader.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use pontoon_base::error::SqlError;
use pontoon_kv::{NodeId, Span, Timestamp};
use pontoon_plan::access::Keys;
use pontoon_plan::node::{Access, TableScan};

use super::SqlPeers;
use crate::remote::fragment::{ExchangeInput, PlanFragment};
use crate::remote::operators::FragmentOperators;
use crate::remote::stats::{DistributionReport, FragmentReport};
use crate::rows::{Executor, keys_of};

/// A scan with more spans is not distributed.
const SPANS_MAX: usize = 4_096;

/// The plan fragments that scan one table, and their nodes.
pub struct DistributedScan {
    /// The operators of each fragment.
    pub operators: Arc<FragmentOperators>,
    /// The other nodes.
    pub sql_peers: SqlPeers,
    /// Rows read so far by all fragments.
    pub rows_read: Arc<AtomicUsize>,
    pub(super) read_at: Timestamp,
    /// Each fragment returns its read set for validation at commit. An index scan needs this, because the
    /// rows that it fetches lie outside its spans.
    returns_read_set: bool,
    /// The broadcast inputs.
    exchange_inputs: Vec<ExchangeInput>,
    /// Runs of spans with the same leader, in the order of their keys.
    runs: Vec<Run>,
    fragment_stats: Option<Arc<DistributionReport>>,
}

/// A scan's spans, grouped by leader.
pub(super) struct LeaderSpans {
    through_index: bool,
    spans: Vec<Span>,
    runs: Vec<Run>,
}

/// Spans that one node leads.
struct Run {
    /// `None` for this node or an unknown leader.
    leader: Option<NodeId>,
    spans: Vec<Span>,
    /// Ids of the ranges that hold `spans`.
    ranges: Vec<u64>,
}

/// A fragment and its assigned node.
pub struct Placement {
    /// `None`: this node.
    pub node: Option<NodeId>,
    /// The fragment.
    pub fragment: PlanFragment,
    /// Statistics for EXPLAIN (DIST).
    pub fragment_stats: Option<Arc<FragmentReport>>,
}

impl LeaderSpans {
    /// Groups a scan's spans by leader; `None` unless it is a distributable forward scan of spans.
    pub(super) fn group_by_leader(
        executor: &Executor,
        scan: &TableScan,
        me: NodeId,
    ) -> Result<Option<Self>, SqlError> {
        let spans = spans_of(executor, scan)?;
        Ok(spans.map(|spans| Self {
            runs: runs(executor, &spans, me),
            through_index: scan.through_index(),
            spans,
        }))
    }

    /// The other nodes that lead some of the spans.
    pub(super) fn others(&self) -> impl Iterator<Item = NodeId> {
        self.runs.iter().filter_map(|run| run.leader)
    }
}

/// Cuts spans into runs with the same leader.
fn runs(executor: &Executor, spans: &[Span], me: NodeId) -> Vec<Run> {
    let txn = &executor.cx.txn;
    let mut runs: Vec<Run> = Vec::new();
    for led in spans.iter().flat_map(|span| txn.leaders(span)) {
        let leader = led.leader.filter(|leader| *leader != me);
        match runs.last_mut() {
            Some(run) if run.leader == leader => {
                match run.spans.last_mut() {
                    Some(last) if last.end == led.span.start => last.end = led.span.end,
                    _ => run.spans.push(led.span),
                }
                // Spans of one range follow each other.
                if run.ranges.last() != led.range.as_ref() {
                    run.ranges.extend(led.range);
                }
            }
            _ => runs.push(Run {
                leader,
                spans: vec![led.span],
                ranges: led.range.into_iter().collect(),
            }),
        }
    }
    runs
}

/// The spans of the primary storage, or of an index, that a scan reads, in order.
fn spans_of(executor: &Executor, scan: &TableScan) -> Result<Option<Vec<Span>>, SqlError> {
    if matches!(scan.access, Access::Part(_)) || scan.reverse {
        return Ok(None);
    }
    Ok(match keys_of(&executor.cx, scan, None)? {
        Keys::Spans(spans) if spans.len() <= SPANS_MAX => Some(spans),
        _ => None,
    })
}

impl DistributedScan {
    /// Distributes `operators` over a scan's spans, and records the spans as read, except in a dry run
    /// (EXPLAIN without execution).
    pub(super) fn new(
        executor: &Executor,
        sql_peers: SqlPeers,
        operators: FragmentOperators,
        led: LeaderSpans,
        exchange_inputs: Vec<ExchangeInput>,
    ) -> Result<Self, SqlError> {
        let cx = &executor.cx;
        let read_at = cx.txn.read_timestamp();
        if cx
            .fragment_stats
            .as_ref()
            .is_none_or(|fragment_stats| !fragment_stats.is_dry_run)
        {
            for span in led.spans {
                cx.txn.note_scan(span, read_at)?;
            }
        }
        let read = Arc::default();
        let fragment_stats = cx.fragment_stats.as_ref().map(|fragment_stats| {
            let local_runs = led.runs.iter().filter(|run| run.leader.is_none());
            let local_ranges = local_runs.flat_map(|run| run.ranges.clone()).collect();
            fragment_stats.open(operators.title(), sql_peers.me, local_ranges, &read)
        });
        Ok(Self {
            operators: Arc::new(operators),
            sql_peers,
            rows_read: read,
            read_at,
            returns_read_set: led.through_index && cx.txn.records_reads(),
            exchange_inputs,
            runs: led.runs,
            fragment_stats,
        })
    }

    /// The local fragment, when row order does not matter.
    pub fn local_fragment(&self) -> PlanFragment {
        let local_runs = self.runs.iter().filter(|run| run.leader.is_none());
        self.fragment(local_runs.flat_map(|run| run.spans.clone()).collect())
    }

    fn fragment(&self, spans: Vec<Span>) -> PlanFragment {
        PlanFragment {
            operators: Arc::clone(&self.operators),
            read_at: self.read_at,
            returns_read_set: self.returns_read_set,
            spans,
            exchange_inputs: self.exchange_inputs.clone(),
        }
    }

    /// One fragment per remote node, when row order does not matter.
    pub fn remote_fragments(&self) -> Vec<(NodeId, Placement)> {
        let mut all: Vec<(NodeId, Run)> = Vec::new();
        for run in &self.runs {
            let Some(leader) = run.leader else { continue };
            let (spans, ranges) = (run.spans.iter().cloned(), run.ranges.iter());
            match all.iter_mut().find(|(node, _)| *node == leader) {
                Some((_, known)) => {
                    known.spans.extend(spans);
                    known.ranges.extend(ranges);
                }
                None => all.push((
                    leader,
                    Run {
                        leader: run.leader,
                        spans: spans.collect(),
                        ranges: ranges.copied().collect(),
                    },
                )),
            }
        }
        let placed = all.iter().map(|(node, run)| (*node, self.placement(run)));
        placed.collect()
    }

    /// The fragments in key order; those without a node run locally.
    pub fn in_order(&self) -> Vec<Placement> {
        self.runs.iter().map(|run| self.placement(run)).collect()
    }

    fn placement(&self, run: &Run) -> Placement {
        let fragment_stats = self.fragment_stats.as_ref().zip(run.leader);
        Placement {
            node: run.leader,
            fragment: self.fragment(run.spans.clone()),
            fragment_stats: fragment_stats.map(|(fragment_stats, node)| {
                fragment_stats.add_fragment(node, run.ranges.clone())
            }),
        }
    }
}
