//! [`RangeState`]: the shared in-memory state of a replica. Also the events that a replica reports to its
//! node, and the stored form of its applied position.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::{Buf, BufMut, Bytes};
use parking_lot::{Mutex, RwLock};
use pontoon_raft::{AppliedState, LogPosition, StorageError};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::mpsc::{OwnedPermit, Sender};

use crate::concurrency::{Latches, LockTable, MovedLocks, ReadSpan};
use crate::error::Error;
use crate::fault::Planted;
use crate::keys::{Span, meta};
use crate::mvcc::DeadSpans;
use crate::range::claims::Claims;
use crate::range::contents::digest::Capture;
use crate::range::descriptor::Descriptor;
use crate::range::event_counter::EventCounter;
use crate::range::heartbeats::TxnHeartbeats;
use crate::range::history::change_log::ChangeLog;
use crate::range::history::recent::RecentWrites;
use crate::range::history::watch::Watches;
use crate::range::intents::Intents;
use crate::range::link::{Links, StoredLinks};
use crate::range::load::Load;
use crate::range::queue::ProposalQueue;
use crate::range::stale::StaleReads;
use crate::storage::{Engine, Space, WriteBatch};
use crate::timestamp::Timestamp;

/// The in-memory state of one replica, shared by the Raft state machine and the tasks that read and evaluate.
pub struct RangeState {
    pub(crate) range: u64,
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) latches: Arc<Latches>,
    pub(crate) locks: Arc<LockTable>,
    /// The term to which `locks` belong.
    pub(crate) locks_term: AtomicU64,
    /// Locks handed over by the previous leader or by a split, for this replica's next term as leader.
    inherited: Mutex<MovedLocks>,
    /// Recently written keys, so that read validation can avoid the engine.
    pub(crate) recent_writes: Mutex<RecentWrites>,
    /// Track the keys written to spans, for cache invalidation.
    pub(crate) watches: Arc<Watches>,
    /// The latest commits, while a backup follows them.
    pub(crate) change_log: ChangeLog,
    /// The spans that hold only deleted keys.
    pub(crate) dead_spans: Arc<DeadSpans>,
    pub(crate) intents: Intents,
    pub(crate) claims: Claims,
    pub(crate) links: Links,
    pub(crate) queue: ProposalQueue,
    pub(crate) stale_reads: StaleReads,
    /// Number of transaction records in the range. Exact, since a record is put only if absent and removed
    /// only if present.
    pub(crate) records: AtomicUsize,
    /// Heartbeats of the transactions whose record belongs in this range.
    pub(crate) heartbeats: TxnHeartbeats,
    /// The last capture for a comparison, with its id, until the leader asks for its digest.
    pub(crate) capture: Mutex<Option<(Timestamp, Capture)>>,
    /// The fault that a test injects, if any.
    pub(crate) planted: Planted,
    /// For tests: maximum delay between evaluating and proposing some commands, so that leadership can move
    /// away and back in between.
    #[cfg(test)]
    pub(crate) proposal_delay_ms: AtomicU64,
    /// For tests: counts all proposals while delays are enabled, to select the delayed ones.
    #[cfg(test)]
    pub(crate) delayed_proposals: AtomicU64,
    /// For tests: how long the next batch waits between its timestamps and its proposal.
    #[cfg(test)]
    pub(crate) next_batch_delay_ms: AtomicU64,
    /// Notifies the node, which opens split-off ranges and updates its index of replicas.
    events: Sender<ReplicaEvent>,
    /// For an uninitialized replica: the descriptor with which it was added to its range, or a later one. Its
    /// first snapshot must lie within these bounds, which no other local replica may overlap.
    awaited: Mutex<Option<Descriptor>>,
    /// Held during a membership change, a freeze or a merge.
    pub(crate) reconfiguration_lock: tokio::sync::Mutex<()>,
    pub(crate) descriptor: RwLock<Descriptor>,
    /// The timestamp oracle issues timestamps only below this replicated bound, and a new leader starts at or
    /// above it, so none is issued twice. Only in range 1, whose leader runs the oracle.
    pub(crate) window: AtomicU64,
    /// Timestamp of the last catalog change (range 1); 0 in stores of releases that did not record
    /// it.
    pub(crate) catalog_changed_at: AtomicU64,
    /// The timestamp below which garbage collection may remove history.
    pub(crate) safe_point: Arc<AtomicU64>,
    /// Serializes the writes of applies, snapshot installation, erasure and garbage collection.
    pub(crate) write_mutex: Mutex<()>,
    pub(crate) applied: Mutex<AppliedState>,
    /// The last applied position that survives a power failure.
    pub(crate) durable: Mutex<Option<LogPosition>>,
    /// Bytes of rows written since the range was measured.
    pub(crate) written: AtomicU64,
    /// Bytes of rows at the last measurement, plus those merged in since. The scan that first measures a
    /// range stops once the range is known not to be small, so the value may be too low.
    pub(crate) bytes: AtomicU64,
    /// Whether `bytes` is valid: the replica started empty or was measured.
    pub(crate) measured: std::sync::atomic::AtomicBool,
    /// The node's range cache has newer information about these keys than this replica, so routing prefers
    /// the cache.
    pub(crate) outdated: std::sync::atomic::AtomicBool,
    /// Id of another voter's node whose full disk causes writes to be rejected; 0 for none.
    pub(crate) voter_with_full_disk: AtomicU64,
    /// Request statistics.
    pub(crate) load: Load,
    /// The closed timestamp: every commit up to it is here, as versions or still as intents.
    closed: AtomicU64,
    /// The replica was permanently removed.
    removed: std::sync::atomic::AtomicBool,
    /// Counts applied batches and installed snapshots, so that garbage collection can skip an unchanged
    /// range.
    pub(crate) applied_batches: AtomicU64,
    /// Counts changes to the rows that bypass the log: snapshots, erasures and closing the replica.
    pub(crate) rows_epoch: AtomicU64,
    /// Counts possible changes of cluster metadata, after each is readable and before its latches are
    /// released.
    pub(crate) metadata_writes: EventCounter,
    /// The same for notifications, which must not wake the watchers of metadata.
    pub(crate) notification_writes: EventCounter,
}

/// An event that a replica reports to its node.
#[derive(Clone, Debug)]
pub enum ReplicaEvent {
    /// A split created this range, which must be opened with these row locks.
    Child(Descriptor, MovedLocks),
    /// The replica of the range with this id installed a snapshot.
    SnapshotInstalled(u64),
    /// The range with this id was merged into its left neighbour.
    Merged(u64),
}

/// The most events that wait for a node. A node reaches it only if it keeps failing to open or close a replica.
pub(crate) const REPLICA_EVENTS_MAX: usize = 1 << 16;

/// Reserved places in the node's queue of events.
pub(super) struct EventSlots(Vec<OwnedPermit<ReplicaEvent>>);

impl EventSlots {
    /// Reports an event to the node, in one of the places.
    pub(super) fn report(&mut self, event: ReplicaEvent) {
        if let Some(slot) = self.0.pop() {
            slot.send(event);
        }
    }
}

/// The initial state of a replica that is not in the engine yet.
#[derive(Clone, Debug)]
pub enum InitialState {
    /// These bounds, and no rows.
    Empty(Descriptor),
    /// Uninitialized until a snapshot arrives that lies within these bounds, at this generation or a later one.
    Awaits(Descriptor),
}

impl RangeState {
    /// Loads the state of a replica from the engine, or creates it.
    pub fn open(
        engine: Arc<dyn Engine>,
        initial_state: InitialState,
        events: Sender<ReplicaEvent>,
    ) -> Result<Arc<Self>, Error> {
        let (InitialState::Empty(initial) | InitialState::Awaits(initial)) = &initial_state;
        let range = initial.range;
        let stored = engine.get(Space::Meta, &meta::descriptor(range))?;
        let (mut awaited, mut empty) = (None, false);
        let descriptor = match (stored, initial_state) {
            (Some(stored), _) => Descriptor::decode(&stored)?,
            (None, InitialState::Awaits(descriptor)) => {
                awaited = Some(descriptor);
                Descriptor::uninitialized(range)
            }
            (None, InitialState::Empty(initial)) => {
                let mut batch = WriteBatch::default();
                batch.put(Space::Meta, meta::descriptor(range), initial.encode());
                engine.write(batch)?;
                empty = true;
                initial
            }
        };
        let number = |key: Vec<u8>| -> Result<u64, Error> {
            let stored = engine.get(Space::Meta, &key)?;
            Ok(stored
                .and_then(|mut bytes| bytes.try_get_u64().ok())
                .unwrap_or(0))
        };
        let window = number(meta::window(range))?;
        let catalog_changed_at = number(meta::catalog_changed_at(range))?;
        let safe_point = Arc::new(AtomicU64::new(number(meta::safe_point(range))?));
        let applied = read_applied(&*engine, range)?;
        let intents = Intents::new(Arc::clone(&engine));
        intents.load(&descriptor.span)?;
        let records = count_records(&*engine, &descriptor.span)?;
        let claims = Claims::default();
        claims.load(&*engine, &descriptor.span)?;
        let links = Links::default();
        links.set_stored(StoredLinks::read(&*engine, &descriptor.span.start)?);
        Ok(Arc::new(Self {
            range,
            dead_spans: Arc::new(DeadSpans::new(Arc::clone(&engine), Arc::clone(&safe_point))),
            engine,
            latches: Arc::default(),
            locks: Arc::default(),
            locks_term: AtomicU64::new(0),
            inherited: Mutex::default(),
            recent_writes: Mutex::default(),
            watches: Arc::default(),
            change_log: ChangeLog::default(),
            intents,
            claims,
            links,
            queue: ProposalQueue::default(),
            stale_reads: StaleReads::default(),
            records: AtomicUsize::new(records),
            heartbeats: TxnHeartbeats::default(),
            capture: Mutex::default(),
            voter_with_full_disk: AtomicU64::new(0),
            #[cfg(test)]
            proposal_delay_ms: AtomicU64::default(),
            planted: Planted::default(),
            #[cfg(test)]
            delayed_proposals: AtomicU64::default(),
            #[cfg(test)]
            next_batch_delay_ms: AtomicU64::default(),
            events,
            awaited: Mutex::new(awaited),
            reconfiguration_lock: tokio::sync::Mutex::default(),
            descriptor: RwLock::new(descriptor),
            window: AtomicU64::new(window),
            catalog_changed_at: AtomicU64::new(catalog_changed_at),
            safe_point,
            write_mutex: Mutex::default(),
            applied: Mutex::new(applied),
            durable: Mutex::new(None),
            written: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            measured: std::sync::atomic::AtomicBool::new(empty),
            outdated: std::sync::atomic::AtomicBool::new(false),
            load: Load::default(),
            closed: AtomicU64::new(0),
            removed: std::sync::atomic::AtomicBool::new(false),
            applied_batches: AtomicU64::new(0),
            rows_epoch: AtomicU64::new(0),
            metadata_writes: EventCounter::default(),
            notification_writes: EventCounter::default(),
        }))
    }

    /// Bytes of its rows, roughly; 0 while that is not known.
    pub(crate) fn size(&self) -> u64 {
        let bytes = self.bytes.load(Ordering::Relaxed) + self.written.load(Ordering::Relaxed);
        match self.measured.load(Ordering::Relaxed) {
            true => bytes.max(1),
            false => 0,
        }
    }

    /// The timestamp below which history may be gone.
    pub fn safe_point(&self) -> Timestamp {
        Timestamp(self.safe_point.load(Ordering::Acquire))
    }

    /// Installs the descriptor after a split, freeze or thaw.
    ///
    /// Invariant: no write to the moved keys is in flight: the split latched the whole range.
    pub(crate) fn set_descriptor(&self, descriptor: Descriptor) -> Result<(), Error> {
        let span = descriptor.span.clone();
        *self.descriptor.write() = descriptor;
        self.intents.keep(&span)?;
        self.claims.load(&*self.engine, &span)?;
        let records = count_records(&*self.engine, &span)?;
        self.records.store(records, Ordering::Release);
        // Watches would miss later writes to the moved keys.
        self.watches.forget();
        self.dead_spans.forget();
        Ok(())
    }

    /// Installs the descriptor after a batch of entries whose merges extended the range to `end`. The
    /// descriptor ends before that if a split followed in the same batch.
    ///
    /// Invariant: intents and claims are indexed before readers see their keys within the bounds, and dropped only after
    /// readers see them outside.
    pub(crate) fn widen(&self, descriptor: Descriptor, end: Bytes) -> Result<(), Error> {
        let span = descriptor.span.clone();
        let all = Span {
            start: span.start.clone(),
            end,
        };
        self.intents.load(&all)?;
        self.claims.load(&*self.engine, &all)?;
        // The cache lacks earlier writes to the merged keys, which validation must not miss.
        self.recent_writes.lock().forget();
        self.change_log.forget();
        {
            let mut bounds = self.descriptor.write();
            // The closed timestamp does not hold for the merged keys.
            self.closed.store(0, Ordering::Release);
            *bounds = descriptor;
        }
        self.intents.keep(&span)?;
        self.claims.load(&*self.engine, &span)?;
        let records = count_records(&*self.engine, &span)?;
        self.records.store(records, Ordering::Release);
        if span.end < all.end {
            self.watches.forget();
            self.dead_spans.forget();
            self.locks.clear();
        }
        Ok(())
    }

    /// Like [`Self::contains`], for all keys of `read`.
    pub(crate) fn serves_span(&self, read: &ReadSpan) -> bool {
        let descriptor = self.descriptor.read();
        descriptor.frozen.is_none() && read.lies_in(&descriptor.span)
    }

    /// Whether the range is frozen for a merge.
    pub(crate) fn is_frozen(&self) -> bool {
        self.descriptor.read().frozen.is_some()
    }

    /// Whether the replica is initialized; otherwise it waits for a snapshot.
    pub fn is_initialized(&self) -> bool {
        self.descriptor.read().generation > 0
    }

    /// The replica's span or, while it is uninitialized, the span that it expects in its first snapshot.
    pub(crate) fn claimed_span(&self) -> Span {
        let descriptor = self.descriptor.read();
        match &*self.awaited.lock() {
            Some(awaited) if descriptor.generation == 0 => awaited.span.clone(),
            _ => descriptor.span.clone(),
        }
    }

    /// Replaces the bounds within which the first snapshot of an uninitialized replica must lie.
    pub(crate) fn set_expected_bounds(&self, descriptor: Descriptor) {
        *self.awaited.lock() = Some(descriptor);
    }

    /// The bounds within which the replica's first snapshot must lie; `None` once the replica is initialized.
    pub(crate) fn expected_bounds(&self) -> Option<Descriptor> {
        self.awaited
            .lock()
            .clone()
            .filter(|_| !self.is_initialized())
    }

    /// Whether an uninitialized replica accepts a snapshot with these bounds.
    ///
    /// Invariant: accepted bounds lie within [`Self::claimed_span`] and so overlap no other local replica. If
    /// a merge has widened the range, [`Self::set_expected_bounds`] must widen that span first.
    pub(crate) fn admits(&self, descriptor: &Descriptor) -> bool {
        self.awaited.lock().as_ref().is_none_or(|awaited| {
            let Span { start, end } = &descriptor.span;
            awaited.generation <= descriptor.generation
                && awaited.span.start <= *start
                && *end <= awaited.span.end
        })
    }

    /// Keeps locks for when this replica leads.
    pub(crate) fn inherit_locks(&self, locks: MovedLocks) {
        *self.inherited.lock() = locks;
    }

    /// The lock table for this replica's leadership in `term`.
    pub(crate) fn locks_in(&self, term: u64) -> &Arc<LockTable> {
        if self.locks_term.load(Ordering::Acquire) != term {
            // Under the mutex, so that concurrent callers see all inherited locks.
            let mut inherited = self.inherited.lock();
            if self.locks_term.load(Ordering::Acquire) != term {
                self.locks.clear();
                self.locks.adopt(std::mem::take(&mut *inherited));
                self.locks_term.store(term, Ordering::Release);
            }
        }
        &self.locks
    }

    /// The timestamp up to which this replica serves reads as a follower, unless an intent blocks them.
    pub(crate) fn closed_timestamp(&self) -> Timestamp {
        Timestamp(self.closed.load(Ordering::Acquire))
    }

    /// The index of the last applied entry; 0 before the first.
    pub(crate) fn applied_index(&self) -> u64 {
        self.applied
            .lock()
            .position
            .map_or(0, |position| position.index)
    }

    /// Advances the closed timestamp to `upto` if the entry at `index` is applied. Returns `None` if the
    /// caller must retry, and false if the range is frozen or no longer at `generation`.
    pub(crate) fn advance_closed_timestamp(
        &self,
        upto: Timestamp,
        index: u64,
        generation: u64,
    ) -> Option<bool> {
        // Under the lock: no snapshot is being installed.
        let _guard = self.write_mutex.try_lock()?;
        let applied = self.applied.lock().position;
        if applied.is_none_or(|applied| applied.index < index) {
            return None;
        }
        let descriptor = self.descriptor.read();
        let same = descriptor.generation == generation && descriptor.frozen.is_none();
        if same && !self.removed.load(Ordering::Acquire) {
            self.closed.fetch_max(upto.0, Ordering::AcqRel);
        }
        Some(same)
    }

    /// Invalidates running reads and the closed timestamp before the rows are replaced or, with `is_removed`,
    /// permanently removed.
    pub(crate) fn invalidate_reads(&self, is_removed: bool) {
        self.removed.fetch_or(is_removed, Ordering::AcqRel);
        self.closed.store(0, Ordering::SeqCst);
        self.rows_epoch.fetch_add(1, Ordering::SeqCst);
        self.dead_spans.forget();
    }

    /// Reserves places for `count` events. An event must not be lost and a state machine cannot wait, so this
    /// precedes the write that the events report.
    ///
    /// # Errors
    /// The queue is full. The replica then stops, and tries again when it is reopened.
    pub(super) fn reserve_events(&self, count: usize) -> Result<EventSlots, StorageError> {
        let mut slots = Vec::new();
        for _ in 0..count {
            match self.events.clone().try_reserve_owned() {
                Ok(slot) => slots.push(slot),
                // The receiver is gone during shutdown; the next start finds the change in the store.
                Err(TrySendError::Closed(_)) => break,
                Err(TrySendError::Full(_)) => {
                    return Err(StorageError::new(format!(
                        "range {} stops: the node has too many unfinished splits and merges",
                        self.range
                    )));
                }
            }
        }
        Ok(EventSlots(slots))
    }

    /// Signals that cluster metadata may have changed.
    pub(crate) fn signal_cluster_metadata_write(&self) {
        self.metadata_writes.add();
    }

    /// The bounds of the range.
    pub fn descriptor(&self) -> Descriptor {
        self.descriptor.read().clone()
    }

    /// The applied position and membership.
    pub fn applied(&self) -> AppliedState {
        self.applied.lock().clone()
    }

    /// Says that everything up to `position` survives a power failure.
    pub fn set_durable(&self, position: Option<LogPosition>) {
        let mut durable = self.durable.lock();
        *durable = (*durable).max(position);
    }

    /// Whether the range serves `key`: the key is within its bounds, and the range is not frozen for a merge.
    #[inline]
    pub fn contains(&self, key: &[u8]) -> bool {
        self.descriptor.read().serves(key)
    }
}

/// Reads the applied position and membership of a replica.
pub(crate) fn read_applied(engine: &dyn Engine, range: u64) -> Result<AppliedState, Error> {
    let Some(stored) = engine.get(Space::Meta, &meta::applied(range))? else {
        return Ok(AppliedState::default());
    };
    decode_applied(stored).ok_or_else(|| Error::Storage {
        message: format!("the applied position of range {range} is damaged"),
    })
}

/// The number of transaction records at the keys of a span.
pub(crate) fn count_records(engine: &dyn Engine, span: &Span) -> Result<usize, Error> {
    let (from, to) = (
        meta::record_bound(&span.start),
        meta::record_bound(&span.end),
    );
    let mut count = 0;
    let mut rows = engine.snapshot().scan(Space::Meta, &from, &to, false);
    rows.for_each(&mut |_, _| {
        count += 1;
        true
    })?;
    Ok(count)
}

/// The stored form of an applied state.
pub(crate) fn encode_applied(state: &AppliedState) -> Bytes {
    let position = state.position.unwrap_or_default();
    let mut to = Vec::with_capacity(16 + state.membership.len());
    to.put_u64(position.term);
    to.put_u64(position.index);
    to.extend_from_slice(&state.membership);
    to.into()
}

/// Reads what [`encode_applied`] wrote.
pub(crate) fn decode_applied(mut stored: Bytes) -> Option<AppliedState> {
    let (term, index) = (stored.try_get_u64().ok()?, stored.try_get_u64().ok()?);
    // openraft's first entry, which makes the membership, is of term 0 and index 0.
    Some(AppliedState {
        position: Some(LogPosition { term, index }),
        membership: stored,
    })
}
