//! Ranges as text, for `pontoon range`.

use std::fmt::Write;

use pontoon_kv::cluster::{Overview, RangeReport, ReplicaId};
use pontoon_kv::{NodeId, Span};
use pontoon_sql::pg_catalog::NamedSpan;

use super::cluster::{hex_key, stuck, table};

/// Maximum characters of a key in a listing.
const KEY_MAX: usize = 40;
/// Maximum table names per range in a listing.
const TABLES_MAX: usize = 3;

/// A span whose tables are not known.
pub(crate) fn unnamed(span: &Span) -> NamedSpan {
    NamedSpan {
        start: hex_key(&span.start),
        end: hex_key(&span.end),
        tables: Vec::new(),
    }
}

/// Ranges as a table, followed by the reasons why any are *stuck*: under-replicated, with no node that can
/// take another replica.
pub(crate) fn list(overview: &Overview, ranges: &[(&RangeReport, &NamedSpan)]) -> String {
    let head = [
        "range",
        "from",
        "to",
        "tables",
        "size",
        "requests/s",
        "leader",
        "replicas",
    ];
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    for (range, named) in ranges {
        rows.push(vec![
            range.descriptor.range.to_string(),
            shortened(&named.start),
            shortened(&named.end),
            tables(&named.tables),
            size(range.bytes),
            range.requests.to_string(),
            range.leader.node_store.node.to_string(),
            members(range).join(", "),
        ]);
    }
    let mut text = table(&rows);
    let shown = |number: u64| {
        let mut ranges = ranges.iter();
        ranges.any(|(range, _)| range.descriptor.range == number)
    };
    let reasons = overview.stuck.iter().filter(|(range, _)| shown(*range));
    let reasons: Vec<_> = reasons.cloned().collect();
    if !reasons.is_empty() {
        let _ = write!(text, "\n{}", stuck(&reasons));
    }
    text
}

/// The detailed status of a range.
pub(crate) fn status(overview: &Overview, range: &RangeReport, named: &NamedSpan) -> String {
    let number = range.descriptor.range;
    let tables = match named.tables.as_slice() {
        [] => "none known".to_owned(),
        tables => tables.join(", "),
    };
    let mut rows = vec![
        ["range", &number.to_string()].map(str::to_owned),
        ["from", &named.start].map(str::to_owned),
        ["to", &named.end].map(str::to_owned),
        ["tables", &tables].map(str::to_owned),
        ["size", &size(range.bytes)].map(str::to_owned),
        ["requests/s", &range.requests.to_string()].map(str::to_owned),
        ["generation", &range.descriptor.generation.to_string()].map(str::to_owned),
    ];
    for (n, (replica, node_store)) in range.membership.members.iter().enumerate() {
        let title = if n == 0 { "replicas" } else { "" };
        let what = member_status(range, *replica);
        rows.push([title.to_owned(), format!("{} {what}", node_store.node)]);
    }
    let moves = overview
        .moves
        .iter()
        .filter(|replica_move| replica_move.range == number);
    let mut changes: Vec<_> = moves.map(|replica_move| replica_move.why.clone()).collect();
    if !range.is_membership_stable && changes.is_empty() {
        changes.push("its members or bounds are changing".to_owned());
    }
    let stuck = overview.stuck.iter().filter(|(range, _)| *range == number);
    let changes = changes
        .into_iter()
        .map(|why| ["changes", &why].map(str::to_owned));
    rows.extend(changes);
    rows.extend(stuck.map(|(_, why)| ["stuck", why].map(str::to_owned)));
    let rows: Vec<_> = rows.into_iter().map(|row| row.to_vec()).collect();
    table(&rows)
}

/// The replication progress of the replica on node `to`, the target of a move, as one line.
pub(crate) fn progress(range: &RangeReport, to: NodeId) -> String {
    let mut members = range.membership.members.iter();
    let number = range.descriptor.range;
    match members.find(|(_, node_store)| node_store.node == to) {
        Some((replica, _)) => format!("{to} {}\n", member_status(range, *replica)),
        None => format!("{to} is receiving a replica of range {number}\n"),
    }
}

/// Describes a member's role and lag.
fn member_status(range: &RangeReport, replica: ReplicaId) -> String {
    if replica == range.leader.replica {
        return "leads".to_owned();
    }
    let votes = range.membership.voters().contains(&replica);
    let role = if votes { "votes" } else { "catches up" };
    let lag = range.lags.iter().find(|(member, _)| *member == replica);
    match lag.and_then(|(_, behind)| *behind) {
        Some(0) => format!("{role}, up to date"),
        Some(entries) => format!("{role}, {entries} entries behind"),
        None => format!("{role}, progress not reported"),
    }
}

/// The members' nodes, with learners marked.
fn members(range: &RangeReport) -> Vec<String> {
    let voters = range.membership.voters();
    let mut members: Vec<_> = range.membership.members.iter().collect();
    members.sort_by_key(|(_, node_store)| node_store.node);
    let members = members
        .into_iter()
        .map(|(replica, node_store)| match voters.contains(replica) {
            true => node_store.node.to_string(),
            false => format!("{} (catches up)", node_store.node),
        });
    members.collect()
}

fn tables(tables: &[String]) -> String {
    let shown = tables.iter().take(TABLES_MAX).cloned();
    let mut shown: Vec<_> = shown.collect();
    let more = tables.len().saturating_sub(TABLES_MAX);
    if more > 0 {
        shown.push(format!("{more} more"));
    }
    match shown.is_empty() {
        true => "-".to_owned(),
        false => shown.join(", "),
    }
}

/// Truncates the text of a key to [`KEY_MAX`] characters.
pub(super) fn shortened(text: &str) -> String {
    match text.chars().count() > KEY_MAX {
        true => text.chars().take(KEY_MAX - 2).chain("..".chars()).collect(),
        false => text.to_owned(),
    }
}

/// Formats a size with a unit and one decimal place.
fn size(bytes: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    let mut tenths = bytes.saturating_mul(10);
    let mut unit = "B";
    for next in UNITS {
        if tenths < 10_240 {
            break;
        }
        (tenths, unit) = (tenths / 1_024, next);
    }
    match unit {
        "B" => format!("{bytes} B"),
        _ => format!("{}.{} {unit}", tenths / 10, tenths % 10),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_keys_and_table_lists_are_abbreviated() {
        for (bytes, text) in [
            (0, "0 B"),
            (1_023, "1023 B"),
            (1_024, "1.0 KiB"),
            (1_600, "1.5 KiB"),
            (128 << 20, "128.0 MiB"),
            (3 << 40, "3.0 TiB"),
        ] {
            assert_eq!(size(bytes), text);
        }
        assert_eq!(shortened("äöü"), "äöü");
        let long = shortened(&"ä".repeat(50));
        assert!(long.chars().count() == KEY_MAX && long.ends_with(".."));
        let many: Vec<_> = (0..5).map(|n| format!("t{n}")).collect();
        assert_eq!(tables(&many), "t0, t1, t2, 2 more");
        assert_eq!(tables(&[]), "-");
    }
}
