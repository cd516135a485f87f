//! Clients of all nodes read some keys and write others, in several ranges, while leaders change and ranges split. The
//! order of the timestamps must explain every read, whichever protocol has committed a transaction.
//!
//! With early starts some transactions also change the catalog, and all depend on it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep, timeout};

use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{CATALOG_VERSION, Key, Span, table_prefix};
use crate::sim::cluster::{Bug, Cluster, Shape};
use crate::sim::run::{faults, heal, simulate, start_cluster};
use crate::sim::{
    FOUR_MOVES, ONE_SPLIT, THREE_LEADER_ROUND_TRIPS, THREE_LOSSY, THREE_SPLIT, seeds_of_shard,
};
use crate::timestamp::Timestamp;
use crate::txn::{ScanOptions, Txn, TxnOptions};

/// Two keys in each of three tables, between which the ranges are split.
const KEYS: u8 = 6;
/// The number that stands for the catalog.
const CATALOG: u8 = KEYS;
const CLIENTS: u64 = 6;
const WORK_TIME: Duration = Duration::from_secs(6);
const TIMEOUT: Duration = Duration::from_secs(2);

fn key(n: u8) -> Key {
    if n == CATALOG {
        return CATALOG_VERSION.into();
    }
    [&table_prefix(1 + u32::from(n / 2), 2)[..], &[n]]
        .concat()
        .into()
}

/// What a transaction has done. The value of a key is the start timestamp of its writer.
#[derive(Debug, Default)]
struct Record {
    start: Timestamp,
    read: Timestamp,
    /// The largest timestamp among the transactions that had ended before it began.
    after: Timestamp,
    /// Keys, with the writer that it saw.
    reads: Vec<(u8, Option<Timestamp>)>,
    writes: Vec<u8>,
    /// Of an acknowledged write.
    commit: Option<Timestamp>,
    /// The client was told that it has not committed.
    has_failed: bool,
    is_early: bool,
}

/// What the clients share.
#[derive(Clone)]
struct Clients {
    cluster: Cluster,
    start_early: bool,
    /// The largest timestamp of a transaction that has ended.
    ended: Arc<AtomicU64>,
}

async fn read(txn: &Txn, n: u8, by_scan: bool) -> Result<Option<Timestamp>, Error> {
    let writer = |value: &[u8]| Timestamp(u64::from_be_bytes(value.try_into().unwrap()));
    if !by_scan {
        return Ok(txn.get(&key(n)).await?.as_deref().map(writer));
    }
    let mut scan = txn.scan(Span::prefix(&key(n)), ScanOptions::default());
    let batch = scan.next_batch().await?;
    Ok(batch.and_then(|rows| rows.iter().next().map(|(_, value)| writer(value))))
}

async fn operation(
    clients: &Clients,
    rng: &mut SmallRng,
    record: &mut Record,
) -> Result<(), Error> {
    let db = clients
        .cluster
        .db(rng.random_range(0..clients.cluster.nodes()));
    record.after = Timestamp(clients.ended.load(Ordering::SeqCst));
    let options = TxnOptions {
        may_start_early: clients.start_early,
        ..TxnOptions::default()
    };
    let txn = db.ok_or(Error::Cancelled)?.begin(options).await?;
    (record.start, record.read) = (txn.start_timestamp(), txn.read_timestamp());
    let mut reads = Vec::new();
    if clients.start_early {
        reads.push((
            CATALOG,
            read(&txn.unvalidated_reader(), CATALOG, false).await?,
        ));
        txn.require_unchanged_catalog();
    }
    for _ in 0..rng.random_range(1..3) {
        let n = rng.random_range(0..KEYS);
        reads.push((n, read(&txn, n, rng.random_bool(0.3)).await?));
    }
    for _ in 0..rng.random_range(0..3) {
        let changes_catalog = clients.start_early && rng.random_bool(0.05);
        let n = if changes_catalog {
            CATALOG
        } else {
            rng.random_range(0..KEYS)
        };
        txn.put(key(n), record.start.0.to_be_bytes().to_vec().into())?;
        record.writes.push(n);
    }
    if txn.is_early() {
        txn.confirm_start().await?;
        record.is_early = true;
    }
    // The snapshot of an early write counts only if it commits.
    if !record.is_early || record.writes.is_empty() {
        record.reads.clone_from(&reads);
    }
    if !record.writes.is_empty() {
        record.commit = Some(txn.commit().await?.timestamp);
        record.reads = reads;
    }
    let at = record.commit.unwrap_or(record.read);
    clients.ended.fetch_max(at.0, Ordering::SeqCst);
    Ok(())
}

async fn work(clients: Clients, seed: u64, until: Instant) -> Vec<Record> {
    let (mut rng, mut records) = (SmallRng::seed_from_u64(seed), Vec::new());
    while Instant::now() < until {
        let mut record = Record::default();
        let ended = timeout(TIMEOUT, operation(&clients, &mut rng, &mut record)).await;
        record.has_failed = matches!(ended, Ok(Err(error)) if !error.is_ambiguous());
        records.push(record);
        sleep(Duration::from_millis(rng.random_range(1..20))).await;
    }
    records
}

/// No read sees a failed write, or misses a commit below its snapshot, below the commit of its own transaction, or up to
/// a transaction that had ended before.
fn check(records: &[Record]) -> Result<(), String> {
    let by_start = BTreeMap::from_iter(records.iter().map(|record| (record.start, record)));
    for reader in records {
        for (n, seen) in &reader.reads {
            let writer = seen.and_then(|start| by_start.get(&start));
            if writer.is_some_and(|writer| writer.has_failed) {
                return Err(format!("a read sees a failed write: {reader:?}"));
            }
            // A write with an unknown outcome has an unknown timestamp, but none above the read.
            let seen = writer.map_or(Timestamp::ZERO, |writer| {
                writer.commit.unwrap_or(reader.read)
            });
            let upto = reader
                .commit
                .unwrap_or(Timestamp(reader.read.max(reader.after).0 + 1));
            let is_missed = |other: &&Record| {
                other.writes.contains(n)
                    && other
                        .commit
                        .is_some_and(|commit| seen < commit && commit < upto)
            };
            if let Some(missed) = records.iter().find(is_missed) {
                return Err(format!("a read misses a commit: {reader:?} and {missed:?}"));
            }
        }
    }
    Ok(())
}

/// Returns the number of acknowledged commits or, with `start_early`, of confirmed early starts.
async fn run(shape: Shape, seed: u64, bug: Bug, start_early: bool) -> Result<usize, String> {
    let (cluster, _) = start_cluster(shape, seed, bug).await?;
    let shared = Clients {
        cluster: cluster.clone(),
        start_early,
        ended: Arc::default(),
    };
    let until = Instant::now() + WORK_TIME;
    let clients: Vec<_> = (0..CLIENTS)
        .map(|client| tokio::spawn(work(shared.clone(), seed * CLIENTS + client, until)))
        .collect();
    faults(&cluster, seed, until).await;
    let mut records = Vec::new();
    for client in clients {
        records.extend(client.await.map_err(|error| error.to_string())?);
    }
    heal(&cluster).await;
    let failure = cluster.failures().into_iter().next();
    for node in 0..cluster.nodes() {
        cluster.crash(node).await;
    }
    failure.map_or_else(|| check(&records), Err)?;
    Ok(records
        .iter()
        .filter(|record| {
            if start_early {
                record.is_early
            } else {
                record.commit.is_some()
            }
        })
        .count())
}

fn run_shapes(shapes: [Shape; 4], start_early: bool) {
    for shape in shapes {
        let (mut runs, mut done) = (0, 0);
        for seed in seeds_of_shard(5) {
            let outcome = simulate(run(shape, seed, Bug::None, start_early));
            done += outcome.unwrap_or_else(|failure| panic!("seed {seed}, {shape:?}: {failure}"));
            runs += 1;
        }
        println!("{shape:?}: {runs} seeds, {done} transactions");
        assert!(done >= runs, "too few transactions");
    }
}

#[test]
fn the_order_of_timestamps_explains_every_read() {
    run_shapes(
        [
            ONE_SPLIT,
            THREE_SPLIT,
            THREE_LEADER_ROUND_TRIPS,
            THREE_LOSSY,
        ],
        false,
    );
}

#[test]
fn the_order_of_real_time_holds_for_early_starts() {
    run_shapes(
        [
            FOUR_MOVES,
            THREE_SPLIT,
            THREE_LEADER_ROUND_TRIPS,
            THREE_LOSSY,
        ],
        true,
    );
}

fn assert_missed_commit(fault: Fault, known: u64, start_early: bool) {
    let failure = |seed| simulate(run(THREE_SPLIT, seed, Bug::Protocol(fault), start_early)).err();
    let found = super::search_from(known).find_map(|seed| Some((seed, failure(seed)?)));
    println!("{fault:?}: {found:?}");
    assert!(found.is_some_and(|(_, what)| what.starts_with("a read misses")));
}

#[test]
fn faults_of_commits_under_latches_are_found() {
    assert_missed_commit(Fault::SkipsOutsideReads, 0, false);
    assert_missed_commit(Fault::AdmitsLateReaders, 295, false);
}

#[test]
fn faults_of_early_starts_are_found() {
    assert_missed_commit(Fault::TrustsEarlyReads, 9, true);
    assert_missed_commit(Fault::OverlooksCommitsInFlight, 26, true);
    assert_missed_commit(Fault::IgnoresLeases, 329, true);
}
