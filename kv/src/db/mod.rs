//! A node's part of the store: its engine, Raft host, ranges, timestamp oracle and background tasks.
//!
//! ```text
//! Db ---- begin() ----> Txn (crate::txn)
//!  |                     | timestamps        | reads, locks, commits
//!  Node                  v                   v
//!   |-- OracleService (leader of range 1) -- Replica 1    system range
//!   |-- ActiveTxns                           Replica 2..  ranges of user keys
//!   \-- tasks: sync data, refill the timestamp window, collect garbage, resolve abandoned intents,
//!             monitor free disk space
//! ```
//!
//! A cluster starts with range 1 (its metadata) and range 2 (all user keys), or several user ranges
//! ([`DbConfig::founding_splits`]). A range is found by its bounds ([`crate::range::HeldRanges`]).
//! Reads, read validation and commits may span any number of ranges.

mod active;
mod cluster;
mod discard;
mod disk;
mod figures;
mod gc;
mod handle;
mod intents;
mod locks;
mod memory;
mod merges;
mod node;
mod open;
mod oracle_service;
mod probe;
mod reclaim;
mod replicas;
mod sizes;
mod splits;
mod voters;

pub use active::ActiveTxns;
pub use figures::RangeFigures;
pub use handle::Db;
#[cfg(test)]
pub(crate) use handle::start_in_memory;
pub(crate) use intents::{Wish, certain};
pub use node::{DataStats, Founding, Node, NodeParts};
pub use open::Belonging;
pub use oracle_service::OracleService;
pub use voters::RangeVoters;

#[cfg(test)]
mod tests;
