//! Tests of damage in a simulated cluster: stores that are lost and rebuilt while clients work under other faults,
//! and rows that change on one replica without a trace.

use std::time::Duration;

use bytes::Bytes;

use crate::cluster::{Call, CallAnswer, Comparison};
use crate::db::Db;
use crate::fault::Fault;
use crate::keys::Key;
use crate::range::Refusal;
use crate::sim::cluster::{Bug, Cluster, Shape, Stress};
use crate::sim::locks::keys_in_two_ranges;
use crate::sim::run::{check_replicas_agree, simulate, start_cluster};
use crate::sim::{assert_found, run_seeds, seeds_of_shard};
use crate::storage::{Space, WriteBatch};
use crate::txn::TxnOptions;

const THREE_DAMAGED: Shape = Shape {
    nodes: 3,
    split: true,
    stress: Stress::Damage,
};

/// Compares the pieces of a range at its leader, up to the first that differs.
async fn compare(leader: &Db, range: u64) -> Result<Comparison, Refusal> {
    let replica = leader.node().router.ranges.of(range);
    let generation = replica
        .ok_or(Refusal::NotServed)?
        .state()
        .descriptor()
        .generation;
    let mut from = Bytes::new();
    loop {
        let call = Call::Compare {
            range,
            generation,
            from,
        };
        let CallAnswer::Compared(comparison) = leader.node().answer(call).await? else {
            panic!("an unexpected answer");
        };
        match &comparison.next {
            Some(next) if comparison.different.is_empty() => from = next.clone(),
            _ => return Ok(comparison),
        }
    }
}

/// Compares the ranges of each leader in the background. A difference fails the run.
pub(super) fn compare_sound_replicas(cluster: &Cluster) {
    for db in (0..cluster.nodes()).filter_map(|node| cluster.db(node)) {
        let cluster = cluster.clone();
        tokio::spawn(tokio::time::timeout(Duration::from_secs(3), async move {
            for report in db.node().store.report().leads {
                let range = report.descriptor.range;
                if let Ok(comparison) = compare(&db, range).await
                    && !comparison.different.is_empty()
                {
                    cluster.fail(format!(
                        "sound replicas of range {range} differ: {comparison:?}"
                    ));
                }
            }
        }));
    }
}

#[test]
fn seeds_without_failure_while_stores_are_lost() {
    run_seeds(THREE_DAMAGED, seeds_of_shard(3));
}

#[test]
fn reopened_replicas_of_an_emptied_store_are_found() {
    assert_found(THREE_DAMAGED, Bug::Protocol(Fault::ReopensLostReplicas), 0);
}

/// The stored value of a key on a node, without its header.
fn stored(cluster: &Cluster, node: usize, key: &Key) -> Option<Bytes> {
    let db = cluster.db(node)?;
    let stored = db.node().engine.get(Space::Newest, key).unwrap()?;
    Some(stored.slice(crate::mvcc::HEADER_LEN..))
}

/// Commits a row, and then changes its last byte on the nodes that `victims` picks, given the leader of its range.
async fn with_changed_row(
    bug: Bug,
    victims: impl Fn(usize) -> Vec<usize>,
) -> Result<(Cluster, Key, usize), String> {
    let (cluster, _) = start_cluster(THREE_DAMAGED, 1, bug).await?;
    // Leaders are balanced by then.
    tokio::time::sleep(Duration::from_secs(10)).await;
    let (key, db) = (keys_in_two_ranges().0, cluster.db(0).unwrap());
    let txn = db.begin(TxnOptions::default()).await.unwrap();
    txn.put(key.clone(), "right".into()).unwrap();
    txn.commit().await.unwrap();
    check_replicas_agree(&cluster).await?;
    let leads = |node: &usize| {
        let report = cluster.db(*node).unwrap().node().store.report();
        report
            .leads
            .iter()
            .any(|range| range.descriptor.span.contains(&key))
    };
    let leader = (0..3).find(leads).unwrap();
    for victim in victims(leader) {
        let (db, mut batch) = (cluster.db(victim).unwrap(), WriteBatch::default());
        let mut changed = db
            .node()
            .engine
            .get(Space::Newest, &key)
            .unwrap()
            .unwrap()
            .to_vec();
        *changed.last_mut().unwrap() = b'0' + victim as u8;
        batch.put(Space::Newest, key.clone(), changed);
        db.node().engine.write(batch).unwrap();
    }
    Ok((cluster, key, leader))
}

/// Lets the comparisons in the background find the changed row; it must then be right on all nodes.
fn heals(bug: Bug, victim: impl Fn(usize) -> usize) -> Result<(), String> {
    simulate(async {
        let (cluster, key, _) = with_changed_row(bug, |leader| vec![victim(leader)]).await?;
        tokio::time::sleep(Duration::from_secs(40)).await;
        check_replicas_agree(&cluster).await?;
        let values = Vec::from_iter((0..3).map(|node| stored(&cluster, node, &key)));
        match values
            .iter()
            .all(|value| value.as_deref() == Some(b"right"))
        {
            true => cluster.failures().pop().map_or(Ok(()), Err),
            false => Err(format!("the row is {values:?}")),
        }
    })
}

#[test]
fn a_follower_or_a_leader_with_a_changed_row_is_rebuilt() {
    assert_eq!(heals(Bug::None, |leader| (leader + 1) % 3), Ok(()));
    assert_eq!(heals(Bug::None, |leader| leader), Ok(()));
}

#[test]
fn a_leader_that_trusts_its_own_rows_is_found() {
    let found = heals(Bug::Protocol(Fault::TrustsLeadersRows), |leader| leader);
    assert!(found.is_err_and(|found| found.contains("the row is") || found.contains("differ")));
}

#[test]
fn no_replica_is_removed_without_a_majority() {
    let outcome = simulate(async {
        let (cluster, key, leader) =
            with_changed_row(Bug::None, |leader| vec![leader, (leader + 1) % 3]).await?;
        let db = cluster.db(leader).unwrap();
        let mut led = db.node().store.report().leads.into_iter();
        let range = led
            .find(|range| range.descriptor.span.contains(&key))
            .unwrap();
        let comparison = compare(&db, range.descriptor.range).await.unwrap();
        assert_eq!(
            (comparison.different.len(), comparison.is_decided),
            (2, false)
        );
        tokio::time::sleep(Duration::from_secs(20)).await;
        let mut values = Vec::from_iter((0..3).map(|node| stored(&cluster, node, &key).unwrap()));
        values.sort();
        values.dedup();
        Ok(values.len())
    });
    assert_eq!(outcome, Ok(3));
}

#[test]
fn a_store_is_not_emptied_while_another_node_is_down_or_emptied() {
    let outcome = simulate(async {
        let (cluster, _) = start_cluster(THREE_DAMAGED, 2, Bug::None).await?;
        tokio::time::sleep(Duration::from_secs(5)).await;
        cluster.crash(1).await;
        let while_down = cluster.lose_store(0).await;
        cluster.start(1, false).await;
        check_replicas_agree(&cluster).await?;
        let lost = [
            while_down,
            cluster.lose_store(0).await,
            cluster.lose_store(1).await,
        ];
        check_replicas_agree(&cluster).await?;
        cluster.failures().pop().map_or(Ok(lost), Err)
    });
    assert_eq!(outcome, Ok([false, true, false]));
}
