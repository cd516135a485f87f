//! Prepared transactions: clients of all nodes read some accounts and move money between two, and commit at once or
//! prepare. Any client finishes a prepared transaction later, while nodes fail and ranges split, merge and move.
//!
//! * While a transaction is prepared, every snapshot shows the rows that it has read, and none of its writes.
//! * The accounts keep their total, and each transfer leaves a *receipt* exactly if it was to commit.
//! * In the end every prepared transaction can be finished, and no claim is left.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep, timeout};

use crate::concurrency::{LockStrength, LockWait};
use crate::db::Db;
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{Key, Span, Value, table_prefix};
use crate::sim::cluster::{Bug, Cluster, Shape};
use crate::sim::run::{check_replicas_agree, faults, heal, simulate, start_cluster};
use crate::sim::{
    FOUR_MOVES, ONE_SPLIT, THREE_LEADER_ROUND_TRIPS, THREE_LOSSY, THREE_SPLIT, seeds_of_shard,
};
use crate::timestamp::Timestamp;
use crate::txn::{PrepareError, PrepareOptions, PreparedEnd, ScanOptions, Txn, TxnOptions};

/// The accounts lie between the keys at which the simulator splits this table.
const ACCOUNT_TABLE: u32 = 2;
const RECEIPT_TABLE: u32 = 7;
const ACCOUNTS: u64 = 12;
const CLIENTS: u64 = 5;
const WORK_TIME: Duration = Duration::from_secs(8);
/// Timeout for a client operation.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The longest time for which a transaction stays prepared. It exceeds the retention.
const PREPARED_MS_MAX: u64 = 5_000;
/// The maximum number of attempts at each final check of the healed cluster.
const FINAL_CHECKS_MAX: usize = 100;
const SHAPES: [Shape; 5] = [
    THREE_SPLIT,
    THREE_LEADER_ROUND_TRIPS,
    FOUR_MOVES,
    THREE_LOSSY,
    ONE_SPLIT,
];

fn account(n: u64) -> Key {
    let prefix = table_prefix(ACCOUNT_TABLE, 1);
    let parts = [&prefix[..], &(n / 2).to_be_bytes(), &[1, (n % 2) as u8]];
    parts.concat().into()
}

fn receipt(id: Timestamp) -> Key {
    let parts = [&table_prefix(RECEIPT_TABLE, 1)[..], &id.0.to_be_bytes()];
    parts.concat().into()
}

/// A value is a balance and the id of its writer.
fn balance(value: Option<&Value>) -> i64 {
    value.map_or(0, |value| i64::from_be_bytes(*value.first_chunk().unwrap()))
}

async fn accounts(txn: &Txn) -> Result<Vec<Option<Value>>, Error> {
    txn.multi_get(&Vec::from_iter((0..ACCOUNTS).map(account)))
        .await
}

/// What its client knows of a transaction that it has tried to prepare.
#[derive(Clone)]
struct Attempt {
    /// The accounts that it has read.
    seen: BTreeMap<u64, Option<Value>>,
    end: PreparedEnd,
    not_before: Instant,
    /// `None` while that is unknown.
    is_prepared: Option<bool>,
}

/// Acknowledged operations.
#[derive(Default, Debug)]
struct Counts {
    commits: usize,
    prepared: usize,
    audited: usize,
}

#[derive(Default)]
struct Ledger {
    attempts: BTreeMap<Timestamp, Attempt>,
    counts: Counts,
}

/// A client of this workload.
struct Teller {
    cluster: Cluster,
    ledger: Arc<Mutex<Ledger>>,
    rng: SmallRng,
}

impl Teller {
    fn db(&mut self) -> Result<Db, Error> {
        let node = self.rng.random_range(0..self.cluster.nodes());
        self.cluster.db(node).ok_or(Error::Cancelled)
    }

    async fn work(mut self, until: Instant) {
        while Instant::now() < until {
            // Conflicts and unknown outcomes are expected.
            match self.rng.random_range(0..4) {
                0 => drop(timeout(TIMEOUT, self.audit_and_finish(false)).await),
                _ => drop(timeout(TIMEOUT, self.transfer()).await),
            }
            sleep(Duration::from_millis(self.rng.random_range(1..20))).await;
        }
    }

    async fn transfer(&mut self) -> Result<(), Error> {
        let txn = self.db()?.begin(TxnOptions::default()).await?;
        let (id, from) = (txn.start_timestamp(), self.rng.random_range(0..ACCOUNTS));
        let to = (from + self.rng.random_range(1..ACCOUNTS)) % ACCOUNTS;
        if self.rng.random_bool(0.3) {
            let (keys, wait) = ([from, to].map(account), LockWait::Wait(Some(100)));
            txn.lock(&keys, LockStrength::NoKeyUpdate, wait).await?;
        }
        let prepares = self.rng.random_bool(0.4);
        let first = self.rng.random_range(0..ACCOUNTS - 2);
        let mut seen = BTreeMap::new();
        if prepares {
            let (start, end) = (account(first), account(first + 3));
            let mut scan = txn.scan(Span { start, end }, ScanOptions::default());
            while scan.next_batch().await?.is_some() {}
            for n in first..first + 3 {
                seen.insert(n, txn.unvalidated().get(&account(n)).await?);
            }
        }
        for (n, change) in [(from, -1), (to, 1)] {
            let old = txn.get(&account(n)).await?;
            let new = (balance(old.as_ref()) + change).to_be_bytes();
            txn.put(account(n), [new, id.0.to_be_bytes()].concat().into())?;
            seen.insert(n, old);
        }
        if prepares {
            return self.prepare(&txn, seen).await;
        }
        txn.commit().await?;
        self.ledger.lock().counts.commits += 1;
        Ok(())
    }

    async fn prepare(
        &mut self,
        txn: &Txn,
        seen: BTreeMap<u64, Option<Value>>,
    ) -> Result<(), Error> {
        let id = txn.start_timestamp();
        txn.put(receipt(id), "paid".into())?;
        let ms_max = [PREPARED_MS_MAX, 600, 600, 600][self.rng.random_range(0..4)];
        let attempt = Attempt {
            seen,
            end: [PreparedEnd::Commit, PreparedEnd::Rollback][self.rng.random_range(0..3) / 2],
            not_before: Instant::now() + Duration::from_millis(self.rng.random_range(0..ms_max)),
            is_prepared: None,
        };
        self.ledger.lock().attempts.insert(id, attempt);
        let options = PrepareOptions {
            name: &format!("name {}", self.rng.random_range(0..8)),
            user: 0,
            scope: 0,
            time_micros: 0,
            count_max: 3,
            object_locks: &[],
            fence: &[],
        };
        let is_prepared = match txn.prepare(&options).await {
            Err(PrepareError::Store(Error::Ambiguous)) => return Ok(()),
            prepared => prepared.is_ok(),
        };
        let mut ledger = self.ledger.lock();
        ledger.counts.prepared += usize::from(is_prepared);
        ledger.attempts.get_mut(&id).unwrap().is_prepared = Some(is_prepared);
        Ok(())
    }

    /// Checks a snapshot against the transactions that are prepared before and after it, and finishes those that are
    /// due. Returns how many were prepared.
    async fn audit_and_finish(&mut self, finishes_all: bool) -> Result<usize, Error> {
        let db = self.db()?;
        let before = db.prepared().list().await?;
        let rows = accounts(&db.begin(TxnOptions::default()).await?).await?;
        let mut prepared = db.prepared().list().await?;
        let (count, total) = (prepared.len(), rows.iter().map(|row| balance(row.as_ref())));
        let names = BTreeMap::from_iter(prepared.iter().map(|txn| (&txn.name, ())));
        if total.sum::<i64>() != 0 || count > 3 || names.len() != count {
            self.cluster.fail(format!("{rows:?} beside {prepared:?}"));
        }
        prepared.retain(|txn| before.contains(txn));
        for id in prepared.iter().map(|txn| txn.id) {
            let attempt = self.ledger.lock().attempts[&id].clone();
            if attempt.is_prepared == Some(false) {
                self.cluster
                    .fail(format!("{id} is prepared after an error"));
            }
            if (attempt.seen.iter()).any(|(n, seen)| rows[*n as usize] != *seen) {
                self.cluster.fail(format!("a claim of {id} has changed"));
            }
            self.ledger.lock().counts.audited += 1;
            if finishes_all || attempt.not_before <= Instant::now() {
                self.db()?.prepared().finish(id, attempt.end).await?;
            }
        }
        Ok(count)
    }

    /// Whether all transactions have ended, each as it was to.
    async fn is_settled(&mut self) -> Result<bool, Error> {
        if self.audit_and_finish(true).await? > 0 {
            return Ok(false);
        }
        let attempts = self.ledger.lock().attempts.clone();
        let txn = self.db()?.begin(TxnOptions::default()).await?;
        for (id, attempt) in attempts {
            let (is_paid, commits) = (
                txn.get(&receipt(id)).await?.is_some(),
                attempt.end == PreparedEnd::Commit,
            );
            if is_paid != (commits && attempt.is_prepared.unwrap_or(is_paid)) {
                self.cluster.fail(format!("the receipt of {id} is wrong"));
            }
        }
        let nodes = (0..self.cluster.nodes()).filter_map(|node| self.cluster.db(node));
        let mut replicas = nodes.flat_map(|db| db.node().router.replicas());
        Ok(replicas.all(|own| !own.is_presumed_leader() || own.state().claims.is_empty()))
    }

    async fn final_check(&mut self) -> Result<(), String> {
        for _ in 0..FINAL_CHECKS_MAX {
            if let Ok(true) = self.is_settled().await {
                return check_replicas_agree(&self.cluster).await;
            }
            sleep(Duration::from_millis(300)).await;
        }
        Err("prepared transactions or claims are left".into())
    }
}

async fn run(shape: Shape, seed: u64, bug: Bug) -> Result<Counts, String> {
    let (cluster, _) = start_cluster(shape, seed, bug).await?;
    let (until, ledger) = (Instant::now() + WORK_TIME, Arc::<Mutex<Ledger>>::default());
    let teller = |client| Teller {
        cluster: cluster.clone(),
        ledger: Arc::clone(&ledger),
        rng: SmallRng::seed_from_u64(seed * CLIENTS + client),
    };
    let clients = Vec::from_iter((0..CLIENTS).map(|n| tokio::spawn(teller(n).work(until))));
    faults(&cluster, seed, until).await;
    for client in clients {
        client.await.map_err(|error| error.to_string())?;
    }
    heal(&cluster).await;
    let checked = teller(0).final_check().await;
    let failure = cluster.failures().into_iter().next();
    for node in 0..cluster.nodes() {
        cluster.crash(node).await;
    }
    failure.map_or(checked, Err)?;
    Ok(std::mem::take(&mut ledger.lock().counts))
}

#[test]
fn prepared_transactions_keep_their_claims_and_end_once() {
    let mut total = Counts::default();
    for seed in seeds_of_shard(5) {
        for (number, shape) in SHAPES.into_iter().enumerate() {
            let counts = simulate(run(shape, seed, Bug::None));
            let counts =
                counts.unwrap_or_else(|what| panic!("seed {seed}, shape {number}: {what}"));
            total.commits += counts.commits;
            total.prepared += counts.prepared;
            total.audited += counts.audited;
        }
    }
    println!("{total:?}");
    let least = total.commits.min(total.prepared).min(total.audited);
    assert!(least > 0 || seeds_of_shard(5).count() == 0, "{total:?}");
}

#[test]
fn broken_claims_are_found() {
    for (fault, known) in [
        (Fault::IgnoresClaimedReads, 0),
        (Fault::ClaimsOverIntents, 2),
        (Fault::SplitDropsClaims, 6),
    ] {
        let failure = |seed| simulate(run(THREE_SPLIT, seed, Bug::Protocol(fault))).err();
        let found = super::search_from(known).find_map(|seed| Some((seed, failure(seed)?)));
        println!("{fault:?}: {found:?}");
        assert!(found.is_some_and(|(_, what)| what.starts_with("a claim of")));
    }
}
