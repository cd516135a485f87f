//! Tests that the other nodes take over from one whose disk hangs, and only from such a node.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use pontoon_raft::log_store::SimDisk;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::TroubleKind;
use crate::concurrency::{LockStrength, LockWait};
use crate::db::Db;
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{Key, table_prefix};
use crate::range::SYSTEM_RANGE;
use crate::shell::{DiskSample, DiskSensor, PendingIo};
use crate::sim::check::check;
use crate::sim::clients::{Client, History};
use crate::sim::cluster::{Bug, Cluster};
use crate::sim::locks::{begin, with_three_nodes, without_faults};
use crate::sim::run::check_replicas_agree;
use crate::txn::{SessionLock, TxnOptions};

/// The time in which the other nodes serve again.
const RESUMES_WITHIN: Duration = Duration::from_secs(10);
const LOCK_NAME: &[u8] = b"held by the hanging node";

impl DiskSensor for SimDisk {
    fn sample(&self) -> DiskSample {
        let probe = self.hangs().then(|| PendingIo {
            what: "a probe".to_owned(),
            progress: (0, 0),
        });
        DiskSample {
            pending: probe.into_iter().collect(),
            ..DiskSample::default()
        }
    }
}

fn nodes(cluster: &Cluster) -> Vec<Db> {
    (0..cluster.nodes()).filter_map(|n| cluster.db(n)).collect()
}

fn led_ranges(db: &Db) -> BTreeSet<u64> {
    let leads = db.node().store.report().leads.into_iter();
    leads.map(|range| range.descriptor.range).collect()
}

fn coordinator(cluster: &Cluster) -> usize {
    let leads = |db: &Db| led_ranges(db).contains(&SYSTEM_RANGE);
    nodes(cluster).iter().position(leads).unwrap()
}

fn elections(cluster: &Cluster) -> u64 {
    let won = |db: &Db| db.node().store.host().counts().elections;
    nodes(cluster).iter().map(won).sum()
}

/// Keys in the first, second and last user range, outside the tables that the simulated clients scan.
fn keys_in_three_ranges(suffix: u8) -> Vec<Key> {
    let key = |table, index| Key::from([&table_prefix(table, index)[..], &[suffix]].concat());
    vec![key(1, 0), key(1, 2), key(9, 1)]
}

async fn write(db: &Db, rows: &[Key]) -> Result<(), Error> {
    let txn = db.begin(TxnOptions::default()).await?;
    txn.lock(rows, LockStrength::Update, LockWait::Wait(None))
        .await?;
    for row in rows {
        txn.get(row).await?;
        txn.put(row.clone(), Bytes::new())?;
    }
    txn.commit().await.map(drop)
}

async fn take_session_lock(db: &Db) -> Result<SessionLock, Error> {
    let lock = SessionLock::new(&db.node().txn_context, LOCK_NAME, 0).await?;
    assert!(lock.take(true, LockWait::Wait(None)).await?);
    Ok(lock)
}

async fn until_ok<T>(attempt: impl AsyncFn() -> Result<T, Error>) -> T {
    loop {
        match attempt().await {
            Ok(done) => return done,
            Err(_) => sleep(Duration::from_millis(20)).await,
        }
    }
}

/// Hangs the disk of a node that holds locks and is about to commit, and lets it work again.
async fn hang_and_thaw(cluster: &Cluster, seed: u64) -> Result<(), String> {
    let node = (coordinator(cluster) + (seed % 2) as usize) % cluster.nodes();
    let mut others = nodes(cluster);
    let hanging = others.remove(node);
    let (locked, written) = (keys_in_three_ranges(1), keys_in_three_ranges(2));
    let holder = begin(&hanging, 1).await;
    let wait = LockWait::Wait(None);
    holder
        .lock(&locked, LockStrength::Update, wait)
        .await
        .unwrap();
    let session_lock = take_session_lock(&hanging).await.unwrap();
    let (history, until) = (History::default(), Instant::now() + RESUMES_WITHIN);
    // Without clients the ranges are quiescent.
    let clients = (0..seed / 2 % 2 * 3).map(|n| Client::new(cluster, &history, seed * 7 + n));
    let clients: Vec<_> = clients.map(|c| tokio::spawn(c.work(until))).collect();
    sleep(Duration::from_millis(cluster.draw(500..1_500))).await;

    cluster.set_hanging(node, true);
    let (db, rows) = (hanging.clone(), written.clone());
    let committing = tokio::spawn(async move { write(&db, &rows).await });
    let resumed = async {
        sleep(Duration::from_secs(1)).await;
        for db in &others {
            until_ok(async || write(db, &locked).await).await;
            until_ok(async || write(db, &written).await).await;
        }
        until_ok(async || take_session_lock(&others[0]).await).await
    };
    let resumed = timeout(RESUMES_WITHIN, resumed).await;
    let next_holder = resumed.map_err(|_| "the other nodes do not resume")?;
    assert!(next_holder.is_held() && !session_lock.is_held());
    for db in nodes(cluster) {
        let notice = &db.node().router.troubles.all()[&hanging.node().id()];
        assert_eq!(notice.troubles[0].kind, TroubleKind::DiskHangs);
    }
    let refused = write(&hanging, &locked).await.unwrap_err().to_string();
    assert!(refused.contains("hangs"), "{refused}");

    cluster.set_hanging(node, false);
    // A request would make a replica that is still withdrawn campaign, and it can win a quiescent range.
    sleep(Duration::from_secs(2)).await;
    let served = until_ok(async || write(&hanging, &written).await);
    let served = timeout(RESUMES_WITHIN, served).await;
    served.map_err(|_| "the node does not serve again")?;
    assert!(next_holder.is_held() && !session_lock.is_held());
    committing.await.unwrap().ok();
    futures::future::join_all(clients).await;
    sleep(Duration::from_secs(20)).await;
    assert_eq!(led_ranges(&hanging), BTreeSet::new(), "it leads too soon");
    for db in nodes(cluster) {
        assert_eq!(db.node().router.troubles.all(), [].into());
    }
    sleep(Duration::from_secs(20)).await;
    assert_ne!(led_ranges(&hanging), BTreeSet::new());
    check(&history.records())?;
    check_replicas_agree(cluster).await
}

fn failures(seed: u64, bug: Bug) -> Vec<String> {
    with_three_nodes(seed, bug, |cluster| async move {
        if let Err(failure) = hang_and_thaw(&cluster, seed).await {
            cluster.fail(failure);
        }
    })
}

#[test]
fn the_other_nodes_take_over_while_a_disk_hangs() {
    for seed in 0..super::number("PONTOON_SIM_SEEDS").map_or(4, |seeds| seeds / 4) {
        assert_eq!(failures(seed, Bug::None), [""; 0], "seed {seed}");
    }
}

#[test]
fn leaderships_and_locks_that_stay_on_a_hanging_disk_are_found() {
    for fault in [Fault::LeadsOnHangingDisk, Fault::KeepsLocksOfHangingNode] {
        let found = failures(0, Bug::Protocol(fault));
        assert_eq!(found, ["the other nodes do not resume"], "{fault:?}");
    }
}

#[test]
fn a_slow_disk_and_a_hang_of_all_disks_cost_no_leadership() {
    without_faults(1, |cluster| async move {
        let (node, before) = (coordinator(&cluster), elections(&cluster));
        let db = cluster.db(node).unwrap();
        let rows = keys_in_three_ranges(1);
        let stalls = [
            (vec![node], 2_800),
            (vec![node], 2_800),
            (vec![0, 1, 2], 6_500),
        ];
        for (nodes, ms) in stalls {
            nodes.iter().for_each(|n| cluster.set_hanging(*n, true));
            let thaw = async {
                sleep(Duration::from_millis(ms)).await;
                assert!(!db.node().router.troubles.is_withdrawn());
                nodes.iter().for_each(|n| cluster.set_hanging(*n, false));
            };
            futures::join!(until_ok(async || write(&db, &rows).await), thaw);
            sleep(Duration::from_millis(300)).await;
        }
        assert_eq!(elections(&cluster), before);
    });
}

#[test]
fn a_leader_without_a_majority_of_others_keeps_its_lead() {
    without_faults(2, |cluster| async move {
        let node = coordinator(&cluster);
        let db = cluster.db(node).unwrap();
        cluster.crash((node + 1) % 3).await;
        // The leaders are balanced again by then.
        sleep(Duration::from_secs(20)).await;
        let led = led_ranges(&db);
        cluster.set_hanging(node, true);
        sleep(Duration::from_secs(15)).await;
        assert_eq!(led_ranges(&db), led);
        for other in nodes(&cluster) {
            let notice = &other.node().router.troubles.all()[&db.node().id()];
            assert!(notice.disables_disk() && !notice.is_withdrawn);
        }
        cluster.set_hanging(node, false);
    });
}
