//! Reads a table's rows in order, block by block: by key, by span, or through an index.

use std::collections::VecDeque;

use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_catalog::table::key;
use pontoon_kv::{Key, KvBatch, Scan, ScanOptions, Span, Txn, Value};
use pontoon_plan::access::Keys;
use pontoon_plan::node::TableScan;
use pontoon_types::terms::TermQuery;

use crate::context::ExecContext;
use crate::search;

/// Maximum keys of one batched get.
const GET_BATCH: usize = 1_024;
/// Rows in the first batched get, before the row size is known.
const FIRST_GET_ROWS: usize = 128;
/// Target bytes of each later batched get.
const GET_BYTES: usize = 16 << 20;
/// Spans whose first pages are requested together.
const OPENED_SPANS_MAX: usize = 128;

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

    /// The key of an index entry.
    pub(crate) fn key(&self, row: usize) -> &[u8] {
        match self {
            Self::Batch(batch) => batch.row(row).0,
            Self::Values(_) => &[],
        }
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
    /// The scans of the next spans.
    running: VecDeque<Scan>,
    /// It returns index entries as its rows, with their keys.
    returns_entries: bool,
    /// The first block, if it was read ahead.
    ready: Option<Block>,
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
        let txn = match through_index && search.is_none() {
            true => txn.through_index(storage, key::PRIMARY),
            false => txn,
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
            running: VecDeque::new(),
            returns_entries: false,
            ready: None,
            saw_newer_version: false,
            options,
        }
    }

    /// A read of the keys of a scan, in its direction.
    pub(crate) fn of_scan(
        cx: &ExecContext,
        scan: &TableScan,
        keys: Keys,
        limit: Option<u64>,
        batch_rows: usize,
    ) -> Self {
        let (returns_entries, options) = (
            scan.entries.is_some(),
            ScanOptions {
                reverse: scan.reverse,
                limit,
                batch_rows,
            },
        );
        let through_index = scan.through_index() && !returns_entries;
        Self {
            returns_entries,
            ..Self::new(
                cx.txn_for(scan),
                scan.table.storage,
                keys,
                through_index,
                options,
            )
        }
    }

    /// Sets the target size of the following blocks.
    pub(crate) fn set_batch_rows(&mut self, rows: usize) {
        self.options.batch_rows = rows;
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
        if let Some(block) = self.ready.take() {
            return Ok(Some(block));
        }
        if self.rows.is_empty() && !self.entries.is_empty() {
            let keys = self.next_entry_keys();
            self.queue_rows(&get(&self.txn, &keys).await?);
        } else if self.rows.is_empty() {
            if !self.through_index {
                return Ok(self
                    .next_of_spans(self.options.batch_rows)
                    .await?
                    .map(Block::Batch));
            }
            self.queue_rows_of_spans().await?;
            if self.rows.is_empty() {
                return Ok(None);
            }
        }
        let keys = self.next_row_keys();
        let values = get(&self.txn, &keys).await?;
        self.block_of(&keys, values).map(Some)
    }

    fn open_spans(&mut self) {
        let spans = self.spans.drain(..self.spans.len().min(OPENED_SPANS_MAX));
        self.running
            .extend(spans.map(|span| self.txn.scan(span, self.options.clone())));
    }

    async fn next_of_spans(&mut self, rows: usize) -> Result<Option<KvBatch>, SqlError> {
        loop {
            if self.running.is_empty() && !self.spans.is_empty() {
                pontoon_base::interrupt::check()?;
                self.open_spans();
                if self.running.len() > 1 {
                    Scan::prefetch(self.running.iter_mut().collect()).await;
                }
            }
            let Some(scan) = self.running.front_mut() else {
                return Ok(None);
            };
            scan.set_batch_rows(rows);
            let batch = scan.next_batch().await?;
            self.saw_newer_version |= scan.saw_newer_version();
            if batch.is_some() {
                return Ok(batch);
            }
            self.running.pop_front();
        }
    }

    /// Reads the index entries for one block, and queues the rows that they point to.
    async fn queue_rows_of_spans(&mut self) -> Result<(), SqlError> {
        let (wanted, storage) = (self.options.batch_rows.min(GET_BATCH), self.storage);
        while self.rows.len() < wanted
            && let Some(batch) = self.next_of_spans(wanted - self.rows.len()).await?
        {
            self.rows.extend(
                batch
                    .iter()
                    .map(|(_, entry)| key::row_key_of_entry(storage, entry)),
            );
        }
        Ok(())
    }

    fn queue_rows(&mut self, entries: &[Option<Value>]) {
        self.rows.extend(
            entries
                .iter()
                .flatten()
                .map(|entry| key::row_key_of_entry(self.storage, entry)),
        );
    }

    fn next_entry_keys(&mut self) -> Vec<Key> {
        self.entries
            .drain(
                ..self
                    .entries
                    .len()
                    .min(self.options.batch_rows)
                    .min(GET_BATCH),
            )
            .collect()
    }

    fn next_row_keys(&mut self) -> Vec<Key> {
        self.rows
            .drain(
                ..self
                    .rows
                    .len()
                    .min(self.options.batch_rows)
                    .min(self.rows_per_get),
            )
            .collect()
    }

    fn block_of(&mut self, keys: &[Key], values: Vec<Option<Value>>) -> Result<Block, SqlError> {
        let bytes: usize = values.iter().flatten().map(|value| value.len()).sum();
        memory_limit::track_allocation(bytes)?;
        self.rows_per_get =
            (memory_limit::scaled(GET_BYTES) * keys.len() / bytes.max(1)).clamp(1, GET_BATCH);
        if !self.returns_entries {
            return Ok(Block::Values(values.into_iter().flatten().collect()));
        }
        let mut batch = KvBatch::default();
        keys.iter()
            .zip(values)
            .filter_map(|(key, value)| Some((key, value?)))
            .for_each(|(key, value)| batch.push(key, &value));
        Ok(Block::Batch(batch))
    }

    /// Reads the first block of several new readers of one scan, which share their requests to each range.
    pub(crate) async fn read_ahead(mut readers: Vec<&mut Self>) -> Result<(), SqlError> {
        let Some(txn) = readers.first().map(|reader| reader.txn.clone()) else {
            return Ok(());
        };
        let (mut scans, mut keys) = (Vec::new(), Vec::new());
        for reader in &mut readers {
            keys.push(reader.next_entry_keys());
            reader.open_spans();
            scans.extend(&mut reader.running);
        }
        Scan::prefetch(scans).await;
        let mut entries = txn.multi_get(&keys.concat()).await?.into_iter();
        for (reader, keys) in readers.iter_mut().zip(&mut keys) {
            if reader.through_index {
                reader.queue_rows(&Vec::from_iter(entries.by_ref().take(keys.len())));
                reader.queue_rows_of_spans().await?;
            }
            *keys = reader.next_row_keys();
        }
        let mut values = txn.multi_get(&keys.concat()).await?.into_iter();
        for (reader, keys) in readers
            .into_iter()
            .zip(keys)
            .filter(|(_, keys)| !keys.is_empty())
        {
            reader.ready =
                Some(reader.block_of(&keys, values.by_ref().take(keys.len()).collect())?);
        }
        Ok(())
    }
}

async fn get(txn: &Txn, keys: &[Key]) -> Result<Vec<Option<Value>>, SqlError> {
    Ok(match keys {
        [key] => vec![txn.get(key).await?],
        _ => txn.multi_get(keys).await?,
    })
}
