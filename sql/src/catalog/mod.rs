//! The catalog: descriptors of schemas, tables, indexes, sequences, views and types, stored as rows in the
//! transactional store, and the snapshot of them that a transaction sees.

pub(crate) mod advisory;
pub mod cache;
pub mod database;
pub mod desc;
pub(crate) mod descriptor;
pub mod foreign_key;
pub(crate) mod named_relations;
pub(crate) mod names;
pub(crate) mod oids;
pub(crate) mod placement;
pub(crate) mod rows;
mod stored_only;
pub mod temporary;
pub(crate) mod type_scope;
pub mod virtual_tables;

pub use cache::{CatalogCache, Catalogs};
