//! [`StatementStatistics`]: a row of `pg_stat_statements`, exchanged between nodes and summed.

use serde::{Deserialize, Serialize};

use crate::oid::Oid;

/// Totals over all successful executions of one statement.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct StatementStatistics {
    /// The role that has run it.
    pub role: Oid,
    /// Its database.
    pub database: Oid,
    /// Its fingerprint: the column `queryid`.
    pub id: i64,
    /// The text of its first run, without constants.
    pub query: String,
    /// Rows that it has returned or changed.
    pub rows: u64,
    /// Its durations.
    pub times: Durations,
}

/// The conflicts with other transactions that one statement has met: a row of `pontoon_internal.conflicts`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StatementConflicts {
    /// The role that has run it.
    pub role: Oid,
    /// Its database.
    pub database: Oid,
    /// Its fingerprint: the column `queryid`.
    pub id: i64,
    /// Its text without constants; empty if that is no longer known.
    pub query: String,
    /// How often the node has repeated the statement or its transaction.
    pub retries: u64,
    /// How often the client has received `40001` or `40P01`.
    pub failures: u64,
}

/// The waits of one statement for other nodes: a row of `pontoon_internal.round_trips`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StatementTraffic {
    /// The role that has run it.
    pub role: Oid,
    /// Its database.
    pub database: Oid,
    /// Its fingerprint: the column `queryid`.
    pub id: i64,
    /// Its text without constants.
    pub query: String,
    /// Its successful runs.
    pub calls: u64,
    /// The round trips of all runs.
    pub round_trips: u64,
    /// The commits that have followed it: single-range, linked, async, two-phase and large ones.
    pub commits: [u64; 5],
}

/// A summary of one or more durations.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct Durations {
    /// How many there are.
    pub calls: u64,
    /// Their sum.
    pub total_ms: f64,
    /// The shortest.
    pub min_ms: f64,
    /// The longest.
    pub max_ms: f64,
    /// The sum of their squares.
    squares: f64,
}

impl Durations {
    /// The summary of a single duration.
    pub fn of(ms: f64) -> Self {
        Self {
            calls: 1,
            total_ms: ms,
            min_ms: ms,
            max_ms: ms,
            squares: ms * ms,
        }
    }

    /// Merges another summary.
    pub fn add(&mut self, other: Self) {
        self.calls += other.calls;
        self.total_ms += other.total_ms;
        self.min_ms = self.min_ms.min(other.min_ms);
        self.max_ms = self.max_ms.max(other.max_ms);
        self.squares += other.squares;
    }

    /// Their mean.
    pub fn mean_ms(&self) -> f64 {
        self.total_ms / self.calls as f64
    }

    /// Their population standard deviation.
    pub fn deviation_ms(&self) -> f64 {
        let variance = self.squares / self.calls as f64 - self.mean_ms().powi(2);
        variance.max(0.0).sqrt()
    }
}

/// Selects statements; a `None` field matches any.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct StatementFilter {
    /// Those of one role.
    pub role: Option<Oid>,
    /// Their database.
    pub database: Option<Oid>,
    /// Their fingerprint.
    pub id: Option<i64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_add_up() {
        let mut all = Durations::of(2.0);
        for ms in [4.0, 4.0, 4.0, 5.0, 5.0, 7.0, 9.0] {
            all.add(Durations::of(ms));
        }
        assert_eq!((all.calls, all.min_ms, all.max_ms), (8, 2.0, 9.0));
        assert_eq!((all.mean_ms(), all.deviation_ms()), (5.0, 2.0));
    }
}
