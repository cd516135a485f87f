//! Point reads, and the lookups that commits need to detect conflicts and to learn their own outcome.
//!
//! The keyspace `kv` holds a key's newest version, `history` the replaced ones.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::error::Error;
use crate::mvcc::version::{Header, Version, has_history, history_end, history_key};
use crate::storage::{Engine, EngineSnapshot, Lookup, Space};
use crate::timestamp::Timestamp;

/// The value of `key` as of `at`.
pub fn get(engine: &dyn Engine, key: &[u8], at: Timestamp) -> Result<Option<Bytes>, Error> {
    Ok(version_at(engine, key, at)?.and_then(Version::into_value))
}

/// The version of `key` that a read at `at` sees, which may be a tombstone.
///
/// The common case, where the newest version is old enough, is one lookup outside of a snapshot.
/// Otherwise both keyspaces are read in one engine snapshot. The newest version is read again because the
/// first lookup may see a batch that snapshots do not see yet; the snapshot then still has the replaced
/// version in `kv`, not in `history`.
pub fn version_at(
    engine: &dyn Engine,
    key: &[u8],
    at: Timestamp,
) -> Result<Option<Version>, Error> {
    let Some(stored) = engine.get(Space::Newest, key)? else {
        return Ok(None);
    };
    let version = Version::decode(stored)?;
    if version.header.commit <= at {
        return Ok(Some(version));
    }
    let snapshot = engine.snapshot();
    let Some(stored) = snapshot.get(Space::Newest, key)? else {
        return Ok(None);
    };
    let version = Version::decode(stored)?;
    if version.header.commit <= at {
        return Ok(Some(version));
    }
    older(&*snapshot, key, at, version.header)
}

/// The newest version of `key` in `history` at or below `at`. `newest` is the header of the version in
/// `kv`, which is above `at`.
///
/// # Errors
/// [`Error::HistoryGone`] when the key is too long for its versions to be kept.
pub(super) fn older(
    snapshot: &dyn EngineSnapshot,
    key: &[u8],
    at: Timestamp,
    newest: Header,
) -> Result<Option<Version>, Error> {
    if newest.is_pending() {
        return Ok(None);
    }
    if !has_history(key) {
        let safe_point = newest.commit;
        return Err(Error::HistoryGone { safe_point });
    }
    let (from, to) = (history_key(key, at), history_end(key));
    let mut versions = snapshot.scan(Space::History, &from, &to, false);
    let first = versions.next()?;
    first.map(|(_, stored)| Version::decode(stored)).transpose()
}

/// The header of the newest version of `key`.
pub fn newest(engine: &dyn Engine, key: &[u8]) -> Result<Option<Header>, Error> {
    newest_of(&mut Lookup::single(engine, Space::Newest), key)
}

/// Like `newest`, for one of many keys; `versions` looks them up in [`Space::Newest`].
pub fn newest_of(versions: &mut Lookup<'_>, key: &[u8]) -> Result<Option<Header>, Error> {
    Ok(newest_stored(versions, key)?.map(|(header, _)| header))
}

/// Like `newest_of`, and also returns the stored bytes of the version: header and value.
pub fn newest_stored(
    versions: &mut Lookup<'_>,
    key: &[u8],
) -> Result<Option<(Header, Bytes)>, Error> {
    let Some(stored) = versions.get(key)? else {
        return Ok(None);
    };
    let header = Header::decode(&stored)?;
    Ok((!header.is_pending()).then_some((header, stored)))
}

/// Calls `visit` with the header of the newest version of every key from `start` to `end`, deleted keys
/// included, until it breaks.
pub fn newest_in_span(
    engine: &dyn Engine,
    start: &[u8],
    end: &[u8],
    mut visit: impl FnMut(&[u8], Header) -> ControlFlow<()>,
) -> Result<(), Error> {
    let mut damage = None;
    let mut rows = engine.snapshot().scan(Space::Newest, start, end, false);
    rows.for_each(&mut |key, stored| match Header::decode(stored) {
        Ok(header) => header.is_pending() || visit(key, header).is_continue(),
        Err(error) => {
            damage = Some(error);
            false
        }
    })?;
    damage.map_or(Ok(()), Err)
}

/// When the transaction that started at `start` committed a version of `key`, if it did.
pub fn committed_by(
    engine: &dyn Engine,
    key: &[u8],
    start: Timestamp,
) -> Result<Option<Timestamp>, Error> {
    let snapshot = engine.snapshot();
    let Some(stored) = snapshot.get(Space::Newest, key)? else {
        return Ok(None);
    };
    let header = Header::decode(&stored)?;
    if header.start == start {
        return Ok((!header.is_pending()).then_some(header.commit));
    }
    // A transaction commits after it starts.
    let (from, to) = (history_key(key, Timestamp::MAX), history_key(key, start));
    let mut versions = snapshot.scan(Space::History, &from, &to, false);
    while let Some((_, stored)) = versions.next()? {
        let header = Header::decode(&stored)?;
        if header.start == start {
            return Ok(Some(header.commit));
        }
    }
    Ok(None)
}
