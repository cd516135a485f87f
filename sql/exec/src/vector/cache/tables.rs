//! [`CachedTables`]: the chunks of all tables, and those of their columns that are in memory.
//!
//! Eviction removes the least recently used column of a table, from all of its chunks. It spares the columns of the
//! running scan. A table larger than the budget so keeps its first chunks; if it evicted its own, each scan would evict
//! the chunks that the next one needs first.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use pontoon_kv::{Key, Span};

use super::chunk::{Batches, Chunk, KEYS, bytes_of};
use super::{ChunkLookup, Request};

/// The keys that all watches have recorded take at most one of this many parts of the budget, beside it.
const WATCH_PARTS: usize = 8;
/// A table that is not read for this many sweeps loses its files.
const IDLE_SWEEPS_MAX: u32 = 86_400;

pub(super) struct CachedTables {
    budget: usize,
    tables: HashMap<u32, Table>,
    /// The LRU clock.
    now: u64,
}

#[derive(Default)]
struct Table {
    by_start: BTreeMap<Key, Arc<Chunk>>,
    /// By position, or [`KEYS`]. A chunk without a file has its keys here.
    columns: HashMap<usize, ResidentColumn>,
    /// Of the chunks and the columns.
    memory: usize,
    last_used: u64,
    idle_sweeps: u32,
    /// A chunk without a file has been refused or has lost a column.
    has_overflowed: bool,
}

#[derive(Default)]
struct ResidentColumn {
    /// By the start of the chunk.
    by_chunk: HashMap<Key, Batches>,
    last_used: u64,
}

impl Table {
    fn batches(&self, chunk: &Chunk, position: usize) -> Option<&Batches> {
        self.columns
            .get(&position)?
            .by_chunk
            .get(&chunk.span().start)
    }

    fn holds(&self, chunk: &Arc<Chunk>) -> bool {
        self.by_start
            .get(&chunk.span().start)
            .is_some_and(|own| Arc::ptr_eq(own, chunk))
    }

    /// Whether a reader of `span` should use `chunk`.
    fn serves(&self, chunk: &Chunk, request: Request<'_>, span: &Span) -> bool {
        let is_covered = span.start <= chunk.span().start && chunk.span().end <= span.end;
        let is_resident = |position: &usize| self.batches(chunk, *position).is_some();
        chunk.has_layout(request.layout)
            && (chunk.file().is_some() && (request.reads_all || is_covered)
                || request.positions.iter().chain(&[KEYS]).all(is_resident))
    }

    fn add_columns(&mut self, chunk: &Chunk, columns: &[(usize, Batches)], now: u64) {
        for (position, batches) in columns {
            let column = self.columns.entry(*position).or_default();
            column.last_used = now;
            self.memory += bytes_of(batches);
            if let Some(replaced) = column
                .by_chunk
                .insert(chunk.span().start.clone(), Arc::clone(batches))
            {
                self.memory -= bytes_of(&replaced);
            }
        }
    }

    fn remove(&mut self, start: &Key) {
        self.memory -= self
            .by_start
            .remove(start)
            .map_or(0, |chunk| chunk.memory());
        self.columns.retain(|_, column| {
            self.memory -= column
                .by_chunk
                .remove(start)
                .map_or(0, |batches| bytes_of(&batches));
            !column.by_chunk.is_empty()
        });
    }

    fn remove_where(&mut self, is_removed: impl Fn(&Chunk) -> bool) {
        let removed = self.by_start.iter().filter(|(_, chunk)| is_removed(chunk));
        for start in Vec::from_iter(removed.map(|(start, _)| start.clone())) {
            self.remove(&start);
        }
    }

    fn evict_column(&mut self, position: usize) {
        for (start, batches) in self.columns.remove(&position).unwrap_or_default().by_chunk {
            self.memory -= bytes_of(&batches);
            if self
                .by_start
                .get(&start)
                .is_some_and(|chunk| chunk.file().is_none())
            {
                self.has_overflowed = true;
                if position == KEYS {
                    self.remove(&start);
                }
            }
        }
    }

    fn has_files(&self) -> bool {
        self.by_start.values().any(|chunk| chunk.file().is_some())
    }
}

impl CachedTables {
    pub(super) fn new(budget: usize) -> Self {
        Self {
            budget,
            tables: HashMap::new(),
            now: 0,
        }
    }

    pub(super) fn memory(&self) -> usize {
        self.tables.values().map(|table| table.memory).sum()
    }

    pub(super) fn has(&self, storage: u32) -> bool {
        self.tables
            .get(&storage)
            .is_some_and(|table| !table.by_start.is_empty())
    }

    pub(super) fn has_overflowed(&self, storage: u32) -> bool {
        self.tables
            .get(&storage)
            .is_some_and(|table| table.has_overflowed)
    }

    /// The columns of a table that are in memory for some chunk, and [`KEYS`].
    pub(super) fn positions_of(&self, storage: u32) -> Vec<usize> {
        self.tables
            .get(&storage)
            .into_iter()
            .flat_map(|table| table.columns.keys().copied())
            .collect()
    }

    pub(super) fn find(&mut self, request: Request<'_>, span: &Span) -> ChunkLookup {
        self.now += 1;
        let Some(table) = self.tables.get_mut(&request.storage) else {
            return ChunkLookup::Miss(span.end.clone());
        };
        (table.last_used, table.idle_sweeps) = (self.now, 0);
        if let Some((_, chunk)) = table.by_start.range::<Key, _>(..=&span.start).next_back()
            && chunk.span().end > span.start
            && table.serves(chunk, request, span)
        {
            return ChunkLookup::Chunk(Arc::clone(chunk));
        }
        let mut later = table.by_start.range::<Key, _>(&span.start..&span.end);
        let next =
            later.find(|(start, chunk)| **start > span.start && table.serves(chunk, request, span));
        ChunkLookup::Miss(next.map_or(&span.end, |(start, _)| start).clone())
    }

    /// Those columns of a chunk at `positions` that are in memory.
    pub(super) fn resident(
        &mut self,
        storage: u32,
        chunk: &Arc<Chunk>,
        positions: &[usize],
    ) -> Vec<Option<Batches>> {
        let Some(table) = self
            .tables
            .get_mut(&storage)
            .filter(|table| table.holds(chunk))
        else {
            return vec![None; positions.len()];
        };
        for position in positions
            .iter()
            .chain(chunk.file().is_none().then_some(&KEYS))
        {
            if let Some(column) = table.columns.get_mut(position) {
                column.last_used = self.now;
            }
        }
        positions
            .iter()
            .map(|position| table.batches(chunk, *position).cloned())
            .collect()
    }

    /// Keeps columns from a chunk's file in memory, if that evicts none of the table's `spared` ones.
    pub(super) fn admit(
        &mut self,
        storage: u32,
        chunk: &Arc<Chunk>,
        columns: &[(usize, Batches)],
        spared: &[usize],
    ) {
        if self.make_room(
            columns.iter().map(|(_, batches)| bytes_of(batches)).sum(),
            storage,
            spared,
        ) && let Some(table) = self
            .tables
            .get_mut(&storage)
            .filter(|table| table.holds(chunk))
        {
            table.add_columns(chunk, columns, self.now);
        }
    }

    /// Removes overlapping chunks, and inserts `chunk` if the budget allows.
    pub(super) fn insert(&mut self, storage: u32, chunk: Chunk, columns: &[(usize, Batches)]) {
        let (span, table) = (chunk.span(), self.tables.entry(storage).or_default());
        let overlapping = table
            .by_start
            .range::<Key, _>(..&span.end)
            .rev()
            .take_while(|(_, other)| other.span().end > span.start);
        for start in Vec::from_iter(overlapping.map(|(start, _)| start.clone())) {
            table.remove(&start);
        }
        let bytes = chunk.memory()
            + columns
                .iter()
                .map(|(_, batches)| bytes_of(batches))
                .sum::<usize>();
        let fits = self.make_room(
            bytes,
            storage,
            &Vec::from_iter(columns.iter().map(|(position, _)| *position)),
        );
        let table = self.tables.entry(storage).or_default();
        (table.last_used, table.idle_sweeps) = (self.now, 0);
        table.has_overflowed |= !fits;
        if fits {
            table.add_columns(&chunk, columns, self.now);
            table.memory += chunk.memory();
            table.by_start.insert(span.start.clone(), Arc::new(chunk));
        }
    }

    pub(super) fn remove(&mut self, storage: u32, chunk: &Arc<Chunk>) {
        if let Some(table) = self
            .tables
            .get_mut(&storage)
            .filter(|table| table.holds(chunk))
        {
            table.remove(&chunk.span().start);
        }
    }

    pub(super) fn shrink(&mut self) {
        self.make_room(self.budget.saturating_sub(self.memory() / 2), 0, &[]);
    }

    /// Evicts columns until `bytes` fit, except those of the table `storage` at `spared`.
    fn make_room(&mut self, bytes: usize, storage: u32, spared: &[usize]) -> bool {
        while self.memory() + bytes > self.budget {
            let columns = self.tables.iter().flat_map(|(id, table)| {
                table
                    .columns
                    .iter()
                    .map(move |(position, column)| (column.last_used, *position, *id))
            });
            let Some((_, position, id)) = columns
                .filter(|(_, position, id)| *id != storage || !spared.contains(position))
                .min()
            else {
                return false;
            };
            self.tables
                .entry(id)
                .and_modify(|table| table.evict_column(position));
        }
        true
    }

    /// Drops the files of other tables than `storage`, the least recently used first, until `has_room` holds.
    pub(super) fn make_disk_room(&mut self, storage: u32, has_room: impl Fn() -> bool) -> bool {
        while !has_room() {
            let others = self
                .tables
                .iter_mut()
                .filter(|(id, table)| **id != storage && table.has_files());
            let Some((_, oldest)) = others.min_by_key(|(_, table)| table.last_used) else {
                return false;
            };
            oldest.remove_where(|chunk| chunk.file().is_some());
        }
        true
    }

    /// Removes chunks with invalid or large watches, and files that waste disk space.
    pub(super) fn sweep(&mut self, is_disk_low: bool) {
        let chunks = self
            .tables
            .values()
            .flat_map(|table| table.by_start.values());
        let mut watch_bytes = Vec::from_iter(
            chunks
                .filter_map(|chunk| chunk.watch().memory())
                .filter(|bytes| *bytes > 0),
        );
        watch_bytes.sort_unstable();
        let mut sum = 0;
        let too_large = watch_bytes.into_iter().find(|bytes| {
            sum += bytes;
            sum > self.budget / WATCH_PARTS
        });
        self.tables.retain(|_, table| {
            table.idle_sweeps = table.idle_sweeps.saturating_add(1);
            let is_idle = table.idle_sweeps > IDLE_SWEEPS_MAX;
            table.remove_where(|chunk| {
                chunk
                    .watch()
                    .memory()
                    .is_none_or(|bytes| too_large.is_some_and(|limit| bytes >= limit))
                    || chunk
                        .file()
                        .is_some_and(|file| is_disk_low || is_idle || file.pins_much_space())
            });
            debug_assert!(
                !table.by_start.is_empty() || table.memory == 0,
                "Invariant: each column belongs to a chunk"
            );
            !table.by_start.is_empty() || (table.has_overflowed && !is_idle)
        });
    }
}
