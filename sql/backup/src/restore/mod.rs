//! Restores a cluster, databases or tables to a moment.
//!
//! The job *stages* the rows under new storage ids, of which the catalog knows nothing, and then adds the objects in
//! one transaction. So nothing is visible before the end, and a failure leaves only storage to remove.
//!
//! * `choice`: chooses the series. `plan`: finds the objects in it. `job`: the steps of the job.
//! * `staging`: loads rows and applies changes. `indexes`: builds them. `tables`: creates single tables by SQL.
//! * `role_values`: gives `regrole` values the OIDs that their roles have in this cluster.

mod choice;
mod indexes;
mod job;
mod plan;
mod role_values;
mod staging;
mod tables;

pub(super) use job::{Restore, running};
pub use plan::{RestoreRequest, start};
