//! [`Window`]: the timestamps that the oracle, the leader of the system range, may issue. They lie below a
//! bound that it has replicated, so that its successor can start above them. The window also tracks the
//! timestamp of the last catalog change, which it reports with each new timestamp.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
#[cfg(test)]
use pontoon_raft::invariant::{Violation, ensure};

use super::OracleReading;
use crate::fault::{Fault, Planted};
use crate::timestamp::Timestamp;

/// How far ahead of the wall clock a window reaches. A *refill* extends the window by replicating a new bound.
pub const WINDOW_MS: u64 = 3_000;

/// The timestamp window of the current term. All methods may be called concurrently.
#[derive(Debug, Default)]
pub struct Window {
    /// The last timestamp handed out.
    last: AtomicU64,
    /// The replicated bound: everything handed out lies below.
    limit: AtomicU64,
    /// The term that owns the window; 0 for none.
    term: AtomicU64,
    /// The timestamp of the last catalog change, under any leader; `u64::MAX` while one is being issued.
    catalog_changed_at: AtomicU64,
    /// Serializes updates of `catalog_changed_at`.
    catalog_change_lock: Mutex<()>,
    /// The fault that a test injects, if any.
    pub(crate) planted: Planted,
}

impl Window {
    /// The next timestamp, at or above the wall clock, if `term` has a window with room.
    ///
    /// Ordering: sequentially consistent. A commit latches its keys before it takes its timestamp, so if a
    /// reader takes a timestamp and then finds a key unlatched, later commits of that key get a higher one.
    pub fn take(&self, term: u64, wall_ms: u64) -> Option<OracleReading> {
        self.take_block(term, wall_ms, 1)
    }

    /// Like [`Self::take`], but reserves `count` consecutive timestamps and returns the first.
    pub fn take_block(&self, term: u64, wall_ms: u64, count: u32) -> Option<OracleReading> {
        let at = self.take_timestamps(term, wall_ms, count)?;
        // Invariant: loaded after the timestamp is taken. A catalog change with a smaller timestamp
        // updates `catalog_changed_at` before taking its own.
        let catalog_changed_at = Timestamp(self.catalog_changed_at.load(Ordering::SeqCst));
        Some(OracleReading {
            at,
            catalog_changed_at,
        })
    }

    /// Like [`Self::take`], for a catalog change. The timestamp must be replicated before use, so that
    /// later leaders report it too.
    pub fn for_catalog_change(&self, term: u64, wall_ms: u64) -> Option<Timestamp> {
        let _guard = self.catalog_change_lock.lock();
        // Invariant: set before the timestamp is taken, so that callers with a larger one see it.
        let before = self.catalog_changed_at.swap(u64::MAX, Ordering::SeqCst);
        let taken = self.take_timestamps(term, wall_ms, 1);
        let catalog_changed_at = taken.map_or(before, |taken| taken.0);
        debug_assert!(
            before <= catalog_changed_at,
            "Invariant: catalog changes are in order"
        );
        self.catalog_changed_at
            .store(catalog_changed_at, Ordering::SeqCst);
        taken
    }

    fn take_timestamps(&self, term: u64, wall_ms: u64, count: u32) -> Option<Timestamp> {
        if self.term.load(Ordering::SeqCst) != term {
            return None;
        }
        let wall = Timestamp::from_millis(wall_ms).0;
        let limit = self.limit.load(Ordering::SeqCst);
        let more = u64::from(count.max(1) - 1);
        let end = |last: u64| Some((last + 1).max(wall) + more).filter(|end| *end < limit);
        let last = self
            .last
            .try_update(Ordering::SeqCst, Ordering::SeqCst, end)
            .ok()?;
        let taken = end(last)? - more;
        debug_assert!(
            last < taken && taken + more < limit,
            "Invariant: below a replicated bound"
        );
        Some(Timestamp(taken))
    }

    /// The bound that a refill should replicate: one window above the last timestamp and the wall clock, and
    /// above `replicated`, the highest bound so far.
    pub fn next_bound(&self, wall_ms: u64, replicated: u64) -> u64 {
        let wall = Timestamp::from_millis(wall_ms).0;
        let base = self.last.load(Ordering::SeqCst).max(wall);
        let bound = base.saturating_add(Timestamp::from_millis(WINDOW_MS).0);
        // A new leader begins above the old bound, and needs room there even if its clock is far behind.
        bound.max(replicated.saturating_add(Timestamp::from_millis(WINDOW_MS / 2).0))
    }

    /// Extends the window to `bound`, which was replicated in `term`. `before` is the previous highest bound;
    /// no catalog change under earlier leaders lies above `catalog_changed_at`.
    pub fn open(&self, term: u64, before: u64, catalog_changed_at: u64, bound: u64) {
        if self.term.load(Ordering::SeqCst) != term {
            let _guard = self.catalog_change_lock.lock();
            self.term.store(0, Ordering::SeqCst);
            self.last.fetch_max(before, Ordering::SeqCst);
            let catalog_changed_at = match self.planted.has(Fault::ForgetCatalogChange) {
                true => 0,
                false => catalog_changed_at,
            };
            self.catalog_changed_at
                .fetch_max(catalog_changed_at, Ordering::SeqCst);
        }
        self.limit.fetch_max(bound, Ordering::SeqCst);
        self.term.store(term, Ordering::SeqCst);
    }

    /// Whether the window of `term` is so short that it should be refilled ahead of need.
    pub fn wants_refill(&self, term: u64, wall_ms: u64) -> bool {
        let base = self
            .last
            .load(Ordering::SeqCst)
            .max(Timestamp::from_millis(wall_ms).0);
        let left = self.limit.load(Ordering::SeqCst).saturating_sub(base);
        self.term.load(Ordering::SeqCst) != term || left < Timestamp::from_millis(WINDOW_MS / 2).0
    }

    /// Whether `term` has opened the window.
    pub(crate) fn is_open_in(&self, term: u64) -> bool {
        self.term.load(Ordering::SeqCst) == term
    }

    /// The last timestamp handed out here.
    pub fn last(&self) -> Timestamp {
        Timestamp(self.last.load(Ordering::SeqCst))
    }
}

#[cfg(test)]
impl Window {
    /// Verifies the invariants; `replicated` is the highest replicated bound, if known.
    pub(crate) fn check(&self, replicated: Option<u64>) -> Result<(), Violation> {
        let limit = self.limit.load(Ordering::SeqCst);
        ensure(
            limit == 0 || self.last().0 < limit,
            "timestamps stay below the window's bound",
        )?;
        ensure(
            replicated.is_none_or(|bound| limit <= bound),
            "the window's bound is replicated",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_timestamp_is_issued_beyond_the_bound_or_in_another_term() {
        let window = Window::default();
        assert_eq!(window.take(1, 5), None);
        let bound = window.next_bound(5, 0);
        window.open(1, 0, 0, bound);
        assert_eq!(window.take(2, 5), None);
        let next = |wall_ms| window.take(1, wall_ms).map(|reading| reading.at);
        assert_eq!(next(5), Some(Timestamp::from_millis(5)));
        assert_eq!(next(4), Some(Timestamp(Timestamp::from_millis(5).0 + 1)));
        assert_eq!(window.take(1, 5 + WINDOW_MS), None);
        let block = window.take_block(1, 4, 10).map(|reading| reading.at);
        assert_eq!(block, Some(Timestamp(Timestamp::from_millis(5).0 + 2)));
        assert_eq!(next(4), Some(Timestamp(Timestamp::from_millis(5).0 + 12)));
        assert_eq!(window.take_block(1, 5 + WINDOW_MS - 1, 1 << 20), None);
        assert!(window.wants_refill(1, 5 + WINDOW_MS / 2 + 1));
        assert!(!window.wants_refill(1, 5));
    }

    #[test]
    fn a_new_leader_begins_above_the_old_bound() {
        let window = Window::default();
        let old = Timestamp::from_millis(90_000).0;
        // Its clock is far behind.
        let bound = window.next_bound(5, old);
        let catalog_changed_at = Timestamp(old - 7);
        window.open(7, old, catalog_changed_at.0, bound);
        let first = window.take(7, 5).unwrap();
        assert!(first.at.0 > old && first.at.0 < bound);
        assert_eq!(
            first.catalog_changed_at, catalog_changed_at,
            "by an earlier leader"
        );
    }

    #[test]
    fn later_timestamps_report_the_catalog_change() {
        let window = Window::default();
        assert_eq!(window.for_catalog_change(1, 5), None);
        window.open(1, 0, 0, u64::MAX);
        let before = window.take(1, 5).unwrap();
        assert!(
            before.catalog_unchanged_since(Timestamp::ZERO),
            "{before:?}"
        );
        let catalog_changed_at = window.for_catalog_change(1, 5).unwrap();
        assert_eq!(window.for_catalog_change(2, 5), None);
        let after = window.take_block(1, 5, 7).unwrap();
        assert!(before.at < catalog_changed_at && catalog_changed_at < after.at);
        assert_eq!(after.catalog_changed_at, catalog_changed_at);
        assert!(
            after.catalog_unchanged_since(catalog_changed_at)
                && !after.catalog_unchanged_since(before.at)
        );
    }

    #[test]
    fn concurrent_readings_report_every_earlier_catalog_change() {
        let window = Window::default();
        window.open(1, 0, 0, u64::MAX);
        let (taken, catalog_changed_at) = std::thread::scope(|scope| {
            let take = || (0..20_000).filter_map(|_| window.take(1, 3)).collect();
            let for_catalog_change = || {
                (0..2_000)
                    .filter_map(|_| window.for_catalog_change(1, 3))
                    .collect()
            };
            let taking = [scope.spawn(take), scope.spawn(take)];
            let changing = [
                scope.spawn(for_catalog_change),
                scope.spawn(for_catalog_change),
            ];
            let taken: Vec<Vec<OracleReading>> = taking.map(|thread| thread.join().unwrap()).into();
            let catalog_changed_at: Vec<Vec<Timestamp>> =
                changing.map(|thread| thread.join().unwrap()).into();
            (taken.concat(), catalog_changed_at.concat())
        });
        let mut catalog_changed_at = catalog_changed_at;
        catalog_changed_at.sort();
        for reading in taken {
            let below = catalog_changed_at
                .partition_point(|catalog_changed_at| *catalog_changed_at < reading.at);
            let last = below
                .checked_sub(1)
                .map_or(Timestamp::ZERO, |at| catalog_changed_at[at]);
            assert!(
                last <= reading.catalog_changed_at,
                "{last} was issued before {reading:?}"
            );
        }
    }

    #[test]
    fn threads_get_distinct_increasing_timestamps() {
        let window = Window::default();
        window.open(1, 0, 0, u64::MAX);
        let mut all: Vec<Timestamp> = std::thread::scope(|scope| {
            let take = || {
                let taken = (0..5_000).filter_map(|_| window.take(1, 3));
                let taken: Vec<_> = taken.map(|reading| reading.at).collect();
                assert!(taken.is_sorted_by(|a, b| a < b));
                taken
            };
            let threads: Vec<_> = (0..4).map(|_| scope.spawn(take)).collect();
            threads
                .into_iter()
                .flat_map(|thread| thread.join().unwrap())
                .collect()
        });
        all.sort();
        all.dedup();
        assert_eq!(all.len(), 20_000);
    }
}
