//! pg_catalog, information_schema and pontoon_internal: virtual tables, computed when read, and joined and
//! filtered like any other. Most derive from the transaction's catalog snapshot; the others show live state,
//! such as sessions, locks, sizes, and the nodes and ranges of the [`cluster`].
//!
//! `columns.tsv` holds the columns of PostgreSQL 15's catalogs and views (generated from a server of that
//! version); [`tables`] joins it with the functions that compute rows. A table without such a function is
//! empty: Pontoon has or reports no such objects. [`describe`](describe::describe) implements the
//! functions that print definitions (`pg_get_indexdef` etc.).
//!
//! This module reads no rows of user tables.
//!
//! * `registered`: the rows of types, functions, operators and casts.
//! * `objects`: the rows of schemas, databases, comments and similar objects. `object_names`: the names
//!   of any object. `comments`: its comment.
//! * `key_text`, `NamedSpan`: keys and key spans of the key-value store, formatted for display.
//! * `definitions`: prints views, indexes and constraints as SQL. `statements`: pg_stat_statements.
//! * `progress`: the pg_stat_progress views. `activity`: pg_stat_activity and pg_stat_ssl.
//! * `roles`, `grants`, `policies`: the rows of these. `inquiry`: `has_table_privilege` and its kin.
//! * `functions`: the rows and definitions of user-defined functions. `counters`: pg_stat_user_tables and its kin.
//! * `system_tables`: the keys of the catalogs themselves. `built_in`: languages, conversions and built-in comments.
//! * `usage`: information_schema's lists of what views and columns use.
//! * `role_uses`: pg_shdepend. `row`: builds catalog rows.
//! * `session_views`: pg_settings, pg_cursors and the like. `lock_mode`: `pg_locks.mode`.

mod access_methods;
mod activity;
mod built_in;
mod cluster;
mod collations;
mod comments;
mod constraints;
mod counters;
mod definitions;
mod describe;
mod domains;
mod extension;
mod functions;
mod grants;
mod index_property;
mod information_schema;
mod inquiry;
mod key_text;
mod locks;
mod object_names;
mod objects;
mod partitions;
mod policies;
mod progress;
mod registered;
mod relations;
mod role_uses;
mod roles;
mod row;
mod session_views;
mod sizes;
mod statements;
mod system_tables;
mod tables;
#[cfg(test)]
mod tests;
mod text_search;
mod type_shape;
mod usage;

pub use describe::describe;
pub use key_text::NamedSpan;
pub(crate) use key_text::name_spans;
pub(crate) use locks::lock_mode;
pub(crate) use system_tables::{system_relation_name, system_relation_oid};
pub use tables::{TABLES, find};
