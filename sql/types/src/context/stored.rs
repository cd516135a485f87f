//! [`StoredObject`]: the objects whose size the catalog reports, [`DroppedTable`] and [`PreparedTransaction`].

use crate::oid::Oid;

/// A table that `UNDROP TABLE` may restore.
#[derive(Clone, Debug)]
pub struct DroppedTable {
    /// The name of its schema at the drop.
    pub schema: String,
    /// Its name at the drop.
    pub name: String,
    /// The commit of the drop, in microseconds since 1970-01-01 UTC.
    pub dropped_at: i64,
}

/// A transaction that awaits `COMMIT PREPARED` or `ROLLBACK PREPARED`.
#[derive(Clone, Debug)]
pub struct PreparedTransaction {
    /// The low 32 bits of its transaction id.
    pub xid: Oid,
    /// Its identifier.
    pub name: String,
    /// In microseconds since 1970-01-01 UTC.
    pub prepared_at: i64,
    /// The role that has prepared it.
    pub owner: Oid,
    /// Its database.
    pub database: Oid,
}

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
