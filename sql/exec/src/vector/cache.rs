//! [`ColumnCache`]: caches scanned table rows in columnar form.
//!
//! It holds [`Chunk`]s, each with the rows of one key span, up to a byte budget. The cache does not track
//! validity: each reader asks the store, at its read timestamp, which keys in the chunk's span have changed.
//! The cache can therefore evict anything at any time and needs no invalidation on writes.
//!
//! Eviction removes the least recently used table. A table larger than the budget keeps its first chunks;
//! if it evicted its own, each scan would evict the chunks that the next one needs first.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use pontoon_catalog::table::Layout;
use pontoon_kv::{Key, Span};

use super::chunk::Chunk;

/// Rows of a chunk.
const CHUNK_ROWS: usize = 65_536;
/// Tables with fewer rows are not cached.
const CACHED_ROWS_MIN: usize = 1_000;

/// Cached chunks by storage id (`storage`): the id in a table's keys, which TRUNCATE replaces.
#[derive(Debug)]
pub struct ColumnCache {
    budget: usize,
    chunk_rows: usize,
    rows_min: usize,
    cached: Mutex<CachedTables>,
}

#[derive(Debug, Default)]
struct CachedTables {
    tables: HashMap<u32, Table>,
    memory: usize,
    /// LRU clock, advanced by each lookup.
    now: u64,
}

#[derive(Debug, Default)]
struct Table {
    by_start: BTreeMap<Key, Arc<Chunk>>,
    last_used: u64,
}

/// The result of a lookup at the start of a span.
#[derive(Debug)]
pub enum ChunkLookup {
    /// A hit: the span starts in this chunk.
    Chunk(Arc<Chunk>),
    /// Nothing usable is cached up to this key, where a chunk begins or the span ends.
    Miss(Key),
}

impl ColumnCache {
    /// Creates a cache of `budget` bytes.
    pub fn new(budget: usize) -> Self {
        Self::with_chunks(budget, CHUNK_ROWS, CACHED_ROWS_MIN)
    }

    /// Creates a cache of `budget` bytes with `chunk_rows` rows per chunk, for tables of at least `rows_min`.
    pub fn with_chunks(budget: usize, chunk_rows: usize, rows_min: usize) -> Self {
        Self {
            budget,
            chunk_rows: chunk_rows.max(1),
            rows_min,
            cached: Mutex::default(),
        }
    }

    /// Its capacity in bytes.
    pub fn budget(&self) -> usize {
        self.budget
    }

    /// Rows after which a chunk is closed.
    pub fn chunk_rows(&self) -> usize {
        self.chunk_rows
    }

    /// Minimum row count of a cached table.
    pub fn rows_min(&self) -> usize {
        self.rows_min
    }

    /// Whether there are chunks of a table.
    pub fn has(&self, storage: u32) -> bool {
        let cached = self.cached.lock();
        cached
            .tables
            .get(&storage)
            .is_some_and(|table| !table.by_start.is_empty())
    }

    /// Bytes held.
    pub fn memory(&self) -> usize {
        self.cached.lock().memory
    }

    /// Looks for a chunk that covers the start of `span`, was decoded with the row format `layout`, and has
    /// the table's columns at `positions`. `span` must not be empty.
    pub fn find(
        &self,
        storage: u32,
        layout: &Arc<Layout>,
        positions: &[usize],
        span: &Span,
    ) -> ChunkLookup {
        let mut cached = self.cached.lock();
        cached.now += 1;
        let now = cached.now;
        let Some(table) = cached.tables.get_mut(&storage) else {
            return ChunkLookup::Miss(span.end.clone());
        };
        table.last_used = now;
        let below = table.by_start.range::<Key, _>(..=&span.start).next_back();
        if let Some((_, chunk)) = below
            && chunk.span().end > span.start
            && chunk.serves(layout, positions)
        {
            return ChunkLookup::Chunk(Arc::clone(chunk));
        }
        let mut later = table.by_start.range::<Key, _>(&span.start..&span.end);
        let next =
            later.find(|(start, chunk)| **start > span.start && chunk.serves(layout, positions));
        ChunkLookup::Miss(next.map_or(&span.end, |(start, _)| start).clone())
    }

    /// The column positions of a table's last chunk. A new chunk includes them too, so that scans of
    /// different columns do not keep replacing each other's chunks.
    pub fn positions_of(&self, storage: u32) -> Vec<usize> {
        let cached = self.cached.lock();
        let chunks = cached.tables.get(&storage).map(|t| t.by_start.values());
        let last = chunks.and_then(|mut chunks| chunks.next_back());
        last.map_or_else(Vec::new, |chunk| chunk.positions().collect())
    }

    /// Removes overlapping chunks, and inserts `chunk` if the budget allows.
    pub fn keep(&self, storage: u32, chunk: Chunk) {
        let mut cached = self.cached.lock();
        cached.remove_span(storage, chunk.span());
        while cached.memory + chunk.memory() > self.budget {
            if !cached.evict(storage) {
                return;
            }
        }
        cached.memory += chunk.memory();
        let now = cached.now;
        let table = cached.tables.entry(storage).or_default();
        table.last_used = now;
        table
            .by_start
            .insert(chunk.span().start.clone(), Arc::new(chunk));
    }

    /// Removes a stale chunk.
    pub fn drop_chunk(&self, storage: u32, chunk: &Arc<Chunk>) {
        let mut cached = self.cached.lock();
        let Some(table) = cached.tables.get_mut(&storage) else {
            return;
        };
        let start = &chunk.span().start;
        if table
            .by_start
            .get(start)
            .is_some_and(|c| Arc::ptr_eq(c, chunk))
        {
            table.by_start.remove(start);
            cached.memory -= chunk.memory();
        }
    }
}

impl CachedTables {
    fn remove_span(&mut self, storage: u32, span: &Span) {
        let Some(table) = self.tables.get_mut(&storage) else {
            return;
        };
        let overlapping: Vec<Key> = table
            .by_start
            .range::<Key, _>(..&span.end)
            .rev()
            .take_while(|(_, chunk)| chunk.span().end > span.start)
            .map(|(start, _)| start.clone())
            .collect();
        for start in overlapping {
            if let Some(removed) = table.by_start.remove(&start) {
                self.memory -= removed.memory();
            }
        }
    }

    /// Evicts the least recently used table other than `except`; returns whether there was one.
    fn evict(&mut self, except: u32) -> bool {
        let others = self
            .tables
            .iter()
            .filter(|(storage, _)| **storage != except);
        let Some(oldest) = others
            .min_by_key(|(_, table)| table.last_used)
            .map(|(s, _)| *s)
        else {
            return false;
        };
        if let Some(removed) = self.tables.remove(&oldest) {
            let chunks = removed.by_start.values();
            self.memory -= chunks.map(|chunk| chunk.memory()).sum::<usize>();
        }
        true
    }
}
