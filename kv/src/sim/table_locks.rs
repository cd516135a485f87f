//! Table locks: clients of all nodes insert rows into a table, while others lock it, copy its rows to new storage
//! and point its descriptor there. They use all isolation levels, while leaders change and nodes fail. In the end
//! the table must hold every acknowledged row.
//!
//! One writer in 16 takes no lock, as on a node that has missed the request to do so.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep, timeout};

use crate::concurrency::{LockMode, LockWait};
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{self, Key, Value};
use crate::sim::cluster::{Bug, Cluster};
use crate::sim::run::{faults, heal, simulate, start_cluster};
use crate::sim::{THREE_LEADER_ROUND_TRIPS, seeds_of_shard};
use crate::txn::IsolationLevel::{ReadCommitted, RepeatableRead, Serializable};
use crate::txn::{ObjectLocks, ScanOptions, Txn, TxnOptions};

/// The row that names the table's storage.
const DESCRIPTOR: Key = Key::from_static(&[keys::CATALOG, b't']);
/// The storage while there is no such row.
const FIRST_STORAGE: u32 = 10;
const CLIENTS: u64 = 5;
const WORK_TIME: Duration = Duration::from_secs(6);
/// Timeout for a client operation.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of attempts to read the healed cluster.
const FINAL_READS_MAX: usize = 100;

async fn storage(txn: &Txn) -> Result<u32, Error> {
    let stored = txn.unvalidated().get(&DESCRIPTOR).await?;
    txn.require_unchanged(&[DESCRIPTOR], txn.read_timestamp());
    Ok(stored.map_or(FIRST_STORAGE, |id| {
        u32::from_be_bytes(id[..].try_into().unwrap())
    }))
}

async fn rows(txn: &Txn, storage: u32) -> Result<Vec<Value>, Error> {
    let (mut scan, mut rows) = (
        txn.scan(keys::index_span(storage, 1), ScanOptions::default()),
        Vec::new(),
    );
    while let Some(batch) = scan.next_batch().await? {
        rows.extend(batch.iter().map(|(_, row)| Value::copy_from_slice(row)));
    }
    Ok(rows)
}

fn insert(txn: &Txn, storage: u32, row: Value) -> Result<(), Error> {
    txn.put(
        [&keys::table_prefix(storage, 1)[..], &row].concat().into(),
        row,
    )
}

/// A client of this workload.
struct TableUser {
    cluster: Cluster,
    rng: SmallRng,
    acknowledged: Vec<Value>,
}

impl TableUser {
    fn new(cluster: &Cluster, seed: u64) -> Self {
        Self {
            cluster: cluster.clone(),
            rng: SmallRng::seed_from_u64(seed),
            acknowledged: Vec::new(),
        }
    }

    async fn begin(&mut self, mode: Option<LockMode>) -> Result<(Txn, ObjectLocks), Error> {
        let db = self
            .cluster
            .db(self.rng.random_range(0..self.cluster.nodes()))
            .ok_or(Error::Cancelled)?;
        let isolation = [ReadCommitted, RepeatableRead, Serializable][self.rng.random_range(0..3)];
        let txn = db
            .begin(TxnOptions {
                isolation,
                ..TxnOptions::default()
            })
            .await?;
        let holder = db.begin(TxnOptions {
            locks_only: true,
            ..TxnOptions::default()
        });
        let locks = ObjectLocks::new(holder.await?);
        if let Some(mode) = mode {
            locks
                .lock(
                    &[keys::session_lock_key(b"t").into()],
                    mode,
                    LockWait::Wait(Some(500)),
                )
                .await?;
            txn.renew_snapshot().await?;
        }
        Ok((txn, locks))
    }

    async fn write(&mut self) -> Result<(), Error> {
        let mode = self
            .rng
            .random_ratio(15, 16)
            .then_some(LockMode::RowExclusive);
        let (txn, _locks) = self.begin(mode).await?;
        let row = Value::from(txn.start_timestamp().0.to_string());
        insert(&txn, storage(&txn).await?, row.clone())?;
        txn.commit().await?;
        self.acknowledged.push(row);
        Ok(())
    }

    async fn migrate(&mut self) -> Result<(), Error> {
        let (txn, _locks) = self.begin(Some(LockMode::AccessExclusive)).await?;
        let old = storage(&txn).await?;
        txn.validate_reads_of(old);
        for row in rows(&txn, old).await? {
            insert(&txn, old + 1, row)?;
        }
        sleep(Duration::from_millis(self.rng.random_range(0..100))).await;
        for key in [DESCRIPTOR, keys::CATALOG_VERSION.into()] {
            txn.put(key, (old + 1).to_be_bytes().to_vec().into())?;
        }
        txn.commit().await.map(drop)
    }

    async fn work(mut self, until: Instant) -> Vec<Value> {
        while Instant::now() < until {
            // Conflicts and unknown outcomes are expected.
            let _ = match self.rng.random_ratio(1, 6) {
                true => timeout(TIMEOUT, self.migrate()).await,
                false => timeout(TIMEOUT, self.write()).await,
            };
            sleep(Duration::from_millis(self.rng.random_range(1..100))).await;
        }
        self.acknowledged
    }

    /// The storage and the rows of the table.
    async fn final_state(&mut self) -> Result<(u32, Vec<Value>), String> {
        for _ in 0..FINAL_READS_MAX {
            if let Ok((txn, _)) = self.begin(None).await
                && let Ok(storage) = storage(&txn).await
                && let Ok(rows) = rows(&txn, storage).await
            {
                return Ok((storage, rows));
            }
            sleep(Duration::from_millis(300)).await;
        }
        Err("the healed cluster does not answer".into())
    }
}

/// Adds the committed migrations to `migrations`.
async fn run(seed: u64, bug: Bug, migrations: &mut u32) -> Result<(), String> {
    let (cluster, _) = start_cluster(THREE_LEADER_ROUND_TRIPS, seed, bug).await?;
    let until = Instant::now() + WORK_TIME;
    let start =
        |client| tokio::spawn(TableUser::new(&cluster, seed * CLIENTS + client).work(until));
    let (clients, mut acknowledged) = (Vec::from_iter((0..CLIENTS).map(start)), Vec::new());
    faults(&cluster, seed, until).await;
    for client in clients {
        acknowledged.extend(client.await.map_err(|error| error.to_string())?);
    }
    heal(&cluster).await;
    let (storage, rows) = TableUser::new(&cluster, seed).final_state().await?;
    *migrations += storage - FIRST_STORAGE;
    let lost = acknowledged.iter().find(|row| !rows.contains(row));
    let failure = lost
        .map(|row| format!("lost row {row:?}"))
        .or(cluster.failures().into_iter().next());
    for node in 0..cluster.nodes() {
        cluster.crash(node).await;
    }
    failure.map_or(Ok(()), Err)
}

#[test]
fn a_migration_loses_no_acknowledged_row() {
    let (mut runs, mut migrations) = (0, 0);
    for seed in seeds_of_shard(5) {
        assert_eq!(
            simulate(run(seed, Bug::None, &mut migrations)),
            Ok(()),
            "seed {seed}"
        );
        runs += 1;
    }
    println!("{runs} seeds, {migrations} migrations");
    assert!(runs < 5 || migrations >= runs / 4, "too few migrations");
}

#[test]
fn a_missing_or_unvalidated_table_lock_is_found() {
    for fault in [Fault::SkipsTableLock, Fault::TrustsTableLock] {
        let failure = |seed| simulate(run(seed, Bug::Protocol(fault), &mut 0)).err();
        let found = (0..200).find_map(|seed| Some((seed, failure(seed)?)));
        println!("{fault:?}: {found:?}");
        assert!(found.is_some_and(|(_, what)| what.starts_with("lost row")));
    }
}
