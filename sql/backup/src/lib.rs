//! Backups and restores, as [jobs](pontoon_engine::jobs). `docs/internals/backups.md` has the argument and the format.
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

// Nested async state machines exceed the default recursion limit.
#![recursion_limit = "256"]
#![allow(
    missing_docs,
    reason = "`pub` here means visible to the other SQL crates"
)]

mod counters;
mod files;
mod full;
mod history;
mod inspect;
pub mod options;
mod questions;
mod record;
mod report;
pub mod restore;
pub mod schedule;
pub mod scope;
pub mod single;
mod timeline;

use std::sync::Arc;

pub use files::batch_size::parquet_batch_rows;
pub use files::names::timestamp_named;
pub use full::BackupWork;
pub use inspect::{BackupSummary, Verification, list_backups, verify_backups};
pub use schedule::keep_backup_schedule;
pub use timeline::timestamp_to_restore;

use pontoon_engine::jobs::JobKind;

/// The kinds of jobs of this module.
pub fn job_kinds() -> Vec<Arc<dyn JobKind>> {
    vec![
        Arc::new(single::SingleBackup),
        Arc::new(schedule::Schedule),
        Arc::new(restore::Restore),
    ]
}
