//! Writes: the rows that a statement reads are turned into [`change::Change`]s and applied, some
//! thousands together ([`pieces`]): all keys are locked, then all constraints are checked, then
//! everything is buffered in the transaction. Nothing stays written when the statement must run again.

mod change;
mod constraint;
mod insert;
mod number;
mod pieces;
mod returning;
mod storage;
mod update;

pub use change::{Change, apply, lock, lock_wait, rows_together};
pub(crate) use change::{duplicate, values_at, values_text};
pub(crate) use constraint::{ByPosition, position_columns};
pub use constraint::{bind_checks, check_row};
pub use insert::{insert, insert_all};
pub use returning::{Returned, outcome};
pub use storage::{backfill_index, delete_storage, insert_in_batches, insert_rows};
pub use update::{delete, update};
