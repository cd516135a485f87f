//! Tests of metadata watches on one node: events, timing and resumption.

#![expect(
    clippy::disallowed_methods,
    reason = "the tests read the paused clock of the runtime"
)]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::cluster::{Topic, WatchEvent, WatchResponse, WatchedKind};
use crate::config::DbConfig;
use crate::db::{Db, Node, start_in_memory};
use crate::fault::Fault;
use crate::keys;
use crate::metadata::serve::{CHANGES_MAX, NOTIFICATION_BYTES_MAX};
use crate::range::ChangePage;
use crate::timestamp::Timestamp;
use crate::txn::TxnOptions;

const MINUTE: Duration = Duration::from_secs(60);

async fn db_with(config: DbConfig) -> (Arc<Node>, Db) {
    let node = start_in_memory(config, None).await.unwrap();
    (Arc::clone(&node), Db::over(node))
}

async fn set(db: &Db, settings: &[(&str, Option<&str>)]) -> Timestamp {
    let txn = db.begin(TxnOptions::default()).await.unwrap();
    for (name, value) in settings {
        let key = Bytes::from(keys::setting_key(name));
        match value {
            Some(value) => txn.put(key, (*value).to_owned().into()).unwrap(),
            None => txn.delete(key).unwrap(),
        }
    }
    txn.commit().await.unwrap().timestamp
}

async fn settings(db: &Db, since: Timestamp, wait: Duration) -> WatchResponse {
    db.watch(&[Topic::Settings], since, wait).await.unwrap()
}

/// Formats each event as the setting, its new value and its old value.
fn short(events: &[WatchEvent]) -> Vec<String> {
    let text = |value: &Option<Bytes>| match value {
        Some(value) => String::from_utf8(value.to_vec()).unwrap(),
        None => "-".to_owned(),
    };
    let short = |event: &WatchEvent| {
        let (value, old) = (text(&event.value), text(&event.old));
        format!("{}={value} was {old}", event.id())
    };
    events.iter().map(short).collect()
}

#[tokio::test(start_paused = true)]
async fn a_watch_returns_the_current_rows_and_then_every_change() {
    let (_node, db) = db_with(DbConfig::default()).await;
    set(&db, &[("a", Some("1")), ("b", Some("1"))]).await;
    let rows = settings(&db, Timestamp::ZERO, MINUTE).await;
    assert_eq!(rows.kind, WatchedKind::Rows);
    assert_eq!(short(&rows.events), ["a=1 was -", "b=1 was -"]);

    let first = set(&db, &[("b", Some("2")), ("a", None)]).await;
    let second = set(&db, &[("a", Some("3"))]).await;
    let third = set(&db, &[("a", Some("4")), ("nothing", None)]).await;
    let changes = settings(&db, rows.revision, MINUTE).await;
    assert_eq!(changes.kind, WatchedKind::Changes);
    let delivered = ["a=- was 1", "b=2 was 1", "a=3 was -", "a=4 was 3"];
    assert_eq!(short(&changes.events), delivered);
    let revisions: Vec<_> = changes.events.iter().map(|event| event.revision).collect();
    assert_eq!(revisions, [first, first, second, third]);
    assert!(changes.revision >= third);
    // Resuming from a commit's revision excludes that commit.
    let later = settings(&db, first, MINUTE).await;
    assert_eq!(short(&later.events), delivered[2..]);
}

#[tokio::test(start_paused = true)]
async fn a_watch_waits_for_its_topics_until_its_timeout() {
    let (node, db) = db_with(DbConfig::default()).await;
    let rows = settings(&db, Timestamp::ZERO, MINUTE).await;
    assert!(rows.events.is_empty());
    // Longer than the maximum wait of one request.
    let began = Instant::now();
    let nothing = settings(&db, rows.revision, MINUTE / 2).await;
    assert_eq!(nothing.kind, WatchedKind::Changes);
    assert!(nothing.events.is_empty() && nothing.revision > rows.revision);
    assert!(began.elapsed() >= MINUTE / 2 && began.elapsed() < MINUTE);

    let began = Instant::now();
    let watching = settings(&db, nothing.revision, MINUTE);
    let writing = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        // Neither commit touches a setting, so the watch keeps waiting.
        node.txn_context.probe_write().await.unwrap();
        node.coordinator.write_rows(&[]).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        set(&db, &[("a", Some("1"))]).await
    };
    let (change, written) = futures::join!(watching, writing);
    assert_eq!(short(&change.events), ["a=1 was -"]);
    assert_eq!(change.events[0].revision, written);
    assert!(began.elapsed() < Duration::from_millis(2_100));
}

/// A write between the read and the wait wakes the watcher.
#[tokio::test(start_paused = true)]
async fn no_write_is_missed_between_the_read_and_the_wait() {
    for late in [false, true] {
        let (node, db) = db_with(DbConfig::default()).await;
        let rows = settings(&db, Timestamp::ZERO, MINUTE).await;
        if late {
            node.router.planted.plant(Fault::SubscribesLate);
        }
        let began = Instant::now();
        let writing = async {
            tokio::time::sleep(Duration::from_millis(10)).await;
            set(&db, &[("a", Some("1"))]).await
        };
        let wait = Duration::from_secs(5);
        let (change, _) = futures::join!(settings(&db, rows.revision, wait), writing);
        assert_eq!(short(&change.events), ["a=1 was -"]);
        let timed_out = began.elapsed() >= wait;
        assert_eq!(
            timed_out, late,
            "the watch times out only with the injected fault"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn pages_of_changes_never_split_a_commit() {
    let (_node, db) = db_with(DbConfig::default()).await;
    let begin = settings(&db, Timestamp::ZERO, MINUTE).await.revision;
    let mut written = BTreeMap::new();
    for n in 0..5 {
        let names: Vec<_> = (0..CHANGES_MAX / 3).map(|m| format!("{n}-{m}")).collect();
        let all: Vec<_> = names
            .iter()
            .map(|name| (name.as_str(), Some("1")))
            .collect();
        written.insert(set(&db, &all).await, all.len());
    }
    let names: Vec<_> = (0..CHANGES_MAX * 2).map(|m| format!("large-{m}")).collect();
    let all: Vec<_> = names
        .iter()
        .map(|name| (name.as_str(), Some("1")))
        .collect();
    written.insert(set(&db, &all).await, all.len());
    let (mut delivered, mut since, mut pages) = (BTreeMap::<_, usize>::new(), begin, 0);
    while delivered.values().sum::<usize>() < written.values().sum() {
        let page = settings(&db, since, Duration::ZERO).await;
        let is_single_commit = page
            .events
            .windows(2)
            .all(|pair| pair[0].revision == pair[1].revision);
        assert!(page.events.len() <= CHANGES_MAX || is_single_commit);
        for event in &page.events {
            assert!(since < event.revision && event.revision <= page.revision);
            *delivered.entry(event.revision).or_default() += 1;
        }
        (since, pages) = (page.revision, pages + 1);
    }
    assert_eq!(delivered, written);
    assert!((3..8).contains(&pages), "{pages}");
}

#[tokio::test(start_paused = true)]
async fn a_watch_from_a_compacted_or_future_revision_returns_the_current_rows() {
    let config = DbConfig {
        retention_ms: 0,
        ..DbConfig::default()
    };
    let (node, db) = db_with(config).await;
    let begin = settings(&db, Timestamp::ZERO, MINUTE).await.revision;
    set(&db, &[("a", Some("1")), ("b", Some("1"))]).await;
    set(&db, &[("a", Some("2")), ("b", None)]).await;
    let before = settings(&db, begin, MINUTE).await;
    assert_eq!(
        (before.kind, before.events.len()),
        (WatchedKind::Changes, 4)
    );
    let system = node.router.system_replica().unwrap();
    while system.state().safe_point() <= before.revision {
        node.store.collect(&system, Timestamp::MAX).await.unwrap();
        tokio::task::yield_now().await;
    }
    let fresh = settings(&db, begin, MINUTE).await;
    assert_eq!(fresh.kind, WatchedKind::Compacted);
    assert_eq!(short(&fresh.events), ["a=2 was -"]);
    set(&db, &[("c", Some("1"))]).await;
    let next = settings(&db, fresh.revision, MINUTE).await;
    assert_eq!(short(&next.events), ["c=1 was -"]);
    // A revision that was never issued: from another cluster, or from before a restore.
    let future = Timestamp::from_millis(next.revision.millis() + 3_600_000);
    let fresh = settings(&db, future, MINUTE).await;
    assert_eq!(fresh.kind, WatchedKind::Compacted);
    assert_eq!(short(&fresh.events), ["a=2 was -", "c=1 was -"]);
    assert!(fresh.revision < future);
}

#[tokio::test(start_paused = true)]
async fn notifications_come_in_pages_and_expire_before_other_history() {
    let (node, db) = db_with(DbConfig::default()).await;
    let begin = set(&db, &[("a", Some("1"))]).await;
    set(&db, &[("a", Some("2"))]).await;
    let system = node.router.system_replica().unwrap();
    let metadata_writes = system.state().metadata_writes.count();
    for (slot, bytes) in [(1, 1), (0, NOTIFICATION_BYTES_MAX), (1, 2), (1, 3)] {
        let txn = db.begin(TxnOptions::default()).await.unwrap();
        txn.put(
            keys::notification_key(1, slot).into(),
            vec![0; bytes].into(),
        )
        .unwrap();
        txn.commit().await.unwrap();
    }
    assert_eq!(system.state().metadata_writes.count(), metadata_writes);
    let watch = async |since| {
        db.watch(&[Topic::Notifications], since, MINUTE)
            .await
            .unwrap()
    };
    let sizes = |page: &WatchResponse| {
        Vec::from_iter(page.events.iter().map(|e| e.value.as_ref().unwrap().len()))
    };
    let first = watch(begin).await;
    assert_eq!(sizes(&first), [1, NOTIFICATION_BYTES_MAX]);
    assert_eq!(sizes(&watch(first.revision).await), [2, 3]);
    let kept = async || {
        let (spans, now) = ([keys::notification_span()], db.now().await.unwrap());
        match system
            .changes(&spans, begin, now, CHANGES_MAX)
            .await
            .unwrap()
        {
            ChangePage::Changes(changes, _) => changes.len(),
            ChangePage::Rows(_) => 0,
        }
    };
    let late = watch(Timestamp::from_millis(begin.millis() - 360_000)).await;
    assert_eq!((late.kind, late.events.len()), (WatchedKind::Compacted, 0));
    let retention_ms = DbConfig::default().retention_ms;
    node.store.collect(&system, Timestamp::MAX).await.unwrap();
    // A longer retention has the effect of a later time.
    for (minutes_later, expected) in [(9, 4), (11, 2)] {
        node.store
            .remove_old_notifications(&system, retention_ms + minutes_later * 60_000)
            .await
            .unwrap();
        assert_eq!(kept().await, expected);
    }
    assert_eq!(
        short(&settings(&db, begin, MINUTE).await.events),
        ["a=2 was 1"]
    );
}

/// A pinned split is a range boundary that an administrator has requested. No merge removes it.
#[tokio::test(start_paused = true)]
async fn nodes_ranges_and_pinned_splits_are_watched() {
    let (node, db) = db_with(DbConfig::default()).await;
    let split = Bytes::from(keys::table_prefix(7, 1));
    db.pin_split(&split).await.unwrap();
    let mut since = Timestamp::ZERO;
    let mut seen = Vec::new();
    while !["nodes", "ranges", "splits"]
        .iter()
        .all(|t| seen.contains(t))
    {
        let watched = db.watch(&Topic::ALL, since, MINUTE).await.unwrap();
        assert!(watched.events.iter().all(|event| event.row().is_ok()));
        seen.extend(watched.events.iter().map(|event| event.topic.name()));
        since = watched.revision;
    }
    // The coordinator plans from its watched copy.
    let (system, leadership) = node.router.coordinating().unwrap();
    let (rows, splits, _) = node
        .metadata
        .metadata(&system, leadership.term)
        .await
        .unwrap();
    assert_eq!(rows.len(), 1);
    assert_eq!(splits.iter().collect::<Vec<_>>(), [&split]);
    db.unpin_splits(&keys::user_span()).await.unwrap();
    let (_, splits, _) = node
        .metadata
        .metadata(&system, leadership.term)
        .await
        .unwrap();
    assert!(splits.is_empty());
}
