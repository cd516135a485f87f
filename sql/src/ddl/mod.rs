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

pub(crate) mod alteration;
mod change;
mod comment;
mod definitions;
mod drop;
mod events;
pub(crate) mod execute;
mod hierarchy;
mod indexes;
mod locks;
mod migration;
mod objects;
pub(crate) mod publish;
mod rights;
mod routines;
pub(crate) mod salvage;
mod tables;
mod types;

pub(crate) use execute::execute;
pub(crate) use indexes::index_build::{IndexBuilder, NewIndexBuild, adopt_earlier_builds};
pub(crate) use objects::database::template_name;
pub(crate) use objects::restored::{
    RestoredDatabase, RoleValues, check_restorable, match_roles, restore_databases,
};
pub(crate) use publish::{commit_catalog, publish};
pub(crate) use rights::authorize::authorize_database_command;
pub(crate) use tables::expression::column_default;
pub(crate) use tables::rows_to_store;
pub(crate) use tables::temporary::{apply_on_commit, changes_only_temporary, is_repeatable};
