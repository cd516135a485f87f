//! Tests of the event log on one node. `sim::events` has those that need a cluster.

use super::*;
use crate::cluster::ClusterVersion;
use crate::config::DbConfig;
use crate::db::start_in_memory;
use crate::events::QUEUED_PER_KIND_MAX;
use crate::timestamp::Timestamp;

async fn messages(db: &Db, kind: EventKind) -> Vec<String> {
    let events = db.events().await.unwrap().into_iter();
    let events = events.filter(|event| event.kind == kind.name());
    events.map(|event| event.message).collect()
}

async fn wait_until_written(db: &Db) {
    while !db.node().router.event_queue.is_empty() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn start(cluster_version: ClusterVersion) -> Db {
    let config = DbConfig {
        cluster_version,
        ..DbConfig::default()
    };
    Db::over(start_in_memory(config, None).await.unwrap())
}

#[tokio::test]
async fn an_event_of_a_transaction_follows_its_savepoints_and_its_commit() {
    for version in [ClusterVersion(3), ClusterVersion::LATEST] {
        let (db, kind) = (start(version).await, EventKind::RoleChanged);
        let undone = db.begin(TxnOptions::default()).await.unwrap();
        undone.record_event(kind, None, "undone").await.unwrap();
        undone.rollback();
        let txn = db.begin(TxnOptions::default()).await.unwrap();
        txn.record_event(kind, Some("ann"), "first").await.unwrap();
        let savepoint = txn.savepoint();
        txn.record_event(kind, None, "rolled back").await.unwrap();
        txn.rollback_to(savepoint).unwrap();
        txn.record_event(kind, None, "rerun").await.unwrap();
        txn.undo_writes(savepoint).unwrap();
        txn.record_event(kind, None, "last").await.unwrap();
        txn.commit().await.unwrap();
        if !db.supports(Feature::Events) {
            tokio::time::sleep(WRITE_INTERVAL).await;
            assert!(messages(&db, kind).await.is_empty());
            let view_cache = &db.node().router.view_cache;
            view_cache.learn_cluster_version(ClusterVersion::LATEST);
        }
        wait_until_written(&db).await;
        assert_eq!(messages(&db, kind).await, ["first", "last"]);
    }
}

#[tokio::test]
async fn a_flood_of_one_kind_is_limited_and_displaces_no_other() {
    let db = start(ClusterVersion::LATEST).await;
    for n in 0..QUEUED_PER_KIND_MAX + 7 {
        db.record_event(EventKind::JobFailed, n.to_string());
    }
    db.record_event(EventKind::Damage, "rare");
    wait_until_written(&db).await;
    let dropped = "7 more events of kind job_failed are only in the log of n1";
    assert_eq!(messages(&db, EventKind::EventsDropped).await, [dropped]);

    let txn = db.begin(TxnOptions::default()).await.unwrap();
    for n in 0..EVENTS_PER_KIND_MAX {
        let message = format!("new {n}");
        let recorded = txn.record_event(EventKind::JobFailed, None, &message);
        recorded.await.unwrap();
    }
    txn.commit().await.unwrap();
    let kept = messages(&db, EventKind::JobFailed).await;
    assert_eq!(
        (kept.len(), kept[0].as_str()),
        (EVENTS_PER_KIND_MAX, "new 0")
    );
    assert_eq!(messages(&db, EventKind::Damage).await, ["rare"]);
    for _ in 0..100 {
        let txn = db.begin(TxnOptions::default()).await.unwrap();
        let span = keys::event_kind_span("job_failed");
        let (mut scan, mut rows) = (txn.scan(span, ScanOptions::default()), 0);
        while let Some(batch) = scan.next_batch().await.unwrap() {
            rows += batch.len();
        }
        if rows == EVENTS_PER_KIND_MAX {
            return;
        }
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
    panic!("the oldest rows stay");
}

#[tokio::test]
async fn an_event_keeps_its_key_and_time_when_a_write_is_repeated() {
    let db = start(ClusterVersion(3)).await;
    let queue = &db.node().router.event_queue;
    let (now, age) = (db.now().await.unwrap(), Duration::from_secs(60));
    queue.record_past(EventKind::Damage, "once", None, age);
    let first = queue.rows(now, queue.now_ms());
    assert!((60_000..90_000).contains(&(now.millis() - first[0].1.at_ms)));
    assert_eq!(queue.rows(Timestamp(now.0 * 2), 0), first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_queue_outlives_a_shutdown_and_a_start_reports_a_crash() {
    let directory = tempfile::tempdir().unwrap();
    let open = || crate::db::tests::open(directory.path());
    let db = open().await.unwrap();
    wait_until_written(&db).await;
    // The writing task pauses now.
    db.record_event(EventKind::Damage, "at the last moment");
    db.shutdown().await.unwrap();
    drop(db);
    let db = open().await.unwrap();
    wait_until_written(&db).await;
    db.node().kill().await;
    drop(db);
    let db = open().await.unwrap();
    wait_until_written(&db).await;
    assert_eq!(messages(&db, EventKind::Damage).await.len(), 1);
    assert_eq!(messages(&db, EventKind::NodeStarted).await.len(), 2);
    assert_eq!(messages(&db, EventKind::NodeCrashed).await.len(), 1);
    assert!(messages(&db, EventKind::Upgrade).await.is_empty());
}
