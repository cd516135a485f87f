//! The replicas of a node: [`Store`] opens, splits, merges, moves and closes them, collects their garbage and
//! monitors their disk.
//!
//! It decides what one range needs, such as a split by size. [`crate::coordinator`] decides which nodes
//! hold the replicas.

mod change;
mod discard;
mod disk;
mod drain;
mod full_disks;
mod gc;
mod local;
mod memory;
mod merges;
mod reclaim;
mod replicas;
mod report;
mod sizes;
mod splits;
mod vacate;

pub(crate) use full_disks::FullNodes;
pub use local::Store;
pub(crate) use replicas::{ReplicaOpener, open_error};
pub use report::RangeMetrics;
