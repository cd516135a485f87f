//! Checks inserts into a set: it contains no failed value and, at REPEATABLE READ or above, every
//! acknowledged one.
//!
//! A value (a "thing") becomes a row of `things`, or is appended to the list in a row of `bags`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use pontoon_client::{Client, WireError};

use super::worker::{Worker, numbers};
use super::{Checker, Level, TxnOutcome, locked};

/// Maximum number of values in one row of `bags`, which is read and written whole.
const BAG_VALUES_MAX: u64 = 200;

/// The checker.
#[derive(Default)]
pub(super) struct Bags {
    /// The last value allocated.
    last_thing: AtomicU64,
    outcomes: Mutex<BTreeMap<i64, TxnOutcome>>,
}

impl Checker for Bags {
    fn name(&self) -> &'static str {
        "bags"
    }

    fn about(&self) -> &'static str {
        "acknowledged writes are present, and failed writes are absent (lost and dirty writes)"
    }

    fn create_statements(&self) -> Vec<String> {
        vec![
            "CREATE TABLE things (id bigint PRIMARY KEY)".to_owned(),
            "CREATE TABLE bags (bag bigint PRIMARY KEY, things text NOT NULL)".to_owned(),
        ]
    }

    fn split_statement(&self) -> Option<&'static str> {
        Some("ALTER TABLE things SPLIT AT VALUES (500), (1500)")
    }

    fn step(&self, worker: &mut Worker<'_>) {
        let thing = self.last_thing.fetch_add(1, Ordering::Relaxed) + 1;
        let txn_outcome = if worker.draw(2) == 0 {
            worker
                .statement(&format!("INSERT INTO things VALUES ({thing})"))
                .0
                .txn_outcome
        } else {
            let bag = thing / BAG_VALUES_MAX;
            let ended = worker.transaction(|client| {
                let found = client.scalar(&format!("SELECT things FROM bags WHERE bag = {bag}"))?;
                client.query(&match found {
                    None => format!("INSERT INTO bags VALUES ({bag}, '{thing}')"),
                    Some(things) => {
                        format!("UPDATE bags SET things = '{things},{thing}' WHERE bag = {bag}")
                    }
                })?;
                Ok(())
            });
            ended.txn_outcome
        };
        locked(&self.outcomes).insert(thing as i64, txn_outcome);
    }

    fn find_anomalies(&self, client: &mut Client, level: Level) -> Result<Vec<String>, WireError> {
        let all = "SELECT id FROM things UNION ALL \
                   SELECT unnest(string_to_array(things, ','))::bigint FROM bags";
        let found = numbers(&client.query(all)?);
        let present: BTreeSet<i64> = found.iter().copied().collect();
        let mut anomalies = Vec::new();
        if present.len() < found.len() {
            anomalies.push("a value appears twice".to_owned());
        }
        for (thing, txn_outcome) in &*locked(&self.outcomes) {
            match (txn_outcome, present.contains(thing)) {
                (TxnOutcome::Committed, false) if level >= Level::RepeatableRead => {
                    anomalies.push(format!("acknowledged value {thing} is missing"));
                }
                (TxnOutcome::Aborted, true) => {
                    anomalies.push(format!("aborted value {thing} is present"))
                }
                _ => {}
            }
        }
        Ok(anomalies)
    }
}
