//! Entry point for DDL: dispatches statements and holds their shared state.

use std::sync::Arc;

use futures::FutureExt;
use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_catalog::access::rights::Rights;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{CatalogSnapshot, PG_TOAST, Relation, TableDesc};
use pontoon_catalog::names;
use pontoon_catalog::settings::variables::reports_later_version;
use pontoon_catalog::types::type_scope::TypeScope;
use pontoon_engine::node::Engine;
use pontoon_engine::run::Runner;
use pontoon_engine::session_locks::table_lock::Queueing;
use pontoon_kv::Feature;
use pontoon_parse::statement::{Name, SchemaChange};
use pontoon_plan::result::CommandTag;
use pontoon_types::Oid;

use super::alteration::alter_passes::ColumnChanges;
use super::alteration::online::RewriteMode;
use super::change::CatalogChange;
use super::indexes::index_build::NewIndexBuild;

/// The result of a schema change.
pub struct DdlResult {
    /// The command tag.
    pub tag: CommandTag,
    /// The catalog as the transaction sees it from now on, if a permanent object changed.
    pub catalog: Option<Arc<CatalogSnapshot>>,
    /// The catalog on which the statement has run, with its changes, also those of temporary objects.
    pub outcome: Arc<CatalogSnapshot>,
    pub notices: Vec<SqlError>,
    /// The job to run after the commit.
    pub index_build: Option<NewIndexBuild>,
    /// The tables whose AFTER TRUNCATE triggers are still to fire.
    pub truncated: Vec<Arc<TableDesc>>,
    /// The table of CREATE TABLE AS, if its query may write and so has not run yet.
    pub unfilled: Option<Oid>,
}

/// The state of a running DDL statement.
pub(crate) struct Ddl {
    /// Runs queries in the statement's transaction, with the session's settings.
    pub(crate) runner: Runner,
    pub(crate) change: CatalogChange,
    pub(crate) notices: Vec<SqlError>,
    /// The statement is the whole transaction, which commits as soon as it returns.
    pub(super) is_whole_txn: bool,
    /// It runs in a transaction block or in a function.
    pub(super) is_in_block: bool,
    pub(super) index_build: Option<NewIndexBuild>,
    pub(super) unfilled: Option<Oid>,
    /// Set while ALTER TABLE changes columns.
    pub(super) column_changes: Option<ColumnChanges>,
    pub(super) rewrite_mode: RewriteMode,
}

/// Runs a schema change.
///
/// # Errors
/// [`rerun`](pontoon_exec::rerun) if `catalog` may be out of date. The caller undoes the writes and keeps the locks.
pub async fn execute(
    statement: &SchemaChange,
    runner: Runner,
    catalog: Arc<CatalogSnapshot>,
    is_whole_txn: bool,
    is_in_block: bool,
) -> Result<DdlResult, SqlError> {
    let mut ddl = Ddl::new(runner, &catalog);
    (ddl.is_whole_txn, ddl.is_in_block) = (is_whole_txn, is_in_block);
    ddl.run(statement).await
}

impl Ddl {
    pub(super) fn new(runner: Runner, catalog: &Arc<CatalogSnapshot>) -> Self {
        Self {
            change: CatalogChange::begin(&runner.txn, catalog),
            runner,
            notices: Vec::new(),
            is_whole_txn: false,
            is_in_block: false,
            index_build: None,
            unfilled: None,
            column_changes: None,
            rewrite_mode: RewriteMode::Inline,
        }
    }

    /// Fails until all nodes know a stored form.
    pub(crate) fn require_feature(&self, feature: Feature) -> Result<(), SqlError> {
        match self.runner.txn.supports(feature) {
            true => Ok(()),
            false => Err(crate::definitions::upgrade_unfinished()),
        }
    }

    /// Whether the session reports PostgreSQL 18.
    pub(crate) fn reports_later_version(&self) -> bool {
        reports_later_version(&*self.runner.eval(self.change.before()))
    }

    /// See [`execute`].
    pub(super) async fn run(mut self, statement: &SchemaChange) -> Result<DdlResult, SqlError> {
        self.authorize(statement)?;
        self.lock_named(statement).boxed().await?;
        let own_name = |()| CommandTag::from(statement.name());
        let mut truncated = Vec::new();
        let tag: CommandTag = match statement {
            SchemaChange::CreateTable(s) => self.create_table(s).await?.into(),
            SchemaChange::CreateTableAs(s) => self.create_table_as(s).await?,
            SchemaChange::Drop(s) => self.drop(s).await?.into(),
            SchemaChange::AlterTable(s) => self.alter_table(s).await?.into(),
            SchemaChange::CreateIndex(s) => self.create_index(s).await?.into(),
            SchemaChange::Reindex(s) => self.reindex(s).await.map(own_name)?,
            SchemaChange::CreateSequence(s) => self.create_sequence(s).await?.into(),
            SchemaChange::AlterSequence(s) => self.alter_sequence(s).await?.into(),
            SchemaChange::CreateView(s) => self.create_view(s).await?.into(),
            SchemaChange::CreateEnum(name, labels) => self.create_enum(name, labels).await?.into(),
            SchemaChange::CreateComposite(name, defs) => {
                self.create_composite(name, defs).await.map(own_name)?
            }
            SchemaChange::CreateRange(name, def) => {
                self.create_range(name, def).await.map(own_name)?
            }
            SchemaChange::CreateDomain(name, def) => self.create_domain(name, def).await?.into(),
            SchemaChange::AlterDomain(name, action) => {
                self.alter_domain(name, action).await?.into()
            }
            SchemaChange::AlterType(name, action) => self.alter_type(name, action).await?.into(),
            SchemaChange::CreateExtension(s) => self.create_extension(s).await.map(own_name)?,
            SchemaChange::AlterExtension(name, action) => {
                self.alter_extension(name, action).map(own_name)?
            }
            SchemaChange::CreateCollation(s) => self.create_collation(s).await.map(own_name)?,
            SchemaChange::AlterCollation(name, action) => {
                self.alter_collation(name, action.as_ref()).map(own_name)?
            }
            SchemaChange::CreateSchema(s) => self.create_schema(s).await?.into(),
            SchemaChange::RenameSchema { name, to } => self.rename_schema(name, to)?.into(),
            SchemaChange::SchemaOwner(name, role) => self
                .change_owner(Securable::Schema(self.schema(&name.value)?), role)
                .map(own_name)?,
            SchemaChange::Database(name, command) => {
                self.execute_database_command(name, command).await?.into()
            }
            SchemaChange::Cluster(table, index) => {
                self.cluster(table.as_ref(), index.as_ref()).map(own_name)?
            }
            SchemaChange::UpdateCatalog(s) => Box::pin(self.update_catalog(s)).await?,
            SchemaChange::Refresh(s) => self.refresh(s).await?.into(),
            SchemaChange::Truncate(s) => {
                truncated = self.truncate(s).await?;
                "TRUNCATE TABLE".into()
            }
            SchemaChange::Undrop(name) => self.undrop(name).await?.into(),
            SchemaChange::Comment(s) => self.comment(s)?.into(),
            SchemaChange::Access(s) => Box::pin(self.change_access(s)).await.map(own_name)?,
            SchemaChange::Function(s) => Box::pin(self.change_function(s)).await.map(own_name)?,
            SchemaChange::Trigger(s) => Box::pin(self.change_trigger(s)).await.map(own_name)?,
            SchemaChange::Rule(s) => Box::pin(self.change_rule(s)).await.map(own_name)?,
            SchemaChange::Policy(s) => Box::pin(self.change_policy(s)).await.map(own_name)?,
            SchemaChange::Replication(s) => return Box::pin(self.run_replication(s)).await,
        };
        let queueing = self.queueing(statement);
        let done = self.finish(tag, queueing).await?;
        Ok(DdlResult { truncated, ..done })
    }

    /// Completes the changes of the statement, and takes their locks.
    pub(crate) async fn finish(
        mut self,
        tag: CommandTag,
        queueing: Queueing,
    ) -> Result<DdlResult, SqlError> {
        self.check_not_null_names()?;
        self.store_large_objects().await?;
        self.drop_orphaned_statistics()?;
        self.follow_row_types().await?;
        self.store_definitions().await?;
        Ok(DdlResult {
            tag,
            truncated: Vec::new(),
            unfilled: self.unfilled,
            outcome: self.change.snapshot_so_far(),
            catalog: self.change.finish(&self.runner, queueing).boxed().await?,
            notices: self.notices,
            index_build: self.index_build,
        })
    }
}

pontoon_catalog::user_types_by_scope!(Ddl);

impl TypeScope for Ddl {
    fn lookup_role(&self) -> Option<Oid> {
        Some(self.user())
    }

    fn scope(&self) -> (&CatalogSnapshot, &[String]) {
        (self.catalog(), self.search_path())
    }
}

impl Ddl {
    pub(crate) fn engine(&self) -> &Arc<Engine> {
        &self.runner.shared.engine
    }

    /// Allocates an OID for a new object.
    pub(crate) async fn new_oid(&self) -> Result<Oid, SqlError> {
        let floor = self.catalog().roles.login.oid_floor;
        self.engine().oids.next(&self.engine().db, floor).await
    }

    pub(crate) fn search_path(&self) -> &[String] {
        &self.runner.values.search_path
    }

    pub(crate) fn catalog(&self) -> &CatalogSnapshot {
        self.change.catalog()
    }

    /// The current role.
    pub(super) fn user(&self) -> Oid {
        self.runner.values.identity.current()
    }

    pub(super) fn rights(&self) -> Rights<'_> {
        self.runner.rights(self.catalog())
    }

    /// Queues a WARNING for the client.
    pub(super) fn warn(&mut self, state: SqlState, message: String) {
        self.notices
            .push(SqlError::notice(Severity::Warning, state, message));
    }

    /// Queues a NOTICE for the client.
    pub(crate) fn notice(&mut self, state: SqlState, message: String) {
        self.notices
            .push(SqlError::notice(Severity::Notice, state, message));
    }

    /// The relation of that name, `None` if there is none.
    pub(crate) fn find(&self, name: &Name) -> Result<Option<Relation>, SqlError> {
        let (schema, relation) = names::split(self.catalog(), name)?;
        if let Some(schema) = &schema
            && (pontoon_engine::node::virtual_table(schema, &relation).is_some()
                || self.catalog().schema_named(schema) == Some(PG_TOAST)
                    && self.catalog().relation_in(PG_TOAST, &relation).is_some())
        {
            return Err(SqlError::new(
                SqlState::INSUFFICIENT_PRIVILEGE,
                format!("permission denied: \"{relation}\" is a system catalog"),
            ));
        }
        self.rights().check_qualifier(name)?;
        Ok(names::find(
            self.catalog(),
            self.search_path(),
            schema.as_deref(),
            &relation,
        ))
    }

    /// The error for a name that does not exist; `what` is the kind of object, such as "relation".
    pub(crate) fn missing(&self, what: &str, name: &Name) -> SqlError {
        match names::split(self.catalog(), name) {
            Ok((schema, relation)) => {
                names::missing(self.catalog(), what, schema.as_deref(), &relation)
            }
            Err(error) => error,
        }
    }

    /// The table of that name.
    pub(crate) fn table(&self, name: &Name) -> Result<Arc<TableDesc>, SqlError> {
        self.rights().check_qualifier(name)?;
        names::table(self.catalog(), self.search_path(), name)
    }

    /// The descriptor of the table with this OID, including this statement's changes so far.
    pub(crate) fn table_now(&self, oid: Oid) -> Result<Arc<TableDesc>, SqlError> {
        self.catalog()
            .tables
            .get(&oid)
            .map(Arc::clone)
            .ok_or_else(|| SqlError::internal("a table vanished while it was changed"))
    }

    /// A relation's name for messages, schema-qualified unless the search path finds it.
    pub(crate) fn display_name(&self, relation: &Relation) -> String {
        let found = names::find(self.catalog(), self.search_path(), None, relation.name());
        if found.is_some_and(|r| r.oid() == relation.oid()) {
            return relation.name().to_owned();
        }
        let schema = self.catalog().schemas.get(&relation.schema());
        format!(
            "{}.{}",
            schema.map_or("", |s| s.name.as_str()),
            relation.name()
        )
    }

    /// [`Self::any_row`] for the rows that violate a constraint. Writers go on if it `is_enforced` as NOT VALID.
    pub(super) async fn any_violation(
        &mut self,
        table: Oid,
        sql: &str,
        is_enforced: bool,
    ) -> Result<bool, SqlError> {
        if !is_enforced || !self.are_constraints_enforced(table, &[table]).await? {
            return self.any_row(table, sql).await;
        }
        let reader = Runner {
            txn: self.runner.txn.unvalidated(),
            ..self.runner.clone()
        };
        Ok(!reader
            .query(&self.change.snapshot_so_far(), sql)
            .await?
            .is_empty())
    }

    /// Whether an internal query of `table`, against the modified catalog, returns a row.
    pub(crate) async fn any_row(&mut self, table: Oid, sql: &str) -> Result<bool, SqlError> {
        self.lock_out_writers(table).await?;
        let catalog = self.change.snapshot_so_far();
        Ok(!self.runner.query(&catalog, sql).await?.is_empty())
    }
}
