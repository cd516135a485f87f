//! pg_catalog, information_schema and pontoon_internal: virtual tables, computed when read, and joined and
//! filtered like any other. Most derive from the transaction's catalog snapshot; the others show live state,
//! such as sessions, locks, sizes, and the nodes and ranges of the `cluster`.
//!
//! `columns.tsv` holds the columns of PostgreSQL 15's catalogs and views (generated from a server of that
//! version); [`tables`] joins it with the functions that compute rows. A table without such a function is
//! empty: Pontoon has or reports no such objects. [`describe`](describe::describe) implements the
//! functions that print definitions (`pg_get_indexdef` etc.).
//!
//! This module reads no rows of user tables.
//!
//! * `objects`: the rows of schemas, databases, comments and similar objects.
//! * `object_names`: the names of any object. `comments`: its comment.
//! * `definitions`: prints views, indexes and constraints as SQL.
//! * `functions`: the rows and definitions of user-defined functions.
//! * `usage`: information_schema's lists of what views and columns use. `row`: builds catalog rows.
//! * `lock_mode`: `pg_locks.mode`.
//! * `later`: the catalogs of PostgreSQL 18. `events`: what event triggers learn about a command.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::too_many_lines,
        reason = "tests cast small numbers and list many cases"
    )
)]

mod collations;
mod comments;
mod compositions;
mod constraints;
mod definitions;
pub mod describe;
mod domains;
pub mod events;
mod extension;
mod functions;
mod index_property;
mod information_schema;
mod later;
mod live;
mod object_names;
mod objects;
mod partitions;
mod quoted_names;
mod relations;
mod replication;
mod rights;
mod row;
mod rules;
mod statistics;
mod system;
mod tables;
#[cfg(test)]
mod tests;
mod triggers;
mod type_shape;
mod usage;

#[cfg(test)]
use pontoon_functions as _;

pub use describe::describe;
pub use live::key_text::{NamedSpan, name_spans};
pub use live::locks::lock_mode;
pub use replication::published_table_row;
pub use system::system_tables::{system_relation_name, system_relation_oid};
pub use tables::{TABLES, find};
