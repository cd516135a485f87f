//! [`Applier`]: applies entries to a replica's state machine and tracks the applied position and membership.
//!
//! Used both under openraft ([`super::machine`]) and by a group with one member, which runs without it
//! ([`super::single`]). A batch that the state machine declares non-blocking is applied inline; any other
//! runs on the blocking pool, so that it does not stall the caller's task.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use super::leadership::LeaderCell;
use crate::ids::LogPosition;
use crate::membership::Membership;
use crate::state_machine::{
    AppliedState, Entry, EntryPayload, SpooledSnapshot, StateMachine, StorageError,
};

/// Opens the state machine of a replica, initially and after each failure of its group.
pub(crate) type MachineFactory =
    Arc<dyn Fn() -> Result<Box<dyn StateMachine>, StorageError> + Send + Sync>;

/// Most entries in one batch.
pub(super) const BATCH_ENTRIES_MAX: usize = 256;
/// Bytes of commands at which a batch is full; its last entry may exceed them.
pub(super) const BATCH_BYTES_MAX: usize = 1 << 20;

/// The state machine of a replica. Clones share state.
///
/// Invariant: reading the applied position never waits for the state machine, which its store may stall for
/// seconds. Locks are taken in field order.
#[derive(Clone)]
pub(crate) struct Applier {
    inner: Arc<Mutex<Inner>>,
    progress: Arc<Mutex<Progress>>,
    /// Receives the applied position and membership, for the lock-free leadership check.
    cell: Arc<LeaderCell>,
    panicked: Arc<AtomicBool>,
    failure: Arc<OnceLock<String>>,
}

/// A state machine.
pub(super) struct Inner {
    pub(super) machine: Box<dyn StateMachine>,
    /// Dropped with the state machine. The group opens no second one while its `Weak` to this is alive.
    _alive: Arc<()>,
}

/// The applied position and memberships.
struct Progress {
    applied: Option<LogPosition>,
    /// Memberships applied, oldest first: the one as of the durable position and those after it.
    memberships: VecDeque<Membership>,
}

impl Applier {
    /// Takes over a state machine; `alive` is dropped with it.
    pub(super) fn new(
        machine: Box<dyn StateMachine>,
        cell: Arc<LeaderCell>,
        alive: Arc<()>,
    ) -> Result<Self, StorageError> {
        let AppliedState {
            position,
            membership,
        } = machine.applied()?;
        let membership = Membership::decode(&membership).map_err(|_| {
            StorageError::new("membership stored with the applied state is malformed")
        })?;
        let inner = Inner {
            machine,
            _alive: alive,
        };
        let progress = Progress {
            applied: position,
            memberships: VecDeque::from([membership]),
        };
        let applier = Self {
            inner: Arc::new(Mutex::new(inner)),
            progress: Arc::new(Mutex::new(progress)),
            cell,
            panicked: Arc::new(AtomicBool::new(false)),
            failure: Arc::default(),
        };
        applier.publish_applied();
        Ok(applier)
    }

    /// Publishes the applied position and membership to a freshly reset leader cell.
    pub(super) fn publish_applied(&self) {
        let progress = self.progress.lock();
        if let Some(membership) = progress.memberships.back() {
            self.cell.on_membership_applied(membership);
        }
        if let Some(position) = progress.applied {
            self.cell.on_applied(position.term, position.index);
        }
    }

    /// The state machine. Waits while a batch is applied.
    pub(super) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// The last entry applied.
    pub(crate) fn applied(&self) -> Option<LogPosition> {
        self.progress.lock().applied
    }

    /// Whether nothing was ever applied.
    pub(super) fn is_empty(&self) -> bool {
        let progress = self.progress.lock();
        let is_unset = |membership: &Membership| *membership == Membership::default();
        progress.applied.is_none() && progress.memberships.iter().all(is_unset)
    }

    /// The newest membership applied.
    pub(super) fn membership(&self) -> Membership {
        let progress = self.progress.lock();
        progress.memberships.back().cloned().unwrap_or_default()
    }

    /// The position known to survive a power failure, with the membership as of it.
    ///
    /// # Errors
    /// When the state machine panics.
    pub(super) async fn durable(&self) -> Result<(Option<LogPosition>, Membership), io::Error> {
        let durable = self.inner.try_lock();
        let durable = durable.map(|inner| inner.machine.durable_applied());
        let durable = match durable {
            Some(durable) => durable,
            None => {
                let inner = Arc::clone(&self.inner);
                crate::shell::blocking(move || inner.lock().machine.durable_applied()).await?
            }
        };
        let mut progress = self.progress.lock();
        let at_or_below = |membership: &Membership| membership.position <= durable;
        while progress.memberships.get(1).is_some_and(at_or_below) {
            progress.memberships.pop_front();
        }
        let membership = progress.memberships.front().cloned();
        Ok((durable, membership.unwrap_or_default()))
    }

    /// Whether the state machine has panicked, so that its group must be reopened.
    pub(crate) fn has_panicked(&self) -> bool {
        self.panicked.load(Ordering::Acquire)
    }

    /// The first error of the state machine under openraft.
    pub(crate) fn failure(&self) -> Option<&String> {
        self.failure.get()
    }

    /// Notes an error of the state machine. openraft may end without it, if it first finds its worker gone.
    pub(super) fn note_failure(&self, error: &io::Error) {
        self.failure.get_or_init(|| error.to_string());
    }

    /// Notes a panic while applying.
    pub(super) fn note_panic(&self) {
        self.panicked.store(true, Ordering::Release);
    }

    /// Applies `entries`, whose commands have `bytes` bytes, leaves `entries` empty and gives a
    /// reply for each.
    ///
    /// # Errors
    /// When the state machine fails or panics.
    pub(super) async fn apply(
        &self,
        entries: &mut Vec<Entry>,
        bytes: usize,
    ) -> Result<Vec<Bytes>, io::Error> {
        if !self.may_block(entries.len(), bytes) {
            return self.apply_inline(entries);
        }
        let (moved, this) = (std::mem::take(entries), self.clone());
        let applied = crate::shell::blocking(move || {
            let mut moved = moved;
            this.apply_inline(&mut moved)
        });
        applied.await?
    }

    /// Whether a batch of this size may block, and so must not be applied on a runtime worker thread.
    pub(super) fn may_block(&self, entries: usize, bytes: usize) -> bool {
        self.inner.lock().machine.apply_may_block(entries, bytes)
    }

    /// [`Self::apply`] on the calling thread.
    pub(super) fn apply_inline(&self, entries: &mut Vec<Entry>) -> Result<Vec<Bytes>, io::Error> {
        let Some(last) = entries.last().map(|entry| entry.position) else {
            return Ok(Vec::new());
        };
        let replies = {
            let mut inner = self.inner.lock();
            let machine = &mut inner.machine;
            let replies = catch_unwind(AssertUnwindSafe(|| machine.apply(entries)));
            // Recorded under the lock, before another batch can be applied.
            replies.map(|replies| self.note_applied(entries, replies))
        };
        entries.clear();
        let Ok(applied) = replies else {
            // openraft would notice only at the next command, and the group would hang until then.
            self.note_panic();
            return Err(io::Error::other("state machine panicked"));
        };
        let Applied {
            replies,
            memberships,
        } = applied?;
        for membership in &memberships {
            self.cell.on_membership_applied(membership);
        }
        self.cell.on_applied(last.term, last.index);
        Ok(replies)
    }

    fn note_applied(
        &self,
        entries: &[Entry],
        replies: Result<Vec<Bytes>, StorageError>,
    ) -> Result<Applied, io::Error> {
        let replies = replies?;
        if replies.len() != entries.len() {
            return Err(io::Error::other(format!(
                "state machine gave {} replies to {} entries",
                replies.len(),
                entries.len()
            )));
        }
        let mut memberships = Vec::new();
        for entry in entries {
            if let EntryPayload::Membership(bytes) = &entry.payload {
                memberships.push(Membership::decode(bytes).map_err(io::Error::other)?);
            }
        }
        let mut progress = self.progress.lock();
        progress.applied = entries
            .last()
            .map_or(progress.applied, |last| Some(last.position));
        progress.memberships.extend(memberships.iter().cloned());
        Ok(Applied {
            replies,
            memberships,
        })
    }

    /// Replaces the state by that of a snapshot.
    pub(super) async fn install(
        &self,
        position: Option<LogPosition>,
        membership: Membership,
        mut chunks: Box<dyn SpooledSnapshot>,
    ) -> Result<(), io::Error> {
        let state = AppliedState {
            position,
            membership: membership.encode(),
        };
        let (inner, progress) = (Arc::clone(&self.inner), Arc::clone(&self.progress));
        let memberships = VecDeque::from([membership.clone()]);
        let install = move || {
            let mut inner = inner.lock();
            inner.machine.install_snapshot(state, &mut *chunks)?;
            *progress.lock() = Progress {
                applied: position,
                memberships,
            };
            Ok::<_, StorageError>(())
        };
        crate::shell::blocking(install).await??;
        self.cell.on_membership_applied(&membership);
        if let Some(position) = position {
            self.cell.on_applied(position.term, position.index);
        }
        Ok(())
    }
}

/// The result of applying a batch.
struct Applied {
    /// One for each entry.
    replies: Vec<Bytes>,
    memberships: Vec<Membership>,
}
