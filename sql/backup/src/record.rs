//! [`Recorder`]: writes the changes since its position as a segment.
//!
//! A segment has the versions of catalog rows, of sequences' counters, and of the rows of tables in the scope. Index
//! entries are not recorded: a restore builds them.
//!
//! Invariant: a full backup and the segments after it hold every row of each table that the catalog has at any of
//! their moments. A table whose storage enters the catalog is therefore recorded whole, as of that commit: its rows
//! may be older, as those of a restored one are. Storage that has left the catalog is not recorded, so its removal
//! costs nothing.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::store::image::CatalogImage;
use pontoon_catalog::store::rows::{self, RowKind};
use pontoon_catalog::table::key;
use pontoon_engine::analyze::holds_rows;
use pontoon_engine::jobs::Job;
use pontoon_engine::scale::Scaled;
use pontoon_kv::{
    Key, ScanOptions, Span, Timestamp, Txn, Value, WrittenScan, WrittenVersion, keys,
};

use super::counters::{exact_positions, sequences_span};
use super::files::names::PartName;
use super::files::versions;
use super::full::BackupWork;
use super::history::History;
use super::timeline::copy_timeline;

/// A part ends after this many bytes of versions.
const PART_BYTES: Scaled<usize> = Scaled::new(32 << 20, 4 << 10);
/// The ranges that are asked at once.
const PARALLEL_RANGES: usize = 8;

fn tables_span() -> Span {
    Span::prefix(&[keys::TABLE])
}

/// The storage id in a row of the catalog, if that describes a table with rows.
fn storage_in(key: &[u8], row: Option<&Value>) -> Result<Option<u32>, SqlError> {
    let row = row.filter(|_| matches!(rows::database_of(key), Some((_, RowKind::Table))));
    let table: Option<TableDesc> = row.map(|row| rows::decode(row)).transpose()?;
    Ok(table.filter(holds_rows).map(|own| own.storage))
}

/// The pages of the versions in a span after `since`. Those of different ranges interleave.
fn pages(
    txn: &Txn,
    span: &Span,
    since: Timestamp,
) -> stream::BoxStream<'static, Result<Vec<WrittenVersion>, SqlError>> {
    let next =
        |mut scan: WrittenScan| async move { Ok(scan.next_page().await?.map(|page| (page, scan))) };
    let scans = txn
        .leaders(span)
        .into_iter()
        .map(|part| txn.written_since(part.span, since));
    let scans = Vec::from_iter(scans.map(|scan| stream::try_unfold(scan, next).boxed()));
    stream::iter(scans)
        .flatten_unordered(PARALLEL_RANGES)
        .boxed()
}

/// Makes all ranges keep their commits from now on, so that a following segment scans none.
pub(super) async fn prepare_ranges(job: &Job) -> Result<(), SqlError> {
    let txn = job.engine.begin_reading().await?;
    pages(&txn, &keys::user_span(), txn.read_timestamp())
        .try_concat()
        .await
        .map(drop)
}

/// Writes the parts of a segment.
struct SegmentWriter<'a> {
    recorder: &'a Recorder<'a>,
    next: PartName,
    versions: Vec<WrittenVersion>,
    buffered_bytes: usize,
    written: SegmentSize,
}

/// The size of a segment.
#[derive(Default)]
pub(super) struct SegmentSize {
    pub(super) versions: u64,
    pub(super) bytes: u64,
}

impl SegmentWriter<'_> {
    async fn add(
        &mut self,
        versions: impl IntoIterator<Item = WrittenVersion>,
    ) -> Result<(), SqlError> {
        for version in versions {
            self.next.has_catalog |= version.key.first() == Some(&keys::CATALOG);
            self.buffered_bytes += version.bytes();
            self.written.versions += 1;
            self.versions.push(version);
        }
        if self.buffered_bytes >= memory_limit::scaled(PART_BYTES.get()) {
            self.write_part().await?;
        }
        Ok(())
    }

    async fn write_part(&mut self) -> Result<(), SqlError> {
        let Recorder {
            job, history, work, ..
        } = self.recorder;
        if self.next.number == 0 {
            history.take_turn().await?;
        }
        let content = versions::encode(&std::mem::take(&mut self.versions))?;
        let stem = self.next.stem(&history.series(&work.scope));
        let file = history.target.put(&stem, "parquet", content).await?;
        self.written.bytes += file.bytes;
        (self.next.number, self.next.has_catalog, self.buffered_bytes) =
            (self.next.number + 1, false, 0);
        if !self.next.is_last {
            job.pace(file.bytes, work.rate).await;
        }
        Ok(())
    }
}

/// Records the changes of a scope from a position on.
pub(super) struct Recorder<'a> {
    job: &'a Job,
    history: &'a History<'a>,
    work: &'a BackupWork,
    /// Reads at the position, and so holds back the garbage collection of later versions.
    position: Txn,
    /// The storage id of each table at the position, by the key of its descriptor.
    storages: BTreeMap<Key, u32>,
    /// The revision of the timeline that the series has.
    timeline_revision: u64,
}

impl<'a> Recorder<'a> {
    /// A recorder of the changes after `position`.
    pub(super) async fn at(
        history: &'a History<'a>,
        work: &'a BackupWork,
        position: Timestamp,
    ) -> Result<Self, SqlError> {
        let job = history.job;
        let position = job.engine.db.fragment_reader(position, false);
        let mut storages = BTreeMap::new();
        for (key, row) in CatalogImage::read(&position, |key| work.scope.has_catalog_row(key))
            .await?
            .0
        {
            storages.extend(storage_in(&key, Some(&row))?.map(|storage| (key, storage)));
        }
        Ok(Self {
            job,
            history,
            work,
            position,
            storages,
            timeline_revision: 0,
        })
    }

    pub(super) fn position(&self) -> Timestamp {
        self.position.read_timestamp()
    }

    /// Writes the changes up to now. If there are none, it writes a segment only if `writes_empty`. Such a
    /// segment may stay the last for long, so it gets the exact positions of sequences.
    ///
    /// # Errors
    /// `55000` if versions since the position are gone. After any error the position is unchanged.
    pub(super) fn advance(
        &mut self,
        writes_empty: bool,
    ) -> BoxFuture<'_, Result<Option<SegmentSize>, SqlError>> {
        Box::pin(async move {
            let db = &self.job.engine.db;
            let (target, series) = (self.history.target, self.history.series(&self.work.scope));
            copy_timeline(db, target, &series, &mut self.timeline_revision).await?;
            let (from, to) = (self.position(), self.job.engine.db.now().await?);
            let txn = self.job.engine.db.fragment_reader(to, false);
            let mut writer = SegmentWriter {
                recorder: self,
                next: PartName {
                    from,
                    to,
                    number: 0,
                    has_catalog: false,
                    is_last: false,
                },
                versions: Vec::new(),
                buffered_bytes: 0,
                written: SegmentSize::default(),
            };
            let mut catalog: Vec<WrittenVersion> = pages(&txn, &CatalogImage::span(), from)
                .try_concat()
                .await?;
            catalog.retain(|own| self.work.scope.has_catalog_row(&own.key));
            catalog.sort_by_key(|own| own.commit);
            let mut storages = self.storages.clone();
            let lives = lives_of_storages(&mut storages, &catalog, from)?;
            writer.add(catalog).await?;
            writer
                .add(pages(&txn, &sequences_span(), from).try_concat().await?)
                .await?;
            if writes_empty {
                let exact = exact_positions(&self.job.engine, &self.work.scope, &txn).await?;
                writer.versions.extend(exact);
            }
            for (storage, (entered, _)) in lives.iter().filter(|(_, (entered, _))| *entered > from)
            {
                self.add_whole(&mut writer, *storage, *entered).await?;
            }
            let mut rows = pages(&txn, &tables_span(), from);
            while let Some(mut page) = rows.try_next().await? {
                page.retain(|own| {
                    let life = keys::decode_table_prefix(&mut &*own.key)
                        .ok()
                        .and_then(|(storage, _)| lives.get(&storage));
                    life.is_some_and(|(entered, left)| *entered < own.commit && own.commit < *left)
                });
                writer.add(page).await?;
            }
            if writer.written.versions == 0 && !writes_empty {
                return Ok(None);
            }
            writer.next.is_last = true;
            writer.write_part().await?;
            let written = writer.written;
            (self.position, self.storages) = (txn, storages);
            Ok(Some(written))
        })
    }

    /// Adds the rows that a storage has at `commit`, as if that commit had written them.
    async fn add_whole(
        &self,
        writer: &mut SegmentWriter<'_>,
        storage: u32,
        commit: Timestamp,
    ) -> Result<(), SqlError> {
        let txn = self.job.engine.db.fragment_reader(commit, false);
        let mut scan = txn.scan(
            key::index_span(storage, key::PRIMARY),
            ScanOptions::default(),
        );
        while let Some(batch) = scan.next_batch().await? {
            let rows = batch.iter().map(|(key, value)| WrittenVersion {
                key: Key::copy_from_slice(key),
                commit,
                value: Some(Value::copy_from_slice(value)),
            });
            writer.add(Vec::from_iter(rows)).await?;
        }
        Ok(())
    }
}

/// Applies versions of the catalog, in commit order, to `storages`. Returns when each storage has entered the catalog,
/// or `from` if earlier, and when it has left.
fn lives_of_storages(
    storages: &mut BTreeMap<Key, u32>,
    catalog: &[WrittenVersion],
    from: Timestamp,
) -> Result<BTreeMap<u32, (Timestamp, Timestamp)>, SqlError> {
    let mut lives =
        BTreeMap::from_iter(storages.values().map(|own| (*own, (from, Timestamp::MAX))));
    for WrittenVersion { key, commit, value } in catalog {
        let new = storage_in(key, value.as_ref())?;
        let old = match new {
            Some(new) => storages.insert(key.clone(), new),
            None => storages.remove(key),
        };
        if let Some((_, left)) = old
            .filter(|_| old != new)
            .and_then(|old| lives.get_mut(&old))
        {
            *left = *commit;
        }
        if let Some(new) = new {
            lives.entry(new).or_insert((*commit, Timestamp::MAX));
        }
    }
    Ok(lives)
}
