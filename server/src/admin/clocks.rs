//! States what the cluster has seen of its nodes' clocks, for the health check, the commands and the metrics.

use std::fmt::Write;

use pontoon_kv::Db;
use pontoon_kv::oracle::{ClockStatus, duration_text};

use super::cluster::table;

/// A line for each wrong clock, with advice; nothing if all are in order.
pub(crate) fn lines(db: &Db) -> String {
    db.clock_status()
        .map(|status| status.lines())
        .unwrap_or_default()
}

/// The cluster's time and a table of the clocks.
pub(crate) fn page(status: &ClockStatus) -> String {
    let text = |time_ms| {
        let time = chrono::DateTime::from_timestamp_millis(time_ms).unwrap_or_default();
        time.format("%Y-%m-%d %H:%M:%S UTC").to_string()
    };
    let lead_ms = status.timeline.lead_ms();
    let time_ms = status.now_ms - lead_ms;
    let mut page = format!("the cluster's time is {}\n", text(time_ms));
    if lead_ms > 0 {
        let lead = duration_text(lead_ms);
        let _ = writeln!(
            page,
            "its timestamps are {lead} ahead of that, which it allows for"
        );
    }
    let mut rows = vec![["node", "clock", "ahead by"].map(str::to_owned).to_vec()];
    rows.extend(status.skews.iter().map(|(node, skew_ms)| {
        vec![
            node.to_string(),
            text(time_ms + skew_ms),
            format!("{skew_ms} ms"),
        ]
    }));
    format!("{page}{}\n{}", status.lines(), table(&rows))
}

/// The number of nodes with a wrong clock.
pub(super) fn wrong_count(db: &Db) -> u64 {
    db.clock_status()
        .map_or(0, |status| status.wrong_clocks().count() as u64)
}
