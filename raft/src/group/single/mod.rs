//! Single-replica mode: runs the only member of a group on its log and state machine, without openraft.
//!
//! Without peers, an entry is committed once it is durable locally. While the disk is fast, a proposer
//! queues, writes and applies its entry in its own task; otherwise the log thread writes it and the apply
//! task applies it. There are no timers or messages. Before a second member is added,
//! [`switch_to_openraft`](crate::group::GroupInner::switch_to_openraft) ends this mode and starts openraft on
//! the same log.
//!
//! ```text
//!  propose --queue, write, sync--> log --synced--> proposer, or task: applies, answers
//! ```
//! Why it is safe (`docs/internals/single-replica.md` has the argument):
//! * The mode is used only while the newest membership in the log contains just this replica. No other
//!   replica can be elected without its vote, and it grants none.
//! * The replica starts a term above every term it has seen and persists it, as a committed vote for itself,
//!   before the term's first entry. So a term still identifies one leadership.
//! * An entry is reported committed only when it and all earlier entries are durable.
//! * Entries are applied in log order, by one task at a time: the one that set [`Queue::applying`].
//! * openraft takes over only when all appended entries are durable and applied.

#[cfg(test)]
mod random_test;
#[cfg(test)]
mod threads_test;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::FutureExt;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;

use crate::error::ProposeError;
use crate::group::applier::{Applier, BATCH_BYTES_MAX, BATCH_ENTRIES_MAX};
use crate::group::handle::{Committed, GroupStatus, Proposed};
use crate::group::leadership::LeaderCell;
use crate::group::proposal::{Proposal, ProposalEvent, ProposalResponder, Proposer};
use crate::ids::{LogPosition, ReplicaId};
use crate::invariant::{Violation, ensure};
use crate::log_store::GroupLog;
use crate::membership::{Membership, Peer};
use crate::state_machine::{Entry, EntryPayload, StorageError};
use crate::transport::Vote;

/// Log bytes retained in single-replica mode: no peer can lag, and a long log slows the next start.
const BYTES_KEPT: u64 = 8 << 20;

/// A replica running in single-replica mode. Dropping it stops the replica.
pub(crate) struct SingleReplica {
    shared: Arc<Shared>,
    /// The apply task; `None` once it has been joined.
    task: Mutex<Option<JoinHandle<()>>>,
}

/// The state that the proposers, the log's callbacks and the apply task share.
struct Shared {
    term: u64,
    log: Arc<dyn GroupLog>,
    applier: Applier,
    /// The index of the next entry. Locked during an append, so that pending entries are in log order. Lock
    /// order: before `queue`.
    next: Mutex<u64>,
    queue: Mutex<Queue>,
    /// The number of proposers that are writing. Each applies durable entries after its write, so the apply
    /// task need not be woken while this is non-zero.
    writers: AtomicUsize,
    /// Wakes the apply task.
    apply_waker: AtomicWaker,
    /// Notified when entries are applied or the replica stops.
    changed: Notify,
    #[cfg(test)]
    fault: Mutex<random_test::Fault>,
}

#[derive(Default)]
struct Queue {
    /// Consecutive entries that are appended but not yet passed to the state machine.
    pending: VecDeque<Pending>,
    /// Entries up to this index are durable.
    synced: u64,
    /// A task is applying a batch from `pending`. It checks for more when it finishes.
    applying: bool,
    /// Set once appends are no longer accepted.
    end: Option<StopReason>,
}

struct Pending {
    entry: Entry,
    proposer: Option<ProposalResponder<Proposed>>,
}

/// Entries that are applied together.
#[derive(Default)]
struct Batch {
    entries: Vec<Entry>,
    /// One per entry.
    proposers: Vec<Option<ProposalResponder<Proposed>>>,
    /// Total size of the commands.
    bytes: usize,
}

/// Why appends are no longer accepted.
enum StopReason {
    /// Stops after the pending entries are applied.
    Draining,
    /// Stops without applying the pending entries.
    Stopping,
    Failed(String),
}

/// Whether the replica is the only member in its newest membership. Scans the unapplied log entries.
pub(in crate::group) fn is_sole_member(
    me: ReplicaId,
    log: &dyn GroupLog,
    applier: &Applier,
) -> Result<bool, StorageError> {
    let mut newest = applier.membership();
    let mut from = applier.applied().map_or(0, |applied| applied.index) + 1;
    let end = log.state().last.map_or(0, |last| last.index) + 1;
    while from < end {
        let entries = log.entries(from, end, BATCH_BYTES_MAX)?;
        let Some(last) = entries.last() else {
            return Err(StorageError::new("the raft log has a gap"));
        };
        from = last.position.index + 1;
        for entry in &entries {
            if let EntryPayload::Membership(bytes) = &entry.payload {
                newest = Membership::decode(bytes)
                    .map_err(|_| StorageError::new("a membership in the raft log is malformed"))?;
            }
        }
    }
    Ok(newest.sole_voter_is(me) && newest.members.len() == 1)
}

impl SingleReplica {
    /// Starts a new term. Either [`is_sole_member`] holds for the log and state machine, or both are empty and
    /// `initial_membership` is given. Returns when the term is durable; `cell` shows when the replica
    /// can serve reads.
    pub(in crate::group) async fn start(
        me: ReplicaId,
        log: Arc<dyn GroupLog>,
        applier: Applier,
        cell: &LeaderCell,
        initial_membership: Option<Membership>,
    ) -> Result<Self, StorageError> {
        let state = log.state();
        let applied = applier.applied();
        let last = state.last.max(applied).unwrap_or_default();
        if state.last < applied {
            // The state machine's initial position is ahead of the log.
            log.purge(last);
        }
        let voted = state.vote.map_or(0, |vote| vote.term);
        let term = voted.max(last.term) + 1;
        let shared = Arc::new(Shared {
            term,
            log,
            applier,
            next: Mutex::new(last.index + 1),
            queue: Mutex::new(Queue {
                // Existing log entries are replayed first.
                applying: true,
                ..Queue::default()
            }),
            writers: AtomicUsize::new(0),
            apply_waker: AtomicWaker::new(),
            changed: Notify::new(),
            #[cfg(test)]
            fault: Mutex::default(),
        });
        // Written before the vote: a replica with a vote and no membership could never be initialized.
        let first_payload = initial_membership.map(|membership| {
            let position = LogPosition { term: 0, index: 1 };
            let membership = Membership {
                position: Some(position),
                ..membership
            };
            debug_assert_eq!(last.index, 0, "only an empty group is founded");
            EntryPayload::Membership(membership.encode())
        });
        if let Some(payload) = first_payload {
            shared.append(0, payload, None);
            shared.log.write_inline();
        }
        let vote = Vote {
            term,
            candidate: me,
            committed: true,
        };
        cell.on_vote(&vote);
        let (sender, receiver) = oneshot::channel();
        let done = move |result| {
            let _ = sender.send(result);
        };
        shared.log.save_vote(vote, Box::new(done));
        receiver
            .await
            .unwrap_or_else(|_| Err(StorageError::new("raft log stopped")))?;
        // Invariant: this leader serves reads only after applying its first entry, and thus every entry that
        // an earlier leader acknowledged.
        shared.append(term, EntryPayload::Blank, None);
        shared.log.write_inline();
        // `shell` wraps the operating system and the tokio runtime.
        let task = crate::shell::spawn_task(Arc::clone(&shared).run(last.index));
        Ok(Self {
            shared,
            task: Mutex::new(Some(task)),
        })
    }

    pub(in crate::group) fn term(&self) -> u64 {
        self.shared.term
    }

    pub(in crate::group) fn log(&self) -> &Arc<dyn GroupLog> {
        &self.shared.log
    }

    pub(in crate::group) fn applier(&self) -> &Applier {
        &self.shared.applier
    }

    pub(in crate::group) fn check(&self) -> Result<(), Violation> {
        let next = *self.shared.next.lock();
        let queue = self.shared.queue.lock();
        let pending = queue
            .pending
            .iter()
            .rev()
            .map(|pending| pending.entry.position.index);
        ensure(
            pending.eq((0..next).rev().take(queue.pending.len())),
            "the pending entries are the end of the log",
        )?;
        ensure(queue.synced < next, "only appended entries are synced")
    }

    pub(in crate::group) fn status(&self, me: Peer) -> GroupStatus {
        let shared = &self.shared;
        let state = shared.log.state();
        let failure = self.failure();
        let synced = shared.queue.lock().synced;
        GroupStatus {
            running: failure.is_none(),
            failure,
            term: shared.term,
            leads: true,
            quiescent: false,
            leader: Some(me),
            last: state.last,
            committed: shared.log.position(synced).or(state.purged),
            applied: shared.applier.applied(),
            purged: state.purged,
            membership: shared.applier.membership(),
            membership_committed: true,
            matched: BTreeMap::from([(me.replica, state.last)]),
        }
    }

    /// Appends a command and waits until it is applied, or only until it is durable if the current term is
    /// `early_ack_term`.
    pub(in crate::group) async fn submit(
        &self,
        command: Bytes,
        early_ack_term: u64,
    ) -> Result<Committed, ProposeError> {
        let proposal = Proposal::new(early_ack_term);
        let proposer = Proposer::new(&proposal);
        let responder = ProposalResponder::new(&proposal);
        let shared = &self.shared;
        let payload = EntryPayload::Command(command);
        if !shared.append_and_write(payload, responder) {
            return Err(ProposeError::Stopped);
        }
        match proposer.next_event().await {
            ProposalEvent::Committed => Ok(Committed::Unapplied),
            ProposalEvent::Answered(proposed) => Ok(Committed::Applied(proposed)),
            ProposalEvent::Dropped => Err(ProposeError::Ambiguous { hint: None }),
        }
    }

    /// Waits until `condition` holds, checking after each applied batch. Returns false if the replica stops
    /// first.
    pub(in crate::group) async fn wait(&self, condition: impl Fn() -> bool) -> bool {
        loop {
            let changed = self.shared.changed.notified();
            let mut changed = std::pin::pin!(changed);
            // Register before the check, so that no notification is missed.
            changed.as_mut().enable();
            if condition() {
                return true;
            }
            if self.shared.queue.lock().end.is_some() {
                return false;
            }
            changed.await;
        }
    }

    /// The error that stopped the replica, if any.
    pub(crate) fn failure(&self) -> Option<String> {
        match &self.shared.queue.lock().end {
            Some(StopReason::Failed(reason)) => Some(reason.clone()),
            _ => None,
        }
    }

    /// Whether it has failed because the state machine has panicked.
    pub(crate) fn has_panicked(&self) -> bool {
        self.shared.applier.has_panicked()
    }

    /// Rejects further appends and stops once all pending entries are applied.
    ///
    /// # Errors
    /// When the log or the state machine has failed.
    pub(in crate::group) async fn drain(&self) -> Result<(), String> {
        self.shared.end(StopReason::Draining);
        self.join().await;
        self.failure().map_or(Ok(()), Err)
    }

    /// Stops the replica. The outcome of in-flight proposals is unknown.
    pub(crate) async fn stop(&self) {
        self.shared.end(StopReason::Stopping);
        self.join().await;
    }

    async fn join(&self) {
        let task = self.task.lock().take();
        if let Some(task) = task {
            let _ = task.await;
        }
    }

    /// Purges entries that are durable in the state machine, except the newest `kept_entries`, `kept_bytes`
    /// or [`BYTES_KEPT`], whichever is least. A limit may be exceeded by a quarter, so that entries are
    /// purged in batches.
    pub(crate) async fn compact(&self, kept_entries: u64, kept_bytes: u64) {
        let log = &self.shared.log;
        // The supervisor handles a panicked state machine in its next round.
        let Ok((durable, _)) = self.shared.applier.durable().await else {
            return;
        };
        #[cfg(test)]
        let durable = if self.shared.has(random_test::Fault::PurgesAll) {
            self.shared.applier.applied()
        } else {
            durable
        };
        let durable = durable.map_or(0, |position| position.index);
        let state = log.state();
        let purged = state.purged.map_or(0, |position| position.index);
        let last = state.last.map_or(0, |position| position.index);
        let kept_bytes = kept_bytes.min(BYTES_KEPT);
        // The first entry is purged as soon as it is durable in the state machine, so that a joining replica
        // is sent a snapshot. It needs one, since the log does not contain the group's initial state.
        let mut upto = u64::from(purged == 0);
        if last - purged > kept_entries + kept_entries / 4 {
            upto = upto.max(last - kept_entries);
        }
        if log.bytes() > kept_bytes + kept_bytes / 4 {
            upto = upto.max(log.first_index_of_suffix(kept_bytes).saturating_sub(1));
        }
        // Invariant: only entries that are durable in the state machine are purged.
        let upto = upto.min(durable);
        if upto > purged
            && let Some(position) = log.position(upto)
        {
            log.purge(position);
        }
    }
}

impl Drop for SingleReplica {
    fn drop(&mut self) {
        self.shared.end(StopReason::Stopping);
    }
}

impl Shared {
    /// Queues an entry; false if the replica has stopped. The caller must call [`GroupLog::write_inline`] next.
    fn append(
        self: &Arc<Self>,
        term: u64,
        payload: EntryPayload,
        proposer: Option<ProposalResponder<Proposed>>,
    ) -> bool {
        let mut next = self.next.lock();
        let index = *next;
        let position = LogPosition { term, index };
        let entry = Entry { position, payload };
        {
            let mut queue = self.queue.lock();
            if queue.end.is_some() {
                return false;
            }
            let entry = entry.clone();
            queue.pending.push_back(Pending { entry, proposer });
        }
        #[cfg(test)]
        if self.has(random_test::Fault::CommitsEarly)
            && let Some(Pending { proposer, .. }) = self.queue.lock().pending.back()
        {
            proposer
                .iter()
                .for_each(|proposer| proposer.committed_in(term));
        }
        *next = index + 1;
        let shared = Arc::clone(self);
        let done = move |result| shared.synced(index, result);
        self.log.append_without_wake(vec![entry], Box::new(done));
        true
    }

    #[cfg(test)]
    fn has(&self, fault: random_test::Fault) -> bool {
        *self.fault.lock() == fault
    }

    /// Appends a command, then writes and applies it inline if possible. False if the replica has stopped.
    fn append_and_write(
        self: &Arc<Self>,
        payload: EntryPayload,
        proposer: ProposalResponder<Proposed>,
    ) -> bool {
        self.writers.fetch_add(1, Ordering::AcqRel);
        let appended = self.append(self.term, payload, Some(proposer));
        if appended {
            self.log.write_inline();
        }
        self.writers.fetch_sub(1, Ordering::AcqRel);
        // Invariant: every durable entry has a task that will apply it. Entries that became durable while
        // this proposer was counted in `writers` did not wake the apply task.
        self.apply_inline();
        appended
    }

    /// Log callback: all entries up to `index` are durable, or the write failed.
    fn synced(&self, index: u64, result: Result<(), StorageError>) {
        let wakes = {
            let mut queue = self.queue.lock();
            match result {
                Ok(()) => {
                    debug_assert!(queue.synced < index, "the log completes in order");
                    queue.synced = index;
                    let first = queue.pending.front();
                    let first = first.map_or(u64::MAX, |pending| pending.entry.position.index);
                    let at = index
                        .checked_sub(first)
                        .and_then(|at| usize::try_from(at).ok());
                    let pending = at.and_then(|at| queue.pending.get(at));
                    if let Some(proposer) = pending.and_then(|pending| pending.proposer.as_ref()) {
                        proposer.committed_in(self.term);
                    }
                }
                Err(error) => queue.fail(error.to_string()),
            }
            let will_be_applied = queue.applying || self.writers.load(Ordering::Acquire) > 0;
            queue.end.is_some() || !will_be_applied
        };
        if wakes {
            self.apply_waker.wake();
        }
    }

    fn end(&self, end: StopReason) {
        {
            let mut queue = self.queue.lock();
            match (&queue.end, &end) {
                (None, _) | (Some(StopReason::Draining), StopReason::Stopping) => {
                    queue.end = Some(end)
                }
                _ => return,
            }
        }
        self.apply_waker.wake();
        self.changed.notify_waiters();
    }

    /// The apply task: replays the log up to `replay_upto`, then applies new entries until the replica stops.
    async fn run(self: Arc<Self>, replay_upto: u64) {
        let applying = AssertUnwindSafe(self.apply_all(replay_upto)).catch_unwind();
        let outcome = applying.await.unwrap_or_else(|_| {
            self.applier.note_panic();
            Err(io::Error::other("the apply task has panicked"))
        });
        let unapplied = {
            let mut queue = self.queue.lock();
            if let Err(error) = outcome {
                queue.fail(error.to_string());
            }
            debug_assert!(queue.end.is_some(), "the task ends only on request");
            std::mem::take(&mut queue.pending)
        };
        drop(unapplied);
        self.changed.notify_waiters();
    }

    async fn apply_all(&self, replay_upto: u64) -> Result<(), io::Error> {
        let mut from = self.applier.applied().map_or(0, |applied| applied.index) + 1;
        while from <= replay_upto && !self.is_stopping() {
            let mut entries = self.log.entries(from, replay_upto + 1, BATCH_BYTES_MAX)?;
            let Some(last) = entries.last() else {
                return Err(io::Error::other("the raft log has a gap"));
            };
            from = last.position.index + 1;
            // These entries are durable, because the vote queued after them is.
            let bytes = entries.iter().map(command_bytes).sum();
            self.applier.apply(&mut entries, bytes).await?;
            self.changed.notify_waiters();
        }
        self.queue.lock().applying = false;
        loop {
            let batch = std::future::poll_fn(|cx| self.poll_batch(cx)).await;
            let Some(mut batch) = batch else {
                return Ok(());
            };
            let positions = batch.positions();
            let replies = self.applier.apply(&mut batch.entries, batch.bytes).await;
            self.applied(positions, batch.proposers, replies?);
        }
    }

    /// Applies durable entries on the calling thread, unless another task is applying or the batch may block.
    fn apply_inline(&self) {
        let batch = {
            let mut queue = self.queue.lock();
            queue.take_batch()
        };
        let Some(mut batch) = batch else { return };
        if self.applier.may_block(batch.entries.len(), batch.bytes) {
            self.queue.lock().put_back(batch);
            return self.apply_waker.wake();
        }
        let positions = batch.positions();
        match self.applier.apply_inline(&mut batch.entries) {
            Ok(replies) => self.applied(positions, batch.proposers, replies),
            Err(error) => {
                {
                    let mut queue = self.queue.lock();
                    queue.applying = false;
                    queue.fail(error.to_string());
                }
                self.apply_waker.wake();
            }
        }
    }

    /// Responds to a batch's proposers and wakes the apply task if more entries have become durable.
    fn applied(
        &self,
        positions: SmallVec<LogPosition, 4>,
        proposers: Vec<Option<ProposalResponder<Proposed>>>,
        replies: Vec<Bytes>,
    ) {
        for ((position, reply), proposer) in positions.into_iter().zip(replies).zip(proposers) {
            if let Some(proposer) = proposer {
                proposer.answer(Proposed { position, reply });
            }
        }
        let more = {
            let mut queue = self.queue.lock();
            queue.applying = false;
            queue.end.is_some() || queue.has_durable()
        };
        if more {
            self.apply_waker.wake();
        }
        self.changed.notify_waiters();
    }

    /// Whether the replica is stopping or has failed; false while it drains.
    fn is_stopping(&self) -> bool {
        matches!(
            self.queue.lock().end,
            Some(StopReason::Stopping | StopReason::Failed(_))
        )
    }

    /// The next batch to apply; `None` once the replica stops.
    fn poll_batch(&self, cx: &Context<'_>) -> Poll<Option<Batch>> {
        self.apply_waker.register(cx.waker());
        let mut queue = self.queue.lock();
        if queue.applying {
            return Poll::Pending;
        }
        match queue.end {
            Some(StopReason::Stopping | StopReason::Failed(_)) => return Poll::Ready(None),
            Some(StopReason::Draining) if queue.pending.is_empty() => return Poll::Ready(None),
            Some(StopReason::Draining) | None => {}
        }
        match queue.take_batch() {
            Some(batch) => Poll::Ready(Some(batch)),
            None => Poll::Pending,
        }
    }
}

impl Batch {
    fn positions(&self) -> SmallVec<LogPosition, 4> {
        self.entries.iter().map(|entry| entry.position).collect()
    }
}

impl Queue {
    fn has_durable(&self) -> bool {
        let first = self.pending.front();
        first.is_some_and(|pending| pending.entry.position.index <= self.synced)
    }

    /// Takes a durable prefix of the pending entries for the caller to apply, unless another task is applying
    /// or the replica has stopped.
    fn take_batch(&mut self) -> Option<Batch> {
        let is_stopped = matches!(self.end, Some(StopReason::Stopping | StopReason::Failed(_)));
        if self.applying || is_stopped || !self.has_durable() {
            return None;
        }
        let mut batch = Batch::default();
        while self.has_durable()
            && batch.entries.len() < BATCH_ENTRIES_MAX
            && batch.bytes < BATCH_BYTES_MAX
        {
            let Some(Pending { entry, proposer }) = self.pending.pop_front() else {
                break;
            };
            batch.bytes += command_bytes(&entry);
            batch.entries.push(entry);
            batch.proposers.push(proposer);
        }
        self.applying = true;
        Some(batch)
    }

    /// Undoes [`Self::take_batch`].
    fn put_back(&mut self, batch: Batch) {
        let pending = batch.entries.into_iter().zip(batch.proposers).rev();
        for (entry, proposer) in pending {
            self.pending.push_front(Pending { entry, proposer });
        }
        self.applying = false;
    }

    fn fail(&mut self, reason: String) {
        if !matches!(self.end, Some(StopReason::Failed(_))) {
            self.end = Some(StopReason::Failed(reason));
        }
    }
}

fn command_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Command(command) => command.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}
