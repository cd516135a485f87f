//! [`StoredObject`]: the objects whose size the catalog reports.

use crate::oid::Oid;

/// An object that occupies disk space.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StoredObject {
    /// The rows of a table, or the entries of one of its indexes.
    Index {
        /// The table's id in keys, like PostgreSQL's relfilenode.
        storage: u32,
        /// The index's id within the table; the primary index holds the rows.
        id: u32,
    },
    /// The tables and indexes of a database.
    Database(Oid),
    /// The remaining data of dropped tables and indexes, in all databases.
    Dropped,
    /// All tables and indexes of all databases, the dropped ones too.
    Tables,
    /// The catalog of all databases, and the sequence counters.
    Catalog,
}
