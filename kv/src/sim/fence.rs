//! Tests that session locks fence commits: while a client holds the lock, no other client's write appears.
//!
//! The clients write blindly and retry conflicts, so only the lock orders them. They also give commits up, as
//! `statement_timeout` does, and then release the lock while the request may still be on its way.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::concurrency::LockWait;
use crate::db::Db;
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{Key, Value, after};
use crate::sim::cluster::{Bug, Cluster};
use crate::sim::locks::{keys_in_two_ranges, with_three_nodes};
use crate::txn::{SessionLock, TxnOptions};

const LOCK_NAME: &[u8] = b"guards the rows";
/// How long the clients work under faults, in simulated time.
const CHURN: Duration = Duration::from_secs(40);
/// More keys than a transaction of the simulator commits in one piece.
const LARGE_KEYS: usize = 24;

/// A row that every write includes, and that no other test data uses.
fn guarded_row() -> Key {
    after(&keys_in_two_ranges().0)
}

/// The keys of a transaction in one range, in two, or in pieces.
fn written_keys(cluster: &Cluster) -> Vec<Key> {
    let others =
        std::iter::successors(Some(after(&keys_in_two_ranges().1)), |key| Some(after(key)));
    let count = [0, 0, 1, LARGE_KEYS][cluster.draw(0..4) as usize];
    [guarded_row()]
        .into_iter()
        .chain(others.take(count))
        .collect()
}

async fn read(db: &Db) -> Result<Option<Value>, Error> {
    let txn = db.begin(TxnOptions::default()).await?;
    txn.get(&guarded_row()).await
}

/// Writes until it succeeds or fails for good.
async fn write(db: &Db, keys: &[Key], lock: &Arc<SessionLock>) -> Result<(), Error> {
    loop {
        let txn = db.begin(TxnOptions::default()).await?;
        for key in keys {
            txn.put(key.clone(), txn.start_timestamp().to_string().into())?;
        }
        match txn.commit_under(std::slice::from_ref(lock)).await {
            Err(error) if error.is_retryable() => {}
            committed => return committed.map(drop),
        }
    }
}

/// Takes the lock, checks that the row stays the same, and writes it if the lock is exclusive.
async fn use_lock(cluster: &Cluster, node: usize, db: &Db) -> Option<()> {
    let lock = SessionLock::new(&db.node().txn_context, LOCK_NAME, 0).await;
    let (lock, exclusive) = (Arc::new(lock.ok()?), cluster.draw(0..5) > 0);
    let taken = lock.take(exclusive, LockWait::Wait(Some(3_000))).await;
    taken.ok()?.then_some(())?;
    let first = read(db).await.ok()?;
    sleep(Duration::from_millis(cluster.draw(0..700))).await;
    let second = read(db).await.ok()?;
    // An acknowledged commit proves that the lock was held until then.
    let proof = db.begin(TxnOptions::default()).await.ok()?;
    if first != second {
        proof.put(after(&guarded_row()), Value::new()).ok()?;
        if proof
            .commit_under(std::slice::from_ref(&lock))
            .await
            .is_ok()
        {
            cluster.fail(format!("{first:?} became {second:?} under the lock"));
        }
    }
    let keys = written_keys(cluster);
    // At some step of the commit the node's requests begin to lag, and the client gives up.
    let give_up = async {
        sleep(Duration::from_millis(cluster.draw(0..250))).await;
        cluster.set_lag(node, Some(Duration::from_millis(cluster.draw(200..1_200))));
        sleep(Duration::from_millis(60)).await;
    };
    let written = tokio::select! {
        biased;
        written = write(db, &keys, &lock), if exclusive => written.ok(),
        () = give_up => None,
    };
    cluster.set_lag(node, None);
    lock.unlock().await;
    written
}

async fn work(cluster: Cluster, node: usize, commits: Arc<AtomicUsize>) {
    loop {
        if let Some(db) = cluster.db(node) {
            // A call on a crashed node may never return.
            let used = timeout(Duration::from_secs(20), use_lock(&cluster, node, &db)).await;
            commits.fetch_add(usize::from(used == Ok(Some(()))), Ordering::Relaxed);
        }
        sleep(Duration::from_millis(cluster.draw(1..100))).await;
    }
}

async fn inject_faults(cluster: &Cluster) {
    loop {
        let node = cluster.draw(0..cluster.nodes() as u64) as usize;
        let pause = |upto| sleep(Duration::from_millis(cluster.draw(100..upto)));
        match cluster.draw(0..6) {
            0 => {
                cluster.crash(node).await;
                pause(2_000).await;
                cluster.start(node, false).await;
            }
            1 => {
                cluster.isolate(node);
                pause(13_000).await;
                cluster.heal();
            }
            _ => cluster.transfer_leadership_and_back(),
        }
        pause(6_000).await;
    }
}

/// Runs one seed; returns the failures and the number of acknowledged commits.
fn churn(seed: u64, bug: Bug) -> (Vec<String>, usize) {
    let commits = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&commits);
    let failures = with_three_nodes(seed, bug, |cluster| async move {
        let workers = (0..3).map(|node| work(cluster.clone(), node, Arc::clone(&counted)));
        let workers: Vec<_> = workers.map(tokio::spawn).collect();
        let _ = timeout(CHURN, inject_faults(&cluster)).await;
        workers.iter().for_each(|worker| worker.abort());
    });
    (failures, commits.load(Ordering::Relaxed))
}

fn assert_fenced(bug: Bug) {
    let mut commits = 0;
    for seed in super::clocks::seeds() {
        let (failures, acknowledged) = churn(seed, bug);
        assert_eq!(failures, Vec::<String>::new(), "seed {seed}");
        commits += acknowledged;
    }
    assert!(commits > 0, "{commits}");
}

#[test]
fn no_write_commits_after_its_lock_has_passed() {
    assert_fenced(Bug::None);
}

/// As if the holder's clock had stopped.
#[test]
fn the_fence_holds_when_a_lock_passes_before_its_lease_ends() {
    assert_fenced(Bug::Protocol(Fault::EarlyLockTakeover));
}

#[test]
fn locks_that_are_checked_only_before_a_commit_is_sent_are_found() {
    let bug = Bug::Protocol(Fault::UnfencedCommit);
    let found = (0..50).find(|seed| !churn(*seed, bug).0.is_empty());
    println!("seed {found:?}");
    assert!(found.is_some());
}
