//! *Early starts*: a transaction of one statement begins at a spare timestamp, and does its work beside the request to
//! the oracle, or under a lease without one.
//!
//! Its snapshot may lack commits that were acknowledged before it began. So it reveals nothing before
//! [`Txn::confirm_start`], and validates its reads at every isolation level. After a conflict the caller repeats the
//! statement in [`Txn::begin_retry`]. It waits for no lock, since a newer snapshot may not need that lock.
//!
//! Invariant: a confirmed transaction without writes has read the state at the last timestamp that was issued before it
//! began. One with writes has the catalog of that timestamp, and is validated at its commit timestamp.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::{BoxFuture, join};
use parking_lot::Mutex;

use crate::concurrency::ReadSpan;
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{CATALOG_VERSION, Key, Span};
use crate::oracle::{OracleReading, RequestedReading, SpareReading};
use crate::range::{DeferredLocks, ReadEntry, not_current};
use crate::timestamp::Timestamp;
use crate::txn::{Txn, TxnContext, TxnOptions};

/// The spans that remote leaders have found to be current are listed up to this number.
const CURRENT_SPANS_MAX: usize = 256;

/// What is known of a transaction that has started early.
pub(super) struct EarlyStart {
    /// Its first read timestamp.
    read: Timestamp,
    /// See [`SpareReading::fresh`].
    fresh: Option<RequestedReading>,
    current: Mutex<CurrentReads>,
}

#[derive(Default)]
struct CurrentReads {
    keys: BTreeSet<Key>,
    spans: Vec<Span>,
}

impl CurrentReads {
    fn contains(&self, read: &ReadSpan) -> bool {
        matches!(read, ReadSpan::Point(key) if self.keys.contains(key))
            || self.spans.iter().any(|span| read.lies_in(span))
    }
}

impl EarlyStart {
    pub(super) fn note_current(&self, reads: Vec<ReadEntry>) {
        let mut current = self.current.lock();
        for read in reads {
            match read.span {
                ReadSpan::Point(key) => drop(current.keys.insert(key)),
                ReadSpan::Range(span) if current.spans.len() < CURRENT_SPANS_MAX => {
                    current.spans.push(span)
                }
                ReadSpan::Range(_) => {}
            }
        }
    }
}

impl Txn {
    /// Begins at a spare timestamp; `None` if the node has none, or needs none.
    pub(super) fn begin_early(txn_context: &Arc<TxnContext>, options: &TxnOptions) -> Option<Self> {
        // A client often reads what it has just written. The lease covers only the commits before its check.
        let last_commit = Timestamp(txn_context.last_commit.load(Ordering::Relaxed));
        let known_change = txn_context.last_catalog_change();
        let SpareReading { spare, fresh } =
            txn_context.router.timestamps.try_spare(known_change)?;
        let read = spare.at.max(last_commit);
        txn_context.active.enter(|| Some(spare.at));
        let current = Mutex::default();
        let early = Box::new(EarlyStart {
            read,
            fresh,
            current,
        });
        let txn = Self::begun(txn_context, options.clone(), spare, false, Some(early));
        txn.inner.state.lock().read = read;
        Some(txn)
    }

    /// Whether it has to be confirmed: it has begun at a spare timestamp, or is [optimistic](Self::allow_optimism).
    #[inline]
    pub fn is_early(&self) -> bool {
        self.inner.early.is_some() || self.is_optimistic()
    }

    /// Whether it [is early](Self::is_early), or may become so.
    #[inline]
    pub fn may_be_early(&self) -> bool {
        self.is_early() || self.inner.allows_optimism.load(Ordering::Relaxed)
    }

    /// Its early start, if `at` is the read timestamp of that.
    pub(super) fn early_at(&self, at: Timestamp) -> Option<&EarlyStart> {
        self.inner.early.as_deref().filter(|early| early.read == at)
    }

    /// Precedes work that depends on a timestamp from after the statement's arrival, or on the present rows.
    ///
    /// # Errors
    /// [`Error::Conflict`] after an early start.
    #[inline]
    pub fn require_fresh_start(&self) -> Result<(), Error> {
        self.end_optimism();
        match self.is_early() {
            true => Err(not_current()),
            false => Ok(()),
        }
    }

    /// The reading that was requested at an early start, if one was.
    pub(super) async fn requested_reading(&self) -> Result<Option<OracleReading>, Error> {
        match self
            .inner
            .early
            .as_ref()
            .and_then(|early| early.fresh.clone())
        {
            Some(requested) => requested.await.map(Some),
            None => Ok(None),
        }
    }

    /// Shows that an early start has missed nothing. Call it after the last read, before the commit and before the client
    /// learns of any result.
    ///
    /// # Errors
    /// [`Error::Conflict`] if it may have.
    pub fn confirm_start(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.end_optimism();
            let (router, (reads, locks)) = (&self.txn_context().router, self.unchecked());
            if !reads.is_empty() {
                let unlocked = router.check_locks(locks.as_ref());
                match join(router.are_current(reads), unlocked).await {
                    (Ok(true), Ok(())) => self.note_optimism(true),
                    (current, _) => return current.and(Err(not_current())),
                }
            }
            let has_writes = !self.inner.state.lock().writes.is_empty();
            let requested = self
                .inner
                .early
                .as_ref()
                .and_then(|early| early.fresh.as_ref());
            if has_writes && requested.is_some() {
                // The commit's timestamp reports a change as well, and without a wait.
                let version = [Key::from_static(CATALOG_VERSION)];
                self.require_unchanged(&version, self.inner.start);
                return Ok(());
            }
            match self.requested_reading().await? {
                Some(fresh) if !fresh.catalog_unchanged_since(self.inner.start) => {
                    Err(not_current())
                }
                _ => Ok(()),
            }
        })
    }

    /// The reads that are not known to be current and the deferred locks, unless a commit checks them.
    fn unchecked(&self) -> (Vec<ReadEntry>, Option<DeferredLocks>) {
        let state = self.inner.state.lock();
        if !state.writes.is_empty() {
            return (Vec::new(), None);
        }
        let mut reads = state.optimism.reads().to_vec();
        let is_trusting = (self.txn_context().router.planted).has(Fault::TrustsEarlyReads);
        // Otherwise a refresh has validated them.
        if let Some(early) = self.early_at(state.read).filter(|_| !is_trusting) {
            let current = early.current.lock();
            let unchecked = (state.reads.entries()).filter(|read| !current.contains(&read.span));
            reads.extend(unchecked.cloned());
        }
        (reads, self.deferred_locks(&state))
    }
}
