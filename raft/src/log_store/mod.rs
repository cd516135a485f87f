//! The shared durable log of a store: one write-ahead log for the entries and votes of every group, written
//! by one thread at a time: the log thread or, while the disk is fast, a caller.
//!
//! ```text
//! group A --append--+                               +--> segment files (preallocated, recycled)
//! group B --vote----+--> one FIFO --> log thread ---+    one write, one fdatasync per batch
//! group C --append--+                               +--> callbacks
//! ```
//! Modules: `engine` (traits), `wal` (the log and its thread), `shared` (queue and groups), `index`
//! (per-group index), `store` (write path), `recover` (recovery), `record`, `frame` and `manifest` (formats),
//! `spares` (unused segment files), `end` (the synced end), `disk` (file system trait, implemented by `file` and
//! `sim_disk`), `direct` (direct I/O).
//!
//! `docs/internals/raft-log.md` explains why the log is not kept in an embedded key-value store.
//!
//! * `Done`: the callback of an operation that is durable or has failed.
//! * `PlantedBug`: a bug that a test injects to verify that it is detected.

mod direct;
mod disk;
#[cfg(test)]
mod encoding_test;
mod end;
mod engine;
mod file;
mod frame;
mod index;
mod manifest;
#[cfg(test)]
mod model_test;
mod record;
mod recover;
mod shared;
mod sim_disk;
mod spares;
mod store;
mod wal;

pub use engine::{Done, GroupLog, LogEngine, LogState, LogStats};
pub use file::evict_from_page_cache;
pub use shared::LogOptions;
pub use sim_disk::{PlantedBug, SimDisk};
pub use wal::{OnLogFailure, RaftLog};
