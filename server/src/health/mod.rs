//! A node's local diagnosis of the cluster's health. It works without a quorum, and without the coordinator
//! (the raft leader of range 1, which tracks liveness for the cluster).
//!
//! [`silence`] detects unresponsive nodes, [`crate::diagnosis`] derives and describes the effect on ranges,
//! and [`monitor`] runs both once a second. The CLI, the admin pages, the metrics and the log all show the
//! monitor's diagnosis. It has no influence on leases or replica placement. [`logged`] debounces the log
//! lines.
//!
//! The monitor starts before the SQL engine, which needs a quorum to open. It gets the engine later through
//! `EngineSlot`, and uses it only to name the tables of unavailable ranges.

mod logged;
mod monitor;
mod silence;

pub(crate) use monitor::{EngineSlot, Monitor};
