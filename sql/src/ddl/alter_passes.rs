//! The order in which the actions of one ALTER TABLE run.

/// The changes of columns that the stored rows do not have yet.
pub(super) struct ColumnChanges;
