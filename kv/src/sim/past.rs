//! Tests of historical reads, including follower reads, and of the garbage collection safe point.

use std::cell::Cell;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::db::Db;
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{Span, Value};
use crate::sim::cluster::{Bug, Cluster};
use crate::sim::locks::{begin, keys_in_two_ranges, with_three_nodes, without_faults};
use crate::timestamp::Timestamp;
use crate::txn::{IsolationLevel, ScanOptions, Txn, TxnOptions};

async fn write(db: &Db, value: &'static str) {
    let txn = begin(db, 1).await;
    txn.put(keys_in_two_ranges().0, value.into()).unwrap();
    txn.commit().await.unwrap();
}

async fn as_of(db: &Db, at: Timestamp) -> Result<Txn, Error> {
    let options = TxnOptions {
        as_of: Some(at),
        ..TxnOptions::default()
    };
    db.begin(options).await
}

#[test]
fn any_replica_serves_historical_reads_even_without_a_leader() {
    for seed in 0..3 {
        without_faults(seed, |cluster| async move {
            let dbs = [0, 1, 2].map(|node| cluster.db(node).unwrap());
            let (row, _) = keys_in_two_ranges();
            write(&dbs[0], "old").await;
            let then = dbs[0].now().await.unwrap();
            write(&dbs[1], "new").await;
            tokio::time::sleep(Duration::from_millis(500)).await;
            let past = |db: Db| {
                let row = row.clone();
                async move {
                    let txn = as_of(&db, then).await?;
                    txn.count_requests();
                    let value = txn.get(&row).await?;
                    let stats = txn.take_request_stats();
                    assert!(
                        stats.iter().all(|stats| stats.rows_received == 0),
                        "{stats:?}"
                    );
                    let mut scan = txn.scan(Span::point(&row), ScanOptions::default());
                    let batch = scan.next_batch().await?.unwrap();
                    assert_eq!(Some(batch.row(0).1), value.as_deref());
                    Ok::<_, Error>(value)
                }
            };
            for db in &dbs {
                assert_eq!(
                    past(db.clone()).await.unwrap().as_deref(),
                    Some(&b"old"[..])
                );
            }
            // With the other nodes down, the follower still serves reads up to its closed
            // timestamp. Read the replica directly, since a new transaction would need the oracle.
            let last = dbs.iter().position(|db| {
                let replica = db.node().router.ranges.at(&row).unwrap();
                !replica.is_presumed_leader()
            });
            let last = last.unwrap();
            let replica = dbs[last].node().router.ranges.at(&row).unwrap();
            for node in (0..3).filter(|node| *node != last) {
                cluster.crash(node).await;
            }
            tokio::time::sleep(Duration::from_secs(5)).await;
            let value = replica.get_closed(&row, then).unwrap().unwrap();
            assert_eq!(value.as_deref(), Some(&b"old"[..]));
        });
    }
}

/// Reads from a follower twice at one timestamp: while an earlier commit is delayed before its
/// proposal, and after that commit is applied.
fn read_during_a_commit(fault: Option<Fault>, age_ms: u64) -> [Option<Value>; 2] {
    let found = Cell::new([None, None]);
    let read = |cluster: Cluster| async {
        let (cluster, (row, _)) = (cluster, keys_in_two_ranges());
        let dbs = [0, 1, 2].map(|node| cluster.db(node).unwrap());
        write(&dbs[0], "old").await;
        let replicas = dbs
            .iter()
            .map(|db| db.node().router.ranges.at(&row).unwrap());
        let replicas: Vec<_> = replicas.collect();
        let leader = replicas
            .iter()
            .position(|replica| replica.is_presumed_leader());
        let leader = leader.unwrap();
        let state = replicas[leader].state();
        if let Some(fault) = fault {
            state.planted.plant(fault);
        }
        state.next_batch_delay_ms.store(300, Ordering::Relaxed);
        let follower = &dbs[(leader + 1) % 3];
        let reading = async {
            tokio::time::sleep(Duration::from_millis(80)).await;
            let at = dbs[leader].now().await.unwrap();
            tokio::time::sleep(Duration::from_millis(age_ms)).await;
            let first = as_of(follower, at).await.unwrap().get(&row).await;
            tokio::time::sleep(Duration::from_secs(2)).await;
            let second = as_of(follower, at).await.unwrap().get(&row).await;
            [first.unwrap(), second.unwrap()]
        };
        let (_, read) = tokio::join!(write(&dbs[leader], "new"), reading);
        found.set(read);
    };
    assert_eq!(with_three_nodes(1, Bug::None, read), Vec::<String>::new());
    found.into_inner()
}

#[test]
fn a_follower_read_is_repeatable_during_an_earlier_commit() {
    let new = Some(Value::from_static(b"new"));
    // The follower waits to close an old timestamp, and offers its position with the read of a recent one.
    for age_ms in [120, 0] {
        assert_eq!(
            read_during_a_commit(None, age_ms),
            [new.clone(), new.clone()]
        );
        // The test detects a leader that closes the timestamp without waiting for the commit.
        let [first, second] = read_during_a_commit(Some(Fault::ClosesEarly), age_ms);
        assert_eq!((first.as_deref(), &second), (Some(&b"old"[..]), &new));
    }
}

#[test]
fn garbage_collection_keeps_versions_for_open_transactions_on_all_nodes() {
    without_faults(1, |cluster| async move {
        let dbs = [0, 1, 2].map(|node| cluster.db(node).unwrap());
        let (row, other) = keys_in_two_ranges();
        write(&dbs[0], "old").await;
        let mut old = Vec::new();
        for db in &dbs {
            let options = TxnOptions {
                isolation: IsolationLevel::RepeatableRead,
                ..TxnOptions::default()
            };
            old.push(db.begin(options).await.unwrap());
        }
        write(&dbs[0], "new").await;
        write(&dbs[0], "newer").await;
        tokio::time::sleep(Duration::from_secs(20)).await;
        for txn in old {
            let found = txn.get(&row).await.unwrap();
            assert_eq!(found.as_deref(), Some(&b"old"[..]));
            // Even without read validation, the commit fails with a definite write conflict.
            txn.put(row.clone(), "late".into()).unwrap();
            txn.put(other.clone(), "late".into()).unwrap();
            let late = txn.commit().await;
            assert!(matches!(late, Err(Error::Conflict { .. })), "{late:?}");
        }
    });
}

#[test]
fn a_leader_without_transactions_or_the_oracle_advances_its_safe_point() {
    without_faults(1, |cluster| async move {
        let dbs = [0, 1, 2].map(|node| cluster.db(node).unwrap());
        let then = dbs[0].now().await.unwrap();
        tokio::time::sleep(Duration::from_secs(5)).await;
        let nodes = dbs.iter().map(Db::node);
        let mut checked = 0;
        for node in nodes.filter(|node| node.router.timestamps.try_now().is_none()) {
            for replica in node
                .router
                .replicas()
                .iter()
                .filter(|replica| replica.is_presumed_leader())
            {
                node.store.collect(replica, Timestamp::MAX).await.unwrap();
                tokio::time::sleep(Duration::from_millis(100)).await;
                assert!(replica.state().safe_point() > then);
                checked += 1;
            }
        }
        assert!(checked > 0);
    });
}
