//! Tests of the tables and the journal of [`FjallEngine`].

use super::*;

#[test]
fn ingested_tables_are_not_rewritten_for_small_writes_between_them() {
    let directory = tempfile::tempdir().unwrap();
    let engine = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
    let rows = engine.spaces.rows();
    let row_tables = || {
        let version = rows.tree.current_version();
        let tables = version.iter_tables();
        let of_rows = tables.filter(|own| own.metadata.key_range.min().starts_with(b"r"));
        Vec::from_iter(of_rows.map(lsm_tree::Table::id))
    };
    let mut ingested = Vec::new();
    for round in 0..8 {
        let mut batch = WriteBatch::default();
        batch.put(Space::Newest, "job", vec![round]);
        engine.write(batch).unwrap();
        // An ingestion does not wait long for its flush.
        engine.flush_memtables().unwrap();
        let row = (
            vec![b'r', round].into(),
            vec![round; INGESTED_BYTES_MIN].into(),
        );
        engine.ingest(Space::Newest, &[row]).unwrap();
        assert_eq!(rows.l0_table_count(), 0, "round {round}");
        ingested.extend(row_tables().into_iter().max());
        assert_eq!(
            engine.get(Space::Newest, b"job").unwrap().unwrap(),
            [round][..]
        );
    }
    let mut kept = row_tables();
    kept.sort_unstable();
    assert_eq!((kept.len(), kept), (8, ingested));
}

#[test]
fn a_compaction_writes_its_filters_in_partitions() {
    const ROUNDS: u32 = 4;
    const KEYS: u32 = 40_000;
    let directory = tempfile::tempdir().unwrap();
    let engine = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
    let spaces = [Space::Newest, Space::History, Space::Meta];
    // The tables of all rounds overlap. The first moves down; the next four are compacted with it.
    for round in 0..=ROUNDS {
        let mut batch = WriteBatch::default();
        for key in (round..KEYS).step_by(ROUNDS as usize + 1) {
            for space in spaces {
                batch.put(space, key.to_be_bytes().to_vec(), vec![1]);
            }
        }
        engine.write(batch).unwrap();
        engine.flush().unwrap();
    }
    for space in spaces {
        let keyspace = engine.spaces.of(space);
        let is_compacted = || keyspace.table_count() < ROUNDS as usize;
        assert!(wait_for(Duration::from_secs(60), is_compacted));
        // Only unpartitioned filters are pinned.
        let version = keyspace.tree.current_version();
        let compacted = version
            .iter_tables()
            .max_by_key(|table| table.filter_size());
        let compacted = compacted.unwrap();
        assert!(compacted.filter_size() > 8 << 10, "{space:?}");
        assert_eq!(compacted.pinned_filter_size(), 0, "{space:?}");
        for key in 0..KEYS + 100 {
            let found = engine.get(space, &key.to_be_bytes()).unwrap();
            assert_eq!(found.is_some(), key < KEYS, "{space:?} {key}");
        }
    }
}

#[test]
fn compacted_tables_are_deleted_without_a_write_once_no_snapshot_reads_them() {
    let directory = tempfile::tempdir().unwrap();
    let engine = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
    let rows = engine.spaces.rows();
    let files = || rows.path().join("tables").read_dir().unwrap().count();
    for value in [1, 2] {
        let mut batch = WriteBatch::default();
        batch.put(Space::Newest, vec![7], vec![value]);
        engine.write(batch).unwrap();
        engine.flush().unwrap();
    }
    let before = engine.snapshot();
    rows.major_compact().unwrap();
    let (after, next_write) = (engine.snapshot(), engine.database.seqno());
    engine.release_stale().unwrap();
    assert_eq!(files(), 3);
    assert_eq!(before.get(Space::Newest, &[7]).unwrap().unwrap(), vec![2]);
    drop(before);
    engine.release_stale().unwrap();
    assert!(wait_for(Duration::from_secs(30), || files() == 1));
    assert_eq!(after.get(Space::Newest, &[7]).unwrap().unwrap(), vec![2]);
    assert_eq!(engine.database.seqno(), next_write);
}

#[test]
fn ascending_intents_are_not_rewritten_beside_metadata_writes() {
    const ROUNDS: u8 = 12;
    let directory = tempfile::tempdir().unwrap();
    let engine = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
    for round in 0..ROUNDS {
        let mut batch = WriteBatch::default();
        for row in 0..100 {
            batch.put(Space::Intents, keys::meta::intent(&[round, row]), vec![1]);
        }
        batch.put(Space::Meta, keys::meta::applied(1), vec![round]);
        engine.write(batch).unwrap();
        engine.flush().unwrap();
    }
    let (intents, meta) = (
        engine.spaces.of(Space::Intents),
        engine.spaces.of(Space::Meta),
    );
    let is_settled = || intents.l0_table_count() == 0 && meta.table_count() < ROUNDS.into();
    assert!(wait_for(Duration::from_secs(60), is_settled));
    assert_eq!(intents.table_count(), usize::from(ROUNDS));
}

#[test]
fn a_keyspace_that_was_compacted_to_nothing_does_not_keep_the_journals() {
    let directory = tempfile::tempdir().unwrap();
    let mut engine = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
    engine.journals_max = 1;
    let mut batch = WriteBatch::default();
    batch.remove(Space::History, vec![1]);
    batch.remove(Space::Intents, vec![1]);
    // Values this short are not compressed in the journal.
    for row in 0..=JOURNAL_FILE_BYTES / 4_000 {
        batch.put(Space::Newest, row.to_be_bytes().to_vec(), vec![1; 4_000]);
    }
    engine.write(batch).unwrap();
    let time_limit = Duration::from_secs(60);
    assert!(wait_for(time_limit, || engine.file_bytes(Space::Newest) > 0));
    let history = engine.spaces.of(Space::History);
    history.rotate_memtable_and_wait().unwrap();
    history.major_compact().unwrap();
    engine.flush().unwrap();
    assert_eq!(
        (history.table_count(), engine.database.journal_count()),
        (0, 2)
    );
    engine.release_journals().unwrap();
    assert!(wait_for(time_limit, || engine.database.journal_count() == 1));
}

#[test]
fn an_optional_flush_is_skipped_on_a_disk_that_has_just_filled() {
    let directory = tempfile::tempdir().unwrap();
    let mut engine = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
    let mut batch = WriteBatch::default();
    batch.put(Space::Newest, vec![1], vec![1; 5 << 20]);
    engine.write(batch).unwrap();
    for free in [0, u64::MAX] {
        engine.flushes = FlushSpace::new(move || Some(free));
        engine.release_memtables().unwrap();
        assert_eq!(engine.file_bytes(Space::Newest) > 0, free > 0);
    }
}

#[test]
fn the_write_that_fills_a_memtable_waits_until_its_flush_fits() {
    let directory = tempfile::tempdir().unwrap();
    let config = FjallConfig {
        memtable_bytes: 1 << 20,
        ..FjallConfig::default()
    };
    let mut engine = FjallEngine::open(directory.path(), config).unwrap();
    let free = Arc::new(AtomicU64::new(0));
    let volume = Arc::clone(&free);
    engine.flushes = FlushSpace::new(move || Some(volume.load(Ordering::Acquire)));
    assert!(!engine.prepare_disk().starved);
    let write = |rows: std::ops::Range<u32>| {
        for row in rows {
            let mut batch = WriteBatch::default();
            batch.put(Space::Newest, row.to_be_bytes().to_vec(), vec![1; 1_000]);
            engine.write(batch).unwrap();
        }
    };
    write(0..500);
    let time_limit = Duration::from_secs(30);
    let seen = std::thread::scope(|scope| {
        scope.spawn(|| write(500..2_000));
        let is_starved = wait_for(time_limit, || engine.prepare_disk().starved);
        let sealed = engine.spaces.rows().sealed_memtable_count();
        let seen = (is_starved, sealed, engine.file_bytes(Space::Newest));
        free.store(u64::MAX, Ordering::Release);
        seen
    });
    assert_eq!(seen, (true, 0, 0));
    assert!(wait_for(time_limit, || engine.file_bytes(Space::Newest) > 0));
    assert!(!engine.prepare_disk().starved);
}

#[test]
fn a_scan_that_outlives_its_snapshot_keeps_its_rows_and_no_later_memtable() {
    let directory = tempfile::tempdir().unwrap();
    let engine = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
    let write = |round: u8| {
        let mut batch = WriteBatch::default();
        for key in 0..100_u8 {
            batch.put(Space::History, vec![key], vec![round; 10_000]);
        }
        engine.write(batch).unwrap();
        engine.flush_memtables().unwrap();
    };
    write(0);
    let mut rows = engine.snapshot().scan(Space::History, &[0], &[100], false);
    (1..10).for_each(write);
    engine.shrink(u64::MAX).unwrap();
    engine.release_stale().unwrap();
    assert!(engine.flushed_memtable_bytes() < 1_000_000);
    let found = Vec::from_iter(std::iter::from_fn(|| rows.next().unwrap()));
    assert_eq!(found.len(), 100);
    assert!(found.iter().all(|(_, value)| value[0] == 0));
}
