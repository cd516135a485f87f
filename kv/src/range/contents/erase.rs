//! Removal of all versions that a replica holds, without a commit, to free space on a nearly full disk. It is
//! the last step of [`crate::db::Db::discard`], which frees a span that no transaction uses any more.

use std::sync::atomic::Ordering;

use crate::error::Error;
use crate::keys::Span;
use crate::range::contents::install::{remove_keys, remove_rows};
use crate::range::contents::snapshot::spaces;
use crate::range::state::RangeState;
use crate::storage::{Engine, Space};
use crate::timestamp::Timestamp;

/// The engine spans (keyspace, start, end) that hold the versions of `span`. Transactions clean up their own
/// intents and records.
pub(in crate::range) fn version_spans(
    span: &Span,
) -> impl Iterator<Item = (Space, Vec<u8>, Vec<u8>)> {
    let spaces = spaces(span).into_iter();
    let spaces = spaces.filter(|(space, ..)| matches!(space, Space::Newest | Space::History));
    spaces.map(|(space, _, from, to)| (space, from, to))
}

/// Whether the versions of a span have `bytes_min` bytes or more. It stops reading once they do.
pub(crate) fn holds_bytes(
    engine: &dyn Engine,
    span: &Span,
    bytes_min: usize,
) -> Result<bool, Error> {
    let (snapshot, mut bytes) = (engine.snapshot(), 0);
    for (space, from, to) in version_spans(span) {
        let mut rows = snapshot.scan(space, &from, &to, false);
        rows.for_each(&mut |key, value| {
            bytes += key.len() + value.len();
            bytes < bytes_min
        })?;
    }
    Ok(bytes >= bytes_min)
}

/// Removes the versions of a replica, if it lies within `span` and its safe point (GC threshold) has
/// reached `at`. No transaction that began at `at` or later may use `span`. Returns whether it removed any
/// version. Blocks on the disk.
///
/// Invariant: the safe point is durable before any version is removed, so no read sees partial data.
pub(crate) fn erase(state: &RangeState, span: &Span, at: Timestamp) -> Result<bool, Error> {
    let _guard = state.write_mutex.lock();
    let (engine, descriptor) = (&*state.engine, state.descriptor());
    let is_ready =
        descriptor.frozen.is_none() && state.is_initialized() && state.safe_point() >= at;
    if !is_ready || !span.covers(&descriptor.span) || !holds_bytes(engine, &descriptor.span, 1)? {
        return Ok(false);
    }
    engine.persist()?;
    // Reads that passed the check against the old safe point must retry.
    state.rows_epoch.fetch_add(1, Ordering::SeqCst);
    for (space, from, to) in version_spans(&descriptor.span) {
        engine.drop_tables(space, &from, &to)?;
        remove_keys(engine, space, &from, &to)?;
    }
    state.written.store(0, Ordering::Relaxed);
    state.bytes.store(0, Ordering::Relaxed);
    Ok(true)
}

/// Removes all keys of a span on a nearly full disk: like [`remove_rows`], but also drops their SST files
/// instead of waiting for compaction.
///
/// Invariant: every row has a tombstone before its file is dropped. Otherwise journal replay after a crash
/// could restore the row when another replica holds these keys.
pub(crate) fn remove_with_files(engine: &dyn Engine, span: &Span) -> Result<(), Error> {
    remove_rows(engine, span)?;
    for (space, from, to) in version_spans(span) {
        engine.drop_tables(space, &from, &to)?;
    }
    // The dropped files may have contained tombstones too, whose rows in other files are visible again.
    remove_rows(engine, span)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys;
    use crate::storage::{FjallConfig, FjallEngine, WriteBatch};

    #[test]
    fn rows_whose_files_are_removed_do_not_come_back_from_the_journal() {
        let directory = tempfile::tempdir().unwrap();
        let open = || FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
        let (engine, span) = (open(), keys::table_span(7));
        let write = |table: u32| {
            let mut batch = WriteBatch::default();
            for row in 0..1_000_u32 {
                let key = [keys::table_prefix(table, 1), row.to_be_bytes().to_vec()].concat();
                batch.put(Space::Newest, key, vec![1; 1_000]);
            }
            engine.write(batch).unwrap();
        };
        write(7);
        engine.flush().unwrap();
        write(8);
        remove_with_files(&engine, &span).unwrap();
        assert_eq!(engine.file_bytes(Space::Newest), 0);
        engine.persist().unwrap();
        drop(engine);
        let engine = open();
        assert!(!holds_bytes(&engine, &span, 1).unwrap());
        assert!(holds_bytes(&engine, &keys::table_span(8), 1_000_000).unwrap());
    }
}
