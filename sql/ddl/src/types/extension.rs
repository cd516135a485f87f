//! CREATE, ALTER and DROP EXTENSION.

use std::collections::BTreeSet;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{PG_CATALOG, PG_TOAST, PONTOON_INTERNAL};
use pontoon_catalog::names;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::types::extension::{ExtensionDesc, all_extensions};
use pontoon_parse::ddl::extension::{AlterExtension, CreateExtension};
use pontoon_parse::statement::{Drop, SchemaChange, Statement};
use pontoon_types::extension::Extension;
use pontoon_types::registry::registry;
use pontoon_types::{Oid, TypeDesc};

use crate::execute::Ddl;

fn not_available(name: &str) -> SqlError {
    let hint = match name {
        "postgis" => "Store coordinates in numeric columns, or shapes as GeoJSON in jsonb.",
        "vector" => "Store embeddings as real[].",
        "citus" | "pg_partman" | "timescaledb" => {
            "Tables are split into ranges and distributed automatically."
        }
        "dblink" | "file_fdw" | "postgres_fdw" => "Load the rows with COPY.",
        _ => "The view pg_available_extensions lists the available extensions.",
    };
    let message = format!("extension \"{name}\" is not available");
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(hint)
}

fn check_version(extension: &Extension, wanted: Option<&str>) -> Result<(), SqlError> {
    let Extension { name, version, .. } = extension;
    match wanted.filter(|wanted| wanted != version) {
        Some(wanted) => Err(SqlError::unsupported(format!(
            "version \"{wanted}\" of extension \"{name}\""
        ))
        .with_hint(format!("The available version is \"{version}\"."))),
        None => Ok(()),
    }
}

impl Ddl {
    /// The installed extension of that name.
    pub(crate) fn extension(
        &self,
        name: &str,
    ) -> Result<(&'static Extension, ExtensionDesc), SqlError> {
        let mut installed = self.catalog().installed_extensions();
        installed
            .find(|(extension, _)| extension.name == name)
            .ok_or_else(|| {
                SqlError::new(
                    SqlState::UNDEFINED_OBJECT,
                    format!("extension \"{name}\" does not exist"),
                )
            })
    }

    /// Installs an extension, or moves it to another schema.
    pub(crate) fn put_extension(&mut self, extension: ExtensionDesc) -> Result<(), SqlError> {
        if matches!(extension.schema, TEMPORARY | PG_TOAST | PONTOON_INTERNAL) {
            return Err(SqlError::unsupported("an extension in this schema"));
        }
        for ty in registry()
            .extension_types()
            .filter(|ty| ty.oid.extension() == Some(extension.oid))
        {
            self.check_free_type(extension.schema, ty.name)?;
        }
        if let Some(domain) = extension
            .domain
            .and_then(|oid| self.catalog().types.get(&oid))
            .filter(|own| own.schema != extension.schema)
        {
            let moved = TypeDesc {
                schema: extension.schema,
                ..TypeDesc::clone(domain)
            };
            self.check_free_type(moved.schema, &moved.name)?;
            self.change.put(moved)?;
        }
        self.change.put(extension).map(drop)
    }

    fn first_schema(&self) -> Result<Oid, SqlError> {
        let first = names::listed_schemas(self.catalog(), self.search_path()).next();
        first.ok_or_else(|| {
            SqlError::new(
                SqlState::INVALID_SCHEMA_NAME,
                "no schema has been selected to create in",
            )
        })
    }

    fn install_required(&mut self, name: &str, create: &CreateExtension) -> Result<(), SqlError> {
        if !create.cascade {
            let message = format!("required extension \"{name}\" is not installed");
            return Err(
                SqlError::new(SqlState::UNDEFINED_OBJECT, message).with_hint(
                    "Use CREATE EXTENSION ... CASCADE to install required extensions too.",
                ),
            );
        }
        self.notice(
            SqlState::SUCCESSFUL_COMPLETION,
            format!("installing required extension \"{name}\""),
        );
        self.install(&CreateExtension {
            name: name.to_owned(),
            version: None,
            ..create.clone()
        })
    }

    pub(crate) async fn create_extension(
        &mut self,
        create: &CreateExtension,
    ) -> Result<(), SqlError> {
        self.install(create)?;
        match self.extension(&create.name)? {
            (extension, own) if extension.name == "earthdistance" && own.domain.is_none() => {
                Box::pin(self.create_earth(own)).await
            }
            _ => Ok(()),
        }
    }

    /// Creates the domain of `earthdistance`: the points on the surface of the Earth.
    async fn create_earth(&mut self, extension: ExtensionDesc) -> Result<(), SqlError> {
        let [own, cube] = [extension.schema, self.extension("cube")?.1.schema].map(|oid| {
            names::always_quoted(
                self.catalog()
                    .schemas
                    .get(&oid)
                    .map_or("pg_catalog", |own| &own.name),
            )
        });
        let parsed = pontoon_parse::split(&format!(
            "CREATE DOMAIN {own}.earth AS {cube}.cube
             CONSTRAINT not_point CHECK ({cube}.cube_is_point(VALUE))
             CONSTRAINT not_3d CHECK ({cube}.cube_dim(VALUE) <= 3)
             CONSTRAINT on_surface CHECK (abs({cube}.cube_distance(VALUE, '(0)') / {own}.earth() - 1) < 1e-6)"
 ))?;
        let Some(Statement::Ddl(SchemaChange::CreateDomain(name, definition))) =
            parsed.first().map(|own| &own.statement)
        else {
            return Err(SqlError::internal("not a domain"));
        };
        self.create_domain(name, definition).await?;
        let domain = Some(self.named_type(name)?.oid);
        self.change
            .put(ExtensionDesc {
                domain,
                ..extension
            })
            .map(drop)
    }

    /// Fails if a type belongs to an extension.
    pub(super) fn check_not_member(&self, ty: Oid) -> Result<(), SqlError> {
        let Some((extension, _)) = self
            .catalog()
            .installed_extensions()
            .find(|(_, own)| own.domain == Some(ty))
        else {
            return Ok(());
        };
        let message = format!(
            "cannot drop {} because extension {} requires it",
            self.type_text(ty),
            extension.name
        );
        Err(
            SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message).with_hint(format!(
                "You can drop extension {} instead.",
                extension.name
            )),
        )
    }

    fn install(&mut self, create: &CreateExtension) -> Result<(), SqlError> {
        let name = create.name.as_str();
        if self.extension(name).is_ok() {
            let message = format!("extension \"{name}\" already exists");
            if !create.if_not_exists {
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
            }
            self.notice(SqlState::DUPLICATE_OBJECT, format!("{message}, skipping"));
            return Ok(());
        }
        let extension = all_extensions()
            .find(|own| own.name == name)
            .ok_or_else(|| not_available(name))?;
        check_version(extension, create.version.as_deref())?;
        if let Some(required) = extension
            .required()
            .filter(|required| self.extension(required).is_err())
        {
            self.install_required(required, create)?;
        }
        let schema = match &create.schema {
            written if extension.is_built_in() => {
                if written
                    .as_ref()
                    .is_some_and(|schema| schema != "pg_catalog")
                {
                    let message =
                        format!("extension \"{name}\" is installed in schema \"pg_catalog\"");
                    self.notice(SqlState::SUCCESSFUL_COMPLETION, message);
                }
                PG_CATALOG
            }
            Some(schema) => self.schema(schema)?.oid,
            None => self.first_schema()?,
        };
        self.put_extension(ExtensionDesc {
            owner: self.user(),
            ..ExtensionDesc::new(extension, schema)
        })
    }

    pub(crate) fn alter_extension(
        &mut self,
        name: &str,
        action: &AlterExtension,
    ) -> Result<(), SqlError> {
        let (extension, installed) = self.extension(name)?;
        match action {
            // Older dumps assign PL/pgSQL to the owner that it has.
            AlterExtension::LanguageOwner(role) if self.role(role)?.oid == installed.owner => {
                Ok(())
            }
            AlterExtension::LanguageOwner(_) => Err(SqlError::unsupported("changing a language")),
            AlterExtension::Update(wanted) => {
                check_version(extension, wanted.as_deref())?;
                let version = extension.version;
                let message =
                    format!("version \"{version}\" of extension \"{name}\" is already installed");
                self.notice(SqlState::SUCCESSFUL_COMPLETION, message);
                Ok(())
            }
            AlterExtension::SetSchema(schema) => match self.schema(schema)?.oid {
                schema if schema == installed.schema => Ok(()),
                _ if extension.is_built_in() => {
                    let message = format!("extension \"{name}\" does not support SET SCHEMA");
                    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
                }
                schema => self.put_extension(ExtensionDesc {
                    schema,
                    ..installed
                }),
            },
        }
    }

    pub(crate) async fn drop_extensions(&mut self, drop: &Drop) -> Result<(), SqlError> {
        let mut dropped = BTreeSet::new();
        for name in &drop.names {
            match self.extension(&names::parts(name).join(".")) {
                Ok((extension, _)) if self.catalog().is_preinstalled(extension.oid) => {
                    return Err(SqlError::unsupported(format!(
                        "dropping the built-in extension {name}"
                    )));
                }
                Ok((extension, _)) => dropped.extend([extension.oid]),
                Err(error) if drop.if_exists => {
                    self.notice(
                        SqlState::SUCCESSFUL_COMPLETION,
                        format!("{}, skipping", error.message),
                    );
                }
                Err(error) => return Err(error),
            }
        }
        self.drop_with_dependents(&dropped, drop.cascade).await
    }
}
