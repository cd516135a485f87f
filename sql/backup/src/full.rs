//! Writes a full backup: the catalog, the schema as SQL, and the rows of each table, all as of one timestamp.
//!
//! The node with the claim divides the tables by range, and the leader of each range writes its files. If that node
//! cannot, as when it does not share the folder, the node with the claim reads the rows and writes them. Each file
//! leaves a note, so an interrupted backup continues with the spans that have none.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::{BoxFuture, try_join_all};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_catalog::database::TEMPLATE0;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::store::image::CatalogImage;
use pontoon_catalog::store::rows;
use pontoon_catalog::table::key;
use pontoon_engine::Engine;
use pontoon_engine::jobs::Job;
use pontoon_engine::scale::Scaled;
use pontoon_engine::sequences::Position;
use pontoon_kv::{Key, NodeId, ScanOptions, Span, Timestamp, Txn, Value, WrittenVersion, keys};
use pontoon_script::{SequencePositions, database_script, globals_script};
use pontoon_types::Oid;
use serde::{Deserialize, Serialize};

use super::counters::{counter_of, exact_positions, sequences_span};
use super::files::manifest::{Manifest, RowsFile, TableFiles};
use super::files::names::{MANIFEST, folder_of, full_folder};
use super::files::rows::{RowsCodec, RowsWriter};
use super::files::target::{FORMAT, StoredFile, Target, TargetAccess};
use super::files::versions;
use super::history::{History, cluster_name};
use super::scope::Scope;
use super::timeline::copy_timeline;

/// The most rows that a scan reads at a time.
const BATCH_ROWS: Scaled<usize> = Scaled::new(4_096, 16);
/// A file ends after this many bytes of rows, before compression.
const FILE_BYTES: Scaled<usize> = Scaled::new(48 << 20, 4 << 10);
/// The most files that a node writes or reads at once.
const PARALLEL_FILES_MAX: usize = 4;
/// The note with the timestamp of the running backup, and the prefix of all its notes.
const NOTE: &[u8] = b"full";
/// The note with its series.
const SERIES_NOTE: &[u8] = b"full#";

/// Where and what a job backs up. It holds secrets.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct BackupWork {
    pub(crate) access: TargetAccess,
    pub(crate) scope: Scope,
    /// The scope, for people.
    pub(crate) contents: String,
    pub(crate) rate: Option<u64>,
}

pub(super) fn parallel_files() -> usize {
    std::thread::available_parallelism()
        .map_or(1, NonZeroUsize::get)
        .min(memory_limit::limits().parallel(PARALLEL_FILES_MAX))
}

/// Asks a node to write the first rows of a span to one file.
#[derive(Clone, Serialize, Deserialize)]
struct FileTask {
    access: TargetAccess,
    at: Timestamp,
    database: Oid,
    table: Oid,
    span: Span,
    stem: String,
}

/// A span whose rows are in the target.
#[derive(Serialize, Deserialize)]
struct WrittenSpan {
    span: Span,
    /// `None` if it has no rows.
    file: Option<RowsFile>,
}

/// Runs a [`FileTask`], and returns its [`WrittenSpan`].
pub(super) fn answer(
    engine: Arc<Engine>,
    task: Vec<u8>,
) -> BoxFuture<'static, Result<Vec<u8>, SqlError>> {
    Box::pin(async move {
        let task: FileTask = rows::decode(&task)?;
        let target = Target::reopen(&task.access).await?;
        let txn = engine.db.fragment_reader(task.at, false);
        let catalog = engine.catalogs.of(task.database).load(&txn).await?;
        let table = catalog.tables.get(&task.table);
        let table = table
            .ok_or_else(|| SqlError::internal("a table of the backup is not in its catalog"))?;
        let runner = engine.internal_runner(task.database, txn.clone())?;
        let codec = RowsCodec::new(table, runner.eval(&catalog))?;
        let (mut span, mut writer) = (task.span, RowsWriter::new(&codec));
        let options = ScanOptions {
            batch_rows: codec.batch_rows(BATCH_ROWS.get()),
            ..ScanOptions::default()
        };
        let mut scan = txn.scan(span.clone(), options);
        while let Some(batch) = scan.next_batch().await? {
            if !writer.add(&batch)? {
                span.end = Key::copy_from_slice(batch.row(0).0);
                break;
            }
            if writer.bytes >= memory_limit::scaled(FILE_BYTES.get()) {
                span.end = Span::point(batch.row(batch.len() - 1).0).end;
                break;
            }
        }
        drop(scan);
        let (mut written, rows) = (WrittenSpan { span, file: None }, writer.rows);
        if let Some(content) = writer.finish()? {
            let file = target.put(&task.stem, "parquet", content).await?;
            written.file = Some(RowsFile { file, rows });
        }
        Ok(rows::encode(&written)?.into())
    })
}

/// A full backup in progress.
pub(super) struct FullBackup<'a> {
    job: &'a Job,
    target: &'a Target,
    history: &'a History<'a>,
    work: &'a BackupWork,
    /// Holds back the garbage collection of what the backup reads.
    txn: Txn,
    folder: String,
}

impl<'a> FullBackup<'a> {
    /// The timestamp of the job's unfinished full backup.
    pub(super) async fn unfinished(job: &Job) -> Result<Option<Timestamp>, SqlError> {
        Ok(job.notes(&[NOTE, b"@"].concat()).await?.pop())
    }

    /// The series of that backup. The note is missing if an earlier release has begun it.
    async fn noted_series(job: &Job, work: &BackupWork) -> Result<String, SqlError> {
        let noted = job.notes(SERIES_NOTE).await?.pop();
        Ok(noted.unwrap_or_else(|| work.scope.series(&cluster_name(&job.engine))))
    }

    /// [`Self::unfinished`], after forgetting a backup that belongs to another history.
    pub(super) async fn unfinished_in(
        history: &History<'_>,
        work: &BackupWork,
    ) -> Result<Option<Timestamp>, SqlError> {
        let (job, series) = (history.job, history.series(&work.scope));
        match Self::unfinished(job).await? {
            Some(_) if Self::noted_series(job, work).await? != series => {
                Self::forget(job).await.map(|()| None)
            }
            unfinished => Ok(unfinished),
        }
    }

    /// Continues the job's unfinished full backup, or begins one.
    pub(super) async fn begin(
        history: &'a History<'a>,
        work: &'a BackupWork,
    ) -> Result<Self, SqlError> {
        let (job, series) = (history.job, history.series(&work.scope));
        let db = &job.engine.db;
        let at = match Self::unfinished_in(history, work).await? {
            Some(at) => at,
            None => {
                let (at, txn) = (db.now().await?, job.begin().await?);
                job.put_note(&txn, &[NOTE, b"@"].concat(), &at)?;
                job.put_note(&txn, SERIES_NOTE, &series)?;
                txn.commit().await.map(|_| at)?
            }
        };
        let txn = db.fragment_reader(at, false);
        history.take_turn().await?;
        copy_timeline(db, history.target, &series, &mut 0).await?;
        Ok(Self {
            txn,
            folder: full_folder(&series, at),
            job,
            target: history.target,
            history,
            work,
        })
    }

    /// Deletes the notes of a full backup, so that the next one begins anew.
    pub(super) async fn forget(job: &Job) -> Result<(), SqlError> {
        let txn = job.begin().await?;
        job.delete_notes(&txn, NOTE).await?;
        Ok(txn.commit().await.map(drop)?)
    }

    /// Deletes the files of the job's full backup, unless that has its manifest.
    pub(super) async fn discard(job: &Job, work: &BackupWork) -> Result<(), SqlError> {
        let Some(at) = Self::unfinished(job).await? else {
            return Ok(());
        };
        let series = Self::noted_series(job, work).await?;
        let folder = full_folder(&series, at);
        let removal = async {
            let target = Target::reopen(&work.access).await?;
            let history = History::open(job, &target).await?;
            if history.series(&work.scope) != series {
                return Ok(());
            }
            history.allow_removal().await?;
            let paths = Vec::from_iter(target.list(&folder).await?.into_iter().map(|own| own.path));
            let manifest = format!("{folder}/{MANIFEST}.");
            match paths
                .iter()
                .any(|path| path.starts_with(&manifest) && path.ends_with(".json"))
            {
                true => Ok(()),
                false => target.delete(paths).await,
            }
        };
        // Without a manifest the files are no backup, so an unreachable target does not keep the job from ending.
        if let Err(error) = Box::pin(removal).await {
            tracing::warn!("the files of an unfinished backup stay in {folder}: {error}");
        }
        Self::forget(job).await
    }

    /// Writes what is missing, and last the manifest.
    pub(super) fn write(&self) -> BoxFuture<'_, Result<Manifest, SqlError>> {
        Box::pin(async move {
            let (scope, at) = (&self.work.scope, self.txn.read_timestamp());
            self.job
                .report(|progress| progress.status = "writing the schema".into());
            let image = CatalogImage::read(&self.txn, |key| scope.has_catalog_row(key)).await?;
            let (shared, counters) = (image.shared()?, self.counters().await?);
            let by_storage = counters
                .iter()
                .filter_map(|own| counter_of(own, at).zip(own.value.as_ref()));
            let by_storage: BTreeMap<_, _> = by_storage.collect();
            let globals = Arc::new(image.snapshot(&shared, TEMPLATE0)?);
            let globals = globals_script(&self.job.engine, &globals).await?;
            let mut scripts = vec![self.put("globals", "sql", globals.into()).await?];
            let (mut tables, mut tasks) = (Vec::new(), Vec::new());
            for database in shared
                .databases
                .0
                .values()
                .filter(|own| scope.has_database(own.oid))
            {
                let catalog = Arc::new(image.snapshot(&shared, database.oid)?);
                let folder = folder_of(&database.name, database.oid.0, self.target.is_encrypted());
                scripts.push(self.write_script(&folder, &catalog, &by_storage).await?);
                for table in scope.tables(&catalog) {
                    let name = format!("{}.{}", table.schema_name, table.name);
                    let own = folder_of(&name, table.oid.0, self.target.is_encrypted());
                    tasks.push(FileTask {
                        access: self.work.access.clone(),
                        at,
                        database: database.oid,
                        table: table.oid,
                        span: key::index_span(table.storage, key::PRIMARY),
                        stem: format!("{}/{folder}/{own}/rows", self.folder),
                    });
                    tables.push(TableFiles {
                        database: database.name.clone(),
                        table: name,
                        storage: table.storage,
                        files: Vec::new(),
                    });
                }
            }
            self.write_rows(tasks).await?;
            let mut written = self.written_spans().await?;
            for table in &mut tables {
                let spans = written.remove(&table.storage).into_iter().flatten();
                table.files.extend(spans.filter_map(|own| own.file));
            }
            let catalog = image.0.into_iter().map(|(key, value)| WrittenVersion {
                key,
                commit: at,
                value: Some(value),
            });
            let manifest = Manifest {
                format: FORMAT,
                release: env!("CARGO_PKG_VERSION").to_owned(),
                at,
                scope: scope.clone(),
                contents: self.work.contents.clone(),
                catalog: self
                    .put(
                        "catalog",
                        "parquet",
                        versions::encode(&Vec::from_iter(catalog.chain(counters)))?,
                    )
                    .await?,
                scripts,
                tables,
            };
            self.finish(manifest).await
        })
    }

    async fn put(
        &self,
        name: &str,
        extension: &str,
        content: Vec<u8>,
    ) -> Result<StoredFile, SqlError> {
        self.target
            .put(&format!("{}/{name}", self.folder), extension, content)
            .await
    }

    /// The counters of all sequences, and then their exact positions.
    async fn counters(&self) -> Result<Vec<WrittenVersion>, SqlError> {
        let (mut counters, mut scan) = (
            Vec::new(),
            self.txn.scan(sequences_span(), ScanOptions::default()),
        );
        while let Some(batch) = scan.next_batch().await? {
            counters.extend(batch.iter().map(|(key, value)| WrittenVersion {
                key: Key::copy_from_slice(key),
                commit: self.txn.read_timestamp(),
                value: Some(Value::copy_from_slice(value)),
            }));
        }
        counters.extend(exact_positions(&self.job.engine, &self.work.scope, &self.txn).await?);
        Ok(counters)
    }

    async fn write_script(
        &self,
        folder: &str,
        catalog: &Arc<CatalogSnapshot>,
        counters: &BTreeMap<u32, &Value>,
    ) -> Result<StoredFile, SqlError> {
        let mut positions = SequencePositions::new();
        for sequence in catalog.sequences.values() {
            if let Some(counter) = counters.get(&sequence.storage) {
                let Position { last, called } = Position::decode(counter)?;
                positions.insert(sequence.oid, (last, called));
            }
        }
        let chosen = self.work.scope.chosen_tables();
        let script =
            database_script(&self.job.engine, catalog, &positions, chosen.as_deref()).await?;
        self.put(&format!("{folder}/schema"), "sql", script.text().into())
            .await
    }

    /// The noted spans by storage id, in key order.
    async fn written_spans(&self) -> Result<BTreeMap<u32, Vec<WrittenSpan>>, SqlError> {
        let mut by_storage = BTreeMap::<u32, Vec<WrittenSpan>>::new();
        for written in self
            .job
            .notes::<WrittenSpan>(&[NOTE, b"/"].concat())
            .await?
        {
            let (storage, _) = keys::decode_table_prefix(&mut &*written.span.start)
                .map_err(|_| rows::damaged("a note of a backup"))?;
            by_storage.entry(storage).or_default().push(written);
        }
        by_storage
            .values_mut()
            .for_each(|all| all.sort_by(|a, b| a.span.start.cmp(&b.span.start)));
        Ok(by_storage)
    }

    async fn write_rows(&self, tables: Vec<FileTask>) -> Result<(), SqlError> {
        let (me, written) = (self.job.engine.node(), self.written_spans().await?);
        let mut by_node = BTreeMap::<NodeId, Vec<FileTask>>::new();
        for table in tables {
            let storage = keys::decode_table_prefix(&mut &*table.span.start).ok();
            let mut missing = vec![table.span.clone()];
            for done in storage
                .and_then(|(storage, _)| written.get(&storage))
                .into_iter()
                .flatten()
            {
                let last = missing.pop();
                missing.extend(last.into_iter().flat_map(|span| span.without(&done.span)));
            }
            for part in missing.iter().flat_map(|span| self.txn.leaders(span)) {
                let task = FileTask {
                    span: part.span,
                    ..table.clone()
                };
                by_node
                    .entry(part.leader.unwrap_or(me))
                    .or_default()
                    .push(task);
            }
        }
        self.job.report(|progress| {
            progress.status = "writing rows".into();
            (progress.done, progress.total) =
                (0, by_node.values().map(Vec::len).sum::<usize>() as u64);
        });
        let nodes = by_node.into_iter().map(|(node, tasks)| async move {
            let has_failed = AtomicBool::new(false);
            let write = |task| self.write_span(task, node, &has_failed).boxed();
            stream::iter(tasks)
                .map(Ok)
                .try_for_each_concurrent(parallel_files(), write)
                .await
        });
        try_join_all(nodes).await.map(drop)
    }

    /// Writes the rows of a task's span on `node`, or here once that node `has_failed`.
    async fn write_span(
        &self,
        mut task: FileTask,
        node: NodeId,
        has_failed: &AtomicBool,
    ) -> Result<(), SqlError> {
        let me = self.job.engine.node();
        while task.span.start < task.span.end {
            let node = if has_failed.load(Ordering::Relaxed) {
                me
            } else {
                node
            };
            let written: WrittenSpan = match self.job.ask(node, rows::encode(&task)?.into()).await {
                Some(Ok(reply)) => rows::decode(&reply)?,
                Some(Err(error)) if node == me => return Err(error),
                _ => {
                    has_failed.store(true, Ordering::Relaxed);
                    continue;
                }
            };
            if let Some(RowsFile { file, .. }) = &written.file {
                // A key may be too long for the name of a note.
                let name = xxhash_rust::xxh3::xxh3_128(&written.span.start).to_be_bytes();
                self.job
                    .save_note(&[NOTE, b"/", &name].concat(), &written)
                    .await?;
                self.job.pace(file.bytes, self.work.rate).await;
            }
            task.span.start = written.span.end;
        }
        self.job.report(|progress| progress.done += 1);
        Ok(())
    }

    /// Writes the manifest, and removes the files of interrupted tasks, which other programs would read too.
    async fn finish(&self, manifest: Manifest) -> Result<Manifest, SqlError> {
        let found = BTreeSet::from_iter(
            self.target
                .list(&self.folder)
                .await?
                .into_iter()
                .map(|own| own.path),
        );
        let listed = BTreeSet::from_iter(manifest.files().map(|own| own.path.clone()));
        if let Some(lost) = listed.difference(&found).next() {
            return Err(super::files::target::missing(lost));
        }
        // The claim is checked first: the files of a later claim's backup are not listed here.
        self.job.begin().await?;
        self.history.take_turn().await?;
        let strays = found.difference(&listed).cloned().collect();
        // A location that refuses deletes still gets its backups.
        if let Err(error) = self.target.delete(strays).await {
            tracing::warn!(
                "the files of interrupted tasks stay in {}: {error}",
                self.folder
            );
        }
        let text = serde_json::to_vec_pretty(&manifest).map_err(SqlError::internal)?;
        self.put(MANIFEST, "json", text).await.map(|_| manifest)
    }
}
