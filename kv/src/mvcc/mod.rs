//! Versions of keys on top of an [`crate::storage::Engine`].
//!
//! The newest version of a key is stored under the key itself, so a current read is one point lookup and a
//! current scan visits one row per key. A replaced version moves to the keyspace `history`, ordered by key
//! and then from new to old:
//!
//! ```text
//! kv       key                                 -> header ‖ value     newest version
//! history  escape(key) ‖ !commit timestamp     -> header ‖ value     replaced version
//! history  escape(key) ‖ !commit timestamp     -> header (mark)      "the newest is a tombstone"
//!
//! header   flags (1) ‖ commit timestamp (8) ‖ start timestamp (8)
//! ```
//!
//! The start timestamp identifies the writer, which answers "did transaction T commit here?". Tombstone marks
//! let garbage collection find tombstones without scanning `kv`: everything collectable has an entry in
//! `history`. Reasons: `docs/internals/storage.md`.
//!
//! Replicas collect garbage independently. A leader that has collected a tombstone writes the key as new; a
//! replica that still has the tombstone overwrites it and keeps only its mark. Readers of `history` therefore
//! treat a mark as a tombstone.
//!
//! Invariant: the versions of a key in `history`, marks aside, are older than the one in `kv`.
//! Invariant: in a batch, the copy of a replaced version precedes its replacement.
//!
//! This module knows nothing of ranges, latches or replication.
//!
//! * `Record`, `Outcome`: the record of a multi-range transaction, and how the transaction ends.
//! * `CommitProtocolMark`: the variant of two-phase commit that an intent's transaction uses.
//! * `LoadCommits`: supplies the commit timestamps of loaded rows. A row without one is *pending*, and no version.
//! * `Changes`: the writes between two timestamps, in commit order.
//! * `WrittenVersion`: one of those writes, as a listing in key order returns it.
//! * `stage`: adds a new version to a batch. `collect`: one step of garbage collection.
//! * `rows_at`: the rows of a span as of a timestamp, each as the `KeyChange` that last wrote it.
//! * `committed_by`: the timestamp at which a given transaction committed a key, if it did.
//! * `newest`: the header of a key's newest version; `newest_of` for one of many keys, `newest_stored` with the
//!   stored bytes. `history_bound`: converts a span bound into a key of `history`.

mod changes;
mod dead_spans;
mod gc;
mod intent;
mod loaded;
mod read;
mod scan;
mod version;
mod write;
mod written;

pub use changes::{Changes, KeyChange, rows_at};
pub(crate) use dead_spans::DeadSpans;
pub use gc::{GcProgress, collect};
pub use intent::{CommitProtocolMark, Intent, Outcome, Record};
pub(crate) use loaded::LoadCommits;
pub use read::{committed_by, get, newest, newest_in_span, newest_of, newest_stored, version_at};
pub use scan::VersionScan;
pub(crate) use version::decode_history_key;
pub use version::{HEADER_LEN, Header, Version, encode_version, history_key};
pub(crate) use version::{PENDING, history_bound};
pub use write::{Replaced, Write, stage};
pub(crate) use written::{PAGE_BYTES, next_rows_after_entry, scan_written};
pub use written::{WrittenBounds, WrittenPage, WrittenVersion};

#[cfg(test)]
mod tests;
