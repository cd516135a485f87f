//! Private keys: the rows of temporary tables, which one session keeps across transactions, outside any
//! range.
//!
//! Table ids from [`FIRST_PRIVATE_TABLE_ID`] on are private. A transaction reads and writes them as usual, savepoints
//! included, but in separate write buffers that never commit: the caller passes these on to its next
//! transaction. Large buffers spill to local files.
//!
//! Invariant: no private key is proposed, validated, or sent to a range.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::keys::{Key, Value, decode_table_prefix};
use crate::range::WriteEntry;
use crate::timestamp::Timestamp;
use crate::txn::transaction::Txn;
use crate::txn::writing::buffer::{WriteBuffer, WriteView};
use crate::txn::writing::write_memory::{BufferShare, WriteMemory};

/// The first id of a private table.
pub const FIRST_PRIVATE_TABLE_ID: u32 = 1 << 31;
/// Bytes of one session's private rows in memory before the largest index moves to a file.
const MEMORY_BYTES_MAX: usize = if cfg!(test) { 4_096 } else { 32 << 20 };

/// The ids of a table and of one of its indexes.
pub(in crate::txn) type PrivateIndex = (u32, u32);

/// The index of a private key; `None` for any other key.
pub(in crate::txn) fn private_index(mut key: &[u8]) -> Option<PrivateIndex> {
    let index = decode_table_prefix(&mut key).ok();
    index.filter(|(table, _)| *table >= FIRST_PRIVATE_TABLE_ID)
}

/// A write of a private key, which conflicts with nothing.
pub(in crate::txn) fn private_write(value: Option<Value>) -> WriteEntry {
    WriteEntry {
        value,
        base: Timestamp::ZERO,
        is_new_key: false,
    }
}

/// The part of a session's private rows in the memory of all sessions; `None` while it has none.
#[derive(Clone, Default)]
struct SessionShare(Option<Arc<Mutex<Option<BufferShare>>>>);

impl fmt::Debug for SessionShare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionShare").finish_non_exhaustive()
    }
}

/// Private rows as of one moment. A clone shares them.
#[derive(Clone, Debug, Default)]
pub struct PrivateRows(
    pub(in crate::txn) BTreeMap<PrivateIndex, WriteView>,
    SessionShare,
);

impl PrivateRows {
    /// Whether no private table has a write, counting deletions.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The private rows of a transaction.
#[derive(Default)]
pub(in crate::txn) struct PrivateBuffers(
    pub(in crate::txn) BTreeMap<PrivateIndex, WriteBuffer>,
    SessionShare,
);

impl PrivateBuffers {
    pub(in crate::txn) fn put(&mut self, index: PrivateIndex, key: Key, value: Option<Value>) {
        self.0
            .entry(index)
            .or_default()
            .put(key, private_write(value));
    }

    pub(in crate::txn) fn view(&mut self) -> PrivateRows {
        if self.0.is_empty() {
            return PrivateRows::default();
        }
        let views = self.0.iter_mut().map(|(index, rows)| (*index, rows.view()));
        PrivateRows(views.collect(), self.1.clone())
    }

    pub(in crate::txn) fn restore(&mut self, rows: &PrivateRows) {
        self.0.clear();
        self.1 = rows.1.clone();
        for (index, view) in &rows.0 {
            self.0.entry(*index).or_default().restore(view);
        }
    }

    /// Reports the bytes in memory. Returns them, and whether they have to spill for the sake of other sessions.
    pub(in crate::txn) fn record(&mut self, memory: &Arc<WriteMemory>) -> (usize, bool) {
        let bytes = self.0.values().map(WriteBuffer::bytes).sum();
        let share = self.1.0.get_or_insert_default();
        (bytes, memory.record(&mut share.lock(), bytes))
    }

    /// The index to spill, if the buffers exceed their memory limit, `bytes_max`, or their part of `memory`.
    pub(in crate::txn) fn index_to_spill(
        &mut self,
        bytes_max: usize,
        memory: &Arc<WriteMemory>,
    ) -> Option<(PrivateIndex, WriteView)> {
        if self.0.is_empty() {
            return None;
        }
        let (bytes, is_crowded) = self.record(memory);
        if bytes <= MEMORY_BYTES_MAX.min(bytes_max) && !is_crowded {
            return None;
        }
        let (index, rows) = self.0.iter_mut().max_by_key(|(_, rows)| rows.bytes())?;
        Some((*index, rows.view()))
    }
}

impl Txn {
    /// Replaces all private rows.
    pub fn set_private_rows(&self, rows: &PrivateRows) {
        self.inner.state.lock().private.restore(rows);
    }

    /// The private rows as they are now, also after the commit.
    #[inline]
    pub fn private_rows(&self) -> PrivateRows {
        self.inner.state.lock().private.view()
    }

    /// Whether it has written or dropped private rows since it was given these.
    pub fn has_changed_private_rows(&self, given: &PrivateRows) -> bool {
        let own = self.private_rows();
        let mut views = own.0.values().zip(given.0.values());
        !own.0.keys().eq(given.0.keys()) || views.any(|(own, given)| !own.is_same(given))
    }

    /// Whether a private table has a write, counting deletions.
    #[inline]
    pub fn has_private_rows(&self) -> bool {
        !self.inner.state.lock().private.0.is_empty()
    }

    /// Removes all keys of a private table, or of one of its indexes.
    pub fn drop_private(&self, table: u32, index: Option<u32>) {
        let private = &mut self.inner.state.lock().private.0;
        private.retain(|(t, i), _| *t != table || index.is_some_and(|index| index != *i));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::Db;
    use crate::keys::{index_span, table_prefix};
    use crate::txn::ScanOptions;
    use crate::txn::tests::begin;

    fn key(n: u8) -> Key {
        [table_prefix(FIRST_PRIVATE_TABLE_ID, 1), vec![n]]
            .concat()
            .into()
    }

    async fn values(txn: &Txn) -> Vec<u8> {
        let options = ScanOptions {
            reverse: true,
            limit: None,
            batch_rows: 7,
        };
        let (mut scan, mut values) = (
            txn.scan(index_span(FIRST_PRIVATE_TABLE_ID, 1), options),
            Vec::new(),
        );
        while let Some(batch) = scan.next_batch().await.unwrap() {
            values.extend(batch.iter().map(|(_, value)| value[0]));
        }
        values
    }

    #[tokio::test]
    async fn spilled_private_rows_outlive_their_transaction_and_are_not_replicated() {
        let db = Db::in_memory();
        let first = begin(&db).await;
        for n in 0..200 {
            first.put(key(n), vec![n].into()).unwrap();
            first.spill_if_full().await.unwrap();
        }
        first.delete(key(0)).unwrap();
        let (savepoint, before) = (first.savepoint(), first.with_current_writes());
        first.drop_private(FIRST_PRIVATE_TABLE_ID, None);
        assert_eq!(
            (values(&first).await.len(), values(&before).await.len()),
            (0, 199)
        );
        first.rollback_to(savepoint).unwrap();
        first.commit().await.unwrap();
        assert!(first.inner.state.lock().private.0[&(FIRST_PRIVATE_TABLE_ID, 1)].is_spilled());
        let next = begin(&db).await;
        assert_eq!(next.written_at(&key(1)).await.unwrap(), None);
        next.set_private_rows(&first.private_rows());
        assert_eq!(values(&next).await, (1..200).rev().collect::<Vec<_>>());
    }
}
