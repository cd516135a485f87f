//! [`Stored`]: the things whose size the catalog shows.

use super::oid::Oid;

/// Something that takes room in the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stored {
    /// The rows of a table, or the entries of one of its indexes.
    Index {
        /// The table's storage.
        storage: u32,
        /// The index within it.
        id: u32,
    },
    /// The tables and indexes of a database.
    Database(Oid),
    /// What is left of dropped tables and indexes, of all databases.
    Dropped,
    /// All tables and indexes of all databases, the dropped ones too.
    Tables,
    /// The catalog of all databases, and the positions of sequences.
    Catalog,
}
