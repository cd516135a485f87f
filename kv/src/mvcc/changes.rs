//! [`Changes`]: the writes to spans between two timestamps, in commit order.
//!
//! The newest version shows whether a key has changed; earlier changes are in `history`, the keyspace of
//! replaced versions. A span therefore costs one version header per key, and one seek per changed key.
//!
//! [`rows_at`] returns all rows at one timestamp in the same form.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::error::Error;
use crate::mvcc::read::older;
use crate::mvcc::version::{Header, Version, history_end, history_key};
use crate::storage::{EngineSnapshot, Space};
use crate::timestamp::Timestamp;

/// A version of a key, and the one it has replaced.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyChange {
    /// The key.
    pub key: Bytes,
    /// When it was written.
    pub commit: Timestamp,
    /// The new value, `None` when the key was deleted.
    pub value: Option<Bytes>,
    /// The value before, `None` when there was none.
    pub old: Option<Bytes>,
}

/// Collects changes, keeping only the earliest commits when there are too many.
///
/// Invariant: it holds all changes of the commits after `since` up to [`Self::upto`], and no others.
#[derive(Debug)]
pub struct Changes {
    found: BTreeMap<(Timestamp, Bytes), KeyChange>,
    since: Timestamp,
    at: Timestamp,
    /// Starts at `at`, and drops whenever the latest commit is discarded to stay within `limit` changes.
    upto: Timestamp,
    limit: usize,
}

impl Changes {
    /// Collects writes after `since` and at or below `at`: about `limit` changes, or the whole first commit if
    /// that is larger.
    pub fn new(since: Timestamp, at: Timestamp, limit: usize) -> Self {
        Self {
            found: BTreeMap::new(),
            since,
            at,
            upto: at,
            limit,
        }
    }

    /// Collects the changes to the keys from `start` to `end`.
    ///
    /// Complete if the snapshot still has every version visible at `since` or written later.
    pub fn gather(
        &mut self,
        snapshot: &dyn EngineSnapshot,
        (start, end): (&[u8], &[u8]),
    ) -> Result<(), Error> {
        let mut rows = snapshot.scan(Space::Newest, start, end, false);
        let mut failed = None;
        rows.for_each(&mut |key, stored| {
            let gathered = match Header::decode(stored) {
                Ok(newest) if newest.commit <= self.since => return true,
                Ok(_) => self.gather_key(snapshot, key, stored),
                Err(error) => Err(error),
            };
            failed = gathered.err();
            failed.is_none()
        })?;
        failed.map_or(Ok(()), Err)
    }

    fn gather_key(
        &mut self,
        snapshot: &dyn EngineSnapshot,
        key: &[u8],
        newest: &[u8],
    ) -> Result<(), Error> {
        let newest = Version::decode(Bytes::copy_from_slice(newest))?;
        let newest_commit = newest.header.commit;
        let mut newer = Some(newest).filter(|newest| newest.header.commit <= self.at);
        let (from, to) = (history_key(key, self.at), history_end(key));
        let mut versions = snapshot.scan(Space::History, &from, &to, false);
        loop {
            let version = loop {
                match versions.next()? {
                    Some((_, stored)) => {
                        let version = Version::decode(stored)?;
                        // A tombstone that is the newest version has a GC marker in `history`; skip it.
                        if version.header.commit != newest_commit {
                            break Some(version);
                        }
                    }
                    None => break None,
                }
            };
            if let Some(newer) = newer.take() {
                let commit = newer.header.commit;
                let old = version.clone().and_then(Version::into_value);
                self.add(key, commit, newer.into_value(), old);
            }
            match version {
                Some(version) if version.header.commit > self.since => newer = Some(version),
                _ => return Ok(()),
            }
        }
    }

    fn add(&mut self, key: &[u8], commit: Timestamp, value: Option<Bytes>, old: Option<Bytes>) {
        // Deleting an absent key is not a change.
        if commit > self.upto || (value.is_none() && old.is_none()) {
            return;
        }
        let key = Bytes::copy_from_slice(key);
        let change = KeyChange {
            key: key.clone(),
            commit,
            value,
            old,
        };
        self.found.insert((commit, key), change);
        while self.found.len() > self.limit {
            let first = self.found.first_key_value().map(|((commit, _), _)| *commit);
            let last = self.found.last_key_value().map(|((commit, _), _)| *commit);
            let Some(last) = last.filter(|last| Some(*last) != first) else {
                return;
            };
            drop(self.found.split_off(&(last, Bytes::new())));
            self.upto = Timestamp(last.0.saturating_sub(1));
        }
    }

    /// The timestamp up to which the changes are complete.
    pub fn upto(&self) -> Timestamp {
        self.upto
    }

    /// The changes, by commit and key.
    pub fn into_vec(self) -> Vec<KeyChange> {
        debug_assert!(
            self.found
                .keys()
                .all(|(commit, _)| self.since < *commit && *commit <= self.upto),
            "Invariant: a change is after the requested revision and not after the returned one"
        );
        self.found.into_values().collect()
    }
}

/// The rows from `start` to `end` as of `at`, each as the change that last wrote it.
pub fn rows_at(
    snapshot: &dyn EngineSnapshot,
    (start, end): (&[u8], &[u8]),
    at: Timestamp,
) -> Result<Vec<KeyChange>, Error> {
    let mut rows = snapshot.scan(Space::Newest, start, end, false);
    let mut found = Vec::new();
    while let Some((key, stored)) = rows.next()? {
        let newest = Version::decode(stored)?;
        let visible = if newest.header.commit <= at {
            Some(newest)
        } else {
            older(snapshot, &key, at, newest.header)?
        };
        let Some(visible) = visible else { continue };
        let commit = visible.header.commit;
        if let Some(value) = visible.into_value() {
            found.push(KeyChange {
                key,
                commit,
                value: Some(value),
                old: None,
            });
        }
    }
    Ok(found)
}
