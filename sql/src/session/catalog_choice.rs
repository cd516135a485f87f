//! Chooses the catalog of a statement whose transaction is older than a schema change, and takes its table locks.
//!
//! As in PostgreSQL, a statement sees tables and columns that were committed after its transaction began. But readers
//! hold no locks here, so a query keeps the definitions of its snapshot where a newer one would take something away.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{CatalogSnapshot, ColumnDesc, TableDesc};
use pontoon_catalog::names;
use pontoon_catalog::store::uncommitted::schema_conflict;
use pontoon_engine::catalog_view::{is_ahead, valid_at};
use pontoon_engine::dependencies::Dependencies;
use pontoon_engine::run::Runner;
use pontoon_exec::write::table_lock::NoteOutcome;
use pontoon_kv::{IsolationLevel, LockMode, Timestamp, Txn};
use pontoon_parse::Statement;
use pontoon_types::Oid;

use super::state::Session;

/// Binds a statement to a catalog.
pub(super) type TrialBind<'a> =
    dyn Fn(&Runner, &Arc<CatalogSnapshot>) -> Result<Arc<Dependencies>, SqlError> + Sync + 'a;

/// Whether a query of `old` finds the same rows and columns in `new`, and perhaps further columns.
fn is_kept(old: &TableDesc, new: &TableDesc) -> bool {
    let has = |old: &ColumnDesc| {
        new.live_columns()
            .any(|(_, own)| (own.attnum, &own.name, own.ty) == (old.attnum, &old.name, old.ty))
    };
    (
        old.storage,
        &old.schema_name,
        &old.name,
        &old.view,
        &old.inheritance.children,
    ) == (
        new.storage,
        &new.schema_name,
        &new.name,
        &new.view,
        &new.inheritance.children,
    ) && old.live_columns().all(|(_, column)| has(column))
}

/// Whether all reads of the transaction are validated.
pub(super) fn is_validated(txn: &Txn) -> bool {
    txn.options().isolation == IsolationLevel::Serializable
        && !txn.options().read_only
        && txn.options().snapshot.is_none()
}

/// Waits for contended locks. The statement then begins again, and sees the rows that their holders have written.
async fn wait_for_locks(runner: &Runner, locks: &[(Oid, LockMode)]) -> Result<(), SqlError> {
    runner.txn.require_fresh_start()?;
    let waiting = async {
        runner
            .shared
            .wait_for_locks(locks, runner.lock_wait())
            .await?;
        Ok(runner.txn.catch_up().await.map(drop)?)
    };
    runner.interrupts.run(waiting.boxed()).await
}

impl Session {
    /// Moves the read timestamp to now if the isolation level allows it; returns whether it has.
    pub(super) async fn move_snapshot(&mut self, txn: &Txn) -> Result<bool, SqlError> {
        let options = txn.options();
        if self.shares_snapshot() || options.as_of.or(options.snapshot).is_some() {
            return Ok(false);
        }
        if is_validated(txn) {
            return match txn.advance().await {
                Err(pontoon_kv::Error::Conflict { .. }) => Ok(false),
                other => Ok(other.map(|()| true)?),
            };
        }
        let is_free = options.isolation == IsolationLevel::ReadCommitted
            || self.transaction().statements == 0;
        if is_free {
            txn.renew_snapshot().await?;
        }
        Ok(is_free)
    }

    /// Makes `catalog` that of the current statement.
    pub(super) fn adopt_catalog(&mut self, catalog: &Arc<CatalogSnapshot>) {
        self.transaction().catalog = Some(Arc::clone(catalog));
        let role = self.shared.settings().current().identity.current();
        self.last_rights = (
            role,
            (!catalog.rights(role).is_superuser()).then(|| Arc::clone(catalog)),
        );
        self.result_catalog = (!catalog.types.is_empty()).then(|| Arc::clone(catalog));
    }

    /// Makes the newest catalog that of the current statement.
    pub(super) async fn adopt_newest(
        &mut self,
        txn: &Txn,
        own: &Arc<CatalogSnapshot>,
    ) -> Result<Arc<CatalogSnapshot>, SqlError> {
        let catalog = self.shared.newest_catalog(txn, own).boxed().await?;
        let catalog = self.shared.with_present(catalog, txn).await?;
        self.adopt_catalog(&catalog);
        Ok(catalog)
    }

    /// [`Self::catalog_for_lookup`] with all that the node knows to be committed.
    pub(super) fn newest_for_lookup(
        &mut self,
    ) -> BoxFuture<'_, Result<(Runner, Arc<CatalogSnapshot>), SqlError>> {
        Box::pin(async move {
            let (runner, catalog) = self.catalog_for_lookup().await?;
            if !self.is_out_of_step(&runner.txn, &catalog) {
                return Ok((runner, catalog));
            }
            let catalog = self.adopt_newest(&runner.txn, &catalog).await?;
            Ok((self.runner(runner.txn), catalog))
        })
    }

    /// The result of `find` in the catalog of the snapshot or, if it fails there, in the newest one.
    pub(super) async fn look_up<T>(
        &mut self,
        find: impl Fn(&Runner, &CatalogSnapshot) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let (runner, catalog) = self.catalog_for_lookup().await?;
        if let Ok(found) = find(&runner, &catalog) {
            return Ok(found);
        }
        let (runner, catalog) = self.newest_for_lookup().await?;
        find(&runner, &catalog)
    }

    /// Whether the session's transaction may have more than one catalog.
    fn is_out_of_step(&self, txn: &Txn, catalog: &CatalogSnapshot) -> bool {
        let is_behind = self.shared.is_behind(txn, catalog) && txn.options().snapshot.is_none();
        (is_behind || is_ahead(txn, catalog))
            && self.transaction.as_ref().is_some_and(|tx| tx.txn.is_some())
    }

    /// Replaces the catalog with which a statement has begun by the one to which it is to be bound.
    pub(super) async fn choose_catalog(
        &mut self,
        runner: &mut Runner,
        catalog: &mut Arc<CatalogSnapshot>,
        bind: &TrialBind<'_>,
    ) -> Result<(), SqlError> {
        if self.is_out_of_step(&runner.txn, catalog) {
            let chosen = self
                .chosen_catalog(runner, Arc::clone(catalog), bind)
                .boxed();
            *catalog = runner.interrupts.run(chosen).await?;
            *runner = self.runner(runner.txn.clone());
        }
        Ok(())
    }

    async fn chosen_catalog(
        &mut self,
        runner: &Runner,
        mut catalog: Arc<CatalogSnapshot>,
        bind: &TrialBind<'_>,
    ) -> Result<Arc<CatalogSnapshot>, SqlError> {
        let txn = &runner.txn;
        let newest = self.shared.newest_catalog(txn, &catalog).await?;
        let snapshot = self.shared.catalog_of_snapshot(txn).await?;
        if newest.committed().version == snapshot.version {
            return Ok(catalog);
        }
        // A failure is reported if the newest catalog gives it too.
        let used = bind(runner, &catalog).ok();
        let is_affected = used.as_ref().is_none_or(|used| {
            (snapshot.roles != newest.committed().roles && !used.lists_catalog)
                || used.objects.iter().any(|id| {
                    !snapshot.agrees_on(newest.committed(), *id) && !catalog.is_temporary(*id)
                })
        });
        match used {
            // Functions such as `to_regclass` see the newest objects. A dump, which has locked its tables, needs
            // those of its snapshot.
            Some(used) if used.objects.is_empty() => {
                let keeps_snapshot = used.lists_catalog
                    || (runner.read_only && !self.transaction().used_tables.is_empty());
                return if keeps_snapshot {
                    Ok(catalog)
                } else {
                    self.adopt_newest(txn, &newest).await
                };
            }
            Some(used)
                if !is_affected
                    || (!used.is_write && self.loses_anything(&used, &catalog, &newest)) =>
            {
                return self.shared.readable_catalog(txn, &catalog, &used).await;
            }
            _ => {}
        }
        let has_moved = self.move_snapshot(txn).await?;
        catalog = self.adopt_newest(txn, &newest).await?;
        if !is_ahead(txn, &catalog) {
            return Ok(catalog);
        }
        let used = bind(&self.runner(txn.clone()), &catalog)?;
        // The commit would fail.
        if used.is_write && !has_moved && is_validated(txn) {
            return Err(schema_conflict());
        }
        self.shared.readable_catalog(txn, &catalog, &used).await
    }

    /// Whether a query would lose something of its tables with `newest`, or see other columns than it has before.
    fn loses_anything(
        &mut self,
        used: &Dependencies,
        catalog: &CatalogSnapshot,
        newest: &CatalogSnapshot,
    ) -> bool {
        let used_before = &self.transaction().used_tables;
        used.tables()
            .filter_map(|oid| catalog.tables.get(&oid))
            .any(|old| {
                newest.tables.get(&old.oid).is_none_or(|new| {
                    !is_kept(old, new)
                        || (old.columns.len() != new.columns.len()
                            && used_before.contains(&old.oid))
                })
            })
    }

    /// Obtains the table locks of a bound statement. Returns false if the statement must begin again, since a schema
    /// change may have ended after the node's last one was `known`.
    pub(super) async fn lock_tables_of(
        &mut self,
        runner: &Runner,
        used: &Dependencies,
        known: Timestamp,
    ) -> Result<bool, SqlError> {
        match self.shared.note_locks(&used.locks) {
            NoteOutcome::Held => Ok(true),
            NoteOutcome::Noted => Ok(self.shared.last_catalog_change() == known),
            NoteOutcome::Contended => wait_for_locks(runner, &used.locks).await.map(|()| false),
        }
    }

    /// Waits for the lock on the target of a write before that is bound, since the holder may be adding its columns.
    /// Returns whether the statement must begin again.
    pub(super) async fn wait_for_target(
        &mut self,
        statement: &Statement,
        runner: &Runner,
        catalog: &CatalogSnapshot,
    ) -> Result<bool, SqlError> {
        let contended = &runner.shared.engine.node_resources.contended_tables;
        let name = match statement {
            _ if runner.read_only || contended.is_empty() => return Ok(false),
            Statement::Insert(insert) => &insert.table,
            Statement::Update(update) => &update.table,
            Statement::Delete(delete) => &delete.table,
            Statement::Merge(merge) => &merge.table,
            _ => return Ok(false),
        };
        let Ok(table) = names::table(catalog, &runner.values.search_path, name) else {
            return Ok(false);
        };
        let locks = [(table.oid, LockMode::RowExclusive)];
        let is_contended = contended.contains(catalog.database, table.oid)
            && self.shared.note_locks(&locks) != NoteOutcome::Held;
        if is_contended {
            // The end of this transaction releases the lock of a Parse.
            self.transaction();
            wait_for_locks(runner, &locks).await?;
        }
        Ok(is_contended)
    }

    /// Begins a statement that cannot be run again: chooses its catalog and obtains its table locks.
    pub(super) async fn begin_locked(
        &mut self,
        bind: &TrialBind<'_>,
    ) -> Result<(Runner, Arc<CatalogSnapshot>), SqlError> {
        // Each further turn has obtained another lock.
        loop {
            let (txn, mut catalog) = self.begin_kv_statement().await?;
            let (mut runner, known) = (self.runner(txn), self.shared.last_catalog_change());
            self.choose_catalog(&mut runner, &mut catalog, bind).await?;
            let (used, at) = (bind(&runner, &catalog)?, valid_at(&runner.txn, &catalog));
            if self.lock_tables_of(&runner, &used, known).await? {
                used.require_unchanged(&runner.txn, at);
                return Ok((runner, catalog));
            }
        }
    }
}
