//! The start of a node whose store is damaged: it empties the store for a [rebuild](crate::store::stage_emptied), or
//! refuses to start if no other node can supply the data.
//!
//! Invariant: a store is emptied only after the other nodes have shown that each range has a leader and a majority
//! without it, and only by a process that has not opened it.

use std::sync::Arc;
use std::time::Duration;

use pontoon_raft::NodeId;

use crate::cluster::{ClusterVersion, Feature, Peers, ViewCache};
use crate::config::DbConfig;
use crate::db::ClusterOptions;
use crate::db::node_record::{NodeRecord, RecordedNode, StoreCondition};
use crate::db::open::Identity;
use crate::error::Error;
use crate::keys::meta;
use crate::shell::Runtime;
use crate::storage::{Engine, FjallEngine, Space, WriteBatch};
use crate::store::{SpareCheck, stage_emptied};

/// The pause between two questions to the other nodes.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The part of [`ClusterOptions`] that reaches the other nodes.
struct ClusterContact {
    peers: Arc<dyn Peers>,
    view_cache: Arc<ViewCache>,
    identify: Arc<dyn Fn(u64, NodeId) + Send + Sync>,
    explain_wait: Arc<dyn Fn(String) + Send + Sync>,
}

/// What the start of a damaged store needs.
pub(super) struct DamagedStart {
    runtime: Runtime,
    record: Arc<NodeRecord>,
    config: DbConfig,
    contact: Option<ClusterContact>,
}

/// Why the other nodes cannot rebuild the store of `node`, whatever their state.
pub(super) fn why_irreplaceable(view_cache: &ViewCache, node: NodeId) -> Option<&'static str> {
    let members = view_cache.system_members();
    let others = members
        .iter()
        .filter(|member| member.node_store.node != node);
    if 2 * others.count() <= members.len() {
        return Some("No majority of other nodes holds its data");
    }
    let supports = view_cache.cluster_version().supports(Feature::Repairs);
    (!supports).then_some(
        "The other nodes rebuild a store only once all run this release; until then, remove this node from \
         the cluster and join a new one",
    )
}

fn refusal(damage: &str, why: &str) -> Error {
    let message = format!(
        "{damage}\n\
         The node does not start, since it could give wrong answers. {why}.\n\
         To restore a backup, start a node on an empty directory and run `pontoon restore`. Without a backup, \
         `pontoon salvage` recovers the data if the Raft log or a journal is damaged. If a table is, --allow-damage starts the \
         node, so that the rest can be dumped."
    );
    Error::Damaged { message }
}

impl DamagedStart {
    pub(super) fn new(
        runtime: &Runtime,
        record: &Arc<NodeRecord>,
        config: &DbConfig,
        options: Option<&ClusterOptions>,
    ) -> Self {
        Self {
            runtime: runtime.clone(),
            record: Arc::clone(record),
            config: config.clone(),
            contact: options.map(|options| ClusterContact {
                peers: Arc::clone(&options.peers),
                view_cache: Arc::clone(&options.view_cache),
                identify: Arc::clone(&options.identify),
                explain_wait: Arc::clone(&options.explain_wait),
            }),
        }
    }

    /// Handles the `damage` that has kept the store from opening. Its threads may still run, so the process marks
    /// the store and starts anew. Returns only to refuse.
    pub(super) async fn give_up_store(&self, damage: String) -> Error {
        if let Err(error) = self.wait_until_spare(&damage).await {
            return error;
        }
        let record = Arc::clone(&self.record);
        let mark = move || record.set_condition(StoreCondition::Unusable(damage));
        match self.runtime.try_blocking(mark).await {
            Ok(()) => (self.config.restart_process)(),
            Err(error) => error,
        }
    }

    /// Empties the store if an earlier run has marked it. Must precede its opening.
    pub(super) async fn empty_if_marked(&self) -> Result<(), Error> {
        let condition = self.record.read().map(|recorded| recorded.condition);
        let Some(StoreCondition::Unusable(damage)) = condition else {
            return Ok(());
        };
        let (recorded, identity) = self.wait_until_spare(&damage).await?;
        tracing::warn!("the store is emptied, and rebuilt from the other nodes: {damage}");
        let (record, config) = (Arc::clone(&self.record), self.config.engine);
        let empty = move || {
            record.files.set_replicas_aside()?;
            let engine = FjallEngine::open(&record.files.engine_path(), config)?;
            let mut batch = WriteBatch::default();
            batch.put(Space::Meta, meta::STORE, identity.as_joined().encode());
            batch.put(Space::Meta, meta::VIEW_CACHE, recorded.view);
            let version = recorded.cluster_version.to_string();
            batch.put(Space::Meta, meta::CLUSTER_VERSION, version);
            stage_emptied(&damage, &mut batch);
            engine.write(batch)?;
            engine.persist()?;
            record.set_condition(StoreCondition::Sound)
        };
        self.runtime.try_blocking(empty).await
    }

    /// Waits, without a limit, until the cluster can do without this node's replicas.
    async fn wait_until_spare(&self, damage: &str) -> Result<(RecordedNode, Identity), Error> {
        let (Some(recorded), Some(contact)) = (self.record.read(), &self.contact) else {
            return Err(refusal(
                damage,
                "It knows of no other node that holds its data. If it does belong to a cluster, remove it from the \
                 cluster and join a new node, and do none of the following",
            ));
        };
        let identity = Identity::decode(recorded.identity.clone())?;
        let (node, view_cache) = (identity.node_store.node, &*contact.view_cache);
        view_cache.restore(&recorded.view)?;
        view_cache.learn_cluster_version(ClusterVersion(recorded.cluster_version));
        if let Some(why) = why_irreplaceable(view_cache, node) {
            return Err(refusal(damage, why));
        }
        (contact.identify)(identity.cluster, node);
        let check = SpareCheck {
            runtime: &self.runtime,
            peers: &*contact.peers,
            view_cache,
            node,
        };
        while let Some(why) = check.why_needed_while_down().await {
            let wait = format!(
                "The store is rebuilt as soon as the other nodes can do without it, but {why}. If a majority is \
                 lost for good, use `pontoon salvage` or restore a backup"
            );
            tracing::error!("{damage}. {wait}");
            (contact.explain_wait)(format!("A file is damaged, which the log names. {wait}."));
            self.runtime.sleep(RETRY_DELAY).await;
        }
        Ok((recorded, identity))
    }
}
