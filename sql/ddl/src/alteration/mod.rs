//! Runs ALTER TABLE.
//!
//! * `alter_tree`: carries a change down to its children.
//! * `alter_passes`: the order in which the actions of one ALTER TABLE run.
//! * `rewrite`: copies all rows of a table to new storage. `online`: does that as a job, while others write.

pub mod alter;
mod alter_column;
pub(super) mod alter_passes;
pub(super) mod alter_tree;
mod not_null;
pub mod online;
mod rename;
pub mod rewrite;
