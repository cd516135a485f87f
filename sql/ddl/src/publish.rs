//! Writes a transaction's catalog changes to the store, just before its commit.
//!
//! Invariant: every change of a permanent object also increments the *version row*, as of the timestamp up to which
//! it was checked against the others. So it commits only if the catalog is still the one that it was checked against.
//! A lock on that row makes commits queue instead of fail.

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::store::recent::RecentChanges;
use pontoon_catalog::store::rows;
use pontoon_catalog::store::uncommitted::{UncommittedChanges, schema_conflict};
use pontoon_engine::context::SharedSession;
use pontoon_engine::run::Runner;
use pontoon_engine::session_locks::table_lock::Queueing;
use pontoon_kv::{LockMode, LockWait, ObjectLocks, Txn};

use super::change::CatalogChange;

/// Whether the changes conflict with any that `reader` sees. `newest` is its catalog of the session's database.
pub(super) async fn is_outdated(
    own: &UncommittedChanges,
    shared: &SharedSession,
    reader: &Txn,
    newest: &CatalogSnapshot,
) -> Result<bool, SqlError> {
    for old in Vec::from_iter(own.other_databases.values()) {
        if own.conflict_with(
            old,
            &*shared.engine.catalogs.of(old.database).load(reader).await?,
        ) {
            return Ok(true);
        }
    }
    Ok(own.conflict_with(&own.base, newest))
}

/// Buffers the rows of the changes in `txn`. The caller keeps the result until the commit has ended.
pub async fn publish(
    own: &UncommittedChanges,
    shared: &SharedSession,
    txn: &Txn,
) -> Result<ObjectLocks, SqlError> {
    let turn = shared.locks.begin_holder().await?;
    turn.lock(
        &[rows::version_key()],
        LockMode::AccessExclusive,
        LockWait::Wait(None),
    )
    .await?;
    let (reader, newest) = shared.refresh_catalog().await?;
    if is_outdated(own, shared, &reader, &newest).await? {
        return Err(schema_conflict());
    }
    let mut recent_row = None;
    if own.objects.keys().all(|(kind, _)| kind.is_relation()) {
        let mut recent = RecentChanges::read(&reader, newest.version).await?;
        recent.advance(newest.database, own.objects.keys().map(|(_, oid)| *oid));
        recent_row = Some(rows::encode(&recent)?);
    }
    let (at, version) = (reader.read_timestamp(), (newest.version + 1).to_be_bytes());
    txn.write_as_of(rows::version_key(), Some(version.to_vec().into()), at)?;
    txn.write_as_of(rows::recent_changes_key(), recent_row, at)?;
    for (key, row) in own.rows.iter() {
        txn.write_as_of(key.clone(), row.clone(), at)?;
    }
    Ok(turn)
}

/// Commits the transaction of a job's `runner`, with the changes that it has made in `catalog`.
pub async fn commit_catalog(
    runner: &Runner,
    catalog: Option<&CatalogSnapshot>,
) -> Result<(), SqlError> {
    let Some(own) = catalog.and_then(|catalog| catalog.uncommitted.as_ref()) else {
        return Ok(runner.txn.commit().await.map(drop)?);
    };
    let turn = publish(own, &runner.shared, &runner.txn).await?;
    runner.txn.commit().await?;
    drop(turn);
    runner.shared.announce_schema_change().await;
    Ok(())
}

impl CatalogChange {
    /// Finishes the change of a job, and commits the transaction of `runner`.
    pub async fn commit(self, runner: &Runner, queueing: Queueing) -> Result<(), SqlError> {
        let catalog = self.finish(runner, queueing).await?;
        commit_catalog(runner, catalog.as_deref()).await
    }
}
