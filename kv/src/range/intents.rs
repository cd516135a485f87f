//! [`Intents`]: an in-memory index of a range's intents, which saves readers a lookup in the store.
//!
//! Every replica rebuilds it on open and after a snapshot, and updates it on apply. It holds each intent's
//! transaction, identified by its start timestamp (`start`), and the key that holds that transaction's record
//! (`primary`); the value is in the store. A large batch of one transaction's intents is compressed to a
//! *run*, a span and a count; requests that overlap the span read the intents from the store.
//!
//! The rows of a [`LoadedRun`] block other transactions as intents do. A transaction's primary key is never one.
//!
//! Invariant: an intent is indexed before its prewrite releases its latches, and until its committed version,
//! if any, is readable.
//! Invariant: the runs of one transaction do not overlap, and no intent is indexed both in a run and
//! individually.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;
#[cfg(test)]
use pontoon_raft::invariant::{Violation, ensure};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::concurrency::ReadSpan;
use crate::error::Error;
use crate::keys::{Span, after, meta};
use crate::mvcc::{Header, Intent};
use crate::range::bulk::{LoadedRun, LoadedRuns};
use crate::storage::{Engine, Lookup, Space};
use crate::timestamp::Timestamp;

/// Minimum number of intents in a compressed run; lower in tests.
const RUN_MIN: usize = if cfg!(test) { 2 } else { 1_024 };
/// Maximum number of intents in a run loaded from the store.
const RUN_MAX: usize = if cfg!(test) { 3 } else { 4_096 };
/// Maximum number of transactions with a cached lower bound on their commit timestamp.
const MIN_COMMITS_MAX: usize = 1_024;

/// The transaction of an individually indexed intent.
#[derive(Clone, Debug)]
struct IntentHeader {
    start: Timestamp,
    primary: Bytes,
}

/// A conflicting intent of another transaction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ForeignIntent {
    /// Its key.
    pub key: Bytes,
    /// Its transaction.
    pub start: Timestamp,
    /// The transaction's primary key, where its outcome is recorded.
    pub primary: Bytes,
}

/// A compressed run of one transaction's intents.
#[derive(Debug)]
struct IntentRun {
    /// The last key, inclusive.
    last: Bytes,
    /// Number of unresolved intents.
    unresolved: usize,
}

/// The compressed runs of one transaction, by first key.
#[derive(Debug)]
struct IntentRuns {
    primary: Bytes,
    by_first: BTreeMap<Bytes, IntentRun>,
}

impl IntentRuns {
    /// The first key of the run whose span contains `key`.
    fn around(&self, key: &[u8]) -> Option<&Bytes> {
        let bounds = (Bound::Unbounded, Bound::Included(key));
        let (first, key_run) = self.by_first.range::<[u8], _>(bounds).next_back()?;
        (key <= key_run.last.as_ref()).then_some(first)
    }

    /// The parts of `span` that runs cover.
    fn within(&self, span: &Span) -> impl Iterator<Item = Span> {
        let from = self.around(&span.start).unwrap_or(&span.start);
        let bounds = (Bound::Included(from), Bound::Excluded(&span.end));
        let overlapping = (*from < span.end).then(|| self.by_first.range::<Bytes, _>(bounds));
        overlapping
            .into_iter()
            .flatten()
            .filter_map(|(first, key_run)| {
                let all = Span {
                    start: first.clone(),
                    end: after(&key_run.last),
                };
                all.intersection(span)
            })
    }

    /// The first key of a run that overlaps `first..=last`.
    fn touching(&self, first: &Bytes, last: &Bytes) -> Option<&Bytes> {
        let bounds = (Bound::Included(first), Bound::Included(last));
        let between = || self.by_first.range::<Bytes, _>(bounds).next();
        let around = self.around(first);
        around.or_else(|| between().map(|(first, _)| first))
    }

    /// Adds a run and merges overlapping ones: a retried prewrite may be batched differently.
    fn add(&mut self, mut first: Bytes, mut last: Bytes, mut unresolved: usize) {
        while let Some(overlapping) = self.touching(&first, &last).cloned() {
            let Some(other) = self.by_first.remove(&overlapping) else {
                break;
            };
            first = first.min(overlapping);
            last = last.max(other.last);
            unresolved += other.unresolved;
        }
        self.by_first.insert(first, IntentRun { last, unresolved });
    }
}

#[derive(Debug, Default)]
struct IntentIndex {
    /// The intents that are indexed individually.
    by_key: BTreeMap<Bytes, IntentHeader>,
    /// The compressed runs, by transaction.
    key_runs: BTreeMap<Timestamp, IntentRuns>,
    /// Number of intents in compressed runs.
    compressed_count: usize,
    /// The runs of loads, each of which counts as one intent.
    loaded: LoadedRuns,
    /// Known exclusive lower bounds on commit timestamps, by transaction.
    min_commits: BTreeMap<Timestamp, Timestamp>,
}

impl IntentIndex {
    fn len(&self) -> usize {
        self.by_key.len() + self.compressed_count + self.loaded.iter().len()
    }

    /// Adds a run of `unresolved` intents; `keys` are its first and last key.
    fn add_run(
        &mut self,
        start: Timestamp,
        primary: &Bytes,
        keys: (Bytes, Bytes),
        unresolved: usize,
    ) {
        let key_runs = self.key_runs.entry(start).or_insert_with(|| IntentRuns {
            primary: primary.clone(),
            by_first: BTreeMap::new(),
        });
        key_runs.add(keys.0, keys.1, unresolved);
        self.compressed_count += unresolved;
    }

    fn remove(&mut self, start: Timestamp, key: &Bytes) {
        if self.by_key.get(key).is_some_and(|head| head.start == start) {
            self.by_key.remove(key);
            return;
        }
        let Some(key_runs) = self.key_runs.get_mut(&start) else {
            return;
        };
        let Some(first) = key_runs.around(key).cloned() else {
            return;
        };
        if let Some(key_run) = key_runs.by_first.get_mut(&first) {
            key_run.unresolved = key_run.unresolved.saturating_sub(1);
            self.compressed_count = self.compressed_count.saturating_sub(1);
            if key_run.unresolved == 0 {
                key_runs.by_first.remove(&first);
            }
        }
        if key_runs.by_first.is_empty() {
            self.key_runs.remove(&start);
        }
    }

    /// Whether an intent of transaction `start` blocks a read by transaction `own` at `before`.
    fn blocks_read(&self, start: Timestamp, own: Timestamp, before: Timestamp) -> bool {
        let min_commit = || self.min_commits.get(&start);
        start != own && start < before && min_commit().is_none_or(|min_commit| *min_commit < before)
    }
}

/// The intents of a range.
pub(crate) struct Intents {
    engine: Arc<dyn Engine>,
    index_lock: RwLock<IntentIndex>,
    /// Number of intents, to skip the lock when there are none.
    count: AtomicUsize,
    /// Notified when intents are removed.
    removal_notify: Notify,
}

impl Intents {
    /// An empty index for a range stored in `engine`.
    pub(crate) fn new(engine: Arc<dyn Engine>) -> Self {
        Self {
            engine,
            index_lock: RwLock::default(),
            count: AtomicUsize::new(0),
            removal_notify: Notify::new(),
        }
    }

    /// Rebuilds the index from the stored intents of a span.
    pub(crate) fn load(&self, span: &Span) -> Result<(), Error> {
        let mut found = IntentIndex {
            loaded: LoadedRuns::read(&*self.engine, span)?,
            ..IntentIndex::default()
        };
        // Per transaction, its primary and the keys read but not yet indexed.
        let mut rows: BTreeMap<Timestamp, (Bytes, Vec<Bytes>)> = BTreeMap::new();
        self.visit(span, |key, Intent { start, primary, .. }| {
            let (_, keys) = rows.entry(start).or_insert_with(|| (primary, Vec::new()));
            keys.push(key);
            if keys.len() >= RUN_MAX
                && let Some((primary, keys)) = rows.remove(&start)
            {
                found.place(start, &primary, &keys.iter().collect::<Vec<_>>());
            }
            true
        })?;
        for (start, (primary, keys)) in rows {
            found.place(start, &primary, &keys.iter().collect::<Vec<_>>());
        }
        let mut index_lock = self.index_lock.write();
        found.min_commits = std::mem::take(&mut index_lock.min_commits);
        self.count.store(found.len(), Ordering::SeqCst);
        *index_lock = found;
        drop(index_lock);
        self.removal_notify.notify_waiters();
        Ok(())
    }

    /// Calls `visit` with each stored intent of a span until it returns false.
    fn visit(
        &self,
        span: &Span,
        mut visit: impl FnMut(Bytes, Intent) -> bool,
    ) -> Result<(), Error> {
        let (from, to) = (meta::intent(&span.start), meta::intent(&span.end));
        let mut rows = self
            .engine
            .snapshot()
            .scan(Space::Intents, &from, &to, false);
        while let Some((key, stored)) = rows.next()? {
            if !visit(meta::user_key_of_intent(&key), Intent::decode(stored)?) {
                break;
            }
        }
        Ok(())
    }

    /// Whether there are no intents.
    pub(crate) fn is_empty(&self) -> bool {
        self.count.load(Ordering::SeqCst) == 0
    }

    /// Number of intents.
    pub(crate) fn len(&self) -> usize {
        self.count.load(Ordering::SeqCst)
    }

    /// False if no transaction has an intent from `first` to `last`, inclusive. Does not read the store.
    pub(crate) fn may_have_any(&self, first: &Bytes, last: &Bytes) -> bool {
        if self.is_empty() {
            return false;
        }
        let index = self.index_lock.read();
        let mut runs = index.key_runs.values();
        index
            .by_key
            .range::<Bytes, _>(first..=last)
            .next()
            .is_some()
            || runs.any(|runs| runs.touching(first, last).is_some())
            || index
                .loaded
                .from(first)
                .next()
                .is_some_and(|run| run.span.start <= *last)
    }

    /// Adds intents that are in the store by now; `keys` are in order.
    pub(crate) fn add<'a>(
        &self,
        start: Timestamp,
        primary: &Bytes,
        keys: impl Iterator<Item = &'a Bytes>,
    ) {
        let mut index_lock = self.index_lock.write();
        index_lock.place(start, primary, &keys.collect::<Vec<_>>());
        self.count.store(index_lock.len(), Ordering::SeqCst);
    }

    /// Removes resolved intents, which must have been indexed.
    pub(crate) fn remove<'a>(&self, start: Timestamp, keys: impl Iterator<Item = &'a Bytes>) {
        let mut index_lock = self.index_lock.write();
        for key in keys {
            index_lock.remove(start, key);
        }
        if index_lock.len() == 0 {
            index_lock.min_commits.clear();
        }
        self.count.store(index_lock.len(), Ordering::SeqCst);
        drop(index_lock);
        self.removal_notify.notify_waiters();
    }

    /// Drops the intents outside `span` from the index.
    pub(crate) fn keep(&self, span: &Span) -> Result<(), Error> {
        if self.is_empty() {
            return Ok(());
        }
        let has_run_outside = {
            let index_lock = self.index_lock.read();
            let mut key_runs = index_lock
                .key_runs
                .values()
                .flat_map(|key_runs| &key_runs.by_first);
            key_runs.any(|(first, key_run)| !span.contains(first) || !span.contains(&key_run.last))
                || index_lock.loaded.iter().any(|run| !span.covers(&run.span))
        };
        if has_run_outside {
            return self.load(span);
        }
        let mut index_lock = self.index_lock.write();
        index_lock.by_key.retain(|key, _| span.contains(key));
        self.count.store(index_lock.len(), Ordering::SeqCst);
        drop(index_lock);
        self.removal_notify.notify_waiters();
        Ok(())
    }

    /// Records that transaction `start` can only commit above `at`, so reads up to `at` skip its intents.
    ///
    /// Invariant: the bound holds permanently.
    pub(crate) fn raise_min_commit(&self, start: Timestamp, at: Timestamp) {
        let mut index_lock = self.index_lock.write();
        if index_lock.min_commits.len() >= MIN_COMMITS_MAX {
            index_lock.min_commits.clear();
        }
        let min_commit = index_lock.min_commits.entry(start).or_default();
        *min_commit = at.max(*min_commit);
    }

    /// An intent in `read` of a transaction other than `own` that may have committed at or below `before`.
    pub(crate) fn foreign(
        &self,
        read: &ReadSpan,
        own: Timestamp,
        before: Timestamp,
    ) -> Result<Option<ForeignIntent>, Error> {
        if self.is_empty() {
            return Ok(None);
        }
        if let Some(row) = self.foreign_loaded(read, own, before)? {
            return Ok(Some(row));
        }
        let run_parts: Vec<(Timestamp, Bytes, Span)> = {
            let index_lock = self.index_lock.read();
            let blocks = |start| index_lock.blocks_read(start, own, before);
            let is_blocking = |(_, head): &(&Bytes, &IntentHeader)| blocks(head.start);
            let found = match read {
                ReadSpan::Point(key) => index_lock.by_key.get_key_value(key).filter(is_blocking),
                ReadSpan::Range(span) if span.start < span.end => index_lock
                    .by_key
                    .range::<Bytes, _>((Bound::Included(&span.start), Bound::Excluded(&span.end)))
                    .find(is_blocking),
                ReadSpan::Range(_) => None,
            };
            if let Some((key, head)) = found {
                return Ok(Some(ForeignIntent {
                    key: key.clone(),
                    start: head.start,
                    primary: head.primary.clone(),
                }));
            }
            if index_lock.key_runs.is_empty() {
                return Ok(None);
            }
            let span = match read {
                ReadSpan::Point(key) => Span::point(key),
                ReadSpan::Range(span) => span.clone(),
            };
            let key_runs = index_lock
                .key_runs
                .iter()
                .filter(|(start, _)| blocks(**start));
            let overlapping = key_runs.flat_map(|(start, key_runs)| {
                let within = key_runs.within(&span);
                within.map(|part| (*start, key_runs.primary.clone(), part))
            });
            overlapping.collect()
        };
        for (start, primary, part) in run_parts {
            if let Some(key) = self.first_of(start, &part)? {
                return Ok(Some(ForeignIntent {
                    key,
                    start,
                    primary,
                }));
            }
        }
        Ok(None)
    }

    /// [`Self::foreign`] among the rows of loads.
    fn foreign_loaded(
        &self,
        read: &ReadSpan,
        own: Timestamp,
        before: Timestamp,
    ) -> Result<Option<ForeignIntent>, Error> {
        let parts: Vec<LoadedRun> = {
            let index = self.index_lock.read();
            let span = match read {
                _ if index.loaded.iter().len() == 0 => return Ok(None),
                ReadSpan::Point(key) => Span::point(key),
                ReadSpan::Range(span) => span.clone(),
            };
            let runs = index.loaded.overlapping(&span);
            let blocking = runs.filter(|run| index.blocks_read(run.start, own, before));
            blocking.filter_map(|run| run.within(&span)).collect()
        };
        for part in parts {
            if let Some(key) = part.keys(&*self.engine, 1)?.pop() {
                return Ok(Some(part.intent_at(key)));
            }
        }
        Ok(None)
    }

    /// The first runs of a load that overlap `span`, up to `limit`.
    pub(super) fn loaded_by(&self, start: Timestamp, span: &Span, limit: usize) -> Vec<LoadedRun> {
        let index = self.index_lock.read();
        let own = index
            .loaded
            .overlapping(span)
            .filter(|run| run.start == start);
        own.take(limit).cloned().collect()
    }

    /// Whether `key` has an unresolved row of the load.
    pub(crate) fn has_loaded(&self, key: &[u8], start: Timestamp) -> Result<bool, Error> {
        let is_around = |run: &LoadedRun| run.start == start && run.span.contains(key);
        if !self
            .index_lock
            .read()
            .loaded
            .from(key)
            .next()
            .is_some_and(is_around)
        {
            return Ok(false);
        }
        let stored = self.engine.get(Space::Newest, key)?;
        stored.map_or(Ok(false), |stored| {
            Ok(Header::decode(&stored)?.start == start)
        })
    }

    /// Updates the runs of loads to what is in the store by now.
    pub(super) fn change_loaded(&self, change: impl FnOnce(&mut LoadedRuns)) {
        let mut index = self.index_lock.write();
        change(&mut index.loaded);
        self.count.store(index.len(), Ordering::SeqCst);
        drop(index);
        self.removal_notify.notify_waiters();
    }

    /// Whether a result of [`Self::foreign`] is still unresolved.
    pub(crate) fn is_unresolved(&self, foreign: &ForeignIntent) -> Result<bool, Error> {
        Ok(self.has(&foreign.key, foreign.start)?
            || self.has_loaded(&foreign.key, foreign.start)?)
    }

    /// The first key in `span` that has an intent of the transaction in the store.
    fn first_of(&self, start: Timestamp, span: &Span) -> Result<Option<Bytes>, Error> {
        let mut first = None;
        self.visit(span, |key, intent| {
            first = (intent.start == start).then_some(key);
            first.is_none()
        })?;
        Ok(first)
    }

    /// Whether `key` has an intent of the transaction, if that is known in memory.
    fn has_in_memory(&self, key: &[u8], start: Timestamp) -> Option<bool> {
        if self.is_empty() {
            return Some(false);
        }
        let index_lock = self.index_lock.read();
        if let Some(head) = index_lock.by_key.get(key) {
            return Some(head.start == start);
        }
        let key_runs = index_lock.key_runs.get(&start);
        let around = key_runs.and_then(|key_runs| key_runs.around(key));
        around.is_none().then_some(false)
    }

    /// Whether `key` has an intent of the transaction.
    pub(crate) fn has(&self, key: &[u8], start: Timestamp) -> Result<bool, Error> {
        match self.has_in_memory(key, start) {
            Some(has) => Ok(has),
            None => self.get(key, start).map(|found| found.is_some()),
        }
    }

    /// The intent of the transaction on `key`, if it has one.
    pub(crate) fn get(&self, key: &[u8], start: Timestamp) -> Result<Option<Intent>, Error> {
        self.get_of(
            &mut Lookup::single(&*self.engine, Space::Intents),
            key,
            start,
        )
    }

    /// Like [`Self::get`], for one of many keys; `stored` looks up their intents in [`Space::Intents`].
    pub(crate) fn get_of(
        &self,
        stored: &mut Lookup<'_>,
        key: &[u8],
        start: Timestamp,
    ) -> Result<Option<Intent>, Error> {
        let has = self.has_in_memory(key, start);
        if has == Some(false) {
            return Ok(None);
        }
        let found = stored.get(&meta::intent(key))?.map(Intent::decode);
        let found = found.transpose()?.filter(|intent| intent.start == start);
        if has == Some(true) && found.is_none() {
            return Err(Error::Storage {
                message: "an intent is missing in the store".into(),
            });
        }
        Ok(found)
    }

    /// Up to `limit` keys in `span` with an intent of the transaction, the first ones, in order.
    pub(crate) fn keys_of_txn(
        &self,
        start: Timestamp,
        span: &Span,
        limit: usize,
    ) -> Result<Vec<Bytes>, Error> {
        let (mut keys, key_runs) = {
            let index_lock = self.index_lock.read();
            let bounds = (Bound::Included(&span.start), Bound::Excluded(&span.end));
            let within =
                (span.start < span.end).then(|| index_lock.by_key.range::<Bytes, _>(bounds));
            let within = within.into_iter().flatten();
            let own = within.filter(|(_, head)| head.start == start);
            let keys: Vec<Bytes> = own.map(|(key, _)| key.clone()).take(limit).collect();
            let key_runs = index_lock.key_runs.get(&start);
            let key_runs = key_runs
                .into_iter()
                .flat_map(|key_runs| key_runs.within(span));
            (keys, key_runs.collect::<Vec<_>>())
        };
        let mut compressed_count = 0;
        for part in key_runs {
            if compressed_count >= limit {
                break;
            }
            self.visit(&part, |key, intent| {
                if intent.start == start {
                    keys.push(key);
                    compressed_count += 1;
                }
                compressed_count < limit
            })?;
        }
        keys.sort_unstable();
        // A key that is indexed singly may lie within a run. Resolving it twice would miscount the run.
        keys.dedup();
        keys.truncate(limit);
        Ok(keys)
    }

    /// One intent of each transaction that began before `before`, up to `limit`.
    pub(crate) fn older_than(
        &self,
        before: Timestamp,
        limit: usize,
    ) -> Result<Vec<ForeignIntent>, Error> {
        if self.is_empty() {
            return Ok(Vec::new());
        }
        let mut found = BTreeMap::new();
        let key_runs: Vec<(Timestamp, Bytes, Span)> = {
            let index_lock = self.index_lock.read();
            for (key, head) in &index_lock.by_key {
                if head.start < before && found.len() < limit {
                    found.entry(head.start).or_insert_with(|| ForeignIntent {
                        key: key.clone(),
                        start: head.start,
                        primary: head.primary.clone(),
                    });
                }
            }
            for run in index_lock.loaded.iter().filter(|run| run.start < before) {
                found
                    .entry(run.start)
                    .or_insert_with(|| run.intent_at(run.span.start.clone()));
            }
            let old = index_lock.key_runs.range(..before).take(limit);
            let first = old.filter_map(|(start, key_runs)| {
                let (first, key_run) = key_runs.by_first.first_key_value()?;
                let span = Span {
                    start: first.clone(),
                    end: after(&key_run.last),
                };
                Some((*start, key_runs.primary.clone(), span))
            });
            first.collect()
        };
        for (start, primary, span) in key_runs {
            if let Some(key) = self.first_of(start, &span)? {
                let foreign = ForeignIntent {
                    key,
                    start,
                    primary,
                };
                found.entry(start).or_insert(foreign);
            }
        }
        Ok(found.into_values().take(limit).collect())
    }

    /// Waits until `foreign` is resolved.
    pub(crate) async fn wait_for_removal(&self, foreign: &ForeignIntent) {
        loop {
            let changed = self.removal_notify.notified();
            let mut changed = std::pin::pin!(changed);
            // Register before checking, so that no notification is missed.
            changed.as_mut().enable();
            if !matches!(self.is_unresolved(foreign), Ok(true)) {
                return;
            }
            changed.await;
        }
    }
}

impl IntentIndex {
    /// Indexes a sorted batch of one transaction's intents.
    fn place(&mut self, start: Timestamp, primary: &Bytes, keys: &[&Bytes]) {
        debug_assert!(keys.is_sorted(), "intents come in the order of their keys");
        // Copy the keys: a slice would pin its whole command in memory.
        let copy = |key: &Bytes| Bytes::copy_from_slice(key);
        let primary = &copy(primary);
        if let [first, .., last] = keys
            && keys.len() >= RUN_MIN
        {
            let ends = (copy(first), copy(last));
            self.add_run(start, primary, ends, keys.len());
            return;
        }
        for key in keys {
            let head = IntentHeader {
                start,
                primary: primary.clone(),
            };
            let before = self.by_key.insert(copy(key), head);
            debug_assert!(
                before.is_none_or(|before| before.start == start),
                "Invariant: a key has one intent"
            );
        }
    }
}

#[cfg(test)]
impl Intents {
    /// Verifies the invariants.
    pub(crate) fn check(&self, span: &Span) -> Result<(), Violation> {
        let index = self.index_lock.read();
        let runs = || index.key_runs.values().map(|runs| &runs.by_first);
        ensure(
            runs().all(|runs| {
                runs.iter()
                    .is_sorted_by(|(_, run), (next, _)| run.last < **next)
            }),
            "the intent runs of a transaction do not overlap",
        )?;
        let compressed: usize = runs().flatten().map(|(_, run)| run.unresolved).sum();
        let (mut stored, mut are_indexed) = (0, true);
        self.visit(span, |key, Intent { start, .. }| {
            stored += 1;
            are_indexed = index
                .by_key
                .get(&key)
                .is_some_and(|header| header.start == start)
                || index
                    .key_runs
                    .get(&start)
                    .is_some_and(|runs| runs.around(&key).is_some());
            are_indexed
        })
        .map_err(|_| Violation("the store is readable"))?;
        ensure(are_indexed, "every stored intent is indexed")?;
        index.loaded.check(&*self.engine, span)?;
        let loaded = index.loaded.iter().len();
        ensure(
            [
                index.by_key.len() + compressed + loaded,
                index.len(),
                self.len(),
            ] == [stored + loaded; 3],
            "each intent is counted once",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvcc::CommitProtocolMark;
    use crate::storage::{MemoryEngine, WriteBatch};

    #[test]
    fn a_single_intent_within_a_run_is_listed_once() {
        let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::new());
        let intents = Intents::new(Arc::clone(&engine));
        let ([a, b, c], start) = (["a", "b", "c"].map(Bytes::from), Timestamp(1));
        for keys in [vec![&a, &c], vec![&b]] {
            let mut batch = WriteBatch::default();
            for key in &keys {
                batch.put(
                    Space::Intents,
                    meta::intent(key),
                    Intent::encode(start, &a, None, &CommitProtocolMark::None),
                );
            }
            engine.write(batch).unwrap();
            intents.add(start, &a, keys.into_iter());
        }
        let all = Span {
            start: a.clone(),
            end: after(&c),
        };
        assert_eq!(intents.keys_of_txn(start, &all, 3).unwrap(), [a, b, c]);
    }
}
