//! A node's local diagnosis of the cluster, made without a quorum or a coordinator.
//!
//! [`silence`] detects unresponsive nodes, [`crate::diagnosis`] derives and describes the effect on ranges,
//! and [`monitor`] runs both once a second. The CLI, the admin pages, the metrics and the log all show the
//! monitor's diagnosis. It has no influence on leases or replica placement.

mod logged;
mod monitor;
mod silence;

pub(crate) use monitor::{EngineSlot, Monitor};
