//! Snapshots: their representation for openraft, reassembly and spooling.
//!
//! * A *spool* holds the chunks of an incoming snapshot until it is installed.
//! * `Staging`: a replica's transfer and installation (`Install`) in progress.
//! * `Received`: how to handle a received chunk.
//! * `SpoolSlot`: the spooled chunks of one transfer. `SnapshotData`: a snapshot as openraft passes it on.

mod data;
mod receive;
mod spool;

pub(crate) use data::SnapshotData;
pub(crate) use receive::{Install, Received, SpoolSlot, Staging};
pub use spool::{MemorySpool, SnapshotSpool};
