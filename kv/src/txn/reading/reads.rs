//! [`ReadSet`]: the spans that a transaction has read, with their read timestamps.

use bytes::Bytes;

use crate::concurrency::ReadSpan;
use crate::keys::{Span, after, decode_table_prefix};
use crate::range::ReadEntry;
use crate::timestamp::Timestamp;

/// Number of entries at which neighbours are coalesced. That validates more than was read, never less.
const ENTRIES_MAX: usize = 8_192;

/// The read set of a transaction.
#[derive(Debug, Default)]
pub(crate) struct ReadSet {
    /// Reads of finished statements, whose results the client may have seen.
    earlier: Vec<ReadEntry>,
    /// Reads of the current statement; discarded if it is rerun.
    statement: Vec<ReadEntry>,
    /// Spans in which only keys were read that are also written ([`crate::txn::writing::bulk`]). They are not validated.
    covered: Vec<ReadEntry>,
    /// Whether all entries in `statement` belong to the current statement.
    is_sole_statement: bool,
}

pub(in crate::txn) fn start_key(entry: &ReadEntry) -> &Bytes {
    match &entry.span {
        ReadSpan::Point(key) => key,
        ReadSpan::Range(span) => &span.start,
    }
}

/// Whether the write conflict check does not cover a read. `base` returns the timestamp from which a written key is checked.
pub(in crate::txn) fn needs_validation(
    entry: &ReadEntry,
    base: impl Fn(&Bytes) -> Option<Timestamp>,
) -> bool {
    match &entry.span {
        ReadSpan::Point(key) => base(key).is_none_or(|base| base > entry.at),
        ReadSpan::Range(_) => true,
    }
}

/// The first key after an entry.
fn end(entry: &ReadEntry) -> Bytes {
    match &entry.span {
        ReadSpan::Point(key) => after(key),
        ReadSpan::Range(span) => span.end.clone(),
    }
}

impl ReadSet {
    /// An empty read set at the start of the first statement.
    pub(crate) fn of_first_statement() -> Self {
        Self {
            is_sole_statement: true,
            ..Self::default()
        }
    }

    /// Notes the read of a key.
    pub(crate) fn add_point(&mut self, key: &[u8], at: Timestamp) {
        let span = ReadSpan::Point(Bytes::copy_from_slice(key));
        self.statement.push(ReadEntry { span, at });
        self.bound();
    }

    /// Records the read of a span, extending the previous entry if they are adjacent.
    pub(crate) fn add_range(&mut self, span: Span, at: Timestamp) {
        if let Some(ReadEntry {
            span: ReadSpan::Range(last),
            at: last_at,
        }) = self.statement.last_mut()
            && *last_at == at
        {
            if last.end == span.start {
                last.end = span.end;
                return;
            }
            if last.start == span.end {
                last.start = span.start;
                return;
            }
        }
        self.statement.push(ReadEntry {
            span: ReadSpan::Range(span),
            at,
        });
        self.bound();
    }

    /// Adds to the current statement's reads one that a distributed plan fragment made.
    pub(crate) fn add(&mut self, entry: ReadEntry) {
        self.statement.push(entry);
        self.bound();
    }

    /// Records reads in a span that the conflict check of their writes covers.
    pub(crate) fn add_covered(&mut self, span: Span, at: Timestamp) {
        let span = ReadSpan::Range(span);
        self.covered.push(ReadEntry { span, at });
    }

    /// Whether it approaches the length at which entries are coalesced.
    pub(crate) fn is_long(&self) -> bool {
        self.earlier.len() + self.statement.len() >= ENTRIES_MAX / 8
    }

    /// The number of covered spans so far.
    pub(crate) fn covered_count(&self) -> usize {
        self.covered.len()
    }

    /// Makes the covered spans after the first `count` subject to validation, since their writes are undone.
    pub(crate) fn uncover(&mut self, count: usize) {
        let uncovered = self.covered.split_off(count.min(self.covered.len()));
        self.keep(uncovered);
    }

    /// The reads to validate.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &ReadEntry> {
        self.earlier.iter().chain(&self.statement)
    }

    /// Takes out everything.
    pub(crate) fn take(&mut self) -> Vec<ReadEntry> {
        self.end_statement();
        std::mem::take(&mut self.earlier)
    }

    /// Coalesces the current statement's reads if they are too many.
    fn bound(&mut self) {
        if self.statement.len() >= ENTRIES_MAX {
            join_neighbours(&mut self.statement);
        }
    }

    /// Starts a statement; `alone` is false if earlier ones are still reading.
    pub(crate) fn begin_statement(&mut self, alone: bool) {
        self.is_sole_statement = alone;
        self.end_statement();
    }

    /// Makes the reads of the current statement permanent.
    pub(crate) fn end_statement(&mut self) {
        self.earlier.append(&mut self.statement);
        self.bound_earlier();
    }

    /// Notes reads that stay when the current statement is run again.
    pub(crate) fn keep(&mut self, mut entries: Vec<ReadEntry>) {
        self.earlier.append(&mut entries);
        self.bound_earlier();
    }

    /// Coalesces the reads of earlier statements if they are too many.
    fn bound_earlier(&mut self) {
        if self.earlier.len() >= ENTRIES_MAX {
            join_neighbours(&mut self.earlier);
        }
    }

    /// Takes the reads to validate before the read timestamp advances: those of earlier statements. Those of
    /// the current one are discarded, since it is rerun, unless they are mixed with a concurrent statement's.
    pub(crate) fn take_for_refresh(&mut self) -> Vec<ReadEntry> {
        if !self.is_sole_statement {
            self.end_statement();
        }
        self.statement.clear();
        std::mem::take(&mut self.earlier)
    }

    /// Restores entries that have been validated up to `at`.
    pub(crate) fn put_back(&mut self, mut entries: Vec<ReadEntry>, at: Timestamp) {
        for entry in &mut entries {
            entry.at = entry.at.max(at);
        }
        self.earlier.append(&mut entries);
    }

    /// Takes all reads except keys that the write conflict check covers. `base` returns the timestamp from
    /// which a written key is checked.
    pub(crate) fn take_for_commit(
        &mut self,
        base: impl Fn(&Bytes) -> Option<Timestamp>,
    ) -> Vec<ReadEntry> {
        self.end_statement();
        let mut entries = std::mem::take(&mut self.earlier);
        entries.retain(|entry| needs_validation(entry, &base));
        entries
    }
}

/// Joins entries two by two, in key order. Entries of different indexes stay apart while there are few
/// indexes: a span between them would cover tables that were never read.
fn join_neighbours(entries: &mut Vec<ReadEntry>) {
    entries.sort_by(|a, b| start_key(a).cmp(start_key(b)));
    let index = |entry: &ReadEntry| decode_table_prefix(&mut start_key(entry).as_ref()).ok();
    let are_many = entries.chunk_by(|a, b| index(a) == index(b)).count() > ENTRIES_MAX / 4;
    let groups = entries.chunk_by(|a, b| are_many || index(a) == index(b));
    let pairs = groups.flat_map(|group| group.chunks(2));
    let joined = pairs.map(|pair| match pair {
        [a, b] => {
            let span = Span {
                start: start_key(a).clone(),
                end: end(a).max(end(b)),
            };
            ReadEntry {
                span: ReadSpan::Range(span),
                at: a.at.min(b.at),
            }
        }
        rest => rest.first().cloned().unwrap_or_else(|| ReadEntry {
            span: ReadSpan::Point(Bytes::new()),
            at: Timestamp::MAX,
        }),
    });
    *entries = joined.collect();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn covers(entries: &[ReadEntry], key: &[u8], at: Timestamp) -> bool {
        entries.iter().any(|entry| {
            entry.at <= at
                && match &entry.span {
                    ReadSpan::Point(point) => point == key,
                    ReadSpan::Range(span) => span.contains(key),
                }
        })
    }

    #[test]
    fn a_compressed_read_set_covers_every_read() {
        let mut reads = ReadSet::default();
        let key = |n: u32| n.wrapping_mul(2_654_435_761).to_be_bytes();
        for n in 0..40_000 {
            reads.add_point(&key(n), Timestamp(u64::from(n % 7)));
            if n % 1_000 == 0 {
                reads.end_statement();
            }
        }
        let entries = reads.take_for_commit(|_| None);
        assert!(entries.len() < 2 * ENTRIES_MAX);
        for n in 0..40_000 {
            assert!(
                covers(&entries, &key(n), Timestamp(u64::from(n % 7))),
                "{n}"
            );
        }
    }

    #[test]
    fn a_compressed_read_set_covers_no_unread_table() {
        let key =
            |table, n: u32| [&crate::keys::table_prefix(table, 1)[..], &n.to_be_bytes()].concat();
        let mut reads = ReadSet::default();
        reads.add_point(&key(1, 0), Timestamp(1));
        for n in 0..20_000 {
            reads.add_point(&key(3, n), Timestamp(1));
        }
        assert!(!covers(&reads.take(), &key(2, 0), Timestamp(1)));
    }

    #[test]
    fn pieces_of_a_scan_become_one_span() {
        let span = |a: &'static str, b: &'static str| Span {
            start: a.into(),
            end: b.into(),
        };
        let mut reads = ReadSet::default();
        reads.add_range(span("c", "f"), Timestamp(1));
        reads.add_range(span("f", "k"), Timestamp(1));
        reads.add_range(span("a", "c"), Timestamp(1));
        reads.add_range(span("k", "m"), Timestamp(2));
        let entries = reads.take_for_commit(|_| None);
        let expected = [(span("a", "k"), 1), (span("k", "m"), 2)];
        let expected = expected.map(|(span, at)| ReadEntry {
            span: ReadSpan::Range(span),
            at: Timestamp(at),
        });
        assert_eq!(entries, expected);
    }
}
