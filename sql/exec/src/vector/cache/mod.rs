//! [`ColumnCache`]: caches scanned table rows in columnar form, in memory and in Parquet files.
//!
//! It holds [`Chunk`]s, each with the rows of one key span. The cache does not track validity: each reader asks the
//! store, at its read timestamp, which keys in the chunk's span have changed. The cache can therefore evict anything
//! at any time and needs no invalidation on writes.
//!
//! * `tables`: the chunks and the columns that are in memory, and their eviction.
//! * `chunk`: builds a chunk and overlays changed rows. `file`: its Parquet form, which lies in `segments`.
//! * `pruning`: skips chunks by the statistics of their files.

mod chunk;
mod file;
mod pruning;
mod segments;
mod tables;

use std::sync::Arc;

use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_catalog::table::Layout;
use pontoon_kv::{Key, Span, Watch};

use chunk::Batches;
pub(crate) use chunk::{Chunk, ChunkBuilder, ChunkChange, ChunkColumns, ChunkKeys, KEYS};
pub(crate) use pruning::Pruner;
use segments::Segments;
use tables::CachedTables;

use crate::spill::SpillFiles;

/// Rows of a chunk.
const CHUNK_ROWS: usize = 65_536;
/// Tables with fewer rows are not cached.
const CACHED_ROWS_MIN: usize = 1_000;

/// Cached chunks by storage id (`storage`): the id in a table's keys, which TRUNCATE replaces.
pub struct ColumnCache {
    budget: usize,
    chunk_rows: usize,
    rows_min: usize,
    segments: Option<Segments>,
    cached: Mutex<CachedTables>,
}

/// What a reader needs from the cache.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub(crate) storage: u32,
    pub(crate) layout: &'a Arc<Layout>,
    /// The columns, by position in the table's descriptor.
    pub(crate) positions: &'a [usize],
    /// The reader scans the whole table. Others do not read a file for a part of its rows.
    pub(crate) reads_all: bool,
}

/// The result of a lookup at the start of a span.
pub(crate) enum ChunkLookup {
    /// A hit: the span starts in this chunk.
    Chunk(Arc<Chunk>),
    /// Nothing usable is cached up to this key, where a chunk begins or the span ends.
    Miss(Key),
}

impl ColumnCache {
    /// Creates a cache of `budget` bytes of memory.
    pub fn new(budget: usize) -> Self {
        Self::with_chunks(budget, CHUNK_ROWS, CACHED_ROWS_MIN)
    }

    /// Creates a cache of `budget` bytes with `chunk_rows` rows per chunk, for tables of at least `rows_min`.
    pub fn with_chunks(budget: usize, chunk_rows: usize, rows_min: usize) -> Self {
        Self {
            budget,
            chunk_rows: chunk_rows.max(1),
            rows_min,
            segments: None,
            cached: Mutex::new(CachedTables::new(budget)),
        }
    }

    /// Keeps the chunks of large tables in `files`.
    pub fn with_files(self, files: SpillFiles) -> Self {
        let segments = (self.budget > 0 && files.bytes_max() > 0).then(|| Segments::new(files));
        Self { segments, ..self }
    }

    /// Its capacity in bytes of memory.
    pub fn budget(&self) -> usize {
        self.budget
    }

    /// Its capacity in bytes of files.
    pub fn disk_budget(&self) -> u64 {
        self.segments
            .as_ref()
            .map_or(0, |segments| segments.files().bytes_max())
    }

    /// Rows after which a chunk is closed.
    pub fn chunk_rows(&self) -> usize {
        self.chunk_rows
    }

    /// Minimum row count of a cached table.
    pub fn rows_min(&self) -> usize {
        self.rows_min
    }

    /// Bytes of memory held.
    pub fn memory(&self) -> usize {
        self.cached.lock().memory()
    }

    /// Bytes of its files.
    pub fn disk_bytes(&self) -> u64 {
        self.segments
            .as_ref()
            .map_or(0, |segments| segments.files().used_bytes())
    }

    /// Drops the chunks that are of no more use, and all files if the disk is filling up. Call it once a second.
    pub fn sweep(&self) {
        let is_disk_low = self
            .segments
            .as_ref()
            .is_some_and(|segments| segments.files().is_disk_low());
        self.cached.lock().sweep(is_disk_low);
    }

    /// Evicts the least recently used half of the columns in memory.
    pub fn shrink(&self) {
        self.cached.lock().shrink();
    }

    /// Whether there are chunks of a table.
    pub(crate) fn has(&self, storage: u32) -> bool {
        self.cached.lock().has(storage)
    }

    /// Looks for a chunk that covers the start of `span`, which must not be empty.
    pub(crate) fn find(&self, request: Request<'_>, span: &Span) -> ChunkLookup {
        self.cached.lock().find(request, span)
    }

    /// The columns of a chunk at `positions`, which may include [`KEYS`]; `None` if some are lost.
    pub(crate) fn columns(
        &self,
        storage: u32,
        chunk: &Arc<Chunk>,
        positions: &[usize],
    ) -> Option<Vec<Batches>> {
        let resident = self.cached.lock().resident(storage, chunk, positions);
        let mut missing = Vec::from_iter(
            positions
                .iter()
                .zip(&resident)
                .filter(|(_, batches)| batches.is_none())
                .map(|(position, _)| *position),
        );
        if missing.is_empty() {
            return resident.into_iter().collect();
        }
        missing.sort_unstable();
        missing.dedup();
        let read = chunk
            .file()?
            .read(&missing)
            .inspect_err(
                |error| tracing::warn!(%error, "could not read a file of the column cache"),
            )
            .ok()?;
        let read = Vec::from_iter(missing.iter().copied().zip(read));
        self.cached.lock().admit(storage, chunk, &read, positions);
        let from_file = |position: &usize| {
            Some(Arc::clone(
                &read.get(missing.binary_search(position).ok()?)?.1,
            ))
        };
        positions
            .iter()
            .zip(resident)
            .map(|(position, batches)| batches.or_else(|| from_file(position)))
            .collect()
    }

    /// Begins a chunk for a reader. It goes to a file with all columns if the table `is_large` or has not fitted the
    /// memory before. Otherwise it also gets the `likely` columns, and those that are in memory already, so that scans of
    /// different columns do not keep replacing each other's chunks.
    pub(crate) fn builder(
        &self,
        request: Request<'_>,
        likely: &[usize],
        is_large: bool,
    ) -> ChunkBuilder {
        let mut cached = self.cached.lock();
        let layout = Arc::clone(request.layout);
        if let Some(segments) = &self.segments
            && (is_large || cached.has_overflowed(request.storage))
            && cached.make_disk_room(request.storage, || segments.has_room())
        {
            return ChunkBuilder::for_file(layout);
        }
        let mut positions = cached.positions_of(request.storage);
        positions.retain(|position| *position < layout.width());
        positions.extend(request.positions.iter().chain(likely));
        ChunkBuilder::for_memory(layout, positions)
    }

    /// Replaces the chunks in the span of `watch` with the rows of `builder`, if there is room.
    pub(crate) fn keep(
        &self,
        storage: u32,
        builder: ChunkBuilder,
        watch: Watch,
    ) -> Result<(), SqlError> {
        if let Some((chunk, columns)) = builder.finish(watch, self.segments.as_ref())? {
            self.cached.lock().insert(storage, chunk, &columns);
        }
        Ok(())
    }

    /// Removes a stale chunk.
    pub(crate) fn drop_chunk(&self, storage: u32, chunk: &Arc<Chunk>) {
        self.cached.lock().remove(storage, chunk);
    }
}
