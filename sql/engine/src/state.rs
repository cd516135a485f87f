//! [`SessionState`]: what the statements of a session read and change outside its KV transaction, as one value.
//! A retry assigns an earlier copy. `docs/internals/retries.md` has the argument.
//!
//! Invariant: each effect of a statement is undone before a retry, or is recorded so that it happens once, or
//! [prevents a replay](SharedSession::prevent_replay). [`SharedSession::retry_point`] names every field of the
//! session, so a new one does not compile until it has its place.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{MappedMutexGuard, MutexGuard};
use pontoon_base::error::SqlError;
use pontoon_catalog::settings::values::Settings;
use pontoon_exec::integrity::DeferredMark;
use pontoon_kv::{ConflictReason, Txn};
use rand_xoshiro::Xoroshiro128StarStar;

use super::context::SharedSession;
use super::sequence_calls::SequenceValues;
use crate::cursors::function_cursors::FunctionCursors;
use crate::large_objects::OpenObjects;

/// The state that a retry rewinds. Cheap to clone.
#[derive(Clone)]
pub struct SessionState {
    settings: Settings,
    /// `set_config` or the SET clause of a function has made the transaction read-only.
    pub is_made_read_only: bool,
    /// The generator of `random()` after `setseed`.
    pub(super) seeded_random: Option<Xoroshiro128StarStar>,
    /// The sum of the hashes of the effects that a replay does not cause again.
    effects_digest: u64,
    sequences: Arc<SequenceValues>,
    pub cursors: FunctionCursors,
    pub(crate) large_objects: OpenObjects,
}

impl SessionState {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            settings,
            is_made_read_only: false,
            seeded_random: None,
            effects_digest: 0,
            sequences: Arc::default(),
            cursors: FunctionCursors::default(),
            large_objects: OpenObjects::default(),
        }
    }

    /// Detaches the values from all copies, even for a reader: [`Self::repeat_utilities`] detects their use by that.
    pub(super) fn sequences(&mut self) -> &mut SequenceValues {
        Arc::make_mut(&mut self.sequences)
    }

    /// Gives all variables the values that they have in `earlier`.
    pub fn restore_settings(&mut self, earlier: &Self) {
        self.settings.restore(&earlier.settings.save());
        self.is_made_read_only = earlier.is_made_read_only;
    }

    /// Notes an effect that a replay must reach too.
    pub(super) fn note_effect(&mut self, effect: impl Hash) {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(effect);
        self.effects_digest = self.effects_digest.wrapping_add(hash);
    }

    /// Whether a replay may go on in this state, where the first run had `logged`.
    pub fn agrees_with(&self, logged: &Self) -> bool {
        let Self {
            settings,
            is_made_read_only,
            seeded_random,
            effects_digest,
            // A replay may insert a row where the first run has updated one. Results show any use of `currval`.
            sequences: _,
            // No replay starts while one is open, or after the client has used one.
            cursors: _,
            large_objects,
        } = self;
        settings.is_same_as(&logged.settings)
            && *is_made_read_only == logged.is_made_read_only
            && *seeded_random == logged.seeded_random
            && *large_objects == logged.large_objects
            && *effects_digest == logged.effects_digest
    }

    /// Takes the place of statements that have led from `before` to `after`, and that a replay does not run.
    /// Returns false if they would have found another state.
    pub fn repeat_utilities(&mut self, before: &Self, after: &Self) -> bool {
        let use_sequences = !Arc::ptr_eq(&before.sequences, &after.sequences);
        if !self.agrees_with(before)
            || before.large_objects != after.large_objects
            || (use_sequences && self.sequences != before.sequences)
        {
            return false;
        }
        let replayed = std::mem::replace(self, after.clone());
        self.large_objects = replayed.large_objects;
        if !use_sequences {
            self.sequences = replayed.sequences;
        }
        true
    }
}

/// Where the open transaction stands with its retries.
#[derive(Default)]
pub(super) struct RetryFlags {
    is_replaying: AtomicBool,
    is_replay_prevented: AtomicBool,
    /// The current statement has been retried.
    has_rewound: AtomicBool,
    /// The KV transaction has started early, and may have to be repeated without any conflict.
    is_early: AtomicBool,
    /// The last effect that the transaction has had on another server.
    remote_effect: parking_lot::Mutex<Option<String>>,
}

/// The session before a statement: its state, and the lengths of the lists that statements append to.
pub struct RetryPoint {
    pub state: SessionState,
    messages: usize,
    notifications: usize,
    channel_changes: usize,
    advisory_calls: usize,
    deferred: DeferredMark,
}

/// A running replay. Dropping it restores the state from before, and discards the notices, which the client has.
pub struct RunningReplay {
    shared: Arc<SharedSession>,
    latest: SessionState,
    messages: usize,
}

impl RunningReplay {
    /// Ends a replay that has run all its steps; returns whether it has reached the state of the first run.
    pub fn finish(mut self) -> bool {
        let state = self.shared.state().clone();
        let is_same = state.agrees_with(&self.latest) && !self.shared.is_replay_prevented();
        if is_same {
            self.latest.sequences = state.sequences;
            self.latest.large_objects = state.large_objects;
        }
        is_same
    }
}

impl Drop for RunningReplay {
    fn drop(&mut self) {
        let shared = &self.shared;
        shared.state().clone_from(&self.latest);
        shared.messages.lock().truncate(self.messages);
        shared.retry.is_replaying.store(false, Ordering::Relaxed);
    }
}

impl SharedSession {
    #[inline]
    pub fn state(&self) -> MutexGuard<'_, SessionState> {
        self.state.lock()
    }

    /// The variables. The guard locks the whole state.
    #[inline]
    pub fn settings(&self) -> MappedMutexGuard<'_, Settings> {
        MutexGuard::map(self.state(), |state| &mut state.settings)
    }

    /// The point to which a retry of the next statement returns.
    pub fn retry_point(&self) -> RetryPoint {
        let Self {
            state,
            messages,
            channels,
            deferred,
            // Recorded calls. The state has the position in those on sequences.
            advisory,
            sequence_calls: _,
            replication: _,
            retry: _,
            // Locks, which a retry keeps.
            locks: _,
            marked_tables: _,
            // Changed only by a commit.
            temporary: _,
            // A statement that reads these prevents a replay.
            activity: _,
            cursor_keys: _,
            listed_statements: _,
            // The log of a replay has it for each statement.
            query: _,
            // Reset before each use.
            was_consulted: _,
            // Only the detail of an error shows it.
            used_tables: _,
            // Constant, or not the session's own.
            engine: _,
            catalog: _,
            snapshot_catalog: _,
            termination: _,
            cancel: _,
            connection: _,
            encryption: _,
            login_role: _,
            user: _,
            pid: _,
        } = self;
        let state = state.lock().clone();
        let messages = messages.lock().len();
        RetryPoint {
            state,
            messages,
            notifications: channels.sent_count(),
            channel_changes: channels.change_count(),
            advisory_calls: advisory.call_count(),
            deferred: deferred.mark(),
        }
    }

    /// Undoes a statement of which the client has seen nothing.
    pub fn rewind(&self, point: &RetryPoint) {
        self.state().clone_from(&point.state);
        self.messages.lock().truncate(point.messages);
        self.channels.truncate_sent(point.notifications);
        self.channels.truncate_changes(point.channel_changes);
        self.advisory.replay_calls_from(point.advisory_calls);
        self.deferred.roll_back_to(&point.deferred);
        self.retry.has_rewound.store(true, Ordering::Relaxed);
        if !self.is_replaying() && !self.is_early() {
            let mut calls = self.sequence_calls.lock();
            calls.forget_draws_after(&point.state.sequences);
        }
    }

    /// Rewinds the state to `start`.
    pub fn begin_replay(self: &Arc<Self>, start: &SessionState) -> RunningReplay {
        self.retry.is_replaying.store(true, Ordering::Relaxed);
        self.retry.has_rewound.store(true, Ordering::Relaxed);
        let latest = std::mem::replace(&mut *self.state(), start.clone());
        RunningReplay {
            shared: Arc::clone(self),
            latest,
            messages: self.messages.lock().len(),
        }
    }

    /// Keeps a new statement from taking the results of recorded calls that a retry has not repeated.
    pub fn forget_unrepeated_calls(&self) {
        if self.retry.has_rewound.swap(false, Ordering::Relaxed) {
            let values = Arc::clone(&self.state().sequences);
            self.sequence_calls.lock().forget_all_after(&values);
            self.advisory.forget_previous_calls();
        }
    }

    fn is_replaying(&self) -> bool {
        self.retry.is_replaying.load(Ordering::Relaxed)
    }

    /// Whether the latest KV transaction of the open transaction has started early.
    #[inline]
    pub fn is_early(&self) -> bool {
        self.retry.is_early.load(Ordering::Relaxed)
    }

    /// Records how a new KV transaction has started.
    #[inline]
    pub fn note_start(&self, txn: &Txn) {
        self.retry.is_early.store(txn.is_early(), Ordering::Relaxed);
    }

    /// Ends replay for the open transaction. A running replay fails.
    pub fn prevent_replay(&self) {
        self.retry
            .is_replay_prevented
            .store(true, Ordering::Relaxed);
    }

    pub fn is_replay_prevented(&self) -> bool {
        self.retry.is_replay_prevented.load(Ordering::Relaxed)
    }

    /// Fails a running replay, before an effect that no rollback undoes and that the first run has not had. Also fails an
    /// attempt that has started early, whose rights may be out of date.
    pub(super) fn check_not_replaying(&self) -> Result<(), SqlError> {
        if !self.is_replaying() && !self.is_early() {
            return Ok(());
        }
        self.prevent_replay();
        let reason = ConflictReason::ConcurrentUpdate;
        Err(pontoon_kv::Error::Conflict { reason }.into())
    }

    /// Precedes an effect that is neither undone nor recorded.
    pub fn before_unrecorded_effect(&self) -> Result<(), SqlError> {
        self.prevent_replay();
        self.check_not_replaying()
    }

    /// Has an effect on another server, unless an earlier attempt of the statement has had it.
    pub async fn once_per_statement(
        &self,
        name: String,
        effect: impl Future<Output = Result<(), SqlError>>,
    ) -> Result<(), SqlError> {
        if self.retry.remote_effect.lock().as_ref() != Some(&name) {
            effect.await?;
            *self.retry.remote_effect.lock() = Some(name);
        }
        Ok(())
    }

    /// Called at the end of the transaction.
    pub(super) fn clear_retry_state(&self) {
        *self.retry.remote_effect.lock() = None;
        self.retry
            .is_replay_prevented
            .store(false, Ordering::Relaxed);
        self.retry.is_early.store(false, Ordering::Relaxed);
        let calls = std::mem::take(&mut *self.sequence_calls.lock());
        let mut state = self.state();
        state.is_made_read_only = false;
        state.cursors.close_after(0);
        state.large_objects = OpenObjects::default();
        if !calls.is_empty() {
            state.sequences().end_transaction();
        }
    }
}
