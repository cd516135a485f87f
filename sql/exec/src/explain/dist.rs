//! EXPLAIN (DIST): shows which node runs each plan fragment.
//!
//! ANALYZE adds measurements and the ranges to which the gateway (the node of the session) sent KV requests
//! directly. Fragments are listed by operator.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use pontoon_kv::{NodeId, RequestStats};

use crate::context::ExecContext;
use crate::remote::{DistributionReport, FragmentStats, Measured};

/// Maximum range ids listed per fragment.
const RANGES_MAX: usize = 8;
/// Maximum lines in a list of fragments or of requested ranges.
const LINES_MAX: usize = 40;

/// The data for the DIST section.
pub(crate) struct DistReport {
    /// This node's id; `None` if it has no transport to other nodes.
    me: Option<NodeId>,
    /// ANALYZE: the statement was executed, so there are measurements.
    analyzed: bool,
    operators: Vec<DistOperator>,
    request_stats: Vec<RequestStats>,
    /// Why the statement is not distributed.
    local_reason: Option<&'static str>,
}

/// A distributed scan, join, aggregate or top-N.
struct DistOperator {
    title: String,
    me: NodeId,
    /// Ids of the ranges that this node, `me`, reads itself instead of sending a fragment.
    local_ranges: Vec<u64>,
    /// Table rows read on this node.
    read_here: u64,
    fragments: Vec<DistFragment>,
}

struct DistFragment {
    node: NodeId,
    /// Ids of the ranges that it reads; empty if its input comes from a shuffle.
    ranges: Vec<u64>,
    measured: Measured,
}

impl DistReport {
    /// Collects the fragment statistics and the ranges that the transaction sent requests to.
    pub(crate) fn of(
        cx: &ExecContext,
        fragment_stats: &FragmentStats,
        local_reason: Option<&'static str>,
    ) -> Self {
        Self {
            me: cx.node_resources.sql_peers().map(|sql_peers| sql_peers.me),
            analyzed: !fragment_stats.is_dry_run,
            operators: fragment_stats
                .distributions()
                .iter()
                .map(DistOperator::of)
                .collect(),
            request_stats: cx.txn.take_request_stats(),
            local_reason,
        }
    }
}

/// Why a statement that is about to run cannot be distributed, if so.
pub(crate) fn local_reason(cx: &ExecContext) -> Option<&'static str> {
    if cx.node_resources.sql_peers().is_none() {
        Some("there is no other node")
    } else if !cx.distribute {
        Some("pontoon.distribute is off")
    } else if cx.txn.has_writes() || cx.catalog.is_uncommitted() {
        Some("the transaction has writes that other nodes cannot see")
    } else {
        None
    }
}

impl DistOperator {
    fn of(operator: &Arc<DistributionReport>) -> Self {
        let fragments = operator
            .fragments()
            .into_iter()
            .map(|fragment| DistFragment {
                node: fragment.node,
                ranges: fragment.ranges.clone(),
                measured: fragment.measured(),
            });
        Self {
            title: operator.title.clone(),
            me: operator.me,
            local_ranges: operator.local_ranges.clone(),
            read_here: operator.read_here(),
            fragments: fragments.collect(),
        }
    }
}

/// Formats the DIST section.
pub(crate) fn lines(report: &DistReport) -> Vec<String> {
    let mut lines = vec!["Distribution:".to_owned()];
    for operator in &report.operators {
        lines.push(format!("  {}", operator.title));
        let shown = operator.fragments.iter().take(LINES_MAX);
        lines.extend(
            shown.map(|fragment| format!("    {}", fragment_line(fragment, report.analyzed))),
        );
        lines.extend(omitted_line(operator.fragments.len(), "fragments"));
        if !operator.local_ranges.is_empty() || (report.analyzed && operator.read_here > 0) {
            let mut line = format!(
                "    {} (this node): {}",
                operator.me,
                ranges(&operator.local_ranges)
            );
            if report.analyzed {
                let _ = write!(line, "; {} read", rows(operator.read_here));
            }
            lines.push(line);
        }
    }
    if report.operators.is_empty() {
        let why = report.local_reason.map(|why| format!(", as {why}"));
        lines.push(format!("  No plan fragments{}", why.unwrap_or_default()));
    }
    if report.analyzed {
        lines.extend(request_lines(report));
    }
    lines
}

fn fragment_line(fragment: &DistFragment, analyzed: bool) -> String {
    let Measured {
        pages,
        rows: received,
        bytes,
        first,
        last,
        read,
        shuffled,
        fallback,
    } = &fragment.measured;
    let mut line = match fragment.ranges.is_empty() {
        true => format!("{}: rows shuffled to it", fragment.node),
        false => format!("{}: {}", fragment.node, ranges(&fragment.ranges)),
    };
    if !analyzed {
        return line;
    }
    if let Some(reason) = fallback {
        let _ = write!(line, "; run on this node instead: {reason}");
        return line;
    }
    if let (Some((sent, bytes)), Some(read), Some(last)) = (shuffled, read, last) {
        let (sent, bytes) = (rows(*sent), count(*bytes, "byte"));
        let _ = write!(
            line,
            "; {} read; {sent} and {bytes} shuffled, the last after {}",
            rows(*read),
            ms(*last)
        );
        return line;
    }
    let Some(first) = first else {
        line.push_str("; not started, or canceled before it responded");
        return line;
    };
    if let Some(read) = read.filter(|_| !fragment.ranges.is_empty()) {
        let _ = write!(line, "; {} read", rows(read));
    }
    let _ = write!(
        line,
        "; {} and {} received in {}, the first after {}",
        rows(*received),
        count(*bytes, "byte"),
        count(*pages, "page"),
        ms(*first)
    );
    match last {
        Some(last) => {
            let _ = write!(line, ", the last after {}", ms(*last));
        }
        None => line.push_str(", and the rest was canceled"),
    }
    line
}

/// Formats the gateway's direct KV requests, except those to ranges in its own share of a distributed scan.
fn request_lines(report: &DistReport) -> Vec<String> {
    let is_local_share = |request_stats: &RequestStats| {
        let mut operators = report.operators.iter();
        operators.any(|operator| {
            request_stats.leader == Some(operator.me)
                && operator.local_ranges.contains(&request_stats.range)
        })
    };
    let request_stats: Vec<&RequestStats> = report
        .request_stats
        .iter()
        .filter(|request_stats| !is_local_share(request_stats))
        .collect();
    if request_stats.is_empty() {
        return Vec::new();
    }
    let mut lines = vec!["  Direct requests from this node".to_owned()];
    for request_stats in request_stats.iter().take(LINES_MAX) {
        let leader = match request_stats.leader {
            Some(leader) if report.me.is_none_or(|me| me == leader) => "this node".to_owned(),
            Some(leader) => leader.to_string(),
            None => "an unknown node".to_owned(),
        };
        let requests = count(request_stats.requests, "request");
        let mut line = format!("    range {} on {leader}: {requests}", request_stats.range);
        if request_stats.rows_received > 0 {
            let bytes = count(request_stats.bytes_received, "byte");
            let _ = write!(
                line,
                "; {} and {bytes} received",
                rows(request_stats.rows_received)
            );
        }
        lines.push(line);
    }
    lines.extend(omitted_line(request_stats.len(), "ranges"));
    lines
}

fn omitted_line(all: usize, noun: &str) -> Option<String> {
    let left = all.checked_sub(LINES_MAX).filter(|left| *left > 0)?;
    Some(format!("    and {left} more {noun}"))
}

/// How many ranges, and which.
fn ranges(ranges: &[u64]) -> String {
    if ranges.is_empty() {
        return "no local ranges".to_owned();
    }
    let mut text = count(ranges.len() as u64, "range");
    let shown = ranges.iter().take(RANGES_MAX).map(u64::to_string);
    let _ = write!(text, " ({}", shown.collect::<Vec<_>>().join(", "));
    if ranges.len() > RANGES_MAX {
        let _ = write!(text, " and {} more", ranges.len() - RANGES_MAX);
    }
    text.push(')');
    text
}

fn rows(rows: u64) -> String {
    count(rows, "row")
}

fn count(n: u64, noun: &str) -> String {
    format!("{n} {noun}{}", if n == 1 { "" } else { "s" })
}

fn ms(time: Duration) -> String {
    format!("{:.3} ms", time.as_secs_f64() * 1_000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fragment(node: u64, ranges: &[u64], measured: Measured) -> DistFragment {
        DistFragment {
            node: NodeId(node),
            ranges: ranges.to_vec(),
            measured,
        }
    }

    fn report(analyzed: bool) -> DistReport {
        let measured = Measured {
            pages: 2,
            rows: 4_000,
            bytes: 96_512,
            first: Some(Duration::from_micros(3_104)),
            last: Some(Duration::from_micros(7_921)),
            read: Some(5_000),
            shuffled: None,
            fallback: None,
        };
        let abandoned = Measured {
            pages: 1,
            rows: 1,
            bytes: 80,
            last: None,
            read: None,
            ..measured.clone()
        };
        let refused = Measured {
            fallback: Some("too many plan fragments are running".to_owned()),
            ..Measured::default()
        };
        let many: Vec<u64> = (20..31).collect();
        let operator = DistOperator {
            title: "Scan of t".to_owned(),
            me: NodeId(1),
            local_ranges: vec![7],
            read_here: 12,
            fragments: vec![
                fragment(2, &[4, 5], measured),
                fragment(3, &many, abandoned),
                fragment(2, &[6], refused),
                fragment(3, &[9], Measured::default()),
            ],
        };
        let request_stats = |range, leader: u64, rows| RequestStats {
            range,
            leader: Some(NodeId(leader)),
            requests: 1 + rows,
            rows_received: rows,
            bytes_received: rows * 40,
        };
        DistReport {
            me: Some(NodeId(1)),
            analyzed,
            operators: vec![operator],
            request_stats: vec![
                request_stats(2, 1, 0),
                request_stats(3, 2, 3),
                request_stats(7, 1, 0),
            ],
            local_reason: None,
        }
    }

    #[test]
    fn measurements_are_reported() {
        let expected = [
            "Distribution:",
            "  Scan of t",
            "    n2: 2 ranges (4, 5); 5000 rows read; 4000 rows and 96512 bytes received in 2 pages, \
             the first after 3.104 ms, the last after 7.921 ms",
            "    n3: 11 ranges (20, 21, 22, 23, 24, 25, 26, 27 and 3 more); 1 row and 80 bytes \
             received in 1 page, the first after 3.104 ms, and the rest was canceled",
            "    n2: 1 range (6); run on this node instead: too many plan fragments are running",
            "    n3: 1 range (9); not started, or canceled before it responded",
            "    n1 (this node): 1 range (7); 12 rows read",
            "  Direct requests from this node",
            "    range 2 on this node: 1 request",
            "    range 3 on n2: 4 requests; 3 rows and 120 bytes received",
        ];
        assert_eq!(lines(&report(true)), expected);
    }

    #[test]
    fn planned_fragments_are_shown_without_measurements() {
        let expected = [
            "Distribution:",
            "  Scan of t",
            "    n2: 2 ranges (4, 5)",
            "    n3: 11 ranges (20, 21, 22, 23, 24, 25, 26, 27 and 3 more)",
            "    n2: 1 range (6)",
            "    n3: 1 range (9)",
            "    n1 (this node): 1 range (7)",
        ];
        assert_eq!(lines(&report(false)), expected);
    }

    #[test]
    fn a_plan_without_fragments_is_reported() {
        let mut report = report(true);
        report.operators.clear();
        report.request_stats.truncate(1);
        report.me = None;
        report.local_reason = Some("there is no other node");
        let expected = [
            "Distribution:",
            "  No plan fragments, as there is no other node",
            "  Direct requests from this node",
            "    range 2 on this node: 1 request",
        ];
        assert_eq!(lines(&report), expected);
        report.operators.clear();
        report.request_stats = vec![RequestStats::default(); LINES_MAX + 2];
        assert_eq!(
            lines(&report).last().map(String::as_str),
            Some("    and 2 more ranges")
        );
    }
}
