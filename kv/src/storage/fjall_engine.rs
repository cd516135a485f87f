//! [`Engine`] on fjall, an LSM tree. Here a *table* is an SSTable, and the *journal* is fjall's WAL.
//!
//! A write leaves its batch in the journal's buffer, unsynced, because the Raft log replays writes lost in a
//! crash. [`Engine::persist`] syncs, and tells the [`Witness`], against which the next start checks the files.
//! Snapshots are fjall's.
//!
//! Disk: running out of space in a write, flush or compaction poisons fjall. So journal blocks are
//! preallocated ([`JournalSpace`]), and [`Engine::prepare_disk`] reports the space that flushes and
//! compactions may need, which commits then leave free. If another process takes that space, the
//! write that would trigger a flush blocks ([`FlushSpace`]).
//!
//! Memory: the block cache is capped; each keyspace has one active memtable of the configured size
//! and a few sealed ones (fjall slows writers down at four). A flushed memtable stays in memory,
//! and a compacted table on disk, until the next memtable is sealed or until
//! [`Engine::release_stale`].

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fjall::{AbstractTree, Database, Keyspace, PersistMode, Readable};
use lsm_tree::{Guard, IterGuardImpl, KvPair};
use parking_lot::{Mutex, RwLock};

use crate::error::Error;
use crate::keys::{self, ENGINE_KEY_BYTES_MAX};
use crate::shell::disk::{JournalSpace, evict_journals_from_page_cache, is_full};
use crate::shell::disk_sensor::{self, StoreIo};
use crate::shell::flush_space::FlushSpace;
use crate::shell::integrity::{CheckError, TableScope, Witness, check_all_tables, check_files};
use crate::shell::{DataDirectory, wait_for};
use crate::storage::engine::{
    Cursor, DiskNeeds, Engine, EngineSnapshot, INGESTED_BYTES_MIN, Space, WriteBatch, bounds,
    count_bytes,
};
use crate::storage::keyspaces::{Keyspaces, memtable_limit};
use crate::storage::level_zero::{self, Cost};
use crate::storage::merged::TreeView;
use crate::storage::table_checks::{TableChecks, is_damage};
use crate::storage::{block_cache, estimate};

/// How much memory and how many threads the database may use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FjallConfig {
    /// Bytes of the block cache.
    pub cache_bytes: u64,
    /// The size at which a memtable is flushed.
    pub memtable_bytes: u64,
    /// A smaller size for this run only, since fjall stores [`Self::memtable_bytes`] with a new keyspace.
    pub early_flush_bytes: Option<u64>,
    /// The journal size that forces a flush; recovery replays at most that much.
    pub journal_bytes_max: u64,
    /// Threads for flushes and compactions: more than there are keyspaces.
    ///
    /// One worker only flushes. It requeues any compaction that it receives, and spins while all
    /// others are busy, which takes a whole core if there is only one other. Also, up to one worker
    /// per keyspace can block on the full queue, so one more must remain to drain it.
    ///
    /// With none, the tables stay as they are, and writes stay in the journal and in memory.
    pub workers: usize,
    /// The maximum number of cached table file handles. Flushes and compactions briefly open a few
    /// more.
    pub files_max: usize,
}

impl Default for FjallConfig {
    fn default() -> Self {
        Self {
            cache_bytes: 128 << 20,
            memtable_bytes: 32 << 20,
            early_flush_bytes: None,
            journal_bytes_max: 128 << 20,
            workers: Space::ALL.len() + 1,
            files_max: 900,
        }
    }
}

/// An engine on disk.
pub struct FjallEngine {
    database: Database,
    spaces: Keyspaces,
    checks: Arc<TableChecks>,
    witness: Arc<Witness>,
    path: PathBuf,
    journal: JournalSpace,
    /// Blocks writers while the disk has no space for a flush.
    flushes: FlushSpace,
    /// Journal syncs and ingestions in progress, which block writes.
    syncs: AtomicUsize,
    /// Shared by writes, and exclusive while an ingestion adds its tables.
    write_gate: RwLock<()>,
    memtable_bytes: u64,
    has_workers: bool,
    /// [`FjallConfig::early_flush_bytes`], and the bytes written so far.
    early_flush: Option<(u64, AtomicU64)>,
    /// The most journal files that exist while fjall deletes them in time.
    journals_max: usize,
    /// Bytes of the keyspace that [`Engine::shrink`] is compacting.
    rewritten_bytes: AtomicU64,
    /// Declared after the database, so that its `Drop` runs once the database is closed.
    journal_cleanup: JournalCleanup,
    /// Dropped last, so that the directory stays locked until the journal is cleared.
    _directory: Option<Arc<DataDirectory>>,
}

/// Clears the journal of a closed, fully flushed database.
///
/// fjall replays the whole journal at startup, including flushed entries: four microseconds per
/// small commit, for up to 64 MB. If everything is flushed, an empty journal is equivalent.
struct JournalCleanup {
    witness: Arc<Witness>,
    /// Everything was in tables when the database was flushed, and nothing was written since.
    is_journal_obsolete: AtomicBool,
}

impl Drop for JournalCleanup {
    fn drop(&mut self) {
        if self.is_journal_obsolete.load(Ordering::Acquire)
            && let Err(error) = self.witness.clear_journals()
        {
            tracing::warn!("could not clear the journal, so the next start takes longer: {error}");
        }
    }
}

/// How long to wait for the write buffer size to reflect a finished flush.
const FLUSH_ACCOUNTING_TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum output of a compaction, in memtables: level 0 and its overlap in the next level.
const COMPACTION_MEMTABLES: u64 = 16;
/// A generous bound on the journal overhead per change.
const JOURNAL_BYTES_PER_CHANGE: u64 = 64;
/// fjall seals a journal, and begins the next, at the first flush beyond about this size.
const JOURNAL_FILE_BYTES: u64 = 64 << 20;
/// A memtable this many bytes short of its limit already counts as full: other writes may be under way.
const MEMTABLE_SLACK: u64 = 256 << 10;
/// An idle node does not flush less than this: each flush adds a table to compact.
const RELEASED_BYTES_MIN: u64 = 4 << 20;
/// The number of level-0 tables at which fjall compacts a keyspace.
const L0_TABLES_COMPACTED: usize = 4;

/// fjall recomputes its *watermark*, the sequence number up to which it may drop overwritten entries, each
/// time this many snapshots have been closed.
const SNAPSHOTS_PER_WATERMARK: usize = 10_000;

/// A span with fewer bytes in tables is measured by reading it: the estimate is too coarse.
const ESTIMATED_BYTES_MIN: u64 = 2 << 20;

/// Level-0 tables at which writes may stall: fjall throttles writers at 20, and each flush adds one.
const L0_TABLES_STALL: usize = 16;
/// Level-0 tables at which [`Engine::is_behind`] makes bulk writes wait. The margin up to 20 is for other writes.
const L0_TABLES_BEHIND: usize = 10;
/// Sealed memtables of a keyspace at which it does so too; at four every write stalls.
const SEALED_BEHIND: usize = 2;

impl FjallEngine {
    /// Opens the database of a data directory, which stays locked as long as the engine is open.
    pub(crate) fn open_within(
        directory: Arc<DataDirectory>,
        config: FjallConfig,
        scope: &TableScope,
    ) -> Result<Self, Error> {
        let mut engine = Self::open_checking(&directory.join("data"), config, scope)?;
        engine._directory = Some(directory);
        Ok(engine)
    }

    /// Opens the database in a directory, creating it when there is none.
    ///
    /// # Errors
    /// [`Error::Damaged`] if a file fails its checks.
    pub fn open(path: &Path, config: FjallConfig) -> Result<Self, Error> {
        Self::open_checking(path, config, &TableScope::Newest)
    }

    fn open_checking(path: &Path, config: FjallConfig, scope: &TableScope) -> Result<Self, Error> {
        let fail = |error| storage_error(path, "open", &error);
        if path.exists() {
            evict_journals_from_page_cache(path).map_err(|error| fail(error.into()))?;
        }
        let checked = check_files(path, scope)?;
        let database = Database::builder(path)
            .cache_size(config.cache_bytes)
            .worker_threads_unchecked(config.workers)
            .max_cached_files(Some(config.files_max.max(1)))
            .max_journaling_size(config.journal_bytes_max.max(JOURNAL_FILE_BYTES))
            .manual_journal_persist(true)
            .open();
        let database = database.map_err(|error| open_error(path, &error))?;
        let memtable_bytes = config.memtable_bytes.max(1 << 20);
        let spaces = Keyspaces::open(&database, memtable_bytes).map_err(fail)?;
        database.persist(PersistMode::SyncData).map_err(fail)?;
        let (in_tables, seqno) = (spaces.seqno_in_tables(), database.seqno());
        let witness = Arc::new(checked.start_witness(in_tables, seqno, || spaces.versions())?);
        let directory = path.to_path_buf();
        Ok(Self {
            database,
            checks: Arc::new(TableChecks::new(spaces.all().map(Keyspace::clone).into())),
            spaces,
            witness: Arc::clone(&witness),
            path: path.to_path_buf(),
            journal: JournalSpace::new(path),
            flushes: FlushSpace::new(move || fs2::available_space(&directory).ok()),
            syncs: AtomicUsize::new(0),
            write_gate: RwLock::default(),
            memtable_bytes,
            has_workers: config.workers > 0,
            early_flush: config.early_flush_bytes.zip(Some(AtomicU64::new(0))),
            journals_max: (config.journal_bytes_max / JOURNAL_FILE_BYTES) as usize + 2,
            rewritten_bytes: AtomicU64::new(0),
            journal_cleanup: JournalCleanup {
                witness,
                is_journal_obsolete: AtomicBool::new(false),
            },
            _directory: None,
        })
    }
}

/// Names the damaged file, if that is what keeps fjall from opening the database.
fn open_error(path: &Path, error: &fjall::Error) -> Error {
    if !is_damage(error) {
        return storage_error(path, "open", error);
    }
    match check_all_tables(path) {
        Err(CheckError::Damaged(damage)) => damage.into(),
        _ => Error::Damaged {
            message: format!("{} is damaged: {error}", path.display()),
        },
    }
}

fn storage_error(path: &Path, action: &str, error: &fjall::Error) -> Error {
    if let fjall::Error::Io(io) | fjall::Error::Storage(fjall::LsmError::Io(io)) = error
        && is_full(io)
    {
        return Error::DiskFull;
    }
    if matches!(error, fjall::Error::Locked) {
        return Error::Storage {
            message: format!(
                "data directory {} is in use by another process",
                path.display()
            ),
        };
    }
    if matches!(error, fjall::Error::Poisoned) {
        return Error::Storage {
            message: format!(
                "could not {action} {}: an earlier write to its disk has failed. Free disk space \
                 or repair the disk, then start the node again",
                path.display()
            ),
        };
    }
    Error::Storage {
        message: format!(
            "could not {action} {}: {error}; the store is unusable: check the disk, then restore \
             the directory or replace the store",
            path.display()
        ),
    }
}

impl FjallEngine {
    /// The checks of its tables.
    pub(crate) fn table_checks(&self) -> &TableChecks {
        &self.checks
    }

    /// Notes and converts an error of the open database.
    fn failed(&self, action: &str, error: &fjall::Error) -> Error {
        self.checks.note_write_error(error);
        storage_error(&self.path, action, error)
    }

    /// Frees the space of the journals that fjall has deleted, which the witness holds until the next sync.
    fn release_deleted_journals(&self) -> Result<(), Error> {
        match self.witness.journal_count() > self.database.journal_count() {
            true => self.persist(),
            false => Ok(()),
        }
    }

    /// Whether a keyspace has at least `tables` level-0 tables while a compaction runs. Without a
    /// running compaction the count may not drop until the next flush, so callers must not wait for
    /// it.
    fn has_l0_backlog(&self, tables: usize) -> bool {
        let mut spaces = self.spaces.all().into_iter();
        self.database.active_compactions() > 0
            && spaces.any(|space| space.l0_table_count() >= tables)
    }

    /// The maximum output of a compaction in a keyspace.
    fn compaction_bytes(&self, space: &Keyspace) -> u64 {
        let compaction_max = self.memtable_bytes.saturating_mul(COMPACTION_MEMTABLES);
        space.disk_space().min(compaction_max)
    }

    /// If a batch with `bytes` of journal may fill a memtable, waits until the disk has space for
    /// the flush and the compaction that follows.
    fn wait_for_flush_space(&self, batch: &WriteBatch, bytes: u64) {
        // A change takes less than twice as much in a memtable as in the journal.
        let growth = bytes.saturating_mul(2);
        for space in Space::ALL {
            let limit = memtable_limit(space, self.memtable_bytes);
            let keyspace = self.spaces.of(space);
            let size = keyspace.tree.active_memtable().size();
            let is_written = batch.changes.iter().any(|(changed, ..)| *changed == space);
            if is_written && size + growth + MEMTABLE_SLACK > limit {
                let compaction = match keyspace.l0_table_count() + 1 >= L0_TABLES_COMPACTED {
                    true => self.compaction_bytes(keyspace),
                    false => 0,
                };
                let flush = self.database.write_buffer_size() + growth;
                self.flushes.wait_for(flush + compaction);
            }
        }
    }

    /// Makes fjall recompute its watermark, and returns a sequence number below which no open or future
    /// snapshot reads.
    fn advance_watermark(&self) -> u64 {
        // fjall updates its watermark when it seals a memtable, which needs disk space, or after a fixed
        // number of snapshots. Computing it here would race with a snapshot being opened, and the lock
        // against that is private to fjall. So this opens and closes that many snapshots.
        for _ in 0..SNAPSHOTS_PER_WATERMARK {
            drop(self.database.snapshot());
        }
        // The watermark is one below the sequence number of the oldest snapshot.
        let snapshots = &self.database.supervisor.snapshot_tracker;
        snapshots.get_seqno_safe_to_gc() + 1
    }

    /// Whether the memtables fit on the disk now; another program may have filled it since the last sample.
    fn flush_fits(&self) -> bool {
        !self
            .flushes
            .lacks(self.database.write_buffer_size() + MEMTABLE_SLACK)
    }

    /// Writes the memtables to tables, and waits for that.
    fn flush_memtables(&self) -> Result<(), Error> {
        if !self.has_workers {
            return Ok(());
        }
        self.spaces.all().into_iter().try_for_each(|space| {
            let flushed = space.rotate_memtable_and_wait();
            flushed.map_err(|error| self.failed("flush", &error))
        })
    }

    /// Writes rows to new tables.
    ///
    /// Invariant: when the tables are added, the journal is synced and the keyspace's memtables are empty. fjall
    /// would flush them without a sync, so that a crash kept a batch in this keyspace and lost it in the others.
    fn write_tables(&self, keyspace: &Keyspace, rows: &[(Bytes, Bytes)]) -> Result<(), Error> {
        let fail = |error| self.failed("write", &error);
        let empty_level_zero = |allowed| {
            let snapshots = &self.database.supervisor.snapshot_tracker;
            level_zero::empty(keyspace, allowed, snapshots.get_seqno_safe_to_gc()).map_err(fail)
        };
        let is_flushed = || keyspace.sealed_memtable_count() == 0;
        // A compaction may have kept the table of the last ingestion from moving.
        empty_level_zero(Cost::Move)?;
        // Most of the flush then overlaps with the loop.
        keyspace.rotate_memtable().map_err(fail)?;
        let mut tables = keyspace.start_ingestion().map_err(fail)?;
        for (key, value) in rows {
            tables.write(key.clone(), value.clone()).map_err(fail)?;
        }
        if wait_for(FLUSH_ACCOUNTING_TIMEOUT, is_flushed) {
            empty_level_zero(Cost::SmallMerge)?;
        }
        let gate = self.write_gate.write();
        keyspace.rotate_memtable().map_err(fail)?;
        loop {
            // Also reports a flush that has failed.
            self.persist()?;
            if wait_for(FLUSH_ACCOUNTING_TIMEOUT, is_flushed) {
                break;
            }
        }
        self.witness
            .begin_ingestion()
            .map_err(|error| fail(error.into()))?;
        let finished = tables.finish().map_err(fail);
        self.witness
            .end_ingestion(self.database.seqno(), || self.spaces.versions());
        drop(gate);
        finished?;
        // fjall leaves the move to a worker. On a busy machine the next flush comes first, and both are merged.
        empty_level_zero(Cost::Move)
    }

    /// Makes fjall delete the files of dropped or compacted tables.
    ///
    /// fjall does so when it seals a memtable written after the change. Each keyspace gets a dummy
    /// write, because fjall keeps a journal until every keyspace has a table at least as new, and
    /// the newest table may have been removed.
    fn delete_unused_files(&self) -> Result<(), Error> {
        self.touch(&Space::ALL)?;
        self.flush_memtables()?;
        self.release_deleted_journals()
    }

    /// Gives each of the keyspaces something to flush, without changing data.
    fn touch(&self, spaces: &[Space]) -> Result<(), Error> {
        let mut batch = WriteBatch::default();
        for space in spaces {
            batch.remove(*space, keys::meta::UNUSED);
        }
        self.write(batch)
    }
}

impl Engine for FjallEngine {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, Error> {
        if key.len() > ENGINE_KEY_BYTES_MAX {
            return Ok(None);
        }
        let _io = disk_sensor::mark(StoreIo::Read);
        let value = self
            .spaces
            .of(space)
            .get(key)
            .map_err(|error| self.checks.read_error(&error))?;
        Ok(value.map(Bytes::from))
    }

    fn snapshot(&self) -> Box<dyn EngineSnapshot> {
        let (newest, snapshot) = TreeView::with_snapshot(&self.database, self.spaces.rows());
        Box::new(Snapshot {
            snapshot,
            spaces: self.spaces.clone(),
            checks: Arc::clone(&self.checks),
            newest,
        })
    }

    fn write(&self, batch: WriteBatch) -> Result<(), Error> {
        // Rejects keys longer than `ENGINE_KEY_BYTES_MAX`, on which fjall panics.
        batch.check()?;
        let length = |(_, key, value): &(Space, Bytes, Option<Bytes>)| {
            let value = value.as_ref().map_or(0, Bytes::len);
            JOURNAL_BYTES_PER_CHANGE + (key.len() + value) as u64
        };
        let bytes: u64 = batch.changes.iter().map(length).sum();
        if self.flushes.is_lacking() {
            self.wait_for_flush_space(&batch, bytes);
        }
        self.journal.reserve(bytes + JOURNAL_BYTES_PER_CHANGE);
        let mut to = fjall::OwnedWriteBatch::with_capacity(self.database.clone(), batch.len());
        for (space, key, value) in batch.changes {
            match value {
                Some(value) => to.insert(self.spaces.of(space), key, value),
                None => to.remove(self.spaces.of(space), key),
            }
        }
        let gate = self.write_gate.read();
        let written = to.commit().and_then(|()| match &self.early_flush {
            Some(limit) if !self.flushes.is_lacking() => self.spaces.seal_beyond(limit, bytes),
            _ => Ok(()),
        });
        drop(gate);
        // Reset after the write, which a concurrent flush may have missed. The engine cannot be
        // dropped before this call returns.
        self.journal_cleanup
            .is_journal_obsolete
            .store(false, Ordering::Release);
        written.map_err(|error| self.failed("write", &error))
    }

    fn ingest(&self, space: Space, rows: &[(Bytes, Bytes)]) -> Result<(), Error> {
        let bytes: usize = rows
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum();
        let keyspace = self.spaces.of(space);
        let needed = || {
            2 * bytes as u64 + self.database.write_buffer_size() + self.compaction_bytes(keyspace)
        };
        // fjall panics on other keys. A batch takes any order, and waits for disk space.
        if self.has_workers
            && bytes >= INGESTED_BYTES_MIN
            && rows.is_sorted_by(|(a, _), (b, _)| a < b)
            && rows
                .iter()
                .all(|(key, _)| key.len() <= ENGINE_KEY_BYTES_MAX)
            && !self.flushes.lacks(needed())
        {
            self.syncs.fetch_add(1, Ordering::AcqRel);
            let written = self.write_tables(keyspace, rows);
            self.syncs.fetch_sub(1, Ordering::AcqRel);
            if !matches!(written, Err(Error::DiskFull)) {
                return written;
            }
        }
        self.write(WriteBatch::of_rows(space, rows))
    }

    fn may_stall(&self) -> bool {
        let spaces = self.spaces.all();
        // A flush begins with a sync of the journal, and is over when nothing is sealed any more.
        self.syncs.load(Ordering::Acquire) > 0
            || self.journal.is_short_of_space()
            || self.flushes.is_lacking()
            || spaces.iter().any(|space| space.sealed_memtable_count() > 0)
            || self.has_l0_backlog(L0_TABLES_STALL)
    }

    fn is_behind(&self) -> bool {
        let spaces = self.spaces.all();
        let sealed = spaces.map(|space| space.sealed_memtable_count());
        sealed.into_iter().any(|count| count >= SEALED_BEHIND)
            || self.has_l0_backlog(L0_TABLES_BEHIND)
    }

    fn persist(&self) -> Result<(), Error> {
        let _io = disk_sensor::mark(StoreIo::Sync);
        // Read before the sync: all lower sequence numbers are in the journal when it starts.
        let next = self.database.seqno();
        self.syncs.fetch_add(1, Ordering::AcqRel);
        let synced = self.database.persist(PersistMode::SyncData);
        self.syncs.fetch_sub(1, Ordering::AcqRel);
        synced.map_err(|error| self.failed("sync", &error))?;
        self.witness.advance(next, || self.spaces.versions());
        Ok(())
    }

    fn flush(&self) -> Result<(), Error> {
        self.persist()?;
        self.flush_memtables()?;
        // The write buffer size drops only some time after the flush returns.
        let nothing_left = wait_for(FLUSH_ACCOUNTING_TIMEOUT, || {
            self.database.write_buffer_size() == 0
        });
        // Without the journal, only the new versions hold the writes.
        self.persist()?;
        self.journal_cleanup
            .is_journal_obsolete
            .store(nothing_left, Ordering::Release);
        Ok(())
    }

    fn flushed_memtable_bytes(&self) -> u64 {
        let stale = |space: &Keyspace| {
            // A version of a tree is its set of memtables and tables at one time. Former versions keep
            // flushed memtables in memory. fjall's sum counts a memtable once for each version that has it.
            let versions = space.tree.get_version_history_lock();
            let active = versions.latest_version().active_memtable.size();
            versions.memtable_size_sum().saturating_sub(active)
        };
        self.spaces.all().into_iter().map(stale).sum()
    }

    fn release_stale(&self) -> Result<(), Error> {
        self.release_deleted_journals()?;
        let has_former = |space: &&Keyspace| space.tree.version_free_list_len() > 0;
        for space in self.spaces.all().into_iter().filter(has_former) {
            let oldest = self.advance_watermark();
            // `maintenance` keeps the tree version that a snapshot at `oldest` reads, and all later ones.
            let mut versions = space.tree.get_version_history_lock();
            let dropped = versions.maintenance(space.path(), oldest);
            dropped.map_err(|error| self.failed("clean", &error.into()))?;
        }
        Ok(())
    }

    fn release_journals(&self) -> Result<(), Error> {
        self.release_deleted_journals()?;
        let are_few = self.database.journal_count() <= self.journals_max;
        if are_few || !self.has_workers || !self.flush_fits() {
            return Ok(());
        }
        // fjall deletes a journal once each keyspace in it has a table at least as new. A compaction that
        // drops the newest tombstones undoes that, and fjall cannot flush an empty memtable to restore it.
        let mut idle = Space::ALL.to_vec();
        idle.retain(|space| self.spaces.of(*space).tree.active_memtable().is_empty());
        self.touch(&idle)?;
        for space in idle {
            let sealed = self.spaces.of(space).rotate_memtable();
            sealed.map_err(|error| self.failed("flush", &error))?;
        }
        Ok(())
    }

    fn clear_caches(&self) {
        block_cache::clear(&self.database.config.cache);
    }

    fn release_memtables(&self) -> Result<(), Error> {
        if self.database.write_buffer_size() < RELEASED_BYTES_MIN || !self.flush_fits() {
            return Ok(());
        }
        self.flush_memtables()
    }

    fn drop_tables(&self, space: Space, start: &[u8], end: &[u8]) -> Result<(), Error> {
        if self.flushes.is_lacking() {
            // Dropping needs space too: fjall first writes the list of the remaining tables.
            self.flushes.wait_for(MEMTABLE_SLACK);
        }
        let tree = &self.spaces.of(space).tree;
        let dropped = tree.drop_range::<&[u8], _>(bounds(start, end));
        dropped.map_err(|error| self.failed("write", &error.into()))
    }

    fn shrink(&self, spare_bytes: u64) -> Result<(), Error> {
        let spare_bytes = spare_bytes.checked_sub(self.database.write_buffer_size());
        let Some(spare_bytes) = spare_bytes.filter(|_| self.has_workers) else {
            return Ok(());
        };
        self.delete_unused_files()?;
        // fjall cannot compact part of a keyspace on demand, so a large one waits for regular
        // compaction.
        // The rows are usually the largest, so they come last.
        for space in self.spaces.all().into_iter().rev() {
            let bytes = space.disk_space();
            // Up to one tombstone per table may be the dummy write of `delete_unused_files`.
            let has_removed = space.tree.tombstone_count() > space.table_count() as u64;
            if has_removed && bytes <= spare_bytes {
                self.rewritten_bytes.store(bytes, Ordering::Release);
                let compacted = space.major_compact();
                self.rewritten_bytes.store(0, Ordering::Release);
                compacted.map_err(|error| self.failed("merge", &error))?;
                self.delete_unused_files()?;
            }
        }
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        // The journal's file has its full length from the start, so the memtables stand for it.
        let files = Space::ALL.map(|space| self.file_bytes(space));
        files.iter().sum::<u64>() + self.database.write_buffer_size()
    }

    fn file_bytes(&self, space: Space) -> u64 {
        self.spaces.of(space).disk_space()
    }

    fn span_bytes(&self, space: Space, start: &[u8], end: &[u8]) -> Result<u64, Error> {
        let keyspace = self.spaces.of(space);
        let in_files = estimate::in_files(keyspace, start, end);
        let in_files = in_files.map_err(|error| self.checks.read_error(&error.into()))?;
        if in_files < ESTIMATED_BYTES_MIN || !(1..=ENGINE_KEY_BYTES_MAX).contains(&start.len()) {
            return count_bytes(&*self.snapshot(), space, start, end);
        }
        Ok(in_files + estimate::in_memtable(keyspace, start, end))
    }

    fn prepare_disk(&self) -> DiskNeeds {
        let in_memtables = self.database.write_buffer_size();
        let starved =
            self.journal.check_space() | self.flushes.check_space(in_memtables + MEMTABLE_SLACK);
        let compactions = self.spaces.all().map(|space| self.compaction_bytes(space));
        let rewritten = self.rewritten_bytes.load(Ordering::Acquire);
        let compactions = compactions.iter().sum::<u64>().max(rewritten);
        DiskNeeds {
            headroom_bytes: in_memtables.saturating_add(compactions),
            busy: rewritten > 0
                || self.database.outstanding_flushes() > 0
                || self.database.active_compactions() > 0,
            starved,
        }
    }
}

struct Snapshot {
    snapshot: fjall::Snapshot,
    spaces: Keyspaces,
    checks: Arc<TableChecks>,
    newest: Option<TreeView>,
}

impl EngineSnapshot for Snapshot {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, Error> {
        if key.len() > ENGINE_KEY_BYTES_MAX {
            return Ok(None);
        }
        let _io = disk_sensor::mark(StoreIo::Read);
        let value = self.snapshot.get(self.spaces.of(space), key);
        Ok(value
            .map_err(|error| self.checks.read_error(&error))?
            .map(Bytes::from))
    }

    fn scan(&self, space: Space, start: &[u8], end: &[u8], reverse: bool) -> Box<dyn Cursor> {
        if space == Space::Newest
            && let Some(rows) = self
                .newest
                .as_ref()
                .and_then(|view| view.scan((start, end), reverse, &self.checks))
        {
            return rows;
        }
        // fjall's own iterator keeps the snapshot open, and with it all later memtables. That of the tree holds only
        // the memtables and tables that it reads.
        let tree = &self.spaces.of(space).tree;
        let rows = tree.range::<&[u8], _>(bounds(start, end), self.snapshot.seqno(), None);
        Box::new(FjallCursor {
            rows: Mutex::new(rows),
            reverse,
            checks: Arc::clone(&self.checks),
        })
    }
}

struct FjallCursor {
    /// Never locked: it makes the cursor `Sync`, which the tree's iterator is not.
    rows: Mutex<Box<dyn DoubleEndedIterator<Item = IterGuardImpl> + Send>>,
    reverse: bool,
    checks: Arc<TableChecks>,
}

impl FjallCursor {
    fn step(&mut self) -> Result<Option<KvPair>, Error> {
        let row = match self.reverse {
            true => self.rows.get_mut().next_back(),
            false => self.rows.get_mut().next(),
        };
        let row = row.map(Guard::into_inner).transpose();
        row.map_err(|error| self.checks.read_error(&error.into()))
    }
}

impl Cursor for FjallCursor {
    fn next(&mut self) -> Result<Option<(Bytes, Bytes)>, Error> {
        let _io = disk_sensor::mark(StoreIo::Read);
        Ok(self.step()?.map(|(key, value)| (key.into(), value.into())))
    }

    fn for_each(&mut self, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<bool, Error> {
        let _io = disk_sensor::mark(StoreIo::Scan);
        while let Some((key, value)) = self.step()? {
            if !visit(&key, &value) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
impl FjallEngine {
    /// Runs `body` while the list of the tables of rows cannot change.
    pub(super) fn with_fixed_tables(&self, body: impl FnOnce()) {
        let _versions = self.spaces.rows().tree.get_version_history_lock();
        body();
    }
}

#[cfg(test)]
mod tests;
