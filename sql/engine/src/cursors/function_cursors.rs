//! [`FunctionCursors`]: the cursors that functions have opened. They are plain values in the session's state, which the
//! retry of a statement rewinds.

use pontoon_types::context::backend::ListedCursor;

use super::cursor_rows::CursorRows;

#[derive(Clone)]
struct FunctionCursor {
    rows: CursorRows,
    /// How many cursors the session had opened before it.
    number: u64,
    /// A loop reads it, also across COMMIT.
    is_pinned: bool,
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

    /// Whether one of them has yet to compute or lock rows.
    pub fn has_later_rows(&self) -> bool {
        self.open.iter().any(|own| own.rows.later.is_some())
    }

    pub(crate) fn listed(&self) -> impl Iterator<Item = ListedCursor> {
        self.open
            .iter()
            .map(|own| ListedCursor::clone(&own.rows.listed))
    }

    /// The names of those that running loops read.
    pub fn pinned(&self) -> Vec<String> {
        let pinned = self.open.iter().filter(|cursor| cursor.is_pinned);
        Vec::from_iter(pinned.map(|cursor| cursor.rows.listed.name.clone()))
    }

    pub fn find(&self, name: &str) -> Option<&CursorRows> {
        let mut all = self.open.iter().map(|cursor| &cursor.rows);
        all.find(|rows| rows.listed.name == name)
    }

    pub fn find_mut(&mut self, name: &str) -> Option<&mut CursorRows> {
        let mut all = self.open.iter_mut().map(|cursor| &mut cursor.rows);
        all.find(|rows| rows.listed.name == name)
    }

    pub fn new_name(&mut self) -> String {
        self.unnamed += 1;
        format!("<unnamed portal {}>", self.unnamed)
    }

    pub fn open(&mut self, rows: CursorRows, is_pinned: bool) {
        self.open.push(FunctionCursor {
            rows,
            number: self.opened,
            is_pinned,
        });
        self.opened += 1;
    }

    /// Returns whether the cursor was open.
    pub fn close(&mut self, name: &str) -> bool {
        self.open
            .extract_if(.., |own| own.rows.listed.name == name)
            .count()
            > 0
    }

    /// Closes all but the first `kept` that the session has opened, and those of running loops.
    pub fn close_after(&mut self, kept: u64) {
        self.open.retain(|own| own.number < kept || own.is_pinned);
    }
}
