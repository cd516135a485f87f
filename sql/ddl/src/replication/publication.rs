//! The lists and parameters of publications, and what they forbid their tables.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_bind::StoredKind;
use pontoon_bind::definitions::stored::table_columns;
use pontoon_bind::tree::Expr;
use pontoon_catalog::access::rights::denied;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{FIRST_USER_OID, PG_CATALOG, PG_TOAST, Relation, TableDesc};
use pontoon_catalog::names;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::replication::desc::{
    Publication, PublicationEntry, PublishedActions, Recording, ReplicationDefinition,
    ReplicationDesc,
};
use pontoon_catalog::settings::variables::{option_flag, split_names};
use pontoon_catalog::stored_sql::column_reference::{ColumnKey, columns_in};
use pontoon_parse::ddl::publication::{
    ListChange, PublishedObjects, PublishedTable, ReplicationEnd,
};
use pontoon_parse::statement::StorageOption;
use pontoon_types::Oid;
use pontoon_types::registry::Volatility;
use sqlparser::ast::Ident;

use crate::drop::refuse_drop;
use crate::execute::Ddl;

fn syntax_error(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, message.into())
}

fn invalid(message: String, detail: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message).with_detail(detail.into())
}

fn actions_of(value: Option<&str>) -> Result<PublishedActions, SqlError> {
    let value = value.ok_or_else(|| syntax_error("publish requires a parameter"))?;
    let names = split_names(value);
    let mut actions = PublishedActions::default();
    for name in names.ok_or_else(|| syntax_error("invalid list syntax in parameter \"publish\""))? {
        *match name.as_str() {
            "insert" => &mut actions.insert,
            "update" => &mut actions.update,
            "delete" => &mut actions.delete,
            "truncate" => &mut actions.truncate,
            _ => {
                let message =
                    format!("unrecognized value for publication option \"publish\": \"{name}\"");
                return Err(syntax_error(message));
            }
        } = true;
    }
    Ok(actions)
}

fn set_parameters(
    publication: &mut Publication,
    parameters: &[StorageOption],
) -> Result<(), SqlError> {
    let mut seen = BTreeSet::new();
    for StorageOption { name, value } in parameters {
        match name.as_str() {
            _ if !seen.insert(name) => {
                return Err(syntax_error("conflicting or redundant options"));
            }
            "publish" => publication.actions = actions_of(value.as_deref())?,
            "publish_via_partition_root" => {
                publication.uses_root = option_flag(name, value.as_deref())?
            }
            _ => {
                return Err(syntax_error(format!(
                    "unrecognized publication parameter: \"{name}\""
                )));
            }
        }
    }
    Ok(())
}

/// What a row filter must not have. The sender evaluates it without the catalog of its time.
fn forbidden_in_filter(expr: &Expr) -> Option<&'static str> {
    let mut found = match expr {
        Expr::UserCall { .. } => {
            Some("User-defined or built-in mutable functions are not allowed.")
        }
        Expr::Call { function, .. }
            if function.volatility != Volatility::Immutable || function.oid.0 >= FIRST_USER_OID =>
        {
            Some("User-defined or built-in mutable functions are not allowed.")
        }
        _ if expr.ty().oid.0 >= FIRST_USER_OID => Some("User-defined types are not allowed."),
        _ => None,
    };
    expr.for_each_child(&mut |child| found = found.or_else(|| forbidden_in_filter(child)));
    found
}

fn column_list(table: &TableDesc, names: &[Ident]) -> Result<Vec<i16>, SqlError> {
    let mut attnums = BTreeSet::new();
    for Ident { value: name, .. } in names {
        let Some(column) = table.position_of(name).and_then(|at| table.columns.get(at)) else {
            let message = format!(
                "column \"{name}\" of relation \"{}\" does not exist",
                table.name
            );
            return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message));
        };
        if column.generated.is_some() {
            let message =
                format!("cannot use generated column \"{name}\" in publication column list");
            return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message));
        }
        if !attnums.insert(column.attnum) {
            let message = format!("duplicate column \"{name}\" in publication column list");
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
    }
    Ok(attnums.into_iter().collect())
}

fn uses_column(entry: &PublicationEntry, attnum: i16) -> bool {
    let mut filtered = entry.filter.iter().flat_map(|sql| columns_in(sql));
    entry.columns.iter().flatten().any(|own| *own == attnum)
        || filtered.any(|((_, own), _)| own == attnum)
}

impl Ddl {
    /// Has the next slot wait for the writers that do not know this change. For the present slots, it fails those that
    /// cannot learn of it.
    pub(super) fn raise_generation(&mut self) -> Result<(), SqlError> {
        let old = self.catalog().recording().clone();
        let is_raised = old.generation > self.change.before().committed().recording().generation;
        let generation = old.generation + u32::from(!is_raised);
        if old.has_published {
            let key = Recording::publications_key(self.catalog().database);
            self.change
                .write_row(key, Some(generation.to_be_bytes().to_vec().into()))?;
        }
        self.change.put_recording(Recording { generation, ..old })
    }

    fn put_publication(
        &mut self,
        desc: ReplicationDesc,
        publication: Publication,
    ) -> Result<(), SqlError> {
        let definition = ReplicationDefinition::Publication(publication);
        self.change.put(ReplicationDesc { definition, ..desc })?;
        self.raise_generation()
    }

    pub(super) async fn create_publication(
        &mut self,
        name: &str,
        list: Option<&PublishedObjects>,
        parameters: &[StorageOption],
    ) -> Result<(), SqlError> {
        self.rights().check_database(Privileges::CREATE)?;
        if list.is_none() && !self.rights().is_superuser() {
            return Err(denied(
                "must be superuser to create FOR ALL TABLES publication",
            ));
        }
        self.check_no_replication(ReplicationEnd::Publication, name)?;
        let mut publication = Publication {
            has_all_tables: list.is_none(),
            actions: actions_of(Some("insert, update, delete, truncate"))?,
            uses_root: false,
            schemas: Vec::new(),
        };
        set_parameters(&mut publication, parameters)?;
        let desc = ReplicationDesc {
            oid: self.new_oid().await?,
            name: name.to_owned(),
            owner: self.user(),
            comment: None,
            definition: ReplicationDefinition::Publication(publication.clone()),
        };
        let Some(list) = list else {
            return self.put_publication(desc, publication);
        };
        if !list.schemas.is_empty() && !self.rights().is_superuser() {
            return Err(denied(
                "must be superuser to create FOR TABLES IN SCHEMA publication",
            ));
        }
        self.alter_published(desc, ListChange::Add, list).await
    }

    pub(super) fn set_publication(
        &mut self,
        desc: ReplicationDesc,
        parameters: &[StorageOption],
    ) -> Result<(), SqlError> {
        let mut publication = publication_of(&desc)?;
        set_parameters(&mut publication, parameters)?;
        for table in self.listed_tables(desc.oid) {
            let entry = table
                .entry_in(desc.oid)
                .filter(|_| table.is_partitioned() && !publication.uses_root);
            let what = match entry {
                Some(PublicationEntry {
                    filter: Some(_), ..
                }) => "a WHERE clause",
                Some(PublicationEntry {
                    columns: Some(_), ..
                }) => "a column list",
                _ => continue,
            };
            let parameter = "\"publish_via_partition_root\"";
            return Err(invalid(
                format!(
                    "cannot set parameter {parameter} to false for publication \"{}\"",
                    desc.name
                ),
                format!(
                    "The publication contains {what} for partitioned table \"{}\", which is not allowed when \
                     {parameter} is false.",
                    table.name
                ),
            ));
        }
        self.put_publication(desc, publication)
    }

    fn listed_tables(&self, publication: Oid) -> Vec<Arc<TableDesc>> {
        let tables = self.catalog().tables.values();
        tables
            .filter(|table| table.entry_in(publication).is_some())
            .cloned()
            .collect()
    }

    fn remove_entry(&mut self, table: &TableDesc, publication: Oid) -> Result<(), SqlError> {
        let mut new = TableDesc::clone(&*self.table_now(table.oid)?);
        new.publications
            .retain(|entry| entry.publication != publication);
        self.change.put_table(new).map(drop)
    }

    pub(crate) fn drop_publication(&mut self, desc: &ReplicationDesc) -> Result<(), SqlError> {
        for table in self.listed_tables(desc.oid) {
            self.remove_entry(&table, desc.oid)?;
        }
        self.change.remove(desc)?;
        self.raise_generation()
    }

    pub(super) async fn alter_published(
        &mut self,
        desc: ReplicationDesc,
        how: ListChange,
        list: &PublishedObjects,
    ) -> Result<(), SqlError> {
        let mut publication = publication_of(&desc)?;
        if how != ListChange::Drop && !list.schemas.is_empty() && !self.rights().is_superuser() {
            return Err(denied("must be superuser to add or set schemas"));
        }
        if publication.has_all_tables {
            let what = if list.schemas.is_empty() {
                "Tables"
            } else {
                "Schemas"
            };
            let message = format!("publication \"{}\" is defined as FOR ALL TABLES", desc.name);
            return Err(
                SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_detail(
                    format!(
                        "{what} cannot be added to or dropped from FOR ALL TABLES publications."
                    ),
                ),
            );
        }
        let tables = self.named_tables(&list.tables)?;
        if how == ListChange::Set {
            publication.schemas.clear();
            for table in self.listed_tables(desc.oid) {
                self.remove_entry(&table, desc.oid)?;
            }
        }
        self.alter_schemas((&desc, &mut publication), how, &list.schemas)
            .await?;
        for (table, written) in tables {
            match how {
                ListChange::Drop => self.drop_entry(desc.oid, &table, written)?,
                ListChange::Add | ListChange::Set => {
                    self.add_entry((&desc, &publication), &table, written)
                        .await?;
                }
            }
        }
        self.put_publication(desc, publication)
    }

    /// The tables of a list, with the inheriting tables of those without ONLY.
    fn named_tables<'l>(
        &self,
        list: &'l [PublishedTable],
    ) -> Result<Vec<(Arc<TableDesc>, &'l PublishedTable)>, SqlError> {
        let mut all: Vec<(Arc<TableDesc>, &PublishedTable)> = Vec::new();
        for written in list {
            let table = match self.find(&written.name)? {
                Some(Relation::Table(table)) if !table.is_materialized() => table,
                Some(other) => {
                    let kinds = other
                        .kind_name()
                        .replace("index", "indexe")
                        .replace("type", "composite type");
                    let message =
                        format!("cannot add relation \"{}\" to publication", other.name());
                    return Err(invalid(
                        message,
                        format!("This operation is not supported for {kinds}s."),
                    ));
                }
                None => return Err(self.missing("relation", &written.name)),
            };
            let descends = !written.only && !table.is_partitioned();
            let below = self
                .catalog()
                .descendants(&table)
                .into_iter()
                .filter(|_| descends);
            for table in [&table].into_iter().chain(below) {
                let Some((_, earlier)) = all.iter().find(|(known, _)| known.oid == table.oid)
                else {
                    all.push((Arc::clone(table), written));
                    continue;
                };
                let what = match [*earlier, written] {
                    both if both.iter().any(|own| own.filter.is_some()) => "WHERE clauses",
                    both if both.iter().any(|own| own.columns.is_some()) => "column lists",
                    _ => continue,
                };
                let message = format!(
                    "conflicting or redundant {what} for table \"{}\"",
                    table.name
                );
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
            }
        }
        Ok(all)
    }

    async fn alter_schemas(
        &mut self,
        (desc, publication): (&ReplicationDesc, &mut Publication),
        how: ListChange,
        written: &[Option<String>],
    ) -> Result<(), SqlError> {
        let (name, mut seen) = (&desc.name, BTreeSet::new());
        publication
            .schemas
            .retain(|(_, schema)| self.catalog().schemas.contains_key(schema));
        for schema in written {
            let current = names::listed_schemas(self.catalog(), self.search_path()).next();
            let current = current
                .and_then(|oid| self.catalog().schemas.get(&oid))
                .map(|own| &own.name);
            let schema = self.schema(schema.as_ref().or(current).ok_or_else(|| {
                SqlError::new(
                    SqlState::INVALID_SCHEMA_NAME,
                    "no schema has been selected for CURRENT_SCHEMA",
                )
            })?)?;
            let (shown, is_member) = (&schema.name, publication.has_schema(schema.oid));
            let refused = |detail| {
                invalid(
                    format!("cannot add schema \"{shown}\" to publication"),
                    detail,
                )
            };
            let has_columns = |table: &Arc<TableDesc>| {
                table
                    .entry_in(desc.oid)
                    .is_some_and(|own| own.columns.is_some())
            };
            match (how, is_member, schema.oid) {
                _ if !seen.insert(schema.oid) => {}
                (ListChange::Drop, true, _) => {
                    publication.schemas.retain(|(_, own)| *own != schema.oid)
                }
                (ListChange::Drop, false, _) => {
                    let message =
                        format!("tables from schema \"{shown}\" are not part of the publication");
                    return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
                }
                (_, true, _) => {
                    let message =
                        format!("schema \"{shown}\" is already member of publication \"{name}\"");
                    return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
                }
                (.., PG_CATALOG | PG_TOAST) => {
                    return Err(refused(
                        "This operation is not supported for system schemas.",
                    ));
                }
                (.., TEMPORARY) => return Err(refused("Temporary schemas cannot be replicated.")),
                _ if self.listed_tables(desc.oid).iter().any(has_columns) => {
                    return Err(invalid(
                        format!("cannot add schema to publication \"{name}\""),
                        "Schemas cannot be added if any tables that specify a column list are already part of the \
                         publication.",
                    ));
                }
                _ => publication
                    .schemas
                    .push((self.new_oid().await?, schema.oid)),
            }
        }
        Ok(())
    }

    fn drop_entry(
        &mut self,
        publication: Oid,
        table: &TableDesc,
        written: &PublishedTable,
    ) -> Result<(), SqlError> {
        if written.columns.is_some() {
            return Err(syntax_error(
                "column list must not be specified in ALTER PUBLICATION ... DROP",
            ));
        }
        if table.entry_in(publication).is_none() {
            let message = format!("relation \"{}\" is not part of the publication", table.name);
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        }
        if written.filter.is_some() {
            return Err(syntax_error(
                "cannot use a WHERE clause when removing a table from a publication",
            ));
        }
        self.remove_entry(table, publication)
    }

    async fn add_entry(
        &mut self,
        (desc, publication): (&ReplicationDesc, &Publication),
        table: &TableDesc,
        written: &PublishedTable,
    ) -> Result<(), SqlError> {
        let table = self.table_now(table.oid)?;
        let filter = written
            .filter
            .as_ref()
            .map(|own| self.row_filter(&table, &own.expr))
            .transpose()?;
        check_restrictions((desc, publication), &table, written)?;
        self.rights()
            .check_owner(&Securable::Relation(Arc::clone(&table)))?;
        let name = &table.name;
        if table.entry_in(desc.oid).is_some() {
            let message = format!(
                "relation \"{name}\" is already member of publication \"{}\"",
                desc.name
            );
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        if !table.is_publishable() {
            let kind = if table.schema == TEMPORARY {
                "temporary"
            } else {
                "unlogged"
            };
            let message = format!("cannot add relation \"{name}\" to publication");
            return Err(invalid(
                message,
                format!("This operation is not supported for {kind} tables."),
            ));
        }
        let mut new = TableDesc::clone(&table);
        new.publications.push(PublicationEntry {
            columns: written
                .columns
                .as_ref()
                .map(|own| column_list(&table, own))
                .transpose()?,
            oid: self.new_oid().await?,
            publication: desc.oid,
            filter,
        });
        self.change.put_table(new).map(drop)
    }

    /// The stored form of a row filter.
    fn row_filter(
        &mut self,
        table: &TableDesc,
        expr: &sqlparser::ast::Expr,
    ) -> Result<String, SqlError> {
        let refused = |detail: &str| {
            SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "invalid publication WHERE expression",
            )
            .with_detail(detail.to_owned())
        };
        let columns = table_columns(&table.columns);
        let (bound, text) = match self.bind_stored(expr, StoredKind::Check, &table.name, &columns) {
            Err(error) if error.message.starts_with("cannot use subquery") => {
                return Err(refused(
                    "Only columns, constants, built-in operators, built-in data types, built-in collations, and \
                     immutable built-in functions are allowed.",
                ));
            }
            Err(mut error) => {
                let message = error.message.replace("CHECK", "PUBLICATION WHERE");
                error.0.message = message.replace("check constraints", "WHERE").into();
                return Err(error);
            }
            Ok(bound) => bound,
        };
        let used = bound.columns();
        let used = Vec::from_iter(
            used.iter()
                .filter_map(|id| table.columns.get(id.0 as usize)),
        );
        if used
            .iter()
            .any(|own| own.collation.is_some_and(|oid| oid.0 >= FIRST_USER_OID))
        {
            return Err(refused("User-defined collations are not allowed."));
        }
        if used.iter().any(|own| own.domain.is_some()) {
            return Err(refused("User-defined types are not allowed."));
        }
        forbidden_in_filter(&bound).map_or(Ok(text), |detail| Err(refused(detail)))
    }

    /// The publications whose entry for a table uses a column, each with its description for a message.
    fn publications_of_column(&self, (table, attnum): ColumnKey) -> Vec<(Oid, String)> {
        let Some(table) = self.catalog().tables.get(&table) else {
            return Vec::new();
        };
        let shown = self.display_name(&Relation::Table(Arc::clone(table)));
        let using = table
            .publications
            .iter()
            .filter(|entry| uses_column(entry, attnum));
        let named = using.filter_map(|entry| self.catalog().replication.get(&entry.publication));
        named
            .map(|own| {
                (
                    own.oid,
                    format!("publication of table {shown} in publication {}", own.name),
                )
            })
            .collect()
    }

    /// Takes a table out of the publications that use its column, or fails without `cascade`.
    pub(crate) fn drop_entries_of_column(
        &mut self,
        column: ColumnKey,
        shown: &str,
        cascade: bool,
    ) -> Result<(), SqlError> {
        let (publications, texts): (Vec<_>, Vec<_>) =
            self.publications_of_column(column).into_iter().unzip();
        if publications.is_empty() {
            return Ok(());
        }
        if !cascade {
            let dependents = texts.into_iter().map(|text| (text, shown.to_owned()));
            return Err(refuse_drop(&[shown.to_owned()], dependents.collect()));
        }
        self.cascade_notice(texts);
        let table = self.table_now(column.0)?;
        publications
            .into_iter()
            .try_for_each(|own| self.remove_entry(&table, own))
    }

    /// Fails if a publication uses a column whose type changes.
    pub(crate) fn check_no_entry_of_column(
        &self,
        column: ColumnKey,
        name: &str,
    ) -> Result<(), SqlError> {
        let Some((_, entry)) = self.publications_of_column(column).into_iter().next() else {
            return Ok(());
        };
        let message = "cannot alter type of a column used by a publication WHERE clause";
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_detail(format!("{entry} depends on column \"{name}\"")))
    }

    /// Fails if a publication lists a table that becomes unlogged.
    pub(crate) fn check_unpublished(&self, table: &TableDesc) -> Result<(), SqlError> {
        let mut entries = table.publications.iter();
        if !entries.any(|entry| self.catalog().replication.contains_key(&entry.publication)) {
            return Ok(());
        }
        let message = format!(
            "cannot change table \"{}\" to unlogged because it is part of a publication",
            table.name
        );
        Err(
            SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_detail("Unlogged relations cannot be replicated."),
        )
    }
}

fn publication_of(desc: &ReplicationDesc) -> Result<Publication, SqlError> {
    let publication = desc.as_publication().cloned();
    publication.ok_or_else(|| SqlError::internal("a subscription in place of a publication"))
}

/// Fails if a publication cannot have the row filter or the column list of a table.
fn check_restrictions(
    (desc, publication): (&ReplicationDesc, &Publication),
    table: &TableDesc,
    written: &PublishedTable,
) -> Result<(), SqlError> {
    let is_by_partition = table.is_partitioned() && !publication.uses_root;
    let because = "for partitioned tables when publish_via_partition_root is false.";
    if written.filter.is_some() && is_by_partition {
        let message = format!(
            "cannot use publication WHERE clause for relation \"{}\"",
            table.name
        );
        let detail = "WHERE clause cannot be used for a partitioned table when publish_via_partition_root is false.";
        return Err(invalid(message, detail));
    }
    let detail = match written.columns {
        Some(_) if !publication.schemas.is_empty() => {
            "in publications containing FOR TABLES IN SCHEMA elements."
        }
        Some(_) if is_by_partition => because,
        _ => return Ok(()),
    };
    let (schema, name) = (&table.schema_name, &table.name);
    let message = format!(
        "cannot use column list for relation \"{schema}.{name}\" in publication \"{}\"",
        desc.name
    );
    Err(invalid(
        message,
        format!("Column lists cannot be specified {detail}"),
    ))
}
