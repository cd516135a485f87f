//! The counters of a node's SQL front end, its disk and memory gauges, and their Prometheus text.

use std::fmt::Write;
use std::time::Instant;

use pontoon_kv::DiskStats;
use pontoon_kv::counter::{Counter, Histogram};
use pontoon_sql::memory_limit::used_bytes;

/// Appends a histogram in Prometheus' text format.
pub(crate) fn histogram(durations: &Histogram, name: &str, help: &str, to: &mut String) {
    let _ = writeln!(
        to,
        "# HELP pontoon_{name} {help}\n# TYPE pontoon_{name} histogram"
    );
    let mut all = 0;
    for (bound, count) in durations.cumulative() {
        let bound = bound.map_or_else(
            || "+Inf".to_owned(),
            |bound| bound.as_secs_f64().to_string(),
        );
        let _ = writeln!(to, "pontoon_{name}_bucket{{le=\"{bound}\"}} {count}");
        all = count;
    }
    let sum = durations.sum().as_secs_f64();
    let _ = writeln!(to, "pontoon_{name}_sum {sum}\npontoon_{name}_count {all}");
}

/// Values sampled at scrape time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Gauges {
    /// Disk space.
    pub(crate) disk_space: DiskStats,
    /// The size of the column cache, which holds scanned table rows in columnar form.
    pub(crate) column_cache_bytes: u64,
    pub(crate) column_cache_disk_bytes: u64,
    /// The tasks of distributed queries, and the memory that the operators of all queries hold.
    pub(crate) query_tasks: u64,
    pub(crate) query_memory_bytes: u64,
    /// Successful replays of transactions.
    pub(crate) replays: u64,
}

/// The counters of a node's SQL connections and statements.
pub(crate) struct Metrics {
    started: Instant,
    /// Connections accepted.
    pub(crate) connections: Counter,
    /// Sessions past their start-up that have ended.
    pub(crate) sessions_ended: Counter,
    /// Sessions past their start-up.
    pub(crate) sessions_started: Counter,
    /// Statements run.
    pub(crate) statements: Counter,
    /// Statement latency, up to the last row.
    pub(crate) statement_times: Histogram,
    /// Errors sent to clients.
    pub(crate) errors: Counter,
}

impl Metrics {
    /// Zeroed counters; uptime starts now.
    pub(crate) fn new() -> Self {
        Self {
            started: Instant::now(),
            connections: Counter::default(),
            sessions_ended: Counter::default(),
            sessions_started: Counter::default(),
            statements: Counter::default(),
            statement_times: Histogram::default(),
            errors: Counter::default(),
        }
    }

    /// The number of open sessions.
    pub(crate) fn sessions(&self) -> u64 {
        self.sessions_started
            .value()
            .saturating_sub(self.sessions_ended.value())
    }

    /// Seconds since the node started.
    pub(crate) fn uptime_s(&self) -> u64 {
        self.started.elapsed().as_secs()
    }

    /// In Prometheus' text format.
    pub(crate) fn prometheus(&self, gauges: Gauges) -> String {
        let (disk, cache) = (gauges.disk_space, gauges.column_cache_bytes);
        let floor = disk.free_bytes.map(|_| disk.floor_bytes);
        let resident = used_bytes().map(|bytes| bytes as u64);
        #[rustfmt::skip]
        let metrics = [
            ("uptime_seconds", "gauge", "Seconds since start.", Some(self.uptime_s())),
            ("sessions", "gauge", "Open sessions.", Some(self.sessions())),
            ("connections_total", "counter", "Connections accepted.", Some(self.connections.value())),
            ("statements_total", "counter", "Statements run.", Some(self.statements.value())),
            ("errors_total", "counter", "Errors sent to clients.", Some(self.errors.value())),
            ("replays_total", "counter", "Conflicts that a replay of the transaction has resolved.", Some(gauges.replays)),
            ("column_cache_bytes", "gauge", "Memory of the column cache.", Some(cache)),
            ("column_cache_disk_bytes", "gauge", "Files of the column cache.", Some(gauges.column_cache_disk_bytes)),
            ("query_tasks", "gauge", "Tasks of distributed queries on this node.", Some(gauges.query_tasks)),
            ("query_memory_bytes", "gauge", "Memory that the operators of queries hold.", Some(gauges.query_memory_bytes)),
            ("disk_free_bytes", "gauge", "Free bytes on the disk of the data directory.", disk.free_bytes),
            ("disk_floor_bytes", "gauge", "Free bytes below which writes are refused.", floor),
            ("disk_full", "gauge", "1 while a full disk stops writes.", Some(disk.refuses.into())),
            ("resident_memory_bytes", "gauge", "Memory of the process.", resident),
        ];
        let mut text = String::new();
        for (name, kind, help, value) in metrics {
            let Some(value) = value else { continue };
            // Writing to a string cannot fail.
            let _ = write!(
                text,
                "# HELP pontoon_{name} {help}\n# TYPE pontoon_{name} {kind}\npontoon_{name} {value}\n"
            );
        }
        let (name, help) = (
            "statement_duration_seconds",
            "Duration of statements, up to their last row.",
        );
        histogram(&self.statement_times, name, help, &mut text);
        text
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn prometheus_text() {
        let m = Metrics::new();
        m.statements.add();
        m.statements.add();
        for micros in [1_000, 1_001, 90_000_000] {
            m.statement_times.observe(Duration::from_micros(micros));
        }
        let text = m.prometheus(Gauges::default());
        for line in [
            "bucket{le=\"0.00025\"} 0",
            "bucket{le=\"0.001\"} 1",
            "bucket{le=\"60\"} 2",
            "bucket{le=\"+Inf\"} 3",
            "sum 90.002001",
            "count 3",
        ] {
            let line = format!("\npontoon_statement_duration_seconds_{line}\n");
            assert!(text.contains(&line), "{line} in {text}");
        }
        assert!(text.contains("\npontoon_statements_total 2\n"));
        assert!(text.contains("\npontoon_disk_full 0\n"));
    }
}
