//! [`CatalogDependencies`]: the catalog rows that a transaction depends on, with their read timestamps.
//!
//! At every isolation level, a writing transaction fails if the definition of a table it uses changes before
//! it commits. Changes of other catalog rows do not conflict.

use smallvec::SmallVec;

use crate::concurrency::ReadSpan;
use crate::keys::Key;
use crate::range::ReadEntry;
use crate::timestamp::Timestamp;

/// The catalog dependencies of a transaction.
#[derive(Clone, Debug)]
pub(super) struct CatalogDependencies {
    /// The earliest timestamp at which the transaction used the catalog.
    pub(super) at: Timestamp,
    /// Each row with the earliest timestamp of its uses, in key order.
    rows: SmallVec<[(Key, Timestamp); 2]>,
}

impl CatalogDependencies {
    /// No rows yet.
    pub(super) fn new(at: Timestamp) -> Self {
        Self {
            at,
            rows: SmallVec::new(),
        }
    }

    /// Records a use of these rows as of `at`.
    pub(super) fn add(&mut self, rows: &[Key], at: Timestamp) {
        self.at = self.at.min(at);
        for row in rows {
            let position = self.rows.partition_point(|(known, _)| known < row);
            match self.rows.get_mut(position) {
                Some((known, earliest)) if known == row => *earliest = at.min(*earliest),
                _ => self.rows.insert(position, (row.clone(), at)),
            }
        }
    }

    /// Advances the timestamps after validation up to `at`.
    pub(super) fn move_to(&mut self, at: Timestamp) {
        let rows = self.rows.iter_mut().map(|(_, timestamp)| timestamp);
        for timestamp in rows.chain([&mut self.at]) {
            *timestamp = at.max(*timestamp);
        }
    }

    /// The reads to validate.
    pub(super) fn reads(&self) -> Vec<ReadEntry> {
        let read = |(key, at)| ReadEntry {
            span: ReadSpan::Point(key),
            at,
        };
        self.rows.iter().cloned().map(read).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_row_keeps_its_earliest_timestamp() {
        let mut dependencies = CatalogDependencies::new(Timestamp(5));
        dependencies.add(&["b".into(), "c".into()], Timestamp(5));
        dependencies.add(&["b".into(), "a".into()], Timestamp(7));
        dependencies.add(&["c".into()], Timestamp(3));
        let times = Vec::from_iter(dependencies.reads().iter().map(|read| read.at.0));
        assert_eq!((times, dependencies.at), (vec![7, 5, 3], Timestamp(3)));
    }
}
