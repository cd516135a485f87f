//! [`FunctionCursors`]: the cursors that functions have opened. Each holds all its rows, so that it is a plain value
//! in the session's state, which the retry of a statement rewinds.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_bind::tree::OutputColumn;
use pontoon_parse::statement::FetchDirection;
use pontoon_types::context::backend::ListedCursor;
use pontoon_types::{Datum, Oid};

use super::cursor_keys::{CursorKey, only_forward};

pub struct CursorRows {
    pub listed: ListedCursor,
    /// The columns that FETCH returns.
    pub columns: Arc<[OutputColumn]>,
    /// The columns that follow in each row, for WHERE CURRENT OF.
    pub key_columns: Vec<(Oid, i16)>,
    pub rows: Vec<Vec<Datum>>,
    /// A loop reads it, also across COMMIT.
    pub is_pinned: bool,
}

#[derive(Clone)]
pub struct FunctionCursor {
    pub content: Arc<CursorRows>,
    /// How many cursors the session had opened before it.
    number: u64,
    /// The number of the row that it is on, from 1.
    at: i64,
}

impl FunctionCursor {
    fn row_and_key(&self, number: i64) -> Option<(&[Datum], &[Datum])> {
        self.content
            .rows
            .get(usize::try_from(number - 1).ok()?)?
            .split_at_checked(self.content.columns.len())
    }

    pub(super) fn key(&self) -> CursorKey {
        CursorKey {
            columns: self.content.key_columns.clone(),
            values: self.row_and_key(self.at).map(|(_, key)| key.to_vec()),
            is_held: false,
            listed: self.content.listed.clone(),
        }
    }

    /// Moves, and returns the rows that FETCH does.
    pub fn move_by(&mut self, direction: FetchDirection) -> Result<Vec<Vec<Datum>>, SqlError> {
        let (from, end) = (
            self.at,
            i64::try_from(self.content.rows.len() + 1).map_err(SqlError::internal)?,
        );
        let to = match direction {
            FetchDirection::Forward(rows) | FetchDirection::RelativeOne(rows) => {
                from.saturating_add(rows)
            }
            FetchDirection::Absolute(number) if number < 0 => end + number,
            FetchDirection::Absolute(number) => number,
        };
        if !self.content.listed.is_scrollable
            && (to < from || (to == from && self.row_and_key(to).is_some()))
        {
            return Err(only_forward());
        }
        self.at = to.clamp(0, end);
        let row = |number| self.row_and_key(number).map(|(row, _)| row.to_vec());
        Ok(match direction {
            FetchDirection::Forward(1..) => (from + 1..=self.at).filter_map(row).collect(),
            FetchDirection::Forward(..=-1) => (self.at..from).rev().filter_map(row).collect(),
            _ => Vec::from_iter(row(self.at)),
        })
    }
}

#[derive(Clone, Default)]
pub struct FunctionCursors {
    open: Vec<FunctionCursor>,
    /// How many the session has opened, and how many of those without a name.
    pub opened: u64,
    unnamed: u64,
}

impl FunctionCursors {
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn listed(&self) -> impl Iterator<Item = ListedCursor> {
        self.open.iter().map(|own| own.content.listed.clone())
    }

    pub fn find(&self, name: &str) -> Option<&FunctionCursor> {
        self.open.iter().find(|own| own.content.listed.name == name)
    }

    pub fn find_mut(&mut self, name: &str) -> Option<&mut FunctionCursor> {
        self.open
            .iter_mut()
            .find(|own| own.content.listed.name == name)
    }

    pub fn new_name(&mut self) -> String {
        self.unnamed += 1;
        format!("<unnamed portal {}>", self.unnamed)
    }

    pub fn open(&mut self, content: CursorRows) {
        self.open.push(FunctionCursor {
            content: Arc::new(content),
            number: self.opened,
            at: 0,
        });
        self.opened += 1;
    }

    /// Returns whether the cursor was open.
    pub fn close(&mut self, name: &str) -> bool {
        self.open
            .extract_if(.., |own| own.content.listed.name == name)
            .count()
            > 0
    }

    /// Closes all but the first `kept` that the session has opened, and those of running loops.
    pub fn close_after(&mut self, kept: u64) {
        self.open
            .retain(|own| own.number < kept || own.content.is_pinned);
    }
}
