//! [`NamedObjects`]: the prepared statements and cursors of a client, which its functions can use too.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::cursor::Cursor;
use super::prepared::Prepared;

/// A cursor refers to its functions, so these hold only a weak reference.
#[derive(Default)]
pub(in crate::session) struct NamedObjects {
    pub(in crate::session) statements: Mutex<HashMap<String, Arc<Prepared>>>,
    /// A cursor is absent while a statement reads from it.
    pub(in crate::session) cursors: Mutex<HashMap<String, Cursor>>,
    changes_by_functions: AtomicU64,
}

/// A cursor that a statement reads from. Dropping it puts the cursor back.
pub(in crate::session) struct TakenCursor {
    owner: Arc<NamedObjects>,
    entry: Option<(String, Cursor)>,
}

impl NamedObjects {
    pub(in crate::session) fn note_change_by_function(&self) {
        self.changes_by_functions.fetch_add(1, Ordering::Relaxed);
    }

    /// No retry undoes such a change, so a statement is not run again if this count has grown since its start.
    pub(in crate::session) fn changes_by_functions(&self) -> u64 {
        self.changes_by_functions.load(Ordering::Relaxed)
    }

    pub(in crate::session) fn statement(&self, name: &str) -> Option<Arc<Prepared>> {
        self.statements.lock().get(name).cloned()
    }

    pub(in crate::session) fn has_cursor(&self, name: &str) -> bool {
        self.cursors.lock().contains_key(name)
    }

    pub(in crate::session) fn take_cursor(self: &Arc<Self>, name: &str) -> TakenCursor {
        TakenCursor {
            owner: Arc::clone(self),
            entry: self.cursors.lock().remove_entry(name),
        }
    }
}

impl TakenCursor {
    /// `None` if no cursor has the name, or an enclosing statement reads from it.
    pub(in crate::session) fn get(&mut self) -> Option<&mut Cursor> {
        self.entry.as_mut().map(|(_, cursor)| cursor)
    }
}

impl Drop for TakenCursor {
    fn drop(&mut self) {
        self.owner.cursors.lock().extend(self.entry.take());
    }
}
