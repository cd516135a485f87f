//! Replacing the state of a replica by a snapshot from a peer. Also removes the rows of a span, and handles
//! the local state of ranges that a merge absorbs.
//!
//! A range is too large for one write batch, so installation takes several steps. After a crash it is redone
//! from the chunks spooled on disk:
//!
//! 1. The spooled chunks are made durable, and then a marker in the engine that names them.
//! 2. The old rows are removed in batches, and the snapshot's rows are ingested.
//! 3. A final batch writes the metadata (bounds, applied position, merged ranges) and removes the marker.
//!
//! Invariant: a replica with a marker is never opened; [`finish`] runs steps 2 and 3 first. No range's
//! metadata changes before step 3, so step 2 is idempotent.
//!
//! Invariant: no read returns rows from between steps 1 and 3. A replica that receives a snapshot is not the
//! leader, and a read that started earlier finds [`RangeState::rows_epoch`] changed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Buf, BufMut, Bytes};
use pontoon_raft::{AppliedState, GroupId, SnapshotSpool, SpooledSnapshot, StorageError};

use crate::error::Error;
use crate::keys::{Span, meta};
use crate::range::contents::snapshot::{self, spaces};
use crate::range::descriptor::Descriptor;
use crate::range::link::StoredLinks;
use crate::range::machine::storage_error;
use crate::range::state::{
    RangeState, ReplicaEvent, count_records, decode_applied, encode_applied,
};
use crate::storage::{Engine, EngineSnapshot, Space, WriteBatch};

/// Rows that are removed in one batch.
const REMOVAL_BATCH_KEYS: usize = 4_096;

/// Bytes of a snapshot's rows that are ingested at once.
const INGESTED_BYTES_MAX: usize = 16 << 20;

/// A store records the highest replica id that it has removed of each range, and opens no replica up to that
/// id. For a range that was merged into another, the store records this value.
pub(crate) const ALL_REPLICAS_REMOVED: u64 = u64::MAX;

/// Stages the removal of a merged range's metadata and records the removal. Its rows stay, as part of the
/// surviving range.
pub(in crate::range) fn stage_merged(range: u64, batch: &mut WriteBatch) {
    for key in meta::of_replica(range) {
        batch.remove(Space::Meta, key);
    }
    let all_removed = Bytes::copy_from_slice(&ALL_REPLICAS_REMOVED.to_be_bytes());
    batch.put(Space::Meta, meta::removed_replica(range), all_removed);
}

/// The descriptors of the initialized replicas in the store.
pub(crate) fn descriptors(snapshot: &dyn EngineSnapshot) -> Result<Vec<Descriptor>, Error> {
    let (from, to) = meta::ranges();
    let mut rows = snapshot.scan(Space::Meta, from, to, false);
    let mut found = Vec::new();
    while let Some((key, stored)) = rows.next()? {
        if matches!(meta::decode_range_key(&key), Some((_, meta::DESCRIPTOR))) {
            found.push(Descriptor::decode(&stored)?);
        }
    }
    Ok(found)
}

/// Whether `range` is frozen for a merge whose outcome the left neighbour's replica on this store has not yet
/// applied, from its log or a complete snapshot. The rows of `range` must then stay: a merge copies no rows,
/// so that replica takes them over in place.
pub(crate) fn awaits_local_merge(snapshot: &dyn EngineSnapshot, range: u64) -> Result<bool, Error> {
    let stored = descriptors(snapshot)?;
    let right = stored.iter().find(|right| right.range == range);
    let Some(Descriptor {
        frozen: Some(frozen),
        generation,
        ..
    }) = right
    else {
        return Ok(false);
    };
    // Found by key, not by id: this store may not have applied the split that creates the left range yet.
    let Some(left) = stored.iter().find(|left| left.span.contains(&frozen.start)) else {
        return Ok(false);
    };
    let outcome = snapshot.get(
        Space::Meta,
        &meta::merge_outcome(&frozen.start, range, *generation),
    )?;
    let installing = snapshot.get(Space::Meta, &meta::installing(left.range))?;
    Ok(outcome.is_none() || installing.is_some())
}

/// The local ranges that a snapshot with `descriptor` shows to be merged: they are frozen for a merge into
/// that range and start within its bounds.
///
/// # Errors
/// When another range has keys within the bounds.
fn merged_into(
    snapshot: &dyn EngineSnapshot,
    descriptor: &Descriptor,
) -> Result<Vec<Descriptor>, StorageError> {
    let stored = descriptors(snapshot).map_err(storage_error)?;
    let mut found = Vec::new();
    for other in stored
        .into_iter()
        .filter(|other| other.range != descriptor.range)
    {
        let frozen = other.frozen.as_ref();
        if frozen.is_some_and(|frozen| frozen.into == descriptor.range)
            && descriptor.span.contains(&other.span.start)
        {
            found.push(other);
        } else if other.span.intersection(&descriptor.span).is_some() {
            return Err(StorageError::new(format!(
                "a snapshot of range {} overlaps range {} on this node",
                descriptor.range, other.range
            )));
        }
    }
    Ok(found)
}

/// Removes all keys of a span with their history, intents and records, in batches.
pub(crate) fn remove_rows(engine: &dyn Engine, span: &Span) -> Result<(), Error> {
    let mut spaces = spaces(span).into_iter();
    spaces.try_for_each(|(space, _, from, to)| remove_keys(engine, space, &from, &to))
}

/// Removes the keys from `from` to `to` of one keyspace, in batches.
pub(in crate::range) fn remove_keys(
    engine: &dyn Engine,
    space: Space,
    from: &[u8],
    to: &[u8],
) -> Result<(), Error> {
    let mut rows = engine.snapshot().scan(space, from, to, false);
    loop {
        let mut batch = WriteBatch::default();
        let more = rows.for_each(&mut |key, _| {
            batch.remove(space, key.to_vec());
            batch.len() < REMOVAL_BATCH_KEYS
        })?;
        engine.write(batch)?;
        if !more {
            return Ok(());
        }
    }
}

/// Whether the replica has an interrupted snapshot installation.
pub(in crate::range) fn is_interrupted(engine: &dyn Engine, range: u64) -> Result<bool, Error> {
    let mark = engine.get(Space::Meta, &meta::installing(range))?;
    Ok(mark.is_some())
}

/// Completes interrupted installations and deletes unneeded spooled snapshots. Runs before any replica is
/// opened; blocks on the disk.
///
/// # Errors
/// [`Error::Damaged`] when the snapshot of an interrupted installation is missing or damaged.
pub(crate) fn finish(engine: &dyn Engine, spool: &dyn SnapshotSpool) -> Result<(), Error> {
    let (from, to) = meta::ranges();
    let mut rows = engine.snapshot().scan(Space::Meta, from, to, false);
    while let Some((key, mark)) = rows.next()? {
        if let Some((range, meta::INSTALLING)) = meta::decode_range_key(&key) {
            let failed = |error| {
                format!(
                    "range {range} was being replaced by a snapshot, which could not be installed: {error}"
                )
            };
            let read = read_through(spool, range, mark.clone());
            read.map_err(|error| Error::Damaged {
                message: failed(error),
            })?;
            let finished = finish_one(engine, spool, range, mark);
            finished.map_err(|error| Error::Storage {
                message: failed(error),
            })?;
        }
    }
    spool.keep_only(&[]);
    Ok(())
}

/// Checks all chunks of the snapshot that the stored marker `mark` names.
fn read_through(
    spool: &dyn SnapshotSpool,
    range: u64,
    mut mark: Bytes,
) -> Result<(), StorageError> {
    let spool_id = mark.try_get_u64().map_err(|_| snapshot::malformed())?;
    let chunks = spool.find(GroupId(range), spool_id)?;
    let mut chunks = chunks.ok_or_else(|| StorageError::new("its file is missing"))?;
    while chunks.next()?.is_some() {}
    Ok(())
}

/// Runs steps 2 and 3 for `range`. `mark` is its stored marker: the spool id and the applied state.
fn finish_one(
    engine: &dyn Engine,
    spool: &dyn SnapshotSpool,
    range: u64,
    mut mark: Bytes,
) -> Result<(), StorageError> {
    let spool_id = mark.try_get_u64().map_err(|_| snapshot::malformed())?;
    let applied = decode_applied(mark).ok_or_else(snapshot::malformed)?;
    let chunks = spool.find(GroupId(range), spool_id)?;
    let mut chunks = chunks.ok_or_else(|| StorageError::new("its file is missing"))?;
    let head = SnapshotHeader::take(&mut *chunks, range)?;
    let merged_ranges = merged_into(&*engine.snapshot(), &head.descriptor)?;
    replace(engine, &head, &merged_ranges, &applied, &mut *chunks)?;
    chunks.discard();
    tracing::info!("finished installing a snapshot of range {range} after a crash");
    Ok(())
}

/// The range metadata in a snapshot's first chunk.
struct SnapshotHeader {
    descriptor: Descriptor,
    /// The upper bound of the oracle's timestamp window (range 1 only).
    window: u64,
    /// The timestamp of the last change of the SQL catalog (range 1 only).
    catalog_changed_at: u64,
    /// The timestamp below which history may be gone.
    safe_point: u64,
}

impl SnapshotHeader {
    fn take(chunks: &mut dyn SpooledSnapshot, range: u64) -> Result<Self, StorageError> {
        let mut first = chunks.next()?.ok_or_else(snapshot::malformed)?;
        let mut number = || first.try_get_u64().map_err(|_| snapshot::malformed());
        let (window, catalog_changed_at, safe_point) = (number()?, number()?, number()?);
        let descriptor = Descriptor::decode(&first).map_err(|_| snapshot::malformed())?;
        if descriptor.range != range {
            return Err(snapshot::malformed());
        }
        Ok(Self {
            descriptor,
            window,
            catalog_changed_at,
            safe_point,
        })
    }
}

/// Durably overwrites the data of the range, and of the ranges merged into it, with a snapshot.
fn replace(
    engine: &dyn Engine,
    head: &SnapshotHeader,
    merged_ranges: &[Descriptor],
    applied: &AppliedState,
    chunks: &mut dyn SpooledSnapshot,
) -> Result<(), StorageError> {
    let SnapshotHeader { descriptor, .. } = head;
    let range = descriptor.range;
    // Also clear leftovers of an earlier replica, and the rows within this replica's old bounds.
    let mut cleared = vec![descriptor.span.clone()];
    let stored = engine.get(Space::Meta, &meta::descriptor(range));
    if let Some(stored) = stored.map_err(storage_error)? {
        let current = Descriptor::decode(&stored).map_err(|_| snapshot::malformed())?;
        cleared.extend(current.span.without(&descriptor.span));
    }
    let others = merged_ranges.iter();
    cleared.extend(others.flat_map(|other| other.span.without(&descriptor.span)));
    for span in &cleared {
        remove_rows(engine, span).map_err(storage_error)?;
    }
    ingest_rows(engine, chunks)?;
    let mut batch = WriteBatch::default();
    for other in merged_ranges {
        stage_merged(other.range, &mut batch);
    }
    let number = |n: u64| Bytes::copy_from_slice(&n.to_be_bytes());
    batch.put(Space::Meta, meta::window(range), number(head.window));
    batch.put(
        Space::Meta,
        meta::catalog_changed_at(range),
        number(head.catalog_changed_at),
    );
    batch.put(
        Space::Meta,
        meta::safe_point(range),
        number(head.safe_point),
    );
    batch.put(Space::Meta, meta::descriptor(range), descriptor.encode());
    batch.put(Space::Meta, meta::applied(range), encode_applied(applied));
    batch.remove(Space::Meta, meta::installing(range));
    engine.write(batch).map_err(storage_error)?;
    engine.persist().map_err(storage_error)
}

/// Writes the remaining chunks, each stretch of ascending keys as a sorted run.
fn ingest_rows(engine: &dyn Engine, chunks: &mut dyn SpooledSnapshot) -> Result<(), StorageError> {
    let (mut run, mut run_space, mut bytes) = (Vec::<(Bytes, Bytes)>::new(), Space::Newest, 0);
    while let Some(mut chunk) = chunks.next()? {
        while !chunk.is_empty() {
            let (space, key, value) = snapshot::take_row(&mut chunk)?;
            if let Some((last, _)) = run.last()
                && (space != run_space || key <= *last || bytes >= INGESTED_BYTES_MAX)
            {
                engine.ingest(run_space, &run).map_err(storage_error)?;
                run.clear();
                bytes = 0;
            }
            (run_space, bytes) = (space, bytes + key.len() + value.len());
            run.push((key, value));
        }
    }
    engine.ingest(run_space, &run).map_err(storage_error)
}

/// Replaces the state of a replica, durably.
pub(in crate::range) fn install(
    state: &Arc<RangeState>,
    applied: AppliedState,
    chunks: &mut dyn SpooledSnapshot,
) -> Result<(), StorageError> {
    let spool_id = chunks.seal()?;
    let head = SnapshotHeader::take(chunks, state.range)?;
    let _guard = state.write_mutex.lock();
    let current = state.descriptor();
    if current.frozen.is_some() && current == head.descriptor {
        // A frozen range has no new writes, and its rows may already belong to another range.
        chunks.discard();
        return install_position(state, applied);
    }
    // Before writing the marker, so that a rejected snapshot changes nothing.
    let merged_ranges = merged_into(&*state.engine.snapshot(), &head.descriptor)?;
    let mut events = state.reserve_events(merged_ranges.len() + 1)?;
    mark(state, spool_id, &applied)?;
    // Reads must be invalidated before the first row changes. `false`: the replica is not being removed.
    state.invalidate_reads(false);
    replace(&*state.engine, &head, &merged_ranges, &applied, chunks)?;
    chunks.discard();
    for other in merged_ranges {
        events.report(ReplicaEvent::Merged(other.range));
    }
    reload_state(state, head, applied)?;
    events.report(ReplicaEvent::SnapshotInstalled(state.range));
    Ok(())
}

/// Durably records which snapshot is being installed.
fn mark(state: &RangeState, spool_id: u64, applied: &AppliedState) -> Result<(), StorageError> {
    let mut mark = Vec::with_capacity(64);
    mark.put_u64(spool_id);
    mark.extend_from_slice(&encode_applied(applied));
    let mut batch = WriteBatch::default();
    batch.put(Space::Meta, meta::installing(state.range), mark);
    state.engine.write(batch).map_err(storage_error)?;
    state.engine.persist().map_err(storage_error)
}

/// Updates the in-memory state to match the installed snapshot.
fn reload_state(
    state: &RangeState,
    head: SnapshotHeader,
    applied: AppliedState,
) -> Result<(), StorageError> {
    let SnapshotHeader {
        descriptor,
        window,
        catalog_changed_at,
        safe_point,
    } = head;
    state.set_durable(applied.position);
    state.window.store(window, Ordering::Release);
    state
        .catalog_changed_at
        .store(catalog_changed_at, Ordering::Release);
    state.safe_point.store(safe_point, Ordering::Release);
    state.measured.store(false, Ordering::Relaxed);
    state.recent_writes.lock().forget();
    state.change_log.forget();
    state.watches.forget();
    state.dead_spans.forget();
    let loaded = state.intents.load(&descriptor.span);
    loaded.map_err(storage_error)?;
    let loaded = state.claims.load(&*state.engine, &descriptor.span);
    loaded.map_err(storage_error)?;
    let records = count_records(&*state.engine, &descriptor.span).map_err(storage_error)?;
    state.records.store(records, Ordering::Release);
    let links = StoredLinks::read(&*state.engine, &descriptor.span.start);
    *state.descriptor.write() = descriptor;
    state.links.set_stored(links.map_err(storage_error)?);
    // The rows have changed, so garbage collection must not skip this range.
    state.applied_batches.fetch_add(1, Ordering::AcqRel);
    // The rows may include cluster metadata (nodes, placement rules): signal its caches and waiters.
    state.signal_cluster_metadata_write();
    let term = applied.position.map_or(0, |position| position.term);
    *state.applied.lock() = applied;
    state.latches.complete_before(term);
    Ok(())
}

/// Advances the applied position for a snapshot that changes nothing else.
fn install_position(state: &RangeState, applied: AppliedState) -> Result<(), StorageError> {
    let mut batch = WriteBatch::default();
    let key = meta::applied(state.range);
    batch.put(Space::Meta, key, encode_applied(&applied));
    state.engine.write(batch).map_err(storage_error)?;
    state.engine.persist().map_err(storage_error)?;
    state.set_durable(applied.position);
    let term = applied.position.map_or(0, |position| position.term);
    *state.applied.lock() = applied;
    state.latches.complete_before(term);
    Ok(())
}
