//! [`Chunk`]: a column cache entry, with the rows of one span in key order.
//!
//! A chunk is the immutable result of a scan at one timestamp. The [`Watch`] on its span reports the keys
//! written since. A later reader refetches those rows, and [`ChunkColumns::merge`] overlays them on the cached ones.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayData, ArrayRef, AsArray, BinaryArray, MutableArrayData, make_array,
};
use arrow::compute::interleave;
use arrow::error::ArrowError;
use pontoon_base::error::SqlError;
use pontoon_catalog::table::Layout;
use pontoon_kv::{Key, Span, Watch};

use super::file::ChunkFile;
use super::segments::Segments;
use crate::error::from_arrow;

/// Rows per batch of a chunk. Each batch has separate buffers, so an operator that retains a few does not
/// pin, or account for, the whole chunk.
pub(super) const BATCH_ROWS: usize = 8_192;
/// The position that stands for the keys of the rows.
pub(crate) const KEYS: usize = usize::MAX;

/// One column of a chunk.
pub(crate) type Batches = Arc<[ArrayRef]>;
/// Columns with their positions.
type PlacedColumns = Vec<(usize, Batches)>;

pub(super) fn bytes_of(batches: &Batches) -> usize {
    batches.iter().map(Array::get_array_memory_size).sum()
}

/// Rows of a span of a table. The cache holds those of its columns that are in memory.
pub(crate) struct Chunk {
    watch: Watch,
    layout: Arc<Layout>,
    rows: usize,
    file: Option<ChunkFile>,
    memory: usize,
}

impl Chunk {
    pub(crate) fn span(&self) -> &Span {
        self.watch.span()
    }

    /// The watch that tracks writes to its span.
    pub(crate) fn watch(&self) -> &Watch {
        &self.watch
    }

    /// Number of rows.
    pub(crate) fn len(&self) -> usize {
        self.rows
    }

    /// The bytes that it holds without its columns.
    pub(super) fn memory(&self) -> usize {
        self.memory
    }

    pub(super) fn file(&self) -> Option<&ChunkFile> {
        self.file.as_ref()
    }

    /// Whether it was decoded with this very layout.
    pub(super) fn has_layout(&self, layout: &Arc<Layout>) -> bool {
        Arc::ptr_eq(&self.layout, layout)
    }
}

/// An insert, update or delete relative to a chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ChunkChange {
    /// Index of the first chunk row whose key is not below the changed key.
    pub(crate) row: usize,
    /// That row has the changed key, so it is updated or deleted. Otherwise a new row goes before it.
    pub(crate) replaces: bool,
    /// Index of the key's current row among the refetched rows; `None` if it has none.
    pub(crate) new: Option<usize>,
}

/// The sorted keys of a chunk.
pub(crate) struct ChunkKeys {
    batches: Vec<BinaryArray>,
    rows: usize,
}

impl ChunkKeys {
    pub(crate) fn new(batches: &Batches) -> Self {
        let batches = Vec::from_iter(
            batches
                .iter()
                .filter_map(|batch| batch.as_binary_opt().cloned()),
        );
        Self {
            rows: batches.iter().map(Array::len).sum(),
            batches,
        }
    }

    fn at(&self, row: usize) -> Option<&[u8]> {
        self.batches
            .get(row / BATCH_ROWS)
            .filter(|_| row < self.rows)
            .map(|batch| batch.value(row % BATCH_ROWS))
    }

    fn count_below(&self, key: &[u8]) -> usize {
        let (mut low, mut high) = (0, self.rows);
        while low < high {
            let middle = low.midpoint(high);
            if self.at(middle) < Some(key) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// The rows with keys in the span.
    pub(crate) fn rows_in(&self, span: &Span) -> Range<usize> {
        self.count_below(&span.start)..self.count_below(&span.end)
    }

    /// Locates the sorted `keys` among the rows. `present` reports which keys still have a row; those are
    /// numbered in order.
    pub(crate) fn changes(
        &self,
        keys: &[Key],
        present: impl Fn(usize) -> bool,
    ) -> Vec<ChunkChange> {
        let mut next_new = 0;
        let place = |(n, key): (usize, &Key)| {
            let row = self.count_below(key);
            let replaces = self.at(row) == Some(key);
            let new = present(n).then_some(next_new);
            next_new += usize::from(new.is_some());
            ChunkChange { row, replaces, new }
        };
        keys.iter().enumerate().map(place).collect()
    }
}

/// The columns of a chunk that a reader needs.
pub(crate) struct ChunkColumns {
    pub(crate) columns: Vec<Batches>,
    pub(crate) rows: usize,
}

impl ChunkColumns {
    /// The first row of the next batch; it may lie beyond the end of the chunk.
    pub(crate) fn batch_end(row: usize) -> usize {
        (row / BATCH_ROWS + 1) * BATCH_ROWS
    }

    /// The batch in which a row lies, and its first row. The row after the last one belongs to the last batch.
    fn batch(&self, row: usize) -> (Vec<&ArrayRef>, usize) {
        let number = row.min(self.rows.saturating_sub(1)) / BATCH_ROWS;
        (
            self.columns
                .iter()
                .filter_map(|batches| batches.get(number))
                .collect(),
            number * BATCH_ROWS,
        )
    }

    /// Rows `from..to`, which lie in one batch, without copying.
    pub(crate) fn slice(&self, from: usize, to: usize) -> Vec<ArrayRef> {
        let (columns, first) = self.batch(from);
        columns
            .into_iter()
            .map(|column| column.slice(from - first, to - from))
            .collect()
    }

    /// Applies `changes` to rows `from..to`, which must be in one batch and cover the changes. `new` holds
    /// the refetched rows' columns. Returns the merged columns and their row count.
    pub(crate) fn merge(
        &self,
        (from, to): (usize, usize),
        changes: &[ChunkChange],
        new: &[ArrayRef],
    ) -> Result<(Vec<ArrayRef>, usize), SqlError> {
        let (columns, first) = self.batch(from);
        // For each output row, its source (0: the cached batch, 1: `new`) and its index there.
        let mut order: Vec<(usize, usize)> = Vec::with_capacity(to - from + changes.len());
        let mut next = from;
        for change in changes {
            debug_assert!(change.row >= next || !change.replaces, "changes in order");
            order.extend((next..change.row).map(|row| (0, row - first)));
            order.extend(change.new.map(|new| (1, new)));
            next = next.max(change.row) + usize::from(change.replaces);
        }
        order.extend((next..to).map(|row| (0, row - first)));
        let merged = columns
            .into_iter()
            .zip(new)
            .map(|(old, new)| interleave(&[old.as_ref(), new.as_ref()], &order));
        let merged = merged.collect::<Result<Vec<_>, _>>().map_err(from_arrow)?;
        Ok((merged, order.len()))
    }
}

/// Builds a chunk.
pub(crate) struct ChunkBuilder {
    layout: Arc<Layout>,
    /// The columns' positions in the table's descriptor, ascending.
    positions: Vec<usize>,
    is_for_file: bool,
    /// The rows of each push: the columns at `positions`, and then the keys.
    parts: Vec<Vec<ArrayRef>>,
    rows: usize,
    bytes: usize,
}

impl ChunkBuilder {
    /// A chunk in memory, of these columns.
    pub(super) fn for_memory(layout: Arc<Layout>, mut positions: Vec<usize>) -> Self {
        positions.sort_unstable();
        positions.dedup();
        Self {
            layout,
            positions,
            is_for_file: false,
            parts: Vec::new(),
            rows: 0,
            bytes: 0,
        }
    }

    /// A chunk in a file, of all columns.
    pub(super) fn for_file(layout: Arc<Layout>) -> Self {
        let positions = (0..layout.width()).collect();
        Self {
            is_for_file: true,
            ..Self::for_memory(layout, positions)
        }
    }

    /// The positions of its columns among the table's columns, sorted.
    pub(crate) fn positions(&self) -> &[usize] {
        &self.positions
    }

    /// Rows so far.
    pub(crate) fn len(&self) -> usize {
        self.rows
    }

    /// The memory of those rows.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds rows: their keys and the columns at [`Self::positions`].
    pub(crate) fn push(&mut self, keys: BinaryArray, mut columns: Vec<ArrayRef>) {
        debug_assert!(
            columns.len() == self.positions.len()
                && columns.iter().all(|column| column.len() == keys.len()),
            "Invariant: a chunk has a value for each key in each column"
        );
        self.rows += keys.len();
        columns.push(Arc::new(keys));
        self.bytes += columns
            .iter()
            .map(Array::get_array_memory_size)
            .sum::<usize>();
        self.parts.push(columns);
    }

    /// The chunk, whose rows `watch` covers, and its columns unless it has a file. `None` if that cannot be written.
    pub(super) fn finish(
        self,
        watch: Watch,
        segments: Option<&Segments>,
    ) -> Result<Option<(Chunk, PlacedColumns)>, SqlError> {
        let mut chunk = Chunk {
            watch,
            layout: self.layout,
            rows: self.rows,
            file: None,
            memory: size_of::<Chunk>(),
        };
        if let Some(segments) = segments.filter(|_| self.is_for_file) {
            let written = ChunkFile::write(self.parts, segments).inspect_err(
                |error| tracing::debug!(%error, "could not write a file of the column cache"),
            );
            chunk.file = written.ok();
            chunk.memory += chunk.file().map_or(0, ChunkFile::memory);
            return Ok(chunk.file.is_some().then(|| (chunk, Vec::new())));
        }
        let columns = self
            .positions
            .iter()
            .chain(&[KEYS])
            .enumerate()
            .map(|(at, position)| {
                Ok((
                    *position,
                    batches_of(self.parts.iter().filter_map(|part| part.get(at)))
                        .map_err(from_arrow)?,
                ))
            });
        Ok(Some((chunk, columns.collect::<Result<_, SqlError>>()?)))
    }
}

/// Values in batches of [`BATCH_ROWS`], the last of which may be shorter.
fn batches_of<'a>(parts: impl Iterator<Item = &'a ArrayRef>) -> Result<Batches, ArrowError> {
    let (mut batches, mut pending, mut rows) = (Vec::new(), Vec::new(), 0);
    for part in parts {
        let mut from = 0;
        while from < part.len() {
            let length = (BATCH_ROWS - rows).min(part.len() - from);
            pending.push(part.slice(from, length).to_data());
            from += length;
            rows += length;
            if rows == BATCH_ROWS {
                batches.push(joined(&pending, rows)?);
                pending.clear();
                rows = 0;
            }
        }
    }
    if rows > 0 {
        batches.push(joined(&pending, rows)?);
    }
    Ok(batches.into())
}

/// Concatenates arrays, always copying.
fn joined(parts: &[ArrayData], rows: usize) -> Result<ArrayRef, ArrowError> {
    let mut copy = MutableArrayData::new(parts.iter().collect(), false, rows);
    for (number, part) in parts.iter().enumerate() {
        copy.try_extend(number, 0, part.len())?;
    }
    Ok(make_array(copy.freeze()))
}
