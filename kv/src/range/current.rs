//! Checks that reads are *current*: their spans have no version above the read timestamp, no intent and no commit in
//! flight.
//!
//! Invariant: a current read is valid at every timestamp that the oracle had issued before the check. A commit takes its
//! timestamp when its keys are latched or have intents, and they stay so until the versions are applied.

use crate::concurrency::ReadSpan;
use crate::error::{ConflictReason, Error};
use crate::fault::Fault;
use crate::oracle::TimestampSource;
use crate::range::evaluate::{self, ReadEntry};
use crate::range::replica::{NO_TXN, Refusal, Replica};
use crate::timestamp::Timestamp;

/// The error for a read that may not be current.
pub(crate) fn not_current() -> Error {
    let reason = ConflictReason::ReadWrite;
    Error::Conflict { reason }
}

impl Replica {
    /// Fails with a conflict unless the reads are current. It waits for no commit.
    pub(crate) async fn check_current(
        &self,
        reads: &[ReadEntry],
        timestamps: &dyn TimestampSource,
    ) -> Result<(), Refusal> {
        if reads
            .iter()
            .any(|read| matches!(read.span, ReadSpan::Range(_)))
        {
            self.cache_recent_writes(timestamps).await?;
        }
        let (state, epoch) = (self.state(), self.rows_epoch());
        if self.leadership().is_none() {
            self.await_leadership().await?;
        }
        for read in reads {
            let upto = match state.planted.has(Fault::OverlooksCommitsInFlight) {
                true => read.at,
                false => Timestamp::MAX,
            };
            // In the order in which a commit passes them: latch, intent, version.
            if state.latches.blocks_read(&read.span, upto).is_some() {
                return Err(not_current().into());
            }
            match self.check_readable(&read.span, NO_TXN, upto) {
                Err(Refusal::Intent(_)) => return Err(not_current().into()),
                other => other?,
            }
            self.check_history(read.at).map_err(|_| not_current())?;
        }
        evaluate::validate(state, reads, timestamps)?;
        self.check_rows_epoch(epoch)
    }

    /// Turns on the cache of recent writes, without which the check of a span reads all of its keys again.
    async fn cache_recent_writes(&self, timestamps: &dyn TimestampSource) -> Result<(), Error> {
        let recent = &self.state().recent_writes;
        let Some(resets) = recent.lock().resets_while_off() else {
            return Ok(());
        };
        let now = timestamps.now().await?;
        recent.lock().begin_after(resets, now);
        Ok(())
    }
}
