//! [`RecentWrites`]: a bounded cache of recently written keys and their commit timestamps.
//!
//! Validation checks whether a span was written after a timestamp. If the cache covers that timestamp, the
//! cost is independent of the span's width; otherwise validation reads the store.
//!
//! Most transactions are short, so a scan of the last few writes answers. Each write adds to a budget for
//! such scans. Once that is spent, the writes are sorted into a map.
//!
//! The cache also records the newest small commit. A small commit after its own start tells a large transaction
//! that other clients are writing, and that committing in one step would delay them.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
#[cfg(test)]
use pontoon_raft::invariant::{Violation, ensure};

use crate::concurrency::ReadSpan;
use crate::keys::TABLE;
use crate::timestamp::Timestamp;

/// Maximum number of cached keys.
const KEYS_MAX: usize = 65_536;
/// Maximum bytes of cached keys.
const BYTES_MAX: usize = 4 << 20;
/// A commit with more keys clears the cache instead.
const COMMIT_KEYS_MAX: usize = 4_096;
/// Maximum keys of a small commit, whose client expects a response in milliseconds.
const SMALL_KEYS_MAX: usize = 256;
/// Scan steps (writes examined) that each write adds to the budget. That many cost less than inserting the
/// write into the map. Low in tests, to cover both the scan and the map.
const STEPS_PER_KEY: usize = if cfg!(test) { 4 } else { 512 };
/// The largest budget, which limits a scan to a few milliseconds.
const STEPS_MAX: usize = 1 << 19;

/// A write of one key.
#[derive(Debug)]
struct RecentWrite {
    key: Bytes,
    /// Hash of the key, so that a scan need not load it.
    hash: u32,
    commit: Timestamp,
    /// An upper bound of `commit` in this and all earlier writes. The log is not in commit timestamp order,
    /// so a backward scan stops by this value instead of `commit`.
    ceiling: Timestamp,
}

/// The recently written keys.
#[derive(Debug, Default)]
pub(crate) struct RecentWrites {
    /// The newest commit per key in the indexed prefix of `writes`.
    newest: BTreeMap<Bytes, Timestamp>,
    writes: VecDeque<RecentWrite>,
    /// Steps that scans of `writes` may still take.
    budget: usize,
    /// Bytes of the keys in `writes`.
    bytes: usize,
    /// Length of the prefix of `writes` indexed in `newest`. Commits only append; queries index lazily.
    indexed_len: usize,
    /// The cache covers every commit after this; `None` until the first validation enables it.
    since: Option<Timestamp>,
    /// The newest commit passed to `note`, whether or not its keys are cached.
    last: Timestamp,
    /// The newest small commit of rows of tables.
    last_small: Timestamp,
    /// Upper bound of the commits that `last` misses: those from before a restart, snapshot or merge. `None`
    /// while unknown.
    unrecorded_ceiling: Option<Timestamp>,
    /// The number of calls of [`Self::forget`].
    resets: u64,
}

impl RecentWrites {
    /// Notes that `keys` were written at `commit`. Called for every commit that is applied.
    pub(crate) fn note<'a>(
        &mut self,
        commit: Timestamp,
        keys: impl ExactSizeIterator<Item = &'a Bytes>,
    ) {
        self.last = self.last.max(commit);
        let mut keys = keys.peekable();
        if keys.len() <= SMALL_KEYS_MAX && keys.peek().and_then(|key| key.first()) == Some(&TABLE) {
            self.last_small = self.last_small.max(commit);
        }
        if self.since.is_none() {
            return;
        }
        if keys.len() > COMMIT_KEYS_MAX {
            self.clear();
            return;
        }
        self.budget = STEPS_MAX.min(self.budget + keys.len() * STEPS_PER_KEY);
        for key in keys {
            self.bytes += key.len();
            self.writes.push_back(RecentWrite {
                // Copy the key: a slice would pin its whole command in memory.
                key: Bytes::copy_from_slice(key),
                hash: crc32c::crc32c(key),
                commit,
                ceiling: self.last,
            });
        }
        while self.writes.len() > KEYS_MAX || self.bytes > BYTES_MAX {
            let Some(RecentWrite { key, commit, .. }) = self.writes.pop_front() else {
                break;
            };
            self.bytes -= key.len();
            if self.indexed_len > 0 {
                self.indexed_len -= 1;
                if self.newest.get(&key) == Some(&commit) {
                    self.newest.remove(&key);
                }
            }
            self.since = self.since.max(Some(commit));
        }
    }

    /// Notes a commit whose keys are not known.
    pub(crate) fn note_unlisted(&mut self, commit: Timestamp) {
        self.last = self.last.max(commit);
        self.clear();
    }

    /// Frees the cached keys. The cache then covers the commits after the newest one so far, which need not
    /// be the last in the log.
    pub(crate) fn clear(&mut self) {
        *self = Self {
            since: self.since.map(|since| since.max(self.last)),
            last: self.last,
            last_small: self.last_small,
            unrecorded_ceiling: self.unrecorded_ceiling,
            resets: self.resets,
            ..Self::default()
        };
    }

    /// Whether a write after `at` matches; `None` when the budget ends first.
    fn scan(&mut self, at: Timestamp, matches: impl Fn(&RecentWrite) -> bool) -> Option<bool> {
        let newest_first = self.writes.iter().rev();
        for written in newest_first.take_while(|written| written.ceiling > at) {
            debug_assert!(written.commit <= written.ceiling);
            self.budget = self.budget.checked_sub(1)?;
            if written.commit > at && matches(written) {
                return Some(true);
            }
        }
        Some(false)
    }

    /// Adds the writes that are not indexed yet to `newest`.
    fn sort(&mut self) {
        for RecentWrite { key, commit, .. } in self.writes.range(self.indexed_len..) {
            let newest = self.newest.entry(key.clone()).or_default();
            *newest = (*newest).max(*commit);
        }
        self.indexed_len = self.writes.len();
    }

    /// Records that every commit applied so far is at or below `now`.
    pub(crate) fn set_ceiling(&mut self, now: Timestamp) {
        self.unrecorded_ceiling.get_or_insert(now);
    }

    /// An upper bound of all commit timestamps in the range; `None` if none is known.
    pub(crate) fn commit_ceiling(&self) -> Option<Timestamp> {
        self.unrecorded_ceiling.map(|before| before.max(self.last))
    }

    /// The newest commit of a small transaction that has written rows of tables.
    pub(crate) fn last_small_commit(&self) -> Timestamp {
        self.last_small
    }

    /// Enables the cache. Every commit applied so far must be at or below `now`.
    pub(crate) fn begin(&mut self, now: Timestamp) {
        self.since.get_or_insert(now);
        self.set_ceiling(now);
    }

    /// The argument for [`Self::begin_after`], unless the cache is enabled.
    pub(crate) fn resets_while_off(&self) -> Option<u64> {
        self.since.is_none().then_some(self.resets)
    }

    /// [`Self::begin`] with a timestamp that was requested after [`Self::resets_while_off`]. The commits that were
    /// applied since then may lie above it, but are all noted unless the cache was reset.
    pub(crate) fn begin_after(&mut self, resets: u64, requested: Timestamp) {
        if resets == self.resets {
            self.begin(requested.max(self.last));
        }
    }

    /// Whether the span was written after `at`; `None` if the cache does not cover `at`.
    pub(crate) fn written_after(&mut self, read: &ReadSpan, at: Timestamp) -> Option<bool> {
        if self.commit_ceiling().is_some_and(|from| at >= from) {
            return Some(false);
        }
        if self.since.is_none_or(|since| at < since) {
            return None;
        }
        let scanned = match read {
            ReadSpan::Point(key) => {
                let hash = crc32c::crc32c(key);
                self.scan(at, |written| written.hash == hash && written.key == key)
            }
            ReadSpan::Range(span) => self.scan(at, |written| span.contains(&written.key)),
        };
        if scanned.is_some() {
            return scanned;
        }
        self.sort();
        Some(match read {
            ReadSpan::Point(key) => self.newest.get(key).is_some_and(|newest| *newest > at),
            ReadSpan::Range(span) if span.start < span.end => self
                .newest
                .range::<Bytes, _>(&span.start..&span.end)
                .any(|(_, newest)| *newest > at),
            ReadSpan::Range(_) => false,
        })
    }

    /// Resets the cache, after a snapshot or a merge.
    pub(crate) fn forget(&mut self) {
        *self = Self {
            resets: self.resets + 1,
            ..Self::default()
        };
    }
}

#[cfg(test)]
impl RecentWrites {
    /// Verifies the invariants.
    pub(crate) fn check(&self) -> Result<(), Violation> {
        let mut newest = Timestamp::ZERO;
        for write in &self.writes {
            newest = newest.max(write.commit);
            ensure(
                newest <= write.ceiling && write.ceiling <= self.last,
                "a ceiling bounds all earlier writes",
            )?;
        }
        let bytes: usize = self.writes.iter().map(|write| write.key.len()).sum();
        ensure(
            bytes == self.bytes && self.indexed_len <= self.writes.len(),
            "the counts of recent writes are exact",
        )
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::keys::Span;

    fn key(n: u8) -> Bytes {
        Bytes::copy_from_slice(&[n])
    }

    fn note(recent: &mut RecentWrites, commit: u64, keys: &[u8]) {
        let keys: Vec<Bytes> = keys.iter().map(|n| key(*n)).collect();
        recent.note(Timestamp(commit), keys.iter());
    }

    #[test]
    fn a_key_does_not_keep_its_command_in_memory() {
        let command = Bytes::from(vec![7; 1_000]);
        let mut recent = RecentWrites::default();
        recent.begin(Timestamp(1));
        recent.note(Timestamp(2), [command.slice(3..5)].iter());
        let point = ReadSpan::Point(command.slice(3..5));
        assert_eq!(recent.written_after(&point, Timestamp(1)), Some(true));
        drop(point);
        assert!(command.is_unique(), "the command is held by its key");
    }

    #[test]
    fn a_write_applied_out_of_timestamp_order_is_found_by_scan_and_by_map() {
        let mut recent = RecentWrites::default();
        recent.begin(Timestamp(1));
        note(&mut recent, 9, &[1]);
        note(&mut recent, 3, &[2]);
        let point = ReadSpan::Point(key(1));
        for queries in 0..=STEPS_PER_KEY {
            assert_eq!(recent.written_after(&point, Timestamp(5)), Some(true));
            assert_eq!(recent.newest.is_empty(), queries < STEPS_PER_KEY);
        }
    }

    #[test]
    fn the_map_keeps_a_key_whose_older_write_is_evicted() {
        let long = |n: u8| Bytes::from(vec![n; BYTES_MAX / 2]);
        let mut recent = RecentWrites::default();
        recent.begin(Timestamp(0));
        recent.note(Timestamp(1), [long(1)].iter());
        for (commit, n) in [(2, 1), (3, 2)] {
            recent.note(Timestamp(commit), [long(n)].iter());
            recent.budget = 0;
            let point = ReadSpan::Point(long(1));
            assert_eq!(recent.written_after(&point, Timestamp(1)), Some(true));
        }
    }

    #[test]
    fn a_large_commit_hides_no_later_commit_that_was_applied_before_it() {
        let mut recent = RecentWrites::default();
        recent.begin(Timestamp(1));
        note(&mut recent, 9, &[1]);
        note(&mut recent, 5, &[2; COMMIT_KEYS_MAX + 1]);
        note(&mut recent, 12, &[3]);
        let mut written = |n, at| recent.written_after(&ReadSpan::Point(key(n)), Timestamp(at));
        assert_eq!(written(1, 7), None);
        assert_eq!(written(1, 9), Some(false));
        assert_eq!(written(3, 9), Some(true));
    }

    #[test]
    fn long_keys_are_limited_by_their_bytes() {
        let long = |n: u8| Bytes::from(vec![n; BYTES_MAX / 100]);
        let mut recent = RecentWrites::default();
        recent.begin(Timestamp(0));
        for n in 1..=150 {
            recent.note(Timestamp(n.into()), [long(n)].iter());
        }
        let mut written = |n, at| recent.written_after(&ReadSpan::Point(long(n)), Timestamp(at));
        assert_eq!(written(50, 49), None);
        assert_eq!(written(50, 50), Some(false));
        assert_eq!(written(51, 50), Some(true));
    }

    #[test]
    fn writes_before_the_cache_is_enabled_are_unknown() {
        let mut recent = RecentWrites::default();
        note(&mut recent, 7, &[1]);
        assert_eq!(recent.commit_ceiling(), None);
        recent.set_ceiling(Timestamp(9));
        assert_eq!(recent.commit_ceiling(), Some(Timestamp(9)));
        // A later log entry may have an earlier timestamp.
        note(&mut recent, 8, &[1]);
        assert_eq!(recent.commit_ceiling(), Some(Timestamp(9)));
        note(&mut recent, 12, &[1]);
        assert_eq!(recent.commit_ceiling(), Some(Timestamp(12)));
        recent.set_ceiling(Timestamp(20));
        assert_eq!(recent.commit_ceiling(), Some(Timestamp(12)));
        recent.forget();
        assert_eq!(recent.commit_ceiling(), None);
        let point = ReadSpan::Point(key(1));
        assert_eq!(recent.written_after(&point, Timestamp(30)), None);
    }

    proptest! {
        /// Results reflect all commits, however queries and commits interleave.
        #[test]
        fn results_reflect_all_commits(
            steps in proptest::collection::vec((1..200_u64, 0..6_u8, 0..6_u8, any::<bool>()), 1..60)
        ) {
            let mut recent = RecentWrites::default();
            recent.begin(Timestamp(100));
            let mut commits = Vec::new();
            for (n, a, b, runs_query) in steps {
                let commit = 100 + n;
                note(&mut recent, commit, &[a, b]);
                commits.extend([(a, commit), (b, commit)]);
                if !runs_query {
                    continue;
                }
                let at = Timestamp(100 + n.wrapping_mul(7) % 200);
                let point = ReadSpan::Point(key(a));
                let written = commits.iter().any(|(k, commit)| *k == a && Timestamp(*commit) > at);
                prop_assert_eq!(recent.written_after(&point, at), Some(written));
                let (start, end) = (a.min(b), a.max(b));
                let span = ReadSpan::Range(Span { start: key(start), end: key(end) });
                let written = commits
                    .iter()
                    .any(|(k, commit)| (start..end).contains(k) && Timestamp(*commit) > at);
                prop_assert_eq!(recent.written_after(&span, at), Some(written));
            }
        }

        /// Only queries that reach back to evicted writes return `None`.
        #[test]
        fn only_queries_that_reach_evicted_writes_are_unknown(
            evicted in 1..40_usize, runs_query in any::<bool>(), has_scan_budget in any::<bool>()
        ) {
            let mut recent = RecentWrites::default();
            recent.begin(Timestamp(1));
            let many: Vec<Bytes> = (0..COMMIT_KEYS_MAX as u64)
                .map(|n| Bytes::copy_from_slice(&n.to_be_bytes()))
                .collect();
            let commits = KEYS_MAX / COMMIT_KEYS_MAX + evicted;
            for n in 0..commits as u64 {
                recent.note(Timestamp(10 + n), many.iter());
                if !has_scan_budget {
                    recent.budget = 0;
                }
                if runs_query {
                    let read = ReadSpan::Point(many[0].clone());
                    prop_assert_eq!(recent.written_after(&read, Timestamp(9 + n)), Some(true));
                }
            }
            prop_assert!(recent.writes.len() <= KEYS_MAX);
            let newest = Timestamp(9 + commits as u64);
            let read = ReadSpan::Point(many[0].clone());
            prop_assert_eq!(recent.written_after(&read, newest), Some(false));
            prop_assert_eq!(recent.written_after(&read, Timestamp(newest.0 - 1)), Some(true));
            prop_assert_eq!(recent.written_after(&read, Timestamp(5)), None);
        }
    }
}
