//! [`WrittenRows`]: the keys of rows that a statement must not change again.

use std::collections::HashSet;

use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::table::key;
use pontoon_kv::Key;

use super::change::RowChange;

/// Row keys of any tables, within the memory limit.
#[derive(Default)]
pub(crate) struct WrittenRows(HashSet<Key>);

impl WrittenRows {
    /// Adds the keys of the old and the new rows.
    pub(super) fn note(
        &mut self,
        table: &TableDesc,
        changes: &[RowChange],
    ) -> Result<(), SqlError> {
        let rows = changes
            .iter()
            .flat_map(|own| own.old.iter().chain(&own.new));
        for row in rows {
            self.insert(key::row_key(table, row)?)?;
        }
        Ok(())
    }

    /// Whether the key is new.
    pub(super) fn insert(&mut self, row_key: Key) -> Result<bool, SqlError> {
        memory_limit::track_retained(row_key.len())?;
        if self.0.len() == self.0.capacity() {
            let _reservation = memory_limit::reserve(2 * self.0.len() * size_of::<Key>())?;
            self.0.reserve(1);
        }
        Ok(self.0.insert(row_key))
    }

    pub(crate) fn extend(&mut self, mut other: Self) {
        if other.0.len() > self.0.len() {
            std::mem::swap(self, &mut other);
        }
        self.0.extend(other.0);
    }

    pub(crate) fn contains(&self, row_key: &Key) -> bool {
        self.0.contains(row_key)
    }
}
