//! [`UncommittedChanges`]: what a transaction has changed in the catalog. They are part of its snapshot, so they
//! follow its savepoints, and reach the store only at its commit.
//!
//! Meanwhile other transactions commit their changes. A *rebase* applies the transaction's own to the newer snapshot.
//!
//! Invariant: a rebase fails if the [locks](crate::locks) of the two conflict. It derives the others' locks from the
//! snapshots, so it also detects a change that has got past a lost lock.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use pontoon_base::error::SqlError;
use pontoon_kv::{Key, LockMode, Value};
use pontoon_types::Oid;

use super::cache::UNCOMMITTED_VERSIONS;
use super::shared_map::SharedMap;
use crate::desc::CatalogSnapshot;
use crate::locks::LockSet;
use crate::object::ObjectId;

/// A version that no other snapshot of this node has.
pub fn unique_version() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(UNCOMMITTED_VERSIONS);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// The serialization failure that a concurrent schema change causes.
pub fn schema_conflict() -> SqlError {
    let reason = pontoon_kv::ConflictReason::ConcurrentUpdate;
    SqlError::from(pontoon_kv::Error::Conflict { reason }).with_detail(
        "Another transaction has changed the definition of an object that this one uses.",
    )
}

/// The changes of permanent objects in an open transaction.
#[derive(Clone, Debug)]
pub struct UncommittedChanges {
    /// The committed snapshot to which they apply.
    pub base: Arc<CatalogSnapshot>,
    /// The committed snapshots of the other databases that they rely on.
    pub other_databases: SharedMap<Oid, Arc<CatalogSnapshot>>,
    pub objects: SharedMap<ObjectId, ()>,
    /// The rows to write or delete at the commit.
    pub rows: SharedMap<Key, Option<Value>>,
    locks: SharedMap<Key, LockMode>,
}

impl UncommittedChanges {
    /// The changes that a snapshot has so far.
    pub fn of(snapshot: &Arc<CatalogSnapshot>) -> Self {
        snapshot
            .uncommitted
            .as_deref()
            .cloned()
            .unwrap_or_else(|| Self {
                base: Arc::clone(snapshot),
                other_databases: SharedMap::default(),
                objects: SharedMap::default(),
                rows: SharedMap::default(),
                locks: SharedMap::default(),
            })
    }

    /// Adds the changes of a statement.
    pub fn add(&mut self, objects: &BTreeSet<ObjectId>, locks: LockSet) {
        for id in objects {
            self.objects.insert(*id, ());
        }
        for (key, mode) in locks.0 {
            let mode = self.locks.get(&key).map_or(mode, |held| held.union(mode));
            self.locks.insert(key, mode);
        }
    }

    /// Whether they conflict with what was committed between two snapshots of a database.
    pub fn conflict_with(&self, old: &CatalogSnapshot, new: &CatalogSnapshot) -> bool {
        if old.version == new.version {
            return false;
        }
        let mut changed = old.differences(new);
        changed.retain(|(kind, _)| old.database == self.base.database || !kind.is_shared());
        let mut theirs = LockSet::of_change(old, new, &changed).0.into_iter();
        theirs.any(|(key, mode)| {
            self.locks
                .get(&key)
                .is_some_and(|own| own.conflicts_with(mode))
        })
    }
}

impl CatalogSnapshot {
    /// Whether it has descriptors that other nodes do not know.
    pub fn is_uncommitted(&self) -> bool {
        self.version >= UNCOMMITTED_VERSIONS
    }

    /// The snapshot without the changes of its transaction.
    pub fn committed(&self) -> &Self {
        self.uncommitted.as_ref().map_or(self, |own| &own.base)
    }

    /// The uncommitted changes of this snapshot on top of `committed`, if that is newer. Temporary objects may be
    /// missing from the result.
    pub fn rebased(self: &Arc<Self>, committed: Arc<Self>) -> Result<Arc<Self>, SqlError> {
        if committed.version <= self.committed().version {
            return Ok(Arc::clone(self));
        }
        let Some(own) = self.uncommitted.as_deref() else {
            return Ok(committed);
        };
        if own.conflict_with(&own.base, &committed) {
            return Err(schema_conflict());
        }
        let mut new = Self::clone(&committed);
        // All old names go first, since two relations may have swapped theirs.
        for (_, oid) in own.objects.keys().filter(|(kind, _)| kind.is_relation()) {
            new.remove_relation(*oid);
        }
        own.objects.keys().for_each(|id| new.copy_object(self, *id));
        new.version = unique_version();
        new.uncommitted = Some(Arc::new(UncommittedChanges {
            base: committed,
            ..own.clone()
        }));
        Ok(Arc::new(new))
    }
}
