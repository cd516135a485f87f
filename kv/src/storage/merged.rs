//! [`TreeView`]: scans a keyspace by merging its *runs*: the memtable, and each sorted run of tables.
//!
//! fjall keeps each write of a key until a flush or compaction, and its own iterator steps over all of them: 100 rows
//! that were updated 100,000 times take as long as 100,000 rows. This one seeks past them. It also seeks only the
//! near end of a span, which halves the cost of a short scan.
//!
//! Removing overwritten entries from the memtable was rejected: crossbeam-skiplist 0.1.3 never frees a removed entry
//! that a range has passed.

use std::sync::Arc;

use bytes::Bytes;
use fjall::Keyspace;
use lsm_tree::{AbstractTree, InternalValue, Memtable, SeqNo, Table, UserKey, ValueType};
use parking_lot::Mutex;

use super::engine::Cursor;
use super::table_checks::TableChecks;
use crate::error::Error;
use crate::keys::ENGINE_KEY_BYTES_MAX;
use crate::shell::disk_sensor::{self, StoreIo};

/// Stepping over this many entries of one key costs about as much as a seek.
const STEPS_MAX: usize = 6;

/// By key, and the entries of one key from the newest; or the reverse.
type Entries<'a> = Box<dyn Iterator<Item = lsm_tree::Result<InternalValue>> + Send + 'a>;

self_cell::self_cell!(
    struct MemtableEntries {
        owner: Arc<Memtable>,
        #[covariant]
        dependent: Entries,
    }
);

enum Run {
    Memtable(Arc<Memtable>),
    Tables(Arc<[Table]>),
}

impl Run {
    /// The entries from `bound` upwards or, in reverse, those below it.
    fn entries(&self, bound: UserKey, reverse: bool) -> Entries<'static> {
        match self {
            Self::Memtable(memtable) => {
                let bound = InternalValue::from_components(
                    bound,
                    UserKey::empty(),
                    SeqNo::MAX,
                    ValueType::Value,
                )
                .key;
                let mut entries =
                    MemtableEntries::new(Arc::clone(memtable), |memtable| match reverse {
                        false => Box::new(memtable.items.range(bound..).map(|at| {
                            Ok(InternalValue::new(at.key().clone(), at.value().clone()))
                        })),
                        true => Box::new(memtable.items.range(..bound).rev().map(|at| {
                            Ok(InternalValue::new(at.key().clone(), at.value().clone()))
                        })),
                    });
                Box::new(std::iter::from_fn(move || {
                    entries.with_dependent_mut(|_, entries| entries.next())
                }))
            }
            Self::Tables(tables) => {
                let open = move |table: &Table| -> Entries<'static> {
                    let keys = &table.metadata.key_range;
                    match reverse {
                        false if *keys.max() >= bound => Box::new(table.range(bound.clone()..)),
                        true if *keys.min() < bound => Box::new(table.range(..bound.clone()).rev()),
                        _ => Box::new(std::iter::empty()),
                    }
                };
                if let [only] = &**tables {
                    return open(only);
                }
                let mut tables = tables.to_vec();
                if reverse {
                    tables.reverse();
                }
                Box::new(tables.into_iter().flat_map(move |table| open(&table)))
            }
        }
    }
}

/// What a scan reads: the keys from `start` to `end`, as of the writes below `seqno`.
struct Extent {
    start: UserKey,
    end: UserKey,
    reverse: bool,
    seqno: SeqNo,
}

/// The position of a scan in one run.
struct RunCursor {
    run: Run,
    entries: Entries<'static>,
    /// The newest visible entry of the current key.
    head: Option<InternalValue>,
    /// The scan has passed `head`.
    is_passed: bool,
    /// In reverse, the oldest entry of the next key.
    peeked: Option<InternalValue>,
}

impl RunCursor {
    #[inline]
    fn next_ascending(&mut self, extent: &Extent) -> lsm_tree::Result<Option<InternalValue>> {
        let mut steps = 0;
        while let Some(entry) = self.entries.next().transpose()? {
            let key = &entry.key.user_key;
            if self
                .head
                .as_ref()
                .is_some_and(|head| head.key.user_key == *key)
            {
                steps += 1;
                if steps == STEPS_MAX && key.len() < ENGINE_KEY_BYTES_MAX {
                    self.entries = self.run.entries([key, &[0][..]].concat().into(), false);
                }
            } else if *key >= extent.end {
                break;
            } else if entry.key.seqno < extent.seqno {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    /// [`Cursor::for_each`] for the keys after `head`.
    fn visit_ascending(
        &mut self,
        extent: &Extent,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> lsm_tree::Result<bool> {
        while let Some(entry) = self.next_ascending(extent)? {
            let entry = self.head.insert(entry);
            if !entry.is_tombstone() && !visit(&entry.key.user_key, &entry.value) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn next_descending(&mut self, extent: &Extent) -> lsm_tree::Result<Option<InternalValue>> {
        let mut newest = loop {
            match self
                .peeked
                .take()
                .map(Ok)
                .or_else(|| self.entries.next())
                .transpose()?
            {
                Some(entry) if entry.key.user_key < extent.start => return Ok(None),
                Some(entry) if entry.key.seqno < extent.seqno => break entry,
                Some(_) => {}
                None => return Ok(None),
            }
        };
        for _ in 0..STEPS_MAX {
            match self.entries.next().transpose()? {
                Some(entry)
                    if entry.key.user_key == newest.key.user_key
                        && entry.key.seqno < extent.seqno =>
                {
                    newest = entry
                }
                other => {
                    self.peeked = other;
                    return Ok(Some(newest));
                }
            }
        }
        self.entries = self.run.entries(newest.key.user_key.clone(), true);
        let mut of_key = self.run.entries(newest.key.user_key, false);
        of_key
            .find(|entry| {
                !entry
                    .as_ref()
                    .is_ok_and(|entry| entry.key.seqno >= extent.seqno)
            })
            .transpose()
    }
}

struct MergedCursor {
    extent: Extent,
    /// Those that have not ended. Never locked: it makes the cursor `Sync`.
    runs: Mutex<Vec<RunCursor>>,
    checks: Arc<TableChecks>,
}

impl MergedCursor {
    /// The newest visible entry of the next key, which may be a tombstone.
    fn step(&mut self) -> Result<Option<&InternalValue>, Error> {
        let (runs, extent) = (self.runs.get_mut(), &self.extent);
        for run in runs.iter_mut().filter(|run| run.is_passed) {
            let next = if extent.reverse {
                run.next_descending(extent)
            } else {
                run.next_ascending(extent)
            };
            (run.head, run.is_passed) = (
                next.map_err(|error| self.checks.read_error(&error.into()))?,
                false,
            );
        }
        runs.retain(|run| run.head.is_some());
        let heads = runs
            .iter()
            .enumerate()
            .filter_map(|(at, run)| Some((at, &run.head.as_ref()?.key)));
        let first = heads.min_by(|(_, a), (_, b)| {
            let by_key = a.user_key.cmp(&b.user_key);
            if extent.reverse {
                by_key.reverse()
            } else {
                by_key
            }
            .then(b.seqno.cmp(&a.seqno))
        });
        if let Some((at @ 1.., _)) = first {
            runs.swap(0, at);
        }
        let [
            RunCursor {
                head: Some(first),
                is_passed,
                ..
            },
            others @ ..,
        ] = runs.as_mut_slice()
        else {
            return Ok(None);
        };
        *is_passed = true;
        for other in others {
            other.is_passed = other
                .head
                .as_ref()
                .is_some_and(|head| head.key.user_key == first.key.user_key);
        }
        Ok(Some(first))
    }
}

impl Cursor for MergedCursor {
    fn next(&mut self) -> Result<Option<(Bytes, Bytes)>, Error> {
        let _io = disk_sensor::mark(StoreIo::Read);
        while let Some(entry) = self.step()? {
            if !entry.is_tombstone() {
                return Ok(Some((
                    entry.key.user_key.clone().into(),
                    entry.value.clone().into(),
                )));
            }
        }
        Ok(None)
    }

    fn for_each(&mut self, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<bool, Error> {
        let _io = disk_sensor::mark(StoreIo::Scan);
        while let Some(entry) = self.step()? {
            if !entry.is_tombstone() && !visit(&entry.key.user_key, &entry.value) {
                return Ok(true);
            }
            // A loaded table is usually one run, which needs no merge.
            if let ([only], false) = (self.runs.get_mut().as_mut_slice(), self.extent.reverse) {
                let more = only.visit_ascending(&self.extent, visit);
                if more.map_err(|error| self.checks.read_error(&error.into()))? {
                    return Ok(true);
                }
                self.runs.get_mut().clear();
            }
        }
        Ok(false)
    }
}

/// Lists the runs of tables that overlap a span. lsm-tree does not export the type that holds them.
type TableRuns = dyn Fn(&[u8], &[u8]) -> Vec<Run> + Send + Sync;

/// The runs of a keyspace at the time of a snapshot.
///
/// Invariant: they hold all writes of the snapshot, and the tables hold no later one. The same memtable was active
/// before and after the snapshot was opened, and all earlier memtables were in the tables by then. The tables were
/// the same too, since an ingestion adds some without a change of memtable.
pub(super) struct TreeView {
    memtable: Arc<Memtable>,
    tables: Box<TableRuns>,
    seqno: SeqNo,
}

impl TreeView {
    /// Opens a snapshot. It has no view during a flush, since a sealed memtable is not accessible, or if the tables change
    /// meanwhile.
    pub(super) fn with_snapshot(
        database: &fjall::Database,
        space: &Keyspace,
    ) -> (Option<Self>, fjall::Snapshot) {
        let memtable = space.tree.active_memtable();
        let is_flushed = space.tree.sealed_memtable_count() == 0;
        let version = space.tree.current_version();
        let snapshot = database.snapshot();
        if !is_flushed
            || !Arc::ptr_eq(&memtable, &space.tree.active_memtable())
            || version.id() != space.tree.current_version().id()
        {
            return (None, snapshot);
        }
        let tables = Box::new(move |start: &[u8], end: &[u8]| {
            let runs = version.iter_levels().flat_map(|level| level.iter());
            Vec::from_iter(runs.filter_map(|run| {
                let first = run.partition_point(|table| **table.metadata.key_range.max() < *start);
                let after = run.partition_point(|table| **table.metadata.key_range.min() < *end);
                Some(Run::Tables(
                    run.get(first..after)
                        .filter(|tables| !tables.is_empty())?
                        .into(),
                ))
            }))
        });
        (
            Some(Self {
                memtable,
                tables,
                seqno: snapshot.seqno(),
            }),
            snapshot,
        )
    }

    /// `None` if a bound is empty or longer than any key; lsm-tree panics on those.
    pub(super) fn scan(
        &self,
        (start, end): (&[u8], &[u8]),
        reverse: bool,
        checks: &Arc<TableChecks>,
    ) -> Option<Box<dyn Cursor>> {
        if ![start, end]
            .iter()
            .all(|bound| (1..=ENGINE_KEY_BYTES_MAX).contains(&bound.len()))
        {
            return None;
        }
        let extent = Extent {
            start: start.into(),
            end: end.into(),
            reverse,
            seqno: self.seqno,
        };
        let near = if reverse { &extent.end } else { &extent.start };
        let runs = (self.tables)(start, end)
            .into_iter()
            .chain([Run::Memtable(Arc::clone(&self.memtable))]);
        let runs = runs.map(|run| RunCursor {
            entries: run.entries(near.clone(), reverse),
            run,
            head: None,
            is_passed: true,
            peeked: None,
        });
        Some(Box::new(MergedCursor {
            runs: Mutex::new(runs.collect()),
            extent,
            checks: Arc::clone(checks),
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use fjall::config::BlockSizePolicy;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn old_and_new_views_match_a_map_through_overwrites_flushes_and_compactions() {
        let (directory, mut random) = (tempfile::tempdir().unwrap(), SmallRng::seed_from_u64(1));
        let database = fjall::Database::builder(directory.path()).open().unwrap();
        let options = || {
            fjall::KeyspaceCreateOptions::default()
                .data_block_size_policy(BlockSizePolicy::all(1_024))
        };
        let space = database.keyspace("rows", options).unwrap();
        let key = |number: u8| [number / 2, 0][..=usize::from(number % 2)].to_vec();
        let (mut rows, mut views) = (BTreeMap::new(), Vec::new());
        for round in 1..=60 {
            let keys = random.random_range(0..100);
            let keys = keys..keys + [2, 20, 100][round % 3];
            for _ in 0..150 {
                let (key, value) = (
                    key(random.random_range(keys.clone())),
                    random.random::<[u8; 32]>().to_vec(),
                );
                if random.random_ratio(1, 4) {
                    space.remove(&*key).unwrap();
                    rows.remove(&key);
                } else {
                    space.insert(&*key, &*value).unwrap();
                    rows.insert(key, value);
                }
            }
            if round % 4 == 0 {
                space.rotate_memtable_and_wait().unwrap();
            }
            if round % 20 == 0 {
                space.tree.major_compact(8_192, 0).unwrap();
            }
            // A compaction in the background can end while a view is opened.
            let (view, snapshot) = (0..1_000)
                .find_map(|_| {
                    let (view, snapshot) = TreeView::with_snapshot(&database, &space);
                    Some((view?, snapshot))
                })
                .unwrap();
            views.push((view, rows.clone(), (round > 20).then_some(snapshot)));
            for (view, rows, _) in views.iter().rev().take(10) {
                let (start, end) = (
                    key(random.random_range(0..110)),
                    key(random.random_range(0..220)),
                );
                let mut expected = Vec::from_iter(
                    rows.clone()
                        .into_iter()
                        .filter(|(key, _)| (&start..&end).contains(&key)),
                );
                for reverse in [false, true] {
                    let mut cursor = view
                        .scan(
                            (&start, &end),
                            reverse,
                            &Arc::new(TableChecks::new(Vec::new())),
                        )
                        .unwrap();
                    let found = std::iter::from_fn(|| cursor.next().unwrap())
                        .map(|(key, value)| (key.to_vec(), value.to_vec()));
                    assert_eq!(
                        Vec::from_iter(found),
                        expected,
                        "round {round}, reverse {reverse}"
                    );
                    expected.reverse();
                }
            }
        }
    }
}
