//! Records the [events](crate::events) of nodes that are lost and back, and of a lost majority.
//!
//! The coordinator records a lost node. Liveness is not durable, so a row marks each node that the log calls lost.
//! Invariant: the row and the event are written together, so each absence has one beginning and one end in the log,
//! whichever nodes coordinate meanwhile.
//!
//! Without a majority there is no coordinator. Each node therefore also times the answers to its own heartbeats, and
//! queues the beginning and the end of a long silence.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use pontoon_raft::NodeId;

use crate::cluster::{Feature, NodeState, NodeStatus};
use crate::coordinator::Coordinator;
use crate::coordinator::reports::HEARTBEAT_TIMEOUT;
use crate::coordinator::state::Leading;
use crate::error::{Error, shutting_down};
use crate::events::EventKind;
use crate::keys;
use crate::txn::{ScanOptions, Txn, TxnOptions};

/// The interval between checks.
const INTERVAL: Duration = Duration::from_millis(500);
/// A longer silence of the coordinator is a lost majority. An election is over sooner.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The nodes that the log calls lost, as read in one term of the coordinator.
struct AbsentNodes {
    term: u64,
    nodes: BTreeSet<NodeId>,
    /// When each member was first seen in the term. A node that has just joined has sent no heartbeat yet.
    first_seen: BTreeMap<NodeId, Duration>,
}

/// Records lost nodes and their return, while this node coordinates.
pub(crate) async fn record_lost_nodes(coordinator: Weak<Coordinator>) {
    let mut absent = None;
    while let Some(strong) = coordinator.upgrade() {
        if let Err(error) = strong.record_changes_of_liveness(&mut absent).await {
            absent = None;
            tracing::debug!(%error, "could not record the liveness of nodes, will retry");
        }
        let runtime = strong.runtime.clone();
        drop(strong);
        runtime.sleep(INTERVAL).await;
    }
}

/// Records the times in which this node reaches no majority. It waits for nothing but its timer.
pub(crate) async fn record_lost_majority(coordinator: Weak<Coordinator>) {
    // The last answer before the current silence, once that is recorded.
    let mut silent_since = None;
    while let Some(strong) = coordinator.upgrade() {
        let (router, answered) = (&strong.router, *strong.heartbeat_answered_at.lock());
        let (node, now) = (router.id(), strong.runtime.monotonic());
        let silence = now.saturating_sub(answered);
        match silent_since {
            None if silence > SILENCE_MAX && strong.has_other_members() => {
                silent_since = Some(answered);
                let message = format!("{node} reaches no majority of the cluster");
                let queue = &router.event_queue;
                queue.record_past(EventKind::MajorityLost, &message, None, silence);
            }
            Some(since) if answered > since => {
                silent_since = None;
                let seconds = answered.saturating_sub(since).as_secs();
                let message = format!("{node} reaches a majority again, after {seconds} s");
                router.record_event(EventKind::MajorityBack, message);
            }
            _ => {}
        }
        let runtime = strong.runtime.clone();
        drop(strong);
        runtime.sleep(INTERVAL).await;
    }
}

impl Coordinator {
    fn has_other_members(&self) -> bool {
        let is_other = |status: &NodeStatus| {
            status.row.state != NodeState::Gone && status.row.node_store.node != self.router.id()
        };
        self.router.view().nodes.iter().any(is_other)
    }

    async fn begin_own_txn(&self) -> Result<Txn, Error> {
        let txn = self.txn_context.internal_txn(TxnOptions::default()).await?;
        txn.ok_or_else(shutting_down)
    }

    async fn read_absent_nodes(&self) -> Result<BTreeSet<NodeId>, Error> {
        let txn = self.begin_own_txn().await?;
        let mut scan = txn.scan(keys::absent_node_span(), ScanOptions::default());
        let mut nodes = BTreeSet::new();
        while let Some(batch) = scan.next_batch().await? {
            let ids = batch.iter().filter_map(|(key, _)| key.last_chunk());
            nodes.extend(ids.map(|id| NodeId(u64::from_be_bytes(*id))));
        }
        Ok(nodes)
    }

    async fn record_changes_of_liveness(
        &self,
        absent: &mut Option<AbsentNodes>,
    ) -> Result<(), Error> {
        let version = self.router.view_cache.cluster_version();
        if !version.supports(Feature::Events) || self.router.view_cache.node_count() < 2 {
            return Ok(());
        }
        let Ok(Leading { system, term, now }) = self.lead() else {
            return Ok(());
        };
        let absent = match absent {
            Some(absent) if absent.term == term => absent,
            _ => {
                let nodes = self.read_absent_nodes().await?;
                absent.insert(AbsentNodes {
                    term,
                    nodes,
                    first_seen: BTreeMap::new(),
                })
            }
        };
        for status in self.view_of(&system).nodes {
            let node = status.row.node_store.node;
            let was_absent = absent.nodes.contains(&node);
            let first_seen = *absent.first_seen.entry(node).or_insert(now);
            // A new coordinator calls every node alive at first, so only a heartbeat ends an absence.
            let is_absent = match status.alive {
                _ if status.row.state == NodeState::Gone || node == self.router.id() => false,
                true => was_absent && !self.term_state.has_report_of(node),
                false => was_absent || now.saturating_sub(first_seen) > HEARTBEAT_TIMEOUT,
            };
            if is_absent != was_absent {
                self.record_absence(&status, is_absent).await?;
                match is_absent {
                    true => absent.nodes.insert(node),
                    false => absent.nodes.remove(&node),
                };
            }
        }
        Ok(())
    }

    /// Records the beginning or the end of a node's absence, unless the log has it.
    async fn record_absence(&self, status: &NodeStatus, is_absent: bool) -> Result<(), Error> {
        let (node, address) = (status.row.node_store.node, &status.row.rpc);
        let txn = self.begin_own_txn().await?;
        let key = keys::absent_node_key(node.0);
        if txn.get(&key).await?.is_some() == is_absent {
            return Ok(());
        }
        match is_absent {
            true => txn.put(key.into(), Bytes::new())?,
            false => txn.delete(key.into())?,
        }
        let (kind, what) = match (is_absent, status.stopping) {
            (true, true) => (EventKind::NodeStopped, "has shut down"),
            (true, false) => (EventKind::NodeLost, "is lost: it sends no heartbeats"),
            (false, _) => (EventKind::NodeBack, "is back"),
        };
        // The removal of a node is an event of its own.
        if status.row.state != NodeState::Gone {
            let message = format!("{node} at {address} {what}");
            txn.record_event(kind, None, &message).await?;
        }
        txn.commit().await.map(drop)
    }
}
