//! The storage layer: an [`Engine`] of a few ordered keyspaces with atomic batches and snapshots, on disk
//! ([`FjallEngine`]) or in memory ([`MemoryEngine`]), with a [`RowCache`] in front. [`DiskBudget`] rejects
//! commits before the disk is full.
//!
//! ```text
//! keyspace   key                                    value
//! kv         user key                               newest version (see crate::mvcc)
//! history    escaped user key ‖ inverted timestamp  a version that is not the newest
//! meta       crate::keys::meta                      the store's own metadata
//! intents    crate::keys::meta::intent              a write that is not yet resolved
//! ```
//!
//! This module knows nothing of versions or ranges. Except for [`Engine::get`] and short scans, call an
//! engine only from threads that may block for long.
//!
//! * `Space`: a keyspace; `keyspaces`: their options in fjall. `Lookup`: reads nearby sorted keys with one scan.
//! * `Reserve`: the disk space that commits leave free; part of it is the *ballast*, a preallocated file.
//! * `Sample`: one measurement of the disk. `DiskNeeds`: the space that accepted writes may still need.
//! * `DiskStats`: the free space and the state of the `DiskBudget`, for metrics and other users of the disk.
//! * `merged`: scans the newest versions without stepping over overwritten entries.
//! * `estimate`: the approximate size of a span. `scratch`: in-memory temporary files.
//! * `table_checks`: finds a damaged table. `TablePosition`: the progress of a pass over all tables.
//! * `level_zero`: keeps ingested tables out of the compactions of flushed ones.
//! * `block_cache`: empties the block cache of fjall, the LSM tree library behind `FjallEngine`.
//! * `COMMIT_AMPLIFICATION`: the bytes of disk that one committed byte may take.
//! * `ReserveUse`: a kind of commit that is admitted on a full disk because it leads to free space.

mod block_cache;
mod checked_scratch;
mod disk_budget;
mod engine;
mod estimate;
mod fjall_engine;
mod keyspaces;
mod level_zero;
mod lookup;
mod memory_engine;
mod merged;
mod row_cache;
mod scratch;
mod table_checks;

pub use checked_scratch::CheckedScratch;
pub use disk_budget::{
    BallastAction, COMMIT_AMPLIFICATION, DiskBudget, DiskStats, Reserve, ReserveUse, Sample,
};
pub(crate) use engine::INGESTED_BYTES_MIN;
pub use engine::{Cursor, DiskNeeds, Engine, EngineSnapshot, Space, WriteBatch};
pub use fjall_engine::{FjallConfig, FjallEngine};
pub use lookup::Lookup;
pub use memory_engine::MemoryEngine;
pub use row_cache::RowCache;
pub use scratch::MemoryScratch;
pub(crate) use table_checks::TablePosition;

#[cfg(test)]
mod damage_tests;
#[cfg(test)]
mod tests;
