//! Renders the cluster's state as text tables for the admin pages and the CLI, and as Prometheus metrics.

use std::collections::BTreeMap;
use std::fmt::Write;

use pontoon_kv::cluster::{
    ClusterVersion, NodeState, NodeStatus, Notice, Overview, RangeReport, View,
};
use pontoon_kv::db::Node;
use pontoon_kv::{Key, NodeId, StoredBytes, keys};
use pontoon_sql::pg_catalog::NamedSpan;

use super::ranges::shortened;
use crate::diagnosis::Diagnosis;
use crate::health::Monitor;
use crate::metrics::histogram;
use crate::rpc::{ClassStats, Network};

/// This node's view of the cluster, and the ranges that it leads.
pub(crate) fn page(monitor: &Monitor) -> String {
    let (node, diagnosis) = (monitor.db().node(), monitor.diagnosis());
    let mut leads = node.store.report().leads;
    for range in &mut leads {
        let span = &mut range.descriptor.span;
        omit_values(&mut span.start);
        omit_values(&mut span.end);
    }
    format!(
        "{}\n{}\n{}\nRanges that {} leads\n\n{}",
        diagnosis.lines() + &super::clocks::lines(monitor.db()),
        nodes(&diagnosis.view, &diagnosis.troubles),
        version(monitor.db().cluster_version(), &diagnosis.view),
        node.id(),
        ranges(&leads, &[])
    )
}

/// Cuts a key after the ids of its table and index, or else after its kind: the admin pages need no login.
fn omit_values(key: &mut Key) {
    key.truncate(match key.first() {
        Some(&keys::TABLE) => keys::INDEX_PREFIX_LEN,
        _ => 1,
    });
}

/// The cluster version as a line, with the nodes that hold it back.
pub(crate) fn version(version: ClusterVersion, view: &View) -> String {
    let latest = ClusterVersion::LATEST;
    let members = view
        .nodes
        .iter()
        .filter(|status| status.row.state != NodeState::Gone);
    let awaited: Vec<_> = members
        .filter(|status| !status.alive || status.row.supported_version() < latest)
        .map(|status| status.row.node_store.node.to_string())
        .collect();
    if version >= latest || awaited.is_empty() {
        return format!("cluster version {version}\n");
    }
    let awaited = awaited.join(", ");
    format!("cluster version {version}; version {latest} waits for {awaited} to run this release\n")
}

/// Why under-replicated ranges cannot get another replica, one line each: the first few, then the total
/// count. `reasons` holds range ids with their reason.
pub(crate) fn stuck(reasons: &[(u64, String)]) -> String {
    const SHOWN: usize = 3;
    let lines = reasons.iter().take(SHOWN);
    let mut text: String = lines.map(|(_, why)| format!("stuck: {why}\n")).collect();
    if reasons.len() > SHOWN {
        let all = reasons.len();
        let _ = writeln!(
            text,
            "stuck: {all} ranges in all; `pontoon range status N` shows one"
        );
    }
    text
}

/// The nodes as a table. `replicas` and `leads` count the ranges that a node holds and leads; `data` and
/// `free` are the size of its data and its free disk space.
pub(crate) fn nodes(view: &View, troubles: &BTreeMap<NodeId, Notice>) -> String {
    let head = [
        "node", "address", "sql", "roles", "state", "replicas", "leads", "data", "free", "locality",
    ];
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    // Decommissioned nodes stay in the view only so that their connections can be refused.
    let is_member = |status: &&NodeStatus| status.row.state != NodeState::Gone;
    for status in view.nodes.iter().filter(is_member) {
        let node = status.row.node_store.node;
        rows.push(row(status, view.coordinator == node, troubles.get(&node)));
    }
    table(&rows)
}

/// Whether a node has lost the data role, which lets it hold replicas, and still has replicas to move away.
fn is_vacating(status: &NodeStatus) -> bool {
    !status.row.roles.data && status.replicas > 0
}

/// Whether a leaving node can be removed: all ranges are reported, none lists it, and it has closed its replicas.
/// An unresponsive node cannot report closing them, so its replica count is ignored.
pub(crate) fn is_vacated(overview: &Overview, status: &NodeStatus) -> bool {
    let is_member = overview.memberships_of(status.row.node_store.node) > 0;
    overview.gaps().is_empty() && !is_member && (status.replicas == 0 || !status.alive)
}

/// The remaining replica count of each node that has lost the data role, one line each.
pub(crate) fn non_data_nodes_with_replicas(view: &View) -> String {
    let nodes = view.nodes.iter().filter(|status| is_vacating(status));
    let lines = nodes.map(|status| {
        let (node, left) = (status.row.node_store.node, status.replicas);
        format!("\n{node} has no data role: {left} replicas remain to be moved to other nodes\n")
    });
    lines.collect()
}

/// Ranges as a table. `names` has readable bounds in the order of `ranges`; if it is empty, the bounds are in
/// hexadecimal. The column `behind` has the members' replication lags in log entries.
pub(crate) fn ranges(ranges: &[RangeReport], names: &[NamedSpan]) -> String {
    let head = [
        "range", "from", "to", "leader", "members", "behind", "bytes",
    ];
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    for (index, range) in ranges.iter().enumerate() {
        let (span, named) = (&range.descriptor.span, names.get(index));
        let voters = range.membership.voters();
        let members = range
            .membership
            .members
            .iter()
            .map(|(replica, node_store)| {
                let votes = voters.contains(replica);
                format!(
                    "{}{}",
                    node_store.node,
                    if votes { "" } else { " (learns)" }
                )
            });
        let behind = range.lags.iter().map(|(_, behind)| match behind {
            Some(entries) => entries.to_string(),
            None => "?".to_owned(),
        });
        rows.push(vec![
            range.descriptor.range.to_string(),
            named.map_or_else(|| hex_key(&span.start), |named| shortened(&named.start)),
            named.map_or_else(|| end(&span.end), |named| shortened(&named.end)),
            range.leader.node_store.node.to_string(),
            members.collect::<Vec<_>>().join(", "),
            behind.collect::<Vec<_>>().join(", "),
            range.bytes.to_string(),
        ]);
    }
    table(&rows)
}

/// A node's row in the table of `nodes`. The coordinator is the node that manages the cluster metadata.
fn row(status: &NodeStatus, is_coordinator: bool, notice: Option<&Notice>) -> Vec<String> {
    let NodeStatus { row, usage, .. } = status;
    let trouble = notice.and_then(|notice| notice.troubles.last());
    let state = match (row.state, status.alive, status.stopping) {
        (NodeState::Leaving, ..) => "leaving",
        (NodeState::Gone, ..) => "gone",
        (NodeState::Active, false, _) => "silent",
        (NodeState::Active, true, true) => "stopping",
        (NodeState::Active, true, false) if is_vacating(status) => "moving replicas away",
        (NodeState::Active, true, false) if is_coordinator => "alive, coordinates",
        (NodeState::Active, true, false) => "alive",
    };
    vec![
        row.node_store.node.to_string(),
        row.rpc.clone(),
        row.sql.clone(),
        row.roles.to_string(),
        trouble
            .map_or(state, |trouble| trouble.kind.label())
            .to_owned(),
        status.replicas.to_string(),
        if status.alive { status.leads } else { 0 }.to_string(),
        format!("{} MiB", usage.data_bytes >> 20),
        format!("{} MiB", usage.free_bytes >> 20),
        row.locality_text(),
    ]
}

/// Name, type, help and value of the metrics aggregated over a node's ranges.
fn range_metrics(node: &Node) -> [(&'static str, &'static str, &'static str, u64); 12] {
    let (gauges, totals) = (node.store.range_metrics(), node.store.host().counts());
    let count = |count: usize| count as u64;
    [
        (
            "replicas",
            "gauge",
            "Replicas on this node.",
            count(gauges.replicas),
        ),
        (
            "leaders",
            "gauge",
            "Ranges that this node leads.",
            count(gauges.leaders),
        ),
        (
            "replicas_quiescent",
            "gauge",
            "Replicas of idle ranges, which send no heartbeats.",
            count(gauges.quiescent),
        ),
        (
            "replicas_without_quorum",
            "gauge",
            "Replicas on this node that neither lead a majority nor have recent contact with a leader.",
            count(gauges.without_quorum),
        ),
        (
            "replicas_behind",
            "gauge",
            "Replicas on any node that lag far behind a leader on this node.",
            count(gauges.behind),
        ),
        (
            "range_requests_per_second",
            "gauge",
            "Requests per second to the ranges that this node leads.",
            gauges.requests,
        ),
        (
            "range_bytes",
            "gauge",
            "Approximate bytes of the ranges that this node leads.",
            gauges.bytes,
        ),
        (
            "raft_proposals_total",
            "counter",
            "Commands that this node has proposed to its ranges.",
            totals.proposals,
        ),
        (
            "carried_commits_total",
            "counter",
            "Commits that have shared a log entry of another range, because this node was busy.",
            gauges.carried_commits,
        ),
        (
            "raft_elections_total",
            "counter",
            "Elections that replicas on this node have won.",
            totals.elections,
        ),
        (
            "raft_snapshots_sent_total",
            "counter",
            "Snapshots sent to other nodes.",
            totals.snapshots_sent,
        ),
        (
            "raft_snapshots_received_total",
            "counter",
            "Snapshots received from other nodes.",
            totals.snapshots_received,
        ),
    ]
}

/// Metrics of the node's data files.
fn file_metrics(node: &Node) -> [(&'static str, &'static str, &'static str, u64); 2] {
    let StoredBytes { rows, history } = node.store.file_bytes();
    [
        (
            "disk_row_bytes",
            "Bytes of the files of rows and indexes on this node.",
            rows,
        ),
        (
            "disk_history_bytes",
            "Bytes of the files of replaced and deleted rows on this node.",
            history,
        ),
    ]
    .map(|(name, help, bytes)| (name, "gauge", help, bytes))
}

/// Metrics of the cluster's health as seen by this node.
fn health_metrics(diagnosis: &Diagnosis) -> [(&'static str, &'static str, &'static str, u64); 4] {
    [
        (
            "nodes_silent",
            "Nodes that do not answer this one.",
            diagnosis.silent_since.len(),
        ),
        (
            "nodes_in_trouble",
            "Nodes that report a trouble, such as a disk that hangs or fails.",
            diagnosis.troubles.len(),
        ),
        (
            "ranges_unavailable",
            "Ranges of the cluster without a majority of responsive voters.",
            diagnosis.unavailable.len(),
        ),
        (
            "ranges_underreplicated",
            "Ranges of the cluster that have a majority, but a voter on an unresponsive node.",
            diagnosis.degraded,
        ),
    ]
    .map(|(name, help, count)| (name, "gauge", help, count as u64))
}

/// Reads one counter of a message class.
type CounterReader = fn(&ClassStats) -> u64;

/// Appends the cluster metrics in Prometheus' text format.
pub(crate) fn metrics(monitor: &Monitor, network: Option<&Network>, to: &mut String) {
    let node = monitor.db().node();
    let figures = range_metrics(node).into_iter().chain(file_metrics(node));
    let figures = figures.chain([(
        "cluster_version",
        "gauge",
        "The cluster version as this node knows it.",
        u64::from(monitor.db().cluster_version().0),
    )]);
    let figures = figures.chain([(
        "clocks_wrong",
        "gauge",
        "Nodes whose clocks are over five seconds from the cluster's time.",
        super::clocks::wrong_count(monitor.db()),
    )]);
    for (name, kind, help, value) in figures.chain(health_metrics(&monitor.diagnosis())) {
        let _ = write!(
            to,
            "# HELP pontoon_{name} {help}\n# TYPE pontoon_{name} {kind}\npontoon_{name} {value}\n"
        );
    }
    let (name, help) = (
        "commit_duration_seconds",
        "Duration of commits that write, including those of internal transactions.",
    );
    histogram(node.txn_context.commit_times(), name, help, to);
    let Some(network) = network else { return };
    let _ = write!(
        to,
        "# HELP pontoon_rpc_connections Connections to other nodes.\n\
         # TYPE pontoon_rpc_connections gauge\npontoon_rpc_connections {}\n",
        network.connections()
    );
    let stats = network.stats();
    let values: [(&str, &str, CounterReader); 5] = [
        (
            "sent",
            "Messages sent to other nodes, by class.",
            |traffic| traffic.sent,
        ),
        ("answered", "Messages that were answered.", |traffic| {
            traffic.received
        }),
        ("sent_bytes", "Bytes of the messages sent.", |traffic| {
            traffic.sent_bytes
        }),
        ("answered_bytes", "Bytes of the answers.", |traffic| {
            traffic.received_bytes
        }),
        ("failed", "Messages without an answer.", |traffic| {
            traffic.failures
        }),
    ];
    for (name, help, value) in values {
        let _ = write!(
            to,
            "# HELP pontoon_rpc_{name}_total {help}\n# TYPE pontoon_rpc_{name}_total counter\n"
        );
        for traffic in &stats {
            let (class, value) = (traffic.class, value(traffic));
            let _ = writeln!(to, "pontoon_rpc_{name}_total{{class=\"{class}\"}} {value}");
        }
    }
}

/// Formats a range's end key: `end` at the end of the user key space, otherwise hexadecimal.
fn end(end_key: &[u8]) -> String {
    match end_key == keys::user_span().end {
        true => "end".to_owned(),
        false => hex_key(end_key),
    }
}

/// A key in hexadecimal, truncated if it is long.
pub(crate) fn hex_key(key: &[u8]) -> String {
    const SHOWN: usize = 24;
    let mut text = String::new();
    for byte in key.iter().take(SHOWN) {
        let _ = write!(text, "{byte:02x}");
    }
    if key.len() > SHOWN {
        text.push_str("..");
    }
    if text.is_empty() {
        "-".to_owned()
    } else {
        text
    }
}

/// Formats rows as aligned columns.
pub(crate) fn table(rows: &[Vec<String>]) -> String {
    let columns = rows.iter().map(Vec::len).max().unwrap_or_default();
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells
            .map(|cell| cell.chars().count())
            .max()
            .unwrap_or_default()
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut text = String::new();
    for row in rows {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            let _ = write!(line, "{cell:width$}  ");
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}
