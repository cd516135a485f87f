//! Runs a plan on DataFusion, batch by batch.
//!
//! ```text
//! Plan --translate--> LogicalPlan --optimizer--> ExecutionPlan --stream--> batches
//! ```
//! [`translate`] keeps the planner's access paths and join order. DataFusion chooses operators, build sides,
//! partitions and dynamic filters, by the rules of `optimizer`. [`operators`] has those that Pontoon adds.
//!
//! * `evaluate`, `compare`: compute a bound expression on columns. `form`: the representations of its result.
//! * `scan`: filters the columns that `columns` reads, through the `cache`.
//! * `tasks`: runs DataFusion's tasks on the pool for long statements.
//! * `store`: keeps batches in memory or on disk. `ipc`: encodes them. `batch_size`: limits batches by bytes.
//! * `keys`: widens integers of different types to one type, so that equal values hash alike.

pub mod batch_size;
pub mod cache;
pub mod columns;
mod compare;
pub mod evaluate;
pub mod form;
pub(crate) mod ipc;
pub mod keys;
pub(crate) mod operators;
pub(crate) mod optimizer;
pub(crate) mod scan;
pub(crate) mod store;
pub mod stream;
pub(crate) mod tasks;
pub(crate) mod translate;

pub use stream::{rows_of, stream};
