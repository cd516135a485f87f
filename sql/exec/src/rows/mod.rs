//! The row engine: runs a plan row by row, materializing each operator's output.
//!
//! It supports every operator but exchange inputs. LATERAL and correlated subqueries run once per outer
//! row; the latter are memoized by the outer values they use. It runs statements that touch few rows,
//! where DataFusion's set-up would cost more than the work, and the operators of larger ones that DataFusion
//! cannot express. Buffered rows count against the statement's memory limit (53200).
//!
//! * `computed`: the rows of virtual tables. `watch`: changes of the cluster metadata, as rows.
//! * `diff`: compares a table at two timestamps. `sets`: set operations, DISTINCT, LIMIT and recursive CTEs.
//! * `Pipeline`: computes only the rows that are asked for.
//! * `scan`: reads a table. `lookup`, `hashed_batches`: replace many reads by a hash table. `merge`: uses sorted inputs.
//! * `Deep`: a future that grows the stack for nested plans.
//! * `Env`: the current row and its outer rows. `Slots`: the position of each column in a row.
//! * `RowFilter`: the hash-based filter of DISTINCT and the set operations.
//! * `Grouper`: accumulates the groups of an aggregation. `keys_of`: computes the keys that a scan reads.

mod aggregate;
mod computed;
mod deep;
mod diff;
mod env;
mod executor;
mod hashed_batches;
mod join;
mod lock;
mod lookup;
mod merge;
mod nested_loop;
mod order;
mod pipeline;
mod row_filter;
mod scan;
mod sets;
mod subquery;
mod user_aggregate;
mod watch;
pub(crate) mod window;

pub use aggregate::Grouper;
pub use deep::Deep;
pub use env::{Env, Slots};
pub use executor::Executor;
pub use order::{append_group_key, sort_rows};
pub use pipeline::Pipeline;
pub use row_filter::RowFilter;
pub use scan::keys_of;
pub(crate) use subquery::Subqueries;

/// One row of values.
pub type Values = Vec<pontoon_types::Datum>;
