//! Row locks of a transaction, and the refresh of its read timestamp when a locked row is newer.
//!
//! Locks are taken at the range leader in key order, so statements that lock the same rows do not deadlock.
//! Waiters check periodically for the deadlocks that remain possible.
//!
//! *Compressed locks* cover many sorted rows at a few bytes each, and are released together.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;

use crate::cluster::Feature;
use crate::concurrency::{LockOutcome, LockStrength, LockWait, Owner, RUN_MIN};
use crate::error::{ConflictReason, Error};
use crate::fault::Fault;
use crate::keys::{Key, Value};
use crate::oracle::OracleReading;
use crate::range::{
    LockRequest, Locked, ReadEntry, Refusal, Replica, Unlock, into_error, not_current,
};
use crate::requests::ReleaseLocks;
use crate::routing::{Deadline, Route};
use crate::timestamp::Timestamp;
use crate::txn::api::IsolationLevel;
use crate::txn::catalog_dependencies::CatalogDependencies;
use crate::txn::locking::prefetch::GrantedLock;
use crate::txn::state::Inner;
use crate::txn::transaction::Txn;
use crate::txn::writing::private::private_index;

/// Interval of deadlock checks while waiting. Each costs one request per remote blocking transaction.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum rows per lock request. Rows are locked in order, so requests are sequential.
const ROWS_MAX: usize = 4_096;

/// The key of a locked row, and its newest version.
type LockedRow = (Key, NewestVersion);

/// The newest version of a row, as far as the request that locked it has looked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::txn) enum NewestVersion {
    /// The request did not look, or its lookup failed.
    Unknown,
    /// The row has no version.
    Absent,
    /// The version's commit timestamp.
    At(Timestamp),
}

impl NewestVersion {
    /// The result of a lookup that succeeded.
    pub(in crate::txn) fn found(written: Option<Timestamp>) -> Self {
        written.map_or(Self::Absent, Self::At)
    }
}

/// The strength and wait policy of a lock request.
#[derive(Clone, Copy)]
struct LockPolicy {
    strength: LockStrength,
    wait: LockWait,
}

impl LockPolicy {
    fn queues(self) -> bool {
        matches!(self.wait, LockWait::Wait(_))
    }

    /// The deadline of a wait that starts at `now`.
    fn until(self, now: Duration) -> Option<Duration> {
        match self.wait {
            LockWait::Wait(Some(ms)) => Some(now + Duration::from_millis(ms)),
            _ => None,
        }
    }
}

/// A position in a remote lock queue, given up on drop.
struct RemoteQueueEntry<'a> {
    inner: &'a Inner,
    route: &'a Route,
    /// The row that the transaction may be queued for; `None` if there is no position to give up.
    key: Option<Key>,
}

impl Drop for RemoteQueueEntry<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.key.take() {
            self.inner.unlock_remote(self.route, Unlock::Waiter(key));
        }
    }
}

impl Inner {
    pub(in crate::txn) fn owner(&self) -> Owner {
        Owner {
            txn: self.holder,
            node: self.txn_context.router.id(),
            session: self.options.session,
        }
    }

    /// Releases locks at a remote leader.
    pub(in crate::txn) fn unlock_remote(&self, route: &Route, what: Unlock) {
        let txn = self.holder;
        self.txn_context
            .router
            .send_in_background(route, ReleaseLocks { txn, what }.into());
    }

    /// Releases the compressed locks taken on this node.
    pub(in crate::txn) fn release_compressed(&self) {
        for replica in self.txn_context.router.replicas() {
            match replica.row_locks() {
                Some(locks) => locks.release_compressed(self.holder),
                None => self.unlock_remote(&Route::Local(replica), Unlock::All),
            }
        }
    }

    /// Releases locks taken on this node.
    pub(in crate::txn) fn release(&self, keys: &[Bytes]) {
        let mut left = keys;
        while let Some(first) = left.first() {
            let Some(replica) = self.txn_context.router.ranges.at(first) else {
                // A range frozen for a merge is not found by key, but keeps its locks if the merge aborts.
                for replica in self.txn_context.router.replicas() {
                    replica.state().locks.release(self.holder, [first]);
                }
                left = left.split_first().map_or(&[], |(_, rest)| rest);
                continue;
            };
            let state = replica.state();
            let same = left.iter().take_while(|key| state.contains(key)).count();
            let (here, rest) = left.split_at(same.max(1));
            match replica.row_locks() {
                Some(locks) => locks.release(self.holder, here),
                None => {
                    // This replica no longer leads, and may have transferred the locks to the new leader.
                    let here = Unlock::Keys(here.to_vec());
                    self.unlock_remote(&Route::Local(Arc::clone(&replica)), here);
                }
            }
            left = rest;
        }
    }
}

/// The reads that a refresh has taken from the read set to validate them.
///
/// Invariant: they are put back into the read set if the refresh fails or is cancelled, since the
/// transaction may still commit.
struct ReadsInRefresh<'a> {
    txn: &'a Txn,
    entries: Vec<ReadEntry>,
}

impl Drop for ReadsInRefresh<'_> {
    fn drop(&mut self) {
        if !self.entries.is_empty() {
            let entries = std::mem::take(&mut self.entries);
            self.txn.inner.state.lock().reads.keep(entries);
        }
    }
}

impl Txn {
    /// Locks keys until the end of the transaction; returns the keys that were locked, in key order
    /// (fewer than asked only under [`LockWait::SkipLocked`]).
    ///
    /// If a key has a version newer than the read timestamp, the transaction refreshes its read timestamp, or
    /// fails with [`Error::Conflict`]: at REPEATABLE READ, on an imported snapshot, and at SERIALIZABLE if a
    /// read of an earlier statement has changed. The caller detects a refresh through
    /// [`Self::read_timestamp`] and must rerun its statement.
    ///
    /// # Errors
    /// [`Error::Deadlock`] when it is the youngest transaction in a wait cycle.
    pub async fn lock(
        &self,
        keys: &[Key],
        strength: LockStrength,
        wait: LockWait,
    ) -> Result<Vec<Key>, Error> {
        let (read, held) = self.acquire(keys, strength, wait).await?;
        self.refresh_if_newer(read, held).await
    }

    /// Locks keys `FOR KEY SHARE`, and keeps the read timestamp. Returns the locked keys, and the present values of
    /// those that were written after it.
    pub async fn lock_keys_only(
        &self,
        keys: &[Key],
        wait: LockWait,
    ) -> Result<(Vec<Key>, Vec<(Key, Option<Value>)>), Error> {
        let (_, held) = self.acquire(keys, LockStrength::KeyShare, wait).await?;
        let locked = Vec::from_iter(held.into_iter().map(|(key, _)| key));
        let changed = self.written_after(self, locked.clone()).await?;
        if changed.is_empty() {
            return Ok((locked, Vec::new()));
        }
        let now = self
            .txn_context()
            .router
            .timestamps
            .next_reading()
            .await?
            .at;
        let values = Self::begin_at(self.txn_context(), now, false)
            .multi_get(&changed)
            .await?;
        Ok((locked, changed.into_iter().zip(values).collect()))
    }

    /// Waits for the transactions that may remove these keys, and refreshes as [`Self::lock`] does. It keeps no lock.
    pub async fn await_removals(&self, keys: &[Key], wait: LockWait) -> Result<(), Error> {
        // Longer runs would get compressed locks, which stay.
        for keys in keys.chunks(RUN_MIN - 1) {
            let mark = self.inner.state.lock().lock_mark();
            self.lock(keys, LockStrength::Presence, wait).await?;
            self.release_locks_after(mark).await;
        }
        Ok(())
    }

    /// Locks keys without a refresh. Returns the transaction's read timestamp and the locked rows.
    pub(in crate::txn) async fn acquire(
        &self,
        keys: &[Key],
        strength: LockStrength,
        wait: LockWait,
    ) -> Result<(Timestamp, Vec<LockedRow>), Error> {
        debug_assert!(
            self.pinned_read.is_none(),
            "a snapshot handle does not lock"
        );
        let (read, has_undone) = {
            let state = self.inner.state.lock();
            if state.finished {
                return Err(Error::Finished);
            }
            (state.read, state.has_undone_locks())
        };
        if has_undone {
            Box::pin(self.release_undone_locks()).await;
        }
        let strength = match strength.without_presence() {
            older if older != strength && !self.supports(Feature::PresenceLocks) => older,
            _ => strength,
        };
        let wait = match wait {
            LockWait::Wait(_) if self.is_early() => LockWait::NoWait,
            _ => wait,
        };
        let policy = LockPolicy { strength, wait };
        let sorted;
        let keys = if keys.is_sorted() {
            keys
        } else {
            sorted = {
                let mut keys = keys.to_vec();
                keys.sort_unstable();
                keys
            };
            &sorted
        };
        // Keys of temporary tables come after all others, and need no lock.
        let shared = keys.partition_point(|key| private_index(key).is_none());
        let (mut left, private) = keys.split_at(shared);
        let mut held: Vec<LockedRow> = Vec::with_capacity(keys.len());
        while let Some((first, rest)) = left.split_first() {
            let locked_count = self.try_lock_many_local(left, strength);
            if locked_count > 0 {
                let (locked, rest) = left.split_at(locked_count.min(left.len()));
                held.extend(
                    locked
                        .iter()
                        .map(|key| (key.clone(), NewestVersion::Unknown)),
                );
                left = rest;
                continue;
            }
            let prefetched = self.prefetched_lock(first, strength);
            left = match prefetched
                .map(Ok)
                .or_else(|| self.try_lock_local(first, strength))
                .or_else(|| self.defer_lock(first, strength).map(Ok))
            {
                Some(Ok(newest)) => {
                    held.push((first.clone(), newest));
                    rest
                }
                Some(Err(Error::LockNotAvailable)) if wait == LockWait::SkipLocked => rest,
                _ => {
                    let done = match self.lock_some(left, policy, &mut held).await {
                        Err(Error::LockNotAvailable) if self.is_early() => Err(not_current()),
                        done => done,
                    }?;
                    left.get(done..).unwrap_or_default()
                }
            };
        }
        let locked = held.iter().map(|(key, _)| key);
        self.inner
            .state
            .lock()
            .lock_strengths
            .note(locked, strength);
        held.extend(
            private
                .iter()
                .map(|key| (key.clone(), NewestVersion::At(read))),
        );
        Ok((read, held))
    }

    /// The row's newest version; `None` unless an earlier request has locked the row with at least `strength`.
    fn prefetched_lock(&self, key: &Key, strength: LockStrength) -> Option<NewestVersion> {
        let mut state = self.inner.state.lock();
        let read = state.read;
        let written = state.prefetched.use_lock(key, strength, read)?;
        Some(NewestVersion::found(written))
    }

    /// Moves the read timestamp if one of the rows that were locked is newer.
    async fn refresh_if_newer(
        &self,
        read: Timestamp,
        held: Vec<LockedRow>,
    ) -> Result<Vec<Key>, Error> {
        if held.is_empty() || self.inner.options.locks_only {
            return Ok(held.into_iter().map(|(key, _)| key).collect());
        }
        let unknown = held
            .iter()
            .filter(|(_, newest)| *newest == NewestVersion::Unknown);
        let unknown: Vec<Key> = unknown.map(|(key, _)| key.clone()).collect();
        let mut found = Vec::new();
        if !unknown.is_empty() {
            // Includes commits in flight, which may not have locked the rows.
            found = self.last_written(&unknown).await?;
        }
        let mut found = found.into_iter();
        let (mut keys, mut last_written) = (Vec::with_capacity(held.len()), read);
        {
            let mut state = self.inner.state.lock();
            for (key, newest) in held {
                let written = match newest {
                    NewestVersion::Unknown => found.next().flatten(),
                    NewestVersion::Absent => None,
                    NewestVersion::At(written) => Some(written),
                };
                match written {
                    Some(newest) => last_written = last_written.max(newest),
                    None => state.absent_keys.add(read, key.clone()),
                }
                keys.push(key);
            }
        }
        if last_written > read {
            self.refresh_past(last_written).await?;
        }
        Ok(keys)
    }

    /// Locks a row without waiting. `None` if this node does not lead its range.
    fn try_lock_local(
        &self,
        key: &Key,
        strength: LockStrength,
    ) -> Option<Result<NewestVersion, Error>> {
        let inner = &self.inner;
        let replica = inner.txn_context.router.ranges.at(key)?;
        match replica.request_lock(inner.owner(), key, strength, false)? {
            Ok(LockOutcome::Granted) => inner.state.lock().locks.push(key.clone()),
            Ok(LockOutcome::Held) => {}
            Ok(LockOutcome::Queued(_)) => return None,
            Err(error) => return Some(Err(error)),
        }
        let written = replica.try_last_written(key).and_then(Result::ok);
        Some(Ok(
            written.map_or(NewestVersion::Unknown, NewestVersion::found)
        ))
    }

    /// Takes compressed locks on an uncontended prefix of `keys` at a local leader; returns its length.
    fn try_lock_many_local(&self, keys: &[Key], strength: LockStrength) -> usize {
        if keys.len() < RUN_MIN {
            return 0;
        }
        let inner = &self.inner;
        let replica = keys
            .first()
            .and_then(|first| inner.txn_context.router.ranges.at(first));
        let locked_count = replica.map_or(0, |replica| {
            replica.request_many_locks(inner.owner(), keys, strength)
        });
        if locked_count > 0 {
            inner.state.lock().has_compressed_locks = true;
        }
        locked_count
    }

    /// Locks a prefix of `keys`; returns how many were locked or skipped.
    fn lock_some<'a>(
        &'a self,
        keys: &'a [Key],
        policy: LockPolicy,
        held: &'a mut Vec<LockedRow>,
    ) -> BoxFuture<'a, Result<usize, Error>> {
        Box::pin(async move {
            let txn_context = self.txn_context();
            let Some(first) = keys.first() else {
                return Ok(0);
            };
            let deadline = &txn_context.router.deadline();
            let (held_before, mut until) = (held.len(), None);
            loop {
                let locked = match txn_context.router.route(first) {
                    Err(refusal) => Err(refusal),
                    Ok(route) => match route
                        .local_replica()
                        .filter(|replica| txn_context.router.is_presumed_leader(replica))
                    {
                        Some(replica) => self
                            .lock_local(replica, first, policy, deadline)
                            .await
                            .and_then(|locked| {
                                if policy.queues() {
                                    replica.check_granted_unclaimed(first, policy.strength)?;
                                }
                                held.extend(
                                    locked.then(|| (first.clone(), NewestVersion::Unknown)),
                                );
                                Ok(1)
                            }),
                        None => self.lock_remote(&route, keys, policy, held, deadline).await,
                    },
                };
                match locked {
                    Ok(done) => return Ok(done),
                    Err(Refusal::NotServed | Refusal::NotLeader(_)) => {
                        txn_context.router.wait_for_ranges(deadline).await?;
                    }
                    Err(Refusal::Error(Error::Conflict {
                        reason: ConflictReason::Prepared(id),
                    })) => {
                        held.truncate(held_before);
                        until = until.or_else(|| policy.until(txn_context.runtime.monotonic()));
                        txn_context.wait_for_prepared(id, until).await?;
                        deadline.reset();
                    }
                    Err(refusal) => return Err(into_error(refusal)),
                }
            }
        })
    }

    /// Fails if the wait for `key` is the victim of a deadlock.
    async fn check_deadlock(
        &self,
        key: &Key,
        policy: LockPolicy,
        cycles: &mut u32,
    ) -> Result<(), Error> {
        let (txn_context, owner) = (self.txn_context(), self.inner.owner());
        match matches!(policy.strength, LockStrength::Object(_))
            && self.supports(Feature::PassingWaiters)
        {
            true => Box::pin(txn_context.resolve_deadlock(owner, key, cycles)).await,
            false => txn_context.detect_deadlock(owner).await,
        }
    }

    /// Locks a row of a range that is led here; false when it was skipped.
    async fn lock_local(
        &self,
        replica: &Replica,
        key: &Key,
        policy: LockPolicy,
        deadline: &Deadline,
    ) -> Result<bool, Refusal> {
        let (txn_context, owner) = (self.txn_context(), self.inner.owner());
        if replica.leadership().is_none() {
            replica.await_leadership().await?;
        }
        let outcome = replica.request_lock(owner, key, policy.strength, policy.queues());
        let mut ticket = match outcome.ok_or(Refusal::NotServed)? {
            Ok(LockOutcome::Granted) => {
                self.inner.state.lock().locks.push(key.clone());
                return Ok(true);
            }
            Ok(LockOutcome::Held) => return Ok(true),
            Ok(LockOutcome::Queued(ticket)) => ticket,
            Err(Error::LockNotAvailable) if policy.wait == LockWait::SkipLocked => {
                return Ok(false);
            }
            Err(error) => return Err(error.into()),
        };
        deadline.reset();
        let _waiting = txn_context.waits.begin(owner, key.clone());
        let until = policy.until(txn_context.runtime.monotonic());
        let (mut timer, mut cycles) = (self.time_wait(key, policy.strength), 0);
        loop {
            let left = until.map(|until| until.saturating_sub(txn_context.runtime.monotonic()));
            let step = left.map_or(POLL_INTERVAL, |left| left.min(POLL_INTERVAL));
            match txn_context.runtime.timeout(step, ticket.granted()).await {
                Some(true) => {
                    // A rollback to a savepoint must not release the earlier, weaker lock.
                    if !ticket.upgrades() {
                        self.inner.state.lock().locks.push(key.clone());
                    }
                    self.note_granted(&timer);
                    return Ok(true);
                }
                Some(false) => return Err(Refusal::NotLeader(None)),
                None if left.is_some_and(|left| left <= step) => {
                    return Err(Error::LockNotAvailable.into());
                }
                None if !txn_context.router.is_presumed_leader(replica) => {
                    return Err(Refusal::NotLeader(None));
                }
                // The range may have been merged into another, whose leader now manages the locks.
                None if !replica.state().contains(key) => return Err(Refusal::NotServed),
                None => {
                    self.check_deadlock(key, policy, &mut cycles).await?;
                    self.note_waiting(&mut timer).await;
                }
            }
        }
    }

    /// Locks the prefix of `keys` that belongs to a range with a remote leader; returns how many were
    /// locked or skipped.
    async fn lock_remote(
        &self,
        route: &Route,
        keys: &[Key],
        policy: LockPolicy,
        held: &mut Vec<LockedRow>,
        deadline: &Deadline,
    ) -> Result<usize, Refusal> {
        let (txn_context, owner) = (self.txn_context(), self.inner.owner());
        let span = route.span();
        let here = keys.iter().take_while(|key| span.contains(key));
        let mut left: Vec<Key> = here.take(ROWS_MAX).cloned().collect();
        let (count, read) = (left.len(), self.read_timestamp());
        // Register first, so that the locks are released even if the call fails or is cancelled.
        self.inner.state.lock().note_remote(route);
        let mut queue_entry = RemoteQueueEntry {
            inner: &self.inner,
            route,
            key: None,
        };
        let mut until = None;
        let (mut waiting, mut timer, mut cycles) = (None, None, 0);
        while let Some(next) = left.first() {
            if queue_entry.key.as_ref() != Some(next) {
                until = policy.until(txn_context.runtime.monotonic());
                queue_entry.key = policy.queues().then(|| next.clone());
                (waiting, timer) = (None, Some(self.time_wait(next, policy.strength)));
            }
            let remains = until.map(|until| until.saturating_sub(txn_context.runtime.monotonic()));
            let step = remains.map_or(POLL_INTERVAL, |remains| remains.min(POLL_INTERVAL));
            let wait = match policy.wait {
                LockWait::Wait(_) => {
                    LockWait::Wait(Some(u64::try_from(step.as_millis()).unwrap_or_default()))
                }
                other => other,
            };
            let request = LockRequest {
                owner,
                keys: left.clone(),
                strength: policy.strength,
                wait,
            };
            let locked = txn_context.router.send(route, request, deadline).await?;
            deadline.reset();
            let is_blocked = locked.is_empty();
            if let Some(timer) = timer.take_if(|_| !is_blocked) {
                self.note_granted(&timer);
            }
            for (key, locked) in left.drain(..locked.len().min(left.len())).zip(locked) {
                if let Locked::Yes(written) = locked {
                    let newest = written.map_or(NewestVersion::Unknown, NewestVersion::found);
                    self.note_remote_lock(&key, policy.strength, (written, read));
                    held.push((key, newest));
                }
            }
            let Some(next) = left.first().filter(|_| is_blocked) else {
                continue;
            };
            if remains.is_some_and(|remains| remains <= step) {
                return Err(Error::LockNotAvailable.into());
            }
            waiting.get_or_insert_with(|| txn_context.waits.begin(owner, next.clone()));
            self.check_deadlock(next, policy, &mut cycles).await?;
            if let Some(timer) = &mut timer {
                self.note_waiting(timer).await;
            }
        }
        queue_entry.key = None;
        Ok(count)
    }

    /// Records a lock at a remote leader. A row that no other transaction can write needs no second request.
    fn note_remote_lock(
        &self,
        key: &Key,
        strength: LockStrength,
        (written, read): (Option<Option<Timestamp>>, Timestamp),
    ) {
        let mut state = self.inner.state.lock();
        state.remote_locks.note(key);
        if let Some(written) = written
            && strength > LockStrength::KeyShare
            && !self.inner.options.locks_only
        {
            let lock = GrantedLock {
                strength,
                written,
                read,
            };
            state.prefetched.note_lock(key.clone(), lock);
        }
    }

    /// Moves the read timestamp to now. SERIALIZABLE first validates the reads of earlier statements;
    /// REPEATABLE READ and an imported snapshot always get a conflict.
    pub(in crate::txn) fn refresh(&self) -> BoxFuture<'_, Result<(), Error>> {
        self.refresh_past(Timestamp::MAX)
    }

    /// [`Self::refresh`], for which the reading of an early start will do if it is above `version`.
    fn refresh_past(&self, version: Timestamp) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let reading = match self.requested_reading().await? {
                Some(requested) if requested.at > version => requested,
                _ => self.txn_context().router.timestamps.next_reading().await?,
            };
            let now = reading.at;
            let options = &self.inner.options;
            if options.isolation == IsolationLevel::RepeatableRead || options.snapshot.is_some() {
                // The transaction guarantees a single snapshot, and without a read set a refresh cannot be shown
                // to preserve it.
                return Err(Error::Conflict {
                    reason: ConflictReason::ConcurrentUpdate,
                });
            }
            let mut reads = ReadsInRefresh {
                txn: self,
                entries: Vec::new(),
            };
            if self.inner.validates {
                let dependencies = {
                    let mut state = self.inner.state.lock();
                    reads.entries = state.reads.take_for_refresh();
                    state.dependencies.clone()
                };
                let valid = self.validate_upto(&reads.entries, dependencies, reading);
                valid.await.map_err(|error| match error {
                    Error::Conflict { .. } => Error::Conflict {
                        reason: ConflictReason::ConcurrentUpdate,
                    },
                    other => other,
                })?;
            }
            let mut state = self.inner.state.lock();
            state
                .reads
                .put_back(std::mem::take(&mut reads.entries), now);
            if let Some(dependencies) = &mut state.dependencies
                && self.inner.validates
            {
                dependencies.move_to(now);
            }
            state.move_to(reading);
            Ok(())
        })
    }

    /// Validates the reads and catalog dependencies up to `reading`.
    async fn validate_upto(
        &self,
        reads: &[ReadEntry],
        dependencies: Option<CatalogDependencies>,
        reading: OracleReading,
    ) -> Result<(), Error> {
        let (txn_context, start) = (&self.inner.txn_context, self.inner.start);
        if txn_context.router.planted.has(Fault::UnvalidatedRefresh) {
            return Ok(());
        }
        txn_context
            .router
            .validate(reads, start, reading.at, false)
            .await?;
        match dependencies {
            Some(dependencies) if !reading.catalog_unchanged_since(dependencies.at) => {
                let reads = dependencies.reads();
                txn_context
                    .router
                    .validate(&reads, start, reading.at, false)
                    .await
            }
            _ => Ok(()),
        }
    }
}
