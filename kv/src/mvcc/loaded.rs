//! [`LoadCommits`]: an engine wrapper that supplies the commit timestamps of loaded rows.
//!
//! A load writes its rows before it has a commit timestamp, with [`PENDING`] in that place, and never rewrites
//! them. Its commit stores the timestamp once, at [`meta::load_commit`]. Reads through this wrapper then return
//! ordinary versions, and so do the copies that are made for history and for Raft snapshots.
//!
//! Invariant: the timestamp of a load is stored only if it has committed, and is never changed or removed. So it
//! may be cached, and need not come from the reader's snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;

use crate::error::Error;
use crate::keys::meta;
use crate::mvcc::version::{Header, PENDING};
use crate::storage::{Cursor, DiskNeeds, Engine, EngineSnapshot, Space, WriteBatch};
use crate::timestamp::Timestamp;

/// Maximum number of cached commit timestamps.
const CACHED_MAX: usize = 1 << 16;

/// An engine whose loaded rows have their commit timestamps. Clones share the cache.
#[derive(Clone)]
pub(crate) struct LoadCommits(Arc<CommitCache>);

struct CommitCache {
    engine: Arc<dyn Engine>,
    by_start: RwLock<BTreeMap<Timestamp, Timestamp>>,
}

/// The transaction of a stored version that lacks its commit timestamp.
#[inline]
fn pending_writer(stored: &[u8]) -> Option<Timestamp> {
    let header = Header::decode(stored).ok()?;
    header.is_pending().then_some(header.start)
}

/// Copies a stored version with another commit timestamp.
fn stamped(stored: &[u8], commit: Timestamp) -> Bytes {
    let mut copy = stored.to_vec();
    Header::set_commit(&mut copy, commit);
    copy.into()
}

impl LoadCommits {
    pub(crate) fn over(engine: Arc<dyn Engine>) -> Self {
        let by_start = RwLock::default();
        Self(Arc::new(CommitCache { engine, by_start }))
    }

    /// Stages the commit of the load that began at `start`.
    pub(crate) fn stage(start: Timestamp, commit: Timestamp, batch: &mut WriteBatch) {
        batch.put(
            Space::Meta,
            meta::load_commit(start),
            commit.0.to_be_bytes().to_vec(),
        );
    }

    /// The commit timestamp of a load, or [`PENDING`].
    fn commit_of(&self, start: Timestamp) -> Result<Timestamp, Error> {
        if let Some(commit) = self.0.by_start.read().get(&start) {
            return Ok(*commit);
        }
        let Some(stored) = self.0.engine.get(Space::Meta, &meta::load_commit(start))? else {
            return Ok(PENDING);
        };
        let commit = stored[..].try_into().map_err(|_| Error::Storage {
            message: "the commit timestamp of a load is damaged in the store".into(),
        })?;
        let commit = Timestamp(u64::from_be_bytes(commit));
        let mut cached = self.0.by_start.write();
        if cached.len() >= CACHED_MAX {
            cached.clear();
        }
        cached.insert(start, commit);
        Ok(commit)
    }

    fn stamp(&self, space: Space, found: Option<Bytes>) -> Result<Option<Bytes>, Error> {
        if let (Space::Newest, Some(stored)) = (space, &found)
            && let Some(start) = pending_writer(stored)
        {
            return Ok(Some(stamped(stored, self.commit_of(start)?)));
        }
        Ok(found)
    }
}

struct StampingSnapshot {
    snapshot: Box<dyn EngineSnapshot>,
    commits: LoadCommits,
}

impl EngineSnapshot for StampingSnapshot {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.commits.stamp(space, self.snapshot.get(space, key)?)
    }

    fn scan(&self, space: Space, start: &[u8], end: &[u8], reverse: bool) -> Box<dyn Cursor> {
        let rows = self.snapshot.scan(space, start, end, reverse);
        if space != Space::Newest {
            return rows;
        }
        let loads = LastLoad {
            commits: self.commits.clone(),
            last: None,
        };
        Box::new(StampingCursor { rows, loads })
    }
}

/// Remembers the start and commit timestamps of the load that a cursor has met last.
struct LastLoad {
    commits: LoadCommits,
    last: Option<(Timestamp, Timestamp)>,
}

impl LastLoad {
    #[inline]
    fn commit_of(&mut self, start: Timestamp) -> Result<Timestamp, Error> {
        match self.last {
            Some((last, commit)) if last == start => Ok(commit),
            _ => Ok(self.last.insert((start, self.commits.commit_of(start)?)).1),
        }
    }
}

struct StampingCursor {
    rows: Box<dyn Cursor>,
    loads: LastLoad,
}

impl Cursor for StampingCursor {
    fn next(&mut self) -> Result<Option<(Bytes, Bytes)>, Error> {
        let mut row = self.rows.next()?;
        if let Some((_, stored)) = &mut row
            && let Some(start) = pending_writer(stored)
        {
            *stored = stamped(stored, self.loads.commit_of(start)?);
        }
        Ok(row)
    }

    fn for_each(&mut self, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<bool, Error> {
        let (mut copy, mut failed) = (Vec::new(), None);
        let more = self
            .rows
            .for_each(&mut |key, stored| match pending_writer(stored)
                .map(|start| self.loads.commit_of(start))
            {
                None => visit(key, stored),
                Some(Ok(commit)) => {
                    copy.clear();
                    copy.extend_from_slice(stored);
                    Header::set_commit(&mut copy, commit);
                    visit(key, &copy)
                }
                Some(Err(error)) => {
                    failed = Some(error);
                    false
                }
            })?;
        failed.map_or(Ok(more), Err)
    }
}

/// Defines methods that call those of the wrapped engine.
macro_rules! forward {
    ($(fn $name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*) => {
        $(fn $name(&self, $($argument: $type),*) $(-> $result)? {
            self.0.engine.$name($($argument),*)
        })*
    };
}

#[warn(clippy::missing_trait_methods)]
impl Engine for LoadCommits {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.stamp(space, self.0.engine.get(space, key)?)
    }

    fn snapshot(&self) -> Box<dyn EngineSnapshot> {
        let (snapshot, commits) = (self.0.engine.snapshot(), self.clone());
        Box::new(StampingSnapshot { snapshot, commits })
    }

    forward! {
        fn write(batch: WriteBatch) -> Result<(), Error>;
        fn ingest(space: Space, rows: &[(Bytes, Bytes)]) -> Result<(), Error>;
        fn may_stall() -> bool;
        fn is_behind() -> bool;
        fn persist() -> Result<(), Error>;
        fn flush() -> Result<(), Error>;
        fn flushed_memtable_bytes() -> u64;
        fn release_stale() -> Result<(), Error>;
        fn release_journals() -> Result<(), Error>;
        fn clear_caches();
        fn release_memtables() -> Result<(), Error>;
        fn drop_tables(space: Space, start: &[u8], end: &[u8]) -> Result<(), Error>;
        fn shrink(spare_bytes: u64) -> Result<(), Error>;
        fn disk_bytes() -> u64;
        fn file_bytes(space: Space) -> u64;
        fn span_bytes(space: Space, start: &[u8], end: &[u8]) -> Result<u64, Error>;
        fn prepare_disk() -> DiskNeeds;
    }
}
