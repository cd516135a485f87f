//! Requests that split and merge ranges.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::range::{AbortMerge, Frozen, FrozenRange, MergeOutcome, Refusal};
use crate::requests::{Evaluate, Leader};

/// Splits off a new range.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SplitRange {
    /// The first key of the new range.
    pub(crate) key: Bytes,
    /// The id of the new range.
    pub(crate) child: u64,
}

impl Evaluate for SplitRange {
    type Reply = ();

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        // The split may already have happened.
        if leader.replica.state().descriptor().span.start != self.key {
            leader.replica.await_leadership().await?;
            leader.replica.split(&self.key, self.child).await?;
        }
        Ok(())
    }
}

/// Stops the range from serving reads and writes, so that it can be merged into its left neighbour. The
/// reply describes the frozen range: its descriptor, members, safe point and size.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Freeze(pub(crate) Frozen);

impl Evaluate for Freeze {
    type Reply = FrozenRange;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader.replica.freeze(&self.0).await
    }
}

/// Queries the outcome of a merge, and aborts the merge if it is undecided.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DecideMerge(pub(crate) AbortMerge);

impl Evaluate for DecideMerge {
    type Reply = MergeOutcome;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader.replica.decide_merge(&self.0).await
    }
}

/// Unfreezes the range after an aborted merge.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Unfreeze {
    /// The generation of its descriptor while frozen. At any other generation the request does nothing.
    pub(crate) generation: u64,
}

impl Evaluate for Unfreeze {
    type Reply = ();

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader.replica.await_leadership().await?;
        leader.replica.unfreeze(self.generation).await?;
        Ok(())
    }
}
