//! The replicas of a node: [`Store`] opens, splits, merges, moves and closes them, collects their garbage and
//! monitors their disk.
//!
//! It decides what one range needs, such as a split by size. [`crate::coordinator`] decides which nodes
//! hold the replicas.
//!
//! * `change`: executes changes of a range's membership, leader and bounds.
//! * `compare`: compares replicas. `rebuild`: follows the rebuild of a store that `stage_emptied` has marked.
//! * `SpareCheck`: whether the cluster can do without a node's replicas.
//! * `links`: runs the links between ranges.
//! * `drain`: transfers leaderships before shutdown.
//! * `vacate`: logs progress while replicas move off a node without the `data` role.
//! * `discard`: erases all versions of a span. `reclaim`: returns space to the file system.
//! * `sizes`: splits by size and load. `report`: the payload of the node's heartbeat.
//! * `watchdog`: withdraws the node while its disk hangs or fails, which `disk_faults` detects.
//! * `FullNodes`: the nodes that report a full disk.
//! * `local`: defines `Store`. `memory`: maintains the storage engine's memory, and frees it on an idle node.
//! * `removal`: deletes the data of closed replicas.
//! * `ReplicaOpener`: the dependencies for opening a replica. `open_error`: converts a failure to open one.
//! * `ReplicaOrigin`: the id of a stored replica, unless it is being removed.

mod change;
mod compare;
mod discard;
mod disk;
mod disk_faults;
mod drain;
mod full_disks;
mod gc;
mod links;
mod local;
mod memory;
mod merges;
mod rebuild;
mod reclaim;
mod removal;
mod replicas;
mod report;
mod sizes;
mod splits;
mod vacate;
mod watchdog;

pub(crate) use full_disks::FullNodes;
pub use local::Store;
pub(crate) use rebuild::{SpareCheck, stage_emptied};
pub(crate) use replicas::{ReplicaOpener, ReplicaOrigin, open_error};
pub use report::RangeMetrics;
pub use watchdog::WatchdogParts;
