//! [`WriteMemory`]: what the transactions of a node share of its memory budget.
//!
//! * Write buffers are counted in steps, so small transactions touch no shared counter. While the sum is above its
//!   limit, the larger buffers spill at their next write. An idle transaction keeps its buffer.
//! * Large commits take turns for the memory of their Raft entries.
//!
//! Invariant: a commit waits for its turn once, before it writes an intent. So no commit that has a turn waits for
//! one that has none.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::config::DbConfig;

/// A smaller buffer does not spill for the sake of others, and a smaller commit does not wait.
pub(in crate::txn) const LARGE_BYTES_MIN: usize = 512 << 10;
/// A transaction may always buffer one of this many parts of an even share.
const PARTS_PER_SHARE: usize = 8;

pub(in crate::txn) struct WriteMemory {
    buffers_bytes_max: usize,
    buffers_bytes: AtomicUsize,
    /// The buffers that count towards `buffers_bytes`.
    buffers: AtomicUsize,
    /// One permit for each [`LARGE_BYTES_MIN`] in flight.
    in_flight: Semaphore,
    permits: u32,
}

/// The part of a transaction in the sum of all buffers, until it is dropped.
pub(in crate::txn) struct BufferShare {
    memory: Arc<WriteMemory>,
    bytes: usize,
}

impl WriteMemory {
    pub(in crate::txn) fn new(config: &DbConfig) -> Arc<Self> {
        let permits = u16::try_from(config.commit_bytes() / LARGE_BYTES_MIN).unwrap_or(u16::MAX);
        Arc::new(Self {
            buffers_bytes_max: config.write_buffers_bytes(),
            buffers_bytes: AtomicUsize::new(0),
            buffers: AtomicUsize::new(0),
            in_flight: Semaphore::new(permits.into()),
            permits: permits.into(),
        })
    }

    /// Records that the buffer of a transaction has `bytes`. Returns whether it has to spill for the sake of others.
    pub(in crate::txn) fn record(
        self: &Arc<Self>,
        share: &mut Option<BufferShare>,
        bytes: usize,
    ) -> bool {
        let share = share.get_or_insert_with(|| {
            self.buffers.fetch_add(1, Ordering::Relaxed);
            BufferShare {
                memory: Arc::clone(self),
                bytes: 0,
            }
        });
        self.buffers_bytes.fetch_add(bytes, Ordering::Relaxed);
        let before = std::mem::replace(&mut share.bytes, bytes);
        let all = self.buffers_bytes.fetch_sub(before, Ordering::Relaxed) - before;
        let even_share = self.buffers_bytes_max / self.buffers.load(Ordering::Relaxed).max(1);
        all > self.buffers_bytes_max && bytes >= LARGE_BYTES_MIN.max(even_share / PARTS_PER_SHARE)
    }

    /// Waits until a commit may have `bytes` of writes in flight. More than the limit runs alone.
    pub(in crate::txn) async fn commit_turn(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        let permits = u32::try_from(bytes / LARGE_BYTES_MIN).unwrap_or(u32::MAX);
        // The semaphore is never closed.
        (self.in_flight.acquire_many(permits.min(self.permits)).await).ok()
    }
}

impl Drop for BufferShare {
    fn drop(&mut self) {
        let memory = &self.memory;
        memory
            .buffers_bytes
            .fetch_sub(self.bytes, Ordering::Relaxed);
        memory.buffers.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::db::Db;
    use crate::keys::{Key, table_prefix};
    use crate::txn::Txn;
    use crate::txn::tests::begin;

    const MIB: usize = 1 << 20;

    /// A transaction spills at 8 MiB, and all together at 16 MiB. An entry replaces 8 MiB.
    fn small_config() -> DbConfig {
        DbConfig::default().fit_memory(128 * MIB)
    }

    fn key(owner: u8, n: u8) -> Key {
        [table_prefix(7, 1), vec![owner, n]].concat().into()
    }

    async fn write_mib(txn: &Txn, owner: u8, mib: u8) {
        for n in 0..mib {
            txn.put(key(owner, n), vec![n; MIB].into()).unwrap();
            txn.spill_if_full().await.unwrap();
        }
    }

    #[tokio::test]
    async fn the_buffers_of_all_transactions_share_one_limit() {
        let db = Db::in_memory_with(small_config()).unwrap();
        let mut open = Vec::new();
        for owner in 0..8 {
            let txn = begin(&db).await;
            write_mib(&txn, owner, 5).await;
            open.push(txn);
        }
        let buffered = open.iter().map(|txn| txn.inner.state.lock().writes.bytes());
        let buffered: usize = buffered.sum();
        assert!((15 * MIB..=17 * MIB).contains(&buffered), "{buffered}");
        let last = open.pop().unwrap();
        last.commit().await.unwrap();
        drop((open, last));
        let txn = begin(&db).await;
        assert_eq!(txn.get(&key(7, 4)).await.unwrap().unwrap(), vec![4; MIB]);
        write_mib(&txn, 0, 5).await;
        assert!(!txn.inner.state.lock().writes.is_spilled());
    }

    #[tokio::test]
    async fn deletions_of_more_than_an_entry_may_replace_commit_in_pieces() {
        let db = Db::in_memory_with(small_config()).unwrap();
        let txn = begin(&db).await;
        write_mib(&txn, 0, 12).await;
        txn.commit().await.unwrap();
        let (txn, keys) = (begin(&db).await, Vec::from_iter((0..12).map(|n| key(0, n))));
        assert!(
            txn.multi_get(&keys)
                .await
                .unwrap()
                .iter()
                .all(Option::is_some)
        );
        keys.iter().for_each(|key| txn.delete(key.clone()).unwrap());
        let replica = txn.txn_context().router.route(&keys[0]).unwrap();
        let applied = || {
            replica
                .local_replica()
                .unwrap()
                .state()
                .applied()
                .position
                .map_or(0, |at| at.index)
        };
        let before = applied();
        txn.commit().await.unwrap();
        assert_eq!(
            begin(&db).await.multi_get(&keys).await.unwrap(),
            vec![None; 12]
        );
        assert!(applied() >= before + 12, "an entry resolves 1 MiB");
    }

    #[test]
    fn large_commits_take_turns() {
        let memory = WriteMemory::new(&small_config());
        let turn = |mib| memory.commit_turn(mib * MIB).now_or_never();
        let first = turn(5).unwrap();
        assert!(turn(5).is_none() && turn(3).is_some());
        drop(first);
        assert!(turn(100).is_some());
    }
}
