//! Tests of the engines (snapshots, key limits, flushes, crash recovery, agreement with each other) and of
//! [`Lookup`].

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the tests prepare directories as a killed process leaves them"
)]

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::error::Error;
use crate::keys::ENGINE_KEY_BYTES_MAX;

fn rows(cursor: &mut dyn Cursor) -> Vec<(Bytes, Bytes)> {
    let mut rows = Vec::new();
    while let Some(row) = cursor.next().unwrap() {
        rows.push(row);
    }
    rows
}

fn put(engine: &dyn Engine, key: &[u8], value: &[u8]) {
    let mut batch = WriteBatch::default();
    batch.put(Space::Newest, key.to_vec(), value.to_vec());
    engine.write(batch).unwrap();
}

#[test]
fn a_snapshot_does_not_see_later_batches() {
    let directory = tempfile::tempdir().unwrap();
    let fjall = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
    for engine in [&fjall as &dyn Engine, &MemoryEngine::new()] {
        put(engine, b"a", b"1");
        let snapshot = engine.snapshot();
        put(engine, b"a", b"2");
        put(engine, b"b", b"3");
        assert_eq!(snapshot.get(Space::Newest, b"a").unwrap().unwrap(), "1");
        assert_eq!(
            rows(&mut *snapshot.scan(Space::Newest, b"", b"z", false)).len(),
            1
        );
        assert_eq!(engine.get(Space::Newest, b"a").unwrap().unwrap(), "2");
        assert!(rows(&mut *snapshot.scan(Space::Newest, b"z", b"a", true)).is_empty());
    }
}

#[test]
fn flushed_writes_are_freed_unless_a_snapshot_reads_them() {
    let directory = tempfile::tempdir().unwrap();
    let engine = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
    let value = Bytes::from(vec![7; 1 << 20]);
    let mut batch = WriteBatch::default();
    batch.put(Space::Newest, &b"a"[..], value.clone());
    engine.write(batch).unwrap();
    let snapshot = engine.snapshot();
    engine.flush().unwrap();
    engine.release_stale().unwrap();
    assert!(snapshot.get(Space::Newest, b"a").unwrap().unwrap() == value);
    drop(snapshot);
    assert!(engine.flushed_memtable_bytes() >= 1 << 20);
    engine.release_stale().unwrap();
    assert!(engine.flushed_memtable_bytes() < 1 << 20);
    assert!(engine.get(Space::Newest, b"a").unwrap().unwrap() == value);
}

#[test]
fn overlong_keys_are_refused_in_writes_and_valid_as_scan_bounds() {
    let directory = tempfile::tempdir().unwrap();
    let fjall = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
    let longest = vec![b'm'; ENGINE_KEY_BYTES_MAX];
    let longer = [&longest[..], b"m"].concat();
    let still_longer = [&longest[..], b"n"].concat();
    for engine in [&fjall as &dyn Engine, &MemoryEngine::new()] {
        for (key, value) in [(&b"a"[..], b"1"), (&longest[..], b"2"), (&b"z"[..], b"3")] {
            put(engine, key, value);
        }
        let mut batch = WriteBatch::default();
        batch.put(Space::Newest, b"b".to_vec(), b"4".to_vec());
        batch.put(Space::Newest, longer.clone(), b"5".to_vec());
        let refused = engine.write(batch);
        assert!(matches!(refused, Err(Error::KeyTooLong { .. })));
        // In memory, then in tables.
        for _ in 0..2 {
            let snapshot = engine.snapshot();
            for missing in [&b"b"[..], &longer[..]] {
                assert_eq!(engine.get(Space::Newest, missing).unwrap(), None);
                assert_eq!(snapshot.get(Space::Newest, missing).unwrap(), None);
            }
            let found = |start: &[u8], end: &[u8], reverse| {
                let mut rows = rows(&mut *snapshot.scan(Space::Newest, start, end, reverse));
                if reverse {
                    rows.reverse();
                }
                let values = rows.iter().flat_map(|(_, value)| value.to_vec());
                String::from_utf8(values.collect()).unwrap()
            };
            for reverse in [false, true] {
                assert_eq!(found(b"", &longer, reverse), "12");
                assert_eq!(found(&longest, &longer, reverse), "2");
                assert_eq!(found(&longer, b"zz", reverse), "3");
                assert_eq!(found(&longer, &still_longer, reverse), "");
                assert_eq!(found(&still_longer, &longer, reverse), "");
                assert_eq!(found(&longer, b"a", reverse), "");
            }
            engine.flush().unwrap();
        }
    }
}

#[test]
fn a_crash_loses_only_unpersisted_writes() {
    let engine = MemoryEngine::with_crashes();
    put(&engine, b"a", b"1");
    engine.persist().unwrap();
    put(&engine, b"b", b"2");
    engine.crash();
    assert!(engine.get(Space::Newest, b"a").unwrap().is_some());
    assert!(engine.get(Space::Newest, b"b").unwrap().is_none());
}

#[test]
fn fjall_keeps_what_was_persisted() {
    let directory = tempfile::tempdir().unwrap();
    {
        let engine = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
        put(&engine, b"a", b"1");
        engine.persist().unwrap();
    }
    let engine = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
    assert_eq!(engine.get(Space::Newest, b"a").unwrap().unwrap(), "1");
}

/// Writes a large row between two small ones, zeroes 4 KiB of it in the journal to simulate a lost
/// block, and reopens the engine. With `synced`, all three writes are synced first.
fn open_with_a_hole(directory: &Path, synced: bool) -> Result<FjallEngine, Error> {
    let engine = FjallEngine::open(directory, FjallConfig::default())?;
    put(&engine, b"before", b"1");
    engine.persist()?;
    let mut noise = 1_u64;
    let mut random_byte = || {
        noise = noise
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        noise.to_be_bytes()[0]
    };
    let wide: Vec<u8> = std::iter::repeat_with(&mut random_byte)
        .take(64 << 10)
        .collect();
    put(&engine, b"a", &wide);
    put(&engine, b"after", b"2");
    if synced {
        engine.persist()?;
    }
    drop(engine);
    let entries = std::fs::read_dir(directory).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let path = paths.filter(|path| path.extension().is_some_and(|e| e == "jnl"));
    let path = path.max().unwrap();
    let mut journal = std::fs::read(&path).unwrap();
    let middle = &wide[32 << 10..][..16];
    let at = journal.windows(16).position(|bytes| bytes == middle);
    journal[at.unwrap()..][..4 << 10].fill(0);
    std::fs::write(&path, journal).unwrap();
    FjallEngine::open(directory, FjallConfig::default())
}

#[test]
fn the_journal_is_truncated_at_a_hole_in_its_unsynced_tail() {
    let directory = tempfile::tempdir().unwrap();
    for _ in 0..2 {
        let engine = open_with_a_hole(directory.path(), false).unwrap();
        assert_eq!(engine.get(Space::Newest, b"before").unwrap().unwrap(), "1");
        assert_eq!(engine.get(Space::Newest, b"a").unwrap(), None);
        assert_eq!(engine.get(Space::Newest, b"after").unwrap(), None);
    }
}

#[test]
fn a_hole_in_the_synced_journal_fails_the_open() {
    let directory = tempfile::tempdir().unwrap();
    let opened = open_with_a_hole(directory.path(), true);
    assert!(matches!(opened.err(), Some(Error::Damaged { .. })));
}

#[test]
fn a_flushed_engine_leaves_no_journal_to_read() {
    let directory = tempfile::tempdir().unwrap();
    let journals = || {
        let entries = std::fs::read_dir(directory.path()).unwrap();
        let entries = entries.map(|entry| entry.unwrap());
        let journals = entries.filter(|e| e.path().extension().is_some_and(|e| e == "jnl"));
        journals
            .map(|entry| entry.metadata().unwrap().len())
            .collect::<Vec<_>>()
    };
    let write = |engine: &FjallEngine, value: &[u8]| {
        for n in 0..2_000_u16 {
            put(engine, &n.to_be_bytes(), value);
        }
    };
    let holds = |engine: &FjallEngine, value: &[u8]| {
        let snapshot = engine.snapshot();
        let all = rows(&mut *snapshot.scan(Space::Newest, b"", b"\xff", false));
        all.len() == 2_000 && all.iter().all(|(_, held)| *held == *value)
    };
    // Writes after a journal reset must be newer than the data in tables.
    for round in [b"1", b"2", b"3"] {
        let engine = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
        write(&engine, round);
        assert!(holds(&engine, round));
        engine.flush().unwrap();
        drop(engine);
        assert_eq!(journals(), [0]);
        let engine = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
        assert!(holds(&engine, round));
    }
    // A write after the flush exists only in the journal.
    let engine = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
    write(&engine, b"4");
    engine.flush().unwrap();
    put(&engine, b"a", b"5");
    engine.persist().unwrap();
    drop(engine);
    assert!(journals().iter().sum::<u64>() > 0);
    let engine = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
    assert_eq!(engine.get(Space::Newest, b"a").unwrap().unwrap(), "5");
}

pub(super) fn copy_directory(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        match entry.file_type().unwrap().is_dir() {
            true => copy_directory(&entry.path(), &target),
            false => drop(std::fs::copy(entry.path(), target).unwrap()),
        }
    }
}

/// After a kill fjall recovers one memtable per old journal. With four or more it blocks writes
/// until they are flushed.
#[test]
fn memtables_from_before_a_kill_are_flushed() {
    const JOURNALS: u8 = 6;
    let open = |path: &Path| FjallEngine::open(path, FjallConfig::default()).unwrap();
    let (killed, run) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    drop(open(killed.path()));
    // It knows nothing of the journals that are put beside it.
    std::fs::remove_file(killed.path().join("witness")).unwrap();
    for n in 0..JOURNALS {
        // A process that has just begun a journal, and is killed before it has flushed anything.
        let run = run.path().join(n.to_string());
        copy_directory(killed.path(), &run);
        let journal = format!("{}.jnl", 1 + n);
        std::fs::File::create_new(run.join(&journal)).unwrap();
        let engine = open(&run);
        put(&engine, &[n], b"1");
        engine.persist().unwrap();
        drop(engine);
        std::fs::copy(run.join(&journal), killed.path().join(&journal)).unwrap();
    }
    let (sender, written) = std::sync::mpsc::channel();
    let path = killed.path().to_owned();
    std::thread::spawn(move || {
        let engine = open(&path);
        put(&engine, &[JOURNALS], b"1");
        let snapshot = engine.snapshot();
        sender.send(rows(&mut *snapshot.scan(Space::Newest, b"", b"\xff", false)).len())
    });
    let written = written.recv_timeout(Duration::from_secs(60));
    assert_eq!(
        written,
        Ok(usize::from(JOURNALS) + 1),
        "writes wait for ever"
    );
}

#[test]
fn may_stall_is_set_while_memtables_await_a_flush() {
    let directory = tempfile::tempdir().unwrap();
    let config = FjallConfig {
        memtable_bytes: 1 << 20,
        ..FjallConfig::default()
    };
    let engine = FjallEngine::open(directory.path(), config).unwrap();
    assert!(!engine.may_stall());
    let cache = RowCache::over(Arc::new(engine));
    let value = vec![7; 64 << 10];
    let mut written = 0_u32;
    while !cache.may_stall() {
        assert!(
            written < 4_000,
            "hundreds of memtables are written out unnoticed"
        );
        put(&cache, &written.to_be_bytes(), &value);
        written += 1;
    }
    cache.flush().unwrap();
    assert!(!cache.may_stall());
}

proptest! {
    #[test]
    fn a_multi_key_lookup_finds_sorted_and_unsorted_keys(
        rows in prop::collection::btree_map(0u8..40, any::<u8>(), 0..30),
        mut keys in prop::collection::vec(0u8..40, 1..20),
        sorted: bool,
        more in 0usize..3,
    ) {
        let engine = MemoryEngine::new();
        for (key, value) in &rows {
            put(&engine, &[*key], &[*value]);
        }
        if sorted {
            keys.sort_unstable();
        }
        let last = keys.last().map(|last| vec![*last]).unwrap();
        let mut lookup = Lookup::new(&engine, Space::Newest, keys.len() + more, &last);
        for key in keys {
            let found = lookup.get(&[key]).unwrap().map(|value| value[0]);
            prop_assert_eq!(found, rows.get(&key).copied());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]
    #[test]
    fn engines_agree(
        changes in prop::collection::vec((0u8..12, any::<Option<u8>>()), 0..60),
        from in 0u8..12,
        to in 0u8..12,
        reverse: bool,
        stop in 1usize..6,
    ) {
        let directory = tempfile::tempdir().unwrap();
        let fjall = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
        let memory = MemoryEngine::new();
        let cached = RowCache::over(Arc::new(MemoryEngine::new()));
        for chunk in changes.chunks(5) {
            let mut batch = WriteBatch::default();
            for (key, value) in chunk {
                match value {
                    Some(value) => batch.put(Space::Newest, vec![*key], vec![*value]),
                    None => batch.remove(Space::Newest, vec![*key]),
                }
            }
            fjall.write(batch.clone()).unwrap();
            cached.write(batch.clone()).unwrap();
            memory.write(batch).unwrap();
            for key in 0..12 {
                let found = memory.get(Space::Newest, &[key]).unwrap();
                prop_assert_eq!(&cached.get(Space::Newest, &[key]).unwrap(), &found);
                prop_assert_eq!(&fjall.get(Space::Newest, &[key]).unwrap(), &found);
            }
        }
        let mut in_memory = memory.snapshot().scan(Space::Newest, &[from], &[to], reverse);
        let mut on_disk = fjall.snapshot().scan(Space::Newest, &[from], &[to], reverse);
        loop {
            let (mut a, mut b) = (Vec::new(), Vec::new());
            let more = in_memory.for_each(&mut |k, v| { a.push((k.to_vec(), v.to_vec())); a.len() < stop });
            on_disk.for_each(&mut |k, v| { b.push((k.to_vec(), v.to_vec())); b.len() < stop }).unwrap();
            prop_assert_eq!(a, b);
            if !more.unwrap() { break; }
        }
    }
}

/// Rows that are enough for a table file of their own.
fn ingested_rows(value: u8) -> Vec<(Bytes, Bytes)> {
    let row = |key| {
        (
            vec![b'k', key].into(),
            vec![value; INGESTED_BYTES_MIN].into(),
        )
    };
    (0..3).map(row).collect()
}

#[test]
fn a_kill_after_an_ingestion_keeps_its_rows_and_all_earlier_batches_whole() {
    let open = |path: &Path| FjallEngine::open(path, FjallConfig::default()).unwrap();
    let (running, killed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (engine, mut batch) = (open(running.path()), WriteBatch::default());
    batch.put(Space::Newest, "a", "row");
    batch.remove(Space::Newest, "k\0");
    batch.put(Space::Meta, "position", "1");
    engine.write(batch).unwrap();
    engine.ingest(Space::Newest, &ingested_rows(1)).unwrap();
    assert!(engine.file_bytes(Space::Newest) > 3 * INGESTED_BYTES_MIN as u64);
    // A compaction would change the files during the copy. It cannot end while the tables are locked.
    engine.with_fixed_tables(|| copy_directory(running.path(), killed.path()));
    let engine = open(killed.path());
    assert_eq!(engine.get(Space::Meta, b"position").unwrap().unwrap(), "1");
    assert_eq!(engine.get(Space::Newest, b"a").unwrap().unwrap(), "row");
    assert!(engine.get(Space::Newest, b"k\0").unwrap().is_some());
    put(&engine, b"k\x02", b"later");
    let mut expected = ingested_rows(1);
    expected[2].1 = "later".into();
    assert_eq!(
        rows(&mut *engine.snapshot().scan(Space::Newest, b"k", b"l", false)),
        expected
    );
}

#[test]
fn scans_and_lookups_of_a_snapshot_agree_during_ingestions() {
    let directory = tempfile::tempdir().unwrap();
    let engine = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
    let engine = RowCache::over(Arc::new(engine));
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for value in 0..40 {
                engine.ingest(Space::Newest, &ingested_rows(value)).unwrap();
                assert_eq!(
                    engine.get(Space::Newest, b"k\0").unwrap().unwrap()[0],
                    value
                );
            }
        });
        while !writer.is_finished() {
            let snapshot = engine.snapshot();
            let first = snapshot
                .scan(Space::Newest, b"k", b"l", false)
                .next()
                .unwrap();
            assert!(first.map(|(_, value)| value) == snapshot.get(Space::Newest, b"k\0").unwrap());
        }
    });
}
