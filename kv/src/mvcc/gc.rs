//! Garbage collection: removes versions that are no longer readable.
//!
//! The *safe point* is the oldest timestamp that may still be read.
//!
//! A version is garbage when a newer one of its key is at or below the safe point, or when it is the newest
//! version and a tombstone at or below the safe point. A scan of `history`, the keyspace of replaced
//! versions, finds both: a newest version that is a tombstone has a mark there. Replicas collect
//! independently, so one may still have versions that another has removed.

use bytes::Bytes;

use crate::error::Error;
use crate::mvcc::read::newest;
use crate::mvcc::version::{Header, decode_history_key, history_bound};
use crate::storage::{Engine, Space, WriteBatch};
use crate::timestamp::Timestamp;

/// An entry of `history` counts once more towards the `limit` of [`collect`] for each multiple of this size.
const ENTRY_BYTES: usize = 8 << 10;

/// Progress of a garbage collection pass.
#[derive(Clone, Debug, Default)]
pub struct GcProgress {
    /// The deletions to write.
    pub batch: WriteBatch,
    /// Resume key; `None` when the span is done.
    pub next: Option<Bytes>,
    /// Entries examined; a large one counts as several.
    pub seen: usize,
}

/// Examines about `limit` entries of `history` for user keys from `start` to `end`, resuming at `from` (the
/// previous call's `next`), and returns the deletions.
///
/// The caller must keep writes to the span out between this call and writing the batch: the batch
/// may remove a key that is deleted now and must not remove it once it has been written again.
///
/// Invariant: versions visible at or above `safe_point` are kept.
pub fn collect(
    engine: &dyn Engine,
    (start, end): (&[u8], &[u8]),
    from: Option<&[u8]>,
    safe_point: Timestamp,
    limit: usize,
) -> Result<GcProgress, Error> {
    let begin = from.map_or_else(|| history_bound(start), <[u8]>::to_vec);
    let mut progress = GcProgress::default();
    let mut rows = engine
        .snapshot()
        .scan(Space::History, &begin, &history_bound(end), false);
    // The current key, and whether a version of it at or below the safe point has been seen.
    let mut current: Option<(Vec<u8>, bool)> = None;
    while let Some((history, stored)) = rows.next()? {
        let (key, commit) = decode_history_key(&history)?;
        if current.as_ref().is_none_or(|(at, _)| *at != key) {
            if progress.seen >= limit {
                progress.next = Some(history);
                return Ok(progress);
            }
            let is_shadowed =
                newest(engine, &key)?.is_none_or(|newest| newest.commit <= safe_point);
            current = Some((key.clone(), is_shadowed));
        }
        progress.seen += 1 + (history.len() + stored.len()) / ENTRY_BYTES;
        let Some((_, is_shadowed)) = &mut current else {
            continue;
        };
        let header = Header::decode(&stored)?;
        // A mark can outlive its tombstone: a leader that has already collected both rewrites the key without
        // replacing this replica's mark. Such a mark is treated below as an ordinary old tombstone.
        if header.is_gc_marker
            && newest(engine, &key)?.is_some_and(|newest| newest.commit == commit)
        {
            if commit <= safe_point {
                progress.batch.remove(Space::Newest, key.clone());
                progress.batch.remove(Space::History, history);
            }
            continue;
        }
        if *is_shadowed {
            progress.batch.remove(Space::History, history);
        } else if commit <= safe_point {
            *is_shadowed = true;
        }
    }
    Ok(progress)
}

/// The span of `history` that holds the versions of one key.
#[cfg(test)]
pub(crate) fn history_span(key: &[u8]) -> (Vec<u8>, Vec<u8>) {
    (
        crate::mvcc::history_key(key, Timestamp::MAX),
        crate::mvcc::version::history_end(key),
    )
}
