//! The writes of a transaction until its commit, in memory and in files.
//!
//! * `backlog`: delays large transactions while compaction is behind.
//! * `bulk`: checks and buffers batches of writes.
//! * `change_record`: what a transaction adds to the stream of changes.
//! * `spill`: moves writes to files. `run`: one such file. `newest`: a merge that keeps each key's newest entry.
//! * `write_memory`: the limits that all write buffers and all large commits of a node share.
//! * `private`: the rows of temporary tables. `row_ids`: row ids for tables without a primary key.

pub(crate) mod backlog;
pub(crate) mod buffer;
pub(crate) mod bulk;
pub(crate) mod change_record;
pub(crate) mod newest;
pub(crate) mod private;
pub(crate) mod row_changes;
pub(crate) mod row_ids;
pub(crate) mod run;
pub(crate) mod spill;
pub(crate) mod unsorted;
pub(crate) mod write_memory;
