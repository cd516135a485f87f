//! Checks rows that one client writes in sequence (a chain): a reader that sees one sees all earlier ones.
//! REPEATABLE READ and SERIALIZABLE guarantee this.

use std::sync::Mutex;
use std::time::Duration;

use pontoon_client::{Client, WireError};

use super::worker::{Worker, query_i64};
use super::{Checker, Level, TxnOutcome, locked};

/// Row `n` of a chain has the key prefix `n % SLOTS`. The table is split at each such slot, so consecutive rows
/// are in different ranges (separately replicated spans of keys).
const SLOTS: u64 = 5;

/// How many rows ahead of the writer a reader may start.
const AHEAD: u64 = 16;

/// The checker.
#[derive(Default)]
pub(super) struct Chains {
    /// How many rows each client has begun to write; all but the last are committed.
    begun: Mutex<Vec<u64>>,
    anomalies: Mutex<Vec<String>>,
}

impl Chains {
    fn write(&self, worker: &mut Worker<'_>) {
        let chain = worker.number;
        let next = {
            let mut begun = locked(&self.begun);
            if begun.len() <= chain {
                begun.resize(chain + 1, 0);
            }
            let Some(begun) = begun.get_mut(chain) else {
                return;
            };
            *begun += 1;
            *begun
        };
        let insert = format!(
            "INSERT INTO chains VALUES ({}, {chain}, {next}) ON CONFLICT DO NOTHING",
            next % SLOTS
        );
        if worker.statement(&insert).0.txn_outcome != TxnOutcome::Committed
            && let Some(begun) = locked(&self.begun).get_mut(chain)
        {
            // Retry the same row until it commits.
            *begun -= 1;
        }
    }
}

impl Checker for Chains {
    fn name(&self) -> &'static str {
        "chains"
    }

    fn about(&self) -> &'static str {
        "a read that sees a write also sees all writes acknowledged before it (causal reverse)"
    }

    fn create_statements(&self) -> Vec<String> {
        vec![
            "CREATE TABLE chains (slot bigint, chain bigint, n bigint, \
             PRIMARY KEY (slot, chain, n))"
                .to_owned(),
        ]
    }

    fn split_statement(&self) -> Option<&'static str> {
        Some("ALTER TABLE chains SPLIT AT VALUES (1), (2), (3), (4)")
    }

    fn step(&self, worker: &mut Worker<'_>) {
        // Writers only write, so that many writes overlap the reads.
        if worker.number.is_multiple_of(2) {
            return self.write(worker);
        }
        let chains = locked(&self.begun).len() as u64;
        let chain = worker.draw(chains);
        let begun = locked(&self.begun)
            .get(usize::try_from(chain).unwrap_or(usize::MAX))
            .copied();
        let Some(begun) = begun.filter(|begun| *begun > 2) else {
            return;
        };
        // Read near the writer's expected position, so that it may commit two rows between two reads.
        let first = begun - 2 + worker.draw(AHEAD);
        let rows = [first, first + 1, first + 2, first + 3];
        let mut visible = [false; 4];
        // Lets the writer advance between two reads.
        let pause = Duration::from_millis(worker.draw(6));
        let ended = worker.transaction(|client| {
            for (n, visible) in rows.iter().zip(&mut visible) {
                let slot = n % SLOTS;
                std::thread::sleep(pause);
                *visible = query_i64(client, &format!(
                    "SELECT count(*) FROM chains WHERE slot = {slot} AND chain = {chain} AND n = {n}"
                ))? > 0;
            }
            Ok(())
        });
        // No visible row may follow an invisible one.
        let is_prefix = visible.is_sorted_by(|earlier, later| earlier >= later);
        if ended.txn_outcome == TxnOutcome::Committed && !is_prefix {
            let text = format!("rows {rows:?} of chain {chain} had visibility {visible:?}");
            locked(&self.anomalies).push(text);
        }
    }

    fn find_anomalies(&self, _: &mut Client, level: Level) -> Result<Vec<String>, WireError> {
        let anomalies = locked(&self.anomalies).clone().into_iter();
        Ok(anomalies
            .filter(|_| level >= Level::RepeatableRead)
            .collect())
    }
}
