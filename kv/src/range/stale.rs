//! *Stale reads*: a follower reads what it has applied, and says since when that has held. The reader has the leader
//! confirm that nothing was committed since.
//!
//! Invariant: the result is the state at its `since`. That is the follower's closed timestamp, or the commit timestamp
//! of a later version that it has.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::concurrency::ReadSpan;
use crate::keys::Span;
use crate::mvcc::{self, Header, VersionScan};
use crate::range::replica::{NO_TXN, Replica};
use crate::storage::{Lookup, Space};
use crate::timestamp::Timestamp;

/// A follower whose closed timestamp is older asks for a new one.
const CLOSED_AGE_DUE_MS: u64 = 1_000;
/// With an older one it serves no stale reads.
pub(crate) const CLOSED_AGE_MAX_MS: u64 = 60_000;
/// A statement that has to run again costs about as much as this many save.
const FAILURE_COST: u32 = 8;
/// From this excess of failures on, the range serves no stale reads for [`PAUSE`].
const DEBT_MAX: u32 = 2 * FAILURE_COST;
const PAUSE: Duration = Duration::from_secs(1);

/// The newest version of a key on a follower.
pub(crate) struct StaleRow {
    pub(crate) value: Option<Bytes>,
    /// Its commit timestamp; `None` if the key has no version.
    pub(crate) written: Option<Timestamp>,
    pub(crate) since: Timestamp,
}

/// How well stale reads of a replica have held.
#[derive(Default)]
pub(crate) struct StaleReads {
    /// The excess of failures, and the monotonic time until which they are paused.
    debt: Mutex<(u32, Duration)>,
    /// A request for a closed timestamp is under way.
    is_closing: AtomicBool,
}

impl StaleReads {
    /// Notes whether a statement with stale reads has ended without a second run.
    pub(crate) fn note_outcome(&self, has_held: bool, now: Duration) {
        let (debt, paused_until) = &mut *self.debt.lock();
        *debt = match has_held {
            true => debt.saturating_sub(1),
            false => *debt + FAILURE_COST,
        };
        if *debt >= DEBT_MAX {
            (*debt, *paused_until) = (DEBT_MAX - FAILURE_COST / 2, now + PAUSE);
        }
    }

    pub(crate) fn end_closing(&self) {
        self.is_closing.store(false, Ordering::Release);
    }
}

impl Replica {
    fn closed_age_ms(&self, at: Timestamp) -> u64 {
        (at.millis()).saturating_sub(self.state().closed_timestamp().millis())
    }

    /// Whether the caller is to request a closed timestamp for readers at `at`, and then call
    /// [`StaleReads::end_closing`].
    pub(crate) fn begin_closing(&self, at: Timestamp) -> bool {
        let is_closing = &self.state().stale_reads.is_closing;
        self.closed_age_ms(at) > CLOSED_AGE_DUE_MS && !is_closing.swap(true, Ordering::Acquire)
    }

    /// Whether stale reads are worth trying for a reader at `at`.
    pub(crate) fn serves_stale_reads(&self, at: Timestamp) -> bool {
        let paused_until = self.state().stale_reads.debt.lock().1;
        self.closed_age_ms(at) <= CLOSED_AGE_MAX_MS && self.runtime.monotonic() >= paused_until
    }

    /// Runs `read` with the closed timestamp, or with `at` if that is lower. `None` if the span has an intent.
    fn read_stale<T>(
        &self,
        span: &ReadSpan,
        at: Timestamp,
        read: impl FnOnce(Timestamp) -> Option<T>,
    ) -> Option<T> {
        let (state, epoch) = (self.state(), self.rows_epoch());
        let closed = state.closed_timestamp().min(at);
        let intent = state.intents.foreign(span, NO_TXN, Timestamp::MAX);
        if !state.serves_span(span) || !matches!(intent, Ok(None)) {
            return None;
        }
        self.check_history(closed).ok()?;
        let found = read(closed)?;
        (epoch == self.rows_epoch() && closed <= state.closed_timestamp()).then_some(found)
    }

    /// The newest version of a key here, unless it lies above `at`.
    pub(crate) fn stale_row(&self, key: &Bytes, at: Timestamp) -> Option<StaleRow> {
        self.read_stale(&ReadSpan::Point(key.clone()), at, |closed| {
            let mut versions = Lookup::single(&*self.state().engine, Space::Newest);
            let newest = mvcc::newest_stored(&mut versions, key).ok()?;
            let written = newest.as_ref().map(|(header, _)| header.commit);
            let live = newest.filter(|(header, _)| !header.tombstone);
            (written <= Some(at)).then(|| StaleRow {
                value: live.map(|(_, stored)| stored.slice_ref(Header::value_of(&stored))),
                written,
                since: closed.max(written.unwrap_or_default()),
            })
        })
    }

    /// A scan at the closed timestamp, which it returns too.
    pub(crate) fn stale_scan(
        &self,
        span: &Span,
        reverse: bool,
        at: Timestamp,
    ) -> Option<(VersionScan, Timestamp)> {
        self.read_stale(&ReadSpan::Range(span.clone()), at, |closed| {
            Some((self.scan_closed(span, reverse, closed)?.ok()?, closed))
        })
    }
}
