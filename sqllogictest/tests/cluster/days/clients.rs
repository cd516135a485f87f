//! A client on each node that transfers money, and records each transfer with its outcome.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use pontoon_sqllogictest::wire::{Address, Client, WireError};

use crate::{WAIT_MAX, retry};

const ACCOUNTS: u64 = 100;
/// The pause between two transfers of a client: an hour of them fits on the small disks.
const PAUSE: Duration = Duration::from_millis(50);
/// SQLSTATEs that guarantee that the transaction did not commit.
const ABORTED: [&str; 4] = ["40001", "40P01", "53100", "57P03"];
/// SQLSTATEs that leave the outcome of the transaction unknown.
const IN_DOUBT: [&str; 2] = ["08007", "57P01"];

#[derive(Default)]
struct Answers {
    acknowledged: BTreeSet<u64>,
    doubtful: BTreeSet<u64>,
    /// Error counts by SQLSTATE. The empty code counts broken connections.
    errors: BTreeMap<String, u64>,
    last: Option<Instant>,
    longest_pause: Duration,
}

#[derive(Default)]
struct Shared {
    /// The nodes that are written to.
    ports: Mutex<BTreeSet<u16>>,
    next: AtomicU64,
    answers: Mutex<Answers>,
}

#[derive(Default)]
pub(super) struct Clients {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Clients {
    pub(super) fn create_tables(client: &mut Client) {
        let tables = format!(
            "CREATE TABLE accounts (id int PRIMARY KEY, balance bigint NOT NULL);
             INSERT INTO accounts SELECT n, 0 FROM generate_series(0, {ACCOUNTS}) n;
             CREATE TABLE transfers (id bigint PRIMARY KEY, payer int NOT NULL, payee int NOT NULL);
             ALTER TABLE accounts SPLIT AT VALUES (0), (25), (50), (75);
             ALTER TABLE transfers SPLIT AT VALUES (0), ({})",
            i64::MAX
        );
        client.query(&tables).unwrap();
    }

    pub(super) fn start(&mut self, address: Address) {
        self.shared.ports.lock().unwrap().insert(address.port);
        let shared = Arc::clone(&self.shared);
        self.threads
            .push(thread::spawn(move || write(&shared, &address)));
    }

    pub(super) fn stop(&self, address: &Address) {
        self.shared.ports.lock().unwrap().remove(&address.port);
    }

    /// Waits until `count` more transfers are acknowledged.
    pub(super) fn wait_for_writes(&self, count: usize) {
        let acknowledged = || self.shared.answers.lock().unwrap().acknowledged.len();
        let (since, wanted) = (Instant::now(), acknowledged() + count);
        while acknowledged() < wanted {
            let errors = self.shared.answers.lock().unwrap().errors.clone();
            assert!(
                since.elapsed() < WAIT_MAX,
                "writes make no progress: {errors:?}"
            );
            thread::sleep(PAUSE);
        }
    }

    pub(super) fn take_longest_stall(&self) -> Duration {
        std::mem::take(&mut self.shared.answers.lock().unwrap().longest_pause)
    }

    /// Stops the clients, and compares the recorded outcomes with what each of these nodes reads.
    pub(super) fn check(&mut self, addresses: &[Address]) {
        self.shared.ports.lock().unwrap().clear();
        self.threads
            .drain(..)
            .for_each(|thread| thread.join().unwrap());
        let answers = self.shared.answers.lock().unwrap();
        let (acknowledged, doubtful) = (&answers.acknowledged, &answers.doubtful);
        println!(
            "{} transfers, {} in doubt; errors: {:?}",
            acknowledged.len(),
            doubtful.len(),
            answers.errors
        );
        let is_expected =
            |code: &str| code.is_empty() || ABORTED.contains(&code) || IN_DOUBT.contains(&code);
        assert!(
            answers.errors.keys().all(|code| is_expected(code)),
            "{:?}",
            answers.errors
        );
        for address in addresses {
            let ask = |sql: &str| retry(|| Client::connect(address)?.query(sql)).rows;
            let ids = ask("SELECT id FROM transfers")
                .into_iter()
                .flatten()
                .flatten();
            let found: BTreeSet<u64> = ids.map(|id| id.parse().unwrap()).collect();
            assert_eq!(acknowledged.difference(&found).next(), None, "lost");
            let mut others = found.difference(acknowledged);
            assert_eq!(others.find(|id| !doubtful.contains(id)), None, "refused");
            let wrong = "SELECT id FROM accounts \
                LEFT JOIN (SELECT payer AS id, count(*) AS paid FROM transfers GROUP BY 1) p USING (id) \
                LEFT JOIN (SELECT payee AS id, count(*) AS got FROM transfers GROUP BY 1) g USING (id) \
                WHERE balance <> coalesce(got, 0) - coalesce(paid, 0)";
            assert_eq!(ask(wrong), Vec::<Vec<Option<String>>>::new());
        }
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.shared.ports.lock().unwrap().clear();
    }
}

fn write(shared: &Shared, address: &Address) {
    let mut client = None;
    while shared.ports.lock().unwrap().contains(&address.port) {
        thread::sleep(PAUSE);
        let Some(mut connected) = client.take().or_else(|| Client::connect(address).ok()) else {
            continue;
        };
        let id = shared.next.fetch_add(1, Ordering::Relaxed) + 1;
        let payer = id * 7_919 % ACCOUNTS;
        let payee = (payer + 37) % ACCOUNTS;
        let answer = connected.query(&format!(
            "INSERT INTO transfers VALUES ({id}, {payer}, {payee});
             UPDATE accounts SET balance = balance - 1 WHERE id = {payer};
             UPDATE accounts SET balance = balance + 1 WHERE id = {payee}"
        ));
        client = matches!(answer, Ok(_) | Err(WireError::Server(_))).then_some(connected);
        shared.answers.lock().unwrap().record(id, answer.err());
    }
}

impl Answers {
    fn record(&mut self, id: u64, error: Option<WireError>) {
        let Some(error) = error else {
            self.acknowledged.insert(id);
            let pause = self.last.replace(Instant::now()).map(|last| last.elapsed());
            self.longest_pause = self.longest_pause.max(pause.unwrap_or_default());
            return;
        };
        let code = error.code().unwrap_or_default();
        let count = self.errors.entry(code.to_owned()).or_default();
        *count += 1;
        if *count == 1 {
            println!("    the first error of its kind: {error}");
        }
        if !ABORTED.contains(&code) {
            self.doubtful.insert(id);
        }
    }
}
