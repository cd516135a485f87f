//! Defines partitions and inheritance.
//!
//! * `inherit`, `partition`: link a table to a parent.

pub(super) mod inherit;
pub(super) mod partition;
pub(super) mod partition_bound;
