//! Isolation checkers: concurrent clients record their results, and each checker verifies that the isolation
//! level allows them.
//!
//! Each `Checker` has its own tables, a transaction that its clients repeat, and a verdict over their
//! results. [`run`] runs all of them concurrently while its caller injects faults. A reported anomaly is a
//! violation of the isolation level: no delay or fault can explain it.
//!
//! The central one is `lists`, after Elle (Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies
//! from Experimental Observations", VLDB 2020). The others look for particular anomalies in the form in
//! which applications meet them.
//!
//! * `lists`: transactions append to lists and read them, which reveals their dependencies.
//! * `accounts`: transfers keep the total balance.
//! * `bags`: a set contains every acknowledged insert and no failed one.
//! * `chains`: a reader that sees a client's write sees its earlier ones.
//! * `counts`: numbers allocated as `max + 1` are unique and increase.
//! * `forks`: no two readers see two writes in opposite orders.
//! * `pairs`: no write skew. `registers`: no lost update or stale read.
//! * `schemas`: index and table scans agree during schema changes.
//!
//! `graph` is the dependency graph of transactions, whose cycles are anomalies; `worker` is a checker's client.

mod accounts;
mod bags;
mod chains;
mod counts;
mod forks;
mod graph;
mod lists;
mod pairs;
mod registers;
mod schemas;
mod worker;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use pontoon_client::{Address, Client, WireError};
use worker::Worker;

/// The schema of all tables; it is dropped before and after a run.
const SCHEMA: &str = "pontoon_verify";
/// How long the schema's creation, the final reads and the cleanup are retried.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// An isolation level, defined by the anomalies that it forbids.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Level {
    /// Each statement has a snapshot of its own.
    ReadCommitted,
    /// Each transaction has one snapshot.
    RepeatableRead,
    /// As if transactions ran one after the other.
    Serializable,
    /// Strict serializability: the serial order also respects real time.
    Strict,
}

impl Level {
    /// Its name in SQL.
    pub fn name(self) -> &'static str {
        match self {
            Self::ReadCommitted => "read committed",
            Self::RepeatableRead => "repeatable read",
            Self::Serializable | Self::Strict => "serializable",
        }
    }
}

/// The options of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// The nodes; clients are spread over them, and go to another when one is lost.
    pub addresses: Vec<Address>,
    /// The isolation level at which the transactions run.
    pub level: Level,
    /// The level that is verified. A stricter one than the clients use shows that a checker finds anomalies.
    pub verified_level: Level,
    /// Clients of each checker.
    pub clients: usize,
    /// Only the checkers of these names; all when there is none.
    pub only: Vec<String>,
    /// The seed of the clients' operations.
    pub seed: u64,
}

/// The result of one checker.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// Its name.
    pub checker: &'static str,
    /// The guarantee that it checks.
    pub about: &'static str,
    /// Transactions that were committed.
    pub committed: u64,
    /// Those that failed.
    pub failed: u64,
    /// Transactions with an unknown outcome.
    pub unknown: u64,
    /// Errors by SQLSTATE, and how often clients saw them.
    pub errors: BTreeMap<String, u64>,
    /// The anomalies found.
    pub anomalies: Vec<String>,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            checker,
            committed,
            failed,
            unknown,
            ..
        } = self;
        let found = match self.anomalies.len() {
            0 => "nothing wrong".to_owned(),
            1 => "1 anomaly".to_owned(),
            n => format!("{n} anomalies"),
        };
        write!(
            f,
            "{checker:<10} {found} in {committed} transactions ({failed} failed, {unknown} unknown)"
        )?;
        for anomaly in self.anomalies.iter().take(SHOWN_MAX) {
            write!(f, "\n  {anomaly}")?;
        }
        if self.anomalies.len() > SHOWN_MAX {
            write!(f, "\n  and {} more", self.anomalies.len() - SHOWN_MAX)?;
        }
        Ok(())
    }
}

/// Anomalies of one checker that are printed.
const SHOWN_MAX: usize = 5;

/// How a transaction ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TxnOutcome {
    /// It was acknowledged.
    Committed,
    /// It has changed nothing.
    Aborted,
    /// The outcome is unknown.
    Unknown,
}

/// One way to look for anomalies.
trait Checker: Sync {
    /// Its name.
    fn name(&self) -> &'static str;
    /// The guarantee that it checks.
    fn about(&self) -> &'static str;
    /// Statements that create its tables in the shared schema.
    fn create_statements(&self) -> Vec<String>;
    /// The statement that splits a table into ranges, Pontoon's separately replicated spans of keys, so that
    /// transactions cross them. The run ignores its error, since PostgreSQL has no ranges.
    fn split_statement(&self) -> Option<&'static str> {
        None
    }
    /// Runs one operation of one client.
    fn step(&self, worker: &mut Worker<'_>);
    /// Returns the anomalies, after all clients have stopped.
    fn find_anomalies(&self, client: &mut Client, level: Level) -> Result<Vec<String>, WireError>;
}

fn checkers() -> Vec<Box<dyn Checker>> {
    vec![
        Box::new(lists::Lists::default()),
        Box::new(registers::Registers::default()),
        Box::new(accounts::Accounts::default()),
        Box::new(pairs::Pairs::default()),
        Box::new(forks::Forks::default()),
        Box::new(chains::Chains::default()),
        Box::new(counts::Counts::default()),
        Box::new(bags::Bags::default()),
        Box::new(schemas::Schemas::default()),
    ]
}

/// The names of all checkers.
pub fn names() -> Vec<&'static str> {
    checkers().iter().map(|checker| checker.name()).collect()
}

/// Counts the outcomes and errors of one checker's clients.
#[derive(Default)]
struct Tally {
    committed: AtomicU64,
    failed: AtomicU64,
    unknown: AtomicU64,
    errors: Mutex<BTreeMap<String, u64>>,
}

/// Ignores poisoning: a client's panic fails the run when its thread is joined.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs all checkers until `body` returns, then verifies their histories. `body` can read the number of commits
/// so far.
///
/// Fails if the tables cannot be created, or their final contents cannot be read.
pub fn run(
    options: &Options,
    body: impl FnOnce(&dyn Fn() -> u64),
) -> Result<Vec<Verdict>, WireError> {
    let wanted = |name: &str| options.only.is_empty() || options.only.iter().any(|o| o == name);
    let mut checkers = checkers();
    checkers.retain(|checker| wanted(checker.name()));
    // Report a wrong address immediately.
    let reached = options.addresses.iter().map(Client::connect);
    reached.reduce(Result::or).ok_or(WireError::Closed)??;
    let mut client = with_retries(options, |client| {
        client.query_all(&format!("DROP SCHEMA IF EXISTS {SCHEMA} CASCADE"))?;
        client.query_all(&format!("CREATE SCHEMA {SCHEMA}"))
    })?;
    for checker in &checkers {
        for statement in checker.create_statements() {
            client.query_all(&statement)?;
        }
        if let Some(split_statement) = checker.split_statement() {
            // Only Pontoon has ranges.
            let _ = client.query_all(split_statement);
        }
    }
    drop(client);

    let (stop, began) = (AtomicBool::new(false), Instant::now());
    let tallies: Vec<Tally> = checkers.iter().map(|_| Tally::default()).collect();
    thread::scope(|all| {
        for (number, (checker, tally)) in checkers.iter().zip(&tallies).enumerate() {
            for client in 0..options.clients {
                let seed = options.seed.wrapping_mul(1_000) + (number * 100 + client) as u64;
                let mut worker = Worker::new(options, tally, began, client, seed);
                let stop = &stop;
                all.spawn(move || {
                    while !stop.load(Ordering::Relaxed) {
                        checker.step(&mut worker);
                    }
                });
            }
        }
        let _stop = Stop(&stop);
        let committed = || {
            tallies
                .iter()
                .map(|t| t.committed.load(Ordering::Relaxed))
                .sum()
        };
        body(&committed);
    });

    let mut verdicts = Vec::new();
    for (checker, tally) in checkers.iter().zip(tallies) {
        let mut anomalies = Vec::new();
        with_retries(options, |client| {
            anomalies = checker.find_anomalies(client, options.verified_level)?;
            Ok(())
        })?;
        verdicts.push(Verdict {
            checker: checker.name(),
            about: checker.about(),
            committed: tally.committed.into_inner(),
            failed: tally.failed.into_inner(),
            unknown: tally.unknown.into_inner(),
            errors: std::mem::take(&mut *locked(&tally.errors)),
            anomalies,
        });
    }
    with_retries(options, |client| {
        client.query_all(&format!("DROP SCHEMA {SCHEMA} CASCADE"))
    })?;
    Ok(verdicts)
}

/// Retries an operation on the nodes in turn until one succeeds or `WAIT_MAX` passes. Returns the
/// connection on which it succeeded.
fn with_retries<T>(
    options: &Options,
    mut operation: impl FnMut(&mut Client) -> Result<T, WireError>,
) -> Result<Client, WireError> {
    let since = Instant::now();
    let mut nodes = options.addresses.iter().cycle();
    loop {
        let Some(address) = nodes.next() else {
            return Err(WireError::Closed);
        };
        let done = Client::connect(address).and_then(|mut client| {
            client.query_all(&format!("SET search_path = {SCHEMA}, public"))?;
            operation(&mut client)?;
            Ok(client)
        });
        match done {
            Ok(client) => return Ok(client),
            Err(error) if since.elapsed() > WAIT_MAX => return Err(error),
            Err(_) => thread::sleep(Duration::from_millis(100)),
        }
    }
}

/// Stops the clients, also after a panic.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
