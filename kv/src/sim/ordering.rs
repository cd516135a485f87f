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
use crate::sim::locks::without_faults;
use crate::sim::run::{faults, heal, simulate, start_cluster};
use crate::sim::{
    FOUR_MOVES, ONE_SPLIT, THREE, THREE_LEADER_ROUND_TRIPS, THREE_LOSSY, THREE_SPLIT,
    seeds_of_shard,
};
use crate::timestamp::Timestamp;
use crate::traffic::{CommitKind, Traffic};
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
    is_linked: bool,
    is_optimistic: bool,
    took: Duration,
}

/// The path that a run is about.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Plain,
    EarlyStarts,
    /// The leaders of all ranges are brought to one node, again after each fault.
    Links,
    /// Each transaction may start early, and reads from the followers on its node.
    Optimism,
}

/// What the clients share.
#[derive(Clone)]
struct Clients {
    cluster: Cluster,
    mode: Mode,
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
    let start_early = matches!(clients.mode, Mode::EarlyStarts | Mode::Optimism);
    record.after = Timestamp(clients.ended.load(Ordering::SeqCst));
    let options = TxnOptions {
        may_start_early: start_early,
        ..TxnOptions::default()
    };
    let txn = db.ok_or(Error::Cancelled)?.begin(options).await?;
    (record.start, record.read) = (txn.start_timestamp(), txn.read_timestamp());
    let mut reads = Vec::new();
    if start_early {
        reads.push((
            CATALOG,
            read(&txn.unvalidated_reader(), CATALOG, false).await?,
        ));
        txn.require_unchanged_catalog();
    }
    if clients.mode == Mode::Optimism {
        txn.allow_optimism();
    }
    for _ in 0..rng.random_range(1..3) {
        let n = rng.random_range(0..KEYS);
        reads.push((n, read(&txn, n, rng.random_bool(0.3)).await?));
    }
    for _ in 0..rng.random_range(0..if clients.mode == Mode::Links { 5 } else { 3 }) {
        let changes_catalog = start_early && rng.random_bool(0.05);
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
        (record.is_early, record.is_optimistic) = (true, txn.is_optimistic());
    }
    // The snapshot of an early write counts only if it commits.
    if !record.is_early || record.writes.is_empty() {
        record.reads.clone_from(&reads);
    }
    if !record.writes.is_empty() {
        let commit = async { (txn.commit().await, Traffic::current().commit) };
        let (committed, kind) = Traffic::counted(commit).await;
        record.commit = Some(committed?.timestamp);
        record.is_linked = kind == Some(CommitKind::Linked);
        record.reads = reads;
    }
    let at = record.commit.unwrap_or(record.read);
    clients.ended.fetch_max(at.0, Ordering::SeqCst);
    Ok(())
}

async fn work(clients: Clients, seed: u64, until: Instant) -> Vec<Record> {
    let (mut rng, mut records) = (SmallRng::seed_from_u64(seed), Vec::new());
    while Instant::now() < until {
        let (mut record, began) = (Record::default(), Instant::now());
        let ended = timeout(TIMEOUT, operation(&clients, &mut rng, &mut record)).await;
        record.took = began.elapsed();
        record.has_failed = matches!(ended, Ok(Err(error)) if !error.is_ambiguous());
        records.push(record);
        let is_calm = matches!(clients.mode, Mode::Links | Mode::Optimism);
        let pause_ms = rng.random_range(1..if is_calm { 60 } else { 20 });
        sleep(Duration::from_millis(pause_ms)).await;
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

/// Transfers the leaderships of the tables to one node, and now and then that of one range to another.
async fn gather_leaders(cluster: Cluster, seed: u64, until: Instant) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut home = 0;
    while Instant::now() < until {
        if rng.random_bool(0.1) {
            home = rng.random_range(0..cluster.nodes());
        }
        let dbs = (0..cluster.nodes()).filter_map(|node| cluster.db(node));
        let replicas = Vec::from_iter(dbs.flat_map(|db| db.node().router.replicas()));
        for leader in replicas.iter().filter(|own| own.is_presumed_leader()) {
            let to = match rng.random_bool(0.1) {
                true => rng.random_range(0..cluster.nodes()),
                false => home,
            };
            let range = leader.state().range;
            let successor = cluster
                .db(to)
                .and_then(|db| db.node().router.ranges.of(range));
            let successor = successor.map(|own| own.group().replica());
            if let Some(successor) = successor.filter(|own| *own != leader.group().replica()) {
                let group = leader.group().clone();
                tokio::spawn(
                    async move { timeout(TIMEOUT, group.transfer_leader(successor)).await },
                );
            }
        }
        drop(replicas);
        sleep(Duration::from_millis(200)).await;
    }
}

/// Returns the number of transactions that have ended on the path of the mode.
async fn run(shape: Shape, seed: u64, bug: Bug, mode: Mode) -> Result<usize, String> {
    let (cluster, _) = start_cluster(shape, seed, bug).await?;
    let shared = Clients {
        cluster: cluster.clone(),
        mode,
        ended: Arc::default(),
    };
    // Links and closed timestamps need some calm, and only reads after the faults show what these have lost.
    let calm = match mode {
        Mode::Plain | Mode::EarlyStarts => Duration::ZERO,
        Mode::Links | Mode::Optimism => WORK_TIME / 4,
    };
    let until = Instant::now() + WORK_TIME + calm;
    let clients: Vec<_> = (0..CLIENTS)
        .map(|client| tokio::spawn(work(shared.clone(), seed * CLIENTS + client, until)))
        .collect();
    if mode == Mode::Links {
        tokio::spawn(gather_leaders(cluster.clone(), seed, until));
    }
    sleep(calm).await;
    faults(&cluster, seed, until - 3 * calm).await;
    if !calm.is_zero() {
        heal(&cluster).await;
    }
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
        .filter(|record| match mode {
            Mode::Plain => record.commit.is_some(),
            Mode::EarlyStarts => record.is_early,
            Mode::Links => record.is_linked,
            Mode::Optimism => record.is_optimistic,
        })
        .count())
}

/// Faults can keep a whole run off the path of its mode, so a few further seeds follow while too few have taken it.
fn run_shapes(shapes: [Shape; 4], mode: Mode) {
    const FURTHER_SEEDS_MAX: u64 = 8;
    let seeds = Vec::from_iter(seeds_of_shard(5));
    let last = seeds.last().copied().unwrap_or_default();
    for shape in shapes {
        let run_seed = |seed| {
            let outcome = simulate(run(shape, seed, Bug::None, mode));
            outcome.unwrap_or_else(|failure| panic!("seed {seed}, {shape:?}: {failure}"))
        };
        let mut done: usize = seeds.iter().copied().map(run_seed).sum();
        let mut further = last + 1..=last + FURTHER_SEEDS_MAX;
        while done < seeds.len() {
            done += run_seed(further.next().expect("too few transactions"));
        }
        println!("{shape:?}: {} seeds, {done} transactions", seeds.len());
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
        Mode::Plain,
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
        Mode::EarlyStarts,
    );
}

#[test]
fn the_order_of_timestamps_holds_for_linked_commits() {
    run_shapes(
        [ONE_SPLIT, THREE_SPLIT, FOUR_MOVES, THREE_LOSSY],
        Mode::Links,
    );
}

#[test]
fn the_order_of_real_time_holds_for_optimistic_statements() {
    run_shapes(
        [THREE, THREE_SPLIT, FOUR_MOVES, THREE_LOSSY],
        Mode::Optimism,
    );
}

#[test]
fn without_faults_no_client_waits_for_a_failed_commit_to_expire() {
    for seed in 0..3 {
        without_faults(seed, |cluster| async move {
            let (mode, ended) = (Mode::Plain, Arc::default());
            let (shared, until) = (
                Clients {
                    cluster,
                    mode,
                    ended,
                },
                Instant::now() + WORK_TIME,
            );
            let clients =
                (0..CLIENTS).map(|client| work(shared.clone(), seed * CLIENTS + client, until));
            let records = futures::future::join_all(clients).await;
            let records = Vec::from_iter(records.into_iter().flatten());
            assert!(records.iter().any(|record| record.has_failed));
            let slowest = records.iter().max_by_key(|record| record.took).unwrap();
            assert!(slowest.took < TIMEOUT / 2, "seed {seed}: {slowest:?}");
            assert_eq!(check(&records), Ok(()));
        });
    }
}

fn assert_missed_commit(fault: Fault, known: u64, mode: Mode) {
    let failure = |seed| simulate(run(THREE_SPLIT, seed, Bug::Protocol(fault), mode)).err();
    let found = super::search_from(known).find_map(|seed| Some((seed, failure(seed)?)));
    println!("{fault:?}: {found:?}");
    // With these faults a write can miss the commit first, which trips an assertion of its range.
    let may_trip = matches!(
        fault,
        Fault::JoinsTimedBatch
            | Fault::ServesUnsettled
            | Fault::ReleasesUndelivered
            | Fault::ReleasesCarried
    );
    let symptom = match fault {
        Fault::CountsPlainIntents => "a read sees a failed write",
        _ => "a read misses",
    };
    let is_missed =
        |what: &str| what.starts_with(symptom) || (may_trip && what.contains("Invariant: "));
    assert!(found.is_some_and(|(_, what)| is_missed(&what)));
}

#[test]
fn faults_of_commits_under_latches_are_found() {
    assert_missed_commit(Fault::SkipsOutsideReads, 0, Mode::Plain);
    assert_missed_commit(Fault::AdmitsLateReaders, 1, Mode::Plain);
}

#[test]
fn faults_of_commits_under_several_leaders_are_found() {
    assert_missed_commit(Fault::ValidatesAtOneLeader, 6, Mode::Plain);
    assert_missed_commit(Fault::CountsPlainIntents, 25, Mode::Plain);
}

#[test]
fn faults_of_early_starts_are_found() {
    assert_missed_commit(Fault::TrustsEarlyReads, 74, Mode::EarlyStarts);
    assert_missed_commit(Fault::OverlooksCommitsInFlight, 138, Mode::EarlyStarts);
    assert_missed_commit(Fault::IgnoresLeases, 24, Mode::EarlyStarts);
}

#[test]
fn a_commit_that_joins_a_timed_batch_is_found() {
    assert_missed_commit(Fault::JoinsTimedBatch, 3, Mode::Plain);
}

#[test]
fn a_target_that_serves_before_its_settlement_is_found() {
    assert_missed_commit(Fault::ServesUnsettled, 6, Mode::Links);
}

#[test]
fn a_settlement_without_a_fence_is_found() {
    assert_missed_commit(Fault::SettlesWithoutFence, 229, Mode::Links);
}

#[test]
fn latches_that_end_before_their_delivery_are_found() {
    assert_missed_commit(Fault::ReleasesUndelivered, 0, Mode::Links);
}

#[test]
fn a_carried_commit_without_its_latches_is_found() {
    assert_missed_commit(Fault::ReleasesCarried, 0, Mode::Links);
}

#[test]
fn stale_reads_that_are_trusted_are_found() {
    assert_missed_commit(Fault::TrustsStaleReads, 1, Mode::Optimism);
}

#[test]
fn a_prewrite_that_is_timed_before_its_latches_is_found() {
    assert_missed_commit(Fault::TimesBeforeLatches, 1, Mode::Optimism);
}
