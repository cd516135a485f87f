//! [`ColumnReader`]: the rows of a table scan as columns, from the cache and from the store.
//!
//! Spans of the primary index are served from the [`ColumnCache`] where possible. Misses are read from the
//! store and, during a full scan, added to the cache. Either way the reader returns the rows visible to the
//! transaction, including its writes, in key order.
//!
//! The cache holds *chunks*: the rows of one span as of an earlier scan. A chunk's *watch* records the keys
//! written since, and the reader fetches only those again.
//!
//! [`ColumnCache`]: super::cache::ColumnCache

use std::collections::VecDeque;
use std::sync::Arc;

use arrow::array::ArrayRef;
use pontoon_base::error::SqlError;
use pontoon_catalog::table::entry::EntryDecoder;
use pontoon_catalog::table::{Layout, columns};
use pontoon_kv::{Key, ScanOptions, Span, Txn, Value, Watch};
use pontoon_plan::access::Keys;
use pontoon_plan::node::{Access, TableScan};
use pontoon_types::Oid;
use pontoon_types::arrow::build_array;

use super::batch_size::BATCH_ROWS;
use super::cache::ChunkLookup;
use super::chunk::{Chunk, ChunkBuilder, ChunkChange};
use crate::context::{ExecContext, NodeResources};
use crate::reader::{Block, RowReader};

/// A chunk is reread when more than `1 / STALE_SHARE` of its rows have changed.
const STALE_SHARE: usize = 8;
/// Bytes of keys and values after which a chunk is closed whatever number of rows it has.
const CHUNK_BYTES_MAX: usize = 64 << 20;

/// A batch of rows in columnar form.
#[derive(Debug)]
pub struct Columns {
    /// The columns asked for, in that order.
    pub arrays: Vec<ArrayRef>,
    /// Number of rows.
    pub rows: usize,
}

/// A running read. It sees the transaction as of the time each span is begun.
pub struct ColumnReader {
    txn: Txn,
    node_resources: Arc<NodeResources>,
    layout: Arc<Layout>,
    /// The table's id in keys.
    storage: u32,
    /// The columns to read, by position in the table's descriptor.
    positions: Vec<usize>,
    /// For an index-only scan, its decoder and the types of the columns.
    entries: Option<(Arc<EntryDecoder>, Vec<Oid>)>,
    /// Spans of the table not read yet, in order.
    spans: VecDeque<Span>,
    /// The open read of the store, which ends before the next of `spans` begins.
    store: Option<StoreRead>,
    /// Batches of a cached chunk, which are returned before those of `store` and `spans`.
    ready: VecDeque<Columns>,
    /// Whether rows read from the store are cached.
    fills_cache: bool,
}

/// A read of the store.
struct StoreRead {
    rows: RowReader,
    pending_chunk: Option<PendingChunk>,
}

/// A chunk under construction, and the watch that tracks writes to its span and to the unread remainder.
struct PendingChunk {
    builder: ChunkBuilder,
    bytes: usize,
    watch: Watch,
}

impl ColumnReader {
    /// A read of `keys`, which are those of the scan's access; with a `limit`, of the first rows.
    pub fn new(
        cx: &ExecContext,
        scan: &TableScan,
        layout: Arc<Layout>,
        keys: Keys,
        limit: Option<u64>,
    ) -> Self {
        let storage = scan.table.storage;
        let through_index = scan.through_index();
        let (spans, store) = match keys {
            Keys::Spans(spans) if !through_index && !scan.reverse && limit.is_none() => {
                (spans.into(), None)
            }
            keys => {
                let rows = RowReader::of_scan(cx, scan, keys, limit, BATCH_ROWS);
                (
                    VecDeque::new(),
                    Some(StoreRead {
                        rows,
                        pending_chunk: None,
                    }),
                )
            }
        };
        let reads_all = match &scan.access {
            Access::Full => true,
            Access::Part(part) => part.is_full_scan,
            Access::Key(_) | Access::Search(_) => false,
        };
        let fills_cache = reads_all
            && cx.estimate(storage).counted.is_none_or(|rows| {
                let least = cx.node_resources.column_cache().rows_min();
                rows >= least as f64
            });
        Self {
            txn: cx.txn_for(scan),
            entries: scan.entries.clone().map(|decoder| {
                (
                    decoder,
                    scan.table
                        .columns_at(&scan.positions)
                        .map(|column| column.ty.oid)
                        .collect(),
                )
            }),
            node_resources: Arc::clone(&cx.node_resources),
            layout,
            storage,
            positions: scan.positions.clone(),
            spans,
            store,
            ready: VecDeque::new(),
            fills_cache,
        }
    }

    /// The next rows, `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Columns>, SqlError> {
        loop {
            if let Some(columns) = self.ready.pop_front() {
                return Ok(Some(columns));
            }
            if self.store.is_some() {
                if let Some(columns) = self.read_store().await? {
                    return Ok(Some(columns));
                }
                continue;
            }
            let Some(span) = self.spans.front().cloned() else {
                return Ok(None);
            };
            if span.start >= span.end {
                self.spans.pop_front();
                continue;
            }
            let cache = self.node_resources.column_cache();
            match cache.find(self.storage, &self.layout, &self.positions, &span) {
                ChunkLookup::Chunk(chunk) => {
                    let end = span.end.min(chunk.span().end.clone());
                    let part = Span {
                        start: span.start,
                        end,
                    };
                    if self.read_chunk(&chunk, &part).await? {
                        self.advance_to(part.end);
                    } else {
                        self.node_resources
                            .column_cache()
                            .drop_chunk(self.storage, &chunk);
                    }
                }
                ChunkLookup::Miss(end) => {
                    let start = span.start;
                    // A watch covers only one range.
                    let end = match self.txn.range_end(&start) {
                        Some(range) if start < range => end.min(range),
                        _ => end,
                    };
                    self.advance_to(end.clone());
                    self.open(Span { start, end });
                }
            }
        }
    }

    /// Advances the current span to `key`.
    fn advance_to(&mut self, key: Key) {
        if let Some(span) = self.spans.front_mut() {
            span.start = key;
        }
    }

    /// Begins to read a span from the store.
    fn open(&mut self, span: Span) {
        let pending = if self.fills_cache {
            // The watch starts before the scan, so that no write between the two goes unrecorded.
            self.txn.watch(&span).map(|watch| {
                let mut positions = self
                    .node_resources
                    .column_cache()
                    .positions_of(self.storage);
                positions.retain(|p| *p < self.layout.width());
                positions.extend(&self.positions);
                PendingChunk {
                    builder: ChunkBuilder::new(Arc::clone(&self.layout), positions),
                    bytes: 0,
                    watch,
                }
            })
        } else {
            None
        };
        let options = ScanOptions {
            reverse: false,
            limit: None,
            batch_rows: BATCH_ROWS.min(self.node_resources.column_cache().chunk_rows()),
        };
        let keys = Keys::Spans(vec![span]);
        let rows = RowReader::new(self.txn.clone(), self.storage, keys, false, options);
        self.store = Some(StoreRead {
            rows,
            pending_chunk: pending,
        });
    }

    async fn read_store(&mut self) -> Result<Option<Columns>, SqlError> {
        let Some(store) = &mut self.store else {
            return Ok(None);
        };
        let Some(block) = store.rows.next().await? else {
            if let Some(pending) = self.store.take().and_then(StoreRead::into_pending_chunk) {
                self.keep_last(pending)?;
            }
            return Ok(None);
        };
        let rows = block.len();
        if let Some((decoder, types)) = &self.entries {
            let decoded = (0..rows)
                .map(|i| decoder.decode(block.key(i), block.value(i)))
                .collect::<Result<Vec<_>, _>>()?;
            let array = |(at, ty): (usize, &Oid)| {
                build_array(
                    *ty,
                    decoded
                        .iter()
                        .map(|row| row.get(at).unwrap_or(&pontoon_types::Datum::Null)),
                )
            };
            return Ok(Some(Columns {
                arrays: types
                    .iter()
                    .enumerate()
                    .map(array)
                    .collect::<Result<_, _>>()?,
                rows,
            }));
        }
        let Some(pending) = &mut store.pending_chunk else {
            let values = (0..rows).map(|i| block.value(i));
            let arrays = decode(&self.layout, values, &self.positions)?;
            return Ok(Some(Columns { arrays, rows }));
        };
        let positions = pending.builder.positions();
        let values = (0..rows).map(|i| block.value(i));
        let decoded = decode(&self.layout, values, positions)?;
        let wanted = self.positions.iter().filter_map(|p| {
            let at = positions.binary_search(p).ok()?;
            decoded.get(at).cloned()
        });
        let arrays = wanted.collect();
        let Block::Batch(batch) = &block else {
            return Err(SqlError::internal("a scan of a span has no keys"));
        };
        pending
            .builder
            .push(batch.iter().map(|(key, _)| key), &decoded);
        pending.bytes += batch.bytes();
        if store.rows.saw_newer_version() {
            // A commit after the read timestamp but before the watch began is in neither the scanned rows nor
            // the watch, so later readers of the chunk would miss it.
            store.pending_chunk = None;
        } else if pending.builder.len() >= self.node_resources.column_cache().chunk_rows()
            || pending.bytes >= CHUNK_BYTES_MAX
        {
            let (last, _) = batch.row(rows.saturating_sub(1));
            if let Some(chunk) = pending.close(last)? {
                self.node_resources.column_cache().keep(self.storage, chunk);
            }
        }
        Ok(Some(Columns { arrays, rows }))
    }

    /// Caches the final chunk, which extends to the end of its span.
    fn keep_last(&self, mut pending: PendingChunk) -> Result<(), SqlError> {
        let cache = self.node_resources.column_cache();
        // Cache it if it is large enough or the tail of an already cached table.
        let rows = pending.builder.len();
        if rows >= cache.rows_min() || (rows > 0 && cache.has(self.storage)) {
            let chunk = pending.builder.finish(pending.watch)?;
            cache.keep(self.storage, chunk);
        }
        Ok(())
    }

    /// Reads the rows of a chunk with keys in `part`; returns false if the chunk is unusable or too stale.
    async fn read_chunk(&mut self, chunk: &Chunk, part: &Span) -> Result<bool, SqlError> {
        let Some(keys) = self.txn.changes(chunk.watch(), part).await? else {
            return Ok(false);
        };
        if keys.len().saturating_mul(STALE_SHARE) > chunk.len() {
            return Ok(false);
        }
        let rows = chunk.rows_in(part);
        if keys.is_empty() {
            let mut from = rows.start;
            while from < rows.end {
                let to = rows.end.min(chunk.batch_end(from));
                let arrays = chunk.slice(&self.positions, from, to);
                let rows = to - from;
                self.ready.push_back(Columns { arrays, rows });
                from = to;
            }
            return Ok(true);
        }
        let values = self.txn.multi_get(&keys).await?;
        let changes = chunk.changes(&keys, |n| values.get(n).is_some_and(Option::is_some));
        let present: Vec<Value> = values.into_iter().flatten().collect();
        let new = present.iter().map(AsRef::as_ref);
        let new = decode(&self.layout, new, &self.positions)?;
        self.merge(chunk, rows, &changes, &new)?;
        Ok(true)
    }

    /// Applies the changes to a chunk's rows, batch by batch.
    fn merge(
        &mut self,
        chunk: &Chunk,
        rows: std::ops::Range<usize>,
        mut changes: &[ChunkChange],
        new: &[ArrayRef],
    ) -> Result<(), SqlError> {
        let mut from = rows.start;
        loop {
            let to = rows.end.min(chunk.batch_end(from));
            // An insert just before the first row of the next batch belongs to that batch.
            let count = if to == rows.end {
                changes.len()
            } else {
                changes.partition_point(|change| change.row < to)
            };
            let (here, later) = changes.split_at(count);
            let columns = if here.is_empty() {
                Columns {
                    arrays: chunk.slice(&self.positions, from, to),
                    rows: to - from,
                }
            } else {
                let (arrays, rows) = chunk.merge(&self.positions, (from, to), here, new)?;
                Columns { arrays, rows }
            };
            self.ready.push_back(columns);
            if to == rows.end {
                return Ok(());
            }
            (from, changes) = (to, later);
        }
    }
}

impl StoreRead {
    fn into_pending_chunk(self) -> Option<PendingChunk> {
        self.pending_chunk
            .filter(|_| !self.rows.saw_newer_version())
    }
}

impl PendingChunk {
    /// Finishes a chunk ending at key `last`, and keeps watching the rest of the span. Does nothing and
    /// returns `None` if the span ends at `last`.
    fn close(&mut self, last: &[u8]) -> Result<Option<Chunk>, SqlError> {
        let Some(rest) = self.watch.split_after(last) else {
            return Ok(None);
        };
        let watch = std::mem::replace(&mut self.watch, rest);
        self.bytes = 0;
        self.builder.finish(watch).map(Some)
    }
}

fn decode<'a>(
    layout: &Layout,
    values: impl Iterator<Item = &'a [u8]>,
    positions: &[usize],
) -> Result<Vec<ArrayRef>, SqlError> {
    if positions.is_empty() {
        return Ok(Vec::new());
    }
    let views = values.map(|value| layout.view(value));
    let views = views.collect::<Result<Vec<_>, _>>()?;
    columns::decode(layout, &views, positions)
}
