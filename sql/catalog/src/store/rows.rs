//! The key layout and encoding of catalog rows.
//!
//! ```text
//! catalog ‖ 'v'                 version of the catalog (8 bytes)
//! catalog ‖ 'r'                 the descriptors that the latest versions have changed
//! catalog ‖ 'o'                 next OID (4 bytes)
//! catalog ‖ 'b' ‖ oid (4)       database
//! catalog ‖ 'u' ‖ oid (4)       role
//! catalog ‖ 'l'                 host rules and the secret of logins
//! catalog ‖ 'n' ‖ oid (4)       schema
//! catalog ‖ 't' ‖ oid (4)       table or view, with its indexes and constraints
//! catalog ‖ 's' ‖ oid (4)       sequence
//! catalog ‖ 'y' ‖ oid (4)       type
//! catalog ‖ 'x' ‖ oid (4)       extension
//! catalog ‖ 'c' ‖ oid (4)       collation
//! catalog ‖ 'f' ‖ oid (4)       function
//! catalog ‖ 'p' ‖ oid (4)       default privileges
//! catalog ‖ 'e' ‖ oid (4)       publication or subscription
//! catalog ‖ 'w' ‖ database (4) ‖ generation (4)   fence for the writers that record too little
//! state   ‖ 's' ‖ storage (4)   counter of a sequence
//! state   ‖ 'd' ‖ storage (4)   removal marker of a dropped table or sequence
//! state   ‖ 'd' ‖ storage (4) ‖ index (4)   removal marker of an index
//! state   ‖ 'u' ‖ oid (4)       name of a dropped table, for UNDROP TABLE; committed with the drop
//! jobs    ‖ 'h' ‖ storage (4) [‖ index (4)]   history marker of a dropped table or index
//! jobs    ‖ 'i' ‖ database (4) ‖ oid (4)      job that builds an index
//! jobs    ‖ 'm'                 exists once the stored definitions of earlier releases are migrated
//! jobs    ‖ 'j', 'f', 'p', 'n', 'c', 'b'      the rows of jobs: see `sql/engine/src/jobs/store.rs`
//! ```
//!
//! `catalog`, `state` and `jobs` are key prefixes. `storage` is the id under which a table's rows or a
//! sequence's counter are stored; unlike the OID, it changes with TRUNCATE or RESTART. A removal marker
//! records that the data of a dropped object has yet to be deleted; a history marker, that its old MVCC
//! versions may still exist.
//!
//! The table shows the keys for the database `postgres`. Only these differ in other databases:
//! `'D' ‖ database (4)` precedes `'n'`, `'t'`, `'s'`, `'x'`, `'y'`, `'c'`, `'f'`, `'p'` and `'e'` of the catalog, and
//! `database (4)` follows the OID in a `'u'` key of `state`.
//!
//! Some built-in objects, such as `template1`, exist without a row; dropping one writes a row that holds JSON `null`.
//!
//! A descriptor is a format byte and JSON: readable, and a new field with a default needs no
//! conversion. An unknown format byte is an error, never a guess.

use std::sync::Arc;

use bytes::Bytes;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_kv::{Key, Span, keys};
use pontoon_types::Oid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::database::POSTGRES_DATABASE;
use crate::desc::TableDesc;

/// The format byte of JSON descriptors.
const JSON: u8 = 1;

/// Removal marker value: a table's storage.
pub const DROPPED_TABLE: u8 = 1;
/// Removal marker value: a sequence's counter.
pub const DROPPED_SEQUENCE: u8 = 2;

/// Removal marker value: the keys of one index.
pub const DROPPED_INDEX: u8 = 3;

/// History marker value: the rows are deleted, and old versions stay for the retention period.
pub const HISTORY_KEPT: &[u8] = &[1];
/// History marker value: from the marker's commit on, the old versions cannot be read, and may be erased.
pub const HISTORY_DISCARDED: &[u8] = &[2];

/// A kind of descriptor rows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RowKind {
    /// Databases; these rows are shared by all databases.
    Database,
    /// Roles, which are shared too.
    Role,
    /// Default privileges.
    DefaultAcl,
    /// Schemas.
    Schema,
    /// Tables and views.
    Table,
    /// Sequences.
    Sequence,
    /// User-defined types.
    Type,
    /// Installed extensions.
    Extension,
    /// User-defined collations.
    Collation,
    /// User-defined functions.
    Function,
    /// Publications and subscriptions.
    Replication,
}

impl RowKind {
    const OF_DATABASES: [Self; 9] = [
        Self::DefaultAcl,
        Self::Schema,
        Self::Table,
        Self::Sequence,
        Self::Type,
        Self::Extension,
        Self::Collation,
        Self::Function,
        Self::Replication,
    ];

    pub(crate) fn byte(self) -> u8 {
        match self {
            Self::Database => b'b',
            Self::Role => b'u',
            Self::DefaultAcl => b'p',
            Self::Schema => b'n',
            Self::Table => b't',
            Self::Sequence => b's',
            Self::Type => b'y',
            Self::Extension => b'x',
            Self::Collation => b'c',
            Self::Function => b'f',
            Self::Replication => b'e',
        }
    }

    /// Whether all databases share the objects.
    pub(crate) fn is_shared(self) -> bool {
        matches!(self, Self::Database | Self::Role)
    }

    pub fn is_relation(self) -> bool {
        matches!(self, Self::Table | Self::Sequence)
    }

    fn prefix(self, database: Oid) -> Vec<u8> {
        let mut prefix = keys::catalog_prefix();
        if database != POSTGRES_DATABASE && !self.is_shared() {
            prefix.push(b'D');
            prefix.extend_from_slice(&database.0.to_be_bytes());
        }
        prefix.push(self.byte());
        prefix
    }

    /// All rows of the kind that a database sees.
    pub fn span(self, database: Oid) -> Span {
        Span::prefix(&self.prefix(database))
    }

    /// The row of one object.
    pub fn key(self, database: Oid, oid: Oid) -> Key {
        let mut key = self.prefix(database);
        key.extend_from_slice(&oid.0.to_be_bytes());
        key.into()
    }
}

/// The database and the kind of the descriptor with this key; `None` for the rows that all databases share.
pub fn database_of(key: &[u8]) -> Option<(Oid, RowKind)> {
    let (database, kind) = match key.strip_prefix(&keys::catalog_prefix()[..])? {
        [b'D', a, b, c, d, kind, ..] => (Oid(u32::from_be_bytes([*a, *b, *c, *d])), kind),
        [kind, _, _, _, _] => (POSTGRES_DATABASE, kind),
        _ => return None,
    };
    let kind = RowKind::OF_DATABASES
        .into_iter()
        .find(|own| own.byte() == *kind)?;
    Some((database, kind))
}

/// The version row.
pub fn version_key() -> Key {
    Key::from_static(keys::CATALOG_VERSION)
}

/// Key of [`RecentChanges`](super::recent::RecentChanges).
pub fn recent_changes_key() -> Key {
    let mut key = keys::catalog_prefix();
    key.push(b'r');
    key.into()
}

/// Key of [`LoginDesc`](crate::access::role::LoginDesc).
pub fn login_key() -> Key {
    let mut key = keys::catalog_prefix();
    key.push(b'l');
    key.into()
}

/// Key of the OID counter.
pub(crate) fn next_oid_key() -> Key {
    let mut key = keys::catalog_prefix();
    key.push(b'o');
    key.into()
}

/// Key of a sequence's counter.
pub fn sequence_key(storage: u32) -> Key {
    let mut key = keys::SEQUENCE_POSITION.to_vec();
    key.extend_from_slice(&storage.to_be_bytes());
    key.into()
}

/// Key of the removal marker of a table's rows or a sequence's counter.
pub fn removal_marker_key(storage: u32) -> Key {
    let mut key = keys::sql_state_prefix();
    key.push(b'd');
    key.extend_from_slice(&storage.to_be_bytes());
    key.into()
}

/// Key of the removal marker of an index.
pub fn index_removal_marker_key(storage: u32, index: u32) -> Key {
    let mut key = removal_marker_key(storage).to_vec();
    key.extend_from_slice(&index.to_be_bytes());
    key.into()
}

/// The name of a table that was dropped.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct DroppedName {
    /// `None` stands for `postgres`.
    pub database: Option<Oid>,
    pub schema_name: String,
    pub name: String,
    /// Its descriptor at the drop, if the dropping transaction had changed it: no version of its row holds that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uncommitted_form: Option<Arc<TableDesc>>,
}

/// Key of the UNDROP record of a dropped table.
pub fn undrop_key(database: Oid, oid: Oid) -> Key {
    let mut key = keys::sql_state_prefix();
    key.push(b'u');
    key.extend_from_slice(&oid.0.to_be_bytes());
    if database != POSTGRES_DATABASE {
        key.extend_from_slice(&database.0.to_be_bytes());
    }
    key.into()
}

/// Span of all UNDROP records.
pub fn undrop_span() -> Span {
    let mut prefix = keys::sql_state_prefix();
    prefix.push(b'u');
    Span::prefix(&prefix)
}

/// Span of all removal markers.
pub fn removal_marker_span() -> Span {
    let mut prefix = keys::sql_state_prefix();
    prefix.push(b'd');
    Span::prefix(&prefix)
}

fn history_prefix() -> Vec<u8> {
    let mut prefix = keys::jobs_prefix();
    prefix.push(b'h');
    prefix
}

/// Key of the history marker: a dropped table or index may still have old versions.
pub fn history_key(storage: u32, index: Option<u32>) -> Key {
    let mut key = history_prefix();
    key.extend_from_slice(&storage.to_be_bytes());
    key.extend(index.into_iter().flat_map(u32::to_be_bytes));
    key.into()
}

/// Span of all history markers.
pub fn history_span() -> Span {
    Span::prefix(&history_prefix())
}

/// Key of the row that records the end of the migration of stored definitions.
pub fn migrated_definitions_key() -> Key {
    let mut key = keys::jobs_prefix();
    key.push(b'm');
    key.into()
}

fn index_job_prefix() -> Vec<u8> {
    let mut prefix = keys::jobs_prefix();
    prefix.push(b'i');
    prefix
}

/// Key of the job that builds an index.
pub fn index_job_key(database: Oid, index: Oid) -> Key {
    let mut key = index_job_prefix();
    key.extend([database.0, index.0].into_iter().flat_map(u32::to_be_bytes));
    key.into()
}

/// Span of all jobs that build indexes.
pub fn index_job_span() -> Span {
    Span::prefix(&index_job_prefix())
}

/// Decodes the storage and index id from the key of a removal or history marker.
pub fn decode_marker_key(key: &[u8]) -> Option<(u32, Option<u32>)> {
    let prefix = keys::sql_state_prefix().len() + 1;
    let (storage, rest) = key.get(prefix..)?.split_first_chunk::<4>()?;
    let index = rest.first_chunk::<4>().map(|b| u32::from_be_bytes(*b));
    Some((u32::from_be_bytes(*storage), index))
}

/// The error for a corrupt catalog row.
pub fn damaged(what: &str) -> SqlError {
    SqlError::new(
        SqlState::DATA_CORRUPTED,
        format!("a row of the catalog is damaged: {what}"),
    )
}

/// A descriptor as bytes.
pub fn encode<T: Serialize>(descriptor: &T) -> Result<Bytes, SqlError> {
    let mut bytes = vec![JSON];
    serde_json::to_writer(&mut bytes, descriptor).map_err(SqlError::internal)?;
    Ok(bytes.into())
}

/// Reads what [`encode`] wrote.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, SqlError> {
    match bytes.split_first() {
        Some((&JSON, json)) => serde_json::from_slice(json).map_err(|e| damaged(&e.to_string())),
        Some((format, _)) => Err(damaged(&format!("unknown format {format}"))),
        None => Err(damaged("empty")),
    }
}

/// Reads a counter of eight bytes.
pub(crate) fn decode_u64(bytes: &[u8]) -> Result<u64, SqlError> {
    bytes
        .try_into()
        .map(u64::from_be_bytes)
        .map_err(|_| damaged("length of a counter"))
}

/// Reads a counter of four bytes.
pub(crate) fn decode_u32(bytes: &[u8]) -> Result<u32, SqlError> {
    bytes
        .try_into()
        .map(u32::from_be_bytes)
        .map_err(|_| damaged("length of a counter"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_formats_are_refused() {
        let bytes = encode(&"x").unwrap();
        assert_eq!(decode::<String>(&bytes).unwrap(), "x");
        let error = decode::<String>(&[9, b'"', b'"']).unwrap_err();
        assert_eq!(error.state, SqlState::DATA_CORRUPTED);
        assert!(decode::<String>(&[]).is_err());
    }
}
