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
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, BinaryArray};
use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_catalog::table::entry::EntryDecoder;
use pontoon_catalog::table::{Layout, columns};
use pontoon_kv::{Key, ScanOptions, Span, Txn, Value, Watch};
use pontoon_plan::access::Keys;
use pontoon_plan::node::{Access, TableScan};
use pontoon_types::Oid;
use pontoon_types::arrow::build_array;

use super::batch_size::BATCH_ROWS;
use super::cache::{
    Chunk, ChunkBuilder, ChunkChange, ChunkColumns, ChunkKeys, ChunkLookup, KEYS, Request,
};
use crate::context::{ExecContext, NodeResources};
use crate::reader::{Block, RowReader};

/// A chunk is reread when more than `1 / STALE_SHARE` of its rows have changed.
const STALE_SHARE: usize = 8;
/// Bytes of keys and columns after which a chunk is closed whatever number of rows it has.
const CHUNK_BYTES_MAX: usize = 64 << 20;

/// A column is cached before any query needs it if its values have at most this size.
const NARROW_BYTES_MAX: f64 = 20.0;
/// A table goes to files if these columns take more than this share of the cache's memory.
const MEMORY_SHARE_MAX: f64 = 0.25;
/// A value takes about this much more than its size.
const VALUE_OVERHEAD_BYTES: f64 = 4.0;

/// A batch of rows in columnar form.
#[derive(Clone, Debug)]
pub struct Columns {
    /// The columns asked for, in that order.
    pub arrays: Vec<ArrayRef>,
    /// Number of rows.
    pub rows: usize,
}

/// The spans that the partitions of a scan have yet to take, in order.
pub(crate) type SpanQueue = Mutex<VecDeque<Span>>;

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
    /// Where it takes more spans from.
    pub(super) shared_spans: Option<Arc<SpanQueue>>,
    /// The open read of the store, which ends before the next of `spans` begins.
    store: Option<StoreRead>,
    /// Batches of a cached chunk, which are returned before those of `store` and `spans`.
    ready: VecDeque<Columns>,
    /// Whether rows read from the store are cached.
    fills_cache: bool,
    /// The scan covers the whole table.
    reads_all: bool,
    /// Further columns that new chunks get, by position; `None` if the memory has no room for them.
    likely_positions: Option<Vec<usize>>,
}

/// A read of the store.
struct StoreRead {
    rows: RowReader,
    pending_chunk: Option<PendingChunk>,
}

/// A chunk under construction, and the watch that tracks writes to its span and to the unread remainder.
struct PendingChunk {
    builder: ChunkBuilder,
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
            likely_positions: if fills_cache {
                likely_positions(cx, scan)
            } else {
                None
            },
            fills_cache,
            reads_all,
            shared_spans: None,
        }
    }

    fn request(&self) -> Request<'_> {
        Request {
            storage: self.storage,
            layout: &self.layout,
            positions: &self.positions,
            reads_all: self.reads_all,
        }
    }

    /// The next rows, `None` at the end. Of a chunk for which `is_pruned` holds, it returns only the changed rows.
    pub(crate) async fn next(
        &mut self,
        mut is_pruned: impl FnMut(&Chunk) -> bool + Send,
    ) -> Result<Option<Columns>, SqlError> {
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
            if self.spans.is_empty() {
                self.spans.extend(self.take_shared_span());
            }
            let Some(span) = self.spans.front().cloned() else {
                return Ok(None);
            };
            if span.start >= span.end {
                self.spans.pop_front();
                continue;
            }
            let cache = self.node_resources.column_cache();
            match cache.find(self.request(), &span) {
                ChunkLookup::Chunk(chunk) => {
                    let end = span.end.min(chunk.span().end.clone());
                    let part = Span {
                        start: span.start,
                        end,
                    };
                    if self.read_chunk(&chunk, &part, &mut is_pruned).await? {
                        self.advance_to(part.end);
                    } else {
                        self.node_resources
                            .column_cache()
                            .drop_chunk(self.storage, &chunk);
                    }
                }
                ChunkLookup::Miss(end) => {
                    let (start, end) = (span.start.clone(), self.within_range(&span.start, end));
                    self.advance_to(end.clone());
                    self.open(Span { start, end });
                }
            }
        }
    }

    /// `end`, or the end of the range of `start` if that is earlier. A watch covers only one range.
    fn within_range(&self, start: &Key, end: Key) -> Key {
        match self.txn.range_end(start) {
            Some(range) if *start < range => end.min(range),
            _ => end,
        }
    }

    /// Takes the next chunk or range of the shared spans.
    fn take_shared_span(&self) -> Option<Span> {
        let mut queue = self.shared_spans.as_ref()?.lock();
        let span = std::iter::from_fn(|| queue.pop_front()).find(|span| span.start < span.end)?;
        let end = match self
            .node_resources
            .column_cache()
            .find(self.request(), &span)
        {
            ChunkLookup::Chunk(chunk) => span.end.clone().min(chunk.span().end.clone()),
            ChunkLookup::Miss(end) => self.within_range(&span.start, end),
        };
        queue.push_front(Span {
            start: end.clone(),
            end: span.end,
        });
        Some(Span {
            start: span.start,
            end,
        })
    }

    /// Advances the current span to `key`.
    fn advance_to(&mut self, key: Key) {
        if let Some(span) = self.spans.front_mut() {
            span.start = key;
        }
    }

    /// Begins to read a span from the store.
    fn open(&mut self, span: Span) {
        // The watch starts before the scan, so that no write between the two goes unrecorded.
        let watch = self.fills_cache.then(|| self.txn.watch(&span)).flatten();
        let pending = watch.map(|watch| PendingChunk {
            builder: self.builder(),
            watch,
        });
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

    fn builder(&self) -> ChunkBuilder {
        let likely = self.likely_positions.as_deref();
        self.node_resources.column_cache().builder(
            self.request(),
            likely.unwrap_or_default(),
            likely.is_none(),
        )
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
        memory_limit::check_ceiling()?;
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
        // A commit after the read timestamp but before the watch began is in neither the scanned rows nor the watch, so
        // later readers of the chunk would miss it.
        let pending = store
            .pending_chunk
            .take()
            .filter(|_| !store.rows.saw_newer_version());
        let values = || (0..rows).map(|i| block.value(i));
        // Columns that the query does not need must not make it fail, as by their size.
        let decoded = pending.and_then(|pending| {
            Some((
                decode(&self.layout, values(), pending.builder.positions()).ok()?,
                pending,
            ))
        });
        let (Some((decoded, mut pending)), Block::Batch(batch)) = (decoded, &block) else {
            return Ok(Some(Columns {
                arrays: decode(&self.layout, values(), &self.positions)?,
                rows,
            }));
        };
        let wanted = self.positions.iter().filter_map(|position| {
            decoded
                .get(pending.builder.positions().binary_search(position).ok()?)
                .cloned()
        });
        let arrays = wanted.collect();
        pending.builder.push(
            BinaryArray::from_iter_values((0..rows).map(|i| block.key(i))),
            decoded,
        );
        self.close_if_full(&mut pending, batch.row(rows.saturating_sub(1)).0)?;
        if let Some(store) = &mut self.store {
            store.pending_chunk = Some(pending);
        }
        Ok(Some(Columns { arrays, rows }))
    }

    /// Caches a full chunk that ends at the key `last`, unless its span ends there, and begins the next.
    fn close_if_full(&self, pending: &mut PendingChunk, last: &[u8]) -> Result<(), SqlError> {
        let cache = self.node_resources.column_cache();
        if (pending.builder.len() >= cache.chunk_rows()
            || pending.builder.bytes() >= memory_limit::scaled(CHUNK_BYTES_MAX))
            && let Some(watch) = pending.watch.split_after(last)
        {
            let full = std::mem::replace(
                pending,
                PendingChunk {
                    builder: self.builder(),
                    watch,
                },
            );
            cache.keep(self.storage, full.builder, full.watch)?;
        }
        Ok(())
    }

    /// Caches the final chunk, which extends to the end of its span.
    fn keep_last(&self, pending: PendingChunk) -> Result<(), SqlError> {
        let cache = self.node_resources.column_cache();
        // Cache it if it is large enough or the tail of an already cached table.
        let rows = pending.builder.len();
        if rows >= cache.rows_min() || (rows > 0 && cache.has(self.storage)) {
            cache.keep(self.storage, pending.builder, pending.watch)?;
        }
        Ok(())
    }

    /// Reads the rows of a chunk with keys in `part`; returns false if the chunk is unusable or too stale.
    async fn read_chunk(
        &mut self,
        chunk: &Arc<Chunk>,
        part: &Span,
        is_pruned: impl FnOnce(&Chunk) -> bool + Send,
    ) -> Result<bool, SqlError> {
        let Some(changed) = self.txn.changes(chunk.watch(), part).await? else {
            return Ok(false);
        };
        if changed.len().saturating_mul(STALE_SHARE) > chunk.len() {
            return Ok(false);
        }
        let (values, mut new) = (
            if changed.is_empty() {
                Vec::new()
            } else {
                self.txn.multi_get(&changed).await?
            },
            Vec::new(),
        );
        if !changed.is_empty() {
            new = decode(
                &self.layout,
                values.iter().flatten().map(Value::as_ref),
                &self.positions,
            )?;
        }
        if is_pruned(chunk) {
            let rows = values.iter().flatten().count();
            self.ready
                .extend((rows > 0).then_some(Columns { arrays: new, rows }));
            return Ok(true);
        }
        let needs_keys = !changed.is_empty() || part != chunk.span();
        let positions = Vec::from_iter(
            self.positions
                .iter()
                .copied()
                .chain(needs_keys.then_some(KEYS)),
        );
        let Some(mut columns) =
            self.node_resources
                .column_cache()
                .columns(self.storage, chunk, &positions)
        else {
            return Ok(false);
        };
        let (rows, changes) = match columns
            .pop_if(|_| needs_keys)
            .map(|keys| ChunkKeys::new(&keys))
        {
            Some(keys) => (
                keys.rows_in(part),
                keys.changes(&changed, |n| values.get(n).is_some_and(Option::is_some)),
            ),
            None => (0..chunk.len(), Vec::new()),
        };
        self.merge(
            &ChunkColumns {
                columns,
                rows: chunk.len(),
            },
            rows,
            &changes,
            &new,
        )?;
        Ok(true)
    }

    /// Applies the changes to a chunk's rows, batch by batch.
    fn merge(
        &mut self,
        chunk: &ChunkColumns,
        rows: Range<usize>,
        mut changes: &[ChunkChange],
        new: &[ArrayRef],
    ) -> Result<(), SqlError> {
        let mut from = rows.start;
        loop {
            let to = rows.end.min(ChunkColumns::batch_end(from));
            // An insert just before the first row of the next batch belongs to that batch.
            let count = if to == rows.end {
                changes.len()
            } else {
                changes.partition_point(|change| change.row < to)
            };
            let (here, later) = changes.split_at(count);
            let (arrays, length) = if here.is_empty() {
                (chunk.slice(from, to), to - from)
            } else {
                chunk.merge((from, to), here, new)?
            };
            self.ready.extend((length > 0).then_some(Columns {
                arrays,
                rows: length,
            }));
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

/// The narrow columns of a table, if the cache has room for them. Decoding them costs far less than reading the store
/// again for the next query.
fn likely_positions(cx: &ExecContext, scan: &TableScan) -> Option<Vec<usize>> {
    let estimate = cx.estimate(scan.table.storage);
    let Some(statistics) = &estimate.statistics else {
        return Some(Vec::new());
    };
    let sizes = scan
        .table
        .columns
        .iter()
        .enumerate()
        .filter_map(|(at, column)| Some((at, statistics.column(column)?.value_bytes)));
    let narrow = sizes.filter(|(_, bytes)| *bytes <= NARROW_BYTES_MAX);
    let bytes = narrow
        .clone()
        .map(|(_, bytes)| bytes + VALUE_OVERHEAD_BYTES)
        .sum::<f64>()
        * estimate.rows();
    (bytes <= cx.node_resources.column_cache().budget() as f64 * MEMORY_SHARE_MAX)
        .then(|| narrow.map(|(at, _)| at).collect())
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
