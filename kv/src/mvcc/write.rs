//! Staging of new versions: what applying a commit writes to the engine.
//!
//! [`Space::Newest`] holds the newest version of each key, and [`Space::History`] the older ones. A tombstone
//! also gets a GC marker in the history, by which garbage collection finds it.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::error::Error;
use crate::mvcc::version::{Header, has_history, history_key};
use crate::storage::{Lookup, Space, WriteBatch};

/// A replaced version below this size is copied, because a slice would keep the engine's whole block in memory.
/// A longer version fills most of its block anyway.
const COPIED_BYTES_MAX: usize = 8 << 10;

/// A new version of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Write {
    /// The key.
    pub key: Bytes,
    /// Header and value, as stored.
    pub stored: Bytes,
    /// The version that it replaces.
    pub replaces: Replaced,
}

/// The version that a write replaces, as found by the leader during evaluation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Replaced {
    /// The key has no version.
    Nothing,
    /// The stored version, included so that replicas need not look it up.
    Version(Bytes),
    /// Each replica looks it up when it applies the write.
    Unknown,
}

impl Replaced {
    /// Each replica looks up a longer version, which costs less than sending it in the command.
    const BYTES_MAX: usize = 1_024;
    /// A command with more rows carries no replaced versions: a batched [`Lookup`] finds them in a few
    /// passes.
    const ROWS_MAX: usize = 64;

    /// Describes `stored`, the newest version, for a command that writes `rows` rows. A tombstone is always
    /// looked up, because only some replicas may have collected it.
    pub fn new(stored: Option<(Header, Bytes)>, rows: usize) -> Self {
        match stored {
            None => Self::Nothing,
            Some((header, stored))
                if !header.tombstone
                    && stored.len() <= Self::BYTES_MAX
                    && rows <= Self::ROWS_MAX =>
            {
                Self::Version(stored)
            }
            Some(_) => Self::Unknown,
        }
    }
}

/// Adds a new version to `batch`, moving the one it replaces to the history. `versions` looks up what is in
/// [`Space::Newest`].
///
/// `staged` holds the keys written by `batch` before, whose newest version is not in the engine
/// yet; `None` when no key is written twice.
///
/// If a key is too long for the history ([`has_history`]), the replaced version is dropped and a tombstone is
/// never collected.
///
/// Invariant: versions of a key are written in the order of their timestamps.
pub fn stage(
    versions: &mut Lookup<'_>,
    write: &Write,
    staged: Option<&mut BTreeMap<Bytes, Bytes>>,
    batch: &mut WriteBatch,
) -> Result<(), Error> {
    let new = Header::decode(&write.stored)?;
    let before = staged.as_ref().and_then(|staged| staged.get(&write.key));
    let old = match before {
        Some(old) => Some(old.clone()),
        None => match &write.replaces {
            Replaced::Nothing => None,
            Replaced::Version(old) => {
                debug_assert_eq!(
                    versions.get(&write.key)?.as_ref(),
                    Some(old),
                    "Invariant: all replicas have the newest version that the leader has found"
                );
                Some(old.clone())
            }
            // Copy the value: a slice would pin the engine's whole block in memory.
            Replaced::Unknown => (versions.get(&write.key)?).map(|old| match old.len() {
                ..COPIED_BYTES_MAX => Bytes::copy_from_slice(&old),
                _ => old,
            }),
        },
    };
    let has_history = has_history(&write.key);
    if let Some(old) = old {
        let header = Header::decode(&old)?;
        debug_assert!(
            header.commit < new.commit,
            "Invariant: a new version is newer than the one it replaces"
        );
        if has_history {
            // If `old` is a tombstone, this overwrites its GC marker, which has the same key.
            batch.put(Space::History, history_key(&write.key, header.commit), old);
        }
    }
    if new.tombstone && has_history {
        let mut gc_marker = Vec::with_capacity(crate::mvcc::HEADER_LEN);
        Header {
            is_gc_marker: true,
            ..new
        }
        .put(&mut gc_marker);
        batch.put(
            Space::History,
            history_key(&write.key, new.commit),
            gc_marker,
        );
    }
    batch.put(Space::Newest, write.key.clone(), write.stored.clone());
    if let Some(staged) = staged {
        staged.insert(write.key.clone(), write.stored.clone());
    }
    Ok(())
}
