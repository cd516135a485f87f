//! The job of SCHEDULE BACKUP, which never ends. Its four steps run side by side, and a failure of one stops no other.
//!
//! * `start`: creates the job, for the statement and for `--backup-to`. `job`: opens the series, and runs the steps.
//! * `recording`: writes the changes. `fulls`: takes full backups. `check`: reads the location back. `expiry`: removes
//!   old backups.
//! * `state`: what the steps tell each other, and the status that health shows.

mod check;
mod expiry;
mod fulls;
mod job;
mod recording;
mod start;
mod state;

pub(super) use job::Schedule;
pub use start::{keep_backup_schedule, start};
