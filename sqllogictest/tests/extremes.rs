//! Many clients send extreme statements while an ordinary client runs transfers: no node exits, no range
//! becomes unavailable, the balances add up, no internal error occurs, and the memory is released.
//!
//! `PONTOON_EXTREME_SECONDS` sets the duration, and `PONTOON_SEED` selects the statements. With an explicit
//! duration the test also checks the ordinary client's latency, which needs a dedicated machine and an
//! optimised binary (`PONTOON_BIN`).

#![cfg(test)]

#[path = "extremes/statements.rs"]
mod statements;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::PontoonNode;
use pontoon_sqllogictest::wire::{Address, Client, WireError};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// The environment variable that sets the duration and enables the latency checks.
const SECONDS: &str = "PONTOON_EXTREME_SECONDS";
/// The default duration.
const DEFAULT_SECONDS: u64 = 25;
/// Clients that send extreme statements.
const CLIENTS: u64 = 8;
/// The ordinary client's accounts, and the balance of each.
const ACCOUNTS: i32 = 100;
const BALANCE: i32 = 1_000;
/// The memory limit of a node.
const MEMORY_KIB_MAX: u64 = 4 << 20;
/// Sets the timeout of the extreme statements.
const STATEMENT_TIMEOUT: &str = "SET statement_timeout = '3s'";
/// The memory that the column, block and row caches may keep.
const CACHES_KIB_MAX: u64 = 1 << 20;
/// The latency limit of the ordinary client.
const LATENCY_MAX: Duration = Duration::from_secs(2);
/// An ordinary statement that takes longer is printed, with the concurrent extreme statements.
const SLOW_THRESHOLD: Duration = Duration::from_secs(1);
/// The interval between two lines of progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(60);
/// How long a client waits for the end of a statement that has timed out, if latency is checked.
const STATEMENT_MAX: Duration = Duration::from_secs(20);
/// The timeout for the release of memory and other expected events.
const WAIT_MAX: Duration = Duration::from_secs(150);

fn from_env(name: &str) -> Option<u64> {
    let given = std::env::var(name).ok();
    given.map(|text| text.parse().unwrap())
}

/// Opens a session whose response timeout is `wait_max`.
fn connect(node: &PontoonNode, wait_max: Duration) -> Client {
    let address = Address {
        wait_max,
        ..node.address()
    };
    Client::connect(&address).unwrap_or_else(|e| panic!("{e}; {}", node.log_tail()))
}

/// The clients' observations.
#[derive(Default)]
struct Seen {
    /// Statements by kind and outcome.
    outcomes: Mutex<BTreeMap<(&'static str, String), u64>>,
    /// The beginning of the last statement of each client, and when it was sent.
    running: Mutex<BTreeMap<u64, (String, Instant)>>,
    /// The forbidden outcomes that occurred.
    faults: Mutex<Vec<String>>,
}

impl Seen {
    fn begin(&self, client: u64, statement: &statements::Extreme) {
        let sent = (statement.beginning(), Instant::now());
        self.running.lock().unwrap().insert(client, sent);
    }

    fn report_slow(&self, sql: &str, took: Duration) {
        println!("{took:.2?} for {sql}, concurrent with:");
        for (beginning, sent) in self.running.lock().unwrap().values() {
            println!("    {:.2?} {beginning}", sent.elapsed());
        }
    }

    fn note(&self, statement: &statements::Extreme, result: Result<(), WireError>) {
        let outcome = match &result {
            Ok(()) => "done".to_owned(),
            Err(error) => error.code().unwrap_or("no answer").to_owned(),
        };
        let is_fault = match &result {
            Err(WireError::Server(error)) => error.code.starts_with("XX"),
            Err(_) => true,
            Ok(()) => false,
        };
        if let (true, Err(error)) = (is_fault, result) {
            let fault = format!("{}: {error}: {}", statement.kind, statement.beginning());
            println!("{fault}");
            self.faults.lock().unwrap().push(fault);
        }
        let mut outcomes = self.outcomes.lock().unwrap();
        *outcomes.entry((statement.kind, outcome)).or_default() += 1;
    }
}

fn extreme_client(node: &PontoonNode, seed: u64, seen: &Seen, stop: &AtomicBool) {
    let mut random = SmallRng::seed_from_u64(seed);
    let wait_max = match from_env(SECONDS) {
        Some(_) => STATEMENT_MAX,
        None => WAIT_MAX,
    };
    let start = || {
        let mut client = connect(node, wait_max);
        client.query(STATEMENT_TIMEOUT).unwrap();
        client
    };
    let mut client = start();
    while !stop.load(Ordering::Relaxed) {
        let statement = statements::draw(&mut random);
        seen.begin(seed, &statement);
        let result = match &statement.parameters {
            None => client.query_all(&statement.sql).map(drop),
            Some(values) => {
                let values: Vec<_> = values.iter().map(|value| Some(value.as_str())).collect();
                client.extended(&statement.sql, &values).map(drop)
            }
        };
        seen.note(&statement, result);
        if client.is_dead() {
            client = start();
        } else if client.status() != b'I' {
            client.query("ROLLBACK").unwrap();
        }
    }
}

/// Transfers money between accounts and checks the total. Returns the number of committed transactions and
/// the highest statement latency.
fn bank_client(node: &PontoonNode, seed: u64, seen: &Seen, stop: &AtomicBool) -> (u64, Duration) {
    let mut random = SmallRng::seed_from_u64(seed);
    let mut client = connect(node, WAIT_MAX);
    let (mut done, mut slowest) = (0, Duration::ZERO);
    while !stop.load(Ordering::Relaxed) {
        let (from, to) = (
            random.random_range(0..ACCOUNTS),
            random.random_range(0..ACCOUNTS),
        );
        let statements = [
            "BEGIN".to_owned(),
            format!("UPDATE accounts SET balance = balance - 7 WHERE id = {from}"),
            format!("UPDATE accounts SET balance = balance + 7 WHERE id = {to}"),
            "COMMIT".to_owned(),
            "SELECT sum(balance) FROM accounts".to_owned(),
        ];
        for sql in &statements {
            let since = Instant::now();
            let answer = client.query(sql).unwrap_or_else(|e| panic!("{sql}: {e}"));
            let took = since.elapsed();
            slowest = slowest.max(took);
            if took > SLOW_THRESHOLD {
                seen.report_slow(sql, took);
            }
            if sql.starts_with("SELECT") {
                let sum = (ACCOUNTS * BALANCE).to_string();
                assert_eq!(answer.rows, [[Some(sum)]]);
            }
        }
        done += 1;
    }
    (done, slowest)
}

fn prepare(node: &PontoonNode) {
    let mut client = connect(node, WAIT_MAX);
    client.query_all(statements::TABLES).unwrap();
    let accounts = format!(
        "CREATE TABLE accounts (id int PRIMARY KEY, balance int); \
         INSERT INTO accounts SELECT i, {BALANCE} FROM generate_series(0, {}) i",
        ACCOUNTS - 1
    );
    client.query_all(&accounts).unwrap();
}

/// Asserts that every table can be read and written.
fn check_tables(node: &PontoonNode) {
    let mut client = connect(node, WAIT_MAX);
    for table in ["long_keys", "plain", "many", "accounts"] {
        client
            .query(&format!("SELECT count(*) FROM {table}"))
            .unwrap();
    }
    client
        .query("INSERT INTO long_keys VALUES ('at the end', '')")
        .unwrap();
    client.query("DELETE FROM long_keys").unwrap();
    client.query("INSERT INTO plain VALUES (1, '')").unwrap();
}

/// Prints the memory of the nodes until `duration` is over or the run has failed.
fn show_progress(nodes: &[PontoonNode], duration: Duration, has_failed: impl Fn() -> bool) {
    let since = Instant::now();
    while let Some(left) = duration.checked_sub(since.elapsed())
        && !has_failed()
    {
        thread::sleep(left.min(PROGRESS_EVERY));
        let mib = |node: &PontoonNode| node.resident_kib().unwrap_or(0) / 1024;
        let mib: Vec<_> = nodes.iter().map(mib).collect();
        println!("after {} s: {mib:?} MiB", since.elapsed().as_secs());
    }
}

fn run(nodes: &[PontoonNode]) {
    let given = from_env(SECONDS);
    let seconds = given.unwrap_or(DEFAULT_SECONDS);
    let seed = from_env("PONTOON_SEED").unwrap_or(1);
    prepare(&nodes[0]);
    let before: Vec<_> = nodes
        .iter()
        .map(|node| node.resident_kib().unwrap())
        .collect();
    let stop = AtomicBool::new(false);
    let seen = Seen::default();
    let (done, slowest) = thread::scope(|scope| {
        for (client, node) in (0..CLIENTS).zip(nodes.iter().cycle()) {
            let (seen, stop) = (&seen, &stop);
            scope.spawn(move || extreme_client(node, seed * 1_000 + client, seen, stop));
        }
        let bank = scope.spawn(|| bank_client(&nodes[0], seed, &seen, &stop));
        show_progress(nodes, Duration::from_secs(seconds), || bank.is_finished());
        stop.store(true, Ordering::Relaxed);
        bank.join().unwrap()
    });
    for ((kind, outcome), count) in seen.outcomes.lock().unwrap().iter() {
        println!("{kind:20} {outcome:10} {count}");
    }
    println!("seed {seed}: {done} transfers, slowest statement {slowest:?}");
    for node in nodes {
        let is_idle = node.wait_for_long_pool_activity(false, WAIT_MAX);
        assert!(is_idle, "a node is still busy after all statements ended");
    }
    for (node, before) in nodes.iter().zip(before) {
        check_tables(node);
        let peak = node.resident_kib_max().unwrap();
        println!("{before} KiB before, {peak} at peak");
        assert!(peak < MEMORY_KIB_MAX, "{}", node.log_tail());
        let kept = node.wait_for_resident_kib(before + CACHES_KIB_MAX, WAIT_MAX);
        let kept = kept.unwrap();
        println!("{kept} KiB afterwards");
        assert!(
            kept <= before + CACHES_KIB_MAX,
            "the node does not release its memory"
        );
    }
    let faults = seen.faults.lock().unwrap();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert!(
        given.is_none() || slowest < LATENCY_MAX,
        "an ordinary statement took {slowest:?}"
    );
    assert!(done > 0);
}

#[test]
fn one_node_survives_extreme_statements() {
    run(&[PontoonNode::start_fresh().unwrap()]);
}

#[test]
fn three_nodes_survive_extreme_statements() {
    let folder = tempfile::tempdir().unwrap();
    let first = PontoonNode::start_in(&folder.path().join("n1")).unwrap();
    let join = ["--join".to_owned(), first.rpc_address()];
    let join = [join[0].as_str(), join[1].as_str()];
    let others = ["n2", "n3"].map(|name| PontoonNode::start_with(&folder.path().join(name), &join));
    let mut nodes = vec![first];
    nodes.extend(others.map(Result::unwrap));
    run(&nodes);
}
