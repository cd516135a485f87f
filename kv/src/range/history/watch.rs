//! [`Watches`]: tracks which keys of a span are written, for cache invalidation.
//!
//! A cache of a span's rows (decoded, columnar) starts a [`Watch`], scans the span, and later queries which
//! keys have been written since. A commit is recorded on apply, after its rows become readable and before its
//! latches are released.
//!
//! Invariant: a reader at `r` that has waited for the commits at or below `r` learns of every key they wrote
//! after the timestamp of the initial scan. A commit applied after the watch started is recorded. An earlier
//! one is in the scanned store: the scan returned its rows or skipped them as too new, which
//! [`Scan::saw_newer_version`] reports.
//!
//! [`Scan::saw_newer_version`]: crate::txn::Scan::saw_newer_version

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use crate::keys::{Span, after};
use crate::timestamp::Timestamp;

/// Maximum keys recorded per watch; more invalidate it.
const KEYS_MAX: usize = 8_192;
/// Maximum bytes of those keys; more invalidate it too.
const BYTES_MAX: usize = 1 << 20;
/// What a recorded key takes beside its bytes.
const KEY_OVERHEAD_BYTES: usize = 64;
/// Maximum watches per replica; further ones start out invalid.
const WATCHES_MAX: usize = 16_384;

/// The watches of a replica. They are disjoint: a new one invalidates those it overlaps.
#[derive(Debug, Default)]
pub(crate) struct Watches {
    by_start: RwLock<BTreeMap<Bytes, Entry>>,
}

/// A watch in the index: the end of its span, and the writes that it has recorded.
#[derive(Debug)]
struct Entry {
    end: Bytes,
    written: Weak<Mutex<Written>>,
}

/// The writes that one watch has recorded.
#[derive(Debug, Default)]
struct Written {
    /// Each key with the first commit that wrote it.
    keys: BTreeMap<Bytes, Timestamp>,
    /// Bytes of `keys`.
    bytes: usize,
    /// The watch is invalid: it may have missed writes.
    is_invalid: bool,
}

impl Written {
    fn invalidate(&mut self) {
        self.keys.clear();
        self.bytes = 0;
        self.is_invalid = true;
    }

    fn note(&mut self, key: &Bytes, commit: Timestamp) {
        if let Some(first) = self.keys.get(key) {
            debug_assert!(*first <= commit, "versions of a key are applied in order");
        } else if self.is_invalid || self.keys.len() >= KEYS_MAX || self.bytes >= BYTES_MAX {
            self.invalidate();
        } else {
            self.bytes += key.len();
            // Copy the key: a slice would pin its whole command in memory.
            self.keys.insert(Bytes::copy_from_slice(key), commit);
        }
    }

    /// Removes and returns the keys from `key` on.
    fn split_off(&mut self, key: &Bytes) -> Self {
        let keys = self.keys.split_off(key);
        let bytes = keys.keys().map(Bytes::len).sum();
        self.bytes -= bytes;
        let is_invalid = self.is_invalid;
        Self {
            keys,
            bytes,
            is_invalid,
        }
    }
}

/// Records the keys written in a span, until dropped.
#[derive(Debug)]
pub struct Watch {
    span: Span,
    /// The read timestamp of the initial scan.
    since: Timestamp,
    written: Arc<Mutex<Written>>,
    watches: Arc<Watches>,
}

fn invalidate_overlapping(by_start: &mut BTreeMap<Bytes, Entry>, span: &Span) {
    let overlapping: Vec<Bytes> = by_start
        .range::<Bytes, _>(..&span.end)
        .rev()
        .take_while(|(_, entry)| entry.end > span.start)
        .map(|(start, _)| start.clone())
        .collect();
    for start in overlapping {
        let ended = by_start.remove(&start);
        if let Some(ended) = ended.and_then(|entry| entry.written.upgrade()) {
            ended.lock().invalidate();
        }
    }
}

impl Watches {
    /// Starts tracking writes to `span`. The caller then scans it at `since`.
    pub(crate) fn begin(self: &Arc<Self>, span: Span, since: Timestamp) -> Watch {
        let written = Arc::new(Mutex::new(Written::default()));
        let mut by_start = self.by_start.write();
        invalidate_overlapping(&mut by_start, &span);
        if by_start.len() >= WATCHES_MAX || span.start >= span.end {
            written.lock().invalidate();
        } else {
            let entry = Entry {
                end: span.end.clone(),
                written: Arc::downgrade(&written),
            };
            by_start.insert(span.start.clone(), entry);
        }
        Watch {
            span,
            since,
            written,
            watches: Arc::clone(self),
        }
    }

    /// Notes that `keys` were written at `commit`.
    pub(crate) fn note<'a>(&self, commit: Timestamp, keys: impl Iterator<Item = &'a Bytes>) {
        // A watch that begins after this lock is released misses the commit, but its scan finds the rows,
        // which are already in the store.
        let by_start = self.by_start.read();
        if by_start.is_empty() {
            return;
        }
        for key in keys {
            let below = by_start.range::<Bytes, _>(..=key).next_back();
            let Some((_, entry)) = below.filter(|(_, entry)| *key < entry.end) else {
                continue;
            };
            if let Some(written) = entry.written.upgrade() {
                written.lock().note(key, commit);
            }
        }
    }

    /// Invalidates the watches that overlap a span in which unlisted keys were written.
    pub(crate) fn invalidate(&self, span: &Span) {
        invalidate_overlapping(&mut self.by_start.write(), span);
    }

    /// Invalidates all watches, after a snapshot or a change of the descriptor.
    pub(crate) fn forget(&self) {
        for (_, entry) in std::mem::take(&mut *self.by_start.write()) {
            if let Some(written) = entry.written.upgrade() {
                written.lock().invalidate();
            }
        }
    }
}

impl Watch {
    /// The watched span.
    pub fn span(&self) -> &Span {
        &self.span
    }

    /// About how many bytes the recorded keys take; `None` if the watch is invalid.
    pub fn memory(&self) -> Option<usize> {
        let written = self.written.lock();
        (!written.is_invalid).then(|| written.bytes + written.keys.len() * KEY_OVERHEAD_BYTES)
    }

    /// Splits the watch after its key `last` and returns the upper part; `None`, with no change, if that
    /// would be empty.
    pub fn split_after(&mut self, last: &[u8]) -> Option<Watch> {
        let next = after(last);
        (next < self.span.end).then(|| self.split_off(next))
    }

    /// Splits the watch at `key` and returns the upper part. No concurrent write is missed.
    fn split_off(&mut self, key: Bytes) -> Watch {
        debug_assert!(self.span.start < key && key < self.span.end, "not inside");
        let mut by_start = self.watches.by_start.write();
        let mut own = self.written.lock();
        let rest = Arc::new(Mutex::new(own.split_off(&key)));
        let end = std::mem::replace(&mut self.span.end, key.clone());
        if !own.is_invalid
            && let Some(entry) = by_start.get_mut(&self.span.start)
        {
            entry.end = key.clone();
            let entry = Entry {
                end: end.clone(),
                written: Arc::downgrade(&rest),
            };
            by_start.insert(key.clone(), entry);
        }
        Watch {
            span: Span { start: key, end },
            since: self.since,
            written: rest,
            watches: Arc::clone(&self.watches),
        }
    }

    /// Whether this watch was started on the replica that owns `watches`.
    pub(crate) fn is_of(&self, watches: &Arc<Watches>) -> bool {
        Arc::ptr_eq(&self.watches, watches)
    }

    /// The recorded keys of `within` written by commits at or below `at`, in order. The caller has waited for
    /// those commits. `None` if the watch is invalid, does not cover `within`, or was scanned above `at`.
    pub(crate) fn written_until(&self, within: &Span, at: Timestamp) -> Option<Vec<Bytes>> {
        let written = self.written.lock();
        let inside = self.span.start <= within.start && within.end <= self.span.end;
        if written.is_invalid || at < self.since || !inside {
            return None;
        }
        if within.start >= within.end {
            return Some(Vec::new());
        }
        let keys = written.keys.range::<Bytes, _>(&within.start..&within.end);
        let until = keys.filter(|(_, first)| **first <= at);
        Some(until.map(|(key, _)| key.clone()).collect())
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut by_start = self.watches.by_start.write();
        let own = by_start
            .get(&self.span.start)
            .is_some_and(|entry| std::ptr::eq(entry.written.as_ptr(), Arc::as_ptr(&self.written)));
        if own {
            by_start.remove(&self.span.start);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(n: u8) -> Bytes {
        Bytes::copy_from_slice(&[n])
    }

    fn span(from: u8, to: u8) -> Span {
        Span {
            start: key(from),
            end: key(to),
        }
    }

    fn written_keys(watch: &Watch, at: u64) -> Option<Vec<Bytes>> {
        watch.written_until(watch.span(), Timestamp(at))
    }

    #[test]
    fn writes_are_reported_up_to_the_read_timestamp() {
        let watches = Arc::new(Watches::default());
        let watch = watches.begin(span(10, 20), Timestamp(5));
        watches.note(Timestamp(6), [key(10), key(9), key(20)].iter());
        watches.note(Timestamp(8), [key(10), key(19)].iter());
        assert_eq!(written_keys(&watch, 4), None);
        assert_eq!(written_keys(&watch, 5), Some(vec![]));
        assert_eq!(written_keys(&watch, 7), Some(vec![key(10)]));
        assert_eq!(written_keys(&watch, 8), Some(vec![key(10), key(19)]));
        let some = |from, to| watch.written_until(&span(from, to), Timestamp(8));
        assert_eq!(some(11, 20), Some(vec![key(19)]));
        assert_eq!(some(9, 20), None);
    }

    #[test]
    fn a_split_watch_divides_its_keys_and_keeps_recording() {
        let watches = Arc::new(Watches::default());
        let mut left = watches.begin(span(0, 100), Timestamp(0));
        watches.note(Timestamp(1), [key(3), key(50)].iter());
        let right = left.split_off(key(50));
        watches.note(Timestamp(2), [key(4), key(51)].iter());
        assert_eq!(written_keys(&left, 2), Some(vec![key(3), key(4)]));
        assert_eq!(written_keys(&right, 2), Some(vec![key(50), key(51)]));
        drop(left);
        watches.note(Timestamp(3), [key(5), key(99)].iter());
        assert_eq!(written_keys(&right, 3).unwrap().len(), 3);
    }

    #[test]
    fn an_overlapped_or_full_watch_is_invalid() {
        let watches = Arc::new(Watches::default());
        let (one, two) = (
            watches.begin(span(0, 10), Timestamp(0)),
            watches.begin(span(10, 20), Timestamp(0)),
        );
        let over = watches.begin(span(9, 15), Timestamp(0));
        assert_eq!(written_keys(&one, 9), None);
        assert_eq!(written_keys(&two, 9), None);
        drop((one, two));
        watches.note(Timestamp(1), [key(9)].iter());
        assert_eq!(written_keys(&over, 9), Some(vec![key(9)]));
        watches.forget();
        assert_eq!(written_keys(&over, 9), None);

        let wide = watches.begin(span(0, 255), Timestamp(0));
        let many: Vec<Bytes> = (0..=u16::try_from(KEYS_MAX).unwrap())
            .map(|n| Bytes::copy_from_slice(&[&[1], n.to_be_bytes().as_slice()].concat()))
            .collect();
        watches.note(Timestamp(1), many.iter());
        assert_eq!(written_keys(&wide, 9), None);
    }

    #[test]
    fn long_keys_are_copied_and_limited_by_their_bytes() {
        let watches = Arc::new(Watches::default());
        let watch = watches.begin(span(0, 255), Timestamp(0));
        let long = |n: u8| Bytes::from(vec![n; BYTES_MAX / 32]);
        let keys: Vec<Bytes> = (0..32).map(long).collect();
        watches.note(Timestamp(1), keys.iter());
        watches.note(Timestamp(2), keys.iter());
        assert!(keys.iter().all(Bytes::is_unique));
        assert_eq!(written_keys(&watch, 9).map(|keys| keys.len()), Some(32));
        watches.note(Timestamp(3), [long(32)].iter());
        assert!(written_keys(&watch, 9).is_none());
    }
}
