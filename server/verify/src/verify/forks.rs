//! Checks for long forks: two readers never see two independent writes in opposite orders.
//! REPEATABLE READ and SERIALIZABLE guarantee this.

#![expect(clippy::indexing_slicing, reason = "a permutation of two indexes")]

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pontoon_client::{Client, WireError};

use super::worker::{Worker, query_i64};
use super::{Checker, Level, TxnOutcome, locked};

/// Operations, over all clients, after which the clients move to a new pair of rows.
const STEPS_PER_PAIR: u64 = 12;
/// The key distance between the two rows of a pair, which puts them in different ranges (separately
/// replicated spans of keys).
const KEY_DISTANCE: u64 = 1_000_000;

/// The checker.
#[derive(Default)]
pub(super) struct Forks {
    steps: AtomicU64,
    /// For each pair of rows, whether a reader saw only the first, and only the second.
    seen: Mutex<BTreeMap<u64, [bool; 2]>>,
}

impl Checker for Forks {
    fn name(&self) -> &'static str {
        "forks"
    }

    fn about(&self) -> &'static str {
        "all readers see two writes in the same order (long fork)"
    }

    fn create_statements(&self) -> Vec<String> {
        vec!["CREATE TABLE forks (id bigint PRIMARY KEY)".to_owned()]
    }

    fn split_statement(&self) -> Option<&'static str> {
        Some("ALTER TABLE forks SPLIT AT VALUES (1000000)")
    }

    fn step(&self, worker: &mut Worker<'_>) {
        let pair = self.steps.fetch_add(1, Ordering::Relaxed) / STEPS_PER_PAIR;
        let rows = [pair, pair + KEY_DISTANCE];
        if worker.draw(4) == 0 {
            let row = if worker.draw(2) == 0 {
                rows[0]
            } else {
                rows[1]
            };
            worker.statement(&format!(
                "INSERT INTO forks VALUES ({row}) ON CONFLICT DO NOTHING"
            ));
            return;
        }
        let reads_in_reverse = worker.draw(2) == 0;
        // Lets a write happen between the two reads.
        let pause = Duration::from_millis(worker.draw(6));
        let mut visible = [false; 2];
        let ended = worker.transaction(|client| {
            let mut count_row = |at: usize| {
                let row = if at == 0 { rows[0] } else { rows[1] };
                query_i64(
                    client,
                    &format!("SELECT count(*) FROM forks WHERE id = {row}"),
                )
            };
            let order = if reads_in_reverse { [1, 0] } else { [0, 1] };
            visible[order[0]] = count_row(order[0])? > 0;
            std::thread::sleep(pause);
            visible[order[1]] = count_row(order[1])? > 0;
            Ok(())
        });
        if ended.txn_outcome == TxnOutcome::Committed && visible[0] != visible[1] {
            let mut seen = locked(&self.seen);
            let seen = seen.entry(pair).or_default();
            seen[0] |= visible[0];
            seen[1] |= visible[1];
        }
    }

    fn find_anomalies(&self, _: &mut Client, level: Level) -> Result<Vec<String>, WireError> {
        let seen = locked(&self.seen);
        let forked = seen.iter().filter(|(_, seen)| seen[0] && seen[1]);
        let forked = forked.filter(|_| level >= Level::RepeatableRead);
        Ok(forked
            .map(|(n, _)| {
                format!(
                    "of rows {n} and {}, each was seen without the other",
                    n + KEY_DISTANCE
                )
            })
            .collect())
    }
}
