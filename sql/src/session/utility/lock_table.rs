//! LOCK TABLE.
//!
//! In a read-only transaction, such as that of a dump, ACCESS SHARE takes no lock: a reader keeps its snapshot through
//! any schema change. The modes above ROW EXCLUSIVE also take an advisory lock on the table: clients use them to
//! exclude each other, and only an advisory lock outlasts the death of a leader.

use std::sync::Arc;

use futures::FutureExt;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{CatalogSnapshot, Relation, RelationKind, TableDesc};
use pontoon_catalog::locks::LockSet;
use pontoon_catalog::names;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_engine::dependencies::Dependencies;
use pontoon_engine::run::Runner;
use pontoon_engine::session_locks::advisory;
use pontoon_engine::session_locks::table_lock::Queueing;
use pontoon_kv::{LockMode, LockWait};
use pontoon_parse::statement::{LockTable, Name};
use pontoon_plan::result::Outcome;
use pontoon_types::context::advisory::{AdvisoryCall, AdvisoryLock};

use crate::session::state::Session;
use crate::session::statement::done;

fn not_available(table: &TableDesc) -> SqlError {
    let message = format!("could not obtain lock on relation \"{}\"", table.name);
    SqlError::new(SqlState::LOCK_NOT_AVAILABLE, message)
}

/// The privileges of which a mode needs one.
fn privileges_for(mode: LockMode) -> Privileges {
    let changes =
        Privileges::UPDATE | Privileges::DELETE | Privileges::TRUNCATE | Privileges::MAINTAIN;
    match mode {
        LockMode::AccessShare => changes | Privileges::INSERT | Privileges::SELECT,
        LockMode::RowExclusive => changes | Privileges::INSERT,
        _ => changes,
    }
}

fn named_relation(
    runner: &Runner,
    catalog: &CatalogSnapshot,
    name: &Name,
) -> Result<Arc<TableDesc>, SqlError> {
    runner.rights(catalog).check_qualifier(name)?;
    let (schema, relation) = names::split(catalog, name)?;
    match names::find(
        catalog,
        &runner.values.search_path,
        schema.as_deref(),
        &relation,
    ) {
        Some(Relation::Table(table) | Relation::View(table)) => Ok(table),
        Some(other) => Err(SqlError::new(
            SqlState::WRONG_OBJECT_TYPE,
            format!("cannot lock relation \"{}\"", other.name()),
        )),
        None => Err(names::missing(
            catalog,
            "relation",
            schema.as_deref(),
            &relation,
        )),
    }
}

/// The relation of a name, followed by its descendants or by the relations of its query.
fn relations_to_lock(
    runner: &Runner,
    catalog: &CatalogSnapshot,
    (name, only): &(Name, bool),
    mode: LockMode,
) -> Result<Vec<Arc<TableDesc>>, SqlError> {
    let user = runner.values.identity.current();
    let (mut pending, mut all) = (
        vec![(named_relation(runner, catalog, name)?, user)],
        Vec::<Arc<TableDesc>>::new(),
    );
    while let Some((table, role)) = pending.pop() {
        catalog.rights(role).check(
            &Securable::Relation(Arc::clone(&table)),
            privileges_for(mode),
        )?;
        if all.iter().any(|known| known.oid == table.oid) {
            continue;
        }
        let descends = !(*only && all.is_empty());
        all.push(Arc::clone(&table));
        if table.kind == RelationKind::View {
            let role = if table.is_option_on("security_invoker") {
                user
            } else {
                table.owner
            };
            let read = table
                .depends
                .iter()
                .filter_map(|oid| catalog.tables.get(oid));
            pending.extend(
                read.filter(|own| !own.is_materialized() && !own.is_composite())
                    .map(|own| (Arc::clone(own), role)),
            );
        } else if descends {
            all.extend(catalog.descendants(&table).into_iter().cloned());
        }
    }
    all.retain(|table| table.schema != TEMPORARY);
    Ok(all)
}

impl Session {
    pub(in crate::session) async fn lock_tables(
        &mut self,
        lock: &LockTable,
    ) -> Result<Outcome, SqlError> {
        self.require_block("LOCK TABLE")?;
        let interrupts = self.interrupts();
        for name in &lock.tables {
            let is_weakest = lock.mode == LockMode::AccessShare;
            if !is_weakest || !self.is_read_only() {
                interrupts.run(self.lock_table(name, lock).boxed()).await?;
            }
            if is_weakest {
                self.keep_columns(name).boxed().await?;
            }
        }
        done("LOCK TABLE")
    }

    /// Makes the writers of a statement's tables wait until its transaction ends, so that it cannot lose a further
    /// conflict over them. Returns whether it has taken a lock, after which the statement must start again.
    pub(in crate::session) async fn exclude_writers(
        &mut self,
        runner: &Runner,
        catalog: &CatalogSnapshot,
        used: &Dependencies,
    ) -> Result<bool, SqlError> {
        let is_shared = |oid: &_| {
            catalog
                .tables
                .get(oid)
                .is_some_and(|own| own.kind == RelationKind::Table && own.schema != TEMPORARY)
        };
        let locks = LockSet::of_objects(
            catalog.database,
            used.tables().filter(is_shared),
            LockMode::ShareRowExclusive,
        );
        let is_new = runner
            .lock_objects(&locks, catalog, Queueing::Blocking(runner.lock_wait()))
            .await?;
        if is_new {
            self.shared.refresh_catalog().await?;
            self.move_snapshot(&runner.txn).await?;
        }
        Ok(is_new)
    }

    /// Has the transaction's queries keep the columns that a table has in its snapshot.
    async fn keep_columns(&mut self, name: &(Name, bool)) -> Result<(), SqlError> {
        let tables = self
            .look_up(|runner, catalog| {
                relations_to_lock(runner, catalog, name, LockMode::AccessShare)
            })
            .await?;
        self.transaction()
            .used_tables
            .extend(tables.iter().map(|table| table.oid));
        Ok(())
    }

    async fn lock_table(&mut self, name: &(Name, bool), lock: &LockTable) -> Result<(), SqlError> {
        // After a new lock the name may mean another table.
        let (runner, catalog, tables) = loop {
            let (runner, catalog) = self.newest_for_lookup().await?;
            let tables = relations_to_lock(&runner, &catalog, name, lock.mode)?;
            let wait = if lock.nowait {
                LockWait::NoWait
            } else {
                runner.lock_wait()
            };
            let mut is_new = false;
            for table in &tables {
                let locks = LockSet::of_objects(catalog.database, [table.oid], lock.mode);
                is_new |= match runner
                    .lock_objects(&locks, &catalog, Queueing::Blocking(wait))
                    .await
                {
                    Err(error) if lock.nowait && error.state == SqlState::LOCK_NOT_AVAILABLE => {
                        return Err(not_available(table));
                    }
                    other => other?,
                };
            }
            if !is_new {
                break (runner, catalog, tables);
            }
            self.shared.refresh_catalog().await?;
        };
        if let Some(table) = tables
            .first()
            .filter(|_| lock.mode > LockMode::RowExclusive)
        {
            let take = AdvisoryCall::Take {
                lock: AdvisoryLock::of_table(table.oid),
                shared: lock.mode == LockMode::Share,
                in_transaction: true,
                waits: !lock.nowait,
            };
            if !Box::pin(advisory::call(&self.shared, take)).await? {
                return Err(not_available(table));
            }
        }
        self.transaction().has_locked_tables = true;
        self.move_snapshot(&runner.txn).await?;
        self.shared.note_writes_under(&runner.txn, &catalog);
        Ok(())
    }
}
