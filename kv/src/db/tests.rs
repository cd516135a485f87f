//! Tests of a whole node: opening and reopening its data directory, splits and merges across crashes, opening
//! and closing replicas, garbage collection, historical reads, and a full disk.

#![expect(
    clippy::disallowed_methods,
    reason = "the tests start clients and damage directories"
)]

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use pontoon_raft::{GroupId, ReplicaId};

use super::*;
use crate::cluster::{Call, OpenReplica};
use crate::config::DbConfig;
use crate::error::Error;
use crate::keys::{self, Key};
use crate::mvcc::{CommitProtocolMark, Intent, Outcome, Record};
use crate::range::Descriptor;
use crate::shell::Volume;
use crate::storage::{Reserve, Space, WriteBatch};
use crate::timestamp::Timestamp;
use crate::txn::{IsolationLevel, ScanOptions, TxnOptions};

fn key(name: &str) -> Key {
    let mut key = keys::table_prefix(7, 1);
    key.extend_from_slice(name.as_bytes());
    key.into()
}

async fn put(db: &Db, name: &str, value: Option<&str>) -> Timestamp {
    let txn = db.begin(TxnOptions::default()).await.unwrap();
    match value {
        Some(value) => txn.put(key(name), value.to_owned().into()).unwrap(),
        None => txn.delete(key(name)).unwrap(),
    }
    txn.commit().await.unwrap().timestamp
}

async fn get(db: &Db, name: &str) -> Option<String> {
    let txn = db
        .begin(TxnOptions {
            read_only: true,
            ..TxnOptions::default()
        })
        .await
        .unwrap();
    txn.get(&key(name))
        .await
        .unwrap()
        .map(|value| String::from_utf8(value.to_vec()).unwrap())
}

/// Opens a directory, retrying until the previous node's last task has released the lock.
async fn open_with(path: &Path, config: DbConfig) -> Result<Db, Error> {
    loop {
        match Db::open(path, config.clone()).await {
            Err(Error::Storage { message }) if message.contains("in use") => {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            other => return other,
        }
    }
}

pub(super) async fn open(path: &Path) -> Result<Db, Error> {
    open_with(path, DbConfig::default()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_is_reopened_with_everything_acknowledged() {
    let directory = tempfile::tempdir().unwrap();
    let mut last = Timestamp::ZERO;
    for round in 0..4 {
        let db = open(directory.path()).await.unwrap();
        for before in 0..round {
            assert_eq!(
                get(&db, &format!("k{before}")).await.unwrap(),
                format!("v{before}")
            );
        }
        let at = put(&db, &format!("k{round}"), Some(&format!("v{round}"))).await;
        assert!(at > last, "timestamps rise over restarts");
        last = at;
        if round % 2 == 0 {
            db.shutdown().await.unwrap();
        } else {
            // Simulates a killed process: nothing is flushed.
            db.node().kill().await;
        }
        drop(db);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_whose_log_was_purged_is_reopened() {
    let directory = tempfile::tempdir().unwrap();
    let config = DbConfig {
        log_bytes_kept: 100_000,
        persist_interval_ms: 50,
        ..DbConfig::default()
    };
    let mut rows = 0;
    for _ in 0..2 {
        let db = open_with(directory.path(), config.clone()).await.unwrap();
        let purged = || db.node().router.replicas()[1].group().status().purged;
        let before = purged();
        let wide = "v".repeat(50_000);
        while purged() == before {
            put(&db, &format!("k{rows}"), Some(&wide)).await;
            rows += 1;
            assert!(rows < 100_000, "the log is never purged");
        }
        // Simulates a killed process.
        db.node().kill().await;
        drop(db);
    }
    let db = open_with(directory.path(), config).await.unwrap();
    for row in 0..rows {
        assert!(get(&db, &format!("k{row}")).await.is_some(), "row {row}");
    }
}

/// Opens a node that syncs often, so that a kill leaves some writes synced.
async fn reopen(path: &Path) -> Db {
    let config = DbConfig {
        request_timeout_ms: 500,
        persist_interval_ms: 50,
        ..DbConfig::default()
    };
    open_with(path, config).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_can_be_reopened_while_its_previous_db_is_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let mut db = reopen(directory.path()).await;
    for round in 0..30 {
        let value = format!("{round}");
        put(&db, "k", Some(&value)).await;
        db.shutdown().await.unwrap();
        let path = directory.path().to_path_buf();
        let next = tokio::spawn(async move { reopen(&path).await });
        drop(db);
        db = next.await.unwrap();
        assert_eq!(get(&db, "k").await, Some(value));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn splits_survive_a_kill() {
    let directory = tempfile::tempdir().unwrap();
    let mut db = reopen(directory.path()).await;
    let initial_ranges = db.node().router.replicas().len();
    for name in ["a", "m", "z"] {
        put(&db, name, Some("before")).await;
    }
    for name in ["m", "t", "m"] {
        db.split_at(&key(name)).await.unwrap();
    }
    // A commit over all of them, while the new ones are being opened.
    let txn = db.begin(TxnOptions::default()).await.unwrap();
    for name in ["a", "m", "t", "z"] {
        txn.put(key(name), "after".into()).unwrap();
    }
    txn.commit().await.unwrap();
    drop(txn);
    for (killed, splits) in [(true, 2), (true, 3), (false, 4)] {
        assert_eq!(db.node().router.replicas().len(), initial_ranges + splits);
        if killed {
            // Simulates a killed process.
            db.node().kill().await;
        } else {
            db.shutdown().await.unwrap();
        }
        drop(db);
        db = reopen(directory.path()).await;
        for name in ["a", "m", "t", "z"] {
            assert_eq!(get(&db, name).await.as_deref(), Some("after"), "{name}");
        }
        let name = format!("x{splits}");
        db.split_at(&key(&name)).await.unwrap();
        put(&db, &format!("{name}1"), Some("after")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn merges_survive_a_kill() {
    let directory = tempfile::tempdir().unwrap();
    let mut db = reopen(directory.path()).await;
    let initial_ranges = db.node().router.replicas().len();
    let names = ["a", "m", "t", "z"];
    for (round, killed) in (0..).zip([true, true, false]) {
        for name in ["m", "t"] {
            db.split_at(&key(name)).await.unwrap();
        }
        let value = format!("{round}");
        let txn = db.begin(TxnOptions::default()).await.unwrap();
        for name in names {
            txn.put(key(name), value.clone().into()).unwrap();
        }
        txn.commit().await.unwrap();
        drop(txn);
        db.merge_at(&key("m")).await.unwrap();
        put(&db, "u", Some(&value)).await;
        db.merge_at(&key("t")).await.unwrap();
        db.merge_at(&key("t")).await.unwrap();
        put(&db, "m", Some("last")).await;
        if killed {
            // Simulates a killed process.
            db.node().kill().await;
        } else {
            db.shutdown().await.unwrap();
        }
        drop(db);
        db = reopen(directory.path()).await;
        assert_eq!(db.node().router.replicas().len(), initial_ranges);
        // The interrupted cleanup finishes in the background.
        let mut polls = 0..1_000;
        while db.node().store.log.groups().len() != initial_ranges {
            assert!(polls.next().is_some(), "a log was left");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(get(&db, "m").await.as_deref(), Some("last"));
        for name in ["a", "t", "u", "z"] {
            let found = get(&db, name).await;
            assert_eq!(found.as_deref(), Some(&*value), "{name}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_in_use_is_refused_with_the_pid_of_its_owner() {
    let directory = tempfile::tempdir().unwrap();
    let db = open(directory.path()).await.unwrap();
    let twice = Db::open(directory.path(), DbConfig::default()).await;
    let Err(Error::Storage { message }) = twice else {
        panic!("opened twice")
    };
    assert!(
        message.contains("is in use by another process"),
        "{message}"
    );
    assert!(
        message.contains(&std::process::id().to_string()),
        "{message}"
    );
    db.shutdown().await.unwrap();
}

/// The id of a range that a new store does not have.
const RANGE: u64 = 900;

/// The request for an empty replica of [`RANGE`].
fn member(replica: u64) -> OpenReplica {
    OpenReplica {
        descriptor: Descriptor {
            range: RANGE,
            generation: 1,
            span: keys::Span {
                start: "y".into(),
                end: "z".into(),
            },
            frozen: None,
        },
        replica: ReplicaId(replica),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_request_still_opens_or_closes_its_replica() {
    let directory = tempfile::tempdir().unwrap();
    let db = open(directory.path()).await.unwrap();
    let (node, replica) = (db.node(), ReplicaId(354));
    let close = Call::Close {
        range: RANGE,
        replica,
        membership: None,
    };
    for (call, owner) in [
        (Call::Open(member(replica.0)), Some(replica)),
        (close, None),
    ] {
        // Polls the request once, which takes the mutex, and drops it.
        node.answer(call).now_or_never();
        let _guard = node.store.replica_mutex.lock().await;
        assert_eq!(node.store.host.log_owner(GroupId(RANGE)), owner);
        assert_eq!(node.router.ranges.of(RANGE).is_some(), owner.is_some());
    }
    db.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_removal_holds_up_only_its_own_keys() {
    let directory = tempfile::tempdir().unwrap();
    let db = open(directory.path()).await.unwrap();
    let node = db.node();
    node.answer(Call::Open(member(354))).await.unwrap();
    let earlier_removal = node.store.removals.turn.lock().await;
    let closing = node.answer(Call::Close {
        range: RANGE,
        replica: ReplicaId(354),
        membership: None,
    });
    let meanwhile = async {
        let mut other = member(356);
        other.descriptor.range += 1;
        for (wanted, reason) in [
            (member(355), "not removed yet"),
            (other.clone(), "still belong"),
        ] {
            let refusal = node.answer(Call::Open(wanted)).await.unwrap_err();
            assert!(format!("{refusal:?}").contains(reason), "{refusal:?}");
        }
        (other.descriptor.span.start, other.descriptor.span.end) = ("x".into(), "y".into());
        node.answer(Call::Open(other)).await.unwrap();
        drop(earlier_removal);
    };
    let both = futures::future::join(closing, meanwhile);
    let (closed, ()) = tokio::time::timeout(Duration::from_secs(60), both)
        .await
        .unwrap();
    closed.unwrap();
    node.answer(Call::Open(member(355))).await.unwrap();
    assert_eq!(
        node.store.host.log_owner(GroupId(RANGE)),
        Some(ReplicaId(355))
    );
    db.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_replica_replaces_the_log_that_an_interrupted_removal_left() {
    let directory = tempfile::tempdir().unwrap();
    let db = open(directory.path()).await.unwrap();
    let store = &db.node().store;
    store.open_member(&member(354)).await.unwrap();

    // The steps of a replica's removal, interrupted before its Raft log is deleted.
    let mut tombstone = WriteBatch::default();
    tombstone.put(
        Space::Meta,
        keys::meta::removed_replica(RANGE),
        bytes::Bytes::copy_from_slice(&354_u64.to_be_bytes()),
    );
    store.write_engine(tombstone).await.unwrap();
    store.router.ranges.remove(RANGE);
    store.host.close_group(GroupId(RANGE)).await;

    let opened = store.open_member(&member(469)).await;
    db.shutdown().await.unwrap();
    drop(db);
    let db = open(directory.path()).await.unwrap();
    assert_eq!(opened.unwrap(), Some(ReplicaId(469)));
    let owner = db.node().store.host.log_owner(GroupId(RANGE));
    assert_eq!(owner, Some(ReplicaId(469)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_unresolved_intents_of_format_1_keep_their_commit() {
    let directory = tempfile::tempdir().unwrap();
    let db = open(directory.path()).await.unwrap();
    let start = put(&db, "a", Some("old")).await;
    let commit = put(&db, "b", Some("old")).await;
    // What a node of format 1 leaves when it is killed between a decision and its resolution.
    let (names, mut batch) = (["c", "d", "e"], WriteBatch::default());
    for name in names {
        let mark = &CommitProtocolMark::None;
        let intent = Intent::encode(start, &key("c"), Some(name.as_bytes()), mark);
        batch.put(Space::Meta, keys::meta::intent(&key(name)), intent);
    }
    let record = Record {
        outcome: Outcome::Committed(commit),
        spans: vec![keys::table_span(7)],
    };
    let at = keys::meta::record(&key("c"), start);
    batch.put(Space::Meta, at, record.encode());
    db.node().store.engine.write(batch).unwrap();
    db.node().store.engine.persist().unwrap();
    drop(db);
    let version = directory.path().join("VERSION");
    std::fs::write(&version, "pontoon 1\n").unwrap();
    for _ in 0..2 {
        let db = open(directory.path()).await.unwrap();
        for name in names {
            assert_eq!(get(&db, name).await.as_deref(), Some(name));
        }
        let (from, to) = keys::meta::intents();
        let snapshot = db.node().store.engine.snapshot();
        let left = snapshot.scan(Space::Meta, from, to, false).next();
        assert_eq!(left.unwrap(), None);
    }
    assert_eq!(std::fs::read_to_string(version).unwrap(), "pontoon 2\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_version_and_the_format_rise_as_far_as_all_members_support() {
    use crate::cluster::{ClusterVersion, NodeRow, encode_row};
    let directory = tempfile::tempdir().unwrap();
    let db = open(directory.path()).await.unwrap();
    let format = directory.path().join("VERSION");
    assert_eq!(std::fs::read_to_string(&format).unwrap(), "pontoon 4\n");
    // Another member announces a version and has marked its directory for it.
    let announce = async |db: &Db, version: u32| {
        let mut row = NodeRow::default();
        row.node_store.node.0 = 2;
        row.version = ClusterVersion(version).announced_by("0.3.0");
        let txn = db.begin(TxnOptions::default()).await.unwrap();
        let (node, mark) = (keys::node_key(2), keys::upgrade_mark_key(2));
        txn.put(node.into(), encode_row(&row).unwrap()).unwrap();
        txn.put(mark.into(), version.to_string().into()).unwrap();
        txn.commit().await.unwrap();
    };
    announce(&db, 2).await;
    let txn = db.begin(TxnOptions::default()).await.unwrap();
    let setting = keys::setting_key(ClusterVersion::SETTING);
    txn.delete(setting.into()).unwrap();
    txn.commit().await.unwrap();
    let mut batch = WriteBatch::default();
    batch.remove(Space::Meta, keys::meta::CLUSTER_VERSION);
    db.node().store.engine.write(batch).unwrap();
    db.shutdown().await.unwrap();
    drop((txn, db));
    std::fs::write(&format, "pontoon 2\n").unwrap();
    for version in 2..=4 {
        let db = open(directory.path()).await.unwrap();
        assert_eq!(db.cluster_version().0, 2.max(version - 1));
        announce(&db, version).await;
        db.refresh_cluster_version().await.unwrap();
        assert_eq!(db.cluster_version().0, version);
        let found = std::fs::read_to_string(&format).unwrap();
        assert_eq!(found, format!("pontoon {version}\n"));
        db.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_and_future_directories_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("letter.txt"), "dear").unwrap();
    let Err(Error::Storage { message }) = open(directory.path()).await else {
        panic!("opened")
    };
    assert!(message.contains("letter.txt"), "{message}");
    std::fs::remove_file(directory.path().join("letter.txt")).unwrap();
    std::fs::write(directory.path().join("VERSION"), "pontoon 99\n").unwrap();
    let Err(Error::Storage { message }) = open(directory.path()).await else {
        panic!("opened")
    };
    assert!(message.contains("\"pontoon 99\""), "{message}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_without_its_log_does_not_serve() {
    let directory = tempfile::tempdir().unwrap();
    let db = open(directory.path()).await.unwrap();
    put(&db, "k", Some("v")).await;
    db.shutdown().await.unwrap();
    drop(db);
    let (log, aside) = (
        directory.path().join("raftlog"),
        directory.path().join("aside"),
    );
    std::fs::rename(&log, &aside).unwrap();
    let Err(Error::Damaged { message }) = open(directory.path()).await else {
        panic!("opened")
    };
    assert!(message.contains("raftlog"), "{message}");
    // An empty log is rejected too.
    std::fs::create_dir(&log).unwrap();
    let Err(Error::Damaged { message }) = open(directory.path()).await else {
        panic!("opened")
    };
    assert!(message.contains("log"), "{message}");
    std::fs::remove_dir_all(&log).unwrap();
    std::fs::rename(&aside, &log).unwrap();
    let db = open(directory.path()).await.unwrap();
    assert_eq!(get(&db, "k").await.unwrap(), "v");
}

#[tokio::test]
async fn ranges_are_described_in_the_system_range() {
    let db = Db::in_memory();
    let key = keys::location_key(&keys::user_span().start);
    let stored = loop {
        let txn = db.begin(TxnOptions::default()).await.unwrap();
        match txn.get(&key).await.unwrap() {
            Some(stored) => break stored,
            None => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    };
    let location: crate::cluster::RangeLocation = crate::cluster::decode_row(&stored).unwrap();
    let descriptor = location.descriptor;
    assert_eq!((descriptor.range, descriptor.span), (2, keys::user_span()));
    assert_eq!(location.members.len(), 1);
}

/// Collects the users' range until its safe point moves, and returns the number of removed entries. A new node
/// keeps all versions until it has learned the rules of retention and the time.
async fn collect(db: &Db, oldest_remote_read: Timestamp) -> usize {
    let user = &db.node().router.replicas()[1];
    let before = user.state().safe_point();
    for _ in 0..3_000 {
        let removed = db
            .node()
            .store
            .collect(user, oldest_remote_read)
            .await
            .unwrap();
        if user.state().safe_point() > before {
            return removed;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("the safe point stays at {before:?}");
}

#[tokio::test]
async fn garbage_collection_keeps_the_versions_of_open_readers() {
    let config = DbConfig {
        retention_ms: 0,
        ..DbConfig::default()
    };
    let db = Db::in_memory_with(config).unwrap();
    for value in ["1", "2"] {
        put(&db, "k", Some(value)).await;
    }
    let reader = db
        .begin(TxnOptions {
            isolation: IsolationLevel::RepeatableRead,
            ..TxnOptions::default()
        })
        .await
        .unwrap();
    let past = put(&db, "k", Some("3")).await;
    put(&db, "k", None).await;
    let node = db.node();
    let user = &node.router.replicas()[1];
    assert_eq!(
        collect(&db, Timestamp::MAX).await,
        1,
        "only the version below the reader's"
    );
    assert_eq!(reader.get(&key("k")).await.unwrap().unwrap(), "2");
    reader.rollback();
    drop(reader);
    assert_eq!(
        collect(&db, Timestamp::MAX).await,
        4,
        "two versions, the tombstone, and the entry by which GC finds it"
    );
    let entries = Space::History;
    let left = user
        .state()
        .engine
        .snapshot()
        .scan(entries, b"", b"\xff", false)
        .next()
        .unwrap();
    assert_eq!(left, None);
    let old = db
        .begin(TxnOptions {
            as_of: Some(past),
            ..TxnOptions::default()
        })
        .await
        .unwrap();
    assert!(matches!(
        old.get(&key("k")).await,
        Err(Error::HistoryGone { .. })
    ));
    assert!(
        node.txn_context.active.len() == 1
            && user.state().applied_batches.load(Ordering::SeqCst) > 0
    );
}

#[tokio::test]
async fn an_old_reader_holds_the_safe_point_for_seven_days_beyond_the_retention() {
    let db = Db::in_memory();
    let now = put(&db, "k", Some("1")).await;
    let (node, day_ms) = (db.node(), 24 * 3_600_000);
    let user = &node.router.replicas()[1];
    for (age_days, kept_days) in [(30, 8), (5, 5)] {
        let reader = Timestamp::from_millis(now.millis() - age_days * day_ms);
        collect(&db, reader).await;
        let kept_ms = now.millis() - user.state().safe_point().millis();
        assert!(kept_ms.abs_diff(kept_days * day_ms) < 60_000, "{kept_ms}");
    }
}

#[tokio::test]
async fn as_of_reads_old_versions_and_refuses_future_timestamps() {
    let db = Db::in_memory();
    let at = put(&db, "a", Some("1")).await;
    put(&db, "a", Some("2")).await;
    put(&db, "b", Some("2")).await;
    let txn = db
        .begin(TxnOptions {
            as_of: Some(at),
            ..TxnOptions::default()
        })
        .await
        .unwrap();
    let mut scan = txn.scan(keys::table_span(7), ScanOptions::default());
    let batch = scan.next_batch().await.unwrap().unwrap();
    assert_eq!(batch.len(), 1);
    assert_eq!(batch.row(0).1, b"1");
    let future = Timestamp::from_millis(at.millis() + 3_600_000);
    let ahead = db
        .begin(TxnOptions {
            as_of: Some(future),
            ..TxnOptions::default()
        })
        .await;
    assert!(ahead.is_err());
}

/// A volume whose free space the test sets.
#[derive(Default)]
struct SettableVolume {
    free: AtomicU64,
    ballast: AtomicU64,
}

impl Volume for SettableVolume {
    fn free_bytes(&self) -> Option<u64> {
        Some(self.free.load(Ordering::SeqCst))
    }

    fn ballast_bytes(&self) -> u64 {
        self.ballast.load(Ordering::SeqCst)
    }

    fn set_ballast(&self, bytes: u64) -> std::io::Result<()> {
        let had = self.ballast.swap(bytes, Ordering::SeqCst);
        let free = self.free.load(Ordering::SeqCst) + had;
        self.free.store(free - bytes, Ordering::SeqCst);
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_refuses_commits_and_serves_reads() {
    const MIB: u64 = 1 << 20;
    let disk = Arc::new(SettableVolume::default());
    disk.free.store(1_000 * MIB, Ordering::SeqCst);
    let volume = Arc::clone(&disk) as Arc<dyn Volume>;
    let reserve = Reserve {
        bytes: 64 * MIB,
        ballast: 32 * MIB,
    };
    let node = start_in_memory(DbConfig::default(), Some((volume, reserve)));
    let db = Db::over(node.await.unwrap());
    assert_eq!(disk.ballast.load(Ordering::SeqCst), 32 * MIB);
    put(&db, "k", Some("1")).await;

    disk.free.store(0, Ordering::SeqCst);
    // Long enough for the oracle to reserve timestamps many times, each time by a Raft log entry.
    for _ in 0..100 {
        db.node()
            .router
            .runtime
            .sleep(Duration::from_millis(300))
            .await;
        let txn = db.begin(TxnOptions::default()).await.unwrap();
        txn.put(key("k"), "2".into()).unwrap();
        let refused = txn.commit().await;
        assert!(matches!(
            refused,
            Err(Error::LowDiskSpace { free_bytes: 0, .. })
        ));
        assert_eq!(get(&db, "k").await.unwrap(), "1");
    }
    assert!(db.disk_stats().refuses);
    assert_eq!(
        disk.ballast.load(Ordering::SeqCst),
        32 * MIB,
        "nothing has needed it"
    );

    disk.free.store(1_000 * MIB, Ordering::SeqCst);
    db.node()
        .router
        .runtime
        .sleep(Duration::from_millis(300))
        .await;
    put(&db, "k", Some("3")).await;
    assert_eq!(get(&db, "k").await.unwrap(), "3");
    // A commit that exceeds the remaining space fails, and a small one succeeds.
    disk.free.store(33 * MIB, Ordering::SeqCst);
    db.node()
        .router
        .runtime
        .sleep(Duration::from_millis(300))
        .await;
    let txn = db.begin(TxnOptions::default()).await.unwrap();
    txn.put(key("large"), vec![0; MIB as usize].into()).unwrap();
    assert!(matches!(
        txn.commit().await,
        Err(Error::LowDiskSpace { .. })
    ));
    put(&db, "k", Some("4")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_interrupted_write_to_the_store_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let db = open(directory.path()).await.unwrap();
    let write = || -> Result<(), Error> { std::panic::resume_unwind(Box::new(())) };
    let written = db.node().router.runtime.try_blocking(write).await;
    assert!(matches!(written, Err(Error::Unavailable { .. })));
}
