//! CREATE, ALTER and DROP TYPE, and the objects that depend on a type.

use std::collections::BTreeSet;
use std::sync::Arc;

use sqlparser::ast::Ident;

use super::alter::check_owner;
use super::change::{check_user_schema, creation_target};
use super::drop::refuse_drop;
use super::execute::Ddl;
use crate::bind::type_named;
use crate::catalog::cache::POSTGRES_ROLE;
use crate::catalog::desc::{IndexDesc, Relation, TableDesc};
use crate::catalog::names;
use crate::catalog::temporary::TEMPORARY;
use crate::catalog::type_scope::types_in;
use crate::error::{SqlError, SqlState};
use crate::parse::statement::{Drop, Name};
use crate::parse::user_type::{AlterType, NewLabel};
use crate::types::enumeration::EnumValues;
use crate::types::{Oid, PgType, TypeDefinition, TypeDesc, format_type};

/// The part of a relation that uses a type.
enum TypeUse<'a> {
    View,
    Column(&'a str),
    Default(&'a str),
    Check(&'a str),
    Index(&'a IndexDesc),
}

/// The parts of `table` that use one of the `types` being dropped, each with that type. Generated columns
/// come first, so that they are dropped before the columns that they are computed from.
fn uses<'a>(table: &'a TableDesc, types: &BTreeSet<Oid>) -> Vec<(TypeUse<'a>, Oid)> {
    let is_dropped = |ty: &Oid| types.contains(ty);
    if table.view.is_some() {
        let used = table.used_types().into_iter().find(is_dropped);
        return used.map(|ty| (TypeUse::View, ty)).into_iter().collect();
    }
    let mut columns: Vec<_> = table.live_columns().map(|(_, column)| column).collect();
    columns.sort_by_key(|column| column.generated.is_none());
    let columns =
        columns
            .into_iter()
            .filter_map(|column| match column.required_types().find(is_dropped) {
                Some(ty) => Some((TypeUse::Column(&column.name), ty)),
                None => Some((
                    TypeUse::Default(&column.name),
                    types_in(column.default.as_ref()?).find(is_dropped)?,
                )),
            });
    let checks = table.checks.iter().filter_map(|check| {
        Some((
            TypeUse::Check(&check.name),
            types_in(&check.expr).find(is_dropped)?,
        ))
    });
    // An index on a dropped column goes with that column.
    let loses_column = |index: &IndexDesc| {
        let mut used = table.live_columns().filter(|(at, _)| index.depends_on(*at));
        used.any(|(_, column)| column.required_types().any(|ty| is_dropped(&ty)))
    };
    let indexes = table.indexes.iter().filter(|index| !loses_column(index));
    let indexes = indexes.filter_map(|index| {
        let mut used = index.all_sql().flat_map(|sql| types_in(&sql.text));
        Some((TypeUse::Index(index), used.find(is_dropped)?))
    });
    indexes.chain(columns).chain(checks).collect()
}

impl Ddl {
    /// The user-defined type of that name.
    pub(super) fn named_type(&self, name: &Name) -> Result<TypeDesc, SqlError> {
        if let (Some(schema), _) = names::split(self.catalog(), name)? {
            self.schema(&schema)?;
        }
        let oid = type_named(name, self)?;
        let found = self.catalog().types.get(&oid);
        found.map(|ty| TypeDesc::clone(ty)).ok_or_else(|| {
            let message = format!("{} is not an enum", format_type(PgType::new(oid), self));
            SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
        })
    }

    /// Fails unless a type can take this name in `schema`. The row types of tables and views occupy names
    /// too.
    pub(super) fn check_free_type(&self, schema: Oid, name: &str) -> Result<(), SqlError> {
        if schema == TEMPORARY {
            return Err(SqlError::unsupported("a type in the temporary schema"));
        }
        let has_row_type = matches!(
            self.change.relation_in(schema, name),
            Some(Relation::Table(_) | Relation::View(_))
        );
        if has_row_type || self.catalog().type_in(schema, name).is_some() {
            let message = format!("type \"{name}\" already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        Ok(())
    }

    pub(crate) async fn create_enum(
        &mut self,
        name: &Name,
        labels: &[String],
    ) -> Result<&'static str, SqlError> {
        let (schema, _, name) = creation_target(self.catalog(), self.search_path(), name)?;
        self.check_free_type(schema, &name)?;
        let mut oid = self.new_oid().await?.to_enum();
        while self.catalog().types.contains_key(&oid) {
            oid = self.new_oid().await?.to_enum();
        }
        let mut values = EnumValues::default();
        for (position, label) in labels.iter().enumerate() {
            self.runner.interrupts.check()?;
            if values.position(label).is_ok() {
                let message =
                    "duplicate key value violates unique constraint \"pg_enum_typid_label_index\"";
                let detail = format!(
                    "Key (enumtypid, enumlabel)=({}, {label}) already exists.",
                    oid.0
                );
                return Err(SqlError::new(SqlState::UNIQUE_VIOLATION, message).with_detail(detail));
            }
            values.check_new(label)?;
            values.insert(position, self.new_oid().await?, label);
        }
        self.change.put(TypeDesc {
            oid,
            name,
            schema,
            owner: POSTGRES_ROLE,
            comment: None,
            definition: TypeDefinition::Enum(values),
        })?;
        Ok("CREATE TYPE")
    }

    pub(crate) async fn alter_type(
        &mut self,
        name: &Name,
        action: &AlterType,
    ) -> Result<&'static str, SqlError> {
        let mut ty = self.named_type(name)?;
        let TypeDefinition::Enum(values) = &mut ty.definition;
        match action {
            AlterType::AddValue(new) => self.add_label(values, new).await?,
            AlterType::RenameValue(old, new) => values.rename(old, new)?,
            AlterType::Rename(new) => {
                self.check_free_type(ty.schema, new)?;
                ty.name.clone_from(new);
            }
            AlterType::SetSchema(name) => {
                let schema = self.schema(name)?.oid;
                check_user_schema(schema, name, &ty.name)?;
                if schema != ty.schema {
                    self.check_free_type(schema, &ty.name)?;
                }
                ty.schema = schema;
            }
            AlterType::Owner(role) => check_owner(role)?,
        }
        self.change.put(ty)?;
        Ok("ALTER TYPE")
    }

    async fn add_label(&mut self, values: &mut EnumValues, new: &NewLabel) -> Result<(), SqlError> {
        match values.check_new(&new.label) {
            Err(error) if new.if_not_exists && error.state == SqlState::DUPLICATE_OBJECT => {
                self.notice(error.state, format!("{}, skipping", error.message));
                return Ok(());
            }
            checked => checked?,
        }
        let position = match &new.neighbor {
            Some(label) => values.position(label)? + usize::from(new.is_after),
            None => values.all().len(),
        };
        values.insert(position, self.new_oid().await?, &new.label);
        Ok(())
    }

    pub(super) async fn drop_types(&mut self, drop: &Drop) -> Result<(), SqlError> {
        let mut types = BTreeSet::new();
        for name in &drop.names {
            match self.named_type(name) {
                Ok(ty) => {
                    types.insert(ty.oid);
                }
                Err(error) if error.state == SqlState::WRONG_OBJECT_TYPE => {
                    return Err(self.required_type_error(type_named(name, self)?));
                }
                Err(error)
                    if drop.if_exists
                        && [SqlState::UNDEFINED_OBJECT, SqlState::INVALID_SCHEMA_NAME]
                            .contains(&error.state) =>
                {
                    self.notice(
                        SqlState::SUCCESSFUL_COMPLETION,
                        format!("{}, skipping", error.message),
                    )
                }
                Err(error) => return Err(error),
            }
        }
        let dependents = self.type_dependents(&types, None);
        if !dependents.is_empty() && !drop.cascade {
            let dropped: Vec<_> = types.iter().map(|ty| self.type_text(*ty)).collect();
            return Err(refuse_drop(&dropped, dependents));
        }
        self.cascade_notice(dependents.into_iter().map(|(what, _)| what).collect());
        self.remove_types(&types).await
    }

    /// The error for dropping a built-in type or an array type.
    fn required_type_error(&self, oid: Oid) -> SqlError {
        let reason = match oid.underlying_user_type() {
            Some(element) => format!("{} requires it", self.type_text(element)),
            None => "it is required by the database system".to_owned(),
        };
        let message = format!("cannot drop {} because {reason}", self.type_text(oid));
        SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
    }

    pub(super) fn type_text(&self, oid: Oid) -> String {
        format!("type {}", format_type(PgType::new(oid), self))
    }

    /// The objects outside the schema `except` that use one of `types`, as (object, type) texts for messages.
    pub(super) fn type_dependents(
        &self,
        types: &BTreeSet<Oid>,
        except: Option<Oid>,
    ) -> Vec<(String, String)> {
        let mut lines = Vec::new();
        for table in self
            .catalog()
            .tables
            .values()
            .filter(|table| Some(table.schema) != except)
        {
            for (part, ty) in uses(table, types) {
                let relation = Relation::View(Arc::clone(table));
                let shown = self.display_name(&relation);
                let what = match part {
                    TypeUse::View => format!("{} {shown}", relation.kind_name()),
                    TypeUse::Column(name) => format!("column {name} of table {shown}"),
                    TypeUse::Default(name) => {
                        format!("default value for column {name} of table {shown}")
                    }
                    TypeUse::Check(name) => self.constraint_text(table, name),
                    TypeUse::Index(index) => format!("index {}", index.name),
                };
                lines.push((what, self.type_text(ty)));
            }
        }
        lines
    }

    /// Removes types with all that uses them.
    pub(super) async fn remove_types(&mut self, types: &BTreeSet<Oid>) -> Result<(), SqlError> {
        let mut tables: Vec<_> = self.catalog().tables.values().cloned().collect();
        // The loop runs in reverse: views first, the newest first. No drop then cascades to a view that the
        // caller has already reported.
        tables.sort_by_key(|table| table.view.is_some());
        for table in tables.iter().rev() {
            for (part, _) in uses(table, types) {
                self.remove_use(table.oid, part).await?;
            }
        }
        for oid in types {
            if let Some(ty) = self.catalog().types.get(oid).cloned() {
                self.change.remove(&*ty)?;
            }
        }
        Ok(())
    }

    async fn remove_use(&mut self, table: Oid, part: TypeUse<'_>) -> Result<(), SqlError> {
        let Some(table) = self.catalog().tables.get(&table).cloned() else {
            return Ok(());
        };
        let mut new = TableDesc::clone(&table);
        match part {
            TypeUse::View => return self.drop_relations(&[Relation::View(table)], true),
            TypeUse::Column(name) => {
                self.check_nothing_deferred(&table, "ALTER TABLE")?;
                return Box::pin(self.drop_column(&table, &Ident::new(name), false, true)).await;
            }
            TypeUse::Default(name) => {
                for column in new.columns.iter_mut().filter(|column| column.name == name) {
                    column.default = None;
                }
            }
            TypeUse::Index(index) => return self.remove_index(&table, index, true).await,
            TypeUse::Check(name) => new.checks.retain(|check| check.name != name),
        }
        self.change.put_table(new).map(drop)
    }
}
