//! Many Raft groups on one node: openraft behind our own types, one shared durable log with
//! group commit, peer transport as a trait, snapshots, quiescence and supervision.
//!
//! This crate knows nothing of keys, timestamps or SQL: a group replicates opaque commands and
//! hands them, in log order, to a [`StateMachine`] that the caller supplies.
//!
//! ```text
//! Host --opens--> Group --propose--> openraft --append--> LogEngine (one log, one sync thread)
//!  |                |                   |  \--messages--> Transport --> Host of another node
//!  |                |                   \--committed--> StateMachine (the caller's)
//!  |                \--leadership(), read_barrier(): may this replica serve reads?
//!  \--supervises: reopens failed replicas, purges logs
//! ```
//!
//! Time, randomness, network and disk are reached through [`Clock`], a seed, [`Transport`] and [`LogEngine`],
//! so that a simulation can replace them. [`shell`] holds the system clock and starts threads and tasks.
//!
//! * `Host`: runs the replicas of one store (a data directory).
//! * `Peer`: a replica with its `NodeAndStore`.
//! * `Committed`, `Proposed`: what a proposal returns once it is committed, and once it is also applied.
//! * `SnapshotSpool`: holds the chunks of an incoming snapshot.
//! * `Link`: the properties of a one-way connection in the simulated `MemoryNetwork`.
//! * `HostCounts`: event counters for monitoring. `HostEvents`: a host's callbacks to the process.
//! * `Leadership`: proof that a replica led a term during a call. `Malformed`: a decoding error.
//! * `invariant`: the result type of the state checks that the simulator runs.

#![cfg_attr(
    test,
    allow(clippy::cast_possible_truncation, reason = "tests cast small numbers")
)]

// The simulated cluster of the integration tests is used by tests in here, too.
#[cfg(test)]
extern crate self as pontoon_raft;

mod clock;
mod codec;
mod config;
mod counts;
mod error;
mod group;
mod host;
pub mod ids;
pub mod invariant;
pub mod log_store;
mod membership;
mod memory_network;
pub mod shell;
mod snapshot;
pub mod state_machine;
#[cfg(test)]
#[path = "../tests/support/mod.rs"]
mod support;
pub mod transport;

pub use clock::{Clock, SimClock};
pub use codec::Malformed;
pub use config::{HostConfig, Timing};
pub use counts::HostCounts;
pub use error::{BarrierError, LogOpenError, MembershipError, OpenError, ProposeError};
pub use group::{Committed, Group, GroupStatus, Leadership, MemberChange, Proposed};
pub use host::{Host, HostEvents};
pub use ids::{GroupId, LogPosition, NodeId, ReplicaId, StoreId};
pub use log_store::LogEngine;
pub use membership::{Membership, NodeAndStore, Peer};
pub use memory_network::{Link, MemoryNetwork};
pub use snapshot::{MemorySpool, SnapshotSpool};
pub use state_machine::{
    AppliedState, Entry, EntryPayload, SnapshotSource, SpooledSnapshot, StateMachine, StorageError,
};
pub use transport::{Transport, TransportError};
