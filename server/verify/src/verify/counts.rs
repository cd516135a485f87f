//! Checks numbers that are allocated as `max + 1`: they are unique, and increase in real-time order.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use pontoon_client::{Client, WireError};

use super::worker::{TimedOutcome, Worker, query_i64};
use super::{Checker, Level, TxnOutcome, locked};

/// The checker.
#[derive(Default)]
pub(super) struct Counts {
    /// Counts the transactions of all clients; each derives the primary key of its row from this number.
    next_serial: AtomicU64,
    /// Each committed transaction with the number that it allocated.
    numbers: Mutex<Vec<(TimedOutcome, i64)>>,
}

impl Checker for Counts {
    fn name(&self) -> &'static str {
        "counts"
    }

    fn about(&self) -> &'static str {
        "numbers allocated as max + 1 are unique and increase in real-time order"
    }

    fn create_statements(&self) -> Vec<String> {
        vec![
            "CREATE TABLE counts (id bigint PRIMARY KEY, n bigint NOT NULL)".to_owned(),
            "CREATE INDEX ON counts (n)".to_owned(),
        ]
    }

    fn split_statement(&self) -> Option<&'static str> {
        Some("ALTER TABLE counts SPLIT AT VALUES (400), (800), (1200)")
    }

    fn step(&self, worker: &mut Worker<'_>) {
        // Consecutive inserts get keys in different ranges. 797 is coprime to 1,600, so this permutes each
        // block of 1,600 keys.
        let serial = self.next_serial.fetch_add(1, Ordering::Relaxed);
        let id = serial / 1_600 * 1_600 + serial * 797 % 1_600;
        let mut n = 0;
        let ended = worker.transaction(|client| {
            n = 1 + query_i64(client, "SELECT max(n) FROM counts")?;
            client
                .query(&format!("INSERT INTO counts VALUES ({id}, {n})"))
                .map(drop)
        });
        if ended.txn_outcome == TxnOutcome::Committed {
            locked(&self.numbers).push((ended, n));
        }
    }

    fn find_anomalies(&self, _: &mut Client, level: Level) -> Result<Vec<String>, WireError> {
        Ok(find_anomalies(&mut locked(&self.numbers), level))
    }
}

fn find_anomalies(numbers: &mut [(TimedOutcome, i64)], level: Level) -> Vec<String> {
    let mut anomalies = Vec::new();
    numbers.sort_unstable_by_key(|(_, n)| *n);
    for pair in numbers.windows(2) {
        if let [(first, a), (second, b)] = pair {
            if a == b && level >= Level::Serializable {
                anomalies.push(format!("{a} was allocated twice"));
            } else if second.end_ns < first.start_ns && level == Level::Strict {
                anomalies.push(format!("{b} was allocated before {a} was requested"));
            }
        }
    }
    anomalies
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_and_out_of_order_numbers_are_anomalies() {
        let taken = |began, ended, n| {
            let txn_outcome = TxnOutcome::Committed;
            (
                TimedOutcome {
                    txn_outcome,
                    start_ns: began,
                    end_ns: ended,
                },
                n,
            )
        };
        let found = |mut all: Vec<_>| find_anomalies(&mut all, Level::Strict).len();
        assert_eq!(
            found(vec![taken(0, 5, 2), taken(1, 2, 1), taken(6, 7, 3)]),
            0
        );
        assert_eq!(found(vec![taken(0, 5, 1), taken(1, 2, 1)]), 1);
        assert_eq!(found(vec![taken(0, 1, 2), taken(3, 4, 1)]), 1);
    }
}
