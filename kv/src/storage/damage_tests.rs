//! Tests that an engine with one damaged file refuses to open, fails reads, or holds all that was synced.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the tests damage the files of an engine"
)]

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::tests::copy_directory;
use super::*;
use crate::error::Error;

type Content = Vec<(Space, Bytes, Bytes)>;

fn open(path: &Path) -> Result<FjallEngine, Error> {
    let config = FjallConfig {
        cache_bytes: 1 << 20,
        ..FjallConfig::default()
    };
    FjallEngine::open(path, config)
}

fn content(engine: &FjallEngine) -> Result<Content, Error> {
    let mut found = Vec::new();
    for space in Space::ALL {
        let mut rows = engine.snapshot().scan(space, b"\0", b"\xff", false);
        while let Some((key, value)) = rows.next()? {
            found.push((space, key, value));
        }
    }
    Ok(found)
}

fn write(engine: &FjallEngine, numbers: std::ops::Range<u8>) {
    for number in numbers {
        let mut batch = WriteBatch::default();
        batch.put(Space::Newest, vec![b'k', number], vec![number; 40]);
        batch.put(Space::Meta, "position", vec![number]);
        engine.write(batch).unwrap();
    }
}

fn files(root: &Path, folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(root.join(folder)).unwrap();
    let paths = paths.map(|entry| folder.join(entry.unwrap().file_name()));
    let nested = |path: PathBuf| match root.join(&path).is_dir() {
        true => files(root, &path),
        false => vec![path],
    };
    paths.flat_map(nested).collect()
}

/// An engine after a clean stop, so that its next journal is short. Its rows are 0 to 9.
fn flushed(path: &Path) -> FjallEngine {
    let engine = open(path).unwrap();
    write(&engine, 0..10);
    engine.flush().unwrap();
    drop(engine);
    open(path).unwrap()
}

/// Opens a copy of `original` in which `path` has `replacement` or is missing; true if that is refused.
fn is_refused(
    original: &Path,
    path: &Path,
    replacement: Option<&[u8]>,
    expected: &Content,
) -> bool {
    let copy = tempfile::tempdir().unwrap();
    copy_directory(original, copy.path());
    match replacement {
        Some(bytes) => fs::write(copy.path().join(path), bytes).unwrap(),
        None => fs::remove_file(copy.path().join(path)).unwrap(),
    }
    match open(copy.path()).and_then(|engine| content(&engine)) {
        Ok(found) => assert!(found == *expected, "{path:?} as {replacement:?}"),
        Err(Error::Damaged { .. }) => return true,
        Err(error) => panic!("{path:?}: {error}"),
    }
    false
}

#[test]
fn each_file_that_is_flipped_cut_missing_or_older_is_refused_or_harmless() {
    let [directory, older] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let engine = flushed(directory.path());
    write(&engine, 10..12);
    engine.persist().unwrap();
    drop(engine);
    copy_directory(directory.path(), older.path());
    let engine = open(directory.path()).unwrap();
    let ingested = (Bytes::from("l"), vec![7; INGESTED_BYTES_MIN].into());
    engine.ingest(Space::Newest, &[ingested]).unwrap();
    write(&engine, 12..14);
    engine.persist().unwrap();
    let expected = content(&engine).unwrap();
    drop(engine);
    let (root, mut refused) = (directory.path(), Vec::new());
    for path in files(root, Path::new("")) {
        let intact = fs::read(root.join(&path)).unwrap();
        let mut flipped = intact.clone();
        flipped
            .get_mut(intact.len() / 3)
            .into_iter()
            .for_each(|byte| *byte ^= 4);
        let older = fs::read(older.path().join(&path))
            .ok()
            .filter(|older| *older != intact);
        let damaged = [
            Some(flipped),
            Some(intact[..intact.len() / 2].to_vec()),
            None,
        ];
        for replacement in damaged.into_iter().chain(older.map(Some)) {
            if is_refused(root, &path, replacement.as_deref(), &expected) {
                refused.push(path.to_string_lossy().into_owned());
            }
        }
    }
    for name in [
        "1.jnl",
        "version",
        "keyspaces/1/current",
        "keyspaces/0/current",
    ] {
        assert!(
            refused.iter().any(|path| path == name),
            "{name}: {refused:?}"
        );
    }
}

#[test]
fn every_bit_of_a_synced_batch_and_every_cut_of_the_journal_is_checked() {
    let directory = tempfile::tempdir().unwrap();
    let engine = flushed(directory.path());
    write(&engine, 10..12);
    engine.persist().unwrap();
    drop(engine);
    let path = directory.path().join("1.jnl");
    let intact = fs::read(&path).unwrap();
    for at in 0..intact.len() {
        let flip = |bit: u8| {
            let mut flipped = intact.clone();
            flipped[at] ^= 1 << bit;
            flipped
        };
        for damaged in [flip(0), flip(7), intact[..at].to_vec()] {
            fs::write(&path, damaged).unwrap();
            let message = open(directory.path())
                .err()
                .unwrap_or_else(|| panic!("{at}"))
                .to_string();
            assert!(message.contains("1.jnl is damaged"), "{at}: {message}");
        }
    }
    fs::write(&path, intact).unwrap();
    assert_eq!(content(&open(directory.path()).unwrap()).unwrap().len(), 13);
}

#[test]
fn a_journal_that_ends_before_the_tables_is_refused_though_the_witness_lags() {
    let directory = tempfile::tempdir().unwrap();
    let engine = flushed(directory.path());
    write(&engine, 10..12);
    engine.persist().unwrap();
    let [witness, journal] = ["witness", "1.jnl"].map(|name| directory.path().join(name));
    let lagging = [&witness, &journal].map(|path| (path, fs::read(path).unwrap()));
    write(&engine, 12..14);
    engine.flush().unwrap();
    write(&engine, 14..15);
    drop(engine);
    for (path, bytes) in lagging {
        fs::write(path, bytes).unwrap();
    }
    let message = open(directory.path()).err().unwrap().to_string();
    assert!(
        message.contains("ends before writes that the tables hold"),
        "{message}"
    );
}

#[test]
fn a_hole_in_an_older_journal_of_an_earlier_release_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let engine = flushed(directory.path());
    write(&engine, 10..20);
    drop(engine);
    let path = |name| directory.path().join(name);
    for name in ["synced", "2.jnl"] {
        fs::write(path(name), "").unwrap();
    }
    let mut journal = fs::read(path("1.jnl")).unwrap();
    let half = journal.len() / 2;
    journal[half..][..20].fill(0);
    fs::write(path("1.jnl"), journal).unwrap();
    let message = open(directory.path()).err().unwrap().to_string();
    assert!(message.contains("1.jnl is damaged"), "{message}");
}

#[test]
fn the_witness_is_not_believed_after_an_earlier_release_has_run() {
    let directory = tempfile::tempdir().unwrap();
    let engine = flushed(directory.path());
    write(&engine, 10..12);
    engine.persist().unwrap();
    let path = |name| directory.path().join(name);
    let left = ["witness", "1.kept"].map(|name| (path(name), fs::read(path(name)).unwrap()));
    write(&engine, 0..1);
    engine.flush().unwrap();
    let expected = content(&engine).unwrap();
    drop(engine);
    for (path, bytes) in left.into_iter().chain([(path("synced"), Vec::new())]) {
        fs::write(path, bytes).unwrap();
    }
    assert_eq!(content(&open(directory.path()).unwrap()).unwrap(), expected);
    assert!(
        ["synced", "1.kept", "1.jnl"]
            .iter()
            .all(|name| !path(name).exists())
    );
}

#[test]
fn a_read_and_a_pass_name_a_table_that_is_damaged_after_the_start() {
    for is_read in [true, false] {
        let directory = tempfile::tempdir().unwrap();
        let engine = flushed(directory.path());
        let checks = engine.table_checks();
        let pass = || {
            std::iter::successors(checks.check_next(None), |(at, _)| {
                checks.check_next(Some(*at))
            })
            .count()
        };
        assert_eq!((pass(), checks.found()), (2, None));
        let table = directory.path().join("keyspaces/1/tables/0");
        let mut bytes = fs::read(&table).unwrap();
        bytes[100] ^= 1;
        fs::write(&table, bytes).unwrap();
        if is_read {
            let error = engine.get(Space::Newest, b"k\x01").unwrap_err();
            assert!(
                matches!(&error, Error::Damaged { message } if message.contains("1/tables/0")),
                "{error}"
            );
        } else {
            pass();
        }
        assert_eq!(checks.found().unwrap().path, table);
    }
}

#[test]
fn an_engine_without_workers_takes_writes_and_changes_no_table() {
    let directory = tempfile::tempdir().unwrap();
    drop(flushed(directory.path()));
    let tables = || {
        let all = files(directory.path(), Path::new("keyspaces/1/tables"));
        std::collections::BTreeSet::from_iter(all)
    };
    let config = FjallConfig {
        workers: 0,
        ..FjallConfig::default()
    };
    let before = tables();
    assert!(!before.is_empty());
    for number in 10..16 {
        let engine = FjallEngine::open(directory.path(), config).unwrap();
        write(&engine, number..number + 1);
        engine.flush().unwrap();
        engine.shrink(u64::MAX).unwrap();
    }
    assert_eq!(tables(), before);
    assert_eq!(content(&open(directory.path()).unwrap()).unwrap().len(), 17);
}
