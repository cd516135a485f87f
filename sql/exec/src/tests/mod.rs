//! Statements built by hand, run end to end over the store in memory.
//!
//! `cached` tests the column cache under writes; `sql` compares the results of the execution engines.

mod cached;
mod queries;
pub(crate) mod setup;
pub(crate) mod sql;
mod writes;
