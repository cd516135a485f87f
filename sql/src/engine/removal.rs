//! The background job that removes the data of dropped tables, indexes and sequences.
//!
//! Rows are deleted through MVCC, so old versions remain for UNDROP and historical reads. A node that is low
//! on disk space discards them instead, with all versions ([`pontoon_kv::Db::discard`]).
//!
//! A drop leaves a *mark* in the catalog: a row that names the *storage* (key prefix) to remove. The job
//! replaces the mark of a table or index with a *history mark*, which records whether the old versions are
//! kept or discarded. It also expires history marks, and the records by which UNDROP finds a table's name.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::statistics::stored;
use pontoon_catalog::store::rows;
use pontoon_kv::{Key, ScanOptions, Span, Timestamp, Txn, TxnOptions, Value, keys};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::engine::node::Engine;

/// How long the record of a dropped table is kept.
const UNDROP_RECORD_TTL_MS: u64 = 90 * 86_400_000;
/// Maximum rows deleted per transaction.
const REMOVAL_ROWS: u64 = 2_000;
/// Maximum row bytes deleted per transaction. An MVCC delete takes space instead of freeing it, and the job
/// checks free disk space only between transactions.
const REMOVAL_BYTES: usize = 4 << 20;
/// Minimum interval between scans for expired records of dropped tables. A scan reads one row per record, and
/// a test suite drops thousands of tables.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3_600);
/// Interval at which the job checks free disk space and retries failed work.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Minimum size of storage to discard. Discarding splits the ranges at both ends of the storage, and less
/// data does not justify two extra ranges.
const DISCARDED_BYTES_MIN: usize = 1 << 20;

/// Runs after each `wake` or [`POLL_INTERVAL`]. Ends with the engine, which it holds weakly while it waits.
pub(crate) async fn run(engine: Weak<Engine>, wake: Arc<Notify>) {
    let mut next_expiry = Instant::now();
    let mut has_work = true;
    while let Some(engine) = engine.upgrade() {
        let mut done = Ok(());
        if engine.db.disk_stats().is_nearly_full {
            done = engine.discard_dropped().await;
        }
        if has_work {
            let removed = engine.remove_dropped().await;
            has_work = !matches!(removed, Ok(true));
            done = done.and(removed.map(drop));
        }
        if done.is_ok() && Instant::now() >= next_expiry {
            next_expiry = Instant::now() + EXPIRY_INTERVAL;
            done = engine
                .expire_undrop_records()
                .await
                .and(engine.forget_history().await);
        }
        match done {
            // Another node's job did the same work.
            Err(error) if error.state == SqlState::SERIALIZATION_FAILURE => {}
            // Cluster unavailability is logged elsewhere, with its cause.
            Err(error) if error.state == SqlState::CANNOT_CONNECT_NOW => {}
            Err(error) => tracing::warn!("could not remove dropped tables, will retry: {error}"),
            Ok(()) => {}
        }
        drop(engine);
        has_work |= timeout(POLL_INTERVAL, wake.notified()).await.is_ok();
    }
}

/// A catalog row that marks dropped storage as awaiting removal, or records the state of its history.
struct RemovalMarker {
    key: Key,
    /// In a mark, whether the storage is a sequence; in a history mark, whether old versions are kept.
    value: Value,
    /// The id in the keys of the table or sequence.
    storage: u32,
    /// The index id, if only that index is dropped.
    index: Option<u32>,
}

impl RemovalMarker {
    async fn all(txn: &Txn, span: Span) -> Result<Vec<Self>, SqlError> {
        let mut marks = Vec::new();
        let mut scan = txn.scan(span, ScanOptions::default());
        while let Some(batch) = scan.next_batch().await? {
            marks.extend(batch.iter().filter_map(|(key, value)| {
                let (storage, index) = rows::decode_marker_key(key)?;
                Some(Self {
                    key: Key::copy_from_slice(key),
                    value: Value::copy_from_slice(value),
                    storage,
                    index,
                })
            }));
        }
        Ok(marks)
    }

    /// The keys of the dropped table or index.
    fn span(&self) -> Span {
        match self.index {
            Some(index) => keys::index_span(self.storage, index),
            None => keys::table_span(self.storage),
        }
    }
}

impl Engine {
    /// Deletes the keys of all storage marked as dropped, in bounded transactions. Returns whether it
    /// finished: it stops at storage that this or another node should discard instead.
    async fn remove_dropped(&self) -> Result<bool, SqlError> {
        let marks =
            RemovalMarker::all(&self.begin_reading().await?, rows::removal_marker_span()).await?;
        for mark in marks {
            if *mark.value == [rows::DROPPED_SEQUENCE] {
                self.sequences.forget(mark.storage);
                let txn = self.db.begin(TxnOptions::default()).await?;
                txn.delete(rows::sequence_key(mark.storage))?;
                txn.delete(mark.key)?;
                txn.commit().await?;
                continue;
            }
            loop {
                if self.is_worth_discarding(&mark).await? || self.is_another_disk_full() {
                    return Ok(false);
                }
                if !self.remove_some(&mark).await? {
                    break;
                }
            }
            self.replace_mark(&mark, rows::HISTORY_KEPT).await?;
        }
        Ok(true)
    }

    /// Deletes one batch of rows from dropped storage; returns whether more may remain.
    async fn remove_some(&self, mark: &RemovalMarker) -> Result<bool, SqlError> {
        let txn = self.db.begin(TxnOptions::default()).await?;
        // Without the mark, another node may be discarding these keys, and discarding requires that no later
        // transaction accesses them.
        if txn.get(&mark.key).await?.is_none() {
            return Ok(false);
        }
        let options = ScanOptions {
            limit: Some(REMOVAL_ROWS),
            ..ScanOptions::default()
        };
        let mut scan = txn.scan(mark.span(), options);
        let mut bytes = 0;
        while bytes < REMOVAL_BYTES
            && let Some(batch) = scan.next_batch().await?
        {
            for (key, value) in batch.iter() {
                if bytes < REMOVAL_BYTES {
                    txn.delete(key.to_vec().into())?;
                }
                bytes += key.len() + value.len();
            }
        }
        if !txn.has_writes() {
            return Ok(false);
        }
        txn.commit().await?;
        Ok(true)
    }

    /// Replaces `mark` with a history mark, unless another node has changed it.
    async fn replace_mark(
        &self,
        mark: &RemovalMarker,
        history_state: &'static [u8],
    ) -> Result<(), SqlError> {
        if mark.index.is_none() {
            stored::write(&self.db, mark.storage, None).await?;
            self.node_resources.statistics.forget(mark.storage);
        }
        // Removes the SPLIT AT points, which are row keys. The splits that discarding makes at the ends of an
        // index are bare index prefixes, so shorter, and remain until `forget_history`.
        let is_at_a_row = |key: &Key| key.len() > keys::INDEX_PREFIX_LEN;
        self.db.unpin_splits_if(&mark.span(), is_at_a_row).await?;
        let txn = self.db.begin(TxnOptions::default()).await?;
        if txn.get(&mark.key).await?.as_ref() == Some(&mark.value) {
            txn.delete(mark.key.clone())?;
            txn.put(
                rows::history_key(mark.storage, mark.index),
                Value::from_static(history_state),
            )?;
            txn.commit().await?;
        }
        Ok(())
    }

    /// Whether a peer's disk is full. Replicated deletes would use up the space that the peer keeps free.
    fn is_another_disk_full(&self) -> bool {
        let full = self.db.node().store.full_nodes();
        full.iter().any(|node| *node != self.node())
    }

    /// The keys of all dropped tables and indexes that may still have rows or history.
    pub(crate) async fn dropped_spans(&self) -> Result<Vec<Span>, SqlError> {
        let txn = self.begin_reading().await?;
        let mut marks = RemovalMarker::all(&txn, rows::removal_marker_span()).await?;
        marks.retain(|mark| *mark.value != [rows::DROPPED_SEQUENCE]);
        marks.extend(RemovalMarker::all(&txn, rows::history_span()).await?);
        let whole = marks.iter().filter(|mark| mark.index.is_none());
        let tables: BTreeSet<u32> = whole.map(|mark| mark.storage).collect();
        marks.retain(|mark| mark.index.is_none() || !tables.contains(&mark.storage));
        Ok(marks.iter().map(RemovalMarker::span).collect())
    }

    async fn is_worth_discarding(&self, mark: &RemovalMarker) -> Result<bool, SqlError> {
        Ok(self.db.disk_stats().is_nearly_full
            && self
                .db
                .holds_bytes(&mark.span(), DISCARDED_BYTES_MIN)
                .await?)
    }

    /// Takes the next step in discarding dropped storage that occupies much space on this node.
    async fn discard_dropped(&self) -> Result<(), SqlError> {
        let txn = self.begin_reading().await?;
        let mut marks = RemovalMarker::all(&txn, rows::removal_marker_span()).await?;
        marks.retain(|mark| *mark.value != [rows::DROPPED_SEQUENCE]);
        let mut histories = RemovalMarker::all(&txn, rows::history_span()).await?;
        drop(txn);
        histories.retain(|mark| mark.value == rows::HISTORY_KEPT);
        let mut discards_any = false;
        for mark in marks.iter().chain(&histories) {
            if self.is_worth_discarding(mark).await? {
                self.replace_mark(mark, rows::HISTORY_DISCARDED).await?;
                discards_any = true;
            }
        }
        if discards_any {
            tracing::warn!(
                "disk space is low: dropped tables and indexes are removed permanently, and \
                 UNDROP cannot restore them"
            );
        }
        for (mark, at) in self.histories().await? {
            if mark.value == rows::HISTORY_DISCARDED && self.db.holds_bytes(&mark.span(), 1).await?
            {
                self.db.discard(&mark.span(), at).await?;
            }
        }
        Ok(())
    }

    /// The history marks with their commit timestamps.
    async fn histories(&self) -> Result<Vec<(RemovalMarker, Timestamp)>, SqlError> {
        let txn = self.begin_reading().await?;
        let mut histories = Vec::new();
        for mark in RemovalMarker::all(&txn, rows::history_span()).await? {
            let at = txn.written_at(&mark.key).await?;
            histories.extend(at.map(|at| (mark, at)));
        }
        Ok(histories)
    }

    /// Finishes incomplete discards. Removes the history marks older than the default MVCC retention, and
    /// lets the ranges that were split for their discards merge again.
    async fn forget_history(&self) -> Result<(), SqlError> {
        let now = self.db.now().await?.millis();
        let is_expired = |at: Timestamp| {
            Duration::from_millis(now.saturating_sub(at.millis())) > self.db.default_retention()
        };
        let (mut expired, mut expired_bounds, mut needed_bounds) =
            (Vec::new(), BTreeSet::new(), BTreeSet::new());
        for (mark, at) in self.histories().await? {
            let span = mark.span();
            if mark.value == rows::HISTORY_DISCARDED {
                if !self.db.discard(&span, at).await? || !is_expired(at) {
                    needed_bounds.extend([span.start, span.end]);
                    continue;
                }
                expired_bounds.extend([span.start, span.end]);
            }
            if is_expired(at) {
                expired.push(mark);
            }
        }
        for bound in expired_bounds.difference(&needed_bounds) {
            self.db.unpin_splits(&Span::point(bound)).await?;
        }
        let txn = self.db.begin(TxnOptions::default()).await?;
        for mark in expired {
            if txn.get(&mark.key).await? == Some(mark.value) {
                txn.delete(mark.key)?;
            }
        }
        if txn.has_writes() {
            txn.commit().await?;
        }
        Ok(())
    }

    /// Deletes the records of tables dropped more than [`UNDROP_RECORD_TTL_MS`] ago.
    async fn expire_undrop_records(&self) -> Result<(), SqlError> {
        let txn = self.db.begin(TxnOptions::default()).await?;
        let now = self.db.now().await?.millis();
        let mut scan = txn.scan(rows::undrop_span(), ScanOptions::default());
        while let Some(batch) = scan.next_batch().await? {
            for (key, _) in batch.iter() {
                let key = Key::copy_from_slice(key);
                let dropped = txn.written_at(&key).await?;
                if dropped.is_some_and(|at| at.millis() + UNDROP_RECORD_TTL_MS < now) {
                    txn.delete(key)?;
                }
            }
        }
        if txn.has_writes() {
            txn.commit().await?;
        }
        Ok(())
    }
}
