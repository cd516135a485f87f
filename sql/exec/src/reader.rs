//! Reads a table's rows in order, block by block: by key, by span, or through an index.

use std::collections::VecDeque;

use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_catalog::table::key;
use pontoon_kv::{Key, KvBatch, Scan, ScanOptions, Span, Txn, Value};
use pontoon_plan::access::Keys;
use pontoon_types::terms::TermQuery;

use crate::search;

/// Maximum keys of one batched get.
const GET_BATCH: usize = 1_024;
/// Rows in the first batched get, before the row size is known.
const FIRST_GET_ROWS: usize = 128;
/// Target bytes of each later batched get.
const GET_BYTES: usize = 16 << 20;

/// A block of rows.
pub enum Block {
    /// From a scan.
    Batch(KvBatch),
    /// From reads by key.
    Values(Vec<Value>),
}

impl Block {
    /// Number of rows.
    pub fn len(&self) -> usize {
        match self {
            Self::Batch(batch) => batch.len(),
            Self::Values(values) => values.len(),
        }
    }

    /// Whether there is no row.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The value of a row.
    pub fn value(&self, row: usize) -> &[u8] {
        match self {
            Self::Batch(batch) => batch.row(row).1,
            Self::Values(values) => values.get(row).map_or(&[], |v| v.as_ref()),
        }
    }
}

/// A read in progress. Each span's scan sees the transaction's state as of the creation of that scan.
pub struct RowReader {
    txn: Txn,
    /// The table id in keys.
    storage: u32,
    /// The keys are index entries, whose values point to rows.
    through_index: bool,
    /// A search of inverted indexes that has yet to run. It fills `rows` with its candidates or, if it cannot
    /// restrict them, `spans` with the whole table.
    search: Option<TermQuery<Span>>,
    /// Keys of index entries that are still to be read.
    entries: VecDeque<Key>,
    /// Keys of rows that are still to be read; they come before `entries` and `spans`.
    rows: VecDeque<Key>,
    /// How many of `rows` the next read takes.
    rows_per_get: usize,
    spans: VecDeque<Span>,
    /// The scan of the current span.
    running: Option<Scan>,
    saw_newer_version: bool,
    options: ScanOptions,
}

impl RowReader {
    /// A read of these keys.
    pub fn new(
        txn: Txn,
        storage: u32,
        keys: Keys,
        through_index: bool,
        options: ScanOptions,
    ) -> Self {
        let (mut points, mut spans, search) = match keys {
            Keys::Points(points) => (VecDeque::from(points), VecDeque::new(), None),
            Keys::Spans(spans) => (VecDeque::new(), VecDeque::from(spans), None),
            Keys::Search(query) => (VecDeque::new(), VecDeque::new(), Some(query)),
        };
        if options.reverse {
            points.make_contiguous().reverse();
            spans.make_contiguous().reverse();
        }
        let (entries, rows) = match through_index {
            true => (points, VecDeque::new()),
            false => (VecDeque::new(), points),
        };
        Self {
            txn,
            storage,
            through_index,
            search,
            entries,
            rows,
            rows_per_get: FIRST_GET_ROWS,
            spans,
            running: None,
            saw_newer_version: false,
            options,
        }
    }

    /// Whether any key scanned so far has a version newer than the read timestamp.
    pub fn saw_newer_version(&self) -> bool {
        self.saw_newer_version
    }

    /// The next rows, `None` at the end. A block may be empty.
    pub async fn next(&mut self) -> Result<Option<Block>, SqlError> {
        if let Some(query) = self.search.take() {
            match Box::pin(search::candidates(&self.txn, self.storage, &query)).await? {
                Some(rows) => self.rows = rows.into(),
                None => self
                    .spans
                    .push_back(key::index_span(self.storage, key::PRIMARY)),
            }
        }
        loop {
            if !self.rows.is_empty() {
                return self.next_by_keys().await.map(Some);
            }
            if !self.entries.is_empty() {
                let count = self.entries.len().min(GET_BATCH);
                let keys: Vec<Key> = self.entries.drain(..count).collect();
                let entries = self.get(&keys).await?;
                return self
                    .rows_of(entries.iter().map(|v| v.as_ref()))
                    .await
                    .map(Some);
            }
            if let Some(scan) = &mut self.running {
                let batch = scan.next_batch().await?;
                self.saw_newer_version |= scan.saw_newer_version();
                if let Some(batch) = batch {
                    if !self.through_index {
                        return Ok(Some(Block::Batch(batch)));
                    }
                    return self.rows_of(batch.iter().map(|(_, v)| v)).await.map(Some);
                }
                self.running = None;
            }
            let Some(span) = self.spans.pop_front() else {
                return Ok(None);
            };
            pontoon_base::interrupt::check()?;
            let mut options = self.options.clone();
            if self.through_index {
                options.batch_rows = options.batch_rows.min(GET_BATCH);
            }
            self.running = Some(self.txn.scan(span, options));
        }
    }

    async fn get(&self, keys: &[Key]) -> Result<Vec<Value>, SqlError> {
        if let [key] = keys {
            return Ok(self.txn.get(key).await?.into_iter().collect());
        }
        Ok(self
            .txn
            .multi_get(keys)
            .await?
            .into_iter()
            .flatten()
            .collect())
    }

    /// Queues the rows that index entries point to, and reads the first batch.
    async fn rows_of<'a>(
        &mut self,
        entries: impl Iterator<Item = &'a [u8]>,
    ) -> Result<Block, SqlError> {
        let storage = self.storage;
        self.rows
            .extend(entries.map(|entry| key::row_key_of_entry(storage, entry)));
        self.next_by_keys().await
    }

    async fn next_by_keys(&mut self) -> Result<Block, SqlError> {
        let count = self.rows.len().min(self.rows_per_get);
        let keys: Vec<Key> = self.rows.drain(..count).collect();
        let values = self.get(&keys).await?;
        let bytes: usize = values.iter().map(|value| value.len()).sum();
        memory_limit::track_allocation(bytes)?;
        self.rows_per_get = (GET_BYTES * count / bytes.max(1)).clamp(1, GET_BATCH);
        Ok(Block::Values(values))
    }
}
