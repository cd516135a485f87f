//! Requests to a range's table of row locks, including prefetches, which read and lock rows in one round
//! trip. Each `txn` is the start timestamp that identifies a transaction.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::concurrency::{LockInfo, Owner};
use crate::range::{
    DeferredLocks, LockRequest, Locked, PrefetchRequest, PrefetchedRow, Refusal, Unlock,
};
use crate::requests::{Evaluate, Leader};
use crate::timestamp::Timestamp;

impl Evaluate for LockRequest {
    type Reply = Vec<Locked>;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader.replica.lock_for_gateway(&self).await
    }
}

impl Evaluate for PrefetchRequest {
    type Reply = Vec<PrefetchedRow>;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader.replica.prefetch(&self).await
    }
}

/// Needs [`crate::Feature::OptimisticStatements`].
impl Evaluate for DeferredLocks {
    type Reply = ();

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader.replica.await_leadership().await?;
        leader.replica.check_unlocked(&self)
    }
}

/// Releases row locks of a transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReleaseLocks {
    pub(crate) txn: Timestamp,
    /// All its locks in the range, those of some rows, or its place in the queue for a row.
    pub(crate) what: Unlock,
}

impl Evaluate for ReleaseLocks {
    type Reply = ();

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader.replica.unlock_for_gateway(self.txn, &self.what)
    }
}

/// Lists the transactions for which `txn` waits in the lock queue of `key`, for deadlock detection.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListBlockers {
    pub(crate) txn: Timestamp,
    pub(crate) key: Bytes,
}

impl Evaluate for ListBlockers {
    type Reply = Vec<Owner>;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        Ok(leader.replica.state().locks.blockers(self.txn, &self.key))
    }
}

/// Lists the locks that other transactions hold for writing on the keys with a prefix. Needs
/// [`crate::Feature::Announcements`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListWriters {
    pub(crate) txn: Timestamp,
    pub(crate) prefix: Bytes,
}

impl Evaluate for ListWriters {
    type Reply = Vec<LockInfo>;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        let locks = leader
            .replica
            .lock_table_for(&self.prefix)
            .ok_or(Refusal::NotServed)?;
        Ok(locks.of_other_writers(self.txn, &self.prefix))
    }
}
