//! Tests of row locks, prefetches and read refreshes between the nodes of a simulated cluster, and the
//! three-node fixture that other tests of the simulator share.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::concurrency::{LockOutcome, LockStrength, LockWait, Owner};
use crate::db::Db;
use crate::error::Error;
use crate::keys::Key;
use crate::range::PrefetchRow;
use crate::sim::THREE_SPLIT;
use crate::sim::clients::{Client, History, initial_split_keys, prefetch};
use crate::sim::cluster::{Bug, Cluster};
use crate::txn::{Txn, TxnOptions};

/// A timeout that no operation should reach, in simulated time.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Long enough for leader rebalancing in a new cluster to finish.
const REBALANCE_TIME: Duration = Duration::from_secs(20);

/// Runs `what` on a healthy three-node cluster, and returns the recorded failures.
pub(super) fn with_three_nodes<F: Future<Output = ()>>(
    seed: u64,
    bug: Bug,
    what: impl FnOnce(Cluster) -> F,
) -> Vec<String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(async {
        let cluster = Cluster::new(THREE_SPLIT, seed, bug);
        cluster.set_network(0.0, 3);
        for node in 0..cluster.nodes() {
            cluster.start(node, node == 0).await;
        }
        let mut setup = Client::new(&cluster, &History::default(), seed);
        let since = Instant::now();
        while !(cluster.register_nodes().await && setup.set_up().await) {
            assert!(since.elapsed() < TIMEOUT, "the cluster does not start");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        // Wait for leader rebalancing, since a leader change may lose locks.
        tokio::time::sleep(REBALANCE_TIME).await;
        what(cluster.clone()).await;
        let failures = cluster.failures();
        for node in 0..cluster.nodes() {
            cluster.crash(node).await;
        }
        failures
    })
}

/// [`with_three_nodes`] without an injected bug; asserts that no failure is recorded.
pub(super) fn without_faults<F: Future<Output = ()>>(seed: u64, what: impl FnOnce(Cluster) -> F) {
    assert_eq!(
        with_three_nodes(seed, Bug::None, what),
        Vec::<String>::new()
    );
}

pub(super) async fn begin(db: &Db, session: i32) -> Txn {
    let options = TxnOptions {
        session,
        ..TxnOptions::default()
    };
    db.begin(options).await.unwrap()
}

/// Locks `key` for update; returns the locked keys, which are none if `SkipLocked` has skipped it.
async fn lock(txn: &Txn, key: &Key, wait: LockWait) -> Result<Vec<Key>, Error> {
    let locked = txn.lock(std::slice::from_ref(key), LockStrength::Update, wait);
    let locked = tokio::time::timeout(TIMEOUT, locked).await;
    locked.expect("it waits for ever")
}

/// The node that leads the range of a row, and another one.
async fn leader_and_other<'a>(dbs: &'a [Db], row: &Key) -> (&'a Db, &'a Db) {
    let leads = |db: &&Db| {
        db.node()
            .router
            .ranges
            .at(row)
            .is_some_and(|r| r.is_presumed_leader())
    };
    let since = Instant::now();
    loop {
        if let Some(leader) = dbs.iter().find(leads) {
            let other = dbs.iter().find(|db| db.node().id() != leader.node().id());
            return (leader, other.unwrap());
        }
        assert!(since.elapsed() < TIMEOUT, "the range has no leader");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Two keys of different ranges.
pub(super) fn keys_in_two_ranges() -> (Key, Key) {
    let keys = initial_split_keys();
    (keys[0].clone(), keys[2].clone())
}

#[test]
fn a_lock_excludes_transactions_of_all_nodes() {
    for seed in 0..3 {
        without_faults(seed, |cluster| async move {
            let dbs = [0, 1, 2].map(|node| cluster.db(node).unwrap());
            let (a, b) = keys_in_two_ranges();
            for row in [a, b] {
                let holder = begin(&dbs[0], 1).await;
                lock(&holder, &row, LockWait::NoWait).await.unwrap();
                for db in &dbs {
                    let other = begin(db, 2).await;
                    let refused = lock(&other, &row, LockWait::NoWait).await;
                    assert!(
                        matches!(refused, Err(Error::LockNotAvailable)),
                        "{refused:?}"
                    );
                    let skipped = lock(&other, &row, LockWait::SkipLocked).await.unwrap();
                    assert!(skipped.is_empty());
                    let late = lock(&other, &row, LockWait::Wait(Some(300))).await;
                    assert!(matches!(late, Err(Error::LockNotAvailable)), "{late:?}");
                }
                // The waiters get the lock after the holder commits, and see its write.
                let (second, third) = (begin(&dbs[1], 2).await, begin(&dbs[2], 3).await);
                let waiting = [(second, row.clone()), (third, row.clone())];
                let waiting = waiting.map(|(txn, row)| {
                    tokio::spawn(async move {
                        let before = txn.read_timestamp();
                        lock(&txn, &row, LockWait::Wait(None)).await?;
                        assert!(
                            txn.read_timestamp() > before,
                            "the read timestamp did not advance"
                        );
                        let value = txn.get(&row).await?.unwrap_or_default();
                        txn.put(row, [&value[..], b"+"].concat().into())?;
                        txn.commit().await
                    })
                });
                tokio::time::sleep(Duration::from_millis(700)).await;
                assert_eq!(dbs[0].node().txn_context.locks().await.len(), 3);
                holder.put(row.clone(), "1".into()).unwrap();
                holder.commit().await.unwrap();
                for one in waiting {
                    one.await.unwrap().unwrap();
                }
                let reader = begin(&dbs[0], 1).await;
                let value = reader.get(&row).await.unwrap().unwrap();
                assert_eq!(&value[..], b"1++");
            }
        });
    }
}

#[test]
fn a_deadlock_across_nodes_aborts_the_youngest_transaction() {
    for seed in 0..3 {
        without_faults(seed, |cluster| async move {
            let (a, b) = keys_in_two_ranges();
            let (older, younger) = (
                begin(&cluster.db(1).unwrap(), 11).await,
                begin(&cluster.db(2).unwrap(), 12).await,
            );
            lock(&older, &a, LockWait::NoWait).await.unwrap();
            lock(&younger, &b, LockWait::NoWait).await.unwrap();
            let since = Instant::now();
            let waiter = tokio::spawn(async move {
                lock(&older, &b, LockWait::Wait(None)).await.unwrap();
                older.commit().await.unwrap();
            });
            let victim = lock(&younger, &a, LockWait::Wait(None)).await;
            let Err(Error::Deadlock { detail }) = victim else {
                panic!("{victim:?}")
            };
            assert!(
                detail.starts_with("Process 12 waits for ShareLock"),
                "{detail}"
            );
            assert!(
                since.elapsed() < Duration::from_secs(1),
                "{:?}",
                since.elapsed()
            );
            younger.rollback();
            waiter.await.unwrap();
        });
    }
}

#[test]
fn deadlock_detection_treats_a_sessions_transactions_as_one_waiter() {
    without_faults(1, |cluster| async move {
        let (a, b) = keys_in_two_ranges();
        let (one, other) = (cluster.db(1).unwrap(), cluster.db(2).unwrap());
        let (holds_a, holds_b) = (begin(&one, 11).await, begin(&other, 12).await);
        lock(&holds_a, &a, LockWait::NoWait).await.unwrap();
        lock(&holds_b, &b, LockWait::NoWait).await.unwrap();
        let (wants_b, wants_a) = (begin(&one, 11).await, begin(&other, 12).await);
        let waiter = tokio::spawn(async move {
            lock(&wants_b, &b, LockWait::Wait(None)).await.unwrap();
        });
        let victim = lock(&wants_a, &a, LockWait::Wait(None)).await;
        assert!(matches!(victim, Err(Error::Deadlock { .. })), "{victim:?}");
        holds_b.rollback();
        waiter.await.unwrap();
        drop(holds_a);
    });
}

#[test]
fn a_retried_transaction_keeps_its_locks() {
    without_faults(1, |cluster| async move {
        let dbs = [0, 1, 2].map(|node| cluster.db(node).unwrap());
        let (row, read) = keys_in_two_ranges();
        for db in &dbs {
            let mut txn = begin(db, 1).await;
            let short_wait = LockWait::Wait(Some(500));
            lock(&txn, &row, short_wait).await.unwrap();
            for _ in 0..3 {
                txn.get(&read).await.unwrap();
                let other = begin(&dbs[0], 2).await;
                other.put(read.clone(), "new".into()).unwrap();
                other.commit().await.unwrap();
                txn.put(row.clone(), "1".into()).unwrap();
                let conflict = txn.commit().await;
                assert!(
                    matches!(conflict, Err(Error::Conflict { .. })),
                    "{conflict:?}"
                );
                txn = txn.begin_retry().await.unwrap();
                for db in &dbs {
                    let refused = lock(&begin(db, 3).await, &row, LockWait::NoWait).await;
                    assert!(
                        matches!(refused, Err(Error::LockNotAvailable)),
                        "{refused:?}"
                    );
                }
                // The transaction still holds the lock.
                lock(&txn, &row, LockWait::NoWait).await.unwrap();
            }
            txn.put(row.clone(), "1".into()).unwrap();
            txn.commit().await.unwrap();
            lock(&begin(&dbs[1], 3).await, &row, short_wait)
                .await
                .unwrap();
        }
    });
}

#[test]
fn a_delayed_unlock_of_the_same_session_is_no_deadlock() {
    without_faults(1, |cluster| async move {
        let (row, _) = keys_in_two_ranges();
        let dbs = [0, 1, 2].map(|node| cluster.db(node).unwrap());
        let (leader, other) = leader_and_other(&dbs, &row).await;
        let mut longest = Duration::ZERO;
        // Try several times: the sweep for abandoned locks, every two seconds, may release it at once.
        for _ in 0..4 {
            let before = begin(other, 11).await;
            let owner = Owner {
                txn: before.start_timestamp(),
                node: other.node().id(),
                session: 11,
            };
            drop(before);
            // Simulates a delayed unlock request.
            let replica = leader.node().router.ranges.at(&row).unwrap();
            replica.await_leadership().await.unwrap();
            let locks = &replica.state().locks;
            let late = locks.acquire_remote(owner, &row, LockStrength::Update, false);
            assert!(matches!(late, Ok(LockOutcome::Granted)), "{late:?}");
            let (after, since) = (begin(other, 11).await, Instant::now());
            lock(&after, &row, LockWait::Wait(None)).await.unwrap();
            longest = longest.max(since.elapsed());
            drop(after);
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
        assert!(
            longest > Duration::from_millis(500),
            "no wait lasted until deadlock detection"
        );
    });
}

#[test]
fn a_prefetch_stops_at_the_first_locked_row() {
    without_faults(1, |cluster| async move {
        let dbs = [0, 1, 2].map(|node| cluster.db(node).unwrap());
        let (row, _) = keys_in_two_ranges();
        let (leader, other) = leader_and_other(&dbs, &row).await;
        let near = |n: u8| Key::from([&row[..], &[n]].concat());
        let (a, absent, busy, after_busy) = (near(1), near(2), near(3), near(4));
        let setup = begin(leader, 1).await;
        for key in [&a, &busy, &after_busy] {
            setup.put(key.clone(), "1".into()).unwrap();
        }
        setup.commit().await.unwrap();
        let holder = begin(leader, 1).await;
        lock(&holder, &busy, LockWait::NoWait).await.unwrap();

        let txn = begin(other, 2).await;
        let wanted = [&a, &absent, &busy, &after_busy].map(|key| (key.clone(), true));
        prefetch(&txn, &wanted).await;
        for (key, free) in [
            (&a, false),
            (&absent, true),
            (&busy, false),
            (&after_busy, true),
        ] {
            let third = begin(&dbs[0], 3).await;
            let locked = lock(&third, key, LockWait::NoWait).await;
            assert_eq!(locked.is_ok(), free, "{key:?}: {locked:?}");
        }
        // Prefetch through an index entry: the prefix `row` and the entry's value form the key `after_busy`.
        let entry = near(5);
        let index = begin(leader, 1).await;
        index.put(entry.clone(), Bytes::from_static(&[4])).unwrap();
        index.commit().await.unwrap();
        let by_index = begin(other, 4).await;
        let wanted = PrefetchRow {
            key: entry.clone(),
            row_key_prefix: Some(row.clone()),
            lock: crate::PrefetchLock::Update,
        };
        by_index.prefetch([wanted]).unwrap().await;
        let third = lock(&begin(leader, 3).await, &after_busy, LockWait::NoWait).await;
        assert!(matches!(third, Err(Error::LockNotAvailable)), "{third:?}");
        // Neither transaction needs another RPC, which would advance the simulated clock.
        let since = Instant::now();
        assert_eq!(txn.get(&a).await.unwrap().unwrap(), "1");
        assert_eq!(txn.get(&absent).await.unwrap(), None);
        assert_eq!(by_index.get(&after_busy).await.unwrap().unwrap(), "1");
        lock(&by_index, &after_busy, LockWait::NoWait)
            .await
            .unwrap();
        lock(&txn, &a, LockWait::NoWait).await.unwrap();
        assert_eq!(since.elapsed(), Duration::ZERO);
        txn.put(a.clone(), "2".into()).unwrap();
        txn.commit().await.unwrap();
        let after = begin(leader, 1).await;
        assert_eq!(after.get(&a).await.unwrap().unwrap(), "2");
        lock(&after, &a, LockWait::Wait(Some(500))).await.unwrap();
    });
}

#[test]
fn locks_of_a_crashed_node_are_released() {
    without_faults(1, |cluster| async move {
        let (a, b) = keys_in_two_ranges();
        let (crashed, other) = (cluster.db(2).unwrap(), cluster.db(0).unwrap());
        let holder = begin(&crashed, 1).await;
        lock(&holder, &a, LockWait::NoWait).await.unwrap();
        lock(&holder, &b, LockWait::NoWait).await.unwrap();
        cluster.crash(2).await;
        let waiter = begin(&other, 2).await;
        let since = Instant::now();
        for row in [a, b] {
            // Attempts may fail while the range has no leader.
            while let Err(error) = lock(&waiter, &row, LockWait::Wait(Some(1_000))).await {
                assert!(since.elapsed() < TIMEOUT, "{error}");
            }
        }
        drop(holder);
    });
}

/// Transfers the leadership and the locks of a row's range to `next`.
async fn transfer_leadership(row: &Key, leader: &Db, next: &Db) {
    let replica_of = |db: &Db| db.node().router.ranges.at(row).unwrap();
    let (old_leader, new_leader) = (replica_of(leader), replica_of(next));
    let transfer = leader
        .node()
        .store
        .transfer_leadership(&old_leader, new_leader.group().replica());
    transfer.await.unwrap();
    let since = Instant::now();
    while !new_leader.is_presumed_leader() {
        assert!(since.elapsed() < TIMEOUT, "the range has no new leader");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[test]
fn locks_survive_a_leadership_transfer() {
    for seed in 0..3 {
        without_faults(seed, |cluster| async move {
            let dbs = [0, 1, 2].map(|node| cluster.db(node).unwrap());
            let (row, _) = keys_in_two_ranges();
            for holds_on_leader in [true, false] {
                let (leader, next) = leader_and_other(&dbs, &row).await;
                let holder = begin(if holds_on_leader { leader } else { next }, 1).await;
                // The previous unlock may have been in flight during the transfer.
                let short_wait = LockWait::Wait(Some(500));
                lock(&holder, &row, short_wait).await.unwrap();
                transfer_leadership(&row, leader, next).await;
                for db in &dbs {
                    let refused = lock(&begin(db, 3).await, &row, LockWait::NoWait).await;
                    assert!(
                        matches!(refused, Err(Error::LockNotAvailable)),
                        "{refused:?}"
                    );
                }
                holder.rollback();
                let waiter = begin(&dbs[2], 3).await;
                lock(&waiter, &row, LockWait::Wait(Some(500)))
                    .await
                    .unwrap();
            }
        });
    }
}

#[test]
fn a_commit_releases_remote_locks_after_its_node_becomes_leader() {
    for seed in 0..3 {
        without_faults(seed, |cluster| async move {
            let dbs = [0, 1, 2].map(|node| cluster.db(node).unwrap());
            let (row, _) = keys_in_two_ranges();
            let (leader, gateway_node) = leader_and_other(&dbs, &row).await;
            let holder = begin(gateway_node, 1).await;
            lock(&holder, &row, LockWait::Wait(Some(500)))
                .await
                .unwrap();
            transfer_leadership(&row, leader, gateway_node).await;
            holder.put(row.clone(), "1".into()).unwrap();
            holder.commit().await.unwrap();
            // Shorter than the interval of the sweep for abandoned locks.
            let short_wait = LockWait::Wait(Some(100));
            for db in &dbs {
                lock(&begin(db, 2).await, &row, short_wait).await.unwrap();
            }
        });
    }
}

#[test]
fn a_cancelled_refresh_keeps_the_read_set() {
    without_faults(0, |cluster| async move {
        let (read, written) = keys_in_two_ranges();
        let dbs = [0, 1, 2].map(|node| cluster.db(node).unwrap());
        let (_, db) = leader_and_other(&dbs, &read).await;
        for cancel_after_ms in 0..30 {
            let txn = begin(db, 1).await;
            txn.get(&read).await.unwrap();
            let other = begin(db, 2).await;
            other.put(read.clone(), Bytes::from("other")).unwrap();
            other.commit().await.unwrap();

            let refresh =
                tokio::time::timeout(Duration::from_millis(cancel_after_ms), txn.advance());
            assert!(!matches!(refresh.await, Ok(Ok(_))));
            txn.put(written.clone(), Bytes::from("stale")).unwrap();
            let committed = txn.commit().await;
            assert!(
                matches!(committed, Err(Error::Conflict { .. })),
                "{cancel_after_ms} ms: {committed:?}"
            );
        }
    });
}

#[test]
fn a_prefetch_in_several_ranges_keeps_no_lock_after_a_busy_row() {
    without_faults(1, |cluster| async move {
        let dbs = [0, 1, 2].map(|node| cluster.db(node).unwrap());
        let (first, second) = keys_in_two_ranges();
        let (leader, other) = leader_and_other(&dbs, &second).await;
        let is_free = async |key: &Key| {
            lock(&begin(leader, 3).await, key, LockWait::NoWait)
                .await
                .is_ok()
        };
        let rows = [&first, &second].map(|key| PrefetchRow {
            key: key.clone(),
            row_key_prefix: None,
            lock: crate::PrefetchLock::Key(LockStrength::Update),
        });
        let (holder, txn) = (begin(leader, 1).await, begin(other, 2).await);
        lock(&holder, &first, LockWait::NoWait).await.unwrap();
        txn.prefetch_all(rows.to_vec()).unwrap().await;
        assert!(is_free(&second).await);

        holder.rollback_and_wait().await;
        let savepoint = txn.savepoint();
        txn.prefetch_all(rows.to_vec()).unwrap().await;
        assert!(!is_free(&first).await && !is_free(&second).await);
        assert!(txn.prefetch_all(rows.to_vec()).is_none());
        txn.rollback_to(savepoint).unwrap();
        txn.release_undone_locks().await;
        assert!(is_free(&second).await);
        assert!(txn.prefetch_all(rows.to_vec()).is_some());
    });
}
