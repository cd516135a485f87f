//! Moves the writes of a large transaction from memory to files ([`Run`]).
//!
//! A spill starts in the background at three quarters of the memory limit, and the writer waits for it only at
//! the limit. A transaction also spills while the buffers of its node together are full.
//!
//! Invariant: a write is in memory until its file is complete. A file replaces exactly the layers that it was
//! written from, and is discarded if a rollback has removed one of them.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::oneshot;

use crate::error::Error;
use crate::txn::locking::absent::AbsentKeys;
use crate::txn::transaction::Txn;
use crate::txn::writing::backlog::{BYTES_PER_CHECK, wait_for_compaction};
use crate::txn::writing::buffer::WriteView;
use crate::txn::writing::run::Run;

/// A spill that runs while the transaction goes on writing.
pub(in crate::txn) struct BackgroundSpill {
    view: WriteView,
    run: oneshot::Receiver<Result<Arc<Run>, Error>>,
}

pub(in crate::txn) fn shutting_down() -> Error {
    let message = "the node is shutting down".into();
    Error::Unavailable { message }
}

impl Txn {
    /// Spills the writes to disk if they near the memory limit. Bulk writers must call this regularly. It
    /// also waits while compaction is behind, which would otherwise stall all writers.
    ///
    /// # Errors
    /// [`Error::DiskFull`].
    pub async fn spill_if_full(&self) -> Result<(), Error> {
        let txn_context = &self.inner.txn_context;
        let (config, memory) = (&txn_context.router.config, &txn_context.write_memory);
        let (bytes_max, private_max) = (config.txn_spill_bytes(), config.small_cache_bytes() / 2);
        let (bytes, has_grown, is_crowded, private) = {
            let state = &mut *self.inner.state.lock();
            let bytes = state.writes.bytes();
            let checked_size = bytes / BYTES_PER_CHECK;
            let size_before = std::mem::replace(&mut state.checked_size, checked_size);
            let is_crowded =
                size_before != checked_size && memory.record(&mut state.buffer_share, bytes);
            let private = state
                .private
                .index_to_spill(private_max, &txn_context.private_memory);
            (bytes, size_before < checked_size, is_crowded, private)
        };
        if let Some((index, view)) = private {
            let run = self.write_run(&view).await?;
            let buffers = &mut self.inner.state.lock().private;
            if let Some(rows) = buffers.0.get_mut(&index) {
                rows.replace(&view, run);
            }
            buffers.record(&txn_context.private_memory);
        }
        if has_grown {
            let waited = wait_for_compaction(&*txn_context.engine, &txn_context.runtime);
            waited.boxed().await;
        }
        if bytes > bytes_max || is_crowded {
            self.finish_background_spill().await?;
            if self.record_buffer() || self.inner.state.lock().writes.bytes() > bytes_max {
                self.spill_to_disk().await?;
            }
        } else if bytes > bytes_max / 4 * 3 && self.advance_background_spill() {
            self.finish_background_spill().await?;
        } else {
            return Ok(());
        }
        self.merge_runs().await
    }

    /// Tells the node the size of the buffer. Returns whether it has to spill for the sake of other transactions.
    fn record_buffer(&self) -> bool {
        let state = &mut *self.inner.state.lock();
        let memory = &self.inner.txn_context.write_memory;
        state.checked_size = state.writes.bytes() / BYTES_PER_CHECK;
        memory.record(&mut state.buffer_share, state.writes.bytes())
    }

    /// Merges the newest files while there are many of a similar size. Each holds a file descriptor and a block, and
    /// costs every lookup a probe.
    pub(in crate::txn) fn merge_runs(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            loop {
                let Some(runs) = self.inner.state.lock().writes.runs_to_merge() else {
                    return Ok(());
                };
                let (scratch, parts) = (Arc::clone(&self.inner.txn_context.scratch), runs.clone());
                let merge = move || Run::merge(&*scratch, &parts);
                let merged = self.inner.txn_context.runtime.blocking(merge).await;
                let merged = Arc::new(merged.ok_or_else(shutting_down)??);
                self.inner.state.lock().writes.replace_runs(&runs, merged);
            }
        })
    }

    /// Spills all buffered writes to disk.
    pub(crate) fn spill_to_disk(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.finish_background_spill().await?;
            let view = {
                let mut state = self.inner.state.lock();
                // Safe to drop: this cache only saves lookups of inserted keys.
                state.absent_keys = AbsentKeys::default();
                state.writes.view_to_spill()
            };
            if view.memory_layers().is_empty() {
                return Ok(());
            }
            let run = self.write_run(&view).await?;
            self.inner.state.lock().writes.replace(&view, run);
            self.record_buffer();
            Ok(())
        })
    }

    /// Starts a background spill unless there is one. Returns whether that one has ended.
    fn advance_background_spill(&self) -> bool {
        let mut state = self.inner.state.lock();
        if let Some(spill) = &state.background_spill {
            return !spill.run.is_empty();
        }
        let (view, (sender, run)) = (state.writes.view_to_spill(), oneshot::channel());
        let txn_context = &self.inner.txn_context;
        let (scratch, written) = (Arc::clone(&txn_context.scratch), view.clone());
        state.background_spill = Some(BackgroundSpill { view, run });
        txn_context.runtime.spawn_blocking(move || {
            let run = Run::write(&*scratch, written.memory_layers()).map(Arc::new);
            drop(written);
            // The disk is idle now. Later the kernel would write the file while the commit needs the disk.
            if let (Ok(()), Ok(run)) = (sender.send(run.clone()), run) {
                run.write_back();
            }
        });
        false
    }

    /// Waits for the background spill, if there is one, and releases the memory of its writes.
    fn finish_background_spill(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let spill = self.inner.state.lock().background_spill.take();
            let Some(BackgroundSpill { view, run }) = spill else {
                return Ok(());
            };
            let run = run.await.map_err(|_| shutting_down())??;
            self.inner.state.lock().writes.replace(&view, run);
            // Freeing a million writes takes a tenth of a second.
            let runtime = &self.inner.txn_context.runtime;
            runtime.spawn_blocking(move || drop(view));
            Ok(())
        })
    }

    /// Writes the in-memory layers of a view to a file.
    fn write_run<'a>(&'a self, view: &'a WriteView) -> BoxFuture<'a, Result<Arc<Run>, Error>> {
        Box::pin(async move {
            let (scratch, written) = (Arc::clone(&self.inner.txn_context.scratch), view.clone());
            let write = move || Run::write(&*scratch, written.memory_layers());
            let run = self.inner.txn_context.runtime.blocking(write).await;
            run.ok_or_else(shutting_down)?.map(Arc::new)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::DbConfig;
    use crate::db::Db;
    use crate::keys::{self, Key, table_prefix};
    use crate::txn::ScanOptions;
    use crate::txn::tests::begin;

    const BYTES_MAX: usize = 10_000;

    fn small_db() -> Db {
        let config = DbConfig {
            txn_bytes_max: BYTES_MAX,
            ..DbConfig::default()
        };
        Db::in_memory_with(config).unwrap()
    }

    fn key(n: u8) -> Key {
        [table_prefix(7, 1), vec![n]].concat().into()
    }

    /// Writes keys from `first` on until a background spill starts, and returns the next key.
    async fn write_until_spill(txn: &Txn, first: u8) -> u8 {
        for n in first.. {
            txn.put(key(n), vec![n; 100].into()).unwrap();
            txn.spill_if_full().await.unwrap();
            if txn.inner.state.lock().background_spill.is_some() {
                return n + 1;
            }
        }
        unreachable!()
    }

    async fn committed(db: &Db) -> Vec<u8> {
        let txn = begin(db).await;
        let mut scan = txn.scan(keys::index_span(7, 1), ScanOptions::default());
        let mut values = Vec::new();
        while let Some(batch) = scan.next_batch().await.unwrap() {
            values.extend(batch.iter().map(|(_, value)| value[0]));
        }
        values
    }

    #[tokio::test]
    async fn writes_and_views_during_a_background_spill_do_not_void_it() {
        let db = small_db();
        let txn = begin(&db).await;
        let next = write_until_spill(&txn, 0).await;
        // Each view makes a layer, which would join those that are being spilled.
        for n in 0..next {
            txn.put(key(n), vec![200].into()).unwrap();
            txn.savepoint();
        }
        txn.finish_background_spill().await.unwrap();
        assert!(txn.inner.state.lock().writes.bytes() < BYTES_MAX / 2);
        txn.commit().await.unwrap();
        assert_eq!(committed(&db).await, vec![200; usize::from(next)]);
    }

    #[tokio::test]
    async fn merged_files_keep_the_newest_writes_and_obey_savepoints() {
        let db = small_db();
        let txn = begin(&db).await;
        let mut savepoint = None;
        for round in 0..40 {
            for n in 0..4 {
                txn.put(key(n + round % 2), vec![round; 3_000].into())
                    .unwrap();
            }
            txn.spill_if_full().await.unwrap();
            assert!(txn.inner.state.lock().writes.run_count() < 10);
            savepoint = savepoint.or((round == 21).then(|| txn.savepoint()));
        }
        assert_eq!(txn.get(&key(0)).await.unwrap().unwrap()[0], 38);
        txn.rollback_to(savepoint.unwrap()).unwrap();
        txn.commit().await.unwrap();
        assert_eq!(committed(&db).await, [20, 21, 21, 21, 21]);
    }

    #[tokio::test]
    async fn a_background_spill_does_not_bring_back_undone_writes() {
        let db = small_db();
        let txn = begin(&db).await;
        txn.put(key(0), vec![0].into()).unwrap();
        let savepoint = txn.savepoint();
        write_until_spill(&txn, 1).await;
        txn.rollback_to(savepoint).unwrap();
        for n in 100..=255 {
            txn.put(key(n), vec![n; 100].into()).unwrap();
            txn.spill_if_full().await.unwrap();
            assert!(txn.inner.state.lock().writes.bytes() <= BYTES_MAX);
        }
        txn.commit().await.unwrap();
        let expected: Vec<u8> = [0].into_iter().chain(100..=255).collect();
        assert_eq!(committed(&db).await, expected);
    }
}
