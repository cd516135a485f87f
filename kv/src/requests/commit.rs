//! Requests that commit a transaction, keep it alive, determine its outcome, and clean up its intents and
//! record.
//!
//! A transaction is identified by its `start` timestamp. Its `primary` key is one of the keys that it writes;
//! the range of that key holds its record. An *async commit* is committed once all its intents are written.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::keys::Span;
use crate::mvcc::Outcome;
use crate::oracle::OracleReading;
use crate::range::{
    ClaimRequest, CommitRequest, LoadRequest, PrewriteRequest, Prewritten, Probe, Push, Refusal,
    ReleaseClaims, Status,
};
use crate::requests::{Evaluate, Leader};
use crate::timestamp::Timestamp;

/// Commits a single-range transaction and releases its row locks; replies with the commit timestamp.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CommitInRange {
    pub(crate) request: CommitRequest,
    /// The request was sent before, and may have taken effect.
    pub(crate) is_retry: bool,
}

impl Evaluate for CommitInRange {
    type Reply = Timestamp;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        let Leader {
            replica,
            timestamps,
            ..
        } = leader;
        let commit = replica
            .commit((&self.request).into(), self.is_retry, timestamps)
            .await?;
        if let Some(locks) = replica.row_locks() {
            locks.release_remote(self.request.start);
        }
        Ok(commit)
    }
}

impl Evaluate for PrewriteRequest {
    type Reply = Prewritten;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader.replica.prewrite(&self, &**leader.timestamps).await
    }
}

/// A prewrite of a two-phase commit that also replies with a timestamp from after its latches, if it gets one. Needs
/// [`crate::Feature::TimedPrewrites`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TimedPrewrite(pub(crate) PrewriteRequest);

impl Evaluate for TimedPrewrite {
    type Reply = (Prewritten, Option<OracleReading>);

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        let timestamps = &**leader.timestamps;
        Box::pin(leader.replica.prewrite_with_timestamp(&self.0, timestamps)).await
    }
}

impl Evaluate for LoadRequest {
    type Reply = bool;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader.replica.load(&self).await
    }
}

/// Commits a multi-range transaction by writing its record, unless it was rolled back.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Decide {
    pub(crate) primary: Bytes,
    pub(crate) start: Timestamp,
    pub(crate) commit: Timestamp,
    /// Its keys in this range, resolved together with the decision.
    pub(crate) keys: Arc<[Bytes]>,
    /// Spans that cover its other intents.
    pub(crate) spans: Vec<Span>,
}

impl Evaluate for Decide {
    type Reply = Outcome;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        let (keys, spans) = (&self.keys, &self.spans);
        leader
            .replica
            .decide(&self.primary, self.start, self.commit, keys, spans)
            .await
    }
}

/// Queries a transaction's status, and may roll it back.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PushTxn {
    pub(crate) primary: Bytes,
    pub(crate) start: Timestamp,
    /// The condition under which it is rolled back.
    pub(crate) push: Push,
}

impl Evaluate for PushTxn {
    type Reply = Status;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader
            .replica
            .push(&self.primary, self.start, self.push)
            .await
    }
}

/// Looks for the intent of an async commit on one key. If it is missing, prevents it from being written
/// later, so that the transaction cannot commit.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProbeKey {
    pub(crate) key: Bytes,
    pub(crate) start: Timestamp,
}

impl Evaluate for ProbeKey {
    type Reply = Probe;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader.replica.probe(&self.key, self.start).await
    }
}

/// Records that a transaction too large for memory has written all intents and is about to take its commit
/// timestamp. From then on, readers cannot skip its intents.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FinishPrewrites {
    pub(crate) primary: Bytes,
    pub(crate) start: Timestamp,
}

impl Evaluate for FinishPrewrites {
    type Reply = ();

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader
            .replica
            .finish_prewrites(&self.primary, self.start)
            .await
    }
}

/// Reports that a transaction can only commit above `at`, so that reads up to `at` skip its intents.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RaiseMinCommit {
    pub(crate) start: Timestamp,
    pub(crate) at: Timestamp,
}

impl Evaluate for RaiseMinCommit {
    type Reply = ();

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader
            .replica
            .state()
            .intents
            .raise_min_commit(self.start, self.at);
        Ok(())
    }
}

/// Reports that the node that runs a transaction is alive, so that the transaction does not count as abandoned.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HeartbeatTxn {
    pub(crate) primary: Bytes,
    pub(crate) start: Timestamp,
}

impl Evaluate for HeartbeatTxn {
    type Reply = ();

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader.replica.heartbeat(&self.primary, self.start);
        Ok(())
    }
}

/// Resolves a finished transaction's intents in a span; replies with the resume key if some remain.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ResolveIntents {
    pub(crate) primary: Bytes,
    pub(crate) start: Timestamp,
    /// Whether the transaction committed, and when, or was rolled back.
    pub(crate) ending: Outcome,
    pub(crate) span: Span,
    /// The maximum number of log entries to propose.
    pub(crate) entries: usize,
}

impl ResolveIntents {
    /// The most log entries that one request proposes.
    pub(crate) const ENTRIES_MAX: usize = 16;
}

impl Evaluate for ResolveIntents {
    type Reply = Option<Bytes>;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        let (primary, span) = (&self.primary, &self.span);
        leader
            .replica
            .resolve(primary, self.start, self.ending, span, self.entries)
            .await
    }
}

/// Removes a transaction record that is no longer needed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RemoveRecord {
    pub(crate) primary: Bytes,
    pub(crate) start: Timestamp,
}

impl Evaluate for RemoveRecord {
    type Reply = ();

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        leader
            .replica
            .remove_record(&self.primary, self.start)
            .await
    }
}

impl Evaluate for ClaimRequest {
    type Reply = ();

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        Box::pin(leader.replica.claim(&self, &**leader.timestamps)).await
    }
}

impl Evaluate for ReleaseClaims {
    type Reply = ();

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        Box::pin(leader.replica.release_claims(&self)).await
    }
}
