//! The column cache under writes: cached reads match the transaction's view.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arrow::array::AsArray;
use arrow::datatypes::{Int32Type, Int64Type};
use bytes::Bytes;
use parking_lot::Mutex;
use pontoon_catalog::table::key;
use pontoon_kv::shell::{Scratch, ScratchFile};
use pontoon_kv::storage::CheckedScratch;
use pontoon_kv::{DiskStats, Span};
use pontoon_plan::access::Keys;
use pontoon_plan::node::{Access, TableScan};
use pontoon_types::Datum;
use pontoon_types::testing::FixedContext;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::setup::*;
use crate::context::{ExecContext, NodeResources};
use crate::reader::RowReader;
use crate::vector::columns::{ColumnReader, Columns};
use crate::{ColumnCache, SpillFiles};

/// Primary keys are drawn from `0..KEYS`.
const KEYS: i32 = 120;

fn row_of(a: i32, c: i64) -> Vec<Datum> {
    let d = pontoon_types::io::input("1.5", NUMERIC, &FixedContext::UTC).expect("numeric");
    vec![Datum::Int4(a), Datum::text("b"), Datum::Int8(c), d]
}

struct Fixture {
    db: Database,
    scan: TableScan,
    rng: SmallRng,
    /// The last value written to column `c`; each write has a new one.
    last_c: i64,
    /// The value of column `b`.
    text: String,
}

impl Fixture {
    fn new(seed: u64) -> Self {
        Self::with_cache(seed, ColumnCache::with_chunks(1 << 20, 8, 1))
    }

    /// With too little memory for the columns of all chunks.
    fn with_files(seed: u64, files: &SpillFiles) -> Self {
        let mut fixture = Self::with_cache(
            seed,
            ColumnCache::with_chunks(48 << 10, 8, 1).with_files(files.with_limit(1 << 20)),
        );
        fixture.text = "b".repeat(1_000);
        fixture.scan.positions.push(1);
        fixture
    }

    fn with_cache(seed: u64, cache: ColumnCache) -> Self {
        let mut db = Database::new();
        db.node_resources = Arc::new(
            NodeResources::new(64 << 20, SpillFiles::in_memory(), cache).expect("runtime"),
        );
        let scan = TableScan::new(table(), vec![2, 0], Access::Full);
        Self {
            db,
            scan,
            rng: SmallRng::seed_from_u64(seed),
            last_c: 0,
            text: "b".into(),
        }
    }

    /// Puts or deletes a few random rows.
    fn write(&mut self, cx: &ExecContext) {
        for _ in 0..self.rng.random_range(1..6) {
            let a = self.rng.random_range(0..KEYS);
            self.last_c += 1;
            let mut row = row_of(a, self.last_c);
            row[1] = Datum::text(self.text.as_str());
            let key = key::row_key(&self.scan.table, &row).expect("key");
            if self.rng.random_bool(0.3) {
                cx.txn.delete(key).expect("delete");
            } else {
                let layout = cx.layout(&self.scan.table).expect("layout");
                let value = layout.encode(&row).expect("row");
                cx.txn.put(key, value.into()).expect("put");
            }
        }
    }

    fn random_span(&mut self) -> Span {
        let whole = key::index_span(self.scan.table.storage, key::PRIMARY);
        let mut bound = |end: pontoon_kv::Key| {
            if self.rng.random_bool(0.5) {
                return end;
            }
            let row = row_of(self.rng.random_range(0..KEYS), 0);
            key::row_key(&self.scan.table, &row).expect("key")
        };
        Span {
            start: bound(whole.start),
            end: bound(whole.end),
        }
    }

    /// `a` and `c` of the rows with these keys, through the cache.
    async fn read(&self, cx: &ExecContext, keys: Keys) -> Vec<(i32, i64)> {
        let layout = cx.layout(&self.scan.table).expect("layout");
        let mut reader = ColumnReader::new(cx, &self.scan, layout, keys, None);
        let mut found = Vec::new();
        while let Some(Columns { arrays, rows }) = reader.next(|_| false).await.expect("columns") {
            let (c, a) = (
                arrays[0].as_primitive::<Int64Type>(),
                arrays[1].as_primitive::<Int32Type>(),
            );
            assert_eq!((a.len(), c.len()), (rows, rows));
            found.extend((0..rows).map(|i| (a.value(i), c.value(i))));
        }
        found
    }

    async fn read_all(&self, cx: &ExecContext) -> Vec<(i32, i64)> {
        let span = key::index_span(self.scan.table.storage, key::PRIMARY);
        self.read(cx, Keys::Spans(vec![span])).await
    }

    /// Compares a cached and an uncached read of a span.
    async fn check(&mut self, cx: &ExecContext) {
        let span = self.random_span();
        let layout = cx.layout(&self.scan.table).expect("layout");
        let spans = || Keys::Spans(vec![span.clone()]);
        let found = self.read(cx, spans()).await;
        let storage = self.scan.table.storage;
        let options = pontoon_kv::ScanOptions::default();
        let mut reader = RowReader::new(cx.txn.clone(), storage, spans(), false, options);
        let mut expected = Vec::new();
        while let Some(block) = reader.next().await.expect("block") {
            for i in 0..block.len() {
                let row = layout.datums(block.value(i)).expect("row");
                expected.push((
                    i32::try_from(row[0].as_i64().expect("a")).expect("a"),
                    row[2].as_i64().expect("c"),
                ));
            }
        }
        assert_eq!(found, expected, "{span:?}");
    }
}

#[tokio::test]
async fn reads_match_the_transactions_view() {
    for seed in 0..12 {
        let has_files = seed % 2 == 1;
        let mut fixture = if has_files {
            Fixture::with_files(seed, &SpillFiles::in_memory())
        } else {
            Fixture::new(seed)
        };
        let (mut disk_bytes, mut steps_with_columns) = (0, 0);
        // Transactions that stay open for a while: some read at an old timestamp, some have
        // writes of their own.
        let mut open: Vec<ExecContext> = Vec::new();
        for _ in 0..400 {
            let cache = fixture.db.node_resources.column_cache();
            cache.sweep();
            assert!(cache.memory() <= cache.budget());
            disk_bytes += cache.disk_bytes();
            steps_with_columns += usize::from(cache.memory() > 0);
            match fixture.rng.random_range(0..10) {
                0..3 => {
                    let cx = fixture.db.context(Vec::new()).await;
                    fixture.write(&cx);
                    cx.txn.commit().await.expect("commit");
                }
                3 if open.len() < 4 => open.push(fixture.db.context(Vec::new()).await),
                4 if !open.is_empty() => {
                    let n = fixture.rng.random_range(0..open.len());
                    fixture.write(&open[n].clone());
                }
                5 if !open.is_empty() => {
                    let n = fixture.rng.random_range(0..open.len());
                    let _ = open.swap_remove(n).txn.commit().await;
                }
                6..8 if !open.is_empty() => {
                    let n = fixture.rng.random_range(0..open.len());
                    fixture.check(&open[n].clone()).await;
                }
                _ => {
                    let cx = fixture.db.context(Vec::new()).await;
                    fixture.check(&cx).await;
                }
            }
        }
        // At times the cache is empty: a reader of an old snapshot drops stale chunks and keeps no new ones.
        assert!(steps_with_columns > 200, "{steps_with_columns} of 400");
        assert_eq!(disk_bytes > 0, has_files);
    }
}

/// Temporary files that a test can damage. Clones share them.
#[derive(Clone, Default)]
struct DamagedFiles {
    contents: Arc<Mutex<Vec<Vec<u8>>>>,
    reads: Arc<AtomicUsize>,
}

/// One of the files, by its number.
struct DamagedFile(DamagedFiles, usize);

impl Scratch for DamagedFiles {
    fn create(&self) -> io::Result<Box<dyn ScratchFile>> {
        let mut contents = self.contents.lock();
        contents.push(Vec::new());
        Ok(Box::new(DamagedFile(self.clone(), contents.len() - 1)))
    }
}

impl ScratchFile for DamagedFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.contents.lock()[self.1].extend(bytes);
        Ok(())
    }

    fn read(&self, at: u64, length: usize) -> io::Result<Bytes> {
        self.0.reads.fetch_add(1, Ordering::Relaxed);
        let (contents, at) = (self.0.contents.lock(), usize::try_from(at).expect("at"));
        let found = contents[self.1].get(at..at + length);
        let found = found.ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(Bytes::copy_from_slice(found))
    }
}

#[tokio::test]
async fn a_damaged_file_gives_way_to_the_rows() {
    let disk = DamagedFiles::default();
    let scratch = Arc::new(CheckedScratch(Arc::new(disk.clone())));
    let files = SpillFiles::new(scratch, Arc::new(DiskStats::default), u64::MAX);
    let mut fixture = Fixture::with_files(1, &files);
    let mut rounds_with_reads = 0;
    for round in 0..60 {
        let older = disk.contents.lock().clone();
        let cx = fixture.db.context(Vec::new()).await;
        (0..if round == 0 { 60 } else { 3 }).for_each(|_| fixture.write(&cx));
        cx.txn.commit().await.expect("commit");
        let cx = fixture.db.context(Vec::new()).await;
        fixture.read_all(&cx).await;
        let expected = fixture.read_all(&cx).await;
        let mut contents = disk.contents.lock().clone();
        let swapped = contents.clone();
        for (number, file) in contents.iter_mut().enumerate() {
            let at = fixture.rng.random_range(0..file.len().max(1));
            match round % 6 {
                0 => file
                    .iter_mut()
                    .skip(at % 97)
                    .step_by(97)
                    .for_each(|byte| *byte ^= 1),
                1 => file
                    .iter_mut()
                    .skip(at)
                    .take(512)
                    .for_each(|byte| *byte = 0),
                2 => file.truncate(at),
                3 => file.clear(),
                4 => file.clone_from(&swapped[(number + 1) % swapped.len()]),
                _ => *file = older.get(number).cloned().unwrap_or_default(),
            }
        }
        *disk.contents.lock() = contents;
        let reads = disk.reads.load(Ordering::Relaxed);
        assert_eq!(fixture.read_all(&cx).await, expected, "round {round}");
        rounds_with_reads += usize::from(disk.reads.load(Ordering::Relaxed) > reads);
        fixture.check(&cx).await;
    }
    assert!(rounds_with_reads > 50, "{rounds_with_reads}");
}

/// A read through the cache is validated as any other is.
#[tokio::test]
async fn a_cached_read_is_validated_at_commit() {
    let mut fixture = Fixture::new(1);
    let cx = fixture.db.context(Vec::new()).await;
    for _ in 0..30 {
        fixture.write(&cx);
    }
    cx.txn.commit().await.expect("commit");
    let fill = fixture.db.context(Vec::new()).await;
    fixture.read_all(&fill).await;
    assert!(fixture.db.node_resources.column_cache().memory() > 0);

    let reader = fixture.db.context(Vec::new()).await;
    fixture.read_all(&reader).await;
    let writer = fixture.db.context(Vec::new()).await;
    fixture.write(&writer);
    writer.txn.commit().await.expect("commit");
    // The reader writes an unrelated key after reading the rows that the other transaction changed.
    let elsewhere = pontoon_kv::Key::from(key::prefix(16_999, key::PRIMARY));
    reader.txn.put(elsewhere, "x".into()).expect("put");
    let refused = reader.txn.commit().await;
    assert!(
        matches!(refused, Err(pontoon_kv::Error::Conflict { .. })),
        "{refused:?}"
    );
}
