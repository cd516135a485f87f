//! Keys and values at the size limits, including overlong keys written by older releases. Also the
//! allocation of row ids.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;

use super::tests::{begin, get, key, put};
use super::*;
use crate::concurrency::{LockStrength, LockWait};
use crate::config::DbConfig;
use crate::db::Db;
use crate::error::Error;
use crate::keys::Span;
use crate::mvcc::{Replaced, Write, encode_version};
use crate::range::{Body, Command, Outcome, VALUE_BYTES_MAX};
use crate::timestamp::Timestamp;

/// A name whose key is `bytes` long.
fn of_length(bytes: usize) -> String {
    "x".repeat(bytes - key("").len())
}

/// Opens the database, waiting until a killed instance has unlocked the directory.
async fn open(path: &Path) -> Db {
    loop {
        match Db::open(path, DbConfig::default()).await {
            Err(Error::Storage { message }) if message.contains("in use") => {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            opened => return opened.unwrap(),
        }
    }
}

/// Writes a version without a length check, as older releases did; `None` deletes.
async fn propose_write(db: &Db, name: &str, value: Option<&str>) -> Outcome {
    let start = db.now().await.unwrap();
    let commit = db.now().await.unwrap();
    let mut stored = Vec::new();
    encode_version(&mut stored, commit, start, value.map(str::as_bytes));
    let write = Write {
        key: key(name),
        stored: stored.into(),
        replaces: Replaced::Unknown,
    };
    propose(db, Body::Commit(vec![write])).await
}

async fn propose(db: &Db, body: Body) -> Outcome {
    let replica = db.node().router.ranges.at(&key("")).unwrap();
    let command = Command {
        term: replica.await_leadership().await.unwrap().term,
        generation: replica.state().descriptor().generation,
        latch_holder: 0,
        body,
    };
    let proposed = replica.group().propose(command.encode()).await.unwrap();
    Outcome::decode(&proposed.reply).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_that_are_too_long_are_refused_before_anything_is_proposed() {
    let directory = tempfile::tempdir().unwrap();
    let db = open(directory.path()).await;
    put(&db, "a", "1").await;
    for bytes in [65_500, 65_535, 65_536, 70_000] {
        let long = of_length(bytes);
        let txn = begin(&db).await;
        let refused = txn.put(key(&long), "2".into());
        assert!(matches!(refused, Err(Error::KeyTooLong { .. })), "{bytes}");
        assert_eq!(get(&txn, &long).await, None);
        let span = Span {
            start: key(&long),
            end: key(&format!("{long}y")),
        };
        let mut scan = txn.scan(span, ScanOptions::default());
        assert!(scan.next_batch().await.unwrap().is_none());
        let keys = [key("a"), key(&long)];
        assert_eq!(txn.multi_get(&keys).await.unwrap()[1], None);
        let locked = txn.lock(&keys, LockStrength::Update, LockWait::NoWait);
        locked.await.unwrap();
        txn.put(key("b"), "3".into()).unwrap();
        txn.commit().await.unwrap();
        let refused = db.split_at(&key(&long)).await;
        assert!(matches!(refused, Err(Error::KeyTooLong { .. })), "{bytes}");
    }
    let too_long = vec![0; VALUE_BYTES_MAX + 1];
    let refused = begin(&db).await.put(key("c"), too_long.into());
    assert!(matches!(refused, Err(Error::ValueTooLong { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_longest_keys_are_written_replaced_and_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let mut db = open(directory.path()).await;
    // The limit applies to the escaped key, in which each zero byte of the prefix from `key` takes two
    // bytes.
    let long = of_length(65_465);
    db.split_at(&key("y")).await.unwrap();
    // In one range, and in two.
    for other in ["a", "z"] {
        for value in ["1", "2"] {
            let txn = begin(&db).await;
            for name in [other, &long] {
                txn.put(key(name), value.into()).unwrap();
            }
            txn.commit().await.unwrap();
        }
        let before = begin(&db).await;
        let txn = begin(&db).await;
        for name in [other, &long] {
            txn.delete(key(name)).unwrap();
        }
        txn.commit().await.unwrap();
        assert_eq!(get(&before, &long).await.unwrap(), "2");
        assert_eq!(get(&begin(&db).await, &long).await, None);
    }
    db.split_at(&key(&long)).await.unwrap();
    put(&db, &long, "3").await;
    db.node().kill().await;
    drop(db);
    db = open(directory.path()).await;
    assert_eq!(get(&begin(&db).await, &long).await.unwrap(), "3");
    db.merge_at(&key(&long)).await.unwrap();
    assert_eq!(get(&begin(&db).await, &long).await.unwrap(), "3");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_range_keeps_serving_with_overlong_keys_in_its_log() {
    let directory = tempfile::tempdir().unwrap();
    let mut db = open(directory.path()).await;
    put(&db, "a", "1").await;
    // The key fits the store, but not with the suffix under which its old versions are stored.
    let long = of_length(65_530);
    assert_eq!(propose_write(&db, &long, Some("2")).await, Outcome::Applied);
    let before = begin(&db).await;
    assert_eq!(propose_write(&db, &long, None).await, Outcome::Applied);
    let gone = before.get(&key(&long)).await;
    assert!(matches!(gone, Err(Error::HistoryGone { .. })), "{gone:?}");
    // The transaction keeps the data directory locked.
    drop(before);
    let longer = of_length(70_000);
    let refused = propose_write(&db, &longer, Some("3")).await;
    assert_eq!(refused, Outcome::KeyTooLong);
    for _ in 0..2 {
        put(&db, "a", "5").await;
        // Simulates a killed process: the log is replayed.
        db.node().kill().await;
        drop(db);
        db = open(directory.path()).await;
        let txn = begin(&db).await;
        assert_eq!(get(&txn, "a").await.unwrap(), "5");
        assert_eq!(get(&txn, &long).await, None);
        assert_eq!(get(&txn, &longer).await, None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overlong_keys_of_older_releases_can_be_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let db = open(directory.path()).await;
    db.split_at(&key("y")).await.unwrap();
    let long = of_length(65_530);
    // Alone, and by a transaction over several ranges.
    for others in [&[][..], &["z"], &["a", "z"]] {
        assert_eq!(propose_write(&db, &long, Some("1")).await, Outcome::Applied);
        let txn = begin(&db).await;
        assert_eq!(get(&txn, &long).await.unwrap(), "1");
        txn.delete(key(&long)).unwrap();
        for other in others {
            txn.put(key(other), "2".into()).unwrap();
        }
        txn.commit().await.unwrap();
        assert_eq!(get(&begin(&db).await, &long).await, None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wide_rows_of_a_large_transaction_can_be_read_and_overwritten() {
    let config = DbConfig {
        txn_bytes_max: 1 << 20,
        ..DbConfig::default()
    };
    let db = Db::in_memory_with(config).unwrap();
    let txn = begin(&db).await;
    // Each row exceeds the 1 MiB at which a command that writes or resolves intents is full.
    let wide = Bytes::from(vec![b'w'; 1_200_000]);
    let names = ["a", "b", "c", "d", "e"];
    for name in names {
        txn.spill_if_full().await.unwrap();
        txn.put(key(name), wide.clone()).unwrap();
    }
    txn.commit().await.unwrap();
    for name in names {
        let reader = begin(&db).await;
        assert_eq!(reader.get(&key(name)).await.unwrap(), Some(wide.clone()));
        put(&db, name, "narrow").await;
    }
}

#[tokio::test]
async fn row_ids_ascend_and_are_unique() {
    let db = Db::in_memory();
    let mut before = 0;
    for count in [1, 5, 1, 0, 4_000] {
        let (one, two) = (begin(&db).await, begin(&db).await);
        let mut all = Vec::new();
        for txn in [&one, &two] {
            let taken: Vec<u64> = txn.allocate_row_ids(count).await.unwrap().collect();
            assert_eq!(taken.len(), count as usize);
            all.extend(taken);
        }
        for txn in [&two, &one] {
            txn.begin_statement(false).await.unwrap();
            all.extend(txn.allocate_row_ids(count + 1).await.unwrap());
        }
        let later = all.split_off(2 * count as usize);
        assert!(later.is_sorted_by(|a, b| a < b), "{later:?}");
        all.sort_unstable();
        assert!(all.is_sorted_by(|a, b| a < b), "{all:?}");
        assert!(all.first().is_none_or(|first| *first > before));
        assert!(all.last() < later.first());
        before = later.last().copied().unwrap_or(before);
    }
    // Row ids are taken from the timestamp oracle.
    assert!(Timestamp(before) < db.now().await.unwrap());
}
