//! [`Keyspaces`]: the fjall keyspace of each [`Space`], and its options.
//!
//! fjall stores the options when it creates a keyspace, so a change here does not affect existing stores. A
//! policy has one element per level; its last applies to all deeper levels.

use std::sync::atomic::{AtomicU64, Ordering};

use fjall::config::{BlockSizePolicy, CompressionPolicy, FilterPolicy, FilterPolicyEntry};
use fjall::config::{BloomConstructionPolicy, PartitioningPolicy, PinningPolicy};
use fjall::{AbstractTree, CompressionType, Database, Keyspace, KeyspaceCreateOptions};

use crate::shell::integrity::Versions;
use crate::storage::engine::Space;

/// The memtable size of the keyspaces whose entries are soon overwritten or deleted, so that most of them
/// never reach a table.
const SHORT_LIVED_MEMTABLE_BYTES: u64 = 16 << 20;

/// Bytes of writes between two looks at the size of the memtables.
const BYTES_PER_CHECK: u64 = 256 << 10;

/// The keyspaces of a database.
#[derive(Clone)]
pub(super) struct Keyspaces {
    kv: Keyspace,
    history: Keyspace,
    meta: Keyspace,
    intents: Keyspace,
}

impl Keyspaces {
    /// Opens the keyspaces, creating those that are missing.
    pub(super) fn open(database: &Database, memtable_bytes: u64) -> fjall::Result<Self> {
        let open = |name, space| database.keyspace(name, || options(space, memtable_bytes));
        Ok(Self {
            kv: open("kv", Space::Newest)?,
            history: open("history", Space::History)?,
            meta: open("meta", Space::Meta)?,
            intents: open("intents", Space::Intents)?,
        })
    }

    pub(super) fn of(&self, space: Space) -> &Keyspace {
        match space {
            Space::Newest => &self.kv,
            Space::History => &self.history,
            Space::Meta => &self.meta,
            Space::Intents => &self.intents,
        }
    }

    /// The keyspace of [`Space::Newest`].
    pub(super) fn rows(&self) -> &Keyspace {
        &self.kv
    }

    /// After a write of `bytes`: starts the flush of a memtable of rows above `limit`, and of another above half of it.
    /// `written` counts the bytes of all writes.
    pub(super) fn seal_beyond(
        &self,
        (limit, written): &(u64, AtomicU64),
        bytes: u64,
    ) -> fjall::Result<()> {
        let (limit, before) = (*limit, written.fetch_add(bytes, Ordering::Relaxed));
        if before / BYTES_PER_CHECK == (before + bytes) / BYTES_PER_CHECK {
            return Ok(());
        }
        for space in Space::ALL {
            let limit = if space == Space::Newest {
                limit
            } else {
                limit / 2
            };
            if self.of(space).tree.active_memtable().size() > limit {
                self.of(space).rotate_memtable()?;
            }
        }
        Ok(())
    }

    /// In the order of [`Space::ALL`].
    pub(super) fn all(&self) -> [&Keyspace; Space::ALL.len()] {
        Space::ALL.map(|space| self.of(space))
    }

    /// The current version of each keyspace, which is durable.
    pub(super) fn versions(&self) -> Versions {
        let version = |space: &Keyspace| (space.id(), space.tree.current_version().id());
        self.all().into_iter().map(version).collect()
    }

    /// The highest sequence number in the tables.
    pub(super) fn seqno_in_tables(&self) -> Option<u64> {
        let highest = self
            .all()
            .map(|space| space.tree.get_highest_persisted_seqno());
        highest.into_iter().max().flatten()
    }
}

/// The size at which the memtable of a keyspace is flushed, if the configured size is `memtable_bytes`.
pub(super) fn memtable_limit(space: Space, memtable_bytes: u64) -> u64 {
    match space {
        Space::Newest => memtable_bytes,
        Space::History => memtable_bytes / 2,
        Space::Meta | Space::Intents => SHORT_LIVED_MEMTABLE_BYTES,
    }
}

fn options(space: Space, memtable_bytes: u64) -> KeyspaceCreateOptions {
    use CompressionType::{Lz4, None as Plain};
    let bloom = FilterPolicyEntry::Bloom(BloomConstructionPolicy::BitsPerKey(10.0));
    // A compaction finishes its last table under a lock that all reads and writes of the keyspace
    // take. An unpartitioned filter is built only then, from millions of keys; partitions are built
    // incrementally. A flush (level 0) finishes its table before it takes the lock.
    let options = KeyspaceCreateOptions::default()
        .max_memtable_size(memtable_limit(space, memtable_bytes))
        .filter_block_partitioning_policy(PartitioningPolicy::new([false, true]))
        .filter_policy(FilterPolicy::all(bloom))
        .data_block_size_policy(BlockSizePolicy::all(8 << 10))
        .data_block_compression_policy(CompressionPolicy::all(Plain));
    match space {
        Space::Newest | Space::History => options
            .data_block_compression_policy(CompressionPolicy::new([Plain, Plain, Lz4]))
            .index_block_pinning_policy(PinningPolicy::all(true))
            .filter_block_pinning_policy(PinningPolicy::all(true)),
        Space::Meta => options,
        // A replica looks an intent up only where its index in memory expects one.
        Space::Intents => options.filter_policy(FilterPolicy::disabled()),
    }
}
