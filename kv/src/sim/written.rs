//! Listings of written versions: a follower copies a table by them, beside small writers and loads, while ranges
//! split, merge and move, and nodes fail. After each listing, the copy must equal a scan at the listing's end, and
//! at one of its commits.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep, timeout};

use crate::db::Db;
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{self, Key, Span, Value};
use crate::sim::cached_span;
use crate::sim::cluster::{Bug, Cluster, Shape};
use crate::sim::run::{faults, heal, simulate, start_cluster};
use crate::sim::{FOUR_MOVES, ONE_SPLIT, THREE_LARGE, THREE_LOSSY, search_from, seeds_of_shard};
use crate::timestamp::Timestamp;
use crate::txn::TxnOptions;

const TABLE: u32 = 10;
const SLOTS: u8 = 32;
const WORK_TIME: Duration = Duration::from_secs(3);
/// How long the writers use one group of keys. Loads need fresh ones.
const GROUP_MS: u128 = 400;

fn slot(index: u32, group: u8, number: u8) -> Key {
    [&keys::table_prefix(TABLE, index)[..], &[group, number]]
        .concat()
        .into()
}

fn any_node(cluster: &Cluster, rng: &mut SmallRng, bug: Bug) -> Result<Db, Error> {
    let db = cluster.db(rng.random_range(0..cluster.nodes()));
    let db = db.ok_or(Error::Cancelled)?;
    if let Bug::Protocol(fault) = bug {
        for replica in db.node().router.replicas() {
            replica.state().planted.plant(fault);
        }
    }
    Ok(db)
}

async fn write(db: Db, rng: &mut SmallRng, group: u8) -> Result<(), Error> {
    let first = rng.random_range(0..SLOTS);
    let count = match rng.random_range(0..12) {
        0 => return db.split_at(&slot(1, group, first)).await,
        1..4 => 24,
        _ => 2,
    };
    let txn = db.begin(TxnOptions::default()).await?;
    let value = Value::from(txn.start_timestamp().0.to_be_bytes().repeat(20));
    for number in (first..SLOTS).take(count) {
        if count == 2 && rng.random_bool(0.3) {
            txn.delete(slot(1, group, number))?;
        } else {
            txn.put(slot(1, group, number), value.clone())?;
        }
    }
    txn.put(slot(2, group, first), value)?;
    if count > 2 {
        txn.spill_to_disk().await?;
    }
    txn.commit().await.map(drop)
}

async fn keep_writing(cluster: Cluster, seed: u64, bug: Bug, began: Instant) {
    let mut rng = SmallRng::seed_from_u64(seed);
    while began.elapsed() < WORK_TIME {
        let group = u8::try_from(began.elapsed().as_millis() / GROUP_MS).unwrap();
        if let Ok(db) = any_node(&cluster, &mut rng, bug) {
            drop(timeout(Duration::from_secs(1), write(db, &mut rng, group)).await);
        }
        sleep(Duration::from_millis(rng.random_range(1..60))).await;
    }
}

#[derive(Default)]
struct Follower {
    /// The rows as of `since`.
    rows: BTreeMap<Key, Value>,
    since: Option<Timestamp>,
    compared: usize,
}

async fn rows_at(db: &Db, at: Timestamp) -> Result<BTreeMap<Key, Value>, Error> {
    let rows: Span = keys::index_span(TABLE, 1);
    Ok(cached_span::scan(&db.fragment_reader(at, false), &rows)
        .await?
        .0)
}

impl Follower {
    async fn follow(&mut self, db: &Db, cluster: &Cluster) -> Result<(), Error> {
        let txn = db.begin(TxnOptions::default()).await?;
        let at = txn.read_timestamp();
        let Some(since) = self.since else {
            (self.rows, self.since) = (rows_at(db, at).await?, Some(at));
            return Ok(());
        };
        let (mut scan, mut versions) = (txn.written_since(keys::table_span(TABLE), since), vec![]);
        while let Some(page) = scan.next_page().await? {
            versions.extend(page);
        }
        if !versions.is_sorted_by(|a, b| (&a.key, a.commit) < (&b.key, b.commit)) {
            cluster.fail(format!("a listing at {at} is out of order"));
        }
        let middle = versions.get(versions.len() / 2).map(|own| own.commit);
        let mut rows = self.rows.clone();
        for upto in middle.into_iter().chain([at]) {
            for version in versions.iter().filter(|own| own.commit <= upto) {
                match version.value.clone() {
                    Some(value) => rows.insert(version.key.clone(), value),
                    None => rows.remove(&version.key),
                };
            }
            if rows != rows_at(db, upto).await? {
                cluster.fail(format!("the copy from {since} differs at {upto}"));
            }
        }
        self.compared += versions.len();
        (self.rows, self.since) = (rows, Some(at));
        Ok(())
    }
}

/// Returns the number of compared versions.
async fn run(shape: Shape, seed: u64, bug: Bug) -> Result<usize, String> {
    let (cluster, _) = start_cluster(shape, seed, bug).await?;
    let began = Instant::now();
    for client in 0..3 {
        tokio::spawn(keep_writing(cluster.clone(), seed * 4 + client, bug, began));
    }
    let following = tokio::spawn({
        let (cluster, mut rng) = (cluster.clone(), SmallRng::seed_from_u64(seed * 4 + 3));
        async move {
            let mut follower = Follower::default();
            while began.elapsed() < WORK_TIME {
                if let Ok(db) = any_node(&cluster, &mut rng, bug)
                    && let Ok(Err(Error::HistoryGone { .. })) =
                        timeout(WORK_TIME, follower.follow(&db, &cluster)).await
                {
                    follower.since = None;
                }
                sleep(Duration::from_millis(rng.random_range(1..120))).await;
            }
            follower.compared
        }
    });
    faults(&cluster, seed, began + WORK_TIME).await;
    heal(&cluster).await;
    let compared = following.await.map_err(|error| error.to_string())?;
    let failure = cluster.failures().into_iter().next();
    for node in 0..cluster.nodes() {
        cluster.crash(node).await;
    }
    failure.map_or(Ok(compared), Err)
}

#[test]
fn a_copy_by_listings_equals_the_table() {
    let (mut runs, mut compared) = (0, 0);
    let shapes = [ONE_SPLIT, THREE_LARGE, THREE_LOSSY, FOUR_MOVES];
    for (shape, shard) in shapes.into_iter().zip(0..) {
        for seed in seeds_of_shard(shard) {
            let outcome = simulate(run(shape, seed, Bug::None));
            compared += outcome.unwrap_or_else(|what| panic!("seed {seed}, {shape:?}: {what}"));
            runs += 1;
        }
    }
    println!("{runs} seeds, {compared} versions");
    assert!(runs < 5 || compared >= 20 * runs, "too few versions");
}

fn assert_found(fault: Fault, known: u64) {
    let fails = |seed: &u64| simulate(run(ONE_SPLIT, *seed, Bug::Protocol(fault))).is_err();
    let seed = search_from(known).find(fails);
    let seed = seed.expect("the planted bug was not found");
    println!("found with seed {seed}");
    assert_eq!(simulate(run(ONE_SPLIT, seed, Bug::None)).err(), None);
}

#[test]
fn listings_that_miss_a_load_are_found() {
    assert_found(Fault::UnloggedLoad, 0);
}

#[test]
fn listings_that_trust_a_new_log_are_found() {
    assert_found(Fault::TrustsNewChangeLog, 0);
}
