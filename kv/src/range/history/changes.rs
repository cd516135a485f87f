//! The writes to a range after a timestamp: in commit order for watches, and in key order for backups.

use crate::concurrency::ReadSpan;
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::Span;
use crate::mvcc::{Changes, KeyChange, WrittenBounds, WrittenPage, rows_at, scan_written};
use crate::oracle::TimestampSource;
use crate::range::history::change_log::PageSource;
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

    /// The first page of the versions within `bounds`.
    ///
    /// Invariant: it misses no commit up to `bounds.at`, for the reason that a read misses none.
    pub(crate) async fn written(
        &self,
        mut bounds: WrittenBounds,
        timestamps: &dyn TimestampSource,
    ) -> Result<WrittenPage, Refusal> {
        let (log, epoch) = (&self.state().change_log, self.rows_epoch());
        let read = ReadSpan::Range(bounds.span.clone());
        self.prepare_read(&read, NO_TXN, bounds.at).await?;
        if let Some(generation) = log.turn_on() {
            let now = match self.state().planted.has(Fault::TrustsNewChangeLog) {
                true => Timestamp::ZERO,
                false => timestamps.reading().await?.at,
            };
            log.set_complete(generation, now);
        }
        if bounds.since >= bounds.at {
            return Ok(WrittenPage::default());
        }
        let (source, snapshot) = (log.first_page(&bounds), self.state().engine.snapshot());
        self.check_rows_epoch(epoch)?;
        let end = match source {
            PageSource::Log(page) => return Ok(page),
            PageSource::Store(end) => end,
        };
        // After the snapshot, so garbage collection had removed no version of the interval then.
        self.check_history(bounds.since)?;
        let rest = (end < bounds.span.end).then(|| (end.clone(), bounds.since));
        bounds.span.end = end;
        let scan = move || scan_written(&*snapshot, &bounds);
        let page = self.runtime.blocking(scan).await;
        let page = page.unwrap_or(Err(Error::Cancelled))?;
        Ok(WrittenPage {
            next: page.next.or(rest),
            ..page
        })
    }
}
