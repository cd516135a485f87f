//! Writes in batches: the check that keys are free, and the buffering of a batch as one sorted layer.
//!
//! A read of a key that is then written needs no validation, because the write's conflict check covers it. A
//! large load cannot list those keys, and the spans around them would conflict with a load that inserts
//! between its rows. So its reads of free keys are set aside as *covered*. That includes a load by single rows, as
//! a trigger makes it.
//!
//! Invariant: a covered read is validated if its write is undone. The caller writes the keys at the same read
//! timestamp or fails its statement, and the rollback to a savepoint moves the covered reads to the read set.

use crate::error::Error;
use crate::keys::{Key, Span, Value, after, decode_table_prefix};
use crate::range::Writes;
use crate::txn::transaction::{Txn, check_put};
use crate::txn::writing::buffer::WriteBuffer;
use crate::txn::writing::private::private_index;

/// A smaller batch is handled key by key.
const BATCH_KEYS_MIN: usize = if cfg!(test) { 2 } else { 64 };
/// Bytes of writes that are buffered between two checks of the memory limit, as a fraction of that limit.
const PARTS_PER_LIMIT: usize = 16;

impl Txn {
    /// Those of the sorted `keys` that have a value. The caller must write the others next, or fail its
    /// statement.
    pub async fn taken_keys(&self, keys: &[Key]) -> Result<Vec<Key>, Error> {
        debug_assert!(keys.is_sorted(), "the keys are sorted");
        let read = self.read_unrecorded(keys).await?;
        let found = keys.iter().zip(&read.values);
        let taken: Vec<Key> = found
            .filter_map(|(key, value)| value.as_ref().map(|_| key.clone()))
            .collect();
        let is_load = keys.len() >= BATCH_KEYS_MIN || self.inner.state.lock().reads.is_long();
        if !(is_load && taken.is_empty()) {
            self.note_gets(keys, &read.is_own_write, read.at);
        } else if self.is_validated && self.inner.records_all_reads() {
            let index = |key: &Key| decode_table_prefix(&mut key.as_ref()).ok();
            let reads = &mut self.inner.state.lock().reads;
            for keys in keys.chunk_by(|a, b| index(a) == index(b)) {
                if let (Some(first), Some(last)) = (keys.first(), keys.last())
                    && private_index(first).is_none()
                {
                    let (start, end) = (Key::copy_from_slice(first), after(last));
                    reads.add_covered(Span { start, end }, read.at);
                }
            }
        }
        Ok(taken)
    }

    /// [`Self::put`] for each row, with [`Self::spill_if_full`] in between. After an error some of the rows may
    /// be buffered.
    pub async fn put_all(&self, rows: Vec<(Key, Value)>) -> Result<(), Error> {
        if rows.len() < BATCH_KEYS_MIN || rows.iter().any(|(key, _)| private_index(key).is_some()) {
            for (key, value) in rows {
                self.spill_if_full().await?;
                self.put(key, value)?;
            }
            return Ok(());
        }
        let part_bytes = self.txn_context().router.config.txn_spill_bytes() / PARTS_PER_LIMIT;
        let mut rows = rows.into_iter();
        while rows.len() > 0 {
            self.spill_if_full().await?;
            let mut state = self.inner.state.lock();
            let (mut part, mut bytes) = (Vec::with_capacity(rows.len()), 0);
            while bytes <= part_bytes
                && let Some((key, value)) = rows.next()
            {
                check_put(&key, &value)?;
                bytes += WriteBuffer::cost(&key, Some(&value));
                let write = state.write_entry(&key, Some(value));
                part.push((key, write));
            }
            self.check_can_buffer(&state, bytes)?;
            part.shrink_to_fit();
            state.writes.put_all(Writes::from_unsorted(part));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::Db;
    use crate::keys::table_prefix;
    use crate::txn::tests::begin;

    fn key(n: u32) -> Key {
        [&table_prefix(7, 1)[..], &n.to_be_bytes()].concat().into()
    }

    #[tokio::test]
    async fn loads_by_single_rows_between_each_other_commit() {
        let db = Db::in_memory();
        let (even, odd) = (begin(&db).await, begin(&db).await);
        for (txn, first) in [(&even, 0), (&odd, 1)] {
            for key in (first..20_000).step_by(2).map(key) {
                txn.begin_statement(false).await.unwrap();
                let taken = txn.taken_keys(std::slice::from_ref(&key)).await.unwrap();
                assert_eq!(taken, [] as [Key; 0]);
                txn.put(key.clone(), key).unwrap();
            }
        }
        even.commit().await.unwrap();
        odd.commit().await.unwrap();
    }

    /// Inserts every second key from `first` on, more than a read set lists singly.
    async fn load(txn: &Txn, first: u32) {
        let keys: Vec<Key> = (first..20_000).step_by(2).map(key).collect();
        for keys in keys.chunks(1_000) {
            assert_eq!(txn.taken_keys(keys).await.unwrap(), [] as [Key; 0]);
            let rows = keys.iter().map(|key| (key.clone(), key.clone()));
            txn.put_all(rows.collect()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn loads_conflict_on_common_keys_but_not_on_interleaved_ones() {
        let db = Db::in_memory();
        let (even, odd, same) = (begin(&db).await, begin(&db).await, begin(&db).await);
        load(&even, 0).await;
        load(&odd, 1).await;
        load(&same, 19_990).await;
        even.commit().await.unwrap();
        odd.commit().await.unwrap();
        assert!(matches!(same.commit().await, Err(Error::Conflict { .. })));
        let keys = [key(3), key(4), key(20_000)];
        let taken = begin(&db).await.taken_keys(&keys).await.unwrap();
        assert_eq!(taken, keys[..2]);
    }

    #[tokio::test]
    async fn the_reads_of_an_undone_load_are_validated() {
        let db = Db::in_memory();
        let (undone, other) = (begin(&db).await, begin(&db).await);
        let savepoint = undone.savepoint();
        load(&undone, 0).await;
        undone.rollback_to(savepoint).unwrap();
        undone.put(key(30_000), "all were free".into()).unwrap();
        other.put(key(4), "taken".into()).unwrap();
        other.commit().await.unwrap();
        assert!(matches!(undone.commit().await, Err(Error::Conflict { .. })));
    }
}
