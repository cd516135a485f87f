//! Jobs: long work that outlives its session and its node. `docs/internals/jobs.md` has the argument.
//!
//! A job is a stored record with a *kind*, which selects its code, and *notes*, which hold its position. The node
//! that runs it holds a lock, the *claim*. Each new claim raises the job's *epoch*.
//!
//! Invariant: a transaction of [`Job::begin`] commits only while its claim is the latest and the job has the state in
//! which it was claimed. So a paused or cancelled job, and a node that has lost its claim, write nothing more.
//!
//! * `store`: the rows. `job`: what the code of a kind may do.
//! * `control`: creates, pauses, resumes, cancels and awaits jobs. `scheduler`: claims and runs them.
//! * `client`: the session that a job acts for. `import`: the job that a session runs itself.
//! * `nodes`: what a kind may know about the nodes.

mod client;
mod control;
mod import;
mod job;
mod nodes;
mod scheduler;
mod store;

pub use client::JobClient;
pub use control::NewJob;
pub use import::{AbandonedImport, ImportJob};
pub use job::{Job, JobKind, is_transient};
pub use scheduler::NodeJobs;
pub use store::backup_history_key;
pub use store::{BackupStatus, ScheduleStatus};
