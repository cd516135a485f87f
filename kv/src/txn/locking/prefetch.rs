//! Prefetching: reads and locks the rows of a transaction's next statements in one request.
//!
//! Updating one row of a remote range takes two requests, a read and a lock. When a client pipelines
//! statements, all their rows are known when the first starts. So a single request makes the leader lock and
//! read them in order, stopping at the first lock conflict.
//!
//! This is only an optimization: reads at a timestamp are repeatable, and the locks would be taken shortly
//! anyway. Rows are locked in statement order, because another order could introduce deadlocks.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt;
use futures::future::BoxFuture;

use crate::concurrency::LockStrength;
use crate::keys::{Key, Span, Value};
use crate::range::{PrefetchRequest, PrefetchRow, PrefetchedRow};
use crate::routing::Route;
use crate::timestamp::Timestamp;
use crate::txn::api::IsolationLevel;
use crate::txn::state::KnownValue;
use crate::txn::transaction::Txn;

/// Maximum number of rows prefetched at once and cached.
const ROWS_MAX: usize = 1_024;

/// Prefetched values and locks.
#[derive(Debug, Default)]
pub(in crate::txn) struct Prefetched {
    /// The read timestamp of `values`.
    read: Timestamp,
    values: BTreeMap<Key, Option<Value>>,
    /// Locked rows, with a lower bound on the lock strength and their last commit timestamp, if any.
    locked: BTreeMap<Key, (LockStrength, Option<Timestamp>)>,
}

impl Prefetched {
    /// The value of a key as of `read`.
    pub(in crate::txn) fn value(&self, read: Timestamp, key: &[u8]) -> KnownValue {
        let known = self.read == read && !self.values.is_empty();
        known.then(|| self.values.get(key).cloned()).flatten()
    }

    /// Consumes a prefetched lock and returns the row's last commit timestamp: `Some(None)` if the row has no
    /// version, `None` if there is no prefetched lock of at least `strength`.
    pub(in crate::txn) fn take_lock(
        &mut self,
        key: &Key,
        strength: LockStrength,
    ) -> Option<Option<Timestamp>> {
        let (held, written) = self.locked.remove(key)?;
        (held >= strength).then_some(written)
    }

    /// Has later statements request their locks again.
    pub(in crate::txn) fn forget_locks(&mut self) {
        self.locked.clear();
    }

    /// Caches `rows`, read at `read`. `weakest` is the weakest lock strength in the request, if it had locks.
    fn note(&mut self, read: Timestamp, weakest: Option<LockStrength>, rows: Vec<PrefetchedRow>) {
        if self.read != read || self.values.len() > ROWS_MAX {
            self.values.clear();
            self.read = read;
        }
        if self.locked.len() > ROWS_MAX {
            self.locked.clear();
        }
        for PrefetchedRow { key, value, locked } in rows {
            if let Some(lock) = weakest.zip(locked) {
                self.locked.insert(key.clone(), lock);
            }
            self.values.insert(key, value);
        }
    }
}

impl Txn {
    /// Prefetches and optionally locks the rows of the current and following statements, in order. Returns
    /// `None` for a follower read, or if the first row is already known or has a local leader. Covers only
    /// the range of the first row.
    pub fn prefetch(
        &self,
        rows: impl IntoIterator<Item = PrefetchRow>,
    ) -> Option<BoxFuture<'_, ()>> {
        // Without peers every leader is local, and a follower read does not go to the leader.
        if self.txn_context().router.peers.is_none() || self.inner.allows_follower_reads {
            return None;
        }
        let mut rows = rows.into_iter();
        let first = rows.next()?;
        let txn_context = self.txn_context();
        let route = txn_context.router.route(&first.key).ok()?;
        if txn_context.router.led_by(&route) == Some(txn_context.router.id())
            || self.is_known(&first.key)
        {
            return None;
        }
        let span = route.span();
        // Outside the state lock: the iterator may call into this transaction.
        let next = rows.take_while(|row| span.contains(&row.key) || !row.locks());
        let next: Vec<_> = next.take(ROWS_MAX).collect();
        let request = self.prefetch_request(&span, first, next);
        Some(self.send_prefetch(route, request).boxed())
    }

    /// Whether `key` has a buffered write or a cached value, so that reading it needs no request.
    fn is_known(&self, key: &Key) -> bool {
        let state = self.inner.state.lock();
        !matches!(self.own_write(&state, key), Ok(None))
            || state.known(key, self.read_at(&state)).is_some()
    }

    /// Builds the request from the rows in `span` that are worth prefetching.
    fn prefetch_request(
        &self,
        span: &Span,
        first: PrefetchRow,
        next: Vec<PrefetchRow>,
    ) -> PrefetchRequest {
        // At READ COMMITTED later statements read at a newer timestamp, so only their locks are useful.
        let is_read_committed = self.inner.options.isolation == IsolationLevel::ReadCommitted;
        let state = self.inner.state.lock();
        let (at, mut seen) = (self.read_at(&state), BTreeSet::from([first.key.clone()]));
        let mut rows = vec![first];
        for row in next {
            let key = &row.key;
            let is_known = state.known(key, at).is_some()
                || state.prefetched.locked.contains_key(key)
                || !matches!(self.own_write(&state, key), Ok(None));
            let is_useful = span.contains(key) && (row.locks() || !is_read_committed) && !is_known;
            if is_useful && seen.insert(key.clone()) {
                rows.push(row);
            }
        }
        PrefetchRequest {
            owner: self.owner(),
            rows,
            at,
        }
    }

    async fn send_prefetch(&self, route: Route, request: PrefetchRequest) {
        let weakest = request
            .rows
            .iter()
            .filter_map(|row| row.lock.strength())
            .min();
        if weakest.is_some() {
            // Register first, so that the locks are released even if the call fails or is cancelled.
            self.inner.state.lock().note_remote(&route);
        }
        let (read, router) = (request.at, &self.txn_context().router);
        // Errors are ignored: the statement that needs a row requests it again and gets the error.
        if let Ok(found) = router.send(&route, request, &router.deadline()).await {
            self.inner
                .state
                .lock()
                .prefetched
                .note(read, weakest, found);
        }
    }
}
