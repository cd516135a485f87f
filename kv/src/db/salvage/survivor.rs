//! [`Survivor`]: the copy of a surviving node's store, opened without Raft, and its [`SurvivingReplica`]s.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use bytes::Buf;
use pontoon_raft::log_store::{GroupLog, LogOptions, RaftLog};
use pontoon_raft::{
    AppliedState, GroupId, LogEngine, LogPosition, Membership, NodeAndStore, Peer, ReplicaId,
};

use crate::db::migrate;
use crate::db::open::Identity;
use crate::error::Error;
use crate::keys::meta;
use crate::mvcc::LoadCommits;
use crate::range::{Descriptor, finish_installing, read_applied, stored_descriptors};
use crate::shell::DataDirectory;
use crate::shell::integrity::{TableScope, cut_damaged_journal};
use crate::shell::spool::FileSpool;
use crate::storage::{Engine, FjallConfig, FjallEngine, Space};
use crate::store::ReplicaOrigin;
use crate::timestamp::Timestamp;

/// The store of one node.
pub(super) struct Survivor {
    pub(super) node_store: NodeAndStore,
    pub(super) engine: Arc<dyn Engine>,
    /// The Raft log, or why it cannot be read.
    pub(super) log: Result<Arc<dyn LogEngine>, String>,
    /// What is wrong with its journal, whose later batches are dropped.
    pub(super) journal_damage: Option<String>,
    /// The ranges whose replicas the node had begun to remove. Their rows may be incomplete.
    removed: BTreeSet<u64>,
}

/// A replica's id and its log.
type ReplicaLog = (ReplicaId, Arc<dyn GroupLog>);

/// An initialized replica on a survivor.
#[derive(Clone)]
pub(super) struct SurvivingReplica {
    pub(super) node_store: NodeAndStore,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) descriptor: Descriptor,
    pub(super) applied: AppliedState,
    /// Set if it has a log that continues the applied state.
    pub(super) log: Option<ReplicaLog>,
    /// It may lack writes before its applied position, since its journal is cut.
    pub(super) may_have_holes: bool,
}

pub(super) fn storage_error(error: impl ToString) -> Error {
    Error::Storage {
        message: error.to_string(),
    }
}

/// The configuration of an engine that is open beside several others.
pub(super) fn engine_config() -> FjallConfig {
    FjallConfig {
        cache_bytes: 16 << 20,
        files_max: 64,
        ..FjallConfig::default()
    }
}

impl Survivor {
    /// Opens a copy, and completes its interrupted snapshot installations. Also returns its cluster id.
    pub(super) fn open(path: &Path) -> Result<(Self, u64), Error> {
        let directory = Arc::new(DataDirectory::open(path)?);
        let journal_damage = cut_damaged_journal(&path.join("data"))?;
        let engine = FjallEngine::open_within(directory, engine_config(), &TableScope::Skipped)?;
        migrate::move_intents(&engine)?;
        let identity = Identity::of(&engine)?;
        let identity = identity.filter(|identity| identity.node_store != NodeAndStore::default());
        let identity = identity.ok_or_else(|| storage_error("it holds no node of a cluster"))?;
        let spool = FileSpool::open(&path.join("incoming"), 0).map_err(storage_error)?;
        finish_installing(&engine, &spool)?;
        let (log_path, node_store) = (path.join("raftlog"), identity.node_store);
        let log = match log_path.is_dir() {
            // Nothing is appended, so no write can fail.
            true => RaftLog::open(
                &log_path,
                LogOptions::new(node_store.store),
                Box::new(|_| {}),
            )
            .map(|log| log as Arc<dyn LogEngine>)
            .map_err(|error| error.to_string()),
            false => Err("it is missing".to_owned()),
        };
        let mut survivor = Self::over(node_store, Arc::new(engine), log)?;
        survivor.journal_damage = journal_damage.map(|damage| damage.reason);
        Ok((survivor, identity.cluster))
    }

    /// A survivor with an open engine.
    pub(super) fn over(
        node_store: NodeAndStore,
        engine: Arc<dyn Engine>,
        log: Result<Arc<dyn LogEngine>, String>,
    ) -> Result<Self, Error> {
        let mut survivor = Self {
            node_store,
            engine: Arc::new(LoadCommits::over(engine)),
            log,
            journal_damage: None,
            removed: BTreeSet::new(),
        };
        // Before any replay, which can split off a range of which the node is no member but has all rows.
        for Descriptor { range, .. } in stored_descriptors(&*survivor.engine.snapshot())? {
            if survivor.replica_id(range)?.is_none() {
                survivor.removed.insert(range);
            }
        }
        Ok(survivor)
    }

    fn replica_id(&self, range: u64) -> Result<Option<ReplicaId>, Error> {
        let me = Peer {
            replica: ReplicaId(1),
            node_store: self.node_store,
        };
        let origin = ReplicaOrigin::read(&*self.engine, range, me)?;
        Ok(origin.map(|origin| origin.replica))
    }

    /// Its replicas as they are now.
    pub(super) fn replicas(&self) -> Result<Vec<SurvivingReplica>, Error> {
        let mut descriptors = stored_descriptors(&*self.engine.snapshot())?;
        descriptors.retain(|descriptor| !self.removed.contains(&descriptor.range));
        let replica = |descriptor: Descriptor| {
            let applied = read_applied(&*self.engine, descriptor.range)?;
            Ok(SurvivingReplica {
                node_store: self.node_store,
                engine: Arc::clone(&self.engine),
                log: self.log_of(descriptor.range, applied.position)?,
                may_have_holes: self.journal_damage.is_some(),
                descriptor,
                applied,
            })
        };
        descriptors.into_iter().map(replica).collect()
    }

    fn log_of(
        &self,
        range: u64,
        applied: Option<LogPosition>,
    ) -> Result<Option<ReplicaLog>, Error> {
        let (Ok(logs), Some(replica)) = (&self.log, self.replica_id(range)?) else {
            return Ok(None);
        };
        if logs.owner(GroupId(range)) != Some(replica) {
            return Ok(None);
        }
        let log = logs.open_group(GroupId(range), replica);
        let log = log.map_err(storage_error)?;
        let continues = match applied {
            Some(applied) => log.position(applied.index) == Some(applied),
            None => log.state().purged.is_none(),
        };
        Ok(continues.then_some((replica, log)))
    }
}

impl SurvivingReplica {
    /// The last entry that it has, applied or not.
    pub(super) fn last(&self) -> Option<LogPosition> {
        let logged = self.log.as_ref().and_then(|(_, log)| log.state().last);
        logged.max(self.applied.position)
    }

    /// The applied membership; `None` before its first entry.
    pub(super) fn membership(&self) -> Option<Membership> {
        Membership::decode(&self.applied.membership).ok()
    }

    /// A timestamp in its metadata, such as [`meta::safe_point`].
    fn timestamp(&self, key: fn(u64) -> Vec<u8>) -> Result<Timestamp, Error> {
        let stored = self.engine.get(Space::Meta, &key(self.descriptor.range))?;
        let number = stored.and_then(|mut stored| stored.try_get_u64().ok());
        Ok(Timestamp(number.unwrap_or(0)))
    }

    /// The timestamp below which its history may be gone.
    pub(super) fn safe_point(&self) -> Result<Timestamp, Error> {
        self.timestamp(meta::safe_point)
    }

    /// In range 1, the bound of the timestamps that the oracle has issued; else zero.
    pub(super) fn window(&self) -> Result<Timestamp, Error> {
        self.timestamp(meta::window)
    }
}
