//! Change feed: the writes to a range after a timestamp.

use crate::concurrency::ReadSpan;
use crate::fault::Fault;
use crate::keys::Span;
use crate::mvcc::{Changes, KeyChange, rows_at};
use crate::range::replica::{NO_TXN, Refusal, Replica};
use crate::timestamp::Timestamp;

/// The response to a request for changes.
#[derive(Debug)]
pub(crate) enum ChangePage {
    /// The earliest changes in commit order, and the timestamp up to which they are complete.
    Changes(Vec<KeyChange>, Timestamp),
    /// Sent instead of changes that are unavailable: all rows of the spans, each as the change that last
    /// wrote it.
    Rows(Vec<KeyChange>),
}

impl Replica {
    /// The writes to `spans` after `since` and at or below `at`: about `limit` changes, but at least one
    /// whole commit. Returns the rows as of `at` instead if `since` is zero, below the safe point (the GC
    /// threshold) or above `at`.
    ///
    /// Invariant: every commit up to the returned timestamp is applied and reported in full. Like a read,
    /// this waits for commits in flight; later ones commit above `at`.
    pub(crate) async fn changes(
        &self,
        spans: &[Span],
        since: Timestamp,
        at: Timestamp,
        limit: usize,
    ) -> Result<ChangePage, Refusal> {
        let waits = !self.state().planted.has(Fault::WatchSkipsCommitWait);
        let epoch = self.rows_epoch();
        for span in spans.iter().filter(|_| waits) {
            let read = ReadSpan::Range(span.clone());
            self.prepare_read(&read, NO_TXN, at).await?;
        }
        let snapshot = self.state().engine.snapshot();
        self.check_rows_epoch(epoch)?;
        // Checked after taking the snapshot: if the safe point is not above `since` now, garbage collection
        // had removed none of the needed versions then.
        let has_history = self.state().safe_point() <= since && since <= at;
        if since == Timestamp::ZERO || !has_history {
            let mut rows = Vec::new();
            for span in spans {
                rows.extend(rows_at(&*snapshot, (&*span.start, &*span.end), at)?);
            }
            return Ok(ChangePage::Rows(rows));
        }
        let mut changes = Changes::new(since, at, limit);
        for span in spans {
            changes.gather(&*snapshot, (&*span.start, &*span.end))?;
        }
        let upto = changes.upto();
        Ok(ChangePage::Changes(changes.into_vec(), upto))
    }
}
