//! Latches: short in-memory locks that order conflicting requests on the leader of a range. A request acquires
//! all of its spans at once, in order of arrival.
//!
//! A request waits for every conflicting earlier request, whether that holds its latches or is waiting. So
//! there is no deadlock, and conflicting requests never overtake each other.
//!
//! ```text
//!            acquire            set_commit        in_flight            complete
//!  waiting ----------> holding ---------> timestamped -------> proposed --------> released
//!                         \___ read spans are released after validation
//! ```
//!
//! A committing request latches its reads while it validates that they are unchanged. Plain readers take no
//! latches; they only wait for writers ([`Latches::blocks_read`]).
//!
//! Once a request is proposed, the state machine releases its latches on apply. The proposing task cannot: it
//! may be cancelled while the entry still applies, or it may acknowledge the commit before apply, when only
//! the latches prevent stale reads. Latches of earlier terms are released when an entry of a later term is
//! applied.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
#[cfg(test)]
use pontoon_raft::invariant::{Violation, ensure};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use tokio::sync::{Notify, oneshot};

use crate::fault::{Fault, Planted};
use crate::keys::Span;
use crate::timestamp::Timestamp;

/// A key or span that a request reads.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ReadSpan {
    /// One key.
    Point(Bytes),
    /// A half-open span of keys.
    Range(Span),
}

impl ReadSpan {
    /// Whether all of it lies in `span`.
    pub fn lies_in(&self, span: &Span) -> bool {
        match self {
            Self::Point(key) => span.contains(key),
            Self::Range(read) => span.start <= read.start && read.end <= span.end,
        }
    }

    /// Its first key.
    pub fn first_key(&self) -> &Bytes {
        match self {
            Self::Point(key) => key,
            Self::Range(read) => &read.start,
        }
    }

    /// The parts of it that do not lie in `span`.
    pub fn outside(&self, span: &Span) -> Vec<Self> {
        match self {
            Self::Point(key) if span.contains(key) => Vec::new(),
            Self::Point(_) => vec![self.clone()],
            Self::Range(read) => {
                let parts = read.without(span).into_iter();
                parts.map(Self::Range).collect()
            }
        }
    }

    /// The part of it that lies in `span`.
    pub fn within(&self, span: &Span) -> Option<Self> {
        match self {
            Self::Point(key) => span.contains(key).then(|| self.clone()),
            Self::Range(read) => read.intersection(span).map(Self::Range),
        }
    }
}

/// Requests that write more keys go into a separate list instead of the per-key index.
const INDEXED_KEYS_MAX: usize = 64;

/// The id of a request; ids increase in order of arrival.
type Id = u64;
type Ids = SmallVec<Id, 2>;

/// The keys that a request latches.
#[derive(Clone, Debug)]
pub struct LatchRequest {
    /// Keys to write, sorted.
    pub writes: Arc<[Bytes]>,
    /// Keys to read.
    pub reads: Vec<ReadSpan>,
}

struct Request {
    writes: Arc<[Bytes]>,
    reads: Vec<ReadSpan>,
    /// Those of `writes` that a small commit deletes.
    deletes: Vec<Bytes>,
    /// Earlier requests that have to finish first.
    blockers: usize,
    /// Later requests that wait for this one; true if for this one's writes, false if only for its reads.
    dependents: Vec<(Id, bool)>,
    /// Readers waiting for its commit timestamp or completion.
    readers: Vec<oneshot::Sender<()>>,
    /// Signalled when `blockers` reaches zero.
    wake: Option<oneshot::Sender<()>>,
    /// The commit timestamp, once the request has taken it.
    commit: Option<Timestamp>,
    /// The transaction whose validations pass it.
    owner: Option<Timestamp>,
    /// The term in which it was proposed.
    term: Option<u64>,
    /// Success has been acknowledged to the client.
    acknowledged: bool,
    /// Its entry may add a record to a link.
    is_linked: bool,
    /// Signalled when another request or a reader begins to wait for it.
    on_wait: Option<Arc<Notify>>,
}

impl Request {
    fn note_waiter(&self) {
        self.on_wait.iter().for_each(|signal| signal.notify_one());
    }

    /// Returns a signal of its next step.
    fn add_reader(&mut self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.readers.push(sender);
        receiver
    }

    /// A request that is still queued gets its commit timestamp later, above that of any present reader.
    fn may_commit_by(&self, at: Timestamp) -> bool {
        self.blockers == 0 && self.commit.is_none_or(|commit| commit <= at)
    }
}

/// All waiting and holding requests, with indexes from the keys that they write or read to their ids.
#[derive(Default)]
struct Table {
    last_id: Id,
    requests: BTreeMap<Id, Request>,
    write_points: BTreeMap<Bytes, Ids>,
    /// Requests that write more than [`INDEXED_KEYS_MAX`] keys.
    unindexed_writers: Vec<Id>,
    read_points: BTreeMap<Bytes, Ids>,
    read_ranges: Vec<(Id, Span)>,
}

/// The latches of one range.
#[derive(Default)]
pub struct Latches {
    table: Mutex<Table>,
    /// Number of requests; at zero, readers skip the mutex of `table`.
    count: AtomicUsize,
    /// The fault that a test injects, if any.
    pub(crate) planted: Planted,
}

fn contains(sorted: &[Bytes], key: &[u8]) -> bool {
    sorted
        .binary_search_by(|probe| probe.as_ref().cmp(key))
        .is_ok()
}

fn overlaps(sorted: &[Bytes], span: &Span) -> bool {
    let first = sorted.partition_point(|key| *key < span.start);
    sorted.get(first).is_some_and(|key| *key < span.end)
}

/// The part of `sorted` between the first and the last of `others`, inclusive.
fn between<'a>(sorted: &'a [Bytes], others: &[Bytes]) -> &'a [Bytes] {
    let (Some(first), Some(last)) = (others.first(), others.last()) else {
        return &[];
    };
    let (from, to) = (
        sorted.partition_point(|key| key < first),
        sorted.partition_point(|key| key <= last),
    );
    sorted.get(from..to).unwrap_or_default()
}

/// Whether two sorted lists share a key. Lists often cover disjoint spans, which their bounds show cheaply.
pub(super) fn have_common(one: &[Bytes], other: &[Bytes]) -> bool {
    let one = between(one, other);
    let other = between(other, one);
    let (few, many) = if one.len() < other.len() {
        (one, other)
    } else {
        (other, one)
    };
    few.iter().any(|key| contains(many, key))
}

/// The requests that a new request conflicts with, and whether the conflict is with their writes.
#[derive(Default)]
struct Conflicts(BTreeMap<Id, bool>);

impl Conflicts {
    fn add(&mut self, ids: impl IntoIterator<Item = Id>, with_write: bool) {
        for id in ids {
            *self.0.entry(id).or_default() |= with_write;
        }
    }
}

impl Table {
    fn unindexed_requests(&self) -> impl Iterator<Item = (Id, &Request)> {
        self.unindexed_writers
            .iter()
            .filter_map(|id| Some((*id, self.requests.get(id)?)))
    }

    fn conflicts(&self, writes: &[Bytes], reads: &[ReadSpan]) -> Conflicts {
        let mut found = Conflicts::default();
        if writes.len() <= self.write_points.len() + self.read_points.len() {
            for key in writes {
                found.add(
                    self.write_points.get(key).into_iter().flatten().copied(),
                    true,
                );
                found.add(
                    self.read_points.get(key).into_iter().flatten().copied(),
                    false,
                );
            }
        } else {
            let touched = |key: &&Bytes| contains(writes, key);
            for (key, ids) in self.write_points.iter().filter(|(key, _)| touched(key)) {
                debug_assert!(contains(writes, key));
                found.add(ids.iter().copied(), true);
            }
            for (_, ids) in self.read_points.iter().filter(|(key, _)| touched(key)) {
                found.add(ids.iter().copied(), false);
            }
        }
        let ranges = self
            .read_ranges
            .iter()
            .filter(|(_, span)| overlaps(writes, span));
        found.add(ranges.map(|(id, _)| *id), false);
        for (id, other) in self.unindexed_requests() {
            if have_common(writes, &other.writes) {
                found.add([id], true);
            }
        }
        for read in reads {
            self.writers_in(read, |id, _| found.add([id], true));
        }
        found
    }

    /// Calls `visit` for the requests that write to a span.
    fn writers_in(&self, read: &ReadSpan, mut visit: impl FnMut(Id, &Request)) {
        let mut visit_id = |id: &Id| {
            if let Some(request) = self.requests.get(id) {
                visit(*id, request);
            }
        };
        match read {
            ReadSpan::Point(key) => {
                self.write_points
                    .get(key)
                    .into_iter()
                    .flatten()
                    .for_each(&mut visit_id);
            }
            ReadSpan::Range(span) if span.start < span.end => {
                let keys = self.write_points.range::<Bytes, _>(&span.start..&span.end);
                keys.flat_map(|(_, ids)| ids).for_each(&mut visit_id);
            }
            ReadSpan::Range(_) => {}
        }
        for (id, request) in self.unindexed_requests() {
            let hit = match read {
                ReadSpan::Point(key) => contains(&request.writes, key),
                ReadSpan::Range(span) => overlaps(&request.writes, span),
            };
            if hit {
                visit(id, request);
            }
        }
    }

    fn index(&mut self, id: Id, request: &LatchRequest) {
        if request.writes.len() > INDEXED_KEYS_MAX {
            self.unindexed_writers.push(id);
        } else {
            for key in request.writes.iter() {
                self.write_points.entry(key.clone()).or_default().push(id);
            }
        }
        for read in &request.reads {
            match read {
                ReadSpan::Point(key) => {
                    self.read_points.entry(key.clone()).or_default().push(id);
                }
                ReadSpan::Range(span) => self.read_ranges.push((id, span.clone())),
            }
        }
    }

    fn unindex_reads(&mut self, id: Id, reads: &[ReadSpan]) {
        for read in reads {
            if let ReadSpan::Point(key) = read {
                remove(&mut self.read_points, key, id);
            }
        }
        self.read_ranges.retain(|(other, _)| *other != id);
    }

    fn unblock(&mut self, id: Id) {
        let Some(request) = self.requests.get_mut(&id) else {
            return;
        };
        request.blockers = request.blockers.saturating_sub(1);
        if request.blockers == 0
            && let Some(wake) = request.wake.take()
        {
            // If the receiver was dropped, its guard completes the request.
            let _ = wake.send(());
        }
    }

    /// Removes a request and wakes its dependents and readers; false if it is already removed.
    fn complete(&mut self, id: Id) -> bool {
        let Some(request) = self.requests.remove(&id) else {
            return false;
        };
        self.unindex_reads(id, &request.reads);
        if request.writes.len() > INDEXED_KEYS_MAX {
            self.unindexed_writers.retain(|other| *other != id);
        } else {
            for key in request.writes.iter() {
                remove(&mut self.write_points, key, id);
            }
        }
        for (dependent, _) in request.dependents {
            self.unblock(dependent);
        }
        for reader in request.readers {
            let _ = reader.send(());
        }
        true
    }
}

fn remove(index: &mut BTreeMap<Bytes, Ids>, key: &Bytes, id: Id) {
    if let Some(ids) = index.get_mut(key) {
        ids.retain(|other| *other != id);
        if ids.is_empty() {
            index.remove(key);
        }
    }
}

impl Latches {
    /// Waits until every conflicting earlier request is over and holds the latches until the guard
    /// is dropped, or until [`Self::complete`] once it is in flight. Cancellation: dropping the
    /// future gives up the place in the queue.
    pub async fn acquire(self: &Arc<Self>, request: LatchRequest) -> LatchGuard {
        let (guard, wait) = self.enqueue(request);
        if let Some(wait) = wait {
            // The sender lives as long as the request, which lives as long as the guard.
            let _ = wait.await;
        }
        guard
    }

    fn enqueue(
        self: &Arc<Self>,
        request: LatchRequest,
    ) -> (LatchGuard, Option<oneshot::Receiver<()>>) {
        // Counted before the request fetches its commit timestamp. A reader that sees a count of zero already
        // has its read timestamp, so this request commits above it and the reader need not wait.
        self.count.fetch_add(1, Ordering::SeqCst);
        let mut table = self.table.lock();
        table.last_id += 1;
        let id = table.last_id;
        let conflicts = table.conflicts(&request.writes, &request.reads).0;
        table.index(id, &request);
        let blockers = conflicts.len();
        for (other, with_write) in conflicts {
            debug_assert!(other < id, "Invariant: waiting points to earlier requests");
            if let Some(other) = table.requests.get_mut(&other) {
                other.dependents.push((id, with_write));
                other.note_waiter();
            }
        }
        let (wake, wait) = if blockers > 0 {
            let (sender, receiver) = oneshot::channel();
            (Some(sender), Some(receiver))
        } else {
            (None, None)
        };
        let LatchRequest { writes, reads } = request;
        let entry = Request {
            writes,
            reads,
            deletes: Vec::new(),
            blockers,
            dependents: Vec::new(),
            readers: Vec::new(),
            wake,
            commit: None,
            owner: None,
            term: None,
            acknowledged: false,
            is_linked: false,
            on_wait: None,
        };
        table.requests.insert(id, entry);
        (
            LatchGuard {
                latches: Arc::clone(self),
                id,
                releases_on_drop: true,
            },
            wait,
        )
    }

    /// Releases request `id`, proposed in `term`, once its entry is applied or can never be.
    pub fn complete(&self, term: u64, id: u64) {
        let mut table = self.table.lock();
        if table
            .requests
            .get(&id)
            .is_some_and(|request| request.term == Some(term))
        {
            self.complete_locked(&mut table, id);
        }
    }

    fn complete_locked(&self, table: &mut Table, id: Id) {
        if table.complete(id) {
            self.count.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// Whether request `id`, proposed in `term`, was acknowledged to its client.
    pub fn is_acknowledged(&self, term: u64, id: u64) -> bool {
        let table = self.table.lock();
        let request = table.requests.get(&id);
        request.is_some_and(|request| request.term == Some(term) && request.acknowledged)
    }

    /// Releases every request proposed before `term`. Once an entry of `term` is applied, earlier proposals
    /// are either applied or lost.
    pub fn complete_before(&self, term: u64) {
        if self.count.load(Ordering::SeqCst) == 0 {
            return;
        }
        let mut table = self.table.lock();
        let old = |request: &Request| request.term.is_some_and(|proposed_in| proposed_in < term);
        let ids: Vec<Id> = table
            .requests
            .iter()
            .filter(|(_, r)| old(r))
            .map(|(id, _)| *id)
            .collect();
        for id in ids {
            self.complete_locked(&mut table, id);
        }
    }

    /// Number of requests, waiting or holding.
    pub fn len(&self) -> usize {
        self.count.load(Ordering::SeqCst)
    }

    /// Whether there is no request.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The keys for which a read of `span` at `at` would wait, if all of them are being deleted.
    pub(crate) fn pending_deletes(&self, span: &Span, at: Timestamp) -> Option<Vec<Bytes>> {
        let (mut keys, table) = (Vec::new(), self.table.lock());
        for request in table
            .requests
            .values()
            .filter(|request| request.may_commit_by(at))
        {
            let first = request.writes.partition_point(|key| *key < span.start);
            for key in request
                .writes
                .iter()
                .skip(first)
                .take_while(|key| **key < span.end)
            {
                keys.push(contains(&request.deletes, key).then(|| key.clone())?);
            }
        }
        Some(keys)
    }

    /// Returns `None` if every commit at or below `at` that writes to the span is applied; otherwise a signal
    /// after which the reader checks again.
    pub fn blocks_read(&self, read: &ReadSpan, at: Timestamp) -> Option<oneshot::Receiver<()>> {
        self.blocks_read_among(None, read, at)
    }

    /// Waits until none of the present requests [blocks](Self::blocks_read) a read, but those of the transaction `own`.
    ///
    /// Invariant: the wait ends although a busy span is never free of requests. A later one could as well arrive after
    /// it, and prolongs it only for a transaction that is known to lie at or below `at`.
    pub async fn wait_for_present_writers(&self, read: &ReadSpan, own: Timestamp, at: Timestamp) {
        let last = self.table.lock().last_id;
        while let Some(signal) = self.blocks_read_among(Some((last, own)), read, at) {
            // A dropped sender means that the request has completed.
            let _ = signal.await;
        }
    }

    /// Waits for the end of the present requests that are [linked](LatchGuard::mark_linked). The others may be waiting for
    /// the target of a link.
    pub(crate) async fn wait_for_linked_commits(&self) {
        let last = self.table.lock().last_id;
        let next = || {
            let mut table = self.table.lock();
            let mut present = table
                .requests
                .range_mut(..=last)
                .map(|(_, request)| request);
            Some(present.find(|own| own.is_linked)?.add_reader())
        };
        while let Some(signal) = next() {
            let _ = signal.await;
        }
    }

    /// [`Self::blocks_read`]. `waiter` is set for a reader that waits: the last request before it, and its transaction.
    fn blocks_read_among(
        &self,
        waiter: Option<(Id, Timestamp)>,
        read: &ReadSpan,
        at: Timestamp,
    ) -> Option<oneshot::Receiver<()>> {
        if self.count.load(Ordering::SeqCst) == 0 {
            return None;
        }
        if self.planted.has(Fault::SkipWaits) {
            return None;
        }
        let mut table = self.table.lock();
        let mut blocker = None;
        table.writers_in(read, |id, request| {
            let is_known_below = at < Timestamp::MAX && request.commit.is_some();
            let counts = waiter.is_none_or(|(last, own)| {
                (id <= last || is_known_below) && request.owner != Some(own)
            });
            if counts && request.may_commit_by(at) {
                blocker = Some(id);
            }
        });
        let request = table.requests.get_mut(&blocker?)?;
        if waiter.is_some() {
            request.note_waiter();
        }
        Some(request.add_reader())
    }
}

/// Held latches.
pub struct LatchGuard {
    latches: Arc<Latches>,
    id: Id,
    releases_on_drop: bool,
}

impl LatchGuard {
    /// The request id.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Publishes the sorted keys that a commit deletes, unless they are many.
    pub(crate) fn set_deletes<'k>(&self, keys: impl Iterator<Item = &'k Bytes>) {
        let keys = Vec::from_iter(keys.take(INDEXED_KEYS_MAX + 1).cloned());
        if (1..=INDEXED_KEYS_MAX).contains(&keys.len())
            && let Some(request) = self.latches.table.lock().requests.get_mut(&self.id)
        {
            request.deletes = keys;
        }
    }

    /// Publishes the commit timestamp, which unblocks readers below it.
    pub fn set_commit(&self, commit: Timestamp) {
        let mut table = self.latches.table.lock();
        if let Some(request) = table.requests.get_mut(&self.id) {
            request.commit = Some(commit);
            for reader in std::mem::take(&mut request.readers) {
                let _ = reader.send(());
            }
        }
    }

    /// Signals `on_wait` whenever a request or a reader waits for these latches, also if one does so now.
    pub(crate) fn signal_waiters_to(&self, on_wait: &Arc<Notify>) {
        if let Some(request) = self.latches.table.lock().requests.get_mut(&self.id) {
            request.on_wait = Some(Arc::clone(on_wait));
            let has_reader = request.readers.iter().any(|reader| !reader.is_closed());
            if has_reader || !request.dependents.is_empty() {
                request.note_waiter();
            }
        }
    }

    /// Lets the validations of this transaction pass, also those that its other leaders make.
    pub(crate) fn set_owner(&self, start: Timestamp) {
        if let Some(request) = self.latches.table.lock().requests.get_mut(&self.id) {
            request.owner = Some(start);
        }
    }

    /// Lets readers pass until [`Self::block_readers`]. The request must take its timestamp after that call.
    pub fn admit_readers(&self) {
        self.set_commit(Timestamp::MAX);
    }

    /// Makes all readers wait again, until [`Self::set_commit`].
    pub fn block_readers(&self) {
        if let Some(request) = self.latches.table.lock().requests.get_mut(&self.id) {
            request.commit = None;
        }
    }

    /// Releases the read latches after validation: subsequent writers commit at a later timestamp.
    pub fn release_reads(&self) {
        let mut table = self.latches.table.lock();
        let Some(request) = table.requests.get_mut(&self.id) else {
            return;
        };
        if request.reads.is_empty() {
            return;
        }
        let reads = std::mem::take(&mut request.reads);
        let (still_blocked, released) = std::mem::take(&mut request.dependents)
            .into_iter()
            .partition(|(_, write)| *write);
        request.dependents = still_blocked;
        let released: Vec<(Id, bool)> = released;
        table.unindex_reads(self.id, &reads);
        for (dependent, _) in released {
            table.unblock(dependent);
        }
    }

    /// The request is about to be proposed in `term`: from now on only [`Latches::complete`] or
    /// [`Latches::complete_before`] ends it, unless [`Self::not_proposed`] is called.
    pub fn in_flight(&mut self, term: u64) {
        if let Some(request) = self.latches.table.lock().requests.get_mut(&self.id) {
            request.term = Some(term);
        }
        self.releases_on_drop = false;
    }

    /// Records that the proposed request is about to be acknowledged to the client.
    pub fn mark_acknowledged(&self) {
        let mut table = self.latches.table.lock();
        if let Some(request) = table.requests.get_mut(&self.id) {
            request.acknowledged = true;
        }
    }

    /// Records that the request is about to add records to links, and waits for nothing but its entry from now on.
    pub(crate) fn mark_linked(&self) {
        let mut table = self.latches.table.lock();
        if let Some(request) = table.requests.get_mut(&self.id) {
            request.is_linked = true;
        }
    }

    /// The proposal was refused for certain: dropping the guard ends the request again.
    pub fn not_proposed(&mut self) {
        self.releases_on_drop = true;
    }
}

impl Drop for LatchGuard {
    fn drop(&mut self) {
        if self.releases_on_drop {
            let mut table = self.latches.table.lock();
            self.latches.complete_locked(&mut table, self.id);
        }
    }
}

#[cfg(test)]
impl Latches {
    /// Verifies the invariants.
    pub(crate) fn check(&self) -> Result<(), Violation> {
        let table = self.table.lock();
        ensure(
            self.len() == table.requests.len(),
            "the count of latch requests is exact",
        )?;
        let points = table
            .write_points
            .values()
            .chain(table.read_points.values());
        let mut indexed = points
            .flatten()
            .chain(&table.unindexed_writers)
            .chain(table.read_ranges.iter().map(|(id, _)| id));
        ensure(
            indexed.all(|id| table.requests.contains_key(id)),
            "a completed request holds no latch",
        )?;
        for (id, request) in &table.requests {
            let conflicts = table.conflicts(&request.writes, &request.reads).0;
            ensure(
                request.blockers == conflicts.range(..id).count(),
                "a request waits for exactly the earlier ones that conflict with it",
            )?;
            ensure(
                request.blockers == 0 || request.term.is_none() && request.commit.is_none(),
                "a request takes its timestamp and is proposed under its latches",
            )?;
        }
        Ok(())
    }
}
