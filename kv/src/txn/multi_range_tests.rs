//! Multi-range transactions, including abandoned ones.

#![expect(
    clippy::disallowed_methods,
    reason = "the tests read the paused clock of the runtime"
)]

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::tests::{begin, change_catalog, get, key, put};
use crate::config::DbConfig;
use crate::db::{Db, start_in_memory};
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{self, Value};
use crate::mvcc::Outcome;
use crate::range::{
    Body, DecidedBy, PrewriteRequest, Prewritten, Push, Status, WriteEntry, Writes, into_error,
};
use crate::timestamp::Timestamp;
use crate::txn::multi_range::{self, WriteSet};
use crate::txn::state::HeldLocks;
use crate::txn::{ScanOptions, TxnOptions};

/// A store whose ranges begin at these names, on the runtime of the test.
async fn split_at(names: &[&str]) -> Db {
    let config = DbConfig {
        initial_splits: names.iter().copied().map(key).collect(),
        ..DbConfig::default()
    };
    Db::over(start_in_memory(config, None).await.unwrap())
}

fn intent_based_on(base: Timestamp) -> WriteEntry {
    WriteEntry {
        value: Some(Bytes::from_static(b"intent")),
        base,
        is_new_key: false,
    }
}

/// Writes only an intent, like a gateway that crashes after its prewrite.
async fn leave_intent_of(
    db: &Db,
    start: Timestamp,
    primary: &str,
    name: &str,
    by: DecidedBy,
) -> Result<Timestamp, Error> {
    let request = PrewriteRequest {
        start,
        primary: key(primary),
        writes: Arc::new(Writes::from_sorted(vec![(
            key(name),
            intent_based_on(start),
        )])),
        by,
    };
    let node = db.node();
    let replica = node.router.ranges.at(&key(name)).unwrap();
    let prewritten = replica.prewrite(&request, &*node.router.timestamps).await;
    match prewritten.map_err(into_error)? {
        Prewritten::Written(at) => Ok(at),
        Prewritten::Blocked(foreign) => panic!("{foreign:?} is in the way"),
    }
}

/// [`leave_intent_of`] for a commit that its transaction record decides.
async fn leave_intent(db: &Db, start: Timestamp, primary: &str, name: &str) -> Result<(), Error> {
    let left = leave_intent_of(db, start, primary, name, DecidedBy::Record);
    left.await.map(|_| ())
}

/// Tries to write a commit record for the transaction that started at `start`; returns its outcome.
async fn decide(db: &Db, start: Timestamp, primary: &str) -> Outcome {
    let commit = db.now().await.unwrap();
    let primary = key(primary);
    let keys = Arc::from([primary.clone()]);
    let replica = db.node().router.ranges.at(&primary).unwrap();
    // The last argument lists the spans of the other intents, which the record stores; the tests omit them.
    let decided = replica.decide(&primary, start, commit, &keys, &[]);
    decided.await.unwrap()
}

/// Waits until all intents and records are cleaned up.
async fn await_cleanup(db: &Db) {
    let left = || {
        let replicas = db.node().router.replicas();
        let records = replicas.iter().map(|r| r.records(99).unwrap().len());
        db.stats().intents + records.sum::<usize>()
    };
    for _ in 0..1_000 {
        if left() == 0 {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("{} intents or records are left", left());
}

#[tokio::test(start_paused = true)]
async fn many_keys_of_several_ranges_are_read_in_the_order_asked() {
    let db = split_at(&["h", "p"]).await;
    for (name, value) in [("a", "1"), ("i", "2"), ("x", "3"), ("y", "4")] {
        put(&db, name, value).await;
    }
    // Abandoned intents in the middle of a range block the reader; the intent of a younger transaction does
    // not.
    let (abandoned, reader) = (begin(&db).await.start_timestamp(), begin(&db).await);
    for name in ["b", "y"] {
        leave_intent(&db, abandoned, "b", name).await.unwrap();
    }
    let young = begin(&db).await.start_timestamp();
    leave_intent(&db, young, "a", "a").await.unwrap();
    reader.put(key("z"), "own".into()).unwrap();
    let names = ["z", "y", "i", "a", "none", "b", "x", "a"];
    let keys = names.map(key);
    let found = reader.multi_get(&keys).await.unwrap();
    let expected = ["own", "4", "2", "1", "", "", "3", "1"];
    let text = |value: Option<Value>| {
        value.map_or(String::new(), |v| String::from_utf8(v.to_vec()).unwrap())
    };
    let found: Vec<String> = found.into_iter().map(text).collect();
    assert_eq!(found, expected);
    // The keys are in the read set, so a write to one of them fails the commit.
    put(&db, "i", "new").await;
    assert!(matches!(reader.commit().await, Err(Error::Conflict { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_catalog_dependency_costs_no_raft_round() {
    let db = split_at(&["h"]).await;
    change_catalog(&db, "1").await;
    let replica = db.node().router.ranges.at(&key("x")).unwrap();
    let entries = || replica.state().applied().position.map_or(0, |at| at.index);
    for (name, is_change_attempted) in [("x", false), ("y", true)] {
        let (txn, other) = (begin(&db).await, begin(&db).await);
        // The oracle also reports a catalog change that fails. That costs `txn` a validation, but no conflict.
        other.put(keys::CATALOG_VERSION.into(), "2".into()).unwrap();
        other.get(&key("a")).await.unwrap();
        txn.require_unchanged_catalog();
        txn.put(key(name), "new".into()).unwrap();
        if is_change_attempted {
            put(&db, "a", "new").await;
            assert!(other.commit().await.is_err());
        }
        let before = entries();
        txn.commit().await.unwrap();
        assert_eq!(get(&begin(&db).await, name).await.as_deref(), Some("new"));
        assert_eq!(entries() - before, 1, "{name}");
        await_cleanup(&db).await;
    }
    let writer = begin(&db).await;
    writer.require_unchanged_catalog();
    writer.put(key("z"), "new".into()).unwrap();
    change_catalog(&db, "3").await;
    assert!(matches!(writer.commit().await, Err(Error::Conflict { .. })));
    assert_eq!(get(&begin(&db).await, "z").await, None);
}

#[tokio::test(start_paused = true)]
async fn all_ranges_commit_at_one_timestamp_and_intents_are_cleaned_up() {
    let db = split_at(&["h", "p"]).await;
    put(&db, "k", "old").await;
    let txn = begin(&db).await;
    for name in ["a", "i", "x"] {
        txn.put(key(name), "new".into()).unwrap();
    }
    txn.delete(key("k")).unwrap();
    let before = begin(&db).await;
    let done = txn.commit().await.unwrap();
    let after = begin(&db).await;
    for name in ["a", "i", "x"] {
        assert_eq!(get(&before, name).await, None);
        assert_eq!(get(&after, name).await.as_deref(), Some("new"));
        let replica = db.node().router.ranges.at(&key(name)).unwrap();
        // The newest commit of the key. `Timestamp::MAX` bounds the commits to wait for, not the result.
        let written = replica.last_written(&key(name), Timestamp::MAX).await;
        assert_eq!(written.unwrap(), Some(done.timestamp));
    }
    assert_eq!(get(&before, "k").await.as_deref(), Some("old"));
    assert_eq!(get(&after, "k").await, None);
    await_cleanup(&db).await;
}

#[tokio::test(start_paused = true)]
async fn a_read_in_another_range_is_validated() {
    let db = split_at(&["h"]).await;
    for written_meanwhile in [false, true] {
        let txn = begin(&db).await;
        get(&txn, "x").await;
        txn.put(key("a"), "1".into()).unwrap();
        if written_meanwhile {
            put(&db, "x", "2").await;
        }
        let done = txn.commit().await;
        let conflict = matches!(done, Err(Error::Conflict { .. }));
        assert_eq!(conflict, written_meanwhile, "{done:?}");
        await_no_intents(&db).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_in_another_range_costs_no_second_round_of_consensus() {
    let db = split_at(&["h", "p"]).await;
    let records = |name| {
        db.node()
            .router
            .ranges
            .at(&key(name))
            .unwrap()
            .records(9)
            .unwrap()
            .len()
    };
    // One written range needs no intent. Several need no record before the answer.
    for (written, intents) in [(&["a", "b"][..], 0), (&["a", "i"], 2)] {
        let txn = begin(&db).await;
        get(&txn, "x").await;
        // A scan of its own keys does not wait for its own latches.
        let mut scan = txn.scan(
            keys::Span {
                start: key("a"),
                end: key("z"),
            },
            ScanOptions::default(),
        );
        while scan.next_batch().await.unwrap().is_some() {}
        for name in written {
            txn.put(key(name), "new".into()).unwrap();
        }
        txn.commit().await.unwrap();
        assert_eq!((db.stats().intents, records("a")), (intents, 0));
        await_cleanup(&db).await;
        for name in written {
            assert_eq!(get(&begin(&db).await, name).await.as_deref(), Some("new"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_validation_that_meets_an_intent_waits_without_its_latches() {
    for written in [&["a"][..], &["a", "i"]] {
        let db = split_at(&["h", "p"]).await;
        let (older, txn) = (db.now().await.unwrap(), begin(&db).await);
        get(&txn, "x").await;
        for name in written {
            txn.put(key(name), "new".into()).unwrap();
        }
        leave_intent(&db, older, "x", "x").await.unwrap();
        let meanwhile = async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            assert_eq!(db.stats().latched_requests, 0);
            db.node()
                .router
                .push(&key("x"), older, Push::End)
                .await
                .unwrap();
        };
        tokio::join!(txn.commit(), meanwhile).0.unwrap();
        await_no_intents(&db).await;
    }
}

/// Waits until no intent is left.
async fn await_no_intents(db: &Db) {
    for _ in 0..1_000 {
        if db.stats().intents == 0 {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("intents are left");
}

#[tokio::test(start_paused = true)]
async fn write_skew_across_ranges_commits_one_transaction() {
    let db = split_at(&["h"]).await;
    let (one, two) = (begin(&db).await, begin(&db).await);
    get(&one, "a").await;
    get(&two, "x").await;
    one.put(key("x"), "1".into()).unwrap();
    two.put(key("a"), "2".into()).unwrap();
    let (one, two) = tokio::join!(one.commit(), two.commit());
    assert!(one.is_ok() != two.is_ok(), "{one:?} {two:?}");
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_transaction_is_rolled_back_permanently() {
    let db = split_at(&["h"]).await;
    put(&db, "x", "old").await;
    let start = db.now().await.unwrap();
    leave_intent(&db, start, "a", "a").await.unwrap();
    leave_intent(&db, start, "a", "x").await.unwrap();
    // A later reader waits for the heartbeat timeout, then rolls the transaction back.
    let began = tokio::time::Instant::now();
    let reader = begin(&db).await;
    assert_eq!(get(&reader, "x").await.as_deref(), Some("old"));
    assert!(
        began.elapsed() >= crate::range::HEARTBEAT_INTERVAL,
        "it might have lived"
    );
    assert_eq!(decide(&db, start, "a").await, Outcome::RolledBack);
    let late = leave_intent(&db, start, "a", "a").await;
    assert!(matches!(late, Err(Error::Conflict { .. })), "{late:?}");
    assert_eq!(get(&begin(&db).await, "a").await, None);
}

#[tokio::test(start_paused = true)]
async fn a_large_commit_whose_thread_is_starved_is_not_taken_for_abandoned() {
    let db = split_at(&[]).await;
    let txn = begin(&db).await;
    for n in 0..100 {
        txn.put(key(&format!("k{n}")), "new".into()).unwrap();
    }
    txn.spill_to_disk().await.unwrap();
    let route = txn.txn_context().router.route(&key("k0")).unwrap();
    let intents = &route.local_replica().unwrap().state().intents;
    let mut commit = Box::pin(txn.commit());
    while intents.is_empty() {
        assert!(futures::poll!(&mut commit).is_pending());
        tokio::task::yield_now().await;
    }
    // The sweep pushes the transaction meanwhile.
    tokio::time::sleep(Duration::from_secs(30)).await;
    commit.await.unwrap();
}

/// Below the safe point a rollback record may be gone, and no new one is needed.
#[tokio::test(start_paused = true)]
async fn below_the_safe_point_a_rollback_needs_no_record() {
    let db = split_at(&["h"]).await;
    let start = db.now().await.unwrap();
    leave_intent(&db, start, "a", "x").await.unwrap();
    let primary = db.node().router.ranges.at(&key("a")).unwrap();
    let safe_point = db.now().await.unwrap();
    primary.propose(Body::SafePoint(safe_point)).await.unwrap();
    let began = tokio::time::Instant::now();
    assert_eq!(get(&begin(&db).await, "x").await, None);
    assert_eq!(began.elapsed(), Duration::ZERO, "no request waits");
    assert_eq!(primary.records(9).unwrap().len(), 0);
    let late = leave_intent(&db, start, "a", "a").await;
    assert!(matches!(late, Err(Error::Conflict { .. })), "{late:?}");
    assert_eq!(decide(&db, start, "a").await, Outcome::RolledBack);
    await_cleanup(&db).await;
}

/// The tombstone of a row deleted since the read may have been collected; a write must not resurrect the row.
#[tokio::test(start_paused = true)]
async fn a_write_based_on_collected_history_fails() {
    let db = split_at(&["m"]).await;
    let start = db.now().await.unwrap();
    let other = db.node().router.ranges.at(&key("z")).unwrap();
    let safe_point = db.now().await.unwrap();
    other.propose(Body::SafePoint(safe_point)).await.unwrap();
    let late = leave_intent(&db, start, "a", "z").await;
    assert!(matches!(late, Err(Error::Conflict { .. })), "{late:?}");
}

#[tokio::test(start_paused = true)]
async fn unresolved_intents_of_a_committed_transaction_are_read_without_waiting() {
    let db = split_at(&["h"]).await;
    let start = db.now().await.unwrap();
    let before = begin(&db).await;
    leave_intent(&db, start, "a", "a").await.unwrap();
    leave_intent(&db, start, "a", "x").await.unwrap();
    let Outcome::Committed(commit) = decide(&db, start, "a").await else {
        panic!("it commits");
    };
    // Retry, as after a lost response.
    assert_eq!(decide(&db, start, "a").await, Outcome::Committed(commit));
    let began = tokio::time::Instant::now();
    let after = begin(&db).await;
    for name in ["x", "a"] {
        assert_eq!(get(&after, name).await.as_deref(), Some("intent"));
        assert_eq!(get(&before, name).await, None);
    }
    assert_eq!(began.elapsed(), Duration::ZERO, "no request waits");
}

#[tokio::test(start_paused = true)]
async fn an_older_writer_rolls_a_younger_one_back_and_a_younger_one_waits() {
    let db = split_at(&["h"]).await;
    let older = begin(&db).await;
    let start = db.now().await.unwrap();
    leave_intent(&db, start, "x", "x").await.unwrap();
    let began = tokio::time::Instant::now();
    older.put(key("x"), "older".into()).unwrap();
    older.put(key("a"), "older".into()).unwrap();
    older.commit().await.unwrap();
    assert_eq!(began.elapsed(), Duration::ZERO, "it does not wait");
    assert_eq!(decide(&db, start, "x").await, Outcome::RolledBack);

    let start = db.now().await.unwrap();
    leave_intent(&db, start, "b", "b").await.unwrap();
    let younger = begin(&db).await;
    younger.put(key("b"), "younger".into()).unwrap();
    let waits = tokio::time::timeout(Duration::from_millis(500), younger.commit());
    assert!(waits.await.is_err(), "it waits");
    let Outcome::Committed(_) = decide(&db, start, "b").await else {
        panic!("the transaction was not rolled back");
    };
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_commit_is_atomic() {
    // The future is dropped after `polls` polls.
    for (polls, has_read) in (0..40).flat_map(|polls| [(polls, false), (polls, true)]) {
        let db = split_at(&["h"]).await;
        let txn = begin(&db).await;
        if has_read {
            get(&txn, "b").await;
        }
        txn.put(key("a"), "1".into()).unwrap();
        txn.put(key("x"), "1".into()).unwrap();
        {
            let mut commit = Box::pin(txn.commit());
            for _ in 0..polls {
                if futures::poll!(&mut commit).is_ready() {
                    break;
                }
                tokio::task::yield_now().await;
            }
        }
        let reader = begin(&db).await;
        let found = (get(&reader, "a").await, get(&reader, "x").await);
        assert_eq!(
            found.0.is_some(),
            found.1.is_some(),
            "{polls} polls: {found:?}"
        );
        await_no_intents(&db).await;
        let again = begin(&db).await;
        assert_eq!(found.0, get(&again, "a").await, "{polls} polls");
    }
}

/// An async commit that writes "a", its primary key, and "x".
fn async_commit() -> DecidedBy {
    DecidedBy::AllIntents {
        others: Arc::from([key("x")]),
        catalog_at: None,
    }
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_async_commit_with_all_intents_is_committed() {
    let db = split_at(&["h"]).await;
    let start = db.now().await.unwrap();
    let mut last = Timestamp::ZERO;
    for name in ["a", "x"] {
        let left = leave_intent_of(&db, start, "a", name, async_commit());
        last = left.await.unwrap();
    }
    let reader = begin(&db).await;
    for name in ["x", "a"] {
        assert_eq!(get(&reader, name).await.as_deref(), Some("intent"));
    }
    let written = db.node().router.ranges.at(&key("a")).unwrap();
    let written = written.last_written(&key("a"), Timestamp::MAX).await;
    assert_eq!(written.unwrap(), Some(last), "at the largest timestamp");
    await_cleanup(&db).await;
}

/// The gateway retries after a lost response.
#[tokio::test(start_paused = true)]
async fn retrying_a_complete_async_commit_returns_its_commit_timestamp() {
    let db = split_at(&["h"]).await;
    for decided in [false, true] {
        let start = db.now().await.unwrap();
        let mut last = Timestamp::ZERO;
        for name in ["a", "x"] {
            let left = leave_intent_of(&db, start, "a", name, async_commit());
            last = left.await.unwrap();
        }
        if decided {
            let pushed = db.node().router.push(&key("a"), start, Push::End).await;
            assert_eq!(
                pushed.unwrap(),
                Status::Ended(Outcome::Committed(last)),
                "a push cannot roll it back"
            );
        }
        let writes = ["a", "x"].map(|name| (key(name), intent_based_on(start)));
        let written = WriteSet::Small(Arc::new(Writes::from_unsorted(writes.into())));
        let contents = multi_range::CommitContents {
            start,
            written,
            reads: &[],
            dependencies: None,
            fence: &[],
        };
        let other = db.begin(TxnOptions::default()).await.unwrap();
        let mut locks = HeldLocks::none(&other.inner);
        let again = multi_range::commit(&db.node().txn_context, contents, &mut locks).await;
        assert_eq!(again.unwrap(), last);
        await_cleanup(&db).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_async_commit_with_a_missing_intent_is_rolled_back() {
    let db = split_at(&["h"]).await;
    for (present, missing) in [("a", "x"), ("x", "a")] {
        let start = db.now().await.unwrap();
        let left = leave_intent_of(&db, start, "a", present, async_commit());
        left.await.unwrap();
        assert_eq!(get(&begin(&db).await, present).await, None);
        let late = leave_intent_of(&db, start, "a", missing, async_commit()).await;
        assert!(matches!(late, Err(Error::Conflict { .. })), "{late:?}");
        assert_eq!(get(&begin(&db).await, missing).await, None);
    }
    // Only the rollback record at the missing key blocks the late intent.
    let start = db.now().await.unwrap();
    let left = leave_intent_of(&db, start, "a", "a", async_commit());
    left.await.unwrap();
    assert_eq!(get(&begin(&db).await, "a").await, None);
    let replica = db.node().router.ranges.at(&key("x")).unwrap();
    replica.state().planted.plant(Fault::IntentAfterRollback);
    let late = leave_intent_of(&db, start, "a", "x", async_commit()).await;
    assert!(late.is_ok(), "{late:?}");
}

/// One leader has validated the reads and written its intent, another has refused, and two phases have followed.
#[tokio::test(start_paused = true)]
async fn a_commit_that_has_gone_on_in_two_phases_needs_its_record() {
    let db = split_at(&["h"]).await;
    for (validated, refused) in [("a", "x"), ("x", "a")] {
        let start = db.now().await.unwrap();
        let left = leave_intent_of(&db, start, "a", validated, async_commit());
        left.await.unwrap();
        for name in [validated, refused] {
            leave_intent(&db, start, "a", name).await.unwrap();
        }
        let pushed = db.node().router.push(&key("a"), start, Push::End).await;
        assert_eq!(pushed.unwrap(), Status::Ended(Outcome::RolledBack));
        for name in ["a", "x"] {
            assert_eq!(get(&begin(&db).await, name).await, None);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_transaction_blocks_readers_only_after_its_prewrites_finish() {
    let db = split_at(&["h"]).await;
    put(&db, "x", "old").await;
    let start = db.now().await.unwrap();
    for name in ["a", "x"] {
        let left = leave_intent_of(&db, start, "a", name, DecidedBy::RecordLater);
        left.await.unwrap();
    }
    let began = tokio::time::Instant::now();
    let reader = begin(&db).await;
    assert_eq!(get(&reader, "x").await.as_deref(), Some("old"));
    assert_eq!(began.elapsed(), Duration::ZERO, "a read does not wait");
    let request = crate::requests::FinishPrewrites {
        primary: key("a"),
        start,
    };
    db.node()
        .router
        .send_to_key(&key("a"), request)
        .await
        .unwrap();
    let later = begin(&db).await;
    let waits = tokio::time::timeout(Duration::from_millis(500), get(&later, "x"));
    assert!(waits.await.is_err(), "it may have committed by then");
    assert_eq!(get(&reader, "x").await.as_deref(), Some("old"));
    let Outcome::Committed(_) = decide(&db, start, "a").await else {
        panic!("the transaction was not rolled back");
    };
    assert_eq!(get(&begin(&db).await, "x").await.as_deref(), Some("intent"));
}

#[tokio::test(start_paused = true)]
async fn a_large_commit_is_split_into_batches_only_if_small_commits_run_concurrently() {
    const ROWS: u64 = 20;
    let db = split_at(&[]).await;
    let replica = db.node().router.ranges.at(&key("a")).unwrap();
    let entries = || replica.state().applied().position.map_or(0, |at| at.index);
    for (letter, is_alone) in [("x", true), ("y", false)] {
        let (value, large) = (letter.repeat(1 << 20), begin(&db).await);
        for row in 0..ROWS {
            large
                .put(key(&row.to_string()), value.clone().into())
                .unwrap();
        }
        if !is_alone {
            put(&db, "small", "1").await;
            // A read waits until the commit is applied.
            assert_eq!(get(&begin(&db).await, "small").await.unwrap(), "1");
        }
        let before = entries();
        large.commit().await.unwrap();
        let reader = begin(&db).await;
        for row in 0..ROWS {
            assert!(get(&reader, &row.to_string()).await.as_ref() == Some(&value));
        }
        match is_alone {
            true => assert_eq!(entries() - before, 1),
            false => assert!(entries() - before > ROWS),
        }
    }
}
