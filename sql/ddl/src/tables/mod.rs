//! Creates, empties and restores tables, and defines their constraints.
//!
//! * `options`: storage parameters. `undrop`: UNDROP TABLE, which restores a dropped table from its MVCC history.
//! * `expression`: defaults, checks and generated columns, which descriptors hold as text.
//! * `tuning`: table properties that only PostgreSQL acts on, such as CLUSTER ON.

mod catalog_update;
pub(super) mod constraint;
mod create_as;
pub(super) mod create_table;
pub(super) mod expression;
mod foreign_key;
pub(super) mod options;
pub(super) mod temporary;
mod truncate;
pub(crate) mod tuning;
pub(super) mod typed_table;
mod undrop;
pub use create_as::rows_to_store;
