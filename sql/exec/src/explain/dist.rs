//! EXPLAIN (DIST): shows the stages of a statement, and the node of each task.
//!
//! ANALYZE adds measurements and the ranges to which the gateway (the node of the session) sent KV requests
//! directly, the round trips of those, and the kind of commit.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use pontoon_kv::{CommitKind, NodeId, RequestStats};

use super::statement::ExplainOptions;
use crate::context::ExecContext;
use crate::measure::Measurements;
use crate::stages::{StageReport, TaskReport};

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
    stages: Vec<Arc<StageReport>>,
    request_stats: Vec<RequestStats>,
    round_trips: u32,
    /// How the transaction would commit after this statement.
    commit: Option<CommitKind>,
    /// Why the statement is not distributed.
    local_reason: Option<&'static str>,
}

impl DistReport {
    /// Collects the stages and the ranges that the transaction sent requests to.
    pub(crate) fn of(
        cx: &ExecContext,
        measurements: &Measurements,
        (options, round_trips): (ExplainOptions, u32),
        local_reason: Option<&'static str>,
    ) -> Self {
        Self {
            me: cx.node_resources.sql_peers().map(|sql_peers| sql_peers.me),
            analyzed: options.analyze,
            round_trips,
            commit: cx.txn.forecast_commit(options.is_fenced),
            stages: measurements.stages.stages.lock().clone(),
            request_stats: cx.txn.take_request_stats(),
            local_reason,
        }
    }
}

/// Formats the DIST section.
pub(crate) fn lines(report: &DistReport) -> Vec<String> {
    let mut lines = vec!["Distribution:".to_owned()];
    for stage in &report.stages {
        lines.push(format!("  {}", stage.title));
        let shown = stage.tasks.iter().take(LINES_MAX);
        lines.extend(shown.map(|task| format!("    {}", task_line(report, stage, task))));
        lines.extend(omitted_line(stage.tasks.len(), "fragments"));
        lines.extend(
            stage
                .fallback
                .get()
                .map(|reason| format!("    run on this node instead: {reason}")),
        );
    }
    if report.stages.is_empty() {
        let why = report.local_reason.map(|why| format!(", as {why}"));
        lines.push(format!("  No plan fragments{}", why.unwrap_or_default()));
    }
    if report.analyzed {
        lines.extend(request_lines(report));
        lines.push(format!("  Round trips: {}", report.round_trips));
        lines.extend(report.commit.map(|kind| format!("  Commit: {kind}")));
    }
    lines
}

fn task_line(report: &DistReport, stage: &StageReport, task: &TaskReport) -> String {
    let (node, scans) = (task.node, !task.ranges.is_empty());
    let is_local = report.me == Some(node) && (scans || task.is_stored);
    let mut line = match (is_local, scans) {
        (true, true) => format!("{node} (this node): {}", ranges(&task.ranges)),
        (true, false) => format!("{node} (this node): computed first"),
        (false, true) => format!("{node}: {}", ranges(&task.ranges)),
        (false, false) => format!("{node}: rows shuffled to it"),
    };
    let Some((stats, first)) = task
        .stats
        .get()
        .and_then(|stats| Some((stats, stats.first?)))
    else {
        line.extend(
            report
                .analyzed
                .then_some("; not started, or canceled before it responded"),
        );
        return line;
    };
    line.extend(scans.then(|| format!("; {} read", rows(stats.rows_read))));
    if is_local && stage.is_gathered {
        return line;
    }
    let (bytes, pages) = (count(stats.bytes, "byte"), count(stats.pages, "page"));
    let verb = if stage.is_gathered {
        "received"
    } else {
        "sent"
    };
    let end = stats.last.map_or_else(
        || "and the rest was canceled".to_owned(),
        |last| format!("the last after {}", ms(last)),
    );
    format!(
        "{line}; {} and {bytes} {verb} in {pages}, the first after {}, {end}",
        rows(stats.rows),
        ms(first)
    )
}

/// Formats the gateway's direct KV requests.
fn request_lines(report: &DistReport) -> Vec<String> {
    let request_stats = &report.request_stats;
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
    use std::sync::OnceLock;

    use super::*;
    use crate::stages::TaskStats;

    fn report(analyzed: bool) -> DistReport {
        let task = |node, ranges: &[u64], stats: TaskStats| TaskReport {
            node: NodeId(node),
            ranges: ranges.to_vec(),
            is_stored: false,
            stats: if analyzed {
                stats.into()
            } else {
                OnceLock::new()
            },
        };
        let ended = TaskStats {
            pages: 2,
            rows: 4_000,
            bytes: 96_512,
            first: Some(Duration::from_micros(3_104)),
            last: Some(Duration::from_micros(7_921)),
            rows_read: 5_000,
            operators: Vec::new(),
        };
        let abandoned = TaskStats {
            pages: 1,
            rows: 1,
            bytes: 80,
            last: None,
            ..ended.clone()
        };
        let stage = StageReport {
            title: "Scan of t".to_owned(),
            is_gathered: true,
            tasks: vec![
                task(2, &[4, 5], ended.clone()),
                task(3, &Vec::from_iter(20..31), abandoned),
                task(4, &[9], TaskStats::default()),
                task(
                    1,
                    &[7],
                    TaskStats {
                        rows_read: 12,
                        ..ended
                    },
                ),
            ],
            fallback: if analyzed {
                "too many queries are running".to_owned().into()
            } else {
                OnceLock::new()
            },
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
            stages: vec![Arc::new(stage)],
            request_stats: vec![request_stats(2, 1, 0), request_stats(3, 2, 3)],
            round_trips: 2,
            commit: None,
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
            "    n3: 11 ranges (20, 21, 22, 23, 24, 25, 26, 27 and 3 more); 5000 rows read; 1 row and 80 bytes \
             received in 1 page, the first after 3.104 ms, and the rest was canceled",
            "    n4: 1 range (9); not started, or canceled before it responded",
            "    n1 (this node): 1 range (7); 12 rows read",
            "    run on this node instead: too many queries are running",
            "  Direct requests from this node",
            "    range 2 on this node: 1 request",
            "    range 3 on n2: 4 requests; 3 rows and 120 bytes received",
            "  Round trips: 2",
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
            "    n4: 1 range (9)",
            "    n1 (this node): 1 range (7)",
        ];
        assert_eq!(lines(&report(false)), expected);
    }

    #[test]
    fn a_plan_without_fragments_is_reported() {
        let mut report = report(true);
        report.stages.clear();
        report.request_stats.truncate(1);
        report.me = None;
        report.local_reason = Some("there is no other node");
        let expected = [
            "Distribution:",
            "  No plan fragments, as there is no other node",
            "  Direct requests from this node",
            "    range 2 on this node: 1 request",
            "  Round trips: 2",
            "  Commit: two-phase, 2 rounds of consensus",
        ];
        report.commit = Some(CommitKind::TwoPhase);
        assert_eq!(lines(&report), expected);
        report.stages.clear();
        report.request_stats = vec![RequestStats::default(); LINES_MAX + 2];
        let lines = lines(&report);
        assert_eq!(lines[lines.len() - 3], "    and 2 more ranges");
    }
}
