//! Lists the versions that were written to a span within an interval, in key order, by scanning the store.
//!
//! The newest version shows whether a key has changed, so a page costs one header for each key. Only the rows of
//! tables are listed, not the entries of their other indexes.

use std::collections::VecDeque;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::keys::{Span, after, decode_table_prefix, table_prefix, table_span};
use crate::mvcc::version::{Header, Version, history_bound, history_end, history_key};
use crate::storage::{EngineSnapshot, Space};
use crate::timestamp::Timestamp;

/// The index of a table that holds its rows.
const ROWS_INDEX: u32 = 1;
/// A page ends after examining this many keys.
const EXAMINED_KEYS_MAX: usize = if cfg!(test) { 8 } else { 1 << 17 };
/// A page ends once its versions have this many bytes.
pub(crate) const PAGE_BYTES: usize = if cfg!(test) { 400 } else { 2 << 20 };

/// A version of a key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct WrittenVersion {
    /// The key.
    pub key: Bytes,
    /// When it was written.
    pub commit: Timestamp,
    /// `None` for a deletion.
    pub value: Option<Bytes>,
}

impl WrittenVersion {
    /// About the memory that it takes.
    pub fn bytes(&self) -> usize {
        size_of::<Self>() + self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// The versions that remain to be listed: those in `span` with a commit after `since` and at or below `at`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WrittenBounds {
    pub(crate) span: Span,
    pub(crate) since: Timestamp,
    /// Replaces `since` for the first key of the span, whose earlier versions a previous page has.
    pub(crate) first_since: Timestamp,
    pub(crate) at: Timestamp,
}

impl WrittenBounds {
    pub(crate) fn since_of(&self, key: &[u8]) -> Timestamp {
        if key == self.span.start {
            self.first_since
        } else {
            self.since
        }
    }
}

/// The first versions within some bounds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct WrittenPage {
    /// By key, and then by commit.
    pub(crate) versions: Vec<WrittenVersion>,
    /// The first key of the next page, and its `first_since`; `None` at the end of the span.
    pub(crate) next: Option<(Bytes, Timestamp)>,
}

/// For a key of a table that is not a row, the start of the next rows.
pub(crate) fn next_rows_after_entry(mut key: &[u8]) -> Option<Bytes> {
    match decode_table_prefix(&mut key).ok()? {
        (_, ROWS_INDEX) => None,
        (table, 0) => Some(table_prefix(table, ROWS_INDEX).into()),
        (table, _) => Some(table_span(table).end),
    }
}

/// The first page within `bounds`. Complete if the snapshot has every version after `bounds.since`.
pub(crate) fn scan_written(
    snapshot: &dyn EngineSnapshot,
    bounds: &WrittenBounds,
) -> Result<WrittenPage, Error> {
    let mut scan = WrittenScan {
        snapshot,
        bounds,
        page: WrittenPage::default(),
        bytes: 0,
        examined: 0,
        next_in_history: Bytes::new(),
        keys_without_history: 0,
    };
    let mut start = Some(bounds.span.start.clone());
    while let Some(from) = start.take().filter(|from| *from < bounds.span.end) {
        let mut rows = snapshot.scan(Space::Newest, &from, &bounds.span.end, false);
        let mut outcome = Ok(());
        rows.for_each(&mut |key, stored| {
            start = next_rows_after_entry(key);
            if start.is_none() {
                outcome = scan.visit(key, stored);
            }
            start.is_none() && outcome.is_ok() && scan.page.next.is_none()
        })?;
        outcome?;
    }
    Ok(scan.page)
}

struct WrittenScan<'a> {
    snapshot: &'a dyn EngineSnapshot,
    bounds: &'a WrittenBounds,
    page: WrittenPage,
    bytes: usize,
    examined: usize,
    /// The keys still to visit have no entry in `history` below this one. It saves new rows their seeks.
    next_in_history: Bytes,
    /// Keys of this page whose seek in `history` has found nothing.
    keys_without_history: usize,
}

impl WrittenScan<'_> {
    fn visit(&mut self, key: &[u8], stored: &[u8]) -> Result<(), Error> {
        let (newest, since) = (Header::decode(stored)?, self.bounds.since_of(key));
        self.examined += 1;
        if !newest.is_pending() && newest.commit > since {
            self.add_versions(Bytes::copy_from_slice(key), stored, since)?;
        }
        if self.page.next.is_none()
            && (self.examined >= EXAMINED_KEYS_MAX || self.bytes >= PAGE_BYTES)
        {
            self.page.next = Some((after(key), self.bounds.since));
        }
        Ok(())
    }

    /// Adds the oldest versions of a key that fit a page.
    fn add_versions(&mut self, key: Bytes, newest: &[u8], since: Timestamp) -> Result<(), Error> {
        let (mut kept, mut bytes, mut is_cut) = (VecDeque::<WrittenVersion>::new(), 0, false);
        let at = self.bounds.at;
        // Called from new to old.
        let mut keep = |version: Version| {
            let commit = version.header.commit;
            // A tombstone that is the newest version has a mark in `history` too.
            if commit > at || commit <= since || kept.front().is_some_and(|k| k.commit == commit) {
                return;
            }
            let version = WrittenVersion {
                key: key.clone(),
                commit,
                value: version.into_value(),
            };
            bytes += version.bytes();
            kept.push_front(version);
            while bytes > PAGE_BYTES && kept.len() > 1 {
                bytes -= kept.pop_back().map_or(0, |latest| latest.bytes());
                is_cut = true;
            }
        };
        keep(Version::decode(Bytes::copy_from_slice(newest))?);
        let end = history_end(&key);
        if self.next_in_history < end {
            let from = history_key(&key, at);
            let mut older = self.snapshot.scan(Space::History, &from, &end, false);
            let mut has_history = false;
            while let Some((_, stored)) = older.next()? {
                let version = Version::decode(stored)?;
                has_history = true;
                if version.header.commit <= since {
                    break;
                }
                keep(version);
            }
            if !has_history {
                self.look_ahead(&end)?;
            }
        }
        if is_cut {
            self.page.next = kept.back().map(|last| (key, last.commit));
        }
        self.bytes += bytes;
        self.page.versions.extend(kept);
        Ok(())
    }

    /// Finds the next entry of `history` from `from` on, after a key that has none.
    ///
    /// Opening a scan steps over all entries within its bounds that are newer than the snapshot. So a page opens
    /// only a logarithmic number of scans that go beyond one key.
    fn look_ahead(&mut self, from: &[u8]) -> Result<(), Error> {
        self.keys_without_history += 1;
        let span_end = history_bound(&self.bounds.span.end);
        if self.keys_without_history.is_power_of_two() && from < &span_end[..] {
            let mut rest = self.snapshot.scan(Space::History, from, &span_end, false);
            self.next_in_history = rest.next()?.map_or(span_end.into(), |(entry, _)| entry);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::mvcc::encode_version;
    use crate::storage::{Cursor, Engine, MemoryEngine, WriteBatch};

    /// Counts the scans of `history` that reach `end`.
    struct CountedScans {
        snapshot: Box<dyn EngineSnapshot>,
        end: Vec<u8>,
        count: AtomicUsize,
    }

    impl EngineSnapshot for CountedScans {
        fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, Error> {
            self.snapshot.get(space, key)
        }

        fn scan(&self, space: Space, start: &[u8], end: &[u8], reverse: bool) -> Box<dyn Cursor> {
            let is_counted = space == Space::History && end == self.end;
            self.count.fetch_add(is_counted.into(), Ordering::Relaxed);
            self.snapshot.scan(space, start, end, reverse)
        }
    }

    #[test]
    fn the_history_of_updated_rows_is_not_scanned_to_the_end_of_the_span() {
        let (engine, mut batch) = (MemoryEngine::new(), WriteBatch::default());
        let version = |commit| {
            let mut stored = Vec::new();
            encode_version(&mut stored, Timestamp(commit), Timestamp(1), Some(b"v"));
            stored
        };
        // The first row is new.
        for n in 0..4 {
            let key = [table_prefix(7, ROWS_INDEX), vec![n]].concat();
            if n > 0 {
                batch.put(Space::History, history_key(&key, Timestamp(8)), version(8));
            }
            batch.put(Space::Newest, key, version(9));
        }
        engine.write(batch).unwrap();
        let bounds = WrittenBounds {
            span: table_span(7),
            since: Timestamp(5),
            first_since: Timestamp(5),
            at: Timestamp(10),
        };
        let snapshot = CountedScans {
            snapshot: engine.snapshot(),
            end: history_bound(&bounds.span.end),
            count: AtomicUsize::new(0),
        };
        let page = scan_written(&snapshot, &bounds).unwrap();
        let commits = Vec::from_iter(page.versions.iter().map(|own| own.commit.0));
        assert_eq!(commits[..5], [9, 8, 9, 8, 9]);
        assert_eq!(snapshot.count.into_inner(), 1);
    }
}
