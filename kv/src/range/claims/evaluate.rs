//! The leader's side of claims: placing and releasing them, and refusing the requests that they exclude.
//!
//! A request for claims holds the latches of a commit with the same reads and writes, until its entry is applied. So
//! each writer comes before it, and is found by its version or its intent, or after it, and finds the claim.
//!
//! Invariant: no request waits for a claim in a range. A commit that waited would keep its intents in other ranges, and
//! so block their readers for as long as the transaction stays prepared.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::ClaimSet;
use super::stored::ClaimRow;
use crate::concurrency::{LatchRequest, LockStrength, ReadSpan};
use crate::error::{ConflictReason, Error};
use crate::fault::Fault;
use crate::keys::{self, Span};
use crate::oracle::TimestampSource;
use crate::range::command::Body;
use crate::range::evaluate::{self, ReadEntry};
use crate::range::replica::{NO_TXN, Refusal, Replica};
use crate::range::split_merge::BOUNDS_LATCH;
use crate::range::two_phase::Evaluated;
use crate::timestamp::Timestamp;

/// Places claims in one range, unless their keys have changed. Needs [`crate::Feature::PreparedTransactions`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClaimRequest {
    /// The transaction that is being prepared.
    pub(crate) id: Timestamp,
    /// Differs from that of its other requests.
    pub(crate) number: u32,
    pub(crate) set: ClaimSet,
    /// Its reads and written keys, each with the timestamp after which it must have no version.
    pub(crate) unchanged: Vec<ReadEntry>,
}

/// Removes all claims of a transaction from the range that holds a span.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReleaseClaims {
    pub(crate) id: Timestamp,
    pub(crate) span: Span,
}

fn refuse(claimant: Option<Timestamp>) -> Result<(), Error> {
    claimant.map_or(Ok(()), |id| {
        let reason = ConflictReason::Prepared(id);
        Err(Error::Conflict { reason })
    })
}

/// Latches that also keep the range's bounds.
fn latches(writes: Arc<[Bytes]>, reads: impl Iterator<Item = ReadSpan>) -> LatchRequest {
    let reads = reads.chain([ReadSpan::Point(BOUNDS_LATCH)]).collect();
    LatchRequest { writes, reads }
}

impl Replica {
    /// Validates and stores claims. It is safe to repeat.
    ///
    /// # Errors
    /// [`Error::Conflict`] for a newer version or a conflicting claim; [`Refusal::Intent`].
    pub(crate) async fn claim(
        &self,
        request: &ClaimRequest,
        timestamps: &dyn TimestampSource,
    ) -> Result<(), Refusal> {
        let (id, number, set) = (request.id, request.number, request.set.clone());
        let Some(bounds) = set.bounds().map(ReadSpan::Range) else {
            return Ok(());
        };
        let latches = latches(set.written().cloned().collect(), set.read_spans());
        let row = ClaimRow { id, number, set };
        let evaluate = |_| {
            let state = self.state();
            if !state.serves_span(&bounds) {
                return Err(Refusal::NotServed);
            }
            refuse(state.claims.find(|other| {
                let writes_the_same =
                    |key: &Bytes| other.set.key(key).is_some_and(|k| k.is_written);
                other.id != id
                    && (row.set.writes_reads_of(&other.set)
                        || other.set.writes_reads_of(&row.set)
                        || row.set.written().any(writes_the_same))
            }))?;
            // Any intent, since even one that commits much later would come before the prepared transaction's commit.
            for read in &request.unchanged {
                if let Some(foreign) = self.foreign_intent(&read.span, NO_TXN, Timestamp::MAX)?
                    && !state.planted.has(Fault::ClaimsOverIntents)
                {
                    return Err(Refusal::Intent(foreign));
                }
            }
            evaluate::validate(state, &request.unchanged, timestamps)?;
            let body = Body::Claims(row.put_at(&state.descriptor().span.start)?);
            Ok(Evaluated::Replicate(body, Timestamp::MAX, ()))
        };
        self.under_latches_at(&latches, None, evaluate).await
    }

    /// Removes the claims of a transaction that has ended.
    pub(crate) async fn release_claims(&self, request: &ReleaseClaims) -> Result<(), Refusal> {
        let evaluate = |_| {
            let state = self.state();
            if !state.serves_span(&ReadSpan::Range(request.span.clone())) {
                return Err(Refusal::NotServed);
            }
            let removal = state.claims.removal_of(request.id);
            Ok(match removal.0.is_empty() {
                true => Evaluated::Done(()),
                false => Evaluated::Replicate(Body::Claims(removal), Timestamp::MAX, ()),
            })
        };
        let latches = latches(Arc::from([]), std::iter::empty());
        self.under_latches_at(&latches, None, evaluate).await
    }

    /// Refuses a write of keys that a prepared transaction has read or written, unless `primary` is its header. The
    /// caller holds their latches.
    pub(in crate::range) fn check_unclaimed<'k>(
        &self,
        written: impl Iterator<Item = &'k Bytes>,
        primary: Option<&Bytes>,
    ) -> Result<(), Error> {
        let state = self.state();
        if state.claims.is_empty() {
            return Ok(());
        }
        let own = primary.and_then(|primary| keys::prepared::id_of_header(primary));
        let checks_reads = !state.planted.has(Fault::IgnoresClaimedReads);
        let written = Vec::from_iter(written);
        refuse(state.claims.find(|ClaimRow { id, set, .. }| {
            let is_claimed = |key: &&Bytes| {
                set.key(key).is_some_and(|claimed| claimed.is_written)
                    || (checks_reads && set.has_read(key))
            };
            Some(*id) != own && written.iter().any(is_claimed)
        }))
    }

    /// Whether any key of the span has a claim.
    pub(in crate::range) fn has_claims_in(&self, span: &Span) -> bool {
        let overlaps =
            |row: &ClaimRow| (row.set.first_from(&span.start)).is_some_and(|key| key < span.end);
        self.state().claims.find(overlaps).is_some()
    }

    /// Refuses a lock request that conflicts with a lock of a prepared transaction. One for an object that `queues` gets
    /// its lock first, and keeps it while it waits: further writers of a table would otherwise starve a schema change.
    pub(in crate::range) fn check_lock_unclaimed(
        &self,
        key: &[u8],
        strength: LockStrength,
        queues: bool,
    ) -> Result<(), Error> {
        match (queues, strength) {
            (true, LockStrength::Object(_)) => Ok(()),
            (true, _) => self.check_granted_unclaimed(key, strength),
            (false, _) => {
                (self.check_granted_unclaimed(key, strength)).map_err(|_| Error::LockNotAvailable)
            }
        }
    }

    /// The same once a request that queues has its lock, since the earlier holder may have been prepared. The error names
    /// the transaction, for which the gateway then waits.
    pub(crate) fn check_granted_unclaimed(
        &self,
        key: &[u8],
        strength: LockStrength,
    ) -> Result<(), Error> {
        refuse(self.state().claims.find(|row| {
            (row.set.key(key)).is_some_and(|claimed| claimed.strength.conflicts_with(strength))
        }))
    }
}
