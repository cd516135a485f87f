//! The background job that deletes what dropped tables, indexes and sequences leave behind.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use pontoon_kv::{Key, ScanOptions, Span, TxnOptions, keys};
use tokio::sync::Notify;

use super::engine::Engine;
use crate::catalog::rows;
use crate::error::SqlError;

/// For so long it is remembered which tables were dropped.
const REMEMBERED_MS: u64 = 90 * 86_400_000;
/// Rows that one transaction of the removal deletes.
const REMOVAL_ROWS: u64 = 2_000;
/// The shortest interval between two searches for tables to forget. A search reads a row for each table
/// that is remembered, and a test suite drops thousands.
const FORGET_EVERY: Duration = Duration::from_secs(3_600);

/// Runs after each `wake`. Ends with the engine: it holds no strong reference while it waits.
pub(super) async fn run(engine: Weak<Engine>, wake: Arc<Notify>) {
    let mut forget_at = Instant::now();
    while let Some(engine) = engine.upgrade() {
        let mut done = engine.remove_dropped().await;
        if done.is_ok() && Instant::now() >= forget_at {
            forget_at = Instant::now() + FORGET_EVERY;
            done = engine.forget_gone().await;
        }
        if let Err(error) = done {
            tracing::warn!(%error, "removal of dropped tables failed, will be tried again");
        }
        drop(engine);
        wake.notified().await;
    }
}

impl Engine {
    /// Deletes the keys of all storages marked as dropped, in bounded transactions.
    async fn remove_dropped(&self) -> Result<(), SqlError> {
        let txn = self.begin_reading().await?;
        let mut marks = Vec::new();
        let mut scan = txn.scan(rows::dropped_span(), ScanOptions::default());
        while let Some(batch) = scan.next_batch().await? {
            for (key, value) in batch.iter() {
                if let Some(what) = rows::dropped_storage(key) {
                    marks.push((Key::from(key.to_vec()), what, value.first().copied()));
                }
            }
        }
        for (key, (storage, index), what) in marks {
            let span = match (what, index) {
                (Some(rows::DROPPED_TABLE), _) => Some(keys::table_span(storage)),
                (Some(rows::DROPPED_INDEX), Some(index)) => Some(keys::index_span(storage, index)),
                _ => None,
            };
            if let Some(span) = span {
                while self.remove_some(span.clone()).await? {}
            }
            let txn = self.db.begin(TxnOptions::default()).await?;
            if what == Some(rows::DROPPED_SEQUENCE) {
                self.sequences.forget(storage);
                txn.delete(rows::sequence_key(storage))?;
            }
            txn.delete(key)?;
            txn.commit().await?;
        }
        Ok(())
    }

    /// Forgets tables that were dropped so long ago that their rows are gone for certain.
    async fn forget_gone(&self) -> Result<(), SqlError> {
        let txn = self.db.begin(TxnOptions::default()).await?;
        let now = self.db.now().await?.millis();
        let mut scan = txn.scan(rows::gone_span(), ScanOptions::default());
        while let Some(batch) = scan.next_batch().await? {
            for (key, _) in batch.iter() {
                let key = Key::copy_from_slice(key);
                let dropped = txn.written_at(&key).await?;
                if dropped.is_some_and(|at| at.millis() + REMEMBERED_MS < now) {
                    txn.delete(key)?;
                }
            }
        }
        if txn.has_writes() {
            txn.commit().await?;
        }
        Ok(())
    }

    /// Deletes some keys of a span; whether there may be more.
    async fn remove_some(&self, span: Span) -> Result<bool, SqlError> {
        let txn = self.db.begin(TxnOptions::default()).await?;
        let options = ScanOptions {
            limit: Some(REMOVAL_ROWS),
            ..ScanOptions::default()
        };
        let mut scan = txn.scan(span, options);
        let mut count = 0;
        while let Some(batch) = scan.next_batch().await? {
            for (key, _) in batch.iter() {
                txn.delete(key.to_vec().into())?;
                count += 1;
            }
        }
        if count == 0 {
            return Ok(false);
        }
        txn.commit().await?;
        Ok(true)
    }
}
