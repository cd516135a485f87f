//! Removes the data of dropped tables, indexes and sequences. A task on each node deletes small storage itself, and
//! starts a [job](super::jobs) for the rest of a large one.
//!
//! Rows are deleted through MVCC, so old versions remain for UNDROP and historical reads. A node that is low
//! on disk space discards them instead, with all versions ([`pontoon_kv::Db::discard`]).
//!
//! A drop leaves a *mark* in the catalog: a row that names the *storage* (key prefix) to remove. The task
//! replaces the mark of a table or index with a *history mark*, which records whether the old versions are
//! kept or discarded. It also expires history marks, and the records by which UNDROP finds a table's name.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::database::POSTGRES_DATABASE;
use pontoon_catalog::statistics::stored;
use pontoon_catalog::store::rows::{self, DroppedName};
use pontoon_kv::{Key, ScanOptions, Span, Timestamp, Txn, TxnOptions, Value, keys};
use pontoon_types::Oid;
use pontoon_types::context::stored::DroppedTable;
use tokio::sync::{Mutex, Notify};
use tokio::time::timeout;

use crate::jobs::{Job, JobKind};
use crate::node::Engine;

const KIND: &str = "removal";
/// The transactions after which a job removes the rest of a storage.
const BATCHES_WITHOUT_JOB: u32 = 10;
/// How long the record of a dropped table is kept.
const UNDROP_RECORD_TTL: Duration = Duration::from_secs(90 * 86_400);
/// Maximum rows deleted per transaction.
const REMOVAL_ROWS: u64 = 2_000;
/// Maximum row bytes deleted per transaction. An MVCC delete takes space instead of freeing it, and the removal
/// checks free disk space only between transactions.
const REMOVAL_BYTES: usize = 4 << 20;
/// Minimum interval between scans for expired records of dropped tables. A scan reads one row per record, and
/// a test suite drops thousands of tables.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3_600);
/// Interval at which the task checks free disk space and retries failed work.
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
            // Another node has done the same work.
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

/// Deletes the rest of one storage. Its work is the storage id and the index id of a mark.
#[derive(Default)]
pub struct Removal {
    /// The removals of a node take turns, so that their commits do not crowd out those of clients.
    turn: Mutex<()>,
}

impl JobKind for Removal {
    fn name(&self) -> &'static str {
        KIND
    }

    fn run<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let (engine, work) = (&job.engine, job.work::<(u32, Option<u32>)>()?);
            loop {
                let marks = engine.removal_marks().await?;
                let Some(mark) = marks.iter().find(|own| (own.storage, own.index) == work) else {
                    return job.succeed("removed".to_owned()).await;
                };
                if self.remove(job, mark).await? {
                    engine.replace_mark(mark, rows::HISTORY_KEPT).await?;
                } else {
                    job.report(|progress| progress.status = "a disk is nearly full".to_owned());
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
        })
    }

    /// The task of a node starts it again.
    fn revert<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<(), SqlError>> {
        job.engine.wake_dropped_storage_removal();
        Box::pin(async { Ok(()) })
    }

    fn is_cancellable(&self) -> bool {
        false
    }
}

impl Removal {
    /// Deletes all keys, unless they should be discarded instead. Returns whether it has.
    async fn remove(&self, job: &Job, mark: &RemovalMarker) -> Result<bool, SqlError> {
        let _turn = self.turn.lock().await;
        while !job.engine.awaits_discard(mark).await? {
            let count = remove_some(&job.begin().await?, mark).await?;
            if count == 0 {
                return Ok(true);
            }
            job.report(|progress| {
                progress.done += count;
                progress.status = format!("{} keys deleted", progress.done);
            });
        }
        Ok(false)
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

/// Deletes one batch of keys from dropped storage, and commits `txn`. Returns their number.
async fn remove_some(txn: &Txn, mark: &RemovalMarker) -> Result<u64, SqlError> {
    // Without the mark, another node may be discarding these keys, and discarding requires that no later
    // transaction accesses them.
    if txn.get(&mark.key).await?.is_none() {
        return Ok(0);
    }
    let options = ScanOptions {
        limit: Some(REMOVAL_ROWS),
        ..ScanOptions::default()
    };
    let (mut scan, mut count, mut bytes) = (txn.scan(mark.span(), options), 0, 0);
    while bytes < REMOVAL_BYTES
        && let Some(batch) = scan.next_batch().await?
    {
        for (key, value) in batch.iter() {
            if bytes < REMOVAL_BYTES {
                txn.delete(key.to_vec().into())?;
                count += 1;
            }
            bytes += key.len() + value.len();
        }
    }
    if count > 0 {
        txn.commit().await?;
    }
    Ok(count)
}

impl Engine {
    /// Deletes the keys of all storage marked as dropped, in bounded transactions. Returns whether it
    /// finished: it stops at storage that this or another node should discard instead.
    async fn remove_dropped(&self) -> Result<bool, SqlError> {
        let mut jobs = None;
        for mark in self.removal_marks().await? {
            if *mark.value == [rows::DROPPED_SEQUENCE] {
                self.sequences.forget(mark.storage);
                let txn = self.db.begin(TxnOptions::default()).await?;
                txn.delete(rows::sequence_key(mark.storage))?;
                txn.delete(mark.key)?;
                txn.commit().await?;
                continue;
            }
            if jobs.is_none() {
                jobs = Some(Self::unfinished_jobs(&self.begin_reading().await?, KIND).await?);
            }
            let work = Some((mark.storage, mark.index));
            let mut others = jobs.iter().flatten();
            if !others.any(|(_, other)| serde_json::from_str(other).ok() == work)
                && !self.remove_or_start_job(&mark).await?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn removal_marks(&self) -> Result<Vec<RemovalMarker>, SqlError> {
        RemovalMarker::all(&self.begin_reading().await?, rows::removal_marker_span()).await
    }

    /// Returns false if the storage should be discarded instead.
    async fn remove_or_start_job(&self, mark: &RemovalMarker) -> Result<bool, SqlError> {
        let mut batches = 0;
        while batches < BATCHES_WITHOUT_JOB || !self.runs_jobs() {
            if self.awaits_discard(mark).await? {
                return Ok(false);
            }
            if remove_some(&self.db.begin(TxnOptions::default()).await?, mark).await? == 0 {
                return self
                    .replace_mark(mark, rows::HISTORY_KEPT)
                    .await
                    .map(|()| true);
            }
            batches += 1;
        }
        let description = match mark.index {
            Some(index) => format!("removal of index {index} of storage {}", mark.storage),
            None => format!("removal of storage {}", mark.storage),
        };
        let work = (mark.storage, mark.index);
        self.start_job_once((KIND, description), &work)
            .await
            .map(|_| true)
    }

    async fn awaits_discard(&self, mark: &RemovalMarker) -> Result<bool, SqlError> {
        Ok(self.is_worth_discarding(mark).await? || self.is_another_disk_full())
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
    pub async fn dropped_spans(&self) -> Result<Vec<Span>, SqlError> {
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
        let aged = self.db.aged(self.db.default_retention()).await?;
        let is_expired = |at: Timestamp| at < aged;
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

    /// The tables of a database whose drop is recorded now.
    pub(super) async fn dropped_tables(
        &self,
        database: Oid,
    ) -> Result<Vec<DroppedTable>, SqlError> {
        let (txn, mut tables) = (self.begin_reading().await?, Vec::new());
        let timeline = self.db.timeline().await?;
        let mut scan = txn.scan(rows::undrop_span(), ScanOptions::default());
        while let Some(batch) = scan.next_batch().await? {
            for (key, value) in batch.iter() {
                let dropped: DroppedName = rows::decode(value)?;
                if dropped.database.unwrap_or(POSTGRES_DATABASE) != database {
                    continue;
                }
                let at = txn.written_at(&Key::copy_from_slice(key)).await?;
                tables.extend(at.map(|at| DroppedTable {
                    schema: dropped.schema_name,
                    name: dropped.name,
                    dropped_at: timeline.time_of(at) * 1_000,
                }));
            }
        }
        Ok(tables)
    }

    /// Deletes the records of tables dropped more than [`UNDROP_RECORD_TTL`] ago.
    async fn expire_undrop_records(&self) -> Result<(), SqlError> {
        let txn = self.db.begin(TxnOptions::default()).await?;
        let aged = self.db.aged(UNDROP_RECORD_TTL).await?;
        let mut scan = txn.scan(rows::undrop_span(), ScanOptions::default());
        while let Some(batch) = scan.next_batch().await? {
            for (key, _) in batch.iter() {
                let key = Key::copy_from_slice(key);
                let dropped = txn.written_at(&key).await?;
                if dropped.is_some_and(|at| at < aged) {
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
