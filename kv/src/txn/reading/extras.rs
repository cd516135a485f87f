//! What a transaction wants of a remote leader besides the result of a read: the rows of index entries, and the check
//! that an [early start](crate::txn::early) needs.

use crate::cluster::Feature;
use crate::keys::{Key, Value, table_prefix};
use crate::range::ReadEntry;
use crate::requests::ReadExtras;
use crate::routing::Reader;
use crate::timestamp::Timestamp;
use crate::txn::transaction::Txn;

impl Txn {
    /// A handle for reading index entries and then their rows, which lie in this table and index. Another node sends
    /// the rows with the entries.
    #[must_use]
    pub fn through_index(self, table: u32, index: u32) -> Self {
        Self {
            rows_index: Some((table, index)),
            ..self
        }
    }
}

impl Reader for Txn {
    fn extras_for(&self, key: &[u8], at: Timestamp) -> Option<ReadExtras> {
        let prefix = self
            .rows_index
            .map(|(table, index)| table_prefix(table, index));
        let extras = ReadExtras {
            row_key_prefix: prefix
                .filter(|prefix| !key.starts_with(prefix))
                .map(Key::from),
            must_be_current: self.is_validated && self.early_at(at).is_some(),
        };
        let is_wanted = extras.must_be_current || extras.row_key_prefix.is_some();
        (is_wanted && self.supports(Feature::CombinedReads)).then_some(extras)
    }

    fn receive(&self, at: Timestamp, rows: Vec<(Key, Option<Value>)>, current: Vec<ReadEntry>) {
        if !rows.is_empty() {
            self.inner.state.lock().prefetched.note_values(at, rows);
        }
        if let Some(early) = self.early_at(at) {
            early.note_current(current);
        }
    }
}
