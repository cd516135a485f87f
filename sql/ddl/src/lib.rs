//! Schema changes: statements that write descriptors in the user's transaction, and the work on rows that
//! they require (validation, index backfill, rewrites).
//!
//! A change is visible to its own transaction at once and to others after the commit. The data of dropped or
//! rewritten tables and indexes is marked for deletion in the same transaction and deleted after the commit.
//!
//! * `change`: the catalog writes of one statement. `locks`: the table locks of a statement.
//! * `publish`: writes a transaction's changes at its commit.
//! * `events`: records changes of roles and settings in the event log.
//! * `template_name`: the name of the database that CREATE DATABASE copies.
//! * `apply_on_commit`: empties or drops temporary tables according to their ON COMMIT clause.
//! * `definitions`: the stored form of queries and expressions. `migration`: converts those of earlier releases.
//! * `salvage`: checks and repairs a store that was built from surviving nodes.

// Nested async state machines exceed the default recursion limit.
#![recursion_limit = "256"]
#![allow(
    missing_docs,
    reason = "`pub` here means visible to the other SQL crates"
)]

pub mod alteration;
mod change;
mod comment;
mod definitions;
mod drop;
mod events;
pub mod execute;
mod hierarchy;
mod indexes;
mod locks;
mod migration;
mod objects;
pub mod publish;
pub mod replication;
mod rights;
mod routines;
pub mod salvage;
mod tables;
mod types;

pub use execute::execute;
pub use indexes::index_build::{IndexBuilder, NewIndexBuild, adopt_earlier_builds};
pub use migration::start_migrating_definitions;
pub use objects::database::template_name;
pub use objects::large_object::with_large_object_tables;
pub use objects::restored::{
    RestoredDatabase, RoleValues, check_restorable, match_roles, restore_databases,
};
pub use publish::{commit_catalog, publish};
pub use rights::authorize::authorize_database_command;
pub use tables::expression::column_default;
pub use tables::rows_to_store;
pub use tables::temporary::{apply_on_commit, changes_only_temporary, is_repeatable};
