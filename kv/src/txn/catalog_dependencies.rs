//! [`CatalogDependencies`]: the catalog rows that a transaction depends on, with their read timestamps.
//!
//! At every isolation level, a writing transaction fails if the definition of a table it uses changes before
//! it commits. Changes to other tables do not conflict, provided that each statement declares the catalog
//! rows that it uses, and that the transaction uses at most `ROWS_MAX` in total.

use bytes::Bytes;
use smallvec::SmallVec;

use crate::concurrency::ReadSpan;
use crate::keys::{self, Key};
use crate::range::ReadEntry;
use crate::timestamp::Timestamp;

/// Maximum rows tracked individually; with more, the transaction depends on the whole catalog.
const ROWS_MAX: usize = 64;

/// The catalog dependencies of a transaction.
#[derive(Clone, Debug)]
pub(super) struct CatalogDependencies {
    /// The earliest timestamp at which the transaction used the catalog.
    pub(super) at: Timestamp,
    /// Each row with the timestamp of its first use.
    rows: SmallVec<[(Key, Timestamp); 2]>,
    /// The read timestamp of the current statement.
    statement_at: Timestamp,
    /// The transaction depends on the whole catalog.
    all: bool,
    /// The current statement has not declared its rows; until then it depends on all.
    is_undeclared: bool,
}

impl CatalogDependencies {
    /// A dependency as of `at`, with the rows still to be declared.
    pub(super) fn new(at: Timestamp) -> Self {
        Self {
            at,
            rows: SmallVec::new(),
            statement_at: at,
            all: false,
            is_undeclared: true,
        }
    }

    /// Records that the current statement uses the catalog as of `at`.
    pub(super) fn note_use(&mut self, at: Timestamp) {
        self.at = self.at.min(at);
        self.statement_at = at;
        self.is_undeclared = true;
    }

    /// Declares that the statement uses only these rows.
    pub(super) fn declare(&mut self, rows: &[Key]) {
        self.is_undeclared = false;
        for row in rows {
            if !self.rows.iter().any(|(known, _)| known == row) {
                self.rows.push((row.clone(), self.statement_at));
            }
        }
        if self.rows.len() > ROWS_MAX {
            self.all = true;
            self.rows.clear();
        }
    }

    /// Advances the timestamps after validation up to `at`.
    pub(super) fn move_to(&mut self, at: Timestamp) {
        let rows = self.rows.iter_mut().map(|(_, timestamp)| timestamp);
        for timestamp in rows.chain([&mut self.at, &mut self.statement_at]) {
            *timestamp = at.max(*timestamp);
        }
    }

    /// Begins the next statement. If the previous one used the catalog without declaring its rows, the
    /// transaction depends on the whole catalog from now on.
    pub(super) fn begin_statement(&mut self) {
        self.all |= std::mem::take(&mut self.is_undeclared);
    }

    /// The reads to validate.
    pub(super) fn reads(&self) -> Vec<ReadEntry> {
        let read = |(key, at): (Bytes, Timestamp)| ReadEntry {
            span: ReadSpan::Point(key),
            at,
        };
        if self.all || self.is_undeclared {
            // Written by every change of the catalog.
            return vec![read((Bytes::from_static(keys::CATALOG_VERSION), self.at))];
        }
        self.rows.iter().cloned().map(read).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_undeclared_statement_depends_on_the_whole_catalog() {
        let (a, b) = (Bytes::from("a"), Bytes::from("b"));
        let rows = |dependency: &CatalogDependencies| {
            let key = |read: ReadEntry| match read.span {
                ReadSpan::Point(key) => key,
                ReadSpan::Range(_) => unreachable!("a row"),
            };
            dependency.reads().into_iter().map(key).collect::<Vec<_>>()
        };
        let all = [Bytes::from_static(keys::CATALOG_VERSION)];
        let mut dependency = CatalogDependencies::new(Timestamp(5));
        assert_eq!(rows(&dependency), all);
        dependency.declare(std::slice::from_ref(&a));
        dependency.begin_statement();
        dependency.note_use(Timestamp(7));
        assert_eq!(rows(&dependency), all);
        dependency.declare(&[a.clone(), b.clone()]);
        assert_eq!(rows(&dependency), [a.clone(), b]);
        // Each row keeps the timestamp of its first use.
        let times: Vec<u64> = dependency.reads().iter().map(|read| read.at.0).collect();
        assert_eq!((times, dependency.at), (vec![5, 7], Timestamp(5)));
        dependency.begin_statement();
        dependency.note_use(Timestamp(7));
        // The statement ends without declaring its rows.
        dependency.begin_statement();
        dependency.declare(&[a]);
        assert_eq!(rows(&dependency), all);
    }
}
