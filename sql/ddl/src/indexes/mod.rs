//! Defines and builds indexes.
//!
//! * `index_build`: CREATE INDEX CONCURRENTLY.

pub(super) mod index;
pub(super) mod index_build;
pub(crate) mod index_method;
mod reindex;
