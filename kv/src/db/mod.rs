//! Assembles a node from its components, and opens its data directory.
//!
//! ```text
//! Db --> Node --> Coordinator     heartbeats; on the leader of range 1, liveness and placement
//!             |-> Store           this node's replicas, their engine and their disk
//!             |-> MetadataService   a copy of the cluster metadata
//!             |-> TxnContext         open transactions and their locks
//!             \-> Router          requests to range leaders and to other nodes
//! ```
//!
//! A cluster starts with range 1 (the cluster metadata) and range 2 (all user keys), or several user ranges
//! (`DbConfig::initial_splits`). A range is found by its bounds ([`crate::range::LocalReplicas`]).
//! Reads, read validation and commits may span any number of ranges.
//!
//! * `NodeParts`: a node's dependencies. `Bootstrap`: whether the node creates the initial ranges, waits
//!   to be one of their replicas, or joins later.
//! * `clock`: the real times and the ages of timestamps.
//! * `guard`: finds damage while the node runs. `damaged_start`: empties a damaged store, or refuses it.
//! * `node_record`: what those two know of the node without its engine.
//! * `discard`: erases all versions of a span at once, to free disk space.
//! * `events`: writes the node's events to the cluster.
//! * `migrate`: brings a store of an earlier data format up to date.
//! * `ranges`: explicit splits and merges.
//! * `salvage`: builds the store of a new cluster from the stores of surviving nodes.
//! * `upgrade`: raises the cluster version.
//! * `watch`: the client that follows changes of the cluster metadata.
//! * `dispatch`: passes each request from another node to its component.
//! * `DataStats`: the metrics of a node's key-value layer.

mod clock;
mod damaged_start;
mod discard;
mod dispatch;
mod events;
mod guard;
mod handle;
mod migrate;
mod node;
mod node_record;
mod open;
mod parts;
mod ranges;
pub mod salvage;
mod upgrade;
mod watch;

pub use handle::Db;
#[cfg(test)]
pub(crate) use handle::start_in_memory;
pub use node::{DataStats, Node};
pub use open::ClusterOptions;
pub use parts::{Bootstrap, NodeParts};

#[cfg(test)]
mod tests;
