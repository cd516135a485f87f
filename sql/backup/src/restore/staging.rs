//! [`Staging`]: loads the rows of a backup under new storage ids, and applies the recorded changes.
//!
//! Each transaction writes a note with its rows, so a job that continues repeats nothing that has committed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_catalog::desc::{CatalogSnapshot, RelationKind, SequenceDesc, TableDesc};
use pontoon_catalog::store::rows;
use pontoon_catalog::store::uncommitted::unique_version;
use pontoon_catalog::table::key;
use pontoon_engine::jobs::Job;
use pontoon_engine::scale::Scaled;
use pontoon_kv::{Key, Timestamp, Txn, Value, WrittenVersion, keys};
use pontoon_types::Oid;
use serde::{Deserialize, Serialize};

use super::plan::{OpenBackup, RestoreWork, segments};
use crate::counters::counter_of;
use crate::files::inventory::Series;
use crate::files::manifest::RowsFile;
use crate::files::rows::{RowsCodec, read_batches};
use crate::files::target::{Target, damaged};
use crate::files::versions;
use crate::full::parallel_files;

/// A transaction applies about this many bytes of changes.
const CHANGES_BYTES: Scaled<usize> = Scaled::new(32 << 20, 4 << 10);
/// The files of changes that are fetched ahead.
const PREFETCHED_PARTS: usize = 4;

const STORAGES_NOTE: &[u8] = b"storages";
const FILE_NOTES: &[u8] = b"file/";
const APPLIED_NOTE: &[u8] = b"applied";

/// The new storage ids, by those in the backup.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct StorageMap {
    tables: BTreeMap<u32, u32>,
    sequences: BTreeMap<u32, u32>,
}

impl StorageMap {
    /// The map of a job, if it has begun.
    pub(super) async fn noted(job: &Job) -> Result<Option<Self>, SqlError> {
        Ok(job.notes(STORAGES_NOTE).await?.pop())
    }

    /// The map of a job, which is made for these objects if there is none.
    pub(super) async fn of(
        job: &Job,
        tables: Vec<u32>,
        sequences: Vec<u32>,
    ) -> Result<Self, SqlError> {
        if let Some(noted) = Self::noted(job).await? {
            return Ok(noted);
        }
        let (engine, mut map) = (&job.engine, Self::default());
        for (old, new) in [(tables, &mut map.tables), (sequences, &mut map.sequences)] {
            for storage in old {
                new.insert(storage, engine.oids.next(&engine.db, 0).await?.0);
            }
        }
        job.save_note(STORAGES_NOTE, &map).await.map(|()| map)
    }

    /// Marks all staged storage for removal.
    pub(super) fn drop_all(&self, txn: &Txn) -> Result<(), SqlError> {
        for (all, kind) in [
            (&self.tables, rows::DROPPED_TABLE),
            (&self.sequences, rows::DROPPED_SEQUENCE),
        ] {
            for storage in all.values() {
                txn.put(rows::removal_marker_key(*storage), vec![kind].into())?;
            }
        }
        Ok(())
    }

    /// The staged key of a row or a counter; `None` if a restore to `moment` does not write it.
    fn key(&self, version: &WrittenVersion, moment: Timestamp) -> Option<Key> {
        if let Some(storage) = counter_of(version, moment) {
            return self
                .sequences
                .get(&storage)
                .copied()
                .map(rows::sequence_key);
        }
        let mut rest = &version.key[..];
        let (storage, index) = keys::decode_table_prefix(&mut rest).ok()?;
        Some(
            [&key::prefix(*self.tables.get(&storage)?, index)[..], rest]
                .concat()
                .into(),
        )
    }

    pub(super) fn staged_storage(&self, storage: u32) -> Option<u32> {
        self.tables.get(&storage).copied()
    }

    fn staged_table(&self, table: &TableDesc) -> Option<Arc<TableDesc>> {
        let storage = *self
            .tables
            .get(&table.storage)
            .filter(|_| table.kind == RelationKind::Table)?;
        let mut table = TableDesc {
            storage,
            ..table.clone()
        };
        // An unfinished index may not even be unique.
        table.indexes.retain(|index| !index.is_building);
        Some(Arc::new(table))
    }

    /// A catalog of the backup, with the staged storage ids.
    pub(super) fn staged(&self, catalog: &CatalogSnapshot) -> Arc<CatalogSnapshot> {
        let mut staged = catalog.clone();
        staged.version = unique_version();
        for table in catalog
            .tables
            .values()
            .filter_map(|own| self.staged_table(own))
        {
            staged.add_table(table);
        }
        for sequence in catalog.sequences.values() {
            if let Some(&storage) = self.sequences.get(&sequence.storage) {
                staged.add_sequence(Arc::new(SequenceDesc {
                    storage,
                    ..SequenceDesc::clone(sequence)
                }));
            }
        }
        Arc::new(staged)
    }
}

/// What a restore tells its statement.
#[derive(Clone)]
pub(super) struct RestoreOutcome {
    pub(super) text: String,
    pub(super) notices: Vec<String>,
}

impl RestoreOutcome {
    /// Adds notices, and counts them in the text, which a client without notices sees too.
    pub(super) fn add_faults(&mut self, kind: &str, notices: Vec<String>) {
        if !notices.is_empty() {
            self.text = format!("{}; {kind}: {}", self.text, notices.len());
        }
        self.notices.extend(notices);
    }
}

/// The steps that fill the staged storage.
pub(super) struct Staging<'a> {
    pub(super) job: &'a Job,
    pub(super) work: &'a RestoreWork,
    pub(super) target: &'a Target,
    pub(super) backup: &'a OpenBackup,
    pub(super) map: &'a StorageMap,
}

impl Staging<'_> {
    pub(super) fn begin_step(&self, status: &str, total: u64) {
        self.job.report(|progress| {
            (progress.status, progress.done, progress.total) = (status.into(), 0, total)
        });
    }

    /// Runs work on several threads.
    pub(super) async fn in_parallel<F>(&self, tasks: Vec<F>) -> Result<(), SqlError>
    where
        F: Future<Output = Result<(), SqlError>> + Send,
    {
        stream::iter(tasks)
            .map(Ok)
            .try_for_each_concurrent(parallel_files(), |task| task)
            .await
    }

    /// Loads the files of the full backup for the tables of these databases.
    pub(super) async fn load_rows(&self, databases: &[Oid]) -> Result<(), SqlError> {
        let loaded = BTreeSet::<String>::from_iter(self.job.notes(FILE_NOTES).await?);
        let files = BTreeMap::from_iter(
            self.backup
                .manifest
                .tables
                .iter()
                .map(|own| (own.storage, &own.files)),
        );
        let (shared, mut tasks, mut bytes) = (self.backup.base.shared()?, Vec::new(), 0);
        for database in databases {
            let catalog = Arc::new(self.backup.base.snapshot(&shared, *database)?);
            let runner = self.job.runner(
                *database,
                self.job
                    .engine
                    .db
                    .fragment_reader(self.job.engine.db.now().await?, false),
            )?;
            for table in catalog.tables.values() {
                let (Some(staged), Some(files)) =
                    (self.map.staged_table(table), files.get(&table.storage))
                else {
                    continue;
                };
                let codec = Arc::new(RowsCodec::new(&staged, runner.eval(&catalog))?);
                for file in files.iter().filter(|own| !loaded.contains(&own.file.path)) {
                    bytes += file.file.bytes;
                    tasks.push(self.load_file(Arc::clone(&codec), file.clone()).boxed());
                }
            }
        }
        self.begin_step("loading rows", bytes);
        self.in_parallel(tasks).await
    }

    async fn load_file(
        &self,
        codec: Arc<RowsCodec>,
        RowsFile { file, rows }: RowsFile,
    ) -> Result<(), SqlError> {
        let (txn, target, bytes) = (self.job.begin().await?, self.target.clone(), file.bytes);
        self.job.put_note(
            &txn,
            &[FILE_NOTES, file.path.as_bytes()].concat(),
            &file.path,
        )?;
        let loading = async move {
            for batch in read_batches(target.get(&file.path).await?, rows, &file.path)? {
                let batch = batch.map_err(|error| damaged(&file.path, error))?;
                txn.put_all(codec.decode(&batch, &file.path)?).await?;
            }
            Ok(txn.commit().await.map(drop)?)
        };
        self.job.engine.on_long_thread(loading).await?;
        self.job.report(|progress| progress.done += bytes);
        self.job.pace(bytes, self.work.rate).await;
        Ok(())
    }

    /// Writes the counters of the full backup, and then the changes up to the moment of the restore.
    pub(super) async fn apply_changes(&self, series: &Series) -> Result<(), SqlError> {
        let noted: Option<Timestamp> = self.job.notes(APPLIED_NOTE).await?.pop();
        let (mut applied, mut net) = (
            noted.unwrap_or(self.backup.manifest.at),
            NetChanges::default(),
        );
        if noted.is_none() {
            self.backup
                .counters
                .iter()
                .for_each(|own| net.add(self, own.clone()));
        }
        let (mut parts, at) = (Vec::new(), self.work.at);
        for (end, segment) in segments(series, applied, at)? {
            parts.extend(
                segment
                    .0
                    .iter()
                    .map(|(name, file)| (file.clone(), name.is_last.then_some(end))),
            );
        }
        self.begin_step(
            "applying changes",
            parts.iter().map(|(file, _)| file.bytes).sum(),
        );
        let fetch = |(file, end): (crate::files::target::StoredFile, Option<Timestamp>)| {
            async move {
                Ok::<_, SqlError>((
                    versions::read(self.target, &file.path).await?,
                    file.bytes,
                    end,
                ))
            }
            .boxed()
        };
        let mut parts = stream::iter(parts)
            .map(fetch)
            .buffered(memory_limit::limits().parallel(PREFETCHED_PARTS))
            .boxed();
        while let Some((versions, bytes, end)) = parts.try_next().await? {
            for version in versions
                .into_iter()
                .filter(|own| applied < own.commit && own.commit <= at)
            {
                net.add(self, version);
            }
            // A segment that is applied in part is applied again from its start, with the same result.
            applied = end.unwrap_or(applied);
            if net.bytes >= memory_limit::scaled(CHANGES_BYTES.get()) {
                self.commit_changes(std::mem::take(&mut net), applied)
                    .await?;
            }
            self.job.report(|progress| progress.done += bytes);
            self.job.pace(bytes, self.work.rate).await;
        }
        self.commit_changes(net, applied).await
    }

    async fn commit_changes(&self, net: NetChanges, applied: Timestamp) -> Result<(), SqlError> {
        let (txn, mut puts) = (self.job.begin().await?, Vec::new());
        for (key, value) in net.rows {
            match value {
                Some(value) => puts.push((key, value)),
                None => txn.delete(key)?,
            }
        }
        txn.put_all(puts).await?;
        self.job.put_note(&txn, APPLIED_NOTE, &applied)?;
        Ok(txn.commit().await.map(drop)?)
    }
}

/// The last value of each staged key in a run of changes.
#[derive(Default)]
struct NetChanges {
    rows: BTreeMap<Key, Option<Value>>,
    bytes: usize,
}

impl NetChanges {
    fn add(&mut self, staging: &Staging<'_>, version: WrittenVersion) {
        if let Some(key) = staging.map.key(&version, staging.work.at) {
            self.bytes += version.bytes();
            self.rows.insert(key, version.value);
        }
    }
}
