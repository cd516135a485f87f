//! [`Chunk`]: a column cache entry, with the rows of one span in key order.
//!
//! A chunk is the immutable result of a scan at one timestamp. The [`Watch`] on its span reports the keys
//! written since. A later reader refetches those rows, and [`Chunk::merge`] overlays them on the cached ones.

use std::sync::Arc;

use arrow::array::{Array, ArrayData, ArrayRef, MutableArrayData, make_array};
use arrow::compute::interleave;
use arrow::error::ArrowError;
use pontoon_base::error::SqlError;
use pontoon_catalog::table::Layout;
use pontoon_kv::{Key, Span, Watch};

use crate::error::from_arrow;

/// Rows per batch of a chunk. Each batch has separate buffers, so an operator that retains a few does not
/// pin, or account for, the whole chunk.
const BATCH_ROWS: usize = 8_192;

/// Sorted keys in one contiguous buffer.
#[derive(Debug, Default)]
pub struct KeyList {
    bytes: Vec<u8>,
    /// Where each key ends.
    ends: Vec<u32>,
}

impl KeyList {
    /// Adds a key that is larger than the others.
    pub fn push(&mut self, key: &[u8]) {
        self.bytes.extend_from_slice(key);
        self.ends
            .push(u32::try_from(self.bytes.len()).unwrap_or(u32::MAX));
    }

    /// Number of keys.
    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// The key number `n`.
    pub fn at(&self, n: usize) -> &[u8] {
        let end = self.ends.get(n).copied().unwrap_or(0) as usize;
        let start = match n.checked_sub(1) {
            Some(before) => self.ends.get(before).copied().unwrap_or(0) as usize,
            None => 0,
        };
        self.bytes.get(start..end).unwrap_or_default()
    }

    /// Number of keys below `key`.
    pub fn count_below(&self, key: &[u8]) -> usize {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.at(middle) < key {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    fn memory(&self) -> usize {
        self.bytes.capacity() + self.ends.capacity() * size_of::<u32>()
    }
}

/// Rows of a span of a table, by columns.
#[derive(Debug)]
pub struct Chunk {
    watch: Watch,
    layout: Arc<Layout>,
    keys: KeyList,
    /// Each column's position in the table's descriptor, ascending, with its values in batches.
    columns: Vec<(usize, Vec<ArrayRef>)>,
    memory: usize,
}

/// An insert, update or delete relative to a chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChunkChange {
    /// Index of the first chunk row whose key is not below the changed key.
    pub row: usize,
    /// That row has the changed key, so it is updated or deleted. Otherwise a new row goes before it.
    pub replaces: bool,
    /// Index of the key's current row among the refetched rows; `None` if it has none.
    pub new: Option<usize>,
}

impl Chunk {
    /// The span it covers.
    pub fn span(&self) -> &Span {
        self.watch.span()
    }

    /// The watch that tracks writes to its span.
    pub fn watch(&self) -> &Watch {
        &self.watch
    }

    /// Number of rows.
    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    /// About how many bytes it holds.
    pub fn memory(&self) -> usize {
        self.memory
    }

    /// Whether it was decoded with this very layout and has these columns.
    pub fn serves(&self, layout: &Arc<Layout>, positions: &[usize]) -> bool {
        Arc::ptr_eq(&self.layout, layout) && positions.iter().all(|p| self.column(*p).is_some())
    }

    /// The positions of its columns among the table's columns.
    pub fn positions(&self) -> impl Iterator<Item = usize> {
        self.columns.iter().map(|(position, _)| *position)
    }

    fn column(&self, position: usize) -> Option<&[ArrayRef]> {
        let found = self
            .columns
            .binary_search_by_key(&position, |(position, _)| *position)
            .ok()?;
        self.columns.get(found).map(|(_, batches)| &batches[..])
    }

    /// The first row of the next batch; it may lie beyond the end of the chunk.
    pub fn batch_end(&self, row: usize) -> usize {
        (row / BATCH_ROWS + 1) * BATCH_ROWS
    }

    /// The columns at `positions` of the batch in which a row lies, and the batch's first row. The
    /// row after the last one belongs to the last batch.
    fn batch(&self, positions: &[usize], row: usize) -> (Vec<&ArrayRef>, usize) {
        let number = row.min(self.len().saturating_sub(1)) / BATCH_ROWS;
        let columns = positions
            .iter()
            .filter_map(|p| self.column(*p)?.get(number));
        (columns.collect(), number * BATCH_ROWS)
    }

    /// The rows with keys in the span.
    pub fn rows_in(&self, span: &Span) -> std::ops::Range<usize> {
        self.keys.count_below(&span.start)..self.keys.count_below(&span.end)
    }

    /// Rows `from..to`, which lie in one batch, of the columns at `positions`, without copying.
    pub fn slice(&self, positions: &[usize], from: usize, to: usize) -> Vec<ArrayRef> {
        let (columns, first) = self.batch(positions, from);
        let columns = columns.into_iter();
        columns.map(|c| c.slice(from - first, to - from)).collect()
    }

    /// Locates the sorted `keys` among the rows. `present` reports which keys still have a row; those are
    /// numbered in order.
    pub fn changes(&self, keys: &[Key], present: impl Fn(usize) -> bool) -> Vec<ChunkChange> {
        let mut next_new = 0;
        let place = |(n, key): (usize, &Key)| {
            let row = self.keys.count_below(key);
            let replaces = row < self.len() && self.keys.at(row) == &key[..];
            let new = present(n).then_some(next_new);
            next_new += usize::from(new.is_some());
            ChunkChange { row, replaces, new }
        };
        keys.iter().enumerate().map(place).collect()
    }

    /// Applies `changes` to rows `from..to`, which must be in one batch and cover the changes. `new` holds
    /// the refetched rows' columns at `positions`. Returns the merged columns and their row count.
    pub fn merge(
        &self,
        positions: &[usize],
        (from, to): (usize, usize),
        changes: &[ChunkChange],
        new: &[ArrayRef],
    ) -> Result<(Vec<ArrayRef>, usize), SqlError> {
        let (columns, first) = self.batch(positions, from);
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
#[derive(Debug)]
pub struct ChunkBuilder {
    layout: Arc<Layout>,
    /// The columns' positions in the table's descriptor, ascending.
    positions: Vec<usize>,
    keys: KeyList,
    /// For each of `positions`, the arrays pushed so far.
    parts: Vec<Vec<ArrayRef>>,
}

impl ChunkBuilder {
    /// A chunk of these columns.
    pub fn new(layout: Arc<Layout>, mut positions: Vec<usize>) -> Self {
        positions.sort_unstable();
        positions.dedup();
        let parts = positions.iter().map(|_| Vec::new()).collect();
        Self {
            layout,
            positions,
            keys: KeyList::default(),
            parts,
        }
    }

    /// The positions of its columns among the table's columns, sorted.
    pub fn positions(&self) -> &[usize] {
        &self.positions
    }

    /// Rows so far.
    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Adds rows: their keys and the columns at [`Self::positions`].
    pub fn push<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>, columns: &[ArrayRef]) {
        for key in keys {
            self.keys.push(key);
        }
        for (parts, column) in self.parts.iter_mut().zip(columns) {
            parts.push(Arc::clone(column));
        }
    }

    /// Returns the chunk and resets the builder, keeping its columns. `watch` covers the rows.
    pub fn finish(&mut self, watch: Watch) -> Result<Chunk, SqlError> {
        let fresh = Self::new(Arc::clone(&self.layout), self.positions.clone());
        let Self {
            layout,
            positions,
            keys,
            parts,
        } = std::mem::replace(self, fresh);
        let mut columns = Vec::with_capacity(positions.len());
        for (position, parts) in positions.into_iter().zip(parts) {
            if !parts.is_empty() {
                columns.push((position, batches_of(&parts).map_err(from_arrow)?));
            }
        }
        let arrays = columns.iter().flat_map(|(_, batches)| batches);
        let arrays = arrays.map(Array::get_array_memory_size);
        let memory = arrays.sum::<usize>() + keys.memory();
        debug_assert!(
            columns
                .iter()
                .all(|(_, batches)| batches.iter().map(Array::len).sum::<usize>() == keys.len()),
            "Invariant: a chunk has a value for each key in each column"
        );
        Ok(Chunk {
            watch,
            layout,
            keys,
            columns,
            memory,
        })
    }
}

/// Values in batches of [`BATCH_ROWS`], the last of which may be shorter.
fn batches_of(parts: &[ArrayRef]) -> Result<Vec<ArrayRef>, ArrowError> {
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
    Ok(batches)
}

/// Concatenates arrays, always copying.
fn joined(parts: &[ArrayData], rows: usize) -> Result<ArrayRef, ArrowError> {
    let mut copy = MutableArrayData::new(parts.iter().collect(), false, rows);
    for (number, part) in parts.iter().enumerate() {
        copy.try_extend(number, 0, part.len())?;
    }
    Ok(make_array(copy.freeze()))
}
