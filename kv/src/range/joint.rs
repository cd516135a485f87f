//! [`LatchedPrewrite`]: one range's part of a *joint prewrite*, which holds the latches of several ranges on one node
//! while it takes a timestamp and validates reads.
//!
//! Invariant: from [`LatchedPrewrite::block_readers`] on, a read of its keys at or above the timestamp waits, and then
//! finds the intents or nothing of this attempt.

use std::sync::Arc;

use bytes::Bytes;
use pontoon_raft::Leadership;

use crate::concurrency::LatchGuard;
use crate::error::Error;
use crate::oracle::OracleReading;
use crate::range::command::Body;
use crate::range::replica::{ProposalOutcome, Refusal, Replica};
use crate::range::two_phase::{Evaluated, PrewriteRequest, Prewritten, write_latches};
use crate::timestamp::Timestamp;

/// A prewrite that holds its latches.
pub(crate) struct LatchedPrewrite<'a> {
    replica: &'a Replica,
    request: &'a PrewriteRequest,
    guard: LatchGuard,
    leadership: Leadership,
    rows_epoch: u64,
    /// The entry to propose; `None` before the evaluation, and if all intents exist.
    body: Option<Body>,
}

impl Replica {
    /// Latches the keys of a prewrite. Readers still pass, so the caller may wait for the latches of another range.
    pub(crate) async fn latch_prewrite<'a>(
        &'a self,
        request: &'a PrewriteRequest,
    ) -> Result<LatchedPrewrite<'a>, Refusal> {
        self.admit(&request.writes, request.bytes())?;
        let keys: Arc<[Bytes]> = request.writes.keys().cloned().collect();
        self.state().load.note_prewrite(&keys);
        let guard = self.latched(write_latches(keys)).await;
        let rows_epoch = self.rows_epoch();
        let (Some(guard), Some(leadership)) = (guard, self.leadership()) else {
            return Err(Refusal::NeedsTwoPhases);
        };
        guard.admit_readers();
        Ok(LatchedPrewrite {
            replica: self,
            request,
            guard,
            leadership,
            rows_epoch,
            body: None,
        })
    }
}

impl LatchedPrewrite<'_> {
    /// Makes readers wait. The timestamp is taken after this.
    pub(crate) fn block_readers(&self) {
        self.guard.block_readers();
    }

    /// Checks the writes for a commit at `reading`, and lets the readers below that pass. Returns the largest
    /// timestamp among the intents that the range will then have.
    pub(crate) fn evaluate(&mut self, reading: OracleReading) -> Result<Timestamp, Refusal> {
        self.guard.set_commit(reading.at);
        let evaluated = self.replica.evaluate_prewrite(self.request, reading);
        self.replica.check_rows_epoch(self.rows_epoch)?;
        let prewritten = match evaluated? {
            Evaluated::Done(prewritten) => prewritten,
            Evaluated::Replicate(body, _, prewritten) => {
                self.body = Some(body);
                prewritten
            }
        };
        match prewritten {
            Prewritten::Written(at) => Ok(at),
            Prewritten::Blocked(foreign) => Err(Refusal::Intent(foreign)),
        }
    }

    /// Replicates the intents; returns whether they are certain to exist.
    pub(crate) async fn propose(self) -> Result<bool, Error> {
        let Some(body) = self.body else {
            return Ok(true);
        };
        let proposed = self
            .replica
            .propose_latched(self.guard, self.leadership, body);
        Ok(proposed.await? == ProposalOutcome::Done)
    }
}
