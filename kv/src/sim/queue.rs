//! A queue: clients of all nodes add jobs, claim them with skipped locks, and take the first or last one by a scan
//! that stops early, while leaders change and nodes fail. Jobs reuse a few keys, so they enter spans that scans skip.
//!
//! Each scan must agree with reads by key in its transaction. A job is taken once, and a job that is taken as the
//! first one is the first just before its commit.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep, timeout};

use crate::concurrency::{LockStrength, LockWait};
use crate::db::Db;
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{self, Key, Value};
use crate::sim::cluster::{Bug, Cluster};
use crate::sim::run::{faults, simulate, start_cluster};
use crate::sim::{THREE_LEADER_ROUND_TRIPS, seeds_of_shard};
use crate::timestamp::Timestamp;
use crate::txn::{Scan, ScanOptions, Txn, TxnOptions};

const TABLE: u32 = 10;
const SLOTS: u8 = 12;
const CLIENTS: u64 = 5;
const WORK_TIME: Duration = Duration::from_secs(4);
/// Timeout for a client operation.
const TIMEOUT: Duration = Duration::from_secs(2);

type Job = (Key, Value);

fn slot(number: u8) -> Key {
    [&keys::table_prefix(TABLE, 1)[..], &[number]]
        .concat()
        .into()
}

async fn first_by_key(txn: &Txn, reverse: bool) -> Result<Option<Job>, Error> {
    let slots = Vec::from_iter((0..SLOTS).map(slot));
    let values = txn.unvalidated().multi_get(&slots).await?;
    let mut jobs = slots
        .into_iter()
        .zip(values)
        .filter_map(|(key, value)| Some((key, value?)));
    Ok(if reverse {
        jobs.next_back()
    } else {
        jobs.next()
    })
}

fn scan(txn: &Txn, reverse: bool) -> Scan {
    txn.scan(
        keys::index_span(TABLE, 1),
        ScanOptions {
            reverse,
            limit: None,
            batch_rows: 1,
        },
    )
}

async fn next_job(scan: &mut Scan) -> Result<Option<Job>, Error> {
    let batch = scan.next_batch().await?;
    Ok(batch.map(|batch| {
        <[_; 2]>::from(batch.row(0))
            .map(Key::copy_from_slice)
            .into()
    }))
}

/// A client of this workload.
struct QueueUser {
    cluster: Cluster,
    rng: SmallRng,
    taken: Vec<Value>,
}

impl QueueUser {
    async fn finish(&mut self, txn: &Txn, (key, value): Job) -> Result<Timestamp, Error> {
        sleep(Duration::from_millis(self.rng.random_range(0..30))).await;
        txn.delete(key)?;
        let commit = txn.commit().await?;
        self.taken.push(value);
        Ok(commit.timestamp)
    }

    async fn take_first(&mut self, db: &Db, txn: &Txn) -> Result<(), Error> {
        let reverse = self.rng.random();
        let mut jobs = scan(txn, reverse);
        if self.rng.random() {
            Scan::prefetch(vec![&mut scan(txn, !reverse), &mut jobs]).await;
        }
        let first = next_job(&mut jobs).await?;
        if first != first_by_key(txn, reverse).await? {
            self.cluster.fail(format!("skipped a job before {first:?}"));
        }
        let Some(job) = first.clone() else {
            return Ok(());
        };
        let before = Timestamp(self.finish(txn, job).await?.0 - 1);
        if first != first_by_key(&db.fragment_reader(before, false), reverse).await? {
            self.cluster.fail(format!("overtook a job with {first:?}"));
        }
        Ok(())
    }

    async fn claim(&mut self, txn: &Txn) -> Result<(), Error> {
        let (mut jobs, read) = (scan(&txn.provisional(), false), txn.read_timestamp());
        while let Some(job) = next_job(&mut jobs).await? {
            let locked = txn
                .lock(
                    std::slice::from_ref(&job.0),
                    LockStrength::Update,
                    LockWait::SkipLocked,
                )
                .await?;
            if txn.read_timestamp() != read {
                break;
            }
            txn.settle_provisional_reads(Some(&locked))?;
            if !locked.is_empty() {
                return self.finish(txn, job).await.map(drop);
            }
        }
        Ok(())
    }

    async fn step(&mut self) -> Result<(), Error> {
        let db = self
            .cluster
            .db(self.rng.random_range(0..self.cluster.nodes()))
            .ok_or(Error::Cancelled)?;
        let txn = db.begin(TxnOptions::default()).await?;
        match self.rng.random_range(0..3) {
            0 => self.take_first(&db, &txn).await,
            1 => self.claim(&txn).await,
            _ => {
                txn.put(
                    slot(self.rng.random_range(0..SLOTS)),
                    txn.start_timestamp().0.to_string().into(),
                )?;
                txn.commit().await.map(drop)
            }
        }
    }

    async fn work(mut self, until: Instant) -> Vec<Value> {
        while Instant::now() < until {
            // Conflicts, crashes and partitions fail operations.
            drop(timeout(TIMEOUT, self.step()).await);
            sleep(Duration::from_millis(self.rng.random_range(1..20))).await;
        }
        self.taken
    }
}

/// Returns the number of jobs that were taken.
async fn run(seed: u64, bug: Bug) -> Result<usize, String> {
    let (cluster, _) = start_cluster(THREE_LEADER_ROUND_TRIPS, seed, bug).await?;
    let until = Instant::now() + WORK_TIME;
    let start = |client| {
        let rng = SmallRng::seed_from_u64(seed * CLIENTS + client);
        tokio::spawn(
            QueueUser {
                cluster: cluster.clone(),
                rng,
                taken: Vec::new(),
            }
            .work(until),
        )
    };
    let (clients, mut taken) = (Vec::from_iter((0..CLIENTS).map(start)), BTreeSet::new());
    faults(&cluster, seed, until).await;
    for client in clients {
        for job in client.await.map_err(|error| error.to_string())? {
            if let Some(job) = taken.replace(job) {
                cluster.fail(format!("took {job:?} twice"));
            }
        }
    }
    let failure = cluster.failures().into_iter().next();
    for node in 0..cluster.nodes() {
        cluster.crash(node).await;
    }
    failure.map_or(Ok(taken.len()), Err)
}

#[test]
fn each_job_is_taken_once_and_in_order() {
    let (mut runs, mut taken) = (0, 0);
    for seed in seeds_of_shard(5) {
        taken +=
            simulate(run(seed, Bug::None)).unwrap_or_else(|what| panic!("seed {seed}: {what}"));
        runs += 1;
    }
    println!("{runs} seeds, {taken} jobs");
    assert!(runs < 5 || taken >= runs, "too few jobs");
}

#[test]
fn a_stale_dead_span_or_an_unvalidated_scan_is_found() {
    for (fault, symptom) in [
        (Fault::KeepsDeadSpans, "skipped"),
        (Fault::ForgetsPartialScans, "overtook"),
    ] {
        let found = (0..60).find_map(|seed| simulate(run(seed, Bug::Protocol(fault))).err());
        assert!(
            found.as_ref().is_some_and(|what| what.contains(symptom)),
            "{fault:?}: {found:?}"
        );
    }
}
