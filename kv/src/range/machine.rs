//! [`RangeMachine`]: the Raft state machine of a range. It stages the effects of log entries in one batch,
//! writes that to the engine, and then publishes them in the in-memory [`RangeState`]. It also opens and
//! installs snapshots.
//!
//! Deterministic: an entry's effect, including its rejection, depends only on the entry and the applied
//! state. An undecodable entry or an engine failure stops the replica.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use pontoon_raft::state_machine::takes_long;
use pontoon_raft::{
    AppliedState, Entry, EntryPayload, LogPosition, Membership, SnapshotSource, SpooledSnapshot,
    StateMachine, StorageError,
};

use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{self, Packer, Span, meta};
use crate::mvcc::{self, Header, Intent, Replaced};
use crate::range::bulk::apply::{is_applied_alone, is_ingested, stage_split};
use crate::range::claims;
use crate::range::command::{Body, Command, Merge, Outcome, Prewrite, RecordChange, Split};
use crate::range::contents::digest::Capture;
use crate::range::contents::{install, snapshot};
use crate::range::descriptor::Descriptor;
use crate::range::link::{LinkChange, StoredLinks, decode_commits};
use crate::range::state::{EventSlots, RangeState, ReplicaEvent, encode_applied, read_applied};
use crate::storage::{INGESTED_BYTES_MIN, Lookup, Space, WriteBatch};
use crate::timestamp::Timestamp;

/// `MERGED` and `MERGE_ABORTED` are the values of [`meta::merge_outcome`]. Their letters are part of the disk
/// format.
pub(super) const MERGED: Bytes = Bytes::from_static(b"a");
const MERGE_ABORTED: Bytes = Bytes::from_static(b"r");

/// The state machine of a replica.
pub struct RangeMachine {
    state: Arc<RangeState>,
}

/// The staged effects of a batch of entries.
struct Effects {
    batch: WriteBatch,
    /// The newest version of each key in `batch`, which a later entry cannot yet read from the engine. `None`
    /// if there is only one entry.
    staged: Option<BTreeMap<Bytes, Bytes>>,
    /// The bound below which the timestamp oracle may issue timestamps. Only in range 1, whose leader runs
    /// the oracle.
    window: u64,
    /// The timestamp of the last change of the SQL catalog. Only in range 1.
    catalog_changed_at: u64,
    /// The timestamp below which garbage collection may remove history.
    safe_point: u64,
    /// Commands that update in-memory per-key state, in order, each with the commit timestamp of the versions
    /// it writes, if any.
    to_publish: Vec<(Option<Timestamp>, Command)>,
    /// The term and id of each request whose latches are to be released.
    requests: Vec<(u64, u64)>,
    /// The staged descriptor, if changed.
    descriptor: Option<Descriptor>,
    /// The ranges split off from this one.
    children: Vec<Descriptor>,
    /// The ranges merged into this one, in order.
    merged_ranges: Vec<Descriptor>,
    /// The membership after the staged entries.
    membership: Bytes,
    /// The staged links, if changed.
    links: Option<StoredLinks>,
}

pub(crate) fn storage_error(error: Error) -> StorageError {
    StorageError::new(error.to_string())
}

impl RangeMachine {
    /// Creates the state machine and reloads the applied state from the engine.
    ///
    /// # Errors
    /// Also fails if a disk error interrupted a snapshot installation; reopening the store completes it.
    pub fn new(state: Arc<RangeState>) -> Result<Self, StorageError> {
        if install::is_interrupted(&*state.engine, state.range).map_err(storage_error)? {
            return Err(StorageError::new(format!(
                "range {} has a partially installed snapshot: restart the node",
                state.range
            )));
        }
        let applied = read_applied(&*state.engine, state.range).map_err(storage_error)?;
        *state.applied.lock() = applied;
        Ok(Self { state })
    }

    /// Applies entries with one write batch.
    fn apply_batch(&self, entries: &[Entry]) -> Result<Vec<Bytes>, StorageError> {
        let Some(last) = entries.last() else {
            return Ok(Vec::new());
        };
        let state = Arc::clone(&self.state);
        if !state.is_initialized() {
            return Err(StorageError::new(format!(
                "Invariant: range {} is given entries before the snapshot that it begins with",
                state.range
            )));
        }
        let guard = state.write_mutex.lock();
        let mut applied = state.applied();
        let mut effects = Effects {
            batch: WriteBatch::default(),
            staged: (entries.len() > 1).then(BTreeMap::new),
            window: state.window.load(Ordering::Acquire),
            catalog_changed_at: state.catalog_changed_at.load(Ordering::Acquire),
            safe_point: state.safe_point.load(Ordering::Acquire),
            to_publish: Vec::new(),
            requests: Vec::new(),
            descriptor: None,
            children: Vec::new(),
            merged_ranges: Vec::new(),
            membership: applied.membership.clone(),
            links: None,
        };
        let (window, safe_point) = (effects.window, effects.safe_point);
        let catalog_changed_at = effects.catalog_changed_at;
        let mut replies = Vec::with_capacity(entries.len());
        for entry in entries {
            debug_assert!(
                applied
                    .position
                    .is_none_or(|at| at.index < entry.position.index),
                "Invariant: entries are applied once and in order"
            );
            applied.position = Some(entry.position);
            replies.push(match &entry.payload {
                EntryPayload::Blank => Bytes::new(),
                EntryPayload::Membership(membership) => {
                    applied.membership = membership.clone();
                    effects.membership = membership.clone();
                    Bytes::new()
                }
                EntryPayload::Command(bytes) => self
                    .apply_command(entry.position, bytes, &mut effects)?
                    .encode(),
            });
        }
        let events = state.reserve_events(effects.children.len() + effects.merged_ranges.len())?;
        let number = |n: u64| Bytes::copy_from_slice(&n.to_be_bytes());
        if effects.window != window {
            effects.batch.put(
                Space::Meta,
                meta::window(state.range),
                number(effects.window),
            );
        }
        if effects.catalog_changed_at != catalog_changed_at {
            let key = meta::catalog_changed_at(state.range);
            effects
                .batch
                .put(Space::Meta, key, number(effects.catalog_changed_at));
        }
        if effects.safe_point != safe_point {
            let key = meta::safe_point(state.range);
            effects
                .batch
                .put(Space::Meta, key, number(effects.safe_point));
        }
        let key = meta::applied(state.range);
        effects
            .batch
            .put(Space::Meta, key, encode_applied(&applied));
        state
            .engine
            .write(std::mem::take(&mut effects.batch))
            .map_err(storage_error)?;
        drop(guard);
        self.publish(effects, events, applied, last.position.term)?;
        Ok(replies)
    }

    fn apply_command(
        &self,
        position: LogPosition,
        bytes: &Bytes,
        effects: &mut Effects,
    ) -> Result<Outcome, StorageError> {
        let command = Command::decode(bytes.clone()).map_err(|_| {
            StorageError::new(format!(
                "entry {position} of range {} cannot be read: the node is older than the entry, \
                 or the log is damaged",
                self.state.range
            ))
        })?;
        let Body::Batch(commands) = command.body else {
            return self.apply_decoded(position, command, effects);
        };
        // All have one term and one generation, and so one outcome.
        let mut outcome = Outcome::Applied;
        for command in commands {
            outcome = self.apply_decoded(position, command, effects)?;
        }
        Ok(outcome)
    }

    fn apply_decoded(
        &self,
        position: LogPosition,
        command: Command,
        effects: &mut Effects,
    ) -> Result<Outcome, StorageError> {
        let (term, request) = (command.term, command.latch_holder);
        if request != 0 {
            effects.requests.push((term, request));
        }
        let outcome = self.stage_command(position, command, effects)?;
        if outcome != Outcome::Applied
            && request != 0
            && self.state.latches.is_acknowledged(term, request)
        {
            return Err(StorageError::new(format!(
                "Invariant: entry {position} of range {}, refused with {outcome:?}, is a commit that \
                 was acknowledged",
                self.state.range
            )));
        }
        Ok(outcome)
    }

    fn stage_command(
        &self,
        position: LogPosition,
        command: Command,
        effects: &mut Effects,
    ) -> Result<Outcome, StorageError> {
        let checks = !self.state.planted.has(Fault::SkipTerms);
        if checks && command.term != position.term {
            return Ok(Outcome::OtherTerm);
        }
        {
            let current = self.state.descriptor.read();
            let descriptor = effects.descriptor.as_ref().unwrap_or(&current);
            let checks = !self.state.planted.has(Fault::SkipBounds);
            if checks
                && (command.generation != descriptor.generation
                    || !lies_in(&command.body, &descriptor.span))
            {
                return Ok(Outcome::OtherBounds);
            }
            // Invariant: nothing is written to a range after it was frozen, until it is unfrozen.
            if descriptor.frozen.is_some() && command.body != Body::Unfreeze {
                return Ok(Outcome::OtherBounds);
            }
        }
        // Invariant: no part of a command with an overlong key is staged. Old logs may contain one.
        if command.body.too_long().is_some() {
            return Ok(Outcome::KeyTooLong);
        }
        self.stage_body(command, effects)
    }

    /// Stages a command that has passed the checks of term and bounds.
    fn stage_body(&self, command: Command, effects: &mut Effects) -> Result<Outcome, StorageError> {
        match &command.body {
            Body::Commit(writes) => {
                let commit = self.stage_writes(writes, effects)?;
                effects.to_publish.push((commit, command));
            }
            Body::Prewrite(prewrite) => {
                stage_intents(prewrite, &mut effects.batch);
                effects.to_publish.push((None, command));
            }
            Body::ClearOpenMark(clear) => {
                let key = meta::intent(&clear.primary);
                effects.batch.put(Space::Intents, key, clear.intent.clone());
            }
            Body::Resolve(resolve) => {
                let commit = self.stage_writes(&resolve.writes, effects)?;
                let mut packer = Packer::new(resolve.writes.len() + resolve.removed.len());
                for key in resolve.keys() {
                    let key = packer.pack(|to| meta::put_intent(to, key));
                    effects.batch.remove(Space::Intents, key);
                }
                let record = meta::record(&resolve.primary, resolve.start);
                match &resolve.record {
                    RecordChange::Stays => {}
                    RecordChange::Put(stored) => {
                        effects.batch.put(Space::Meta, record, stored.clone());
                    }
                    RecordChange::Removed => effects.batch.remove(Space::Meta, record),
                }
                effects.to_publish.push((commit, command));
            }
            Body::Split(split) => self.stage_split(split, effects).map_err(storage_error)?,
            Body::Load(rows) => {
                rows.stage(&self.state, &mut effects.batch)
                    .map_err(storage_error)?;
                effects.to_publish.push((None, command));
            }
            Body::ResolveLoad(resolve) => {
                resolve
                    .stage(&self.state, &mut effects.batch)
                    .map_err(storage_error)?;
                effects.to_publish.push((None, command));
            }
            Body::Claims(rows) => {
                rows.stage(&mut effects.batch);
                effects.to_publish.push((None, command));
            }
            Body::Freeze(frozen) => self.stage_bounds(effects, |bounds| {
                bounds.frozen = Some(frozen.clone());
            }),
            Body::Unfreeze => self.stage_bounds(effects, |bounds| bounds.frozen = None),
            Body::Merge(merge_right) => return self.stage_merge(merge_right, effects),
            Body::AbortMerge(abort) => {
                let merge_outcome =
                    meta::merge_outcome(&abort.start, abort.right, abort.generation);
                effects.batch.put(Space::Meta, merge_outcome, MERGE_ABORTED);
            }
            Body::Capture(id, span) => {
                *self.state.capture.lock() = Some((*id, Capture::take(&self.state, span.clone())));
            }
            Body::Link(change) => return self.stage_link(&command, change, effects),
            Body::Batch(_) => return Err(StorageError::new("a batch of commands is nested")),
            Body::Window(bound) => effects.window = effects.window.max(*bound),
            Body::CatalogChange(at) => {
                effects.catalog_changed_at = effects.catalog_changed_at.max(at.0)
            }
            Body::SafePoint(at) => effects.safe_point = effects.safe_point.max(at.0),
        }
        Ok(Outcome::Applied)
    }

    /// Stages the change of a link, and the versions that it delivers.
    fn stage_link(
        &self,
        command: &Command,
        change: &LinkChange,
        effects: &mut Effects,
    ) -> Result<Outcome, StorageError> {
        let first_key = self.start_of(effects);
        let links = (effects.links).get_or_insert_with(|| self.state.links.stored());
        if !links.stage(change, (&first_key, command.term), &mut effects.batch) {
            return Ok(Outcome::OtherBounds);
        }
        let LinkChange::Deliver { commits, .. } = change else {
            return Ok(Outcome::Applied);
        };
        let commits = decode_commits(commits.clone());
        for writes in commits.map_err(|error| storage_error(error.into()))? {
            debug_assert!(
                effects.descriptor.is_some()
                    || self.state.planted.has(Fault::SkipBounds)
                    || self.state.planted.has(Fault::ReleasesUndelivered)
                    || self.state.planted.has(Fault::ServesUnsettled)
                    || writes.iter().all(|write| self.state.contains(&write.key)),
                "Invariant: a range keeps its bounds while it has undelivered writes"
            );
            let body = Body::Commit(writes);
            self.stage_body(Command { body, ..*command }, effects)?;
        }
        Ok(Outcome::Applied)
    }

    /// Adds new versions to the batch, or ingests many new keys; returns their timestamp, if there are some.
    fn stage_writes(
        &self,
        writes: &[mvcc::Write],
        effects: &mut Effects,
    ) -> Result<Option<Timestamp>, StorageError> {
        let engine = &*self.state.engine;
        let bytes = writes
            .iter()
            .map(|write| write.key.len() + write.stored.len());
        let bytes = bytes.sum::<usize>() as u64;
        self.state.written.fetch_add(bytes, Ordering::Relaxed);
        let last = writes.last().map_or(&[][..], |last| &last.key);
        let looked_up = writes
            .iter()
            .filter(|write| write.replaces == Replaced::Unknown)
            .count();
        let mut versions = Lookup::new(engine, Space::Newest, looked_up, last);
        let ingests = bytes >= INGESTED_BYTES_MIN as u64;
        if ingests {
            debug_assert!(
                effects.staged.is_none(),
                "Invariant: a large entry is applied alone"
            );
            let new = writes.iter().filter(|write| is_ingested(write));
            let new = Vec::from_iter(new.map(|write| (write.key.clone(), write.stored.clone())));
            engine.ingest(Space::Newest, &new).map_err(storage_error)?;
        } else {
            effects.batch.reserve(writes.len());
        }
        for write in writes
            .iter()
            .filter(|write| !(ingests && is_ingested(write)))
        {
            let (staged, batch) = (effects.staged.as_mut(), &mut effects.batch);
            mvcc::stage(&mut versions, write, staged, batch).map_err(storage_error)?;
        }
        let first = writes.first().map(|first| Header::decode(&first.stored));
        let first = first.transpose().map_err(storage_error)?;
        Ok(first.map(|header| header.commit))
    }

    /// Splits the range: the keys from `split.key` on go to a new range with the same members. No data moves.
    fn stage_split(&self, split: &Split, effects: &mut Effects) -> Result<(), Error> {
        let mut parent = match effects.descriptor.take() {
            Some(descriptor) => descriptor,
            None => self.state.descriptor(),
        };
        let generation = parent.generation + 1;
        let child = Descriptor {
            range: split.child,
            generation,
            span: Span {
                start: split.key.clone(),
                end: std::mem::replace(&mut parent.span.end, split.key.clone()),
            },
            frozen: None,
        };
        parent.generation = generation;
        let batch = &mut effects.batch;
        stage_split(&self.state, [&parent.span, &child.span], batch)?;
        if !self.state.planted.has(Fault::SplitDropsClaims) {
            claims::stage_split(&*self.state.engine, [&parent.span, &child.span], batch)?;
        }
        for descriptor in [&parent, &child] {
            let key = meta::descriptor(descriptor.range);
            batch.put(Space::Meta, key, descriptor.encode());
        }
        batch.put(
            Space::Meta,
            meta::initial_members(child.range),
            effects.membership.clone(),
        );
        let safe_point = Bytes::copy_from_slice(&effects.safe_point.to_be_bytes());
        batch.put(Space::Meta, meta::safe_point(child.range), safe_point);
        effects.descriptor = Some(parent);
        effects.children.push(child);
        Ok(())
    }

    /// Changes the descriptor, with the next generation.
    fn stage_bounds(&self, effects: &mut Effects, change: impl FnOnce(&mut Descriptor)) {
        let mut descriptor = match effects.descriptor.take() {
            Some(descriptor) => descriptor,
            None => self.state.descriptor(),
        };
        descriptor.generation += 1;
        change(&mut descriptor);
        let key = meta::descriptor(descriptor.range);
        effects.batch.put(Space::Meta, key, descriptor.encode());
        effects.descriptor = Some(descriptor);
    }

    /// Merges the right neighbour into this range: extends the bounds and removes the neighbour's metadata.
    /// No data moves.
    ///
    /// Invariant: the right range is on this node, frozen and fully applied. That was durable on all members
    /// before the entry was proposed, and the membership is unchanged; replicas added later start from a
    /// snapshot taken after the merge.
    fn stage_merge(
        &self,
        merge_right: &Merge,
        effects: &mut Effects,
    ) -> Result<Outcome, StorageError> {
        let membership = Membership::decode(&effects.membership)
            .map_err(|_| StorageError::new("the members of a range are damaged in the store"))?;
        let end = match &effects.descriptor {
            Some(descriptor) => descriptor.span.end.clone(),
            None => self.state.descriptor.read().span.end.clone(),
        };
        let right = &merge_right.right;
        if membership.position != Some(merge_right.membership) || right.span.start != end {
            return Ok(Outcome::OtherBounds);
        }
        let key = meta::descriptor(right.range);
        let stored = self.state.engine.get(Space::Meta, &key);
        let stored = stored.map_err(storage_error)?;
        let checks = !self.state.planted.has(Fault::SkipFreeze);
        if checks && stored.as_ref() != Some(&right.encode()) {
            return Err(StorageError::new(format!(
                "Invariant: range {} is to absorb range {}, which is not here as it was frozen",
                self.state.range, right.range
            )));
        }
        let merge_outcome =
            meta::merge_outcome(&self.start_of(effects), right.range, right.generation);
        let generation = right.generation;
        self.stage_bounds(effects, |bounds| {
            bounds.generation = bounds.generation.max(generation + 1);
            bounds.span.end = right.span.end.clone();
        });
        effects.batch.put(Space::Meta, merge_outcome, MERGED);
        install::stage_merged(right.range, &mut effects.batch);
        effects.safe_point = effects.safe_point.max(merge_right.safe_point.0);
        self.state
            .bytes
            .fetch_add(merge_right.bytes, Ordering::Relaxed);
        effects.merged_ranges.push(right.clone());
        Ok(Outcome::Applied)
    }

    /// The first key of the range.
    fn start_of(&self, effects: &Effects) -> Bytes {
        match &effects.descriptor {
            Some(descriptor) => descriptor.span.start.clone(),
            None => self.state.descriptor.read().span.start.clone(),
        }
    }

    /// Updates the in-memory state once the rows are in the engine. Latches are released last, so a request
    /// that waited for them sees all effects. `term` is that of the last entry: a request proposed in an
    /// earlier term can no longer take effect, so its latches are released too.
    fn publish(
        &self,
        effects: Effects,
        mut events: EventSlots,
        applied: AppliedState,
        term: u64,
    ) -> Result<(), StorageError> {
        let state = &self.state;
        state.window.store(effects.window, Ordering::Release);
        state
            .catalog_changed_at
            .store(effects.catalog_changed_at, Ordering::Release);
        state
            .safe_point
            .store(effects.safe_point, Ordering::Release);
        self.publish_writes(&effects);
        for (_, command) in &effects.to_publish {
            if let Body::Claims(rows) = &command.body {
                state.claims.publish(rows).map_err(storage_error)?;
            }
        }
        if let Some(descriptor) = effects.descriptor {
            let resized = match effects.merged_ranges.last() {
                Some(last) => state.widen(descriptor, last.span.end.clone()),
                None => state.set_descriptor(descriptor),
            };
            resized.map_err(storage_error)?;
            for merged_range in effects.merged_ranges {
                events.report(ReplicaEvent::Merged(merged_range.range));
            }
            // Highest first: each child takes the remaining locks from its start key on.
            let mut children = effects.children;
            children.sort_by(|a, b| b.span.start.cmp(&a.span.start));
            for child in children {
                let locks = state.locks.split_off(&child.span.start);
                events.report(ReplicaEvent::Child(child, locks));
            }
        }
        state.applied_batches.fetch_add(1, Ordering::AcqRel);
        *state.applied.lock() = applied;
        if let Some(links) = effects.links {
            state.links.set_stored(links);
        }
        for (term, request) in effects.requests {
            state.latches.complete(term, request);
        }
        state.latches.complete_before(term);
        Ok(())
    }

    /// Updates the cache of recent writes, the watches (which record written keys for cache invalidation),
    /// the intent index, and the counts of metadata writes and of transaction records.
    fn publish_writes(&self, effects: &Effects) {
        let state = &self.state;
        let mut notifies_watches = true;
        for (commit, command) in &effects.to_publish {
            let (writes, start) = match &command.body {
                Body::Commit(writes) => (writes, None),
                Body::Resolve(resolve) => (&resolve.writes, Some(resolve.start)),
                Body::Prewrite(prewrite) => {
                    let keys = prewrite.intents.iter().map(|(key, _)| key);
                    state.intents.add(prewrite.start, &prewrite.primary, keys);
                    continue;
                }
                Body::Load(rows) => {
                    rows.publish(state);
                    continue;
                }
                Body::ResolveLoad(resolve) => {
                    resolve.publish(state);
                    continue;
                }
                _ => continue,
            };
            if let Some(commit) = commit {
                let keys = writes.iter().map(|write| &write.key);
                state.recent_writes.lock().note(*commit, keys.clone());
                state.change_log.note(*commit, writes);
                // Before the watches: the scan of a watch that misses this commit must not skip its rows.
                if !state.planted.has(Fault::KeepsDeadSpans) {
                    state.dead_spans.note(keys.clone());
                }
                if notifies_watches {
                    state.watches.note(*commit, keys.clone());
                }
                // Metadata and user keys never share a range, so the first user key ends the search.
                let mut metadata = keys.take_while(|key| &key[..] < keys::USER_MIN);
                if metadata
                    .clone()
                    .any(|key| key.first() == Some(&keys::NOTIFICATION))
                {
                    state.notification_writes.add();
                }
                if metadata.any(|key| keys::is_watched(key)) {
                    state.signal_cluster_metadata_write();
                }
                notifies_watches = !state.planted.has(Fault::SkipWatchEvents);
            }
            if let (Some(start), Body::Resolve(resolve)) = (start, &command.body) {
                state.intents.remove(start, resolve.keys());
                match &resolve.record {
                    RecordChange::Stays => {}
                    RecordChange::Put(_) => {
                        state.records.fetch_add(1, Ordering::AcqRel);
                    }
                    RecordChange::Removed => {
                        state.records.fetch_sub(1, Ordering::AcqRel);
                    }
                }
            }
        }
    }
}

/// Adds the intents of a prewrite to the batch.
fn stage_intents(prewrite: &Prewrite, batch: &mut WriteBatch) {
    let (start, primary) = (prewrite.start, &prewrite.primary);
    let secondary_mark = prewrite.mark.for_secondary();
    let count = prewrite.intents.len();
    let (mut keys, mut values) = (Packer::new(count), Packer::new(count));
    batch.reserve(count);
    for (key, value) in &prewrite.intents {
        let mark = match key == primary {
            true => &prewrite.mark,
            false => &secondary_mark,
        };
        let stored = values.pack(|to| Intent::put(to, start, primary, value.as_deref(), mark));
        batch.put(
            Space::Intents,
            keys.pack(|to| meta::put_intent(to, key)),
            stored,
        );
    }
}

/// Whether the span contains all keys of a command.
fn lies_in(body: &Body, span: &Span) -> bool {
    match body {
        Body::Commit(writes) => writes.iter().all(|write| span.contains(&write.key)),
        Body::Window(_)
        | Body::CatalogChange(_)
        | Body::SafePoint(_)
        | Body::Freeze(_)
        | Body::Unfreeze
        | Body::Link(_)
        | Body::Claims(_)
        | Body::Batch(_)
        // `stage_merge` checks the bounds itself.
        | Body::Merge(_) => true,
        Body::Capture(_, captured) => span.covers(captured),
        Body::Load(rows) => span.covers(&rows.span()),
        Body::ResolveLoad(resolve) => span.covers(&resolve.span),
        Body::AbortMerge(abort) => span.contains(&abort.start),
        Body::Prewrite(prewrite) => prewrite.intents.iter().all(|(key, _)| span.contains(key)),
        Body::ClearOpenMark(clear) => span.contains(&clear.primary),
        Body::Split(split) => span.contains(&split.key) && span.start < split.key,
        Body::Resolve(resolve) => {
            let holds_record = resolve.record == RecordChange::Stays || span.contains(&resolve.primary);
            holds_record && resolve.keys().all(|key| span.contains(key))
        }
    }
}

impl StateMachine for RangeMachine {
    fn applied(&self) -> Result<AppliedState, StorageError> {
        Ok(self.state.applied())
    }

    fn apply(&mut self, entries: &[Entry]) -> Result<Vec<Bytes>, StorageError> {
        let mut batches = entries.chunk_by(|a, b| !is_applied_alone(a) && !is_applied_alone(b));
        let mut replies = self.apply_batch(batches.next().unwrap_or_default())?;
        for batch in batches {
            replies.extend(self.apply_batch(batch)?);
        }
        Ok(replies)
    }

    fn apply_may_block(&self, entries: usize, bytes: usize) -> bool {
        // Garbage collection holds the lock while it removes versions.
        takes_long(entries, bytes)
            || self.state.write_mutex.is_locked()
            || self.state.engine.may_stall()
    }

    fn durable_applied(&self) -> Option<LogPosition> {
        *self.state.durable.lock()
    }

    fn write_snapshot(
        &self,
        sink: &mut dyn FnMut(Bytes) -> Result<(), StorageError>,
    ) -> Result<AppliedState, StorageError> {
        let source = snapshot::open(&self.state).map_err(storage_error)?;
        let state = source.state();
        Box::new(source).write(sink)?;
        Ok(state)
    }

    fn open_snapshot(&self) -> Result<Box<dyn SnapshotSource>, StorageError> {
        Ok(Box::new(
            snapshot::open(&self.state).map_err(storage_error)?,
        ))
    }

    fn install_snapshot(
        &mut self,
        applied: AppliedState,
        pieces: &mut dyn SpooledSnapshot,
    ) -> Result<(), StorageError> {
        install::install(&self.state, applied, pieces)
    }
}
