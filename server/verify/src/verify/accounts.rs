//! Checks transfers between bank accounts: every snapshot shows the same total balance.
//! REPEATABLE READ and SERIALIZABLE guarantee this.

use std::sync::Mutex;

use pontoon_client::{Client, WireError};

use super::worker::{Worker, query_i64};
use super::{Checker, Level, TxnOutcome, locked};

const ACCOUNTS: u64 = 12;
const TOTAL: i64 = 1_200;

/// The checker.
#[derive(Default)]
pub(super) struct Accounts {
    /// Observed sums that differ from the total.
    wrong_sums: Mutex<Vec<i64>>,
}

fn sum(client: &mut Client, condition: &str) -> Result<i64, WireError> {
    let sum = format!("SELECT coalesce(sum(balance), 0) FROM accounts WHERE {condition}");
    query_i64(client, &sum)
}

impl Checker for Accounts {
    fn name(&self) -> &'static str {
        "accounts"
    }

    fn about(&self) -> &'static str {
        "transfers between accounts preserve the total balance, and no read sees a partial transfer"
    }

    fn create_statements(&self) -> Vec<String> {
        let each = TOTAL / ACCOUNTS as i64;
        vec![
            "CREATE TABLE accounts (id bigint PRIMARY KEY, balance bigint NOT NULL)".to_owned(),
            format!("INSERT INTO accounts SELECT n, {each} FROM generate_series(1, {ACCOUNTS}) n"),
        ]
    }

    fn split_statement(&self) -> Option<&'static str> {
        Some("ALTER TABLE accounts SPLIT AT VALUES (4), (7), (10)")
    }

    fn step(&self, worker: &mut Worker<'_>) {
        if worker.draw(3) == 0 {
            let middle = worker.draw(ACCOUNTS);
            let mut seen = 0;
            let ended = worker.transaction(|client| {
                seen = sum(client, &format!("id <= {middle}"))?;
                seen += sum(client, &format!("id > {middle}"))?;
                Ok(())
            });
            if ended.txn_outcome == TxnOutcome::Committed && seen != TOTAL {
                locked(&self.wrong_sums).push(seen);
            }
            return;
        }
        let from = 1 + worker.draw(ACCOUNTS);
        let to = 1 + (from + worker.draw(ACCOUNTS - 1)) % ACCOUNTS;
        let amount = 1 + worker.draw(5) as i64;
        worker.transaction(|client| {
            for (id, change) in [(from, -amount), (to, amount)] {
                let balance = query_i64(
                    client,
                    &format!("SELECT balance FROM accounts WHERE id = {id}"),
                )?;
                let balance = balance + change;
                client.query(&format!(
                    "UPDATE accounts SET balance = {balance} WHERE id = {id}"
                ))?;
            }
            Ok(())
        });
    }

    fn find_anomalies(&self, client: &mut Client, level: Level) -> Result<Vec<String>, WireError> {
        let last = sum(client, "true")?;
        if level < Level::RepeatableRead {
            return Ok(Vec::new());
        }
        let seen = locked(&self.wrong_sums).clone().into_iter().chain([last]);
        let wrong_sums = seen.filter(|sum| *sum != TOTAL);
        Ok(wrong_sums
            .map(|sum| format!("total balance is {sum}, expected {TOTAL}"))
            .collect())
    }
}
