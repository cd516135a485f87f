//! Snapshots: their representation for openraft, reassembly and spooling.

mod data;
mod receive;
mod spool;

pub(crate) use data::SnapshotData;
pub(crate) use receive::{Install, Received, SpoolSlot, Staging};
pub use spool::{MemorySpool, SnapshotSpool};
