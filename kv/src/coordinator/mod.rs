//! Cluster coordination. Every node sends heartbeats to the leader of range 1, whose [`Coordinator`] tracks
//! liveness, admits nodes, and has the steps of [`crate::placement`] and of operators executed.

mod heartbeat;
mod join;
mod load_history;
mod operator;
mod reports;
mod rounds;
mod state;
mod token;

pub(crate) use heartbeat::send_heartbeats;
pub(crate) use reports::NodeReports;
pub(crate) use rounds::coordinate;
pub use state::Coordinator;
