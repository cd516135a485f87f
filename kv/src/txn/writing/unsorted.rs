//! [`UnsortedRows`]: collects many writes in any order, such as the entries of a new index, and sorts them once.
//!
//! The rows lie in one buffer, and the sort compares a few words of each key without touching that buffer. Many
//! rows go straight to a spill file.

use std::hint::black_box;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::oneshot;

use crate::error::Error;
use crate::keys::Packer;
use crate::range::reserve_generously;
use crate::txn::transaction::{Txn, check_put};
use crate::txn::writing::private::private_index;
use crate::txn::writing::run::Run;
use crate::txn::writing::spill::shutting_down;

/// The memory of the rows, as a fraction of that of a transaction.
const BATCHES_PER_LIMIT: usize = 4;
/// Rows with less memory enter the write buffer, unless they are full.
const SPILLED_BYTES_MIN: usize = if cfg!(test) { 1 << 10 } else { 16 << 20 };
/// Words of a key that the sort keeps beside the row's position: enough for two integers and a row id.
const SORT_WORDS: usize = 3;
/// Sorted rows that are brought into the processor's cache together, so that their misses overlap.
const FETCHED_ROWS: usize = 64;

/// Where a row lies in the buffer.
struct RowPlace {
    /// The first bytes of the key after those that all keys share, padded with zeros.
    words: [u64; SORT_WORDS],
    at: usize,
    key_len: u32,
    value_len: u32,
}

impl RowPlace {
    fn row<'a>(&self, buffer: &'a [u8]) -> (&'a [u8], &'a [u8]) {
        let (key_len, value_len) = (self.key_len as usize, self.value_len as usize);
        let row = buffer.get(self.at..self.at + key_len + value_len);
        row.map(|row| row.split_at(key_len)).unwrap_or_default()
    }
}

/// Writes that a transaction does not see until [`Txn::put_unsorted`].
#[derive(Default)]
pub struct UnsortedRows {
    buffer: Vec<u8>,
    places: Vec<RowPlace>,
    /// The length of the prefix that all keys share.
    shared_len: usize,
    has_private_key: bool,
}

impl UnsortedRows {
    /// Adds a row. Of several with one key, the last counts.
    ///
    /// # Errors
    /// As [`Txn::put`] for a key or value that is too long.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        check_put(key, value)?;
        reserve_generously(&mut self.buffer, key.len() + value.len());
        reserve_generously(&mut self.places, 1);
        let shared = self.buffer.iter().take(self.shared_len).zip(key);
        self.shared_len = match self.places.is_empty() {
            true => key.len(),
            false => shared.take_while(|(a, b)| a == b).count(),
        };
        self.has_private_key |= private_index(key).is_some();
        let [key_len, value_len] =
            [key, value].map(|bytes| u32::try_from(bytes.len()).unwrap_or(u32::MAX));
        self.places.push(RowPlace {
            words: [0; SORT_WORDS],
            at: self.buffer.len(),
            key_len,
            value_len,
        });
        self.buffer.extend_from_slice(key);
        self.buffer.extend_from_slice(value);
        Ok(())
    }

    /// Whether the rows have as much memory as they may have beside a transaction's write buffer.
    pub fn is_full(&self, txn: &Txn) -> bool {
        self.bytes() >= txn.txn_context().router.config.txn_spill_bytes() / BATCHES_PER_LIMIT
    }

    fn bytes(&self) -> usize {
        self.buffer.len() + size_of_val(self.places.as_slice())
    }

    /// The last row of each key, in key order.
    fn sorted(&mut self) -> impl ExactSizeIterator<Item = (&[u8], &[u8])> {
        let buffer = self.buffer.as_slice();
        let key = |place: &RowPlace| place.row(buffer).0;
        for place in &mut self.places {
            let mut words = [[0; 8]; SORT_WORDS];
            let own = key(place).get(self.shared_len..).unwrap_or_default();
            words
                .as_flattened_mut()
                .iter_mut()
                .zip(own)
                .for_each(|(to, byte)| *to = *byte);
            place.words = words.map(u64::from_be_bytes);
        }
        sort_from_word(&mut self.places, 0, buffer);
        self.places
            .dedup_by(|a, b| a.words == b.words && key(a) == key(b));
        let places = &self.places;
        places.iter().enumerate().map(move |(at, place)| {
            if at.is_multiple_of(FETCHED_ROWS) {
                let next = places
                    .iter()
                    .skip(at)
                    .take(FETCHED_ROWS)
                    .map(|place| place.row(buffer));
                next.for_each(|(key, value)| {
                    black_box((key.first().copied(), value.last().copied()));
                });
            }
            place.row(buffer)
        })
    }
}

/// Sorts rows that agree in the words before `word`; those of one key from the last. A comparison of one integer
/// needs no branch, so this goes word by word.
fn sort_from_word(places: &mut [RowPlace], word: usize, buffer: &[u8]) {
    if word >= SORT_WORDS {
        return places
            .sort_unstable_by_key(|place| (place.row(buffer).0, std::cmp::Reverse(place.at)));
    }
    let word_of = |place: &RowPlace| place.words.get(word).copied().unwrap_or_default();
    places.sort_unstable_by_key(word_of);
    for tied in places
        .chunk_by_mut(|a, b| word_of(a) == word_of(b))
        .filter(|tied| tied.len() > 1)
    {
        sort_from_word(tied, word + 1, buffer);
    }
}

impl Txn {
    /// [`Self::put`] for each of the rows. Many rows are sorted on another thread, which starts at once; the
    /// transaction sees them when the result is ready.
    ///
    /// # Errors
    /// Also [`Error::DiskFull`].
    pub fn put_unsorted(&self, mut rows: UnsortedRows) -> BoxFuture<'_, Result<(), Error>> {
        if (rows.bytes() < SPILLED_BYTES_MIN && !rows.is_full(self)) || rows.has_private_key {
            let mut packer = Packer::new(2 * rows.places.len());
            let mut copy = |bytes: &[u8]| packer.pack(|to| to.extend_from_slice(bytes));
            let sorted = rows.sorted().map(|(key, value)| (copy(key), copy(value)));
            return Box::pin(self.put_all(sorted.collect()));
        }
        let (scratch, base) = (
            Arc::clone(&self.txn_context().scratch),
            self.inner.state.lock().read,
        );
        let (sender, run) = oneshot::channel();
        let write = move || drop(sender.send(Run::of_rows(&*scratch, rows.sorted(), base)));
        self.txn_context().runtime.spawn_blocking(write);
        Box::pin(async move {
            let run = run.await.map_err(|_| shutting_down())??;
            // Files count as older than the writes in memory.
            self.spill_to_disk().await?;
            {
                let mut state = self.inner.state.lock();
                self.check_can_buffer(&state, 0)?;
                state.writes.push_run(Arc::new(run));
            }
            self.merge_runs().await
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::db::Db;
    use crate::keys::table_prefix;
    use crate::txn::tests::begin;

    proptest! {
        #[test]
        fn sorted_rows_match_a_map(keys in prop::collection::vec("p(a?(\0{7}|\0{23})?[\0b]{0,3})", 0..60)) {
            let (mut rows, mut model) = (UnsortedRows::default(), BTreeMap::new());
            for (key, value) in keys.iter().zip(0_u8..) {
                rows.push(key.as_bytes(), &[value]).unwrap();
                model.insert(key.as_bytes(), [value]);
            }
            prop_assert!(rows.sorted().eq(model.iter().map(|(key, value)| (*key, &value[..]))));
        }
    }

    #[tokio::test]
    async fn spilled_rows_replace_earlier_writes_and_obey_savepoints() {
        let db = Db::in_memory();
        let key = |n: u8| Bytes::from([table_prefix(7, 1), vec![n]].concat());
        let rows = |value: &str| {
            let mut rows = UnsortedRows::default();
            (0..100)
                .rev()
                .for_each(|n| rows.push(&key(n), value.as_bytes()).unwrap());
            rows
        };
        let txn = begin(&db).await;
        txn.put(key(5), "earlier".into()).unwrap();
        txn.put_unsorted(rows("kept")).await.unwrap();
        let savepoint = txn.savepoint();
        txn.put_unsorted(rows("undone")).await.unwrap();
        assert_eq!(txn.get(&key(99)).await.unwrap().unwrap(), "undone");
        txn.rollback_to(savepoint).unwrap();
        txn.commit().await.unwrap();
        let found = begin(&db)
            .await
            .multi_get(&Vec::from_iter((0..100).map(key)))
            .await;
        assert_eq!(found.unwrap(), vec![Some(Bytes::from("kept")); 100]);
    }
}
