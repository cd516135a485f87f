//! Changes the types of columns while others write the table. `docs/internals/jobs.md` has the argument.
//!
//! A job copies the rows to *staged* storage that no descriptor names, and then applies what has been written since,
//! in rounds. Only the last round holds the table's lock. Its transaction runs the statement, which adopts the copy.
//!
//! Invariant: the staged storage holds the converted rows of one timestamp, and the last transaction commits only if
//! the old storage is unchanged since then.
//!
//! * `plan`: what the statement would rewrite, and whether a job can do that.
//! * `copy`: fills and updates the staged storage of one table. `job`: the steps and their position.

mod copy;
mod job;
mod plan;

pub use job::{Rewrite, start};
pub(crate) use plan::RewriteMode;
