//! Parses queries and writes.
//!
//! * `as_of`: `AS OF SYSTEM TIME`.

pub(crate) mod as_of;
pub(crate) mod dml;
pub(crate) mod from;
pub mod merge;
pub(crate) mod query;
pub mod with;
