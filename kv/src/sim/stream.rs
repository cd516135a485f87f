//! The stream of changes: two readers follow it through any node, beside small writers, savepoints and loads, while
//! the log is trimmed, ranges split, merge and move, and nodes fail.
//!
//! The model is the table. After each round, a reader's copy must equal a scan at the round's timestamp. Each change
//! also names the value that it replaces, so a lost, repeated or misplaced one shows at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep, timeout};

use crate::db::Db;
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::stream::{StreamPart, pending_key};
use crate::keys::{self, Key};
use crate::sim::cluster::{Bug, Cluster, Shape};
use crate::sim::run::{faults, heal, simulate, start_cluster};
use crate::sim::{FOUR_MOVES, ONE_SPLIT, THREE_LARGE, THREE_LOSSY, search_from, seeds_of_shard};
use crate::stream::{self, LogPage, LoggedRecord};
use crate::timestamp::Timestamp;
use crate::txn::{ChangeDefinition, ScanOptions, Txn, TxnOptions};

const TABLE: u32 = 10;
const WORK_TIME: Duration = Duration::from_secs(3);
/// How long the writers use one group of keys. Loads need fresh ones.
const GROUP_MS: u128 = 400;
/// The size of a change and of a definition: a kind, the key, and two values.
const CHANGE_BYTES: usize = 19;
const DEFINITION: u8 = 1;

fn row_key(row: [u8; 2]) -> Key {
    [&keys::table_prefix(TABLE, 1)[..], &row].concat().into()
}

fn number(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(bytes[..8].try_into().unwrap())
}

fn any_node(cluster: &Cluster, rng: &mut SmallRng, bug: Bug) -> Result<Db, Error> {
    let db = cluster.db(rng.random_range(0..cluster.nodes()));
    let db = db.ok_or(Error::Cancelled)?;
    if let Bug::Protocol(fault) = bug {
        db.node().router.planted.plant(fault);
    }
    Ok(db)
}

/// Gives a row a value and records that. The row's group is the subject of the definition.
async fn change(txn: &Txn, row: [u8; 2], new: u64) -> Result<(), Error> {
    let old = txn.get(&row_key(row)).await?.map_or(0, |old| number(&old));
    txn.put(row_key(row), new.to_be_bytes().repeat(20).into())?;
    let definition = ChangeDefinition {
        subject: row[0].into(),
        bytes: [&[DEFINITION, row[0]][..], &[0; CHANGE_BYTES - 2]]
            .concat()
            .into(),
    };
    let bytes = [&[0][..], &row, &old.to_be_bytes(), &new.to_be_bytes()].concat();
    txn.record_change(0, &[&definition], &bytes)
}

async fn write(db: Db, rng: &mut SmallRng, group: u8) -> Result<(), Error> {
    let (first, now) = (rng.random_range(0..16), db.now().await?);
    let count = match rng.random_range(0..24) {
        0 => return db.split_at(&row_key([group, first])).await,
        1 => return db.split_at(&pending_key(now)).await,
        2 => return db.split_at(&StreamPart::Log.key(b"")).await,
        3..7 => 20,
        _ => rng.random_range(1..4),
    };
    let txn = db.begin(TxnOptions::default()).await?;
    // So that the order of the starts differs from that of the commits.
    sleep(Duration::from_millis(rng.random_range(0..30))).await;
    for at in 0..count {
        let (row, value) = ([group, first + at], txn.start_timestamp().0);
        if rng.random_bool(0.15) {
            let savepoint = txn.savepoint();
            for undone in 0..rng.random_range(1..8) {
                change(&txn, [group, 100 + undone], value).await?;
            }
            txn.rollback_to(savepoint)?;
        }
        change(&txn, row, value).await?;
    }
    if count == 20 {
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
        sleep(Duration::from_millis(rng.random_range(1..40))).await;
    }
}

#[derive(Default)]
struct Reader {
    rows: BTreeMap<Key, u64>,
    position: u64,
    last_commit: Timestamp,
    changes: usize,
}

impl Reader {
    /// The changes of a record, or what is wrong with it.
    async fn changes_of(
        db: &Db,
        record: &LoggedRecord,
    ) -> Result<Result<Vec<Vec<u8>>, String>, Error> {
        let (mut changes, mut at) = (Vec::new(), record.begin_position());
        while at < record.commit_position() {
            let Some(piece) = record.piece_at(db, at).await? else {
                return Ok(Err("a piece is missing".to_owned()));
            };
            let mut defined = Vec::new();
            for change in piece.bytes.chunks(CHANGE_BYTES) {
                match change[0] {
                    DEFINITION => defined.push(change[1]),
                    _ if defined.contains(&change[1]) => changes.push(change.to_vec()),
                    _ => return Ok(Err("a piece lacks a definition".to_owned())),
                }
            }
            at = piece.position + piece.bytes.len() as u64;
        }
        Ok(Ok(changes))
    }

    fn apply(&mut self, record: &LoggedRecord, changes: &[Vec<u8>]) -> Result<(), String> {
        if record.commit < self.last_commit {
            return Err(format!("{} follows {}", record.commit, self.last_commit));
        }
        for change in changes {
            let old = self
                .rows
                .insert(row_key([change[1], change[2]]), number(&change[11..]));
            if old.unwrap_or(0) != number(&change[3..]) {
                return Err(format!("a change of {} meets another row", record.commit));
            }
        }
        self.changes += changes.len();
        (self.position, self.last_commit) = (record.end_position(), record.commit);
        Ok(())
    }

    /// Reads up to a new point, and compares the copy with the table there.
    async fn follow(&mut self, db: &Db) -> Result<Result<(), String>, Error> {
        let point = stream::advance(db).await?;
        'log: while let LogPage::Records(records) = stream::read_log(db, self.position).await? {
            for record in &records {
                if record.end_position() > point.position {
                    break 'log;
                }
                let changes = Self::changes_of(db, record).await?;
                if let Err(what) = changes.and_then(|changes| self.apply(record, &changes)) {
                    return Ok(Err(what));
                }
            }
            if records.is_empty() {
                break;
            }
        }
        let txn = db.fragment_reader(point.at, false);
        let mut scan = txn.scan(keys::table_span(TABLE), ScanOptions::default());
        let mut rows = BTreeMap::new();
        while let Some(batch) = scan.next_batch().await? {
            let owned = |(key, value)| (Key::copy_from_slice(key), number(value));
            rows.extend(batch.iter().map(owned));
        }
        Ok(match rows == self.rows {
            true => Ok(()),
            false => Err(format!("the copy differs from the table at {}", point.at)),
        })
    }
}

async fn trim(db: &Db, up_to: u64) -> Result<(), Error> {
    let txn = db.begin(TxnOptions::default()).await?;
    stream::trim_log(&txn, up_to).await?;
    txn.commit().await.map(drop)
}

/// Returns the number of changes that it has read. It ends with a comparison after the faults.
async fn keep_reading(
    cluster: Cluster,
    (seed, bug): (u64, Bug),
    (positions, own): (Arc<[AtomicU64; 2]>, usize),
    began: Instant,
) -> usize {
    let (mut reader, mut rng) = (Reader::default(), SmallRng::seed_from_u64(seed));
    while began.elapsed() < 20 * WORK_TIME {
        let is_last = began.elapsed() > WORK_TIME + Duration::from_secs(1);
        if let Ok(db) = any_node(&cluster, &mut rng, bug) {
            match timeout(WORK_TIME, reader.follow(&db)).await {
                Ok(Ok(Err(what))) => {
                    cluster.fail(what);
                    return reader.changes;
                }
                Ok(Ok(Ok(()))) if is_last => return reader.changes,
                _ => {}
            }
            positions[own].store(reader.position, Ordering::Relaxed);
            let slowest = positions.iter().map(|own| own.load(Ordering::Relaxed));
            drop(timeout(WORK_TIME, trim(&db, slowest.min().unwrap())).await);
        }
        sleep(Duration::from_millis(rng.random_range(1..120))).await;
    }
    cluster.fail("a reader does not reach the end of the stream".to_owned());
    reader.changes
}

async fn open(db: &Db) -> Result<(), Error> {
    let txn = db.begin(TxnOptions::default()).await?;
    stream::open_stream(&txn).await?;
    txn.commit().await.map(drop)
}

/// Returns the number of changes that the readers have checked.
async fn run(shape: Shape, seed: u64, bug: Bug) -> Result<usize, String> {
    let (cluster, _) = start_cluster(shape, seed, bug).await?;
    while open(&cluster.db(0).unwrap()).await.is_err() {
        sleep(Duration::from_millis(50)).await;
    }
    let (began, positions) = (Instant::now(), Arc::<[AtomicU64; 2]>::default());
    for client in 0..3 {
        tokio::spawn(keep_writing(cluster.clone(), seed * 5 + client, bug, began));
    }
    let readers = [0, 1].map(|own| {
        let (seed, positions) = (seed * 5 + 3 + own as u64, Arc::clone(&positions));
        tokio::spawn(keep_reading(
            cluster.clone(),
            (seed, bug),
            (positions, own),
            began,
        ))
    });
    faults(&cluster, seed, began + WORK_TIME).await;
    heal(&cluster).await;
    let mut changes = 0;
    for reader in readers {
        changes += reader.await.map_err(|error| error.to_string())?;
    }
    let failure = cluster.failures().into_iter().next();
    for node in 0..cluster.nodes() {
        cluster.crash(node).await;
    }
    failure.map_or(Ok(changes), Err)
}

#[test]
fn the_stream_has_each_commit_once_and_in_order() {
    let (mut runs, mut changes) = (0, 0);
    let shapes = [ONE_SPLIT, THREE_LARGE, THREE_LOSSY, FOUR_MOVES];
    for (shape, shard) in shapes.into_iter().zip(0..) {
        for seed in seeds_of_shard(shard) {
            let outcome = simulate(run(shape, seed, Bug::None));
            changes += outcome.unwrap_or_else(|what| panic!("seed {seed}, {shape:?}: {what}"));
            runs += 1;
        }
    }
    println!("{runs} seeds, {changes} changes");
    assert!(runs < 5 || changes >= 20 * runs, "too few changes");
}

#[test]
fn the_planted_bugs_of_the_stream_show() {
    for fault in [
        Fault::SequencesByStart,
        Fault::SequencesTwice,
        Fault::KeepsUndoneChanges,
    ] {
        let fails = |seed: &u64| simulate(run(THREE_LARGE, *seed, Bug::Protocol(fault))).is_err();
        let seed = search_from(0).find(fails);
        let seed = seed.unwrap_or_else(|| panic!("{fault:?} was not found"));
        println!("{fault:?} is found with seed {seed}");
        assert_eq!(simulate(run(THREE_LARGE, seed, Bug::None)).err(), None);
    }
}
