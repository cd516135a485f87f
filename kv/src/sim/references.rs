//! Foreign keys: clients of all nodes add child rows and remove parent rows, at all isolation levels, while
//! leaders change and nodes fail. No snapshot may hold a child without its parent.
//!
//! Parents, children and the markers of removals lie in three ranges. The seed decides how a removal detects
//! concurrent new children: by validating the span of the parent's children, or by markers that their inserts
//! write. Half of the removals take no lock on the parent, as if a leader change had lost the lock.
//!
//! A *marker* is a tombstone that a transaction writes only so that the validation of others sees it.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep, timeout};

use crate::concurrency::{LockStrength, LockWait};
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{Key, Span, table_prefix};
use crate::sim::cluster::{Bug, Cluster};
use crate::sim::run::{faults, heal, simulate, start_cluster};
use crate::sim::{THREE_LEADER_ROUND_TRIPS, seeds_of_shard};
use crate::txn::{
    ForeignKeyMarkerPrefixes, IsolationLevel, ParentLookup, ParentSnapshot, ScanOptions, Txn,
    TxnOptions,
};

const PARENT_TABLE: u32 = 2;
const CHILD_TABLE: u32 = 6;
const PARENTS: u8 = 4;
const CLIENTS: u64 = 6;
const WORK_TIME: Duration = Duration::from_secs(6);
/// Timeout for a client operation.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of attempts at the final check of the healed cluster.
const FINAL_CHECKS_MAX: usize = 100;
const WAIT: LockWait = LockWait::Wait(Some(300));
const LEVELS: [IsolationLevel; 3] = [
    IsolationLevel::Serializable,
    IsolationLevel::RepeatableRead,
    IsolationLevel::ReadCommitted,
];

fn key(table: u32, rest: &[u8]) -> Key {
    [&table_prefix(table, 2)[..], rest].concat().into()
}

fn children_span(parent: u8) -> Span {
    Span::prefix(&key(CHILD_TABLE, &[parent]))
}

async fn children(txn: &Txn, parent: u8) -> Result<Vec<Key>, Error> {
    let reader = txn.unvalidated();
    let mut scan = reader.scan(children_span(parent), ScanOptions::default());
    let mut keys = Vec::new();
    while let Some(batch) = scan.next_batch().await? {
        keys.extend(batch.iter().map(|(key, _)| Key::copy_from_slice(key)));
    }
    Ok(keys)
}

/// Acknowledged operations.
#[derive(Default, Debug)]
struct Counts {
    children: usize,
    removals: usize,
}

/// A client of this workload.
struct Referrer {
    cluster: Cluster,
    relationship: ForeignKeyMarkerPrefixes,
    rng: SmallRng,
    counts: Counts,
}

impl Referrer {
    fn new(cluster: &Cluster, seed: u64, client: u64) -> Self {
        let has_markers = SmallRng::seed_from_u64(seed).random_bool(0.5);
        Self {
            cluster: cluster.clone(),
            relationship: ForeignKeyMarkerPrefixes {
                row_prefix: None,
                removals: table_prefix(PARENT_TABLE, 0).into(),
                additions: has_markers.then(|| table_prefix(CHILD_TABLE, 0).into()),
            },
            rng: SmallRng::seed_from_u64(seed * CLIENTS + client),
            counts: Counts::default(),
        }
    }

    async fn begin(&mut self) -> Result<Txn, Error> {
        let node = self.rng.random_range(0..self.cluster.nodes());
        let options = TxnOptions {
            isolation: LEVELS[self.rng.random_range(0..LEVELS.len())],
            ..TxnOptions::default()
        };
        let db = self.cluster.db(node).ok_or(Error::Cancelled)?;
        db.begin(options).await
    }

    async fn work(mut self, until: Instant) -> Counts {
        while Instant::now() < until {
            // Conflicts and unknown outcomes are expected; only the contents of snapshots are checked.
            let _ = timeout(TIMEOUT, self.operation()).await;
            sleep(Duration::from_millis(self.rng.random_range(1..30))).await;
        }
        self.counts
    }

    /// Whether the parent exists. An orphan fails the run. This check precedes every insert of a parent,
    /// since the insert would hide the orphan.
    async fn audit(&self, txn: &Txn, parent: u8) -> Result<bool, Error> {
        let row = key(PARENT_TABLE, &[parent]);
        let exists = txn.unvalidated().get(&row).await?.is_some();
        if !exists && !children(txn, parent).await?.is_empty() {
            let at = txn.read_timestamp();
            self.cluster.fail(format!("an orphan of {parent} at {at}"));
        }
        Ok(exists)
    }

    async fn operation(&mut self) -> Result<(), Error> {
        let txn = self.begin().await?;
        let parent = self.rng.random_range(0..PARENTS);
        let exists = self.audit(&txn, parent).await?;
        if exists && self.rng.random_bool(0.5) {
            return self.remove_parent(&txn, parent).await;
        }
        let row = key(PARENT_TABLE, &[parent]);
        if !exists || self.rng.random_bool(0.1) {
            txn.put(row.clone(), "parent".into())?;
        }
        let child = [&[parent][..], &txn.start_timestamp().0.to_be_bytes()].concat();
        txn.put(key(CHILD_TABLE, &child), "child".into())?;
        let parents = [row];
        let snapshot = match parent % 2 {
            0 => ParentSnapshot::Own,
            _ => ParentSnapshot::Latest,
        };
        loop {
            match txn
                .reference_parents(&self.relationship, &parents, snapshot, WAIT)
                .await?
            {
                ParentLookup::Outdated => txn.advance().await?,
                ParentLookup::Missing(missing) if missing.is_empty() => break,
                ParentLookup::Missing(_) => return Ok(()),
            }
        }
        self.commit(&txn).await?;
        self.counts.children += 1;
        Ok(())
    }

    /// Deletes a parent with its children.
    async fn remove_parent(&mut self, txn: &Txn, parent: u8) -> Result<(), Error> {
        let row = key(PARENT_TABLE, &[parent]);
        let (parents, spans) = ([row.clone()], [children_span(parent)]);
        if self.rng.random_bool(0.5) {
            txn.lock(&parents, LockStrength::Update, WAIT).await?;
        }
        txn.delete(row)?;
        let guard = txn
            .remove_parents(&self.relationship, &parents, &spans)
            .await?;
        for child in children(txn, parent).await? {
            txn.delete(child)?;
        }
        guard.validate_at_commit();
        self.commit(txn).await?;
        self.counts.removals += 1;
        Ok(())
    }

    async fn commit(&mut self, txn: &Txn) -> Result<(), Error> {
        sleep(Duration::from_millis(self.rng.random_range(0..150))).await;
        txn.commit().await.map(drop)
    }

    async fn final_check(&mut self) -> Result<(), String> {
        for _ in 0..FINAL_CHECKS_MAX {
            let check = async {
                let txn = self.begin().await?;
                for parent in 0..PARENTS {
                    self.audit(&txn, parent).await?;
                }
                Ok::<_, Error>(())
            };
            if check.await.is_ok() {
                return Ok(());
            }
            sleep(Duration::from_millis(300)).await;
        }
        Err("the healed cluster does not answer".into())
    }
}

async fn run(seed: u64, bug: Bug, total: &mut Counts) -> Result<(), String> {
    let (cluster, _) = start_cluster(THREE_LEADER_ROUND_TRIPS, seed, bug).await?;
    let until = Instant::now() + WORK_TIME;
    let clients: Vec<_> = (0..CLIENTS)
        .map(|client| tokio::spawn(Referrer::new(&cluster, seed, client).work(until)))
        .collect();
    faults(&cluster, seed, until).await;
    for client in clients {
        let counts = client.await.map_err(|error| error.to_string())?;
        total.children += counts.children;
        total.removals += counts.removals;
    }
    heal(&cluster).await;
    Referrer::new(&cluster, seed, 0).final_check().await?;
    let failure = cluster.failures().into_iter().next();
    for node in 0..cluster.nodes() {
        cluster.crash(node).await;
    }
    failure.map_or(Ok(()), Err)
}

#[test]
fn foreign_keys_leave_no_orphan_rows() {
    let (mut runs, mut total) = (0, Counts::default());
    for seed in seeds_of_shard(3) {
        assert_eq!(
            simulate(run(seed, Bug::None, &mut total)),
            Ok(()),
            "seed {seed}"
        );
        runs += 1;
    }
    println!("{runs} seeds, {total:?}");
    let least = total.children.min(total.removals);
    assert!(runs < 50 || least >= runs / 2, "too few commits: {total:?}");
}

#[test]
fn skipped_foreign_key_validation_is_found() {
    for (fault, known) in [(Fault::IgnoresRemovals, 138), (Fault::IgnoresChildren, 49)] {
        let failure =
            |seed| simulate(run(seed, Bug::Protocol(fault), &mut Counts::default())).err();
        let found = super::search_from(known).find_map(|seed| Some((seed, failure(seed)?)));
        println!("{fault:?}: {found:?}");
        assert!(found.is_some_and(|(_, what)| what.starts_with("an orphan")));
    }
}
