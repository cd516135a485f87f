//! Point reads, and the lookups that validation needs.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::error::Error;
use crate::mvcc::version::{Header, Version, has_history, history_end, history_key};
use crate::storage::{Engine, EngineSnapshot, Lookup, Space};
use crate::timestamp::Timestamp;

/// The value of `key` as of `at`.
///
/// The common case, where the newest version is old enough, is one lookup outside of a snapshot.
/// Otherwise everything is read again in one: the newest version may have been seen a moment
/// before the batch that wrote it became visible to snapshots.
pub fn get(engine: &dyn Engine, key: &[u8], at: Timestamp) -> Result<Option<Bytes>, Error> {
    let Some(stored) = engine.get(Space::Kv, key)? else {
        return Ok(None);
    };
    let version = Version::decode(stored)?;
    if version.header.commit <= at {
        return Ok(version.into_value());
    }
    let snapshot = engine.snapshot();
    let Some(stored) = snapshot.get(Space::Kv, key)? else {
        return Ok(None);
    };
    let version = Version::decode(stored)?;
    if version.header.commit <= at {
        return Ok(version.into_value());
    }
    let old = older(&*snapshot, key, at, version.header)?;
    Ok(old.and_then(Version::into_value))
}

/// The newest version of `key` in `history` at or below `at`; `newest`, that in `kv`, is above it.
///
/// # Errors
/// [`Error::HistoryGone`] when the key is too long for its versions to be kept.
pub(super) fn older(
    snapshot: &dyn EngineSnapshot,
    key: &[u8],
    at: Timestamp,
    newest: Header,
) -> Result<Option<Version>, Error> {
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
    newest_of(&mut Lookup::single(engine, Space::Kv), key)
}

/// The same for one of many keys; `versions` looks them up in [`Space::Kv`].
pub fn newest_of(versions: &mut Lookup<'_>, key: &[u8]) -> Result<Option<Header>, Error> {
    Ok(newest_stored(versions, key)?.map(|(header, _)| header))
}

/// The same, with the version as it is stored.
pub fn newest_stored(
    versions: &mut Lookup<'_>,
    key: &[u8],
) -> Result<Option<(Header, Bytes)>, Error> {
    let stored = versions.get(key)?;
    let read = |stored: Bytes| Ok((Header::decode(&stored)?, stored));
    stored.map(read).transpose()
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
    let mut rows = engine.snapshot().scan(Space::Kv, start, end, false);
    rows.for_each(&mut |key, stored| match Header::decode(stored) {
        Ok(header) => visit(key, header).is_continue(),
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
    let Some(stored) = snapshot.get(Space::Kv, key)? else {
        return Ok(None);
    };
    let header = Header::decode(&stored)?;
    if header.start == start {
        return Ok(Some(header.commit));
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
