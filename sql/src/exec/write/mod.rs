//! Writes: turns a statement's source rows into [`change::RowChange`]s and applies them in batches of thousands
//! ([`batches`]). Each batch locks its keys, checks constraints, and is then buffered in the transaction. A
//! statement that must be retried leaves no writes behind.
//!
//! * `storage`: bulk writes for COPY and schema changes.
//! * `ByPosition`: a row in descriptor order, with positions as column ids.
//! * `Returned`: the row count and RETURNING rows. `outcome`: builds the client's result.

mod batches;
mod change;
mod constraint;
mod insert;
mod returning;
mod row_id;
mod storage;
mod update;

pub use change::{RowChange, apply, lock, lock_wait, rows_per_batch};
pub(crate) use change::{duplicate_key_error, values_at, values_text};
pub(crate) use constraint::{ByPosition, position_columns};
pub use constraint::{bind_checks, check_row};
pub use insert::{insert, insert_all};
pub use returning::{Returned, outcome};
pub use storage::{backfill_index, delete_storage, insert_in_batches, insert_rows};
pub use update::{delete, update};
