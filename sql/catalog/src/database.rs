//! Descriptors of databases.
//!
//! A database is a row of the catalog and a key prefix for the descriptors of its objects. Tables of all
//! databases share one key space, so a database needs no range or raft group of its own. `postgres`,
//! `template0` and `template1` exist without a row until they are changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::{AclClass, Privileges};
use pontoon_types::Oid;
use pontoon_types::acl::{Acl, Grants, POSTGRES_ROLE, PUBLIC_ROLE};
use serde::{Deserialize, Serialize};

use crate::replication::desc::Recording;

/// The database `template1`.
pub const TEMPLATE1: Oid = Oid(1);
/// The database `template0`.
pub const TEMPLATE0: Oid = Oid(4);
/// The initial database `postgres`.
pub const POSTGRES_DATABASE: Oid = Oid(5);
/// The default locale: code point collation and Unicode character classes.
pub const LOCALE: &str = "C.UTF-8";

/// The locale of a database. It decides the order of texts with the default collation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DatabaseLocale {
    /// LC_COLLATE.
    pub collate: String,
    /// LC_CTYPE.
    pub ctype: String,
    /// ICU_LOCALE, which takes the place of `collate`.
    pub icu: Option<String>,
}

impl Default for DatabaseLocale {
    fn default() -> Self {
        Self {
            collate: LOCALE.to_owned(),
            ctype: LOCALE.to_owned(),
            icu: None,
        }
    }
}

impl DatabaseLocale {
    /// The locale of ICU that orders texts; `None` for byte order.
    pub fn order(&self) -> Option<&str> {
        let language = self.collate.split('.').next();
        self.icu.as_deref().or(language.filter(|own| {
            !["C", "POSIX"]
                .iter()
                .any(|bytes| own.eq_ignore_ascii_case(bytes))
        }))
    }
}

/// A database.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DatabaseDesc {
    /// OID in pg_database.
    pub oid: Oid,
    /// Its name.
    pub name: String,
    /// Role that owns it.
    pub owner: Oid,
    /// IS_TEMPLATE: it cannot be dropped.
    pub is_template: bool,
    /// ALLOW_CONNECTIONS.
    pub allows_connections: bool,
    /// CONNECTION LIMIT, -1 for none. As in PostgreSQL it does not apply to superusers.
    pub connection_limit: i32,
    /// ALTER DATABASE SET: variables and their values at the start of a session.
    pub settings: Vec<(String, String)>,
    /// COMMENT.
    pub comment: Option<String>,
    /// The privileges that were granted on it.
    #[serde(default)]
    pub grants: Grants,
    /// Its locale.
    #[serde(default)]
    pub locale: DatabaseLocale,
    /// Which of its tables record their changes.
    #[serde(default, skip_serializing_if = "Recording::is_unused")]
    pub recording: Recording,
}

impl DatabaseDesc {
    /// A database with the defaults of CREATE DATABASE.
    pub fn new(oid: Oid, name: &str) -> Self {
        Self {
            oid,
            name: name.to_owned(),
            owner: POSTGRES_ROLE,
            is_template: false,
            allows_connections: true,
            connection_limit: -1,
            settings: Vec::new(),
            comment: None,
            grants: Grants::default(),
            locale: DatabaseLocale::default(),
            recording: Recording::default(),
        }
    }
}

/// All databases by OID. The default holds those of a new cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Databases(pub BTreeMap<Oid, Arc<DatabaseDesc>>);

impl Default for Databases {
    fn default() -> Self {
        let first = [
            (TEMPLATE1, "template1", "default template for new databases"),
            (TEMPLATE0, "template0", "unmodifiable empty database"),
            (
                POSTGRES_DATABASE,
                "postgres",
                "default administrative connection database",
            ),
        ];
        Self(BTreeMap::from(first.map(|(oid, name, comment)| {
            let of_template = [
                (PUBLIC_ROLE, Privileges::CONNECT),
                (POSTGRES_ROLE, AclClass::Database.privileges()),
            ];
            let database = DatabaseDesc {
                grants: (oid != POSTGRES_DATABASE)
                    .then(|| Acl::granted_by(POSTGRES_ROLE, of_template))
                    .into(),
                is_template: oid != POSTGRES_DATABASE,
                allows_connections: oid != TEMPLATE0,
                comment: Some(comment.to_owned()),
                ..DatabaseDesc::new(oid, name)
            };
            (oid, Arc::new(database))
        })))
    }
}

impl Databases {
    /// The database of that name.
    ///
    /// # Errors
    /// `3D000` if there is none.
    pub fn named(&self, name: &str) -> Result<Arc<DatabaseDesc>, SqlError> {
        let found = self.0.values().find(|database| database.name == name);
        found.map(Arc::clone).ok_or_else(|| {
            let message = format!("database \"{name}\" does not exist");
            SqlError::new(SqlState::INVALID_CATALOG_NAME, message)
        })
    }
}
