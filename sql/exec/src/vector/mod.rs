//! Runs a plan through DataFusion, batch by batch.
//!
//! The plan is lowered directly to DataFusion's physical operators. DataFusion's logical planner and
//! optimizer are not used: they cost more than most statements, fold constants that PostgreSQL would not
//! evaluate, and coerce types by other rules. [`expr`] evaluates expressions with Pontoon's functions. Joins
//! and sorts use an order-preserving byte encoding for types that Arrow does not compare as PostgreSQL does.
//! Grouping by such types, and operators that DataFusion lacks, run on the row-at-a-time engine ([`bridge`]).
//! Scans read through a cache of decoded columns ([`cache`]).
//!
//! * `chunk`: an entry of the column cache.
//! * `compact`: copies slices out of large shared buffers before an operator retains them.
//! * `custom`: the generic DataFusion operator behind Pontoon's operators.
//! * `keys`: widens integers of different types to one type, so that equal values hash alike.
//! * `columns`: reads a scan's rows as columns. `rows_of`: converts columns to rows.
//! * `sums`: sum and avg with a `numeric` result. `batch_size`: limits batches by bytes.

pub mod aggregate;
pub mod batch_size;
pub mod bridge;
pub mod cache;
pub mod chunk;
pub mod columns;
mod compact;
pub mod custom;
pub mod evaluate;
pub mod explain_fragments;
pub mod expr;
mod filter;
pub mod interruptible;
pub mod join;
pub mod keys;
pub mod lower;
mod measured;
pub(crate) mod scan;
mod sets;
mod sort;
pub mod stream;
pub mod sums;

pub use stream::{rows_of, stream};
