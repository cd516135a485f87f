//! Clients of all nodes read some keys and write others, in several ranges, while leaders change and ranges split. The
//! order of the timestamps must explain every read, whichever protocol has committed a transaction.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::time::{Instant, sleep, timeout};

use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{Key, Span, table_prefix};
use crate::sim::cluster::{Bug, Cluster, Shape};
use crate::sim::run::{faults, heal, simulate, start_cluster};
use crate::sim::{ONE_SPLIT, THREE_LEADER_ROUND_TRIPS, THREE_LOSSY, THREE_SPLIT, seeds_of_shard};
use crate::timestamp::Timestamp;
use crate::txn::{ScanOptions, Txn, TxnOptions};

/// Two keys in each of three tables, between which the ranges are split.
const KEYS: u8 = 6;
const CLIENTS: u64 = 6;
const WORK_TIME: Duration = Duration::from_secs(6);
const TIMEOUT: Duration = Duration::from_secs(2);

fn key(n: u8) -> Key {
    [&table_prefix(1 + u32::from(n / 2), 2)[..], &[n]]
        .concat()
        .into()
}

/// What a transaction has done. The value of a key is the start timestamp of its writer.
#[derive(Debug, Default)]
struct Record {
    start: Timestamp,
    /// Keys, with the writer that it saw.
    reads: Vec<(u8, Option<Timestamp>)>,
    writes: Vec<u8>,
    /// Of an acknowledged write.
    commit: Option<Timestamp>,
    /// The client was told that it has not committed.
    has_failed: bool,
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
    cluster: &Cluster,
    rng: &mut SmallRng,
    record: &mut Record,
) -> Result<(), Error> {
    let db = cluster.db(rng.random_range(0..cluster.nodes()));
    let txn = db
        .ok_or(Error::Cancelled)?
        .begin(TxnOptions::default())
        .await?;
    record.start = txn.start_timestamp();
    for _ in 0..rng.random_range(1..3) {
        let n = rng.random_range(0..KEYS);
        record
            .reads
            .push((n, read(&txn, n, rng.random_bool(0.3)).await?));
    }
    for _ in 0..rng.random_range(0..3) {
        let n = rng.random_range(0..KEYS);
        txn.put(key(n), record.start.0.to_be_bytes().to_vec().into())?;
        record.writes.push(n);
    }
    if !record.writes.is_empty() {
        record.commit = Some(txn.commit().await?.timestamp);
    }
    Ok(())
}

async fn work(cluster: Cluster, seed: u64, until: Instant) -> Vec<Record> {
    let (mut rng, mut records) = (SmallRng::seed_from_u64(seed), Vec::new());
    while Instant::now() < until {
        let mut record = Record::default();
        let ended = timeout(TIMEOUT, operation(&cluster, &mut rng, &mut record)).await;
        record.has_failed = matches!(ended, Ok(Err(error)) if !error.is_ambiguous());
        records.push(record);
        sleep(Duration::from_millis(rng.random_range(1..20))).await;
    }
    records
}

/// No read sees a failed write, or misses a commit below its snapshot or below the commit of its own transaction.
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
                writer.commit.unwrap_or(reader.start)
            });
            let upto = reader.commit.unwrap_or(reader.start);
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

/// Returns the number of acknowledged commits.
async fn run(shape: Shape, seed: u64, bug: Bug) -> Result<usize, String> {
    let (cluster, _) = start_cluster(shape, seed, bug).await?;
    let until = Instant::now() + WORK_TIME;
    let clients: Vec<_> = (0..CLIENTS)
        .map(|client| tokio::spawn(work(cluster.clone(), seed * CLIENTS + client, until)))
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
        .filter(|record| record.commit.is_some())
        .count())
}

#[test]
fn the_order_of_timestamps_explains_every_read() {
    for shape in [
        ONE_SPLIT,
        THREE_SPLIT,
        THREE_LEADER_ROUND_TRIPS,
        THREE_LOSSY,
    ] {
        let (mut runs, mut commits) = (0, 0);
        for seed in seeds_of_shard(5) {
            let outcome = simulate(run(shape, seed, Bug::None));
            commits +=
                outcome.unwrap_or_else(|failure| panic!("seed {seed}, {shape:?}: {failure}"));
            runs += 1;
        }
        println!("{shape:?}: {runs} seeds, {commits} commits");
        assert!(commits >= runs, "too few commits");
    }
}

#[test]
fn faults_of_commits_under_latches_are_found() {
    for (fault, shape, known) in [
        (Fault::SkipsOutsideReads, THREE_SPLIT, 0),
        (Fault::AdmitsLateReaders, THREE_SPLIT, 30),
    ] {
        let failure = |seed| simulate(run(shape, seed, Bug::Protocol(fault))).err();
        let found = super::search_from(known).find_map(|seed| Some((seed, failure(seed)?)));
        println!("{fault:?}: {found:?}");
        assert!(found.is_some_and(|(_, what)| what.starts_with("a read misses")));
    }
}
