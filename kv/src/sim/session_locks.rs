//! Tests of session locks (the locks behind `pg_advisory_lock`, each named by a byte string) in a simulated
//! cluster with crashes and partitions.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::concurrency::LockWait;
use crate::db::Db;
use crate::fault::Fault;
use crate::sim::cluster::{Bug, Cluster};
use crate::sim::locks::with_three_nodes;
use crate::txn::SessionLock;

const LOCK_NAME: &[u8] = b"the only one";
/// How long the clients work under faults, in simulated time.
const CHURN: Duration = Duration::from_secs(90);
/// Longer than a node's liveness lease, after which others may take over its locks.
const RECOVERY_TIME: Duration = Duration::from_secs(30);

/// The clients that consider themselves holders of the lock.
#[derive(Default)]
struct Holders {
    /// Each holder's node and its handle of the lock.
    all: Mutex<Vec<(usize, Arc<SessionLock>)>>,
    /// The number of acquisitions so far.
    taken: AtomicUsize,
}

impl Holders {
    /// Records a new holder, and fails the run if another client still holds the lock.
    fn add(&self, cluster: &Cluster, node: usize, lock: &Arc<SessionLock>) {
        let mut all = self.all.lock();
        let others = all.iter().filter(|(_, other)| other.is_held());
        let others: Vec<usize> = others.map(|(other, _)| *other).collect();
        if lock.is_held() && !others.is_empty() {
            cluster.fail(format!(
                "node {node} holds the lock at the same time as {others:?}"
            ));
        }
        all.push((node, Arc::clone(lock)));
        self.taken.fetch_add(1, Ordering::Relaxed);
    }

    fn remove(&self, lock: &Arc<SessionLock>) {
        self.all
            .lock()
            .retain(|(_, other)| !Arc::ptr_eq(other, lock));
    }

    /// Removes the holders on a crashed node, whose clients know that they lost the lock.
    fn forget(&self, node: usize) {
        self.all.lock().retain(|(other, _)| *other != node);
    }
}

/// Acquires the lock, holds it for a random time, and releases it.
async fn use_lock(cluster: &Cluster, holders: &Holders, node: usize, db: &Db) -> Option<()> {
    let lock = SessionLock::new(&db.node().txn_context, LOCK_NAME, 0)
        .await
        .ok()?;
    let wait = LockWait::Wait(Some(3_000));
    if !lock.take(true, wait).await.ok()? {
        return None;
    }
    let lock = Arc::new(lock);
    let same = |now: Db| Arc::ptr_eq(now.node(), db.node());
    if !cluster.db(node).is_some_and(same) {
        return None;
    }
    holders.add(cluster, node, &lock);
    let long = cluster.draw(0..5) == 0;
    let ms = cluster.draw(0..if long { 15_000 } else { 500 });
    sleep(Duration::from_millis(ms)).await;
    holders.remove(&lock);
    lock.unlock().await;
    Some(())
}

async fn work(cluster: Cluster, holders: Arc<Holders>, node: usize) {
    loop {
        if let Some(db) = cluster.db(node) {
            // A call on a crashed node may never return.
            let used = use_lock(&cluster, &holders, node, &db);
            let _ = timeout(Duration::from_secs(25), used).await;
        }
        sleep(Duration::from_millis(cluster.draw(1..200))).await;
    }
}

async fn inject_fault(cluster: &Cluster, holders: &Holders) {
    let node = cluster.draw(0..cluster.nodes() as u64) as usize;
    let pause = |cluster: &Cluster, upto| sleep(Duration::from_millis(cluster.draw(100..upto)));
    match cluster.draw(0..4) {
        0 => {
            holders.forget(node);
            cluster.crash(node).await;
            pause(cluster, 14_000).await;
            cluster.start(node, false).await;
        }
        1 | 2 => {
            cluster.isolate(node);
            pause(cluster, 16_000).await;
            cluster.heal();
        }
        _ => cluster.transfer_leadership_and_back(),
    }
    pause(cluster, 3_000).await;
}

/// Runs one seed; returns the failures and the number of acquisitions.
fn churn(seed: u64, bug: Bug) -> (Vec<String>, usize) {
    let holders = Arc::new(Holders::default());
    let shared_holders = Arc::clone(&holders);
    let failures = with_three_nodes(seed, bug, |cluster| async move {
        let workers = (0..6).map(|n| work(cluster.clone(), Arc::clone(&shared_holders), n % 3));
        let workers: Vec<_> = workers.map(tokio::spawn).collect();
        let faults = async {
            loop {
                inject_fault(&cluster, &shared_holders).await;
            }
        };
        let _ = timeout(CHURN, faults).await;
        cluster.heal();
        for node in 0..cluster.nodes() {
            cluster.start(node, false).await;
        }
        sleep(RECOVERY_TIME).await;
        let before = shared_holders.taken.load(Ordering::Relaxed);
        sleep(RECOVERY_TIME).await;
        if shared_holders.taken.load(Ordering::Relaxed) == before {
            cluster.fail("no session gets the lock in a healthy cluster".into());
        }
        for worker in &workers {
            worker.abort();
        }
        shared_holders.all.lock().clear();
    });
    (failures, holders.taken.load(Ordering::Relaxed))
}

#[test]
fn a_session_lock_has_one_holder_under_faults() {
    let mut taken = 0;
    for seed in 0..20 {
        let (failures, times) = churn(seed, Bug::None);
        assert_eq!(failures, Vec::<String>::new(), "seed {seed}");
        taken += times;
    }
    assert!(taken > 20 * 30, "{taken}");
}

#[test]
fn early_lock_takeovers_are_found() {
    let found = (0..20).find(|seed| {
        !churn(*seed, Bug::Protocol(Fault::EarlyLockTakeover))
            .0
            .is_empty()
    });
    assert!(found.is_some());
}
