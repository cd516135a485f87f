//! Assigns the spans of a scan to the nodes that lead their ranges. For a follower read, and for a range whose leader
//! is unknown, that is this node.

use pontoon_kv::{NodeId, Span};
use pontoon_plan::access::Keys;
use pontoon_plan::node::TableScan;

use crate::context::ExecContext;
use crate::rows::keys_of;

/// A scan with more spans is not distributed.
const SPANS_MAX: usize = 4_096;

/// Consecutive spans of one scan that one node leads.
#[derive(Clone)]
pub(super) struct SpanRun {
    pub(super) scan: usize,
    pub(super) node: NodeId,
    pub(super) spans: Vec<Span>,
    /// The ids of the ranges that hold them.
    pub(super) ranges: Vec<u64>,
}

/// The runs of scan `number` in key order; `None` unless it reads spans forwards.
pub(super) fn runs_of(
    cx: &ExecContext,
    scan: &TableScan,
    number: usize,
    me: NodeId,
) -> Option<Vec<SpanRun>> {
    // The gateway's own scan raises an error in the keys, if a row is needed.
    let spans = match keys_of(cx, scan, None).ok()? {
        Keys::Spans(spans) if spans.len() <= SPANS_MAX && !scan.reverse => spans,
        _ => return None,
    };
    let mut runs: Vec<SpanRun> = Vec::new();
    for led in spans.iter().flat_map(|span| cx.txn.leaders(span)) {
        let node = led.leader.unwrap_or(me);
        match runs.last_mut() {
            Some(run) if run.node == node => {
                match run.spans.last_mut() {
                    Some(last) if last.end == led.span.start => last.end = led.span.end,
                    _ => run.spans.push(led.span),
                }
                if run.ranges.last() != led.range.as_ref() {
                    run.ranges.extend(led.range);
                }
            }
            _ => runs.push(SpanRun {
                scan: number,
                node,
                spans: vec![led.span],
                ranges: led.range.into_iter().collect(),
            }),
        }
    }
    (!runs.is_empty()).then_some(runs)
}
