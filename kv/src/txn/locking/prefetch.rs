//! Prefetching: reads and locks the rows that a transaction is about to use, in one round of requests.
//!
//! Updating one row of a remote range takes a read and a lock, and an insert a lock for each unique key and each
//! parent. When a client pipelines statements, all their rows are known when the first starts. So a single request to
//! each range makes its leader lock and read them in order, stopping at the first lock conflict.
//!
//! This is only an optimization: reads at a timestamp are repeatable, and the locks would be taken shortly anyway.
//!
//! Invariant: a prefetch keeps only the locks that precede the first row that it did not get, so it adds no deadlock.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};

use crate::cluster::Feature;
use crate::concurrency::LockStrength;
use crate::keys::{Key, Span, Value};
use crate::range::{PrefetchLock, PrefetchRequest, PrefetchRow, PrefetchedRow};
use crate::routing::Route;
use crate::timestamp::Timestamp;
use crate::txn::api::IsolationLevel;
use crate::txn::state::{KnownValue, State};
use crate::txn::transaction::Txn;

/// Maximum number of rows prefetched at once and cached.
const ROWS_MAX: usize = 1_024;

/// Bytes of values after which the cache starts anew.
const BYTES_MAX: usize = 4 << 20;
/// The most rows of [`Txn::prefetch_all`]. The batches of a bulk write share their requests anyway.
const STATEMENT_ROWS_MAX: usize = 128;

/// Prefetched values, and the locks that need no further request.
#[derive(Debug, Default)]
pub(in crate::txn) struct Prefetched {
    /// The read timestamp of `values`.
    read: Timestamp,
    values: BTreeMap<Key, Option<Value>>,
    bytes: usize,
    locked: BTreeMap<Key, GrantedLock>,
}

/// A row lock that a leader has granted.
#[derive(Clone, Copy, Debug)]
pub(in crate::txn) struct GrantedLock {
    pub(in crate::txn) strength: LockStrength,
    /// The row's last commit timestamp, if it has a version.
    pub(in crate::txn) written: Option<Timestamp>,
    /// The transaction's read timestamp at the time of the request.
    pub(in crate::txn) read: Timestamp,
}

impl Prefetched {
    /// The value of a key as of `read`.
    pub(in crate::txn) fn value(&self, read: Timestamp, key: &[u8]) -> KnownValue {
        let known = self.read == read && !self.values.is_empty();
        known.then(|| self.values.get(key).cloned()).flatten()
    }

    fn holds(&self, key: &Key, strength: LockStrength) -> bool {
        let held = self.locked.get(key);
        held.is_some_and(|held| held.strength >= strength)
    }

    /// The last commit timestamp of a row that is locked with at least `strength`; `Some(None)` if it has no version as
    /// of `read`. A lock that admits writers serves only once.
    pub(in crate::txn) fn use_lock(
        &mut self,
        key: &Key,
        strength: LockStrength,
        read: Timestamp,
    ) -> Option<Option<Timestamp>> {
        let held = *self.locked.get(key)?;
        if held.strength <= LockStrength::KeyShare {
            self.locked.remove(key);
        }
        // The lock may have been lost, and the key inserted below a later read timestamp.
        let unknown = (held.read != read).then_some(Timestamp::ZERO);
        (held.strength >= strength).then_some(held.written.or(unknown))
    }

    /// Records a granted lock.
    pub(in crate::txn) fn note_lock(&mut self, key: Key, lock: GrantedLock) {
        if self.locked.len() > 2 * ROWS_MAX {
            self.locked.clear();
        }
        if !self.holds(&key, lock.strength) {
            self.locked.insert(key, lock);
        }
    }

    /// Has later statements request their locks again.
    pub(in crate::txn) fn forget_locks(&mut self) {
        self.locked.clear();
    }

    /// Caches values that were read at `read`.
    pub(in crate::txn) fn note_values(
        &mut self,
        read: Timestamp,
        rows: impl IntoIterator<Item = (Key, Option<Value>)>,
    ) {
        if self.read != read || self.values.len() > ROWS_MAX || self.bytes > BYTES_MAX {
            (self.read, self.bytes) = (read, 0);
            self.values.clear();
        }
        for (key, value) in rows {
            self.bytes += value.as_ref().map_or(0, Value::len);
            self.values.insert(key, value);
        }
    }
}

/// The rows that one range is asked for, each with its position among all.
struct RangePrefetch {
    route: Route,
    rows: Vec<(usize, PrefetchRow)>,
}

/// A lock that a prefetch has obtained.
struct PrefetchedLock {
    /// The position of the requested row.
    position: usize,
    key: Key,
    granted: GrantedLock,
}

impl RangePrefetch {
    /// Adds the locks among `found` to `locks`. Returns the position of the first row that `found` lacks.
    fn collect_locks(
        &self,
        (found, read): (&[PrefetchedRow], Timestamp),
        locks: &mut Vec<PrefetchedLock>,
    ) -> Option<usize> {
        let mut found = found.iter();
        for &(position, ref row) in &self.rows {
            let Some(first) = found.next() else {
                return Some(position);
            };
            let is_entry = row.row_key_prefix.is_some() && first.value.is_some();
            let second = is_entry.then(|| found.next());
            let lock = |own: &PrefetchedRow| {
                Some(PrefetchedLock {
                    position,
                    key: own.key.clone(),
                    granted: GrantedLock {
                        strength: row.lock.strength()?,
                        written: own.locked?,
                        read,
                    },
                })
            };
            locks.extend(
                [Some(first), second.flatten()]
                    .into_iter()
                    .flatten()
                    .filter_map(lock),
            );
            if second == Some(None) {
                return Some(position);
            }
        }
        None
    }
}

impl State {
    /// Records prefetched locks, for the statements that need them and for a rollback to a savepoint.
    fn note_prefetched_locks(&mut self, locks: Vec<PrefetchedLock>) {
        for lock in locks {
            self.remote_locks.note(&lock.key);
            self.lock_strengths
                .note(std::iter::once(&lock.key), lock.granted.strength);
            self.prefetched.note_lock(lock.key, lock.granted);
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
            || self.stale_source(&first.key).is_some()
        {
            return None;
        }
        let span = route.span();
        // Outside the state lock: the iterator may call into this transaction.
        let next = rows.take_while(|row| span.contains(&row.key) || !row.locks());
        let next: Vec<_> = next.take(ROWS_MAX).collect();
        let rows = self.useful_rows(&span, first, next);
        let rows = rows.into_iter().enumerate().collect();
        Some(
            self.send_prefetches(vec![RangePrefetch { route, rows }])
                .boxed(),
        )
    }

    /// Whether [`Self::prefetch_all`] may be of use for this many rows.
    pub fn may_prefetch(&self, rows: usize) -> bool {
        self.txn_context().router.has_peers()
            && rows <= STATEMENT_ROWS_MAX
            && self.supports(Feature::CombinedReads)
    }

    /// Reads and locks rows in all their ranges at once. The statement would lock them in this order. `None` if no
    /// other node has to be asked.
    pub fn prefetch_all(&self, mut rows: Vec<PrefetchRow>) -> Option<BoxFuture<'_, ()>> {
        if !self.may_prefetch(rows.len()) {
            return None;
        }
        {
            let state = self.inner.state.lock();
            rows.retain(|row| self.lacks_lock(&state, row));
        }
        rows.retain(|row| self.stale_source(&row.key).is_none());
        let router = &self.txn_context().router;
        let (mut parts, mut remote_end) = (Vec::<RangePrefetch>::new(), 0);
        for (position, row) in rows.into_iter().enumerate() {
            let Ok(route) = router.route(&row.key) else {
                break;
            };
            if router.led_by(&route) != Some(router.id()) {
                remote_end = position + 1;
            }
            match parts
                .iter_mut()
                .find(|own| own.route.range() == route.range())
            {
                Some(part) => part.rows.push((position, row)),
                None => parts.push(RangePrefetch {
                    route,
                    rows: vec![(position, row)],
                }),
            }
        }
        // The local rows after the last remote one are locked sooner by the statement itself.
        parts.retain_mut(|part| {
            part.rows.retain(|(position, _)| *position < remote_end);
            !part.rows.is_empty()
        });
        (!parts.is_empty()).then(|| self.send_prefetches(parts).boxed())
    }

    fn lacks_lock(&self, state: &State, row: &PrefetchRow) -> bool {
        let is_held = |strength| state.prefetched.holds(&row.key, strength);
        let is_referenced =
            row.lock == PrefetchLock::KeyShare && state.referenced.contains(&row.key);
        let is_through_known_entry = row.lock == PrefetchLock::KeyShare
            && (row.row_key_prefix.as_ref())
                .zip(state.known(&row.key, state.read).flatten())
                .is_some_and(|(prefix, entry)| {
                    let row = Key::from([&prefix[..], &entry].concat());
                    state.prefetched.holds(&row, LockStrength::KeyShare)
                });
        matches!(self.own_write(state, &row.key), Ok(None))
            && !(row.lock.strength().is_some_and(is_held)
                || is_referenced
                || is_through_known_entry)
    }

    /// Whether `key` has a buffered write or a cached value, so that reading it needs no request.
    fn is_known(&self, key: &Key) -> bool {
        let state = self.inner.state.lock();
        !matches!(self.own_write(&state, key), Ok(None))
            || state.known(key, self.read_at(&state)).is_some()
    }

    /// The rows in `span` that are worth prefetching.
    fn useful_rows(
        &self,
        span: &Span,
        first: PrefetchRow,
        next: Vec<PrefetchRow>,
    ) -> Vec<PrefetchRow> {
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
        rows
    }

    async fn send_prefetches(&self, parts: Vec<RangePrefetch>) {
        // A release that is still due would take the new locks away.
        self.release_undone_locks().await;
        let (read, router) = (self.read_timestamp(), &self.txn_context().router);
        let deadline = &router.deadline();
        let send = |part: &RangePrefetch| {
            let request = PrefetchRequest {
                owner: self.owner(),
                rows: part.rows.iter().map(|(_, row)| row.clone()).collect(),
                at: read,
            };
            if request.rows.iter().any(PrefetchRow::locks) {
                // Register first, so that the locks are released even if the call fails or is cancelled.
                self.inner.state.lock().note_remote(&part.route);
            }
            let route = part.route.clone();
            async move { router.send(&route, request, deadline).await }
        };
        let answers = join_all(Vec::from_iter(parts.iter().map(send))).await;
        // Errors are ignored: the statement that needs a row requests it again and gets the error.
        let answers = Vec::from_iter(answers.into_iter().map(Result::unwrap_or_default));
        let mut locks = Vec::new();
        let gaps = parts.iter().zip(&answers);
        let gaps = gaps.filter_map(|(part, found)| part.collect_locks((found, read), &mut locks));
        let first_gap = gaps.min().unwrap_or(usize::MAX);
        let (kept, premature): (Vec<_>, _) = locks
            .into_iter()
            .partition(|lock| lock.position <= first_gap);
        let mark = {
            let mut state = self.inner.state.lock();
            let values = answers
                .into_iter()
                .flatten()
                .map(|row| (row.key, row.value));
            state.prefetched.note_values(read, values);
            state.note_prefetched_locks(kept);
            // The transaction may have held one of the rows before, by a compressed lock.
            let mark =
                (!premature.is_empty() && !state.has_compressed_locks).then(|| state.lock_mark());
            state.note_prefetched_locks(premature);
            mark
        };
        if let Some(mark) = mark {
            self.release_locks_after(mark).await;
        }
    }
}
