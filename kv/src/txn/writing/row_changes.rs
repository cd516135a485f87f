//! [`RowChanges`]: how many rows of each table the transactions of this node have changed since its start. The
//! caller reports them, and they count once their transaction commits. A rollback to a savepoint does not reduce them.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::txn::Txn;

/// Beyond this many tables, those with the lowest ids lose their counts.
const TABLES_MAX: usize = 65_536;

/// Counts for one table.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RowChanges {
    /// The id of the table's database.
    pub database: u32,
    /// Inserted, updated and deleted rows.
    pub changed: u64,
    /// Inserted rows less deleted ones.
    pub growth: i64,
}

impl RowChanges {
    fn add(&mut self, more: Self) {
        self.database = more.database;
        self.changed += more.changed;
        self.growth += more.growth;
    }
}

/// The committed counts of a node, by table id.
#[derive(Debug, Default)]
pub struct CommittedRowChanges(Mutex<BTreeMap<u32, RowChanges>>);

impl CommittedRowChanges {
    /// The counts of one table.
    pub fn of(&self, table: u32) -> RowChanges {
        self.0.lock().get(&table).copied().unwrap_or_default()
    }

    /// The tables with at least `changed_min` changed rows.
    pub fn at_least(&self, changed_min: u64) -> Vec<(u32, RowChanges)> {
        let tables = self.0.lock();
        let all = tables.iter().map(|(table, changes)| (*table, *changes));
        all.filter(|(_, changes)| changes.changed >= changed_min)
            .collect()
    }
}

impl Txn {
    /// Counts changes of this transaction.
    pub fn note_row_changes(&self, table: u32, changes: RowChanges) {
        let own = &mut self.inner.state.lock().row_changes;
        match own.binary_search_by_key(&table, |(known, _)| *known) {
            Ok(at) => own
                .get_mut(at)
                .into_iter()
                .for_each(|(_, known)| known.add(changes)),
            Err(at) => own.insert(at, (table, changes)),
        }
    }

    /// The committed changes of a table together with this transaction's.
    pub fn row_changes(&self, table: u32) -> RowChanges {
        let mut changes = self.inner.txn_context.row_changes.of(table);
        let own = &self.inner.state.lock().row_changes;
        own.iter()
            .filter(|(known, _)| *known == table)
            .for_each(|(_, more)| changes.add(*more));
        changes
    }

    /// Whether this transaction has reported changes of a table.
    pub fn has_changed_rows(&self, table: u32) -> bool {
        self.inner
            .state
            .lock()
            .row_changes
            .iter()
            .any(|(known, _)| *known == table)
    }

    /// Adds the changes of this transaction, which has committed, to the node's, and logs its events.
    pub(in crate::txn) fn publish_row_changes(&self) {
        let mut state = self.inner.state.lock();
        let events = std::mem::take(&mut state.events);
        let row_changes = std::mem::take(&mut state.row_changes);
        drop(state);
        self.publish_events(events);
        for (table, changes) in row_changes {
            let mut tables = self.inner.txn_context.row_changes.0.lock();
            if tables.len() > TABLES_MAX {
                tables.pop_first();
            }
            tables.entry(table).or_default().add(changes);
        }
    }
}
