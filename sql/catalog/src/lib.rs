//! The catalog: descriptors of schemas, tables, indexes, sequences, views, types and extensions, stored as
//! rows in the transactional store, and the snapshot of them that a transaction sees.
//!
//! * `desc`: the descriptors and the snapshot. `advisory`: encodes the key of an advisory lock as bytes.
//! * `names`: resolves relation names, and generates default ones. `oids`: allocates OIDs.
//! * `virtual_tables`: tables that are computed when they are read, such as those of pg_catalog.
//! * `locks`: the locks that schema changes need. `object`: compares snapshots.
//! * `table`: encodes rows as keys and values. `settings`: configuration variables.
//! * `statistics`: what ANALYZE finds about the rows of a table.
//! * `Catalogs`: a node's catalog caches, one per database in use.

// Nested async state machines exceed the default recursion limit.
#![recursion_limit = "256"]
#![allow(
    missing_docs,
    reason = "`pub` here means visible to the other SQL crates"
)]
#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::too_many_lines,
        reason = "tests cast small numbers and list many cases"
    )
)]

pub mod access;
pub mod advisory;
pub mod database;
pub mod desc;
pub mod large_objects;
pub mod listing;
pub mod locks;
pub mod names;
pub mod object;
pub mod oids;
pub mod past;
pub mod relations;
pub mod replication;
pub mod settings;
pub mod statistics;
pub mod store;
pub mod stored_sql;
pub mod table;
pub mod types;
mod users;
pub mod virtual_tables;

#[cfg(test)]
use pontoon_functions as _;

pub use store::cache::{CatalogCache, Catalogs};
