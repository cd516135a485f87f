//! Raises the [`ClusterVersion`]. Each node takes these steps until it has reached its latest version:
//!
//! 1. It announces that version in its node row.
//! 2. When all members announce a version above the cluster's, the node marks its data directory for the lowest of
//!    them. Earlier releases then refuse the directory. The node also writes its *upgrade mark* to the system range.
//! 3. The transaction that finds the marks of all members writes the version. The other nodes read it.
//!
//! Invariant: the version rises only when no member can run an earlier release on its directory. A join reads
//! the version and writes a node row, and step 3 does the reverse, so the two are serialized.
//!
//! A member is a node that is not decommissioned, whether it is alive or not.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use pontoon_raft::NodeId;

use crate::cluster::{ClusterVersion, Feature, NodeState};
use crate::coordinator::{read_cluster_version, read_node_rows};
use crate::db::{Db, Node};
use crate::error::Error;
use crate::events::EventKind;
use crate::keys::{self, meta};
use crate::shell::DataDirectory;
use crate::storage::{Space, WriteBatch};
use crate::txn::{Txn, TxnOptions};

const LATEST: ClusterVersion = ClusterVersion::LATEST;
/// The interval between attempts, and so the time by which connected nodes learn of a new version apart.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum number of immediate retries after a conflict.
const CONFLICTS_MAX: usize = 16;

/// The state of a node that has not reached its latest version.
pub(super) struct PendingUpgrade {
    pub(super) directory: Arc<DataDirectory>,
    /// The version that the directory is marked for and has stored.
    pub(super) reached: ClusterVersion,
    /// The node creates the cluster, so the first version is no upgrade.
    pub(super) is_new_cluster: bool,
}

impl Db {
    /// The cluster version as this node knows it. It never falls, and may lag behind that of other nodes.
    pub fn cluster_version(&self) -> ClusterVersion {
        self.node().router.view_cache.cluster_version()
    }

    /// Whether every node of the cluster understands the feature. Once true, it stays true.
    pub fn supports(&self, feature: Feature) -> bool {
        self.cluster_version().supports(feature)
    }

    /// Reads the cluster version, and raises it if only this node has held it back.
    ///
    /// # Errors
    /// [`Error::Unavailable`] without a majority; [`Error::NotAdmitted`] if this release is too old.
    pub async fn refresh_cluster_version(&self) -> Result<(), Error> {
        self.node().try_upgrade().await
    }
}

/// Attempts the upgrade until it is complete or the node is dropped.
pub(super) async fn run(node: Weak<Node>) {
    while let Some(strong) = node.upgrade() {
        if let Err(error) = strong.try_upgrade().await {
            tracing::debug!(%error, "could not read the cluster version, will retry");
        }
        if strong.pending_upgrade.lock().await.is_none() {
            return;
        }
        let runtime = strong.router.runtime.clone();
        drop(strong);
        runtime.sleep(POLL_INTERVAL).await;
    }
}

impl Node {
    /// Takes the steps that are possible now. Fails only if the version stays unknown: a node with a full
    /// disk must still start.
    pub(super) fn try_upgrade(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let mut pending = self.pending_upgrade.lock().await;
            let Some(upgrade) = pending.as_mut() else {
                return Ok(());
            };
            for _ in 0..CONFLICTS_MAX {
                let txn = Txn::begin(&self.txn_context, TxnOptions::default()).await?;
                let stored = read_cluster_version(&txn).await?;
                stored.admit(LATEST)?;
                self.router.view_cache.learn_cluster_version(stored);
                match self.upgrade_from(stored, txn, upgrade).await {
                    Ok(reached) => upgrade.reached = reached,
                    Err(error) if error.is_retryable() => continue,
                    Err(error) => tracing::debug!(%error, "could not upgrade, will retry"),
                }
                break;
            }
            pending.take_if(|upgrade| upgrade.reached >= LATEST);
            Ok(())
        })
    }

    /// Steps 2 and 3, in the transaction that has read `stored`. Returns the version that this node has reached.
    async fn upgrade_from(
        &self,
        stored: ClusterVersion,
        txn: Txn,
        pending: &PendingUpgrade,
    ) -> Result<ClusterVersion, Error> {
        let others = self.other_members(&txn).await?;
        let target = others.values().copied().fold(LATEST, Ord::min).max(stored);
        if target <= pending.reached {
            return Ok(pending.reached);
        }
        let directory = Arc::clone(&pending.directory);
        let mark = move || directory.mark_format(target.0);
        self.router.runtime.try_blocking(mark).await?;
        if stored < target {
            let mut all_are_marked = true;
            for node in others.keys() {
                all_are_marked &= is_marked(&txn, *node, target).await?;
            }
            if all_are_marked {
                let key = keys::setting_key(ClusterVersion::SETTING);
                txn.put(key.into(), target.to_string().into())?;
                if !pending.is_new_cluster {
                    let message =
                        format!("the cluster version has risen from {stored} to {target}");
                    txn.record_event(EventKind::Upgrade, None, &message).await?;
                }
            } else if !is_marked(&txn, self.id(), target).await? {
                let key = keys::upgrade_mark_key(self.id().0);
                txn.put(key.into(), target.to_string().into())?;
            }
            txn.commit().await?;
            if !all_are_marked {
                return Ok(pending.reached);
            }
        }
        self.router.view_cache.learn_cluster_version(target);
        let mut batch = WriteBatch::default();
        let encoded = target.to_string().into_bytes();
        batch.put(Space::Meta, meta::CLUSTER_VERSION, encoded);
        // Needs no sync: a start that finds an earlier version reads the system range again.
        self.store.write_engine(batch).await?;
        if !others.is_empty() {
            tracing::info!("the cluster is at version {target}");
        }
        Ok(target)
    }

    /// The latest version that each other member supports.
    async fn other_members(&self, txn: &Txn) -> Result<BTreeMap<NodeId, ClusterVersion>, Error> {
        // A cluster's first node is in the view before it has written its row. Stored rows take precedence.
        let viewed = self.router.view().nodes.into_iter().map(|node| node.row);
        let mut members = BTreeMap::new();
        for row in viewed.chain(read_node_rows(txn).await?) {
            let node = row.node_store.node;
            match row.state == NodeState::Gone || node == self.id() {
                true => members.remove(&node),
                false => members.insert(node, row.supported_version()),
            };
        }
        Ok(members)
    }
}

async fn is_marked(txn: &Txn, node: NodeId, version: ClusterVersion) -> Result<bool, Error> {
    let mark = txn.get(&keys::upgrade_mark_key(node.0)).await?;
    Ok(ClusterVersion::decode(mark.as_deref())? >= version)
}
