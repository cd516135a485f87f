//! DDL rules for temporary objects, and the ON COMMIT actions of temporary tables. No permanent table or view
//! depends on a temporary object.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{CatalogSnapshot, Relation, TableDesc};
use pontoon_catalog::names;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_engine::run::Runner;
use pontoon_parse::ddl::function::FunctionChange;
use pontoon_parse::statement::{Name, ObjectKind, SchemaChange};
use pontoon_parse::{OnCommit, TEMPORARY_SCHEMA_NAME};
use pontoon_types::Oid;

use crate::change::creation_target;
use crate::execute::Ddl;

fn invalid(message: &'static str) -> SqlError {
    SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message)
}

/// Whether a replay of the transaction can repeat the statement. Other changes of temporary objects may restart a
/// sequence, whose values a replay reuses.
pub fn is_repeatable(statement: &SchemaChange, catalog: &CatalogSnapshot, path: &[String]) -> bool {
    use SchemaChange::{CreateIndex, CreateTable, CreateTableAs, CreateView, Drop, Function};
    matches!(
        statement,
        CreateTable(_) | CreateTableAs(_) | CreateView(_) | CreateIndex(_) | Drop(_) | Function(_)
    ) && changes_only_temporary(statement, catalog, path)
}

/// Whether all targets of a statement are temporary objects, so that it takes no locks. Always false
/// for COMMENT and for statements on types, whatever their target.
pub fn changes_only_temporary(
    statement: &SchemaChange,
    catalog: &CatalogSnapshot,
    path: &[String],
) -> bool {
    let creates_temporary =
        |name| creation_target(catalog, path, name).is_ok_and(|(schema, ..)| schema == TEMPORARY);
    let is_temporary = |name: &Name| {
        let parts = names::split(catalog, name).ok();
        let found =
            parts.and_then(|(schema, name)| names::find(catalog, path, schema.as_deref(), &name));
        found.is_some_and(|relation| relation.schema() == TEMPORARY)
    };
    match statement {
        SchemaChange::CreateTable(s) => creates_temporary(&s.name),
        SchemaChange::CreateTableAs(s) => creates_temporary(&s.name),
        SchemaChange::CreateView(s) => creates_temporary(&s.name),
        SchemaChange::CreateSequence(s) => creates_temporary(&s.name),
        SchemaChange::CreateIndex(s) => is_temporary(&s.table),
        SchemaChange::AlterTable(s) => is_temporary(&s.name),
        SchemaChange::Rule(s) => is_temporary(&s.table),
        SchemaChange::Policy(s) => is_temporary(&s.table),
        SchemaChange::Trigger(s) => is_temporary(&s.table),
        SchemaChange::AlterSequence(s) => is_temporary(&s.name),
        SchemaChange::Truncate(s) => s.tables.iter().all(|(name, _)| is_temporary(name)),
        SchemaChange::Drop(s) => {
            !matches!(
                s.kind,
                ObjectKind::Schema
                    | ObjectKind::Type
                    | ObjectKind::Domain
                    | ObjectKind::Extension
                    | ObjectKind::Collation
            ) && s.names.iter().all(is_temporary)
        }
        SchemaChange::Function(change) => match &**change {
            FunctionChange::Create(create) => creates_temporary(&create.signature.name),
            FunctionChange::Drop { signatures, .. } => signatures
                .iter()
                .all(|own| own.name.0.len() > 1 && creates_temporary(&own.name)),
            FunctionChange::CreateComposed(create) => creates_temporary(&create.signature.name),
            FunctionChange::Alter(..)
            | FunctionChange::SetOptions(..)
            | FunctionChange::CreateCast(_)
            | FunctionChange::CreateEventTrigger(_)
            | FunctionChange::SetMode(..)
            | FunctionChange::CreateStatistics(_)
            | FunctionChange::SetTarget(..)
            | FunctionChange::AlterMapping(_) => false,
        },
        SchemaChange::Cluster(table, _) => table.as_ref().is_some_and(is_temporary),
        SchemaChange::CreateSchema(_)
        | SchemaChange::CreateEnum(..)
        | SchemaChange::CreateComposite(..)
        | SchemaChange::CreateRange(..)
        | SchemaChange::UpdateCatalog(_)
        | SchemaChange::AlterType(..)
        | SchemaChange::CreateDomain(..)
        | SchemaChange::AlterDomain(..)
        | SchemaChange::CreateExtension(_)
        | SchemaChange::AlterExtension(..)
        | SchemaChange::CreateCollation(_)
        | SchemaChange::AlterCollation(..)
        | SchemaChange::RenameSchema { .. }
        | SchemaChange::SchemaOwner(..)
        | SchemaChange::Database(..)
        | SchemaChange::Refresh(_)
        | SchemaChange::Reindex(_)
        | SchemaChange::Undrop(_)
        | SchemaChange::Access(_)
        | SchemaChange::Replication(_)
        | SchemaChange::Comment(_) => false,
    }
}

/// The ON COMMIT clause to store for a new table in `schema`; `None` for the default, PRESERVE ROWS.
pub(crate) fn on_commit_in(
    schema: Oid,
    clause: Option<OnCommit>,
) -> Result<Option<OnCommit>, SqlError> {
    if clause.is_some() && schema != TEMPORARY {
        return Err(invalid("ON COMMIT can only be used on temporary tables"));
    }
    Ok(clause.filter(|clause| *clause != OnCommit::PreserveRows))
}

/// Rejects a foreign key from `child` to `parent` whose referenced rows could disappear unchecked: a
/// temporary parent ends with the session, other sessions delete from a permanent parent without seeing a
/// temporary child, and ON COMMIT DELETE ROWS empties a parent while the child keeps its rows.
pub(crate) fn check_parent_lifetime(child: &TableDesc, parent: &TableDesc) -> Result<(), SqlError> {
    match (child.schema == TEMPORARY, parent.schema == TEMPORARY) {
        (false, true) => Err(invalid(
            "constraints on permanent tables may reference only permanent tables",
        )),
        (true, false) => Err(invalid(
            "constraints on temporary tables may reference only temporary tables",
        )),
        _ if parent.on_commit == Some(OnCommit::DeleteRows) && child.on_commit.is_none() => {
            let message = "unsupported ON COMMIT and foreign key combination";
            Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
        }
        _ => Ok(()),
    }
}

/// Empties and drops the tables whose ON COMMIT says so.
pub fn apply_on_commit(runner: Runner, catalog: &Arc<CatalogSnapshot>) -> Result<(), SqlError> {
    let mut dropped = Vec::new();
    for table in catalog.tables.values() {
        match table.on_commit {
            Some(OnCommit::DeleteRows) => runner.txn.drop_private(table.storage, None),
            Some(OnCommit::Drop) => dropped.push(Relation::Table(Arc::clone(table))),
            Some(OnCommit::PreserveRows) | None => {}
        }
    }
    if dropped.is_empty() {
        return Ok(());
    }
    Ddl::new(runner, catalog).drop_relations(&dropped, true)
}

impl Ddl {
    fn any_is_temporary(&self, relations: &[Oid]) -> bool {
        let mut relations = relations
            .iter()
            .filter_map(|oid| self.catalog().relation(*oid));
        relations.any(|relation| relation.schema() == TEMPORARY)
    }

    /// The schema OID, schema name and name of a new view, from its name as `written` in the statement. The
    /// view is temporary if a relation that it `reads` is.
    pub(crate) fn view_creation_target(
        &mut self,
        written: &Name,
        reads: &[Oid],
    ) -> Result<(Oid, String, String), SqlError> {
        let (schema, schema_name, name) =
            creation_target(self.catalog(), self.search_path(), written)?;
        if schema == TEMPORARY || !self.any_is_temporary(reads) {
            return Ok((schema, schema_name, name));
        }
        if written.0.len() > 1 {
            return Err(invalid(
                "cannot create temporary relation in non-temporary schema",
            ));
        }
        let message = format!("view \"{name}\" will be a temporary view");
        self.notice(SqlState::SUCCESSFUL_COMPLETION, message);
        Ok((TEMPORARY, TEMPORARY_SCHEMA_NAME.to_owned(), name))
    }

    /// Refuses a materialized view that is temporary, or reads something that is.
    pub(crate) fn check_permanent(&self, view: &TableDesc) -> Result<(), SqlError> {
        if view.schema == TEMPORARY || self.any_is_temporary(&view.depends) {
            let message = "materialized views must not use temporary tables or views";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        Ok(())
    }
}
