//! A node's local diagnosis of the cluster, made without a majority or a coordinator.
//!
//! [`silence`] decides which nodes do not answer, [`diagnosis`] says what follows for the ranges and
//! puts it into words, and [`monitor`] does both once a second. The commands, the pages, the metrics
//! and the log all show the monitor's diagnosis. Nothing here decides about leases or replicas.

mod diagnosis;
mod logged;
mod monitor;
mod silence;

pub(crate) use diagnosis::Diagnosis;
pub(crate) use monitor::{EngineSlot, Monitor};
