//! [`Worker`]: one of the concurrent SQL sessions of a *checker*, a workload whose results are checked for
//! consistency, with its connection, its clock and its random numbers.

use std::sync::atomic::Ordering;
use std::time::Instant;

use pontoon_client::{Client, Outcome, WireError};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::{Options, SCHEMA, Tally, TxnOutcome, locked};

/// The outcome and the times of a transaction, in nanoseconds since the checkers began.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct TimedOutcome {
    pub(super) txn_outcome: TxnOutcome,
    pub(super) start_ns: u64,
    pub(super) end_ns: u64,
}

/// A client.
pub(super) struct Worker<'a> {
    options: &'a Options,
    tally: &'a Tally,
    run_start: Instant,
    /// Its index among the clients of its checker.
    pub(super) number: usize,
    pub(super) rng: SmallRng,
    connection: Option<Client>,
    /// The index, modulo their count, of the address to connect to next; each attempt advances it.
    next_address: usize,
}

/// Whether this SQLSTATE guarantees that the transaction did not commit.
fn is_definite_abort(code: &str) -> bool {
    // The classes: data exception, constraint violation, transaction state, rollback, syntax or access rule,
    // resources, object state. 40003 is `statement_completion_unknown`.
    let refusals = ["22", "23", "25", "40", "42", "53", "55"];
    code != "40003" && refusals.iter().any(|class| code.starts_with(class))
}

impl<'a> Worker<'a> {
    pub(super) fn new(
        options: &'a Options,
        tally: &'a Tally,
        run_start: Instant,
        number: usize,
        seed: u64,
    ) -> Self {
        Self {
            options,
            tally,
            run_start,
            number,
            rng: SmallRng::seed_from_u64(seed),
            connection: None,
            next_address: number,
        }
    }

    /// A random number below `count`.
    pub(super) fn draw(&mut self, count: u64) -> u64 {
        self.rng.random_range(0..count.max(1))
    }

    fn now(&self) -> u64 {
        u64::try_from(self.run_start.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    fn connect(&mut self) -> Result<Client, WireError> {
        let addresses = &self.options.addresses;
        let address = addresses.get(self.next_address % addresses.len().max(1));
        self.next_address += 1;
        let mut client = Client::connect(address.ok_or(WireError::Closed)?)?;
        let level = self.options.level.name();
        client.query_all(&format!(
            "SET search_path = {SCHEMA}; SET default_transaction_isolation = '{level}'"
        ))?;
        Ok(client)
    }

    /// Runs an operation on the connection, which is opened on demand and dropped once it is dead.
    fn with_connection<T>(
        &mut self,
        operation: impl FnOnce(&mut Client) -> Result<T, WireError>,
    ) -> Result<T, WireError> {
        let result = match self.connection.take() {
            Some(client) => Ok(client),
            None => self.connect(),
        }
        .and_then(|mut client| {
            let result = operation(&mut client);
            self.connection = Some(client).filter(|client| !client.is_dead());
            result
        });
        if let Err(error) = &result {
            let code = error.code().unwrap_or("no answer").to_owned();
            *locked(&self.tally.errors).entry(code).or_default() += 1;
            if self.connection.is_none() {
                // A node that is down needs time to restart.
                std::thread::sleep(std::time::Duration::from_millis(20));
            }
        }
        result
    }

    /// Counts the outcome of a transaction that started at `began`, and records the present time as its end.
    fn end(&self, began: u64, txn_outcome: TxnOutcome) -> TimedOutcome {
        let count = match txn_outcome {
            TxnOutcome::Committed => &self.tally.committed,
            TxnOutcome::Aborted => &self.tally.failed,
            TxnOutcome::Unknown => &self.tally.unknown,
        };
        count.fetch_add(1, Ordering::Relaxed);
        let ended = self.now();
        TimedOutcome {
            txn_outcome,
            start_ns: began,
            end_ns: ended,
        }
    }

    /// Runs a transaction of several statements.
    pub(super) fn transaction(
        &mut self,
        body: impl FnOnce(&mut Client) -> Result<(), WireError>,
    ) -> TimedOutcome {
        let began = self.now();
        let result = self.with_connection(|client| {
            let result = client.query_all("BEGIN").and_then(|_| body(client));
            if result.is_err() && !client.is_dead() {
                client.query_all("ROLLBACK")?;
            }
            result
        });
        if result.is_err() {
            // No commit was sent.
            return self.end(began, TxnOutcome::Aborted);
        }
        let txn_outcome = match self.with_connection(|client| client.query("COMMIT")) {
            Ok(outcome) if outcome.tag == "COMMIT" => TxnOutcome::Committed,
            Ok(_) => TxnOutcome::Aborted,
            Err(error) if error.code().is_some_and(is_definite_abort) => TxnOutcome::Aborted,
            Err(_) => TxnOutcome::Unknown,
        };
        self.end(began, txn_outcome)
    }

    /// Runs a statement that is a transaction.
    pub(super) fn statement(&mut self, sql: &str) -> (TimedOutcome, Outcome) {
        let began = self.now();
        let (txn_outcome, outcome) = match self.with_connection(|client| client.query(sql)) {
            Ok(outcome) => (TxnOutcome::Committed, outcome),
            Err(error) if error.code().is_some_and(is_definite_abort) => {
                (TxnOutcome::Aborted, Outcome::default())
            }
            Err(_) => (TxnOutcome::Unknown, Outcome::default()),
        };
        (self.end(began, txn_outcome), outcome)
    }
}

/// The numbers in the first column of a result.
pub(super) fn numbers(outcome: &Outcome) -> Vec<i64> {
    let cells = outcome
        .rows
        .iter()
        .filter_map(|row| row.first()?.as_deref());
    cells.filter_map(|cell| cell.parse().ok()).collect()
}

/// The number that a statement returns; 0 when it returns none.
pub(super) fn query_i64(client: &mut Client, sql: &str) -> Result<i64, WireError> {
    let outcome = client.query(sql)?;
    Ok(numbers(&outcome).first().copied().unwrap_or_default())
}
