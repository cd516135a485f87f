//! Checks for write skew: a transaction takes one of two rows off duty only if both are on, so one stays on.
//! SERIALIZABLE guarantees this.

use std::sync::Mutex;

use pontoon_client::{Client, WireError};

use super::worker::{Worker, query_i64};
use super::{Checker, Level, TxnOutcome, locked};

const PAIRS: u64 = 4;

/// The checker.
#[derive(Default)]
pub(super) struct Pairs {
    /// Pairs that were seen with neither row on duty.
    empty: Mutex<Vec<u64>>,
}

impl Checker for Pairs {
    fn name(&self) -> &'static str {
        "pairs"
    }

    fn about(&self) -> &'static str {
        "two transactions that each take one row of a pair off duty leave one on duty (write skew)"
    }

    fn create_statements(&self) -> Vec<String> {
        vec![
            "CREATE TABLE pairs (pair bigint, who bigint, on_duty boolean NOT NULL, \
             PRIMARY KEY (who, pair))"
                .to_owned(),
            format!(
                "INSERT INTO pairs SELECT p, w, true FROM generate_series(1, {PAIRS}) p, \
                 generate_series(1, 2) w"
            ),
        ]
    }

    fn split_statement(&self) -> Option<&'static str> {
        Some("ALTER TABLE pairs SPLIT AT VALUES (2)")
    }

    fn step(&self, worker: &mut Worker<'_>) {
        let (pair, who) = (1 + worker.draw(PAIRS), 1 + worker.draw(2));
        let mut on_duty_count = 0;
        let ended = worker.transaction(|client| {
            let count = format!("SELECT count(*) FROM pairs WHERE pair = {pair} AND on_duty");
            on_duty_count = query_i64(client, &count)?;
            client.query(&match on_duty_count {
                2.. => {
                    format!("UPDATE pairs SET on_duty = false WHERE pair = {pair} AND who = {who}")
                }
                _ => format!("UPDATE pairs SET on_duty = true WHERE pair = {pair}"),
            })?;
            Ok(())
        });
        if ended.txn_outcome == TxnOutcome::Committed && on_duty_count == 0 {
            locked(&self.empty).push(pair);
        }
    }

    fn find_anomalies(&self, client: &mut Client, level: Level) -> Result<Vec<String>, WireError> {
        let mut empty = locked(&self.empty).clone();
        for pair in 1..=PAIRS {
            let count = format!("SELECT count(*) FROM pairs WHERE pair = {pair} AND on_duty");
            if query_i64(client, &count)? == 0 {
                empty.push(pair);
            }
        }
        if level < Level::Serializable {
            return Ok(Vec::new());
        }
        let empty = empty.iter();
        Ok(empty
            .map(|pair| format!("neither row of pair {pair} was on duty"))
            .collect())
    }
}
