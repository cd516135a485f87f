//! CREATE, ALTER and DROP TYPE.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::AclClass;
use pontoon_bind::type_named;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{Relation, TableDesc};
use pontoon_catalog::names;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::types::standard_domains::STANDARD_DOMAINS;
use pontoon_parse::ddl::user_type::{AlterType, NewLabel};
use pontoon_parse::statement::{Drop, Name, ObjectKind};
use pontoon_types::defined::enumeration::EnumValues;
use pontoon_types::{Oid, PgType, TypeDefinition, TypeDesc, format_type};

use crate::change::{check_user_schema, creation_target};
use crate::execute::Ddl;

fn enum_values(ty: &mut TypeDesc) -> Result<&mut EnumValues, SqlError> {
    match &mut ty.definition {
        TypeDefinition::Enum(values) => Ok(values),
        _ => Err(SqlError::new(
            SqlState::WRONG_OBJECT_TYPE,
            format!("{} is not an enum", ty.name),
        )),
    }
}

/// The error for dropping the row type of a table or view.
fn required_by_relation(relation: Option<Relation>) -> SqlError {
    let (kind, name) = relation
        .as_ref()
        .map_or(("", ""), |r| (r.kind_name(), r.name()));
    let message = format!("cannot drop type {name} because {kind} {name} requires it");
    SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .with_hint(format!("You can drop {kind} {name} instead."))
}

impl Ddl {
    /// The user-defined type of that name.
    pub(crate) fn named_type(&self, name: &Name) -> Result<TypeDesc, SqlError> {
        if let (Some(schema), _) = names::split(self.catalog(), name)? {
            self.schema(&schema)?;
        }
        let oid = type_named(name, self)?;
        if STANDARD_DOMAINS.iter().any(|ty| ty.oid == oid) {
            return Err(SqlError::unsupported(
                "changing a domain of information_schema",
            ));
        }
        let found = self.catalog().types.get(&oid);
        found.map(|ty| TypeDesc::clone(ty)).ok_or_else(|| {
            let message = format!("{} is not an enum", format_type(PgType::new(oid), self));
            SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
        })
    }

    /// The relation whose row type has that name, if it is one.
    pub(crate) fn relation_of_type(&self, name: &Name) -> Option<Arc<TableDesc>> {
        let relation = type_named(name, self).ok()?.relation_of_row_type()?;
        self.catalog().tables.get(&relation).cloned()
    }

    /// Fails unless a type can take this name in `schema`. The row types of tables and views occupy names
    /// too.
    pub(crate) fn check_free_type(&self, schema: Oid, name: &str) -> Result<(), SqlError> {
        if schema == TEMPORARY {
            return Err(SqlError::unsupported("a type in the temporary schema"));
        }
        let has_row_type = matches!(
            self.change.relation_in(schema, name),
            Some(Relation::Table(_) | Relation::View(_) | Relation::Composite(_))
        );
        if has_row_type || self.catalog().type_in(schema, name).is_some() {
            let message = format!("type \"{name}\" already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        Ok(())
    }

    /// An unused OID for a user-defined type. It keeps only the low bits of a newly allocated OID, so a
    /// candidate may collide with an existing type.
    pub(crate) async fn new_type_oid(&mut self) -> Result<Oid, SqlError> {
        let mut oid = self.new_oid().await?.to_user_type();
        while self.catalog().type_desc(oid).is_some() {
            oid = self.new_oid().await?.to_user_type();
        }
        Ok(oid)
    }

    pub(crate) async fn create_enum(
        &mut self,
        name: &Name,
        labels: &[String],
    ) -> Result<&'static str, SqlError> {
        let (schema, _, name) = creation_target(self.catalog(), self.search_path(), name)?;
        self.check_free_type(schema, &name)?;
        let oid = self.new_type_oid().await?;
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
        self.add_type(oid, (schema, name), TypeDefinition::Enum(values))?;
        Ok("CREATE TYPE")
    }

    /// Stores a new type, with the current role as its owner and that role's default privileges.
    pub(super) fn add_type(
        &mut self,
        oid: Oid,
        (schema, name): (Oid, String),
        definition: TypeDefinition,
    ) -> Result<Arc<TypeDesc>, SqlError> {
        self.change.put(TypeDesc {
            oid,
            name,
            schema,
            owner: self.user(),
            grants: self.grants_of_new(schema, AclClass::Type),
            comment: None,
            definition,
        })
    }

    pub(crate) async fn alter_type(
        &mut self,
        name: &Name,
        action: &AlterType,
    ) -> Result<&'static str, SqlError> {
        if let Some(relation) = self.relation_of_type(name) {
            return self
                .alter_composite(relation, action)
                .await
                .map(|()| "ALTER TYPE");
        }
        let mut ty = self.named_type(name)?;
        match action {
            AlterType::Attributes(_) => return Err(self.missing("relation", name)),
            AlterType::AddValue(new) => self.add_label(enum_values(&mut ty)?, new).await?,
            AlterType::RenameValue(old, new) => enum_values(&mut ty)?.rename(old, new)?,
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
            AlterType::Owner(role) => {
                return self
                    .change_owner(Securable::Type(ty.into()), role)
                    .map(|()| "ALTER TYPE");
            }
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

    pub(crate) async fn drop_types(&mut self, drop: &Drop) -> Result<(), SqlError> {
        let mut types = BTreeSet::new();
        for name in &drop.names {
            if drop.kind == ObjectKind::Domain && type_named(name, self).is_ok() {
                self.named_domain(name)?;
            }
            if let Some(relation) = self.relation_of_type(name) {
                if !relation.is_composite() {
                    return Err(required_by_relation(self.catalog().relation(relation.oid)));
                }
                types.extend(relation.oid.row_type());
                continue;
            }
            match self.named_type(name) {
                Ok(ty) => {
                    self.check_not_member(ty.oid)?;
                    self.check_not_part_of_range(ty.oid)?;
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
        self.drop_with_dependents(&types, drop.cascade).await
    }

    /// The error for dropping a built-in type or an array type.
    fn required_type_error(&self, oid: Oid) -> SqlError {
        let reason = match oid.defining_object() {
            Some(element) => format!("{} requires it", self.type_text(element)),
            None => "it is required by the database system".to_owned(),
        };
        let message = format!("cannot drop {} because {reason}", self.type_text(oid));
        SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
    }
}
