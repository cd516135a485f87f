//! [`RecentChanges`]: the row that lists the tables and sequences that the latest catalog versions have changed.
//! With it a node updates its snapshot by reading those descriptors, and not all.
//!
//! Invariant: if the row's `through` is the catalog's version, then no descriptor has changed after the version
//! `since` but those that it lists. Any other change deletes the row. An older release that does not know the
//! row increments the version without updating `through`, so readers then ignore the row.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_kv::Txn;
use pontoon_types::Oid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::rows::{self, RowKind};
use crate::desc::{CatalogSnapshot, SequenceDesc, TableDesc};

/// The most changes that the row lists.
const CHANGES_MAX: usize = 64;

/// A version, and the database and the OID of a table or sequence that it has changed.
type Change = (u64, Oid, Oid);

#[derive(Debug, Serialize, Deserialize)]
pub struct RecentChanges {
    /// The list is complete for the catalog versions after this one.
    since: u64,
    /// The last catalog version that the list covers.
    through: u64,
    /// Oldest first.
    changes: VecDeque<Change>,
}

impl RecentChanges {
    /// The changes up to `version`, which is the one that `txn` sees.
    pub async fn read(txn: &Txn, version: u64) -> Result<Self, SqlError> {
        let row = txn.get(&rows::recent_changes_key()).await?;
        let stored: Option<Self> = row.map(|row| rows::decode(&row)).transpose()?;
        Ok(stored
            .filter(|stored| stored.through == version)
            .unwrap_or(Self {
                since: version,
                through: version,
                changes: VecDeque::new(),
            }))
    }

    /// Continues the list with the next version, which changes these tables and sequences.
    pub fn advance(&mut self, database: Oid, relations: impl Iterator<Item = Oid>) {
        self.through += 1;
        for oid in relations {
            self.changes
                .retain(|change| (change.1, change.2) != (database, oid));
            self.changes.push_back((self.through, database, oid));
            if self.changes.len() > CHANGES_MAX
                && let Some((forgotten, ..)) = self.changes.pop_front()
            {
                self.since = self.since.max(forgotten);
            }
        }
    }

    /// The snapshot that `txn` sees, made from an earlier one; `None` if the list does not reach back to that.
    pub async fn apply(
        &self,
        old: &CatalogSnapshot,
        txn: &Txn,
    ) -> Result<Option<CatalogSnapshot>, SqlError> {
        if !(self.since..self.through).contains(&old.version) {
            return Ok(None);
        }
        let is_new = |change: &&Change| change.0 > old.version && change.1 == old.database;
        let changed: BTreeSet<Oid> = self
            .changes
            .iter()
            .filter(is_new)
            .map(|change| change.2)
            .collect();
        let mut new = old.clone();
        new.version = self.through;
        // All old names go first, since two relations may have swapped theirs.
        changed.iter().for_each(|oid| new.remove_relation(*oid));
        for oid in changed {
            if let Some(table) =
                descriptor::<TableDesc>(txn, RowKind::Table, old.database, oid).await?
            {
                new.add_table(table);
            } else if let Some(sequence) =
                descriptor::<SequenceDesc>(txn, RowKind::Sequence, old.database, oid).await?
            {
                new.add_sequence(sequence);
            }
        }
        Ok(Some(new))
    }
}

async fn descriptor<D: DeserializeOwned>(
    txn: &Txn,
    kind: RowKind,
    database: Oid,
    oid: Oid,
) -> Result<Option<Arc<D>>, SqlError> {
    let row = txn.get(&kind.key(database, oid)).await?;
    row.map(|row| rows::decode(&row).map(Arc::new)).transpose()
}
