//! Many replicas on one store: opening, routing of messages, supervision, shutdown.

mod open;
mod supervise;
#[cfg(test)]
mod supervise_test;

pub use open::Host;
pub use supervise::HostEvents;
