//! Many replicas on one store: opening, routing of messages, supervision, shutdown.
//!
//! * `Host`: runs the Raft replicas of one store (a data directory). `HostEvents`: its callbacks.
//! * `supervise`: reopens failed replicas and purges their logs.

mod open;
mod supervise;
#[cfg(test)]
mod supervise_test;

pub use open::Host;
pub use supervise::HostEvents;
