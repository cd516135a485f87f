//! [`ExtensionDesc`]: an extension that is installed in a database.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::desc::{CatalogSnapshot, PG_CATALOG};
use crate::types::Oid;
use crate::types::extension::Extension;

/// OID of the extension `pontoon`. It owns the schema pontoon_internal, so that pg_dump omits that schema.
pub(crate) const PONTOON_EXTENSION: Oid = Oid(15_999);

/// The extensions that every database has, in pg_catalog. They have a catalog row only to hold a comment.
/// pg_dump omits them, because their OIDs are below those of user objects.
pub(crate) static PREINSTALLED: [Extension; 2] = [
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
    pub(crate) oid: Oid,
    /// The schema of its members (types, functions, operators, operator classes).
    pub(crate) schema: Oid,
    pub(crate) comment: Option<String>,
    #[serde(default = "crate::types::acl::bootstrap_owner")]
    pub(crate) owner: Oid,
}

impl ExtensionDesc {
    pub(crate) fn new(extension: &Extension, schema: Oid) -> Self {
        Self {
            oid: extension.oid,
            schema,
            comment: Some(extension.comment.to_owned()),
            owner: crate::types::acl::POSTGRES_ROLE,
        }
    }
}

/// All extensions, installed or not.
pub(crate) fn all_extensions() -> impl Iterator<Item = &'static Extension> {
    PREINSTALLED.iter().chain(Extension::available())
}

impl CatalogSnapshot {
    /// The installed extensions, the preinstalled ones included.
    pub(crate) fn installed_extensions(
        &self,
    ) -> impl Iterator<Item = (&'static Extension, ExtensionDesc)> {
        all_extensions().filter_map(|extension| {
            let stored = self
                .extensions
                .get(&extension.oid)
                .cloned()
                .map(Arc::unwrap_or_clone);
            let default = || {
                extension
                    .is_preinstalled()
                    .then(|| ExtensionDesc::new(extension, PG_CATALOG))
            };
            Some((extension, stored.or_else(default)?))
        })
    }

    /// The schema of a type, function, operator or operator class that is part of the binary; `None` if it
    /// belongs to an extension that is not installed.
    pub(crate) fn schema_of_built_in(&self, oid: Oid) -> Option<Oid> {
        match oid.extension() {
            Some(extension) => Some(self.extensions.get(&extension)?.schema),
            None => Some(PG_CATALOG),
        }
    }
}
