//! The table locks that a schema change takes before and while it runs: on the relations that it names, in
//! PostgreSQL's modes, and on those whose rows it reads. The rest follows from what it has changed
//! ([`pontoon_catalog::locks`]).

use futures::FutureExt;
use pontoon_base::error::SqlError;
use pontoon_base::privileges::Privileges;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::Relation;
use pontoon_catalog::locks::LockSet;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::store::rows::RowKind;
use pontoon_catalog::table::key::table_span;
use pontoon_engine::catalog_view::is_ahead;
use pontoon_engine::session_locks::table_lock::Queueing;
use pontoon_exec::rerun;
use pontoon_kv::LockMode::{self, AccessExclusive, ShareRowExclusive, ShareUpdateExclusive};
use pontoon_parse::ddl::index::ReindexScope;
use pontoon_parse::ddl::inheritance::Relink;
use pontoon_parse::ddl::trigger::TriggerAction;
use pontoon_parse::ddl::tuning::{Tune, TuneColumn};
use pontoon_parse::statement::{
    AlterAction, AlterTable, ConstraintKind, Name, ObjectKind, SchemaChange,
};
use pontoon_types::Oid;

use super::execute::Ddl;

/// A relation that a statement names, the mode of its lock, and whether that extends to its descendants.
type NamedLock<'a> = (&'a Name, LockMode, bool);

/// The mode for an action, and whether the action reaches the children.
fn action_lock(kind: ObjectKind, action: &AlterAction) -> (LockMode, bool) {
    match action {
        _ if kind == ObjectKind::Index => (ShareUpdateExclusive, false),
        AlterAction::ValidateConstraint(_)
        | AlterAction::SetOptions(_)
        | AlterAction::ResetOptions(_)
        | AlterAction::Relink(Relink::Attach(..) | Relink::Finalize(_))
        | AlterAction::Tune(Tune::Cluster(_) | Tune::Key(..))
        | AlterAction::Tune(Tune::Column(
            _,
            TuneColumn::Statistics(_) | TuneColumn::SetOptions(_) | TuneColumn::ResetOptions(_),
        )) => (ShareUpdateExclusive, false),
        AlterAction::AddConstraint(own) if matches!(own.kind, ConstraintKind::ForeignKey(_)) => {
            (ShareRowExclusive, false)
        }
        AlterAction::EnableTriggers(..) => (ShareRowExclusive, false),
        AlterAction::AddColumn { .. }
        | AlterAction::DropColumn { .. }
        | AlterAction::RenameColumn(..)
        | AlterAction::SetType { .. }
        | AlterAction::SetNotNull(..) => (AccessExclusive, true),
        _ => (AccessExclusive, false),
    }
}

fn alter_table_locks(alter: &AlterTable) -> Vec<NamedLock<'_>> {
    let own = alter
        .actions
        .iter()
        .map(|action| action_lock(alter.kind, action))
        .max();
    let mut locks =
        Vec::from_iter(own.map(|(mode, descends)| (&alter.name, mode, descends && !alter.only)));
    for action in &alter.actions {
        if let AlterAction::Relink(Relink::Attach(name, _) | Relink::Detach { name, .. }) = action {
            locks.push((name, AccessExclusive, true));
        }
    }
    locks
}

fn named_locks(statement: &SchemaChange) -> Vec<NamedLock<'_>> {
    use ObjectKind::{Index, MaterializedView, Sequence, Table, View};
    match statement {
        SchemaChange::AlterTable(alter) => alter_table_locks(alter),
        SchemaChange::AlterSequence(alter) => vec![(&alter.name, ShareRowExclusive, false)],
        // PostgreSQL's SHARE, and the right to change the descriptor.
        SchemaChange::CreateIndex(create) => vec![(&create.table, ShareRowExclusive, false)],
        SchemaChange::CreateTable(create) if create.bound.is_some() && !create.if_not_exists => {
            create
                .parents
                .iter()
                .map(|name| (name, AccessExclusive, false))
                .collect()
        }
        SchemaChange::Drop(drop)
            if matches!(
                drop.kind,
                Table | View | MaterializedView | Index | Sequence
            ) =>
        {
            drop.names
                .iter()
                .map(|name| (name, AccessExclusive, false))
                .collect()
        }
        SchemaChange::Truncate(truncate) => truncate
            .tables
            .iter()
            .map(|(name, only)| (name, AccessExclusive, !only))
            .collect(),
        SchemaChange::Refresh(refresh) if refresh.concurrently => {
            vec![(&refresh.name, LockMode::Exclusive, false)]
        }
        SchemaChange::Refresh(refresh) => vec![(&refresh.name, AccessExclusive, false)],
        SchemaChange::Cluster(Some(table), _) => vec![(table, AccessExclusive, false)],
        SchemaChange::Reindex(reindex)
            if matches!(reindex.scope, ReindexScope::Table | ReindexScope::Index) =>
        {
            vec![(&reindex.name, ShareRowExclusive, false)]
        }
        SchemaChange::Trigger(change) => match change.action {
            TriggerAction::Create(_) => vec![(&change.table, ShareRowExclusive, false)],
            _ => vec![(&change.table, AccessExclusive, false)],
        },
        SchemaChange::Rule(change) => vec![(&change.table, AccessExclusive, false)],
        SchemaChange::Policy(change) => vec![(&change.table, AccessExclusive, false)],
        _ => Vec::new(),
    }
}

fn detaches_concurrently(alter: &AlterTable) -> bool {
    matches!(
        alter.actions[..],
        [AlterAction::Relink(Relink::Detach {
            concurrently: true,
            ..
        })]
    )
}

impl Ddl {
    /// How the statement waits. With CONCURRENTLY it holds up no writer for long.
    pub(super) fn queueing(&self, statement: &SchemaChange) -> Queueing {
        let is_concurrent = match statement {
            SchemaChange::CreateIndex(create) => create.concurrently,
            SchemaChange::Reindex(reindex) => reindex.concurrently,
            SchemaChange::Drop(drop) => drop.concurrently,
            SchemaChange::AlterTable(alter) => detaches_concurrently(alter),
            _ => false,
        };
        if is_concurrent {
            Queueing::Yielding
        } else {
            self.runner.blocking()
        }
    }

    /// The permanent relation to lock for a name. The statement reports a name that it cannot use; a role without
    /// the right to run it holds up nothing.
    fn lockable(&self, name: &Name, statement: &SchemaChange) -> Option<Securable> {
        let relation = self
            .find(name)
            .ok()?
            .filter(|own| own.schema() != TEMPORARY)?;
        if let (Relation::Index(..), SchemaChange::AlterTable(_)) = (&relation, statement) {
            return None;
        }
        let (relation, rights) = (Securable::from(relation), self.rights());
        let is_allowed = match statement {
            SchemaChange::Truncate(_) => rights.has(&relation, Privileges::TRUNCATE),
            _ => rights.has_privileges_of(relation.owner()),
        };
        is_allowed.then_some(relation)
    }

    /// Locks the relations that the statement names.
    ///
    /// # Errors
    /// [`rerun`] if a lock is new, since the names may have another meaning by now.
    pub(super) async fn lock_named(&self, statement: &SchemaChange) -> Result<(), SqlError> {
        let (catalog, queueing, mut is_new) = (self.catalog(), self.queueing(statement), false);
        // Its first run only checks, and then waits for the table's readers, who may yet write.
        if let SchemaChange::AlterTable(alter) = statement
            && detaches_concurrently(alter)
            && let Some(Securable::Relation(table)) = self.lockable(&alter.name, statement)
            && self.runner.unawaited_readers(&table).is_some()
        {
            return Ok(());
        }
        for (name, mode, descends) in named_locks(statement) {
            let Some(relation) = self.lockable(name, statement) else {
                continue;
            };
            let descendants = match &relation {
                Securable::Relation(table) if descends => {
                    Vec::from_iter(catalog.descendants(table).iter().map(|own| own.oid))
                }
                _ => Vec::new(),
            };
            // Writers, too, lock a parent before its children.
            for tables in [vec![relation.oid()], descendants] {
                let locks = LockSet::of_objects(catalog.database, tables, mode);
                is_new |= self.runner.lock_objects(&locks, catalog, queueing).await?;
            }
        }
        if is_new { Err(rerun()) } else { Ok(()) }
    }

    /// Whether all writers since the snapshot have enforced the NOT VALID constraints of a table, so that their
    /// validation needs no lock. That validation reads the tables `scanned`.
    pub(super) async fn are_constraints_enforced(
        &self,
        table: Oid,
        scanned: &[Oid],
    ) -> Result<bool, SqlError> {
        let (shared, txn) = (&self.runner.shared, &self.runner.txn);
        if shared.excludes_writers_of(table) {
            return Ok(false);
        }
        if !is_ahead(txn, self.catalog()) {
            return Ok(true);
        }
        // A change of any other object puts the catalog ahead, too.
        let (snapshot, committed) = (
            shared.catalog_of_snapshot(txn).await?,
            self.change.before().committed(),
        );
        Ok(scanned
            .iter()
            .all(|oid| snapshot.agrees_on(committed, (RowKind::Table, *oid))))
    }

    /// Keeps writers out of a table or sequence whose data the statement is about to read, until the transaction ends,
    /// and moves the read timestamp past their commits.
    pub(super) async fn lock_out_writers(&self, relation: Oid) -> Result<(), SqlError> {
        self.lock_and_advance(relation).boxed().await
    }

    async fn lock_and_advance(&self, oid: Oid) -> Result<(), SqlError> {
        let (runner, before) = (&self.runner, self.change.before().committed());
        // No other transaction can write a temporary relation, or one that this transaction has created.
        let Some(relation) = before.relation(oid).filter(|own| own.schema() != TEMPORARY) else {
            return Ok(());
        };
        let locks = LockSet::of_objects(before.database, [oid], ShareRowExclusive);
        if runner
            .lock_objects(&locks, before, runner.blocking())
            .await?
        {
            let (_, newest) = runner.shared.refresh_catalog().await?;
            if [RowKind::Table, RowKind::Sequence]
                .iter()
                .any(|kind| !before.agrees_on(&newest, (*kind, oid)))
            {
                return Err(rerun());
            }
        }
        let Relation::Table(table) = relation else {
            return Ok(());
        };
        match runner.txn.advance().await {
            // With an outdated snapshot the statement fails now, while a retry can still keep the lock.
            Err(pontoon_kv::Error::Conflict { .. }) => Ok(runner
                .txn
                .guard(&[table_span(table.storage)])
                .await
                .map(drop)?),
            other => Ok(other?),
        }
    }
}
