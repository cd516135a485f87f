//! The statements that are neither queries nor writes, nor control a transaction.
//!
//! * `ranges`: statements that split and merge the key ranges of the store.
//! * `constraints`: SET CONSTRAINTS and deferred checks. `maintenance`: VACUUM and ANALYZE.
//! * `temporary`: ON COMMIT of temporary tables, and DISCARD TEMP.
//! * `jobs`: BACKUP, RESTORE and the control of jobs.
//! * `databases`: checks cluster-wide which sessions use one.
//! * `notify`: LISTEN and NOTIFY.

pub(crate) mod constraints;
pub(crate) mod copy;
pub(crate) mod databases;
pub(crate) mod event_triggers;
pub(crate) mod explain;
pub(crate) mod fill_table;
pub(crate) mod jobs;
pub(crate) mod lock_table;
pub(crate) mod maintenance;
pub(crate) mod notify;
pub(crate) mod ranges;
pub(crate) mod schema_change;
pub(crate) mod temporary;
