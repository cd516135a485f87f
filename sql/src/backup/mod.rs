//! Backups and restores, as [jobs](crate::engine::jobs). `docs/internals/backups.md` has the argument and the format.
//!
//! A *full backup* is a read at one timestamp. *Segments* record the changes between timestamps. A *series* is all
//! that one *history* of a cluster has written for one *scope*: the cluster, some databases or some tables.
//!
//! * `files`: the target and what it holds. `scope`: what a series covers. `options`: those of the statements.
//! * `full`, `record`: write a full backup, and a segment. `single`: the job of BACKUP. `schedule`: that of
//!   SCHEDULE BACKUP. `restore`: that of RESTORE.
//! * `history`: keeps copies of a cluster out of its series. `counters`: the positions of sequences.
//! * `questions`: what nodes ask each other. `report`: events. `timeline`: the real times of timestamps.
//! * `inspect`: lists and verifies backups, without a cluster.

mod counters;
mod files;
mod full;
mod history;
mod inspect;
pub(crate) mod options;
mod questions;
mod record;
mod report;
pub(crate) mod restore;
pub(crate) mod schedule;
pub(crate) mod scope;
pub(crate) mod single;
mod timeline;

use std::sync::Arc;

pub use files::batch_size::parquet_batch_rows;
pub(crate) use files::names::timestamp_named;
pub(crate) use full::BackupWork;
pub use inspect::{BackupSummary, Verification, list_backups, verify_backups};
pub(crate) use timeline::timestamp_to_restore;

use crate::engine::jobs::JobKind;

/// The kinds of jobs of this module.
pub(crate) fn job_kinds() -> Vec<Arc<dyn JobKind>> {
    vec![
        Arc::new(single::SingleBackup),
        Arc::new(schedule::Schedule),
        Arc::new(restore::Restore),
    ]
}
