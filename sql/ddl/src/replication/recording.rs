//! Writes a database's [`Recording`], and records what a schema change means for watches.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::database::DatabaseDesc;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::replication::capture::ancestors_of;
use pontoon_catalog::replication::desc::Recording;
use pontoon_catalog::replication::record::reload_event;
use pontoon_catalog::store::rows::RowKind;
use pontoon_engine::run::Runner;
use pontoon_kv::{Txn, Value};
use pontoon_types::Oid;

use crate::change::CatalogChange;

impl CatalogChange {
    /// Tells the watches of the tables whose rows the statement changes without writing them: by a rewrite, by
    /// UNDROP, or by attaching, detaching or dropping a descendant.
    pub(crate) fn record_reloads(
        &self,
        txn: &Txn,
        changed: &BTreeSet<(RowKind, Oid)>,
    ) -> Result<(), SqlError> {
        let (before, after, mut altered) = (self.before(), self.catalog(), BTreeSet::new());
        let watched = &after.recording().watched;
        let tables = changed
            .iter()
            .filter(|(kind, _)| *kind == RowKind::Table && !watched.is_empty());
        for (_, oid) in tables {
            let new = after.tables.get(oid);
            let Some(old) = before.tables.get(oid) else {
                // Only a table that returns can be watched already.
                altered.insert(*oid);
                continue;
            };
            let earlier = BTreeSet::from_iter(ancestors_of(old, before));
            let later =
                BTreeSet::from_iter(new.into_iter().flat_map(|new| ancestors_of(new, after)));
            altered.extend(earlier.symmetric_difference(&later));
            if new.is_some_and(|new| new.storage != old.storage)
                && !self.truncated.contains(&old.oid)
            {
                altered.extend(later.into_iter().chain([old.oid]));
            }
        }
        altered.retain(|table| watched.contains(table));
        match altered.is_empty() {
            true => Ok(()),
            false => Ok(txn.record_change(after.database.0, &[], &reload_event(altered)?)?),
        }
    }

    /// Writes the recording of the current database, and the fences of the generations that it no longer admits.
    pub(super) fn put_recording(&mut self, recording: Recording) -> Result<(), SqlError> {
        let catalog = self.catalog();
        let Some(database) = catalog.databases.0.get(&catalog.database).cloned() else {
            return Ok(());
        };
        for generation in database.recording.enforced..recording.enforced {
            let fence = Recording::fence_key(database.oid, generation);
            self.write_row(fence, Some(Value::from_static(&[1])))?;
        }
        self.put_database(DatabaseDesc {
            recording,
            ..DatabaseDesc::clone(&database)
        })
    }
}

/// Replaces the recording of `catalog`, and commits the transaction of `runner`.
///
/// # Errors
/// [`rerun`](pontoon_exec::rerun) or a conflict if the database has changed since `catalog`.
pub async fn put_recording(
    runner: &Runner,
    catalog: &Arc<CatalogSnapshot>,
    recording: Recording,
) -> Result<(), SqlError> {
    let mut change = CatalogChange::begin(&runner.txn, catalog);
    change.put_recording(recording)?;
    Box::pin(change.commit(runner, runner.blocking())).await
}
