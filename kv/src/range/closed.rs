//! Follower reads at closed timestamps.
//!
//! A timestamp is *closed* at a replica once every commit up to it is there, as versions or still as intents.
//! The leader supplies a timestamp and the log position that closes it. Followers request these only when a
//! read needs them, so idle ranges stay quiescent. A follower serves reads up to its closed
//! timestamp, even without a leader, unless an intent blocks them.
//!
//! Invariant: every commit after that log position has a timestamp above the closed one, or already has an
//! intent. Reads on the leader rely on the same invariant.

use std::time::Duration;

use bytes::Bytes;
use pontoon_raft::LogPosition;

use crate::concurrency::ReadSpan;
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::Span;
use crate::mvcc::{self, VersionScan};
use crate::oracle::TimestampSource;
use crate::range::replica::{NO_TXN, Refusal, Replica};
use crate::timestamp::Timestamp;

/// Polling interval while waiting for an entry to be applied.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Timeout of a follower's wait to apply the entry that closes a timestamp.
const TIMEOUT: Duration = Duration::from_millis(500);

impl Replica {
    /// On the leader: returns a new timestamp, and the log position that closes it.
    pub async fn close_timestamp(
        &self,
        timestamps: &dyn TimestampSource,
    ) -> Result<(Timestamp, Option<LogPosition>), Refusal> {
        if self.leadership().is_none() {
            self.await_leadership().await?;
        }
        let upto = timestamps.now().await?;
        let all = ReadSpan::Range(self.state().descriptor().span);
        let waits = !self.state().planted.has(Fault::ClosesEarly);
        if waits {
            self.wait_for_commits(&all, NO_TXN, upto).await?;
        }
        let applied = self.state().applied().position;
        match (self.leadership(), self.state().serves_span(&all)) {
            (Some(_), true) => Ok((upto, applied)),
            // During the wait, the replica lost its leadership, or the range split or froze.
            _ => Err(Refusal::NotServed),
        }
    }

    /// On the leader: whether the log up to the index `applied` closes `at`, a timestamp from the oracle.
    pub(crate) fn is_closed_by(&self, at: Timestamp, applied: u64) -> bool {
        let state = self.state();
        let all = ReadSpan::Range(state.descriptor().span);
        // A commit is applied before it releases its latches, so they are checked first.
        self.leadership().is_some()
            && (state.latches.blocks_read(&all, at).is_none()
                || state.planted.has(Fault::ClosesEarly))
            && (state.applied_index() <= applied
                || state.planted.has(Fault::ClosesForLaggingFollower))
            && self.leadership().is_some()
            && state.serves_span(&all)
    }

    /// Adopts the leader's closed timestamp `upto` once the log position `at` is applied here. Returns false
    /// on timeout, or if the range has changed its bounds or is frozen for a merge.
    pub(crate) async fn adopt_closed_timestamp(
        &self,
        upto: Timestamp,
        at: Option<LogPosition>,
    ) -> bool {
        let generation = self.state().descriptor().generation;
        let until = self.runtime.monotonic() + TIMEOUT;
        let index = at.map_or(0, |at| at.index);
        loop {
            if let Some(closed) = self
                .state()
                .advance_closed_timestamp(upto, index, generation)
            {
                return closed;
            }
            if self.runtime.monotonic() >= until {
                return false;
            }
            self.runtime.sleep(POLL_INTERVAL).await;
        }
    }

    /// Runs `read` if `at` is closed and no intent blocks the span. Returns `None` otherwise, and if the
    /// replica does not serve the span or its rows were replaced or removed during the read.
    fn read_closed<T>(
        &self,
        span: &ReadSpan,
        at: Timestamp,
        read: impl FnOnce() -> Result<T, Error>,
    ) -> Option<Result<T, Error>> {
        let epoch = self.rows_epoch();
        if at > self.state().closed_timestamp() || !self.state().serves_span(span) {
            return None;
        }
        match self.state().intents.foreign(span, NO_TXN, at) {
            Ok(None) => {}
            Ok(Some(_)) => return None,
            Err(error) => return Some(Err(error)),
        }
        let value = self.check_history(at).and_then(|()| read());
        (epoch == self.rows_epoch() && at <= self.state().closed_timestamp()).then_some(value)
    }

    /// [`Self::get`] as a follower read; `None` if this replica cannot serve it.
    pub(crate) fn get_closed(
        &self,
        key: &[u8],
        at: Timestamp,
    ) -> Option<Result<Option<Bytes>, Error>> {
        if at > self.state().closed_timestamp() {
            return None;
        }
        let point = ReadSpan::Point(Bytes::copy_from_slice(key));
        self.read_closed(&point, at, || mvcc::get(&*self.state().engine, key, at))
    }

    /// [`Self::scan`] as a follower read; `None` if this replica cannot serve it.
    pub(crate) fn scan_closed(
        &self,
        span: &Span,
        reverse: bool,
        at: Timestamp,
    ) -> Option<Result<VersionScan, Error>> {
        if at > self.state().closed_timestamp() {
            return None;
        }
        let read = ReadSpan::Range(span.clone());
        let skipper = self.state().dead_spans.skipper(span, reverse, at);
        self.read_closed(&read, at, || {
            let snapshot = self.state().engine.snapshot();
            Ok(VersionScan::skipping(snapshot, skipper, at))
        })
    }
}
