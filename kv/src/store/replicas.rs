//! The lifecycle of a node's replicas: opens stored, split-off and newly added replicas, and closes
//! and deletes those that have left their range.
//!
//! Invariant: a closed replica id is never reopened on this node: its tombstone is durable before
//! any of the replica's data is removed. A split-off range of which this node is no member has no replica id
//! here, and is deleted without a tombstone.
//!
//! Opening and closing take several steps and are not cancel safe: a request runs them to completion.

use std::sync::Arc;
#[cfg(test)]
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use pontoon_raft::{
    GroupId, Host, LogEngine, LogPosition, Membership, MembershipError, OpenError, Peer, ReplicaId,
    StateMachine, StorageError,
};
use tokio::sync::MutexGuard;
use tokio::sync::mpsc::Sender;

use crate::cluster::OpenReplica;
use crate::error::Error;
use crate::keys::{Malformed, meta};
use crate::range::{
    ALL_REPLICAS_REMOVED, Descriptor, InitialState, LocalReplicas, RangeMachine, RangeState,
    Refusal, Replica, ReplicaEvent, ReplicaServices, SYSTEM_RANGE, awaits_local_merge,
    snapshot_bounds,
};
use crate::shell::Runtime;
use crate::storage::{DiskBudget, Engine, Space, WriteBatch};
use crate::store::{Store, rebuild};

/// The dependencies for opening a replica.
#[derive(Clone)]
pub(crate) struct ReplicaOpener {
    pub(crate) host: Host,
    pub(crate) engine: Arc<dyn Engine>,
    /// This node's replica identity in the cluster's initial ranges.
    pub(crate) me: Peer,
    /// The members with which to bootstrap those ranges.
    pub(crate) bootstrap_members: Option<Vec<Peer>>,
    /// How long a request waits for its replica to become leader.
    pub(crate) time_limit: Duration,
    pub(crate) runtime: Runtime,
    pub(crate) disk_budget: Arc<DiskBudget>,
    pub(crate) services: Arc<ReplicaServices>,
    pub(crate) replica_events: Sender<ReplicaEvent>,
    /// Called before a replica allocates its Raft group. The server uses the call to pause transparent huge
    /// pages, which would make the group's large, mostly untouched queues resident.
    pub(crate) before_raft_group_alloc: fn(),
}

impl ReplicaOpener {
    /// Opens the stored replicas and those of `bootstrap`. Also returns the removed ranges that have left
    /// data or a log behind.
    pub(crate) async fn open_stored(
        &self,
        log: &dyn LogEngine,
        bootstrap: Vec<Descriptor>,
    ) -> Result<(LocalReplicas, Vec<u64>), Error> {
        let ranges = LocalReplicas::default();
        // Stored descriptors override the initial ranges, and are the only record of split-off ranges.
        let stored = stored(&*self.engine)?;
        let stored = stored.into_iter().map(|stored| match stored {
            // Despite `Empty` the replica keeps its rows: an initial state applies only if no descriptor is
            // stored.
            StoredReplica::Initialized(descriptor) => InitialState::Empty(descriptor),
            StoredReplica::AwaitsSnapshot(descriptor) => InitialState::Awaits(descriptor),
        });
        // Must precede opening any replica, which may immediately replay a split or a merge.
        let mut removed_ranges = orphaned_logs(&*self.engine, log)?;
        for initial_state in stored.chain(bootstrap.into_iter().map(InitialState::Empty)) {
            let (InitialState::Empty(of) | InitialState::Awaits(of)) = &initial_state;
            let range = of.range;
            if ranges.of(range).is_some() {
                continue;
            }
            match open(self, initial_state).await? {
                Some(replica) => ranges.insert(replica),
                None => removed_ranges.push(range),
            }
        }
        Ok((ranges, removed_ranges))
    }
}

/// The stored state of a replica.
pub(super) enum StoredReplica {
    /// Initialized, with the descriptor of its range.
    Initialized(Descriptor),
    /// Newly added, and waiting for a snapshot with these bounds.
    AwaitsSnapshot(Descriptor),
}

/// The replicas in the store, ordered by range id, including any whose removal was interrupted.
pub(super) fn stored(engine: &dyn Engine) -> Result<Vec<StoredReplica>, Error> {
    let (from, to) = meta::ranges();
    let mut rows = engine.snapshot().scan(Space::Meta, from, to, false);
    let mut found: Vec<StoredReplica> = Vec::new();
    while let Some((key, value)) = rows.next()? {
        match meta::decode_range_key(&key) {
            Some((_, meta::DESCRIPTOR)) => {
                found.push(StoredReplica::Initialized(Descriptor::decode(&value)?))
            }
            Some((range, meta::JOINED)) => {
                let is_same_range = |stored: &StoredReplica| matches!(stored, StoredReplica::Initialized(d) if d.range == range);
                if !found.last().is_some_and(is_same_range) {
                    found.push(StoredReplica::AwaitsSnapshot(decode_joined(&value)?.1));
                }
            }
            _ => {}
        }
    }
    Ok(found)
}

/// Decodes the value at [`meta::joined`]: the replica id, and the descriptor that it waits for.
fn decode_joined(mut stored: &[u8]) -> Result<(ReplicaId, Descriptor), Error> {
    let replica = stored.try_get_u64().map_err(|_| Malformed)?;
    Ok((ReplicaId(replica), Descriptor::decode(stored)?))
}

/// The range's tombstone: the highest replica id that was closed permanently on this node.
fn tombstone_of(engine: &dyn Engine, range: u64) -> Result<Option<ReplicaId>, Error> {
    let stored = engine.get(Space::Meta, &meta::removed_replica(range))?;
    let number = stored.map(|mut stored| stored.try_get_u64().map_err(|_| Malformed));
    let of_range = number.transpose()?.map(ReplicaId);
    Ok(of_range.max(rebuild::closed_up_to(engine)?))
}

/// The ranges that were merged away but still have a Raft log.
pub(super) fn orphaned_logs(engine: &dyn Engine, log: &dyn LogEngine) -> Result<Vec<u64>, Error> {
    let mut orphaned = Vec::new();
    for (group, _) in log.groups() {
        if tombstone_of(engine, group.0)? == Some(ReplicaId(ALL_REPLICAS_REMOVED)) {
            orphaned.push(group.0);
        }
    }
    Ok(orphaned)
}

/// Decodes the value at [`meta::initial_members`] and returns its voters.
fn decode_initial_voters(stored: &Bytes) -> Result<Vec<Peer>, Error> {
    let membership = Membership::decode(stored).map_err(|_| Error::Storage {
        message: "the initial members of a range are damaged in the store".into(),
    })?;
    let voters = membership.voters().into_iter();
    Ok(voters
        .filter_map(|replica| membership.peer(replica))
        .collect())
}

/// Stops a range's Raft group and durably removes its log.
pub(super) async fn destroy_log(host: &Host, range: u64) -> Result<(), Error> {
    let destroyed = host.destroy_group(GroupId(range)).await;
    destroyed.map_err(|error| Error::Storage {
        message: error.to_string(),
    })
}

/// How a replica came to a store.
pub(crate) struct ReplicaOrigin {
    /// Its id.
    pub(crate) replica: ReplicaId,
    /// It was added to an existing range.
    has_joined: bool,
    /// The first voters of its range, if that was split off here. All replicas store the same, so any of them
    /// can initialize the group.
    initial_members: Option<Vec<Peer>>,
}

impl ReplicaOrigin {
    /// Reads the origin of a range's replica on the store of `me`, its identity in the initial ranges. Returns
    /// `None` if the replica has a tombstone, or if the node is not a member of a split-off range because it was
    /// only a learner of the range that split.
    pub(crate) fn read(engine: &dyn Engine, range: u64, me: Peer) -> Result<Option<Self>, Error> {
        let stored = engine.get(Space::Meta, &meta::joined(range))?;
        let joined = stored.map(|stored| decode_joined(&stored)).transpose()?;
        let initial_members = engine.get(Space::Meta, &meta::initial_members(range))?;
        let initial_members = initial_members
            .as_ref()
            .map(decode_initial_voters)
            .transpose()?;
        let replica = match (&joined, &initial_members) {
            (Some((replica, _)), _) => *replica,
            // Invariant: in a split-off range the id is the one in its initial members, not that of `me`.
            (None, Some(members)) => match members.iter().find(|m| m.node_store == me.node_store) {
                Some(own) => own.replica,
                None => return Ok(None),
            },
            (None, None) => me.replica,
        };
        let is_closed = tombstone_of(engine, range)?.is_some_and(|closed| replica <= closed);
        Ok((!is_closed).then_some(Self {
            replica,
            has_joined: joined.is_some(),
            initial_members,
        }))
    }
}

/// Opens a replica. Returns `None` if [`ReplicaOrigin::read`] does.
pub(super) async fn open(
    opener: &ReplicaOpener,
    initial_state: InitialState,
) -> Result<Option<Arc<Replica>>, Error> {
    let (InitialState::Empty(descriptor) | InitialState::Awaits(descriptor)) = &initial_state;
    let range = descriptor.range;
    let engine = &opener.engine;
    let Some(ReplicaOrigin {
        replica,
        has_joined,
        initial_members,
    }) = ReplicaOrigin::read(&**engine, range, opener.me)?
    else {
        return Ok(None);
    };
    // An interrupted removal or creation may have left the log of an older replica.
    // Invariant: that one is never reopened, since the higher id `replica` is durable, even after removal.
    if has_joined
        && let Some(owner) = opener.host.log_owner(GroupId(range))
        && owner < replica
    {
        destroy_log(&opener.host, range).await?;
    }
    let state = RangeState::open(
        Arc::clone(engine),
        initial_state,
        opener.replica_events.clone(),
    )?;
    // The caller has synced the engine, so the applied position is durable. If that were not recorded, a
    // truncated log would appear to be truncated beyond the durable position.
    state.set_durable(state.applied().position);
    let shared = Arc::clone(&state);
    let machine = move || -> Result<Box<dyn StateMachine>, StorageError> {
        Ok(Box::new(RangeMachine::new(Arc::clone(&shared))?))
    };
    (opener.before_raft_group_alloc)();
    let group = if has_joined {
        let state = Arc::clone(&state);
        let admits = move |first: &Bytes| {
            snapshot_bounds(first).is_some_and(|descriptor| state.admits(&descriptor))
        };
        let opened = opener
            .host
            .open_joining(GroupId(range), replica, machine, admits);
        opened.await
    } else {
        opener
            .host
            .open_group(GroupId(range), replica, machine)
            .await
    };
    let group = group.map_err(|error| open_error(&error))?;
    if range == SYSTEM_RANGE {
        // Its leader is the coordinator, which every node contacts twice a second.
        group.stay_awake();
    }
    let members = if has_joined {
        None
    } else {
        initial_members.or_else(|| opener.bootstrap_members.clone())
    };
    if let Some(members) = members {
        match group.initialize(members).await {
            Ok(()) | Err(MembershipError::Refused { .. }) => {}
            Err(error) => {
                return Err(Error::Unavailable {
                    message: error.to_string(),
                });
            }
        }
    }
    let (runtime, disk_budget) = (opener.runtime.clone(), Arc::clone(&opener.disk_budget));
    let replica = Replica::new(
        group,
        state,
        runtime,
        opener.time_limit,
        disk_budget,
        Arc::clone(&opener.services),
    );
    Ok(Some(Arc::new(replica)))
}

impl Store {
    /// Opens a range that was split off from a local one, unless it is already open.
    pub(super) async fn open_child(&self, child: Descriptor) -> Result<(), Error> {
        let _guard = self.replica_mutex.lock().await;
        let range = child.range;
        if self.router.ranges.of(range).is_some() || self.removals.has(range) {
            return Ok(());
        }
        // Invariant: a replica joins its Raft group only once its initial data is durable.
        // Otherwise a power failure could leave a log without the underlying rows, and the parent
        // might catch up by a later snapshot instead of replaying the split.
        self.sync_engine().await?;
        match open(&self.opener, InitialState::Empty(child)).await? {
            Some(opened) => self.router.ranges.insert(opened),
            None => self.delete_replica_data(range).await?,
        }
        Ok(())
    }

    /// Registers a replica's key span after its snapshot is installed.
    pub(super) async fn register_span(&self, range: u64) {
        // Wait until it has finished opening; before that it is not in `ranges`.
        let _guard = self.replica_mutex.lock().await;
        if let Some(replica) = self.router.ranges.of(range) {
            self.router.ranges.insert(replica);
        }
    }

    /// Creates an empty replica for the leader to fill, and returns its id; `None` if the id is
    /// obsolete. An existing empty replica is reused under its own id, because the change that
    /// created it may still add it to the range.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if an earlier replica of the range is not removed yet, or another
    /// local range still holds some of the keys.
    pub(crate) async fn open_member(
        &self,
        wanted: &OpenReplica,
    ) -> Result<Option<ReplicaId>, Refusal> {
        let OpenReplica {
            descriptor,
            replica,
        } = wanted;
        let range = descriptor.range;
        let not_removed = || {
            let message = format!("an earlier replica of range {range} is not removed yet");
            Refusal::Error(Error::Unavailable { message })
        };
        let _guard = self.replica_mutex.lock().await;
        if let Some(local) = self.router.ranges.of(range) {
            let local_id = local.group().replica();
            if !local.state().is_initialized() {
                self.widen_claim(&local, descriptor).await?;
                return Ok(Some(local_id));
            }
            if local_id == *replica {
                return Ok(Some(local_id));
            }
            return Err(not_removed());
        }
        if tombstone_of(&*self.engine, range)?.is_some_and(|closed| *replica <= closed) {
            return Ok(None);
        }
        // The log belongs to a later replica. Storing this older id would make the node's next start fail.
        if self.host.log_owner(GroupId(range)) > Some(*replica) {
            return Ok(None);
        }
        if self.removals.has(range) {
            return Err(not_removed());
        }
        self.check_unclaimed(descriptor)?;
        // Remove the leftovers of any earlier replica.
        self.delete_replica_data(range).await?;
        self.remember_joined(*replica, descriptor).await?;
        // The id must be durable before the replica votes or acknowledges entries.
        self.sync_engine().await?;
        let initial_state = InitialState::Awaits(descriptor.clone());
        if let Some(opened) = open(&self.opener, initial_state).await? {
            tracing::debug!(range, %replica, "created a replica");
            self.register_with_oracle(&opened);
            self.router.ranges.insert(opened);
        }
        Ok(Some(*replica))
    }

    /// Stores a new replica's id and the descriptor that it waits for.
    async fn remember_joined(
        &self,
        replica: ReplicaId,
        descriptor: &Descriptor,
    ) -> Result<(), Error> {
        let mut stored = Vec::with_capacity(64);
        stored.put_u64(replica.0);
        stored.extend_from_slice(&descriptor.encode());
        let mut batch = WriteBatch::default();
        let key = meta::joined(descriptor.range);
        batch.put(Space::Meta, key, Bytes::from(stored));
        self.write_engine(batch).await
    }

    /// Fails if another local range holds or waits for some of the descriptor's keys.
    fn check_unclaimed(&self, descriptor: &Descriptor) -> Result<(), Error> {
        let Descriptor { range, span, .. } = descriptor;
        let open = self.router.ranges.overlapping(*range, span);
        // The child of an applied split is in the store before it is open.
        let mut others = stored_except(&*self.engine, *range)?;
        let stored = others.find(|other| other.span.intersection(span).is_some());
        match open.or(stored.map(|other| other.range)) {
            Some(other) => Err(Error::Unavailable {
                message: format!("keys of range {range} still belong to range {other}"),
            }),
            None => Ok(()),
        }
    }

    /// Makes an empty replica wait for a newer descriptor, whose bounds may be wider after a merge.
    ///
    /// Invariant: its *claim*, the span that no other local range may take, never shrinks, since a snapshot
    /// from before a split may be admitted already.
    async fn widen_claim(&self, local: &Replica, descriptor: &Descriptor) -> Result<(), Refusal> {
        // The current claim: the descriptor that the replica expects in its first snapshot.
        let known = local.state().expected_bounds();
        let Some(known) = known.filter(|known| known.generation < descriptor.generation) else {
            return Ok(());
        };
        let mut claim = descriptor.clone();
        claim.span.end = claim.span.end.max(known.span.end);
        self.check_unclaimed(&claim)?;
        self.remember_joined(local.group().replica(), &claim)
            .await?;
        self.sync_engine().await?;
        local.state().set_expected_bounds(claim);
        Ok(())
    }

    /// Closes a range after its merge was applied locally, which leaves only its log.
    pub(super) async fn close_merged(&self, range: u64) -> Result<(), Error> {
        #[cfg(test)]
        {
            let late = self
                .router
                .planted
                .shutdown_delay_ms
                .load(Ordering::Relaxed);
            self.runtime.sleep(Duration::from_millis(late)).await;
        }
        let _guard = self.replica_mutex.lock().await;
        self.router.ranges.remove(range);
        // Invariant: a range's log is removed only once the merge is durable. Until then the merge
        // entry may be replayed, and needs the range intact.
        self.sync_engine().await?;
        destroy_log(&self.host, range).await?;
        if self.removals.has(range) {
            return Ok(());
        }
        // Remove metadata that the replica wrote meanwhile. Its rows now belong to the left range.
        self.delete_replica_data(range).await
    }

    /// Closes a range that other nodes report as merged, unless a lagging replica here has yet to
    /// apply that merge.
    pub(super) async fn close_merged_elsewhere(&self, range: u64) -> Result<(), Error> {
        let guard = self.replica_mutex.lock().await;
        if awaits_local_merge(&*self.engine.snapshot(), range)? {
            return Ok(());
        }
        self.close(guard, range, ReplicaId(ALL_REPLICAS_REMOVED))
            .await
    }

    /// Whether this node has recorded that the range was merged away.
    pub(crate) fn is_merged(&self, range: u64) -> Result<bool, Error> {
        let closed = tombstone_of(&*self.engine, range)?;
        Ok(closed == Some(ReplicaId(ALL_REPLICAS_REMOVED)))
    }

    /// Permanently closes a replica that the membership entry at `removed_at` excludes. Does nothing if a
    /// newer replica is here, or if the replica is in a membership at least that recent.
    pub(crate) async fn close_member(
        &self,
        range: u64,
        replica: ReplicaId,
        removed_at: Option<LogPosition>,
    ) -> Result<(), Error> {
        let guard = self.replica_mutex.lock().await;
        if self.is_merged(range)? {
            return Ok(());
        }
        if let Some(local) = self.router.ranges.of(range)
            && local.group().replica() == replica
            && local.state().is_initialized()
        {
            let known = local.group().status().membership;
            if known.members.contains_key(&replica) && known.position >= removed_at {
                return Ok(());
            }
        }
        self.close(guard, range, replica).await
    }

    /// Permanently closes a replica that is still a member of its range, because its rows are wrong.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if it is frozen: the merge may rely on it.
    pub(crate) async fn remove_damaged(&self, range: u64, replica: ReplicaId) -> Result<(), Error> {
        let guard = self.replica_mutex.lock().await;
        match self.router.ranges.of(range) {
            Some(local) if local.state().is_frozen() => Err(Error::Unavailable {
                message: format!("range {range} is about to be merged"),
            }),
            Some(_) => self.close(guard, range, replica).await,
            None => Ok(()),
        }
    }

    /// Writes a tombstone for the ids up to `replica`, and deletes the range's log and data, unless a newer
    /// replica is here. `guard` is that of `replica_mutex`.
    async fn close(
        &self,
        guard: MutexGuard<'_, ()>,
        range: u64,
        replica: ReplicaId,
    ) -> Result<(), Error> {
        if self
            .router
            .ranges
            .of(range)
            .is_some_and(|local| local.group().replica() > replica)
        {
            return Ok(());
        }
        if tombstone_of(&*self.engine, range)?.is_none_or(|closed| closed < replica) {
            let mut batch = WriteBatch::default();
            let number = Bytes::copy_from_slice(&replica.0.to_be_bytes());
            batch.put(Space::Meta, meta::removed_replica(range), number);
            self.write_engine(batch).await?;
            self.sync_engine().await?;
        }
        if let Some(local) = self.router.ranges.of(range) {
            // Reads in progress must not see partially deleted data.
            local.state().invalidate_reads(true);
        }
        self.router.ranges.remove(range);
        destroy_log(&self.host, range).await?;
        self.remove_in_turn(guard, range).await?;
        tracing::debug!(range, %replica, "removed a replica");
        Ok(())
    }

    /// Writes to the engine on a blocking thread, since the write may stall.
    pub(crate) async fn write_engine(&self, batch: WriteBatch) -> Result<(), Error> {
        let engine = Arc::clone(&self.engine);
        self.runtime.try_blocking(move || engine.write(batch)).await
    }

    /// Makes what was written to the engine survive a power failure.
    pub(crate) async fn sync_engine(&self) -> Result<(), Error> {
        let engine = Arc::clone(&self.engine);
        self.runtime.try_blocking(move || engine.persist()).await
    }
}

/// The bounds that the stored ranges other than `range` hold or wait for.
pub(super) fn stored_except(
    engine: &dyn Engine,
    range: u64,
) -> Result<impl Iterator<Item = Descriptor>, Error> {
    let stored = stored(engine)?.into_iter().map(|stored| match stored {
        StoredReplica::Initialized(descriptor) | StoredReplica::AwaitsSnapshot(descriptor) => {
            descriptor
        }
    });
    Ok(stored.filter(move |descriptor| descriptor.range != range))
}

pub(crate) fn open_error(error: &OpenError) -> Error {
    match error {
        OpenError::LogBehindData { .. } | OpenError::DataBehindLog { .. } => Error::Damaged {
            message: format!("the folders raftlog and data of the store do not match: {error}"),
        },
        _ => Error::Storage {
            message: error.to_string(),
        },
    }
}
