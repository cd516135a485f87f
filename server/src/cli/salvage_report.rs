//! The report of `pontoon salvage` as text: what may be lost, and what the checks have found.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::PathBuf;

use pontoon_kv::db::salvage::{SalvageReport, SalvagedSpan};
use pontoon_kv::{NodeId, Timestamp, keys};
use pontoon_sql::SalvageChecks;
use pontoon_sql::pg_catalog::NamedSpan;

use crate::admin::cluster::table;
use crate::diagnosis::{format_utc, listed};

/// What the new cluster has and may lack. `named` has the names of the report's spans.
pub(super) fn losses(report: &SalvageReport, paths: &[PathBuf], named: &[NamedSpan]) -> String {
    let mut text = String::new();
    for (survivor, path) in report.survivors.iter().zip(paths) {
        let _ = writeln!(text, "{} holds node {}", path.display(), survivor.node);
        if let Some(why) = &survivor.log_failure {
            let _ = writeln!(text, "  its Raft log is not used: {why}");
        }
        if let Some(why) = &survivor.journal_damage {
            let _ = writeln!(
                text,
                "  its journal is used up to its damage: {why}\n  \
                 The Raft log supplies what it still has of the rest. Writes since the node's last clean stop may \
                 be missing, also before the time shown."
            );
        }
    }
    if !report.absent.is_empty() {
        let absent = listed(report.absent.iter().map(NodeId::to_string).collect());
        let _ = writeln!(text, "missing: {absent}");
    }
    let head = ["range", "from", "to", "node", "last commit", "state"];
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    // Of the system range, only split points cannot be derived from the catalog.
    let spans = Vec::from_iter(report.spans.iter().zip(named).skip(1));
    rows.extend(spans.iter().map(|(span, named)| row(span, named)));
    let _ = writeln!(text, "\n{}", table(&rows));

    let contents = |is_wanted: fn(&SalvagedSpan) -> bool| {
        let wanted = spans.iter().filter(|(span, _)| is_wanted(span));
        let mut names = BTreeSet::new();
        for (span, named) in wanted {
            names.extend(named.tables.iter().cloned());
            if span.span.start.first() < Some(&keys::TABLE) {
                names.insert("the catalog and sequences".to_owned());
            }
        }
        Vec::from_iter(names).join(", ")
    };
    let lost = contents(|span| span.source.is_none());
    if !lost.is_empty() {
        let _ = writeln!(text, "Lost: some or all rows or index entries of {lost}.");
    }
    let behind = contents(|span| span.source.is_some() && !span.is_complete());
    if !behind.is_empty() {
        let _ = writeln!(
            text,
            "May be lost: commits after the time shown, in {behind}.\n\
             A transaction that wrote to several ranges may be present in part."
        );
    }
    if spans.iter().all(|(span, _)| span.is_complete()) {
        text.push_str("Every range has all its committed writes.\n");
    }
    let (committed, rolled_back) = (report.committed, report.rolled_back);
    if committed + rolled_back > 0 {
        let _ = writeln!(
            text,
            "Transactions that were committing: {committed} completed, {rolled_back} rolled back for \
             lack of proof."
        );
    }
    text
}

fn row(span: &SalvagedSpan, named: &NamedSpan) -> Vec<String> {
    let (start, end) = (named.start.clone(), named.end.clone());
    let Some(source) = span.source else {
        return Vec::from(["-", &start, &end, "-", "-", "lost"].map(str::to_owned));
    };
    let last_commit = match source.last_commit {
        Timestamp::ZERO => "-".to_owned(),
        at => format_utc(i64::try_from(at.millis() / 1_000).unwrap_or_default()),
    };
    let state = match source.is_complete {
        true => "complete",
        false => "may be behind",
    };
    let (range, node) = (source.range.to_string(), source.node.to_string());
    vec![range, start, end, node, last_commit, state.to_owned()]
}

/// What was checked, what is repaired, and what is left to the operator.
pub(super) fn checks(checks: &SalvageChecks) -> String {
    let mut text = format!(
        "\nChecked: tables {}, indexes {}, constraints {}.\n",
        checks.tables, checks.indexes, checks.constraints
    );
    if checks.findings.is_empty() {
        text.push_str("They all agree with the rows.\n");
    }
    for finding in &checks.findings {
        let _ = match &finding.remedy {
            None => writeln!(text, "repaired  {}", finding.text),
            Some(remedy) => writeln!(text, "to do     {}\n          {remedy}", finding.text),
        };
    }
    text
}
