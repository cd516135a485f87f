//! [`TxnContext`]: the state that the transactions of a node share. Also allocates ids from cluster-wide
//! counters, and runs the periodic sweep for abandoned intents and row locks.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::concurrency::Waits;
use crate::counter::Histogram;
use crate::error::{Error, shutting_down};
use crate::routing::{Router, SweepTimes};
use crate::shell::{Runtime, Scratch};
use crate::storage::Engine;
use crate::timestamp::Timestamp;
use crate::txn::active::ActiveTxns;
use crate::txn::reading::parked::ParkedScans;
use crate::txn::writing::row_changes::CommittedRowChanges;
use crate::txn::writing::write_memory::WriteMemory;
use crate::txn::{HolderEntryId, NodeLease, Txn, TxnOptions};

/// The interval between sweeps for abandoned intents, transaction records and row locks.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Registers a node's open transactions, their lock waits and its session (advisory) locks.
pub struct TxnContext {
    /// For tasks that outlive the call that starts them.
    pub(crate) weak_self: Weak<Self>,
    pub(crate) runtime: Runtime,
    pub(crate) router: Arc<Router>,
    /// See [`Self::last_catalog_change`].
    catalog_changed_at: AtomicU64,
    /// The newest timestamp of a commit through this node; not kept on a single one.
    pub(super) last_commit: AtomicU64,
    /// The open transactions that hold back garbage collection.
    pub(crate) active: ActiveTxns,
    /// Lock owners that do not hold back garbage collection: lock-only transactions, and the first attempts
    /// of retried transactions, under whose ids the retries keep their locks.
    pub(crate) lock_only_txns: ActiveTxns,
    /// The row locks that sessions of this node wait for.
    pub(crate) waits: Waits,
    /// Stored holder records of session locks that are no longer held, to be deleted.
    pub(crate) stale_lock_entries: Mutex<BTreeSet<HolderEntryId>>,
    /// This node's lease, renewed by its heartbeats. When it expires, the node's session locks are lost.
    pub(crate) lease: Mutex<NodeLease>,
    /// Commit latencies of write transactions.
    pub(crate) commit_times: Histogram,
    /// The rows that committed transactions have changed.
    pub row_changes: CommittedRowChanges,
    /// Temporary files for writes that spill from memory.
    pub(crate) scratch: Arc<dyn Scratch>,
    pub(super) parked_scans: ParkedScans,
    pub(super) write_memory: Arc<WriteMemory>,
    /// The same limit for the temporary tables of all sessions.
    pub(super) private_memory: Arc<WriteMemory>,
    /// The storage engine, whose compaction backlog throttles large transactions.
    pub(crate) engine: Arc<dyn Engine>,
}

impl TxnContext {
    pub(crate) fn new(
        router: &Arc<Router>,
        engine: Arc<dyn Engine>,
        scratch: Arc<dyn Scratch>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|weak_self| Self {
            weak_self: Weak::clone(weak_self),
            runtime: router.runtime.clone(),
            router: Arc::clone(router),
            catalog_changed_at: AtomicU64::new(0),
            last_commit: AtomicU64::new(0),
            active: ActiveTxns::default(),
            lock_only_txns: ActiveTxns::default(),
            waits: Waits::default(),
            stale_lock_entries: Mutex::default(),
            lease: Mutex::default(),
            commit_times: Histogram::default(),
            row_changes: CommittedRowChanges::default(),
            scratch,
            parked_scans: ParkedScans::default(),
            write_memory: WriteMemory::new(&router.config),
            private_memory: WriteMemory::new(&router.config),
            engine,
        })
    }

    /// The timestamp of the newest catalog change that this node knows of, from the timestamp oracle or from
    /// [`Self::note_catalog_change`].
    pub fn last_catalog_change(&self) -> Timestamp {
        Timestamp(self.catalog_changed_at.load(Ordering::SeqCst))
    }

    /// Records the timestamp of a catalog change; [`Timestamp::MAX`] stands for an unknown one.
    pub fn note_catalog_change(&self, at: Timestamp) {
        if at < Timestamp::MAX && at > self.last_catalog_change() {
            self.catalog_changed_at.fetch_max(at.0, Ordering::SeqCst);
        }
    }

    /// The registry for open transactions with these options.
    pub(crate) fn registry_for(&self, options: &TxnOptions) -> &ActiveTxns {
        if options.locks_only {
            &self.lock_only_txns
        } else {
            &self.active
        }
    }

    /// Whether a transaction is open on this node, and not abandoned.
    pub(crate) fn is_open(&self, txn: Timestamp) -> bool {
        (self.active.has(txn) || self.lock_only_txns.has(txn)) && !self.is_abandoned(txn)
    }

    /// Begins an internal transaction; `None` during shutdown.
    pub(crate) async fn internal_txn(&self, options: TxnOptions) -> Result<Option<Txn>, Error> {
        match self.weak_self.upgrade() {
            Some(txn_context) => Ok(Some(Txn::begin(&txn_context, options).await?)),
            None => Ok(None),
        }
    }

    /// Allocates the next id from the counter at `key`, which starts at `first`.
    pub(crate) async fn next_number(&self, key: Vec<u8>, first: u64) -> Result<u64, Error> {
        let key = Bytes::from(key);
        loop {
            let txn = self.internal_txn(TxnOptions::default()).await?;
            let txn = txn.ok_or_else(shutting_down)?;
            let next = match txn.get(&key).await? {
                Some(stored) => {
                    u64::from_be_bytes(stored.as_ref().try_into().map_err(|_| Error::Storage {
                        message: "a counter is damaged in the store".into(),
                    })?)
                }
                None => first,
            };
            let after = Bytes::copy_from_slice(&(next + 1).to_be_bytes());
            txn.put(key.clone(), after)?;
            match txn.commit().await {
                Ok(_) => return Ok(next),
                Err(error) if error.is_retryable() => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Commit latencies of this node's transactions, excluding read-only ones.
    pub fn commit_times(&self) -> &Histogram {
        &self.commit_times
    }
}

/// Sweeps for abandoned intents, row locks and claims until the node is dropped.
pub(crate) async fn sweep_abandoned(txn_context: Weak<TxnContext>) {
    let mut sweeps = SweepTimes::default();
    loop {
        let Some(strong) = txn_context.upgrade() else {
            return;
        };
        let runtime = strong.runtime.clone();
        drop(strong);
        runtime.sleep(POLL_INTERVAL).await;
        let Some(strong) = txn_context.upgrade() else {
            return;
        };
        if let Err(error) = strong.router.sweep_intents(&mut sweeps).await {
            tracing::debug!(%error, "the intent sweep failed, will retry");
        }
        strong.release_abandoned_locks().await;
        if let Err(error) = strong.release_ended_claims().await {
            tracing::debug!(%error, "the sweep for claims failed, will retry");
        }
    }
}
