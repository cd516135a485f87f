//! The store's configuration.

use bytes::Bytes;
use pontoon_raft::Timing;

use crate::cluster::ClusterVersion;
use crate::keys::{self, Span};
use crate::placement::PlacementConfig;
use crate::range::Descriptor;
use crate::storage::FjallConfig;

/// The settings with which a store is opened.
#[derive(Clone, Debug)]
pub struct DbConfig {
    /// Memory and threads of the storage engine, Fjall.
    pub engine: FjallConfig,
    /// Timers of the Raft groups.
    pub timing: Timing,
    /// A range that is idle for this long stops sending Raft messages; 0 disables quiescence.
    pub quiesce_after_ms: u64,
    /// Bytes of writes that a transaction may buffer.
    pub txn_bytes_max: usize,
    /// The memory budget of the node; `usize::MAX` if it has none. Set it with [`Self::fit_memory`].
    pub memory_bytes: usize,
    /// How long replaced versions are kept.
    pub retention_ms: u64,
    /// The interval between garbage collection passes.
    pub gc_interval_ms: u64,
    /// How often the nodes compare their clocks; 0 disables that, and with it the timeline.
    pub clock_interval_ms: u64,
    /// How often applied data is made durable, so that log can be purged.
    pub persist_interval_ms: u64,
    /// How long an operation waits for a leader.
    pub request_timeout_ms: u64,
    /// Bytes of the newest entries that each Raft log keeps although they are applied, so that a lagging
    /// follower needs no snapshot.
    pub log_bytes_kept: u64,
    /// Size of a Raft log segment file.
    pub log_segment_bytes: u64,
    /// Sorted keys at which the user keyspace is split at cluster bootstrap. Empty for one range.
    pub initial_splits: Vec<Bytes>,
    /// The size of a range's rows above which it is split. Larger ranges mean fewer multi-range
    /// commits, which cost several times as much.
    pub split_bytes: u64,
    /// The cost per second, in reads by key, above which a range is split, if a split divides its load.
    pub split_cost: u64,
    /// How many replicas ranges have, and when they are replaced.
    pub placement: PlacementConfig,
    /// Disk space that commits leave free; `None` derives it from the file system size.
    pub disk_reserve_bytes: Option<u64>,
    /// Called before a replica allocates its Raft group. The server uses it to pause transparent huge pages,
    /// which would make the group's large, mostly untouched queues resident.
    pub before_raft_group_alloc: fn(),
    /// Replaces the process with a new run of itself, which checks the store. Called when damage shows.
    pub restart_process: fn() -> !,
    /// Opens the store although tables fail their checksums. Reads of the damaged blocks still fail.
    pub allows_damage: bool,
    /// A range's replicas are first compared this long after the start of its leader's node, or after its creation.
    pub compare_after_ms: u64,
    /// The interval between comparisons of a range's replicas; 0 disables them.
    pub compare_interval_ms: u64,
    /// The cluster version of a store in memory. A data directory replaces it by its own.
    pub cluster_version: ClusterVersion,
}

impl DbConfig {
    /// The ranges created at cluster bootstrap: the system range (cluster metadata), then the user ranges.
    pub(crate) fn initial_ranges(&self) -> Vec<Descriptor> {
        let user = keys::user_span();
        let splits = self.initial_splits.iter();
        let splits = splits.filter(|key| user.start < **key && **key < user.end);
        let mut bounds = vec![user.start.clone()];
        bounds.extend(splits.cloned());
        bounds.push(user.end.clone());
        let spans = bounds.windows(2).filter_map(|pair| match pair {
            [start, end] => Some(Span {
                start: start.clone(),
                end: end.clone(),
            }),
            _ => None,
        });
        std::iter::once(keys::system_span())
            .chain(spans)
            .zip(1..)
            .map(|(span, range)| Descriptor {
                frozen: None,
                range,
                generation: 1,
                span,
            })
            .collect()
    }

    /// Scales transient disk usage down to a small file system: 1/16 of it per Raft log, 1/128 per
    /// log segment, 1/8 for the engine's journal, 1/64 per memtable (a compaction needs several
    /// times that).
    pub(crate) fn fit(&mut self, volume_bytes: u64) {
        let fit = |setting: &mut u64, divisor: u64, bytes_min: u64| {
            *setting = (*setting).min((volume_bytes / divisor).max(bytes_min));
        };
        fit(&mut self.log_bytes_kept, 16, 16 << 20);
        fit(&mut self.log_segment_bytes, 128, 4 << 20);
        self.log_segment_bytes = self.log_segment_bytes.next_multiple_of(1 << 20);
        fit(&mut self.engine.journal_bytes_max, 8, 64 << 20);
        fit(&mut self.engine.memtable_bytes, 64, 4 << 20);
    }
}

/// The shares of the memory budget. The default sizes are upper bounds.
impl DbConfig {
    /// Sets the memory budget, and scales the engine down to it: 1/16 for the block cache, and 1/64 for the memtable of
    /// rows.
    #[must_use]
    pub fn fit_memory(mut self, memory_bytes: usize) -> Self {
        self.memory_bytes = memory_bytes;
        let (cache, memtable) = (
            self.memory_share(16, 8 << 20),
            self.memory_share(64, 4 << 20),
        );
        let engine = &mut self.engine;
        engine.cache_bytes = engine.cache_bytes.min(cache as u64);
        engine.early_flush_bytes =
            Some(memtable as u64).filter(|bytes| *bytes < engine.memtable_bytes);
        self
    }

    fn memory_share(&self, divisor: usize, bytes_min: usize) -> usize {
        (self.memory_bytes / divisor).max(bytes_min)
    }

    pub(crate) fn has_memory_budget(&self) -> bool {
        self.memory_bytes < usize::MAX
    }

    /// Bytes of flushed memtables that open scans may keep in memory.
    pub(crate) fn stale_bytes(&self) -> usize {
        self.memory_share(16, 16 << 20)
    }

    /// Bytes of writes at which a transaction spills.
    pub(crate) fn txn_spill_bytes(&self) -> usize {
        self.txn_bytes_max.min(self.memory_share(16, 8 << 20))
    }

    /// Bytes of the writes of all transactions at which the larger ones spill.
    pub(crate) fn write_buffers_bytes(&self) -> usize {
        self.memory_share(8, 16 << 20)
    }

    /// Bytes of writes that all large commits together have in flight, and bytes of the versions that one entry replaces.
    /// Their Raft entries and batches take a few times as much.
    pub(crate) fn commit_bytes(&self) -> usize {
        self.memory_share(16, 8 << 20)
    }

    /// Bytes of the row cache, and of the change logs.
    pub(crate) fn small_cache_bytes(&self) -> usize {
        self.memory_share(32, 4 << 20).min(64 << 20)
    }

    /// Bytes of the rows that a sample of a table keeps.
    pub(crate) fn sample_bytes(&self) -> usize {
        self.memory_share(128, 4 << 20).min(32 << 20)
    }

    /// Bytes after which the batch of a scan ends, whatever number of rows it has.
    pub(crate) fn scan_batch_bytes(&self) -> usize {
        self.memory_share(512, 1 << 20).min(4 << 20)
    }

    /// Bytes of the newest entries that each Raft log keeps in memory.
    pub(crate) fn log_cache_bytes(&self) -> usize {
        self.memory_share(2_048, 128 << 10).min(1 << 20)
    }
}

impl Default for DbConfig {
    fn default() -> Self {
        Self {
            engine: FjallConfig::default(),
            timing: Timing::default(),
            quiesce_after_ms: 10_000,
            txn_bytes_max: 256 << 20,
            memory_bytes: usize::MAX,
            retention_ms: 24 * 3_600 * 1_000,
            gc_interval_ms: 60_000,
            clock_interval_ms: 1_000,
            persist_interval_ms: 1_000,
            request_timeout_ms: 10_000,
            log_bytes_kept: 256 << 20,
            log_segment_bytes: 16 << 20,
            initial_splits: Vec::new(),
            split_bytes: 512 << 20,
            // A load that keeps a few cores busy. It is this high because a split slows every transaction
            // that touches both halves.
            split_cost: 10_000,
            placement: PlacementConfig::default(),
            disk_reserve_bytes: None,
            before_raft_group_alloc: || {},
            restart_process: || crate::shell::abort("it is damaged"),
            allows_damage: false,
            compare_after_ms: 60_000,
            compare_interval_ms: 6 * 3_600 * 1_000,
            cluster_version: ClusterVersion::LATEST,
        }
    }
}
