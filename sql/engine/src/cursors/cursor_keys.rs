//! [`CursorKeys`]: the keys of the rows that a session's cursors are on, for WHERE CURRENT OF, and the
//! list of these cursors.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::context::backend::ListedCursor;
use pontoon_types::{Datum, Oid};

/// The keys of the rows that one cursor is on, one for each table that it can update.
pub struct CursorKey {
    /// For each key column its table, and its position in the scanned row.
    pub(crate) columns: Arc<[(Oid, i16)]>,
    /// The values of `columns`; `None` before the first row and after the last.
    pub values: Option<Vec<Datum>>,
    /// The cursor has outlived its transaction.
    pub is_held: bool,
    /// Its row of `pg_cursors`.
    pub listed: Arc<ListedCursor>,
}

/// By cursor name. A cursor owns its entry, which ends with it.
#[derive(Default)]
pub struct CursorKeys(Mutex<HashMap<String, Weak<Mutex<CursorKey>>>>);

/// The error for a name that is no cursor's.
pub fn no_cursor(name: &str) -> SqlError {
    SqlError::new(
        SqlState::INVALID_CURSOR_NAME,
        format!("cursor \"{name}\" does not exist"),
    )
}

impl CursorKeys {
    /// Adds a cursor or a portal.
    pub fn declare(&self, key: CursorKey) -> Arc<Mutex<CursorKey>> {
        let (name, key) = (key.listed.name.clone(), Arc::new(Mutex::new(key)));
        let mut keys = self.0.lock();
        keys.retain(|_, key| key.strong_count() > 0);
        keys.insert(name, Arc::downgrade(&key));
        key
    }

    /// The open cursors, the oldest first.
    pub(crate) fn listed(&self) -> Vec<ListedCursor> {
        let keys = Vec::from_iter(self.0.lock().values().filter_map(Weak::upgrade));
        let mut all = Vec::from_iter(
            keys.iter()
                .map(|key| ListedCursor::clone(&key.lock().listed)),
        );
        all.sort_by_key(|cursor| cursor.created);
        all
    }

    /// The value of a key column, given by table and position, in the row that a cursor is on. `None` if the
    /// cursor can update the table but lacks that column.
    pub(crate) fn value(
        &self,
        cursor: &str,
        column: (Oid, i16),
        table_name: &str,
    ) -> Result<Option<Datum>, SqlError> {
        let key = self.0.lock().get(cursor).and_then(Weak::upgrade);
        key.ok_or_else(|| no_cursor(cursor))?
            .lock()
            .value(column, table_name)
    }

    pub fn contains(&self, cursor: &str) -> bool {
        self.0
            .lock()
            .get(cursor)
            .is_some_and(|key| key.strong_count() > 0)
    }
}

impl CursorKey {
    /// As [`CursorKeys::value`].
    pub(crate) fn value(
        &self,
        column: (Oid, i16),
        table_name: &str,
    ) -> Result<Option<Datum>, SqlError> {
        let cursor = &self.listed.name;
        let invalid = |why: &str| {
            let message = format!("cursor \"{cursor}\" {why}");
            SqlError::new(SqlState::INVALID_CURSOR_STATE, message)
        };
        if self.is_held {
            return Err(invalid("is held from a previous transaction"));
        }
        if !self.columns.iter().any(|(table, _)| *table == column.0) {
            let why = format!("is not a simply updatable scan of table \"{table_name}\"");
            return Err(invalid(&why));
        }
        let values = self.values.as_ref();
        let values = values.ok_or_else(|| invalid("is not positioned on a row"))?;
        let at = self.columns.iter().position(|own| *own == column);
        Ok(at.and_then(|at| values.get(at).cloned()))
    }
}
