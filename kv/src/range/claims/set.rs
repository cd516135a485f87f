//! [`ClaimSet`]: the spans that a prepared transaction has read, and the keys that it has written or locked.
//!
//! Invariant: the spans are sorted and disjoint, and the keys ascend strictly.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::concurrency::{LockStrength, ReadSpan};
use crate::keys::{Span, after};

/// A key that is locked, and perhaps written.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ClaimedKey {
    pub(crate) key: Bytes,
    pub(crate) strength: LockStrength,
    /// A key that is only locked refuses lock requests, but no commit.
    pub(crate) is_written: bool,
}

/// Claims of one transaction.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ClaimSet {
    reads: Vec<Span>,
    keys: Vec<ClaimedKey>,
}

impl ClaimSet {
    /// Takes reads and keys in any order, with repetitions.
    pub(crate) fn new(mut reads: Vec<Span>, mut keys: Vec<ClaimedKey>) -> Self {
        reads.retain(|span| span.start < span.end);
        reads.sort_unstable();
        reads.dedup_by(|next, kept| {
            let touches = next.start <= kept.end;
            if touches && next.end > kept.end {
                kept.end = next.end.clone();
            }
            touches
        });
        keys.sort_by(|a, b| a.key.cmp(&b.key));
        keys.dedup_by(|next, kept| {
            let is_same = next.key == kept.key;
            if is_same {
                kept.strength = kept.strength.union(next.strength);
                kept.is_written |= next.is_written;
            }
            is_same
        });
        Self { reads, keys }
    }

    /// The smallest span around all claims; `None` if there are none.
    pub(crate) fn bounds(&self) -> Option<Span> {
        let starts = self.reads.first().map(|span| &span.start).into_iter();
        let start = starts.chain(self.keys.first().map(|own| &own.key)).min()?;
        let ends = self.reads.last().map(|span| span.end.clone()).into_iter();
        let end = ends.chain(self.keys.last().map(|own| after(&own.key)));
        Some(Span {
            start: start.clone(),
            end: end.max()?,
        })
    }

    /// The first claimed key from `from` on.
    pub(crate) fn first_from(&self, from: &Bytes) -> Option<Bytes> {
        let read = self.first_read_from(from);
        let key = self.keys_from(from).first().map(|own| &own.key);
        let read = read.map(|span| from.max(&span.start));
        read.into_iter().chain(key).min().cloned()
    }

    /// The claims that lie in `span`.
    pub(crate) fn within(&self, span: &Span) -> Self {
        let reads = self.reads.iter();
        Self {
            reads: reads.filter_map(|read| read.intersection(span)).collect(),
            keys: self.keys_in(span).cloned().collect(),
        }
    }

    /// The keys that are written, in order.
    pub(crate) fn written(&self) -> impl Iterator<Item = &Bytes> {
        let written = self.keys.iter().filter(|own| own.is_written);
        written.map(|own| &own.key)
    }

    pub(crate) fn read_spans(&self) -> impl Iterator<Item = ReadSpan> {
        self.reads.iter().cloned().map(ReadSpan::Range)
    }

    pub(super) fn has_read(&self, key: &[u8]) -> bool {
        (self.first_read_from(key)).is_some_and(|span| span.contains(key))
    }

    pub(super) fn key(&self, key: &[u8]) -> Option<&ClaimedKey> {
        self.keys_from(key).first().filter(|own| own.key == key)
    }

    /// Whether a key of `span` is written.
    pub(super) fn writes_in(&self, span: &Span) -> bool {
        self.keys_in(span).any(|own| own.is_written)
    }

    /// Whether this transaction writes a key that the other has read.
    pub(super) fn writes_reads_of(&self, other: &Self) -> bool {
        other.reads.iter().any(|span| self.writes_in(span))
    }

    /// The first span that ends after `from`.
    fn first_read_from(&self, from: &[u8]) -> Option<&Span> {
        let position = self.reads.partition_point(|span| span.end <= from);
        self.reads.get(position)
    }

    fn keys_from(&self, from: &[u8]) -> &[ClaimedKey] {
        let position = self.keys.partition_point(|own| own.key < from);
        self.keys.get(position..).unwrap_or_default()
    }

    fn keys_in(&self, span: &Span) -> impl Iterator<Item = &ClaimedKey> {
        let keys = self.keys_from(&span.start).iter();
        keys.take_while(|own| own.key < span.end)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(byte: u8) -> Bytes {
        vec![byte].into()
    }

    fn span((start, end): (u8, u8)) -> Span {
        let (start, end) = (key(start), key(end));
        Span { start, end }
    }

    proptest! {
        #[test]
        fn a_part_of_a_set_has_exactly_the_claims_in_its_span(
            reads in prop::collection::vec((0..20_u8, 0..20_u8), 0..5),
            keys in prop::collection::vec((0..20_u8, any::<bool>()), 0..8),
            part in (0..20_u8, 0..20_u8),
        ) {
            let claimed = |&(byte, is_written): &(u8, bool)| ClaimedKey {
                key: key(byte),
                strength: LockStrength::Share,
                is_written,
            };
            let spans = reads.iter().copied().map(span).collect();
            let set = ClaimSet::new(spans, keys.iter().map(claimed).collect()).within(&span(part));
            let mut first = None;
            for byte in (0..20).rev() {
                let is_inside = (part.0..part.1).contains(&byte);
                let is_read = is_inside && reads.iter().any(|read| (read.0..read.1).contains(&byte));
                let is_written = is_inside && keys.contains(&(byte, true));
                let is_locked = is_written || (is_inside && keys.contains(&(byte, false)));
                prop_assert_eq!(set.has_read(&[byte]), is_read);
                prop_assert_eq!(set.writes_in(&Span::point(&[byte])), is_written);
                prop_assert_eq!(set.key(&[byte]).is_some(), is_locked);
                if is_read || is_locked {
                    first = Some(key(byte));
                    prop_assert!(set.bounds().unwrap().contains(&[byte]));
                }
                prop_assert_eq!(&set.first_from(&key(byte)), &first);
            }
        }
    }
}
