//! [`ExtensionDesc`]: an extension that is installed in a database.

use std::sync::Arc;

use pontoon_types::Oid;
use pontoon_types::extension::Extension;
use serde::{Deserialize, Serialize};

use crate::database::POSTGRES_DATABASE;
use crate::desc::{CatalogSnapshot, PG_CATALOG, PONTOON_INTERNAL, SchemaDesc};
use crate::virtual_tables::VirtualTable;

/// OID of the extension `pontoon`. It owns the schema pontoon_internal, so that pg_dump omits that schema.
pub const PONTOON_EXTENSION: Oid = Oid(15_999);

pub const PLPGSQL_EXTENSION: Oid = Oid(13_559);

/// The extensions whose members work in every database, installed or not. They are installed in pg_catalog.
/// pg_dump omits them, because their OIDs are below those of user objects.
static BUILT_IN: [Extension; 3] = [
    Extension {
        oid: PLPGSQL_EXTENSION,
        name: "plpgsql",
        version: "1.0",
        comment: "PL/pgSQL procedural language",
    },
    Extension {
        oid: PONTOON_EXTENSION,
        name: "pontoon",
        version: "1.0",
        comment: "views and functions of the cluster",
    },
    Extension {
        oid: Oid(15_997),
        name: "pg_stat_statements",
        version: "1.10",
        comment: "track planning and execution statistics of all SQL statements executed",
    },
];

/// An installed extension.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ExtensionDesc {
    /// The extension's fixed OID.
    pub oid: Oid,
    /// The schema of its members (types, functions, operators, operator classes).
    pub schema: Oid,
    pub comment: Option<String>,
    #[serde(default = "pontoon_types::acl::bootstrap_owner")]
    pub owner: Oid,
    /// The domain that it has created: `earth`.
    #[serde(default)]
    pub domain: Option<Oid>,
}

impl ExtensionDesc {
    pub fn new(extension: &Extension, schema: Oid) -> Self {
        Self {
            oid: extension.oid,
            schema,
            comment: Some(extension.comment.to_owned()),
            owner: pontoon_types::acl::POSTGRES_ROLE,
            domain: None,
        }
    }
}

/// All extensions, installed or not.
pub fn all_extensions() -> impl Iterator<Item = &'static Extension> {
    BUILT_IN.iter().chain(Extension::available())
}

impl CatalogSnapshot {
    /// Each installed extension that requires another, with that other.
    pub fn dependent_extensions(&self) -> impl Iterator<Item = (Oid, Oid)> {
        self.installed_extensions().filter_map(|(extension, _)| {
            let name = extension.required()?;
            Some((
                extension.oid,
                all_extensions().find(|other| other.name == name)?.oid,
            ))
        })
    }

    /// Whether the database has an extension from the start. Such a one has a catalog row only to hold a comment.
    /// Only the initial database has those for operators, so that tools find in another just what it was given.
    pub fn is_preinstalled(&self, extension: Oid) -> bool {
        extension == PLPGSQL_EXTENSION
            || extension.extension().is_none() && self.database == POSTGRES_DATABASE
    }

    pub fn has_extension(&self, extension: Oid) -> bool {
        self.is_preinstalled(extension) || self.extensions.contains_key(&extension)
    }

    /// Whether the catalog's tables list a schema and its objects.
    pub fn lists_schema(&self, schema: Oid) -> bool {
        schema != PONTOON_INTERNAL || self.has_extension(PONTOON_EXTENSION)
    }

    pub fn lists_virtual(&self, table: &VirtualTable) -> bool {
        table.schema != "pontoon_internal" || self.lists_schema(PONTOON_INTERNAL)
    }

    /// The schemas of pg_namespace.
    pub fn shown_schemas(&self) -> impl Iterator<Item = &Arc<SchemaDesc>> {
        self.schemas
            .values()
            .filter(|schema| self.lists_schema(schema.oid))
    }

    /// The installed extensions, the preinstalled ones included.
    pub fn installed_extensions(
        &self,
    ) -> impl Iterator<Item = (&'static Extension, ExtensionDesc)> {
        all_extensions().filter_map(|extension| {
            let stored = self
                .extensions
                .get(&extension.oid)
                .cloned()
                .map(Arc::unwrap_or_clone);
            let default = || {
                self.is_preinstalled(extension.oid)
                    .then(|| ExtensionDesc::new(extension, PG_CATALOG))
            };
            Some((extension, stored.or_else(default)?))
        })
    }

    /// The schema of a type, function, operator or operator class that is part of the binary; `None` if it
    /// belongs to an extension that is not installed.
    pub fn schema_of_built_in(&self, oid: Oid) -> Option<Oid> {
        match oid.extension() {
            Some(extension) => Some(self.extensions.get(&extension)?.schema),
            None => Some(PG_CATALOG),
        }
    }
}
