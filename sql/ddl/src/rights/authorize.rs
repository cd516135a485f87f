//! Whether the current role may run a schema change: it owns the objects that the statement names, and may
//! create in their schemas.
//!
//! Invariant: a name is resolved here as the statement resolves it. One that resolves to nothing passes, and
//! the statement reports it. What only the statement's work finds, such as the tables of TRUNCATE ... CASCADE,
//! the parent of a foreign key and the schema of a view, is checked there.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_bind::type_named;
use pontoon_catalog::access::rights::{Rights, denied};
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{Relation, TableDesc};
use pontoon_catalog::names;
use pontoon_parse::ddl::domain::AlterDomain;
use pontoon_parse::ddl::index::{Reindex, ReindexScope};
use pontoon_parse::ddl::inheritance::Relink;
use pontoon_parse::ddl::policy::PolicyAction;
use pontoon_parse::ddl::trigger::TriggerAction;
use pontoon_parse::ddl::user_type::AlterType;
use pontoon_parse::statement::{
    AlterAction, AlterTable, CommentTarget, Constraint, ConstraintKind, CreateTable,
    DatabaseCommand, Name, ObjectKind, SchemaChange, TableElement,
};
use pontoon_types::Oid;

use crate::change::creation_target;
use crate::execute::Ddl;
use crate::objects::database::template_name;

/// Fails unless a role may run CREATE, ALTER or DROP DATABASE.
pub fn authorize_database_command(
    rights: &Rights<'_>,
    name: &str,
    command: &DatabaseCommand,
) -> Result<(), SqlError> {
    let creates_databases = rights.has_attribute(|own| own.creates_databases);
    let databases = &rights.catalog.databases;
    if let DatabaseCommand::Create(options) = command {
        if !creates_databases {
            return Err(denied("permission denied to create database"));
        }
        return match databases.named(template_name(options)) {
            Ok(source) if !source.is_template && !rights.has_privileges_of(source.owner) => {
                Err(denied(format!(
                    "permission denied to copy database \"{}\"",
                    source.name
                )))
            }
            _ => Ok(()),
        };
    }
    if let Ok(database) = databases.named(name) {
        rights.check_owner(&Securable::Database(database))?;
        if matches!(command, DatabaseCommand::Rename(_)) && !creates_databases {
            return Err(denied("permission denied to rename database"));
        }
    }
    Ok(())
}

impl Ddl {
    pub(crate) fn authorize(&self, statement: &SchemaChange) -> Result<(), SqlError> {
        self.check_named_objects(statement)?;
        // The session of a dropped role keeps the privileges of PUBLIC, but cannot own a new object.
        if self.rights().roles().get(self.user()).is_none() {
            let message = format!("role {} was concurrently dropped", self.user().0);
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        }
        Ok(())
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn check_named_objects(&self, statement: &SchemaChange) -> Result<(), SqlError> {
        let rights = self.rights();
        match statement {
            _ if rights.is_superuser() => Ok(()),
            SchemaChange::CreateTable(create) => self.authorize_create_table(create),
            SchemaChange::CreateTableAs(create) => self.check_creates(&create.name),
            SchemaChange::CreateSequence(create) => self.check_creates(&create.name),
            SchemaChange::CreateCollation(create) => self.check_creates(&create.name),
            SchemaChange::CreateEnum(name, _)
            | SchemaChange::CreateComposite(name, _)
            | SchemaChange::CreateRange(name, _)
            | SchemaChange::CreateDomain(name, _) => self.check_creates(name),
            SchemaChange::CreateIndex(create) => self.authorize_index(&create.table, create.only),
            SchemaChange::CreateSchema(_) => rights.check_database(Privileges::CREATE),
            SchemaChange::CreateExtension(create) => self.authorize_create_extension(&create.name),
            SchemaChange::Drop(drop) => drop
                .names
                .iter()
                .try_for_each(|name| self.authorize_drop(drop.kind, name)),
            SchemaChange::AlterTable(alter) => self.authorize_alter_table(alter),
            SchemaChange::AlterSequence(alter) => {
                self.check_owns(ObjectKind::Sequence, &alter.name)
            }
            SchemaChange::AlterType(name, action)
            | SchemaChange::AlterDomain(name, AlterDomain::OfType(action)) => {
                self.authorize_alter(ObjectKind::Type, name, action)
            }
            SchemaChange::AlterCollation(name, Some(action)) => {
                self.authorize_alter(ObjectKind::Collation, name, action)
            }
            SchemaChange::AlterDomain(name, _) => self.check_owns(ObjectKind::Type, name),
            SchemaChange::AlterCollation(name, None) => {
                self.check_owns(ObjectKind::Collation, name)
            }
            SchemaChange::AlterExtension(name, _) => {
                self.check_owns(ObjectKind::Extension, &plain_name(name))
            }
            SchemaChange::SchemaOwner(name, _) => {
                self.check_owns(ObjectKind::Schema, &plain_name(&name.value))
            }
            SchemaChange::RenameSchema { name, .. } => {
                self.check_owns(ObjectKind::Schema, &plain_name(&name.value))?;
                rights.check_database(Privileges::CREATE)
            }
            SchemaChange::Database(name, command) => {
                authorize_database_command(&rights, name, command)
            }
            SchemaChange::Reindex(reindex) => self.authorize_reindex(reindex),
            SchemaChange::Cluster(table, _) => {
                table.iter().try_for_each(|name| self.check_maintains(name))
            }
            SchemaChange::UpdateCatalog(update) => Err(denied(format!(
                "permission denied for table {}",
                update.table()
            ))),
            SchemaChange::Refresh(refresh) => self.check_maintains(&refresh.name),
            SchemaChange::Trigger(change) => match change.action {
                TriggerAction::Create(_) => self.check_may_add_trigger(&change.table),
                TriggerAction::Rename(_) | TriggerAction::Drop { .. } => {
                    self.check_owns_relation(&change.table)
                }
            },
            SchemaChange::Rule(change) => self.check_owns_relation(&change.table),
            SchemaChange::Policy(change) => match change.action {
                PolicyAction::Drop { .. } => self.check_owns_relation(&change.table),
                PolicyAction::Create { .. } | PolicyAction::Alter(_) | PolicyAction::Rename(_) => {
                    self.check_owns(ObjectKind::Table, &change.table)
                }
            },
            SchemaChange::Comment(comment) => self.authorize_comment(&comment.target),
            // These check as they work.
            SchemaChange::CreateView(_)
            | SchemaChange::Truncate(_)
            | SchemaChange::Undrop(_)
            | SchemaChange::Function(_)
            | SchemaChange::Replication(_)
            | SchemaChange::Access(_) => Ok(()),
        }
    }

    /// The object that a statement names, if it exists and is not built in.
    fn named_object(&self, kind: ObjectKind, name: &Name) -> Result<Option<Securable>, SqlError> {
        if matches!(
            kind,
            ObjectKind::Type | ObjectKind::Domain | ObjectKind::Collation
        ) {
            self.rights().check_qualifier(name)?;
        }
        let text = || names::parts(name).join(".");
        Ok(match kind {
            ObjectKind::Schema => self.schema(&text()).ok().map(Securable::Schema),
            ObjectKind::Extension => self
                .extension(&text())
                .ok()
                .map(|(_, own)| Securable::Extension(own.into())),
            ObjectKind::Collation => self
                .own_collation(name)
                .ok()
                .map(|own| Securable::Collation(own.into())),
            ObjectKind::Type | ObjectKind::Domain => type_named(name, self)
                .ok()
                .and_then(|ty| self.catalog().securable_of_type(ty)),
            ObjectKind::Table
            | ObjectKind::View
            | ObjectKind::MaterializedView
            | ObjectKind::Index
            | ObjectKind::Sequence => self.find(name)?.map(Securable::from),
        })
    }

    fn check_owns(&self, kind: ObjectKind, name: &Name) -> Result<(), SqlError> {
        let Some(object) = self.named_object(kind, name)? else {
            return Ok(());
        };
        self.rights()
            .check_owner(&object)
            .map_err(|error| match (object, self.find(name)) {
                (Securable::Relation(_), Ok(Some(Relation::Index(_, index)))) => {
                    denied(format!("must be owner of index {}", index.name))
                }
                _ => error,
            })
    }

    /// Fails unless the role owns a relation or has MAINTAIN on it.
    fn check_maintains(&self, name: &Name) -> Result<(), SqlError> {
        match self.named_object(ObjectKind::Table, name)? {
            Some(object) if self.rights().has(&object, Privileges::MAINTAIN) => Ok(()),
            _ => self.check_owns(ObjectKind::Table, name),
        }
    }

    /// Fails unless the role may create an object of that name.
    fn check_creates(&self, name: &Name) -> Result<(), SqlError> {
        let (schema, ..) = creation_target(self.catalog(), self.search_path(), name)?;
        self.rights().check_schema(schema, Privileges::CREATE)
    }

    pub(crate) fn check_creates_in(&self, schema: &str) -> Result<(), SqlError> {
        let found = self.catalog().schema_named(schema);
        found.map_or(Ok(()), |schema| {
            self.rights().check_schema(schema, Privileges::CREATE)
        })
    }

    /// For a statement that adds a name to the schema of a relation.
    fn check_owns_and_creates(&self, relation: &Name) -> Result<(), SqlError> {
        self.check_owns(ObjectKind::Table, relation)?;
        let found = self.find(relation)?;
        found.map_or(Ok(()), |relation| {
            self.rights()
                .check_schema(relation.schema(), Privileges::CREATE)
        })
    }

    /// A new index adds a name to the schema of its table and, unless `only`, to those of its partitions.
    fn authorize_index(&self, table: &Name, only: bool) -> Result<(), SqlError> {
        self.check_owns_and_creates(table)?;
        if let Some(Relation::Table(table)) = self.find(table)?
            && table.is_partitioned()
            && !only
        {
            for partition in self.catalog().descendants(&table) {
                self.rights()
                    .check_schema(partition.schema, Privileges::CREATE)?;
            }
        }
        Ok(())
    }

    fn authorize_create_table(&self, create: &CreateTable) -> Result<(), SqlError> {
        self.check_creates(&create.name)?;
        create
            .parents
            .iter()
            .try_for_each(|parent| self.check_owns(ObjectKind::Table, parent))?;
        create
            .of_type
            .iter()
            .try_for_each(|name| self.check_uses_type_named(name))?;
        for element in &create.elements {
            if let TableElement::Like(like) = element
                && let Ok(Some(source)) = self.find(&like.source)
            {
                self.rights()
                    .check(&source.into(), Privileges::SELECT | Privileges::USAGE)?;
            }
        }
        Ok(())
    }

    /// Every extension but those for operators is *trusted*, as in PostgreSQL.
    fn authorize_create_extension(&self, name: &str) -> Result<(), SqlError> {
        let hint = match self.rights().check_database(Privileges::CREATE) {
            _ if self.extension(name).is_ok() => return Ok(()),
            _ if matches!(name, "pg_stat_statements" | "pontoon") => {
                "Must be superuser to create this extension."
            }
            Err(_) => "Must have CREATE privilege on current database to create this extension.",
            Ok(()) => return Ok(()),
        };
        Err(denied(format!("permission denied to create extension \"{name}\"")).with_hint(hint))
    }

    /// The owner of a schema may drop what is in it.
    fn authorize_drop(&self, kind: ObjectKind, name: &Name) -> Result<(), SqlError> {
        let schema = self
            .named_object(kind, name)?
            .and_then(|object| self.catalog().schemas.get(&object.schema()?));
        match schema.is_some_and(|schema| self.rights().has_privileges_of(schema.owner)) {
            true => Ok(()),
            false => self.check_owns(kind, name),
        }
    }

    fn authorize_alter_table(&self, alter: &AlterTable) -> Result<(), SqlError> {
        self.check_owns(ObjectKind::Table, &alter.name)?;
        alter.actions.iter().try_for_each(|action| match action {
            AlterAction::Rename(_) => self.check_owns_and_creates(&alter.name),
            AlterAction::AddConstraint(new) if builds_index(new) => {
                self.authorize_index(&alter.name, alter.only)
            }
            AlterAction::AddColumn { column, .. }
                if column.constraints.iter().any(builds_index) =>
            {
                self.authorize_index(&alter.name, alter.only)
            }
            AlterAction::SetSchema(schema) => self.check_creates_in(&schema.value),
            AlterAction::Relink(
                Relink::Attach(other, _) | Relink::AttachIndex(other) | Relink::Inherit(other),
            ) => self.check_owns(ObjectKind::Table, other),
            AlterAction::Relink(Relink::Of(Some(ty))) => self.check_uses_type_named(ty),
            _ => Ok(()),
        })
    }

    fn authorize_alter(
        &self,
        kind: ObjectKind,
        name: &Name,
        action: &AlterType,
    ) -> Result<(), SqlError> {
        self.check_owns(kind, name)?;
        match (
            action,
            self.named_object(kind, name)?
                .and_then(|object| object.schema()),
        ) {
            (AlterType::SetSchema(schema), _) => self.check_creates_in(schema),
            (AlterType::Rename(_), Some(schema)) => {
                self.rights().check_schema(schema, Privileges::CREATE)
            }
            _ => Ok(()),
        }
    }

    fn authorize_reindex(&self, Reindex { scope, name, .. }: &Reindex) -> Result<(), SqlError> {
        match scope {
            ReindexScope::Index | ReindexScope::Table => self.check_maintains(name),
            ReindexScope::Schema => self.check_owns(ObjectKind::Schema, name),
            ReindexScope::Database | ReindexScope::System => self
                .rights()
                .database()
                .iter()
                .try_for_each(|own| self.rights().check_owner(own)),
        }
    }

    fn authorize_comment(&self, target: &CommentTarget) -> Result<(), SqlError> {
        let relation = match target {
            CommentTarget::Object(kind, name) => return self.check_owns(*kind, name),
            CommentTarget::DomainCheck(_, name) => {
                return self.check_owns(ObjectKind::Domain, name);
            }
            CommentTarget::Function(signature) => return self.owned_function(signature).map(drop),
            CommentTarget::Database(name) => {
                return self
                    .rights()
                    .check_owner(&Securable::Database(self.catalog().databases.named(name)?));
            }
            CommentTarget::Constraint(_, table)
            | CommentTarget::Policy(_, table)
            | CommentTarget::Rule(_, table)
            | CommentTarget::Trigger(_, table) => table.clone(),
            CommentTarget::Column(name) => {
                let mut table = name.clone();
                table.0.pop();
                table
            }
        };
        self.check_owns_relation(&relation)
    }

    /// For a statement on a part of a relation, whose error does not name the relation's kind.
    fn check_owns_relation(&self, name: &Name) -> Result<(), SqlError> {
        match self.find(name)? {
            Some(found) if self.rights().check_owner(&found.clone().into()).is_err() => Err(
                denied(format!("must be owner of relation {}", found.name())),
            ),
            _ => Ok(()),
        }
    }

    fn check_uses_type_named(&self, name: &Name) -> Result<(), SqlError> {
        type_named(name, self).map_or(Ok(()), |ty| self.check_uses_type(ty))
    }

    /// Fails unless the role has USAGE on a type, if that is user-defined.
    pub(crate) fn check_uses_type(&self, ty: Oid) -> Result<(), SqlError> {
        self.rights().check_type(ty)
    }

    /// Fails unless the role may use the types of the columns that a relation has gained.
    pub(crate) fn check_uses_new_types(
        &self,
        old: Option<&Arc<TableDesc>>,
        new: &TableDesc,
    ) -> Result<(), SqlError> {
        let is_new = |ty: &Oid| old.is_none_or(|old| old.column_types().all(|own| own != *ty));
        new.column_types()
            .filter(is_new)
            .try_for_each(|ty| self.check_uses_type(ty))
    }
}

fn builds_index(constraint: &Constraint) -> bool {
    matches!(
        constraint.kind,
        ConstraintKind::PrimaryKey { .. }
            | ConstraintKind::Unique { .. }
            | ConstraintKind::Exclude(_)
    )
}

fn plain_name(name: &str) -> Name {
    sqlparser::ast::Ident::new(name).into()
}
