//! Schema changes: statements that write descriptors in the user's transaction, and the work on rows that
//! they require (validation, index backfill, rewrites).
//!
//! A change is visible to its own transaction at once and to others after the commit. The data of dropped or
//! rewritten tables and indexes is marked for deletion in the same transaction and deleted after the commit.
//!
//! * `change`: the catalog writes of one statement. `options`: storage parameters.
//! * `locks`: the table locks of a statement. `publish`: writes a transaction's changes at its commit.
//! * `inherit`, `partition`: link a table to a parent. `alter_tree`: carries a change down to its children.
//! * `alter_passes`: the order in which the actions of one ALTER TABLE run.
//! * `authorize`: whether the current role may run a statement. `role`, `grant`, `ownership`: change that.
//! * `policy`: row-level security.
//! * `undrop`: UNDROP TABLE, which restores a dropped table from its MVCC history.
//! * `dependents`: drops types and extensions with the columns, indexes and other objects that use them.
//! * `composite`: composite types, and the stored values of any row type that changes.
//! * `expression`: defaults, checks and generated columns, which descriptors hold as text.
//! * `template_name`: the name of the database that CREATE DATABASE copies.
//! * `apply_on_commit`: empties or drops temporary tables according to their ON COMMIT clause.
//! * `tuning`: table properties that only PostgreSQL acts on, such as CLUSTER ON.
//! * `rewrite`: copies all rows of a table to new storage. `index_build`: CREATE INDEX CONCURRENTLY.
//! * `view_use`: the views that use a column.
//! * `definitions`: the stored form of queries and expressions. `migration`: converts those of earlier releases.

pub(crate) mod alter;
mod alter_column;
mod alter_passes;
mod alter_tree;
mod authorize;
mod change;
mod collation;
mod comment;
mod composite;
mod constraint;
mod create_as;
mod create_table;
mod database;
mod definitions;
mod dependents;
mod domain;
mod drop;
mod execute;
mod expression;
mod extension;
mod foreign_key;
mod function;
mod function_heading;
mod grant;
mod index;
mod index_build;
mod index_method;
mod inherit;
mod locks;
mod migration;
mod options;
mod ownership;
mod partition;
mod partition_bound;
mod policy;
mod publish;
mod reindex;
mod rename;
mod rewrite;
mod role;
mod schema;
mod sequence;
mod temporary;
mod truncate;
mod tuning;
mod typed_table;
mod undrop;
mod user_type;
mod view;
mod view_use;

pub(crate) use authorize::authorize_database_command;
pub(crate) use database::template_name;
pub(crate) use execute::execute;
pub(crate) use expression::column_default;
pub(crate) use publish::publish;
pub(crate) use temporary::{apply_on_commit, changes_only_temporary, is_repeatable};
