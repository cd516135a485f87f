//! [`RestsOn`]: on which rows of the catalog a transaction rests, and as of when.
//!
//! What a transaction does depends on how the tables are that it uses. It fails if they have changed by
//! the time it commits, at every isolation level for what it writes. Others may change.

use bytes::Bytes;
use smallvec::SmallVec;

use crate::concurrency::ReadSpan;
use crate::keys;
use crate::range::ReadEntry;
use crate::timestamp::Timestamp;
use crate::txn::api::Key;

/// Rows that are told apart; a transaction that uses more of them rests on the whole catalog.
const ROWS_MAX: usize = 64;

/// Rows of the catalog.
#[derive(Clone, Debug)]
pub(super) struct RestsOn {
    /// As of when, at the earliest.
    pub(super) at: Timestamp,
    /// Each as of when it was used first.
    rows: SmallVec<[(Key, Timestamp); 2]>,
    /// As of when the statement that runs uses them.
    now: Timestamp,
    /// All rows count.
    all: bool,
    /// The statement that runs has not said which; until it does all count.
    open: bool,
}

impl RestsOn {
    /// On something that is to be said, as of then.
    pub(super) fn new(at: Timestamp) -> Self {
        Self {
            at,
            rows: SmallVec::new(),
            now: at,
            all: false,
            open: true,
        }
    }

    /// The statement uses the catalog.
    pub(super) fn use_it(&mut self, at: Timestamp) {
        self.at = self.at.min(at);
        self.now = at;
        self.open = true;
    }

    /// It uses these rows and no others.
    pub(super) fn say(&mut self, rows: &[Key]) {
        self.open = false;
        for row in rows {
            if !self.rows.iter().any(|(known, _)| known == row) {
                self.rows.push((row.clone(), self.now));
            }
        }
        if self.rows.len() > ROWS_MAX {
            self.all = true;
            self.rows.clear();
        }
    }

    /// None of it has changed up to `at`.
    pub(super) fn move_to(&mut self, at: Timestamp) {
        let rows = self.rows.iter_mut().map(|(_, of)| of);
        for of in rows.chain([&mut self.at, &mut self.now]) {
            *of = at.max(*of);
        }
    }

    /// The next statement begins.
    pub(super) fn begin_statement(&mut self) {
        self.all |= std::mem::take(&mut self.open);
    }

    /// What is to be validated.
    pub(super) fn reads(&self) -> Vec<ReadEntry> {
        let read = |(key, at): (Bytes, Timestamp)| ReadEntry {
            span: ReadSpan::Point(key),
            at,
        };
        if self.all || self.open {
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
    fn who_does_not_say_rests_on_everything() {
        let (a, b) = (Bytes::from("a"), Bytes::from("b"));
        let rows = |rests: &RestsOn| {
            let key = |read: ReadEntry| match read.span {
                ReadSpan::Point(key) => key,
                ReadSpan::Range(_) => unreachable!("a row"),
            };
            rests.reads().into_iter().map(key).collect::<Vec<_>>()
        };
        let all = [Bytes::from_static(keys::CATALOG_VERSION)];
        let mut rests = RestsOn::new(Timestamp(5));
        assert_eq!(rows(&rests), all);
        rests.say(std::slice::from_ref(&a));
        rests.begin_statement();
        rests.use_it(Timestamp(7));
        assert_eq!(rows(&rests), all);
        rests.say(&[a.clone(), b.clone()]);
        assert_eq!(rows(&rests), [a.clone(), b]);
        // Each as of when it was used first.
        let times: Vec<u64> = rests.reads().iter().map(|read| read.at.0).collect();
        assert_eq!((times, rests.at), (vec![5, 7], Timestamp(5)));
        rests.begin_statement();
        rests.use_it(Timestamp(7));
        // It never said.
        rests.begin_statement();
        rests.say(&[a]);
        assert_eq!(rows(&rests), all);
    }
}
