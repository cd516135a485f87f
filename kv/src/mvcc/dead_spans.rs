//! [`DeadSpans`]: the spans of a replica that hold only deleted keys, which scans skip with one seek.
//!
//! A tombstone stays for the retention of history, so the head of a queue has one for every finished job. The first
//! scan that crosses many of them records their span, and a write removes its key from the span. The spans are
//! in memory only.
//!
//! Invariant: among the published writes, the newest version of each key in a span is a tombstone at or below the
//! span's `since`. A reader waits until the commits at or below its timestamp are published, so at or above `since`
//! it misses no row.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;

use crate::keys::{Span, after};
use crate::mvcc::read::newest_in_span;
use crate::storage::Engine;
use crate::timestamp::Timestamp;

/// Stepping over this many tombstones costs more than a seek.
const RUN_KEYS_MIN: u64 = if cfg!(test) { 2 } else { 24 };
/// Spans per replica. Beyond it, the smaller half is dropped.
const SPANS_MAX: usize = if cfg!(test) { 16 } else { 4_096 };
/// A longer key bounds no span, which limits their memory.
const BOUND_BYTES_MAX: usize = 1_024;
/// Adjacent spans merge if they have at most this many keys for each millisecond since the later one's last
/// deletion. A reader with a slightly older timestamp thus loses only a small span.
const MERGED_KEYS_PER_MS: u64 = 16;

/// A span without its start.
#[derive(Clone, Debug)]
struct DeadSpan {
    end: Bytes,
    /// [`Timestamp::MAX`] until the span is verified.
    since: Timestamp,
    /// Identifies the call that verifies it.
    recording: u64,
    /// An estimate of its tombstones.
    keys: u64,
}

/// Disjoint spans by their start.
#[derive(Default)]
struct DeadSpanMap {
    by_start: BTreeMap<Bytes, DeadSpan>,
    recordings: u64,
}

impl DeadSpanMap {
    /// The span that holds `position` or, in reverse, the keys just below it.
    fn at(&self, position: &[u8], reverse: bool) -> Option<(&Bytes, &DeadSpan)> {
        use std::ops::Bound::{Excluded, Included, Unbounded};
        let upto = if reverse {
            Excluded(position)
        } else {
            Included(position)
        };
        let last = self
            .by_start
            .range::<[u8], _>((Unbounded, upto))
            .next_back();
        last.filter(|(_, dead)| *position < *dead.end || (reverse && *position == *dead.end))
    }

    /// Removes the keys of `span` from all spans.
    fn carve(&mut self, span: &Span) {
        while let Some((start, dead)) = self.by_start.range::<Bytes, _>(..&span.end).next_back()
            && dead.end > span.start
        {
            let (start, dead) = (start.clone(), dead.clone());
            self.by_start.remove(&start);
            let whole = Span {
                start,
                end: dead.end,
            };
            for Span { start, end } in whole.without(span).into_iter().filter(has_short_bounds) {
                let keys = dead.keys.div_ceil(2);
                self.by_start.insert(start, DeadSpan { end, keys, ..dead });
            }
        }
        if self.by_start.len() >= SPANS_MAX {
            let mut all = Vec::from_iter(std::mem::take(&mut self.by_start));
            all.sort_by_key(|(_, dead)| dead.keys);
            self.by_start.extend(all.split_off(SPANS_MAX / 2));
        }
    }

    /// Merges the chain of adjacent spans around `position`, as far as [`MERGED_KEYS_PER_MS`] allows.
    fn merge_around(&mut self, mut position: Bytes, now: Timestamp) {
        while let Some((start, _)) = self.at(&position, true) {
            position = start.clone();
        }
        while let Some(first) = self.by_start.get(&position).cloned()
            && let Some(mut next) = self.by_start.get(&first.end).cloned()
        {
            (next.since, next.keys) = (first.since.max(next.since), first.keys + next.keys);
            let age_ms = now.millis().saturating_sub(next.since.millis());
            if next.keys < age_ms.saturating_mul(MERGED_KEYS_PER_MS) {
                self.by_start.remove(&first.end);
                self.by_start.insert(position.clone(), next);
            } else {
                position = first.end;
            }
        }
    }
}

fn has_short_bounds(span: &Span) -> bool {
    span.start.len().max(span.end.len()) <= BOUND_BYTES_MAX
}

/// The dead spans of one replica.
pub(crate) struct DeadSpans {
    engine: Arc<dyn Engine>,
    /// The replica's safe point. Tombstones at or below it may have been collected.
    safe_point: Arc<AtomicU64>,
    map: RwLock<DeadSpanMap>,
    /// Counts the calls of [`Self::forget`], under the lock of `map`.
    epoch: AtomicU64,
}

impl DeadSpans {
    pub(crate) fn new(engine: Arc<dyn Engine>, safe_point: Arc<AtomicU64>) -> Self {
        Self {
            engine,
            safe_point,
            map: RwLock::default(),
            epoch: AtomicU64::new(0),
        }
    }

    /// Publishes writes that are in the engine.
    pub(crate) fn note<'a>(&self, keys: impl Iterator<Item = &'a Bytes>) {
        let mut map = self.map.write();
        if map.by_start.is_empty() {
            return;
        }
        for key in keys {
            if map.at(key, false).is_some() {
                map.carve(&Span::point(key));
            }
        }
    }

    /// Publishes writes to unlisted keys of a span.
    pub(crate) fn note_span(&self, span: &Span) {
        self.map.write().carve(span);
    }

    /// Drops all spans, when the replica's bounds change or its rows are replaced. Running scans stop using them.
    pub(crate) fn forget(&self) {
        let mut map = self.map.write();
        map.by_start.clear();
        self.epoch.fetch_add(1, Ordering::SeqCst);
    }

    /// The state for a scan. The caller checks afterwards that the replica serves `span`.
    pub(crate) fn skipper(
        self: &Arc<Self>,
        span: &Span,
        reverse: bool,
        at: Timestamp,
    ) -> DeadKeySkipper {
        DeadKeySkipper {
            spans: Arc::clone(self),
            epoch: self.epoch.load(Ordering::SeqCst),
            rest: span.clone(),
            reverse,
            at,
            run_from: None,
            run_keys: 0,
            last_key: Vec::new(),
        }
    }
}

/// Finds and skips the runs of tombstones in one scan.
pub(crate) struct DeadKeySkipper {
    spans: Arc<DeadSpans>,
    epoch: u64,
    /// The span of the current cursor.
    rest: Span,
    reverse: bool,
    at: Timestamp,
    /// The bound from which the scan has met only tombstones, their number, and the last of them.
    run_from: Option<Bytes>,
    run_keys: u64,
    last_key: Vec<u8>,
}

impl DeadKeySkipper {
    fn is_current(&self) -> bool {
        self.spans.epoch.load(Ordering::SeqCst) == self.epoch
    }

    fn front(&mut self) -> &mut Bytes {
        if self.reverse {
            &mut self.rest.end
        } else {
            &mut self.rest.start
        }
    }

    /// The span and direction of the next cursor, which begins beyond all dead spans at the scan's position.
    pub(super) fn seek(&mut self) -> (&Span, bool) {
        let mut position = self.front().clone();
        let map = self.spans.map.read();
        while let Some((start, dead)) = map.at(&position, self.reverse)
            && dead.since <= self.at
            && self.is_current()
        {
            position = if self.reverse { start } else { &dead.end }.clone();
        }
        drop(map);
        (self.run_from, self.run_keys) = (Some(position.clone()), 0);
        *self.front() = position;
        (&self.rest, self.reverse)
    }

    /// Notes a tombstone at or below the scan's timestamp. Returns whether the scan should [`Self::seek`].
    pub(super) fn meets_tombstone(&mut self, key: &[u8]) -> bool {
        let map = self.spans.map.read();
        let known = map.at(key, false).filter(|_| self.is_current());
        let known = known.map(|(start, dead)| (start.clone(), dead.clone()));
        drop(map);
        match known {
            Some((start, dead)) if dead.since <= self.at => {
                let (near, far) = if self.reverse {
                    (dead.end, start)
                } else {
                    (start, dead.end)
                };
                // Even a short run saves a seek if it extends a span.
                self.record_run(near);
                *self.front() = far;
                return true;
            }
            Some(_) => self.end_run(),
            None => {
                self.run_from
                    .get_or_insert_with(|| bound(key, self.reverse));
                self.run_keys += 1;
                key.clone_into(&mut self.last_key);
            }
        }
        false
    }

    /// Notes any other version, or the end of the scan.
    #[inline]
    pub(super) fn end_run(&mut self) {
        if self.run_keys >= RUN_KEYS_MIN {
            self.record_run(bound(&self.last_key, !self.reverse));
        }
        (self.run_from, self.run_keys) = (None, 0);
    }

    /// Records the current run, which ends at the bound `to`.
    ///
    /// The scan's snapshot lacks later writes. So the span first enters the map unverified, where writes carve
    /// it, and a new snapshot then shows the writes that were published before.
    fn record_run(&mut self, to: Bytes) {
        let Some(from) = self.run_from.take() else {
            return;
        };
        let (start, end) = if self.reverse { (to, from) } else { (from, to) };
        let span = Span { start, end };
        let mut map = self.spans.map.write();
        if span.start >= span.end || !has_short_bounds(&span) || !self.is_current() {
            return;
        }
        map.carve(&span);
        map.recordings += 1;
        let (recording, keys, end) = (map.recordings, self.run_keys, span.end.clone());
        map.by_start.insert(
            span.start.clone(),
            DeadSpan {
                end,
                since: Timestamp::MAX,
                recording,
                keys,
            },
        );
        drop(map);

        let (mut since, mut is_dead) = (Timestamp::ZERO, true);
        let scanned = newest_in_span(&*self.spans.engine, &span.start, &span.end, |_, newest| {
            (since, is_dead) = (since.max(newest.commit), newest.tombstone);
            if is_dead {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        let since = since.max(Timestamp(self.spans.safe_point.load(Ordering::Acquire)));
        let mut map = self.spans.map.write();
        if scanned.is_err() || !is_dead {
            return map.carve(&span);
        }
        let parts = map.by_start.range_mut::<Bytes, _>(&span.start..&span.end);
        parts
            .filter(|(_, part)| part.recording == recording)
            .for_each(|(_, part)| part.since = since);
        map.merge_around(span.start, self.at);
    }
}

/// The bound just above or below a key.
fn bound(key: &[u8], is_above: bool) -> Bytes {
    if is_above {
        after(key)
    } else {
        Bytes::copy_from_slice(key)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::mvcc::{Replaced, VersionScan, Write, encode_version, stage};
    use crate::storage::{Lookup, MemoryEngine, Space, WriteBatch};

    fn empty() -> Arc<DeadSpans> {
        Arc::new(DeadSpans::new(
            Arc::new(MemoryEngine::default()),
            Arc::default(),
        ))
    }

    /// Steps are far enough apart for spans to merge.
    fn time(step: usize) -> Timestamp {
        Timestamp((step as u64 + 1) << 20)
    }

    fn span(from: u8, to: u8) -> Span {
        Span {
            start: vec![from].into(),
            end: vec![to].into(),
        }
    }

    fn write(spans: &DeadSpans, key: u8, is_live: bool, at: Timestamp) {
        let (mut stored, mut batch) = (Vec::new(), WriteBatch::default());
        encode_version(&mut stored, at, at, is_live.then_some(&[1]));
        let write = Write {
            key: vec![key].into(),
            stored: stored.into(),
            replaces: Replaced::Unknown,
        };
        stage(
            &mut Lookup::single(&*spans.engine, Space::Newest),
            &write,
            None,
            &mut batch,
        )
        .unwrap();
        spans.engine.write(batch).unwrap();
        spans.note([&write.key].into_iter());
    }

    fn keys(mut scan: VersionScan, by_visitor: bool) -> Vec<u8> {
        let mut keys = Vec::new();
        let mut visit = |key: &[u8], _: &[u8]| {
            keys.push(key[0]);
            keys.len() % 2 == 0
        };
        while by_visitor && scan.for_each(&mut visit).unwrap() {}
        keys.extend(std::iter::from_fn(|| scan.next().unwrap()).map(|(key, _)| key[0]));
        keys
    }

    #[test]
    fn the_second_scan_starts_beyond_the_deleted_keys() {
        let (spans, all) = (empty(), span(0, 99));
        (0..30).for_each(|key| write(&spans, key, key == 15, time(1)));
        for (reverse, rest) in [
            (
                false,
                Span {
                    start: after(&[14]),
                    ..all.clone()
                },
            ),
            (true, span(0, 16)),
        ] {
            let skipper = |step| spans.skipper(&all, reverse, time(step));
            assert_eq!(
                keys(
                    VersionScan::skipping(spans.engine.snapshot(), skipper(1), time(1)),
                    reverse
                ),
                [15]
            );
            assert_eq!(skipper(1).seek().0, &rest);
            assert!((0..30).all(|key| skipper(0).seek().0.contains(&[key])));
        }
    }

    proptest! {
        #[test]
        fn skipping_changes_no_scan(
            steps in prop::collection::vec((0..24_u8, 0..4_u8, 0..8_u8, 12..30_u8, 0..5_usize, any::<bool>()), 1..90)
        ) {
            let spans = empty();
            for (step, (key, kind, from, to, age, reverse)) in steps.into_iter().enumerate() {
                let (read, at) = (span(from, to), time(step.saturating_sub(age * age)));
                let plain = VersionScan::new(spans.engine.snapshot(), &read.start, &read.end, reverse, at);
                let skipping = VersionScan::skipping(spans.engine.snapshot(), spans.skipper(&read, reverse, at), at);
                write(&spans, key, kind == 0, time(step + 1));
                prop_assert_eq!(keys(skipping, step % 2 == 0), keys(plain, false));
            }
        }
    }
}
