//! [`CursorRows`]: the rows that a cursor has read, and its position among them. The cursors of clients and of
//! functions both move by it.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::tree::OutputColumn;
use pontoon_parse::statement::FetchDirection;
use pontoon_types::context::backend::ListedCursor;
use pontoon_types::{Datum, Oid};

use super::cursor_keys::CursorKey;
use super::later_rows::LaterRows;

/// A copy shares the rows, and has a position of its own.
#[derive(Clone)]
pub struct CursorRows {
    pub listed: Arc<ListedCursor>,
    /// The columns that FETCH returns.
    pub columns: Arc<[OutputColumn]>,
    /// The columns that follow in each row, for WHERE CURRENT OF.
    key_columns: Arc<[(Oid, i16)]>,
    /// The rows after the first `forgotten`.
    rows: Arc<Vec<Vec<Datum>>>,
    forgotten: i64,
    /// The number of the row that it is on, from 1; 0 before the first.
    at: i64,
    /// The rows that follow, if they wait for their fetch.
    pub later: Option<LaterRows>,
}

impl CursorRows {
    /// No rows yet. The `columns` without a name are those of the key.
    pub fn new(listed: ListedCursor, columns: &[OutputColumn]) -> Self {
        let (keys, visible): (Vec<_>, Vec<_>) =
            columns.iter().partition(|column| column.name.is_empty());
        Self {
            listed: Arc::new(listed),
            columns: visible.into_iter().cloned().collect(),
            key_columns: keys.iter().filter_map(|column| column.origin).collect(),
            rows: Arc::default(),
            forgotten: 0,
            at: 0,
            later: None,
        }
    }

    /// Continues a portal that has sent this many rows.
    pub fn after(self, sent: i64) -> Self {
        Self {
            forgotten: sent,
            at: sent,
            ..self
        }
    }

    /// Appends the next rows of the query.
    pub fn extend(&mut self, rows: Vec<Vec<Datum>>) {
        Arc::make_mut(&mut self.rows).extend(rows);
    }

    /// The rows that follow, and how many of them are missing from a [`Self::count`]; `None` if none is.
    pub fn rows_due(&self, count: i64) -> Option<(LaterRows, usize)> {
        let rest = self.later.as_ref().filter(|_| count > self.count())?;
        let missing = usize::try_from(count - self.count()).unwrap_or(usize::MAX);
        Some((rest.clone(), missing))
    }

    /// The number of rows so far.
    pub fn count(&self) -> i64 {
        self.forgotten + i64::try_from(self.rows.len()).unwrap_or(i64::MAX)
    }

    /// The visible values of a row, and its key.
    fn row_and_key(&self, number: i64) -> Option<(&[Datum], &[Datum])> {
        let index = usize::try_from(number - self.forgotten - 1).ok()?;
        self.rows.get(index)?.split_at_checked(self.columns.len())
    }

    /// What WHERE CURRENT OF and `pg_cursors` know of it.
    pub fn key(&self) -> CursorKey {
        CursorKey {
            columns: Arc::clone(&self.key_columns),
            values: self.row_and_key(self.at).map(|(_, key)| key.to_vec()),
            is_held: false,
            listed: Arc::clone(&self.listed),
        }
    }

    /// The [`Self::count`] that a move needs, unless the query has fewer rows.
    pub fn count_for(&self, direction: FetchDirection) -> i64 {
        match direction {
            FetchDirection::Forward(rows) | FetchDirection::RelativeOne(rows) => {
                self.at.saturating_add(rows)
            }
            FetchDirection::Absolute(..0) => i64::MAX,
            FetchDirection::Absolute(number) => number,
        }
    }

    /// Moves, and returns the rows that FETCH does. The caller has provided the rows of [`Self::count_for`].
    pub fn move_by(&mut self, direction: FetchDirection) -> Result<Vec<Vec<Datum>>, SqlError> {
        let (from, end) = (self.at, self.count() + 1);
        let to = match direction {
            FetchDirection::Absolute(number @ ..0) => end + number,
            _ => self.count_for(direction),
        };
        // Fetching the current row again also counts as a backward scan.
        if !self.listed.is_scrollable && (to < from || (to == from && (1..end).contains(&to))) {
            let message = "cursor can only scan forward";
            return Err(
                SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint("Declare it with SCROLL option to enable backward scan."),
            );
        }
        self.at = to.clamp(0, end);
        let row = |number| self.row_and_key(number).map(|(row, _)| row.to_vec());
        Ok(match direction {
            FetchDirection::Forward(1..) => (from + 1..=self.at).filter_map(row).collect(),
            FetchDirection::Forward(..=-1) => (self.at..from).rev().filter_map(row).collect(),
            _ => Vec::from_iter(row(self.at)),
        })
    }

    /// Frees the rows that a cursor which cannot scroll has passed.
    pub fn forget_passed(&mut self) {
        if !self.listed.is_scrollable {
            let passed = self.at.min(self.count()) - self.forgotten;
            Arc::make_mut(&mut self.rows).drain(..usize::try_from(passed).unwrap_or(0));
            self.forgotten += passed;
        }
    }
}
