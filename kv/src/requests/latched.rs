//! Requests that commit with one round of consensus although reads in several ranges need validation. A node that
//! leads written ranges validates them while it holds the latches of its writes. Both need
//! [`crate::Feature::LatchedCommits`].

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::range::{DeferredLocks, RangeCommit, ReadEntry, Refusal, Writes};
use crate::requests::{CommitInRange, Evaluate, Leader};
use crate::timestamp::Timestamp;

/// What such a request needs of the other ranges.
pub(crate) trait OtherRanges: Sync {
    /// Validates the reads of the transaction that started at `own`, for its commit at `commit`, and checks its deferred
    /// locks. It waits for no intent, and not for long.
    fn validate_for<'a>(
        &'a self,
        checked: (&'a [ReadEntry], &'a LockedRanges),
        own: Timestamp,
        commit: Timestamp,
    ) -> BoxFuture<'a, Result<(), Refusal>>;

    /// Commits through links, or writes the intents. Only [`crate::Error::Ambiguous`] may follow an effect.
    fn prewrite_jointly<'a>(
        &'a self,
        request: &'a JointPrewrite,
    ) -> BoxFuture<'a, Result<CommitReceipt, Refusal>>;

    /// Releases the locks in those of the ranges that this node leads, and returns these.
    fn release(&self, locks: &LockedRanges) -> Vec<u64>;
}

/// The ranges in which a transaction of another node may hold row locks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LockedRanges {
    /// The owner of the locks.
    pub(crate) holder: Timestamp,
    pub(crate) ranges: Vec<u64>,
    /// The locks that it has not taken, and that have to be free.
    pub(crate) deferred: Option<DeferredLocks>,
}

/// The reply to a commit.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CommitReceipt {
    pub(crate) timestamp: Timestamp,
    /// The ranges in which the transaction's row locks are released.
    pub(crate) unlocked: Vec<u64>,
    /// The gateway has to record the commit and resolve its intents.
    pub(crate) has_intents: bool,
}

impl From<Timestamp> for CommitReceipt {
    fn from(timestamp: Timestamp) -> Self {
        Self {
            timestamp,
            unlocked: Vec::new(),
            has_intents: true,
        }
    }
}

/// Commits a transaction that writes one range, and has read others or deferred its locks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CommitWithReads {
    pub(crate) commit: CommitInRange,
    /// The reads beyond the written range.
    pub(crate) outside: Vec<ReadEntry>,
    pub(crate) locks: LockedRanges,
}

impl Evaluate for CommitWithReads {
    type Reply = CommitReceipt;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        let CommitInRange { request, is_retry } = &self.commit;
        let checked = (&self.outside[..], &self.locks);
        let outside = |commit| leader.others.validate_for(checked, request.start, commit);
        // A lock request for a written row waits for the commit. Other locks are checked after the timestamp.
        let mut locked = self.locks.deferred.iter().flat_map(|locks| &locks.rows);
        let are_written = locked.all(|(key, _)| request.writes.contains_key(key));
        let commit = match self.outside.is_empty() && are_written {
            true => RangeCommit {
                locks: self.locks.deferred.as_ref(),
                ..request.into()
            },
            false => RangeCommit {
                outside: Some(&outside),
                ..request.into()
            },
        };
        let committed = leader.replica.commit(commit, *is_retry, leader.timestamps);
        Ok(CommitReceipt {
            timestamp: committed.await?,
            unlocked: leader.others.release(&self.locks),
            has_intents: false,
        })
    }
}

/// Commits in ranges with one leader, unless its reads have changed: through their links, or by writing the intents of an
/// async commit. Those of other leaders may be needed too.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JointPrewrite {
    pub(crate) start: Timestamp,
    pub(crate) primary: Bytes,
    pub(crate) writes: Arc<Writes>,
    /// The keys that the transaction writes under other leaders.
    pub(crate) elsewhere: Vec<Bytes>,
    pub(crate) reads: Vec<ReadEntry>,
    /// The timestamp at which it read the SQL catalog. The request fails if that may have changed since.
    pub(crate) catalog_at: Option<Timestamp>,
    pub(crate) locks: LockedRanges,
}

impl Evaluate for JointPrewrite {
    type Reply = CommitReceipt;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        let receipt = leader.others.prewrite_jointly(&self).await?;
        Ok(CommitReceipt {
            unlocked: leader.others.release(&self.locks),
            ..receipt
        })
    }
}
