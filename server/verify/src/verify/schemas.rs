//! Checks a table whose indexes and columns are added and dropped under load: an index scan counts as many
//! rows as a table scan.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use pontoon_client::{Client, WireError};

use super::worker::{Worker, query_i64};
use super::{Checker, Level, TxnOutcome, locked};

/// The same count twice: the first query can use the index on `n`; `n + 0` forces a table scan.
const CHECK_QUERIES: [&str; 2] = [
    "SELECT count(*) FROM changing WHERE n > 0",
    "SELECT count(*) FROM changing WHERE n + 0 > 0",
];

/// The checker.
#[derive(Default)]
pub(super) struct Schemas {
    next_id: AtomicU64,
    anomalies: Mutex<Vec<String>>,
}

impl Checker for Schemas {
    fn name(&self) -> &'static str {
        "schemas"
    }

    fn about(&self) -> &'static str {
        "rows stay intact and consistent with their indexes during schema changes"
    }

    fn create_statements(&self) -> Vec<String> {
        vec!["CREATE TABLE changing (id bigint PRIMARY KEY, n bigint NOT NULL)".to_owned()]
    }

    fn step(&self, worker: &mut Worker<'_>) {
        if worker.number == 0 {
            let change = match worker.draw(4) {
                0 => "CREATE INDEX IF NOT EXISTS by_n ON changing (n)",
                1 => "DROP INDEX IF EXISTS by_n",
                2 => "ALTER TABLE changing ADD COLUMN IF NOT EXISTS more bigint DEFAULT 7",
                _ => "ALTER TABLE changing DROP COLUMN IF EXISTS more",
            };
            worker.statement(change);
            std::thread::sleep(std::time::Duration::from_millis(worker.draw(200)));
            return;
        }
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let other = worker.draw(id + 1);
        match worker.draw(4) {
            0 => {
                worker.statement(&format!("INSERT INTO changing (id, n) VALUES ({id}, {id})"));
            }
            1 => {
                worker.statement(&format!("UPDATE changing SET n = -n WHERE id = {other}"));
            }
            2 => {
                worker.statement(&format!("DELETE FROM changing WHERE id = {other}"));
            }
            _ => {
                let mut counts = [0; 2];
                let ended = worker.transaction(|client| {
                    for (query, count) in CHECK_QUERIES.iter().zip(&mut counts) {
                        *count = query_i64(client, query)?;
                    }
                    Ok(())
                });
                if ended.txn_outcome == TxnOutcome::Committed && counts[0] != counts[1] {
                    let text = format!("index has {} rows, table has {}", counts[0], counts[1]);
                    locked(&self.anomalies).push(text);
                }
            }
        }
    }

    fn find_anomalies(&self, client: &mut Client, level: Level) -> Result<Vec<String>, WireError> {
        let mut anomalies = locked(&self.anomalies).clone();
        anomalies.retain(|_| level >= Level::RepeatableRead);
        client.query_all("CREATE INDEX IF NOT EXISTS by_n ON changing (n)")?;
        let [by_index, without_index] = CHECK_QUERIES.map(|query| query_i64(client, query));
        let (by_index, without_index) = (by_index?, without_index?);
        if by_index != without_index {
            anomalies.push(format!(
                "after the run, index has {by_index} rows, table has {without_index}"
            ));
        }
        Ok(anomalies)
    }
}
