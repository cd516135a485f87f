//! Writes: turns a statement's source rows into [`change::RowChange`]s and applies them in batches of
//! thousands ([`batches`]). Each batch locks its keys, checks constraints, and is then buffered in the
//! transaction. A statement that must be retried leaves no writes behind.
//!
//! * `completion`: computes the generated columns of a new row, and tests it.
//! * `storage`: bulk writes for COPY and schema changes. `insert_rows` writes one batch; `insert_in_batches`
//!   splits a list of rows into several.
//! * `ByPosition`: a row as the input of a stored expression, such as a check, which identifies each column
//!   by its position in the table. `entries`: a row's values in partial and expression indexes.
//! * `tree`: writes of a table with partitions or inheriting tables. `partition`: routes rows; `descend` finds
//!   a row's partition.
//! * `row_by_row`: writes with `triggers` or volatile functions, which see each earlier row. `RowWriter` writes one.
//! * `Returned`: the row count and RETURNING rows. `outcome`: builds the client's result.
//! * `row_id`: generates the keys of rows without a primary key. `lock_wait`: the policy from `lock_timeout`.
//! * `values_at`: picks values from a row by position. `values_text`: formats values for an error detail.
//! * `backfill`: entries of an index that is built while others write. `table_lock`: waits for schema changes.
//! * `written_rows`: the rows that a statement must not change again.
//! * `capture`: records changes for slots and watches.
//! * `delete_storage`: deletes all rows and index entries of a table. `comparison`: checks an index.

mod backfill;
mod batches;
mod capture;
mod change;
mod comparison;
mod completion;
mod entries;
pub(crate) mod insert;
mod partition;
mod returning;
mod row_by_row;
mod row_id;
mod row_writer;
mod storage;
pub mod table_lock;
mod tree;
pub(crate) mod triggers;
pub(crate) mod update;
mod written_rows;

pub use backfill::backfill_rows;
pub(crate) use capture::Captures;
pub use capture::record_truncate;
pub(crate) use change::apply_all;
pub use change::{RowChange, apply, apply_copied, lock, lock_wait, rows_per_batch};
pub(crate) use change::{duplicate_key_error, index_values_text, values_at, values_text};
pub use comparison::index_matches_rows;
pub(crate) use completion::{BoundRules, RowCompleter, changes_unique_key};
pub use completion::{ByPosition, RowRules, bind_checks, generate};
pub(crate) use entries::indexed_row;
pub use insert::{insert, insert_all};
pub(crate) use partition::descend;
pub use partition::has_row_out_of_bounds;
pub use returning::{Returned, outcome};
pub use storage::{
    backfill_index, delete_storage, insert_in_batches, insert_rewritten, insert_rows, null_row,
};
pub use update::{delete, update};

pub(crate) use change::lock_as;
pub(crate) use row_by_row::{events_of, row_by_row};
pub use row_writer::RowWriter;
pub use triggers::{TriggerState, fire_truncate_triggers};
pub(crate) use written_rows::WrittenRows;
