//! Cluster coordination. Every node sends heartbeats to the leader of range 1, the system range that holds
//! the cluster metadata. That node's [`Coordinator`] tracks liveness, admits nodes, and sends range leaders
//! the changes that [`crate::placement`] plans or that an administrator requests.
//!
//! * `rounds`, `coordinate`: the periodic planning loop.
//! * `reports`, `TermState`: the in-memory state for one Raft term of range 1: the nodes' last heartbeats and
//!   the range changes in progress.
//! * `operator`: handles an administrator's requests to move a replica, transfer leadership or merge ranges.
//! * `locations`: publishes the bounds and members of the ranges that this node leads.
//! * `load_history`: keeps a range's load statistics across leader changes.
//! * `liveness_events`: records lost nodes and a lost majority in the event log.
//! * `clocks`, `compare_clocks`: compares the nodes' clocks, and keeps cluster time.
//! * `token`: stores join tokens and the certificate authority.

mod clocks;
mod heartbeat;
mod join;
mod liveness_events;
mod load_history;
mod locations;
mod operator;
mod reports;
mod rounds;
#[cfg(test)]
mod scale_tests;
mod state;
mod token;

pub(crate) use clocks::compare_clocks;
pub(crate) use heartbeat::send_heartbeats;
pub(crate) use join::{read_cluster_version, read_node_rows};
pub(crate) use liveness_events::{record_lost_majority, record_lost_nodes};
pub(crate) use reports::TermState;
pub(crate) use rounds::coordinate;
pub use state::Coordinator;
