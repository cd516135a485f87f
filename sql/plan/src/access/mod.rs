//! The ways to read a table.
//!
//! * `restriction`: what conditions say about a key. `index`: matches that with a b-tree. `inverted`: with `gin`
//!   and `gist` indexes. `combined`: OR and AND of indexes.
//! * `scan`: prices these paths and builds the cheapest.
//! * `keys`: computes the keys of a path once its operands have values. `enclose`: converts operands of other types.
//! * `partitions`: selects the partitions that can match. `tree`: plans their scans.
//! * `catalog_key`: lookups by OID or name in catalog tables.

pub mod catalog_key;
mod combined;
mod ctid;
mod enclose;
mod index;
mod inverted;
mod keys;
mod partitions;
mod restriction;
mod scan;
mod tree;

pub(crate) use index::OrderedIndex;
pub use index::by_unique_key;
pub(crate) use keys::KeyColumn;
pub use keys::{Keys, Operands, resolve, resolve_search};
pub use partitions::Pruning;
pub(crate) use restriction::{Constraint, IsOwn, Restriction};
pub(crate) use scan::ScannedTable;
