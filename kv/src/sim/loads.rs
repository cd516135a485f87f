//! Loads: clients fill fresh indexes with large transactions, beside small writers and readers of the same keys,
//! while ranges split within the loaded spans, merge and move, and nodes fail.
//!
//! A transaction appends its id to the value of each key that it writes. A read must show a transaction on all of
//! its keys or on none, and an acknowledged one exactly from its commit timestamp on.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep, timeout};

use crate::db::Db;
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{self, Key, Span, Value, meta};
use crate::sim::cached_span::{self, CachedSpan};
use crate::sim::cluster::{Bug, Cluster, Shape};
use crate::sim::invariants::check_cluster;
use crate::sim::run::{check_replicas_agree, faults, heal, simulate, start_cluster};
use crate::sim::{FOUR_MOVES, ONE_SPLIT, THREE_LARGE, THREE_LOSSY, search_from, seeds_of_shard};
use crate::storage::Space;
use crate::timestamp::Timestamp;
use crate::txn::{Txn, TxnOptions};

const TABLE: u32 = 10;
const SLOTS: u8 = 64;
const CLIENTS: u64 = 5;
const WORK_TIME: Duration = Duration::from_secs(5);
/// How long the clients use one index.
const INDEX_MS: u128 = 250;
/// Bytes that a write appends. Many such keys in one entry are ingested.
const APPENDED_BYTES: usize = 160;

fn slot(index: u32, number: u8) -> Key {
    [&keys::table_prefix(TABLE, index)[..], &[number]]
        .concat()
        .into()
}

fn id_of(start: Timestamp) -> Vec<u8> {
    start.0.to_be_bytes().repeat(APPENDED_BYTES / 8)
}

/// A transaction that has begun to commit.
struct Append {
    start: Timestamp,
    keys: Vec<Key>,
    /// [`Timestamp::MAX`] if it has failed, and `None` if the outcome is unknown.
    commit: Option<Timestamp>,
}

/// The rows of a span at a timestamp.
struct Observation {
    span: Span,
    at: Timestamp,
    rows: BTreeMap<Key, Value>,
}

impl Observation {
    async fn of(txn: &Txn, span: Span, cache: &mut Option<CachedSpan>) -> Result<Self, Error> {
        let rows = cached_span::read(cache, txn, &span).await?;
        Ok(Self {
            span,
            at: txn.read_timestamp(),
            rows,
        })
    }

    fn check(
        &self,
        Append {
            start,
            keys,
            commit,
        }: &Append,
    ) -> Result<(), String> {
        let (id, at) = (id_of(*start), self.at);
        let keys = Vec::from_iter(keys.iter().filter(|key| self.span.contains(key)));
        let values = keys.iter().filter_map(|key| self.rows.get(*key));
        let seen = values
            .filter(|value| value.chunks(APPENDED_BYTES).any(|own| own == id))
            .count();
        let is_visible = commit.map_or(seen > 0, |commit| commit <= at);
        match seen == usize::from(is_visible) * keys.len() {
            true => Ok(()),
            false => Err(format!(
                "a read at {at} sees {seen} of {} keys of {start}, committed at {commit:?}",
                keys.len()
            )),
        }
    }
}

/// A client of this workload.
struct Loader {
    cluster: Cluster,
    bug: Bug,
    rng: SmallRng,
    cache: Option<CachedSpan>,
    appends: Vec<Append>,
    observations: Vec<Observation>,
}

impl Loader {
    async fn append(&mut self, txn: &Txn, index: u32, count: usize) -> Result<(), Error> {
        let slots = (self.rng.random_range(0..SLOTS)..SLOTS).step_by(self.rng.random_range(1..3));
        let keys = Vec::from_iter(slots.take(count).map(|number| slot(index, number)));
        let start = txn.start_timestamp();
        for (key, old) in keys.iter().zip(txn.unvalidated().multi_get(&keys).await?) {
            txn.put(
                key.clone(),
                [&old.unwrap_or_default()[..], &id_of(start)]
                    .concat()
                    .into(),
            )?;
        }
        if count > 1 && self.rng.random_bool(0.8) {
            txn.spill_to_disk().await?;
        }
        sleep(Duration::from_millis(self.rng.random_range(0..40))).await;
        self.appends.push(Append {
            start,
            keys,
            commit: None,
        });
        self.appends.last_mut().unwrap().commit = match txn.commit().await {
            Ok(commit) => Some(commit.timestamp),
            Err(error) => (!error.is_ambiguous()).then_some(Timestamp::MAX),
        };
        Ok(())
    }

    /// Reads the end of an index. If the transaction also writes, the read must still hold at its commit.
    async fn observe(&mut self, txn: &Txn, index: u32, writes: bool) -> Result<(), Error> {
        // A part may lack the first keys of a load, which are intents and would hide a fault of the others.
        let first = self.rng.random_range(0..4) * (SLOTS / 4);
        let span = Span {
            start: slot(index, first),
            end: slot(index, SLOTS),
        };
        let mut observation = Observation::of(txn, span, &mut self.cache).await?;
        if writes {
            sleep(Duration::from_millis(self.rng.random_range(0..100))).await;
            txn.put(slot(0, self.rng.random()), Value::new())?;
            observation.at = txn.commit().await?.timestamp;
        }
        self.observations.push(observation);
        Ok(())
    }

    async fn step(&mut self, index: u32) -> Result<(), Error> {
        let node = self.rng.random_range(0..self.cluster.nodes());
        let db = self.cluster.db(node).ok_or(Error::Cancelled)?;
        if let Bug::Protocol(fault) = self.bug {
            // The cluster plants it only in the replicas that a node starts with.
            for replica in db.node().router.replicas() {
                replica.state().planted.plant(fault);
            }
        }
        let txn = db.begin(TxnOptions::default()).await?;
        match self.rng.random_range(0..16) {
            0 | 15 => {
                db.split_at(&slot(index, self.rng.random_range(0..SLOTS)))
                    .await
            }
            1..3 => self.append(&txn, index, 1).await,
            count @ 3..8 => self.append(&txn, index, count * 4).await,
            choice => self.observe(&txn, index, choice < 11).await,
        }
    }

    async fn work(mut self, began: Instant) -> Self {
        while began.elapsed() < WORK_TIME {
            let index = 1 + u32::try_from(began.elapsed().as_millis() / INDEX_MS).unwrap();
            // A short timeout abandons a commit midway.
            let limit = Duration::from_millis(self.rng.random_range(20..1_000));
            drop(timeout(limit, self.step(index)).await);
            sleep(Duration::from_millis(self.rng.random_range(1..40))).await;
        }
        self
    }
}

async fn observe_all(db: &Db) -> Result<Observation, String> {
    for _ in 0..100 {
        if let Ok(txn) = db.begin(TxnOptions::default()).await
            && let Ok(all) = Observation::of(&txn, keys::table_span(TABLE), &mut None).await
        {
            return Ok(all);
        }
        sleep(Duration::from_millis(200)).await;
    }
    Err("the healed cluster does not answer".into())
}

/// Returns the number of transactions that have committed pending rows on the first node.
async fn run(shape: Shape, seed: u64, bug: Bug) -> Result<usize, String> {
    let (cluster, _) = start_cluster(shape, seed, bug).await?;
    let began = Instant::now();
    let clients = Vec::from_iter((0..CLIENTS).map(|client| {
        let loader = Loader {
            cluster: cluster.clone(),
            bug,
            rng: SmallRng::seed_from_u64(seed * CLIENTS + client),
            cache: None,
            appends: Vec::new(),
            observations: Vec::new(),
        };
        tokio::spawn(loader.work(began))
    }));
    faults(&cluster, seed, began + WORK_TIME).await;
    check_cluster(&cluster, true)?;
    let (mut appends, mut observations) = (Vec::new(), Vec::new());
    for client in clients {
        let client = client.await.map_err(|error| error.to_string())?;
        appends.extend(client.appends);
        observations.extend(client.observations);
    }
    heal(&cluster).await;
    let db = cluster.db(0).ok_or("a node is down after healing")?;
    observations.push(observe_all(&db).await?);
    for observation in &observations {
        appends
            .iter()
            .try_for_each(|append| observation.check(append))?;
    }
    check_replicas_agree(&cluster).await?;
    let engine = &db.node().engine;
    appends.retain(|append| {
        matches!(
            engine.get(Space::Meta, &meta::load_commit(append.start)),
            Ok(Some(_))
        )
    });
    let failure = cluster.failures().into_iter().next();
    for node in 0..cluster.nodes() {
        cluster.crash(node).await;
    }
    failure.map_or(Ok(appends.len()), Err)
}

#[test]
fn a_load_is_visible_entirely_from_its_commit_on() {
    let (mut runs, mut loads) = (0, 0);
    for (shape, shard) in [ONE_SPLIT, THREE_LARGE, THREE_LOSSY, FOUR_MOVES]
        .into_iter()
        .zip(0..)
    {
        for seed in seeds_of_shard(shard) {
            let outcome = simulate(run(shape, seed, Bug::None));
            loads += outcome.unwrap_or_else(|what| panic!("seed {seed}, {shape:?}: {what}"));
            runs += 1;
        }
    }
    println!("{runs} seeds, {loads} loads");
    assert!(runs < 5 || loads >= runs, "too few loads");
}

fn assert_found(shape: Shape, fault: Fault, known: u64) {
    let fails = |seed| {
        Some((
            seed,
            simulate(run(shape, seed, Bug::Protocol(fault))).err()?,
        ))
    };
    let (seed, found) = search_from(known)
        .find_map(fails)
        .expect("the planted bug was not found");
    println!("{seed}: {found}");
    assert_eq!(simulate(run(shape, seed, Bug::None)).err(), None);
}

#[test]
fn loads_over_versions_are_found() {
    assert_found(ONE_SPLIT, Fault::LoadsOverVersions, 0);
}

#[test]
fn loads_that_validation_misses_are_found() {
    assert_found(ONE_SPLIT, Fault::UnnotedLoad, 7);
}

#[test]
fn splits_that_drop_a_part_of_a_load_are_found() {
    assert_found(THREE_LARGE, Fault::SplitDropsLoadedRun, 23);
}
