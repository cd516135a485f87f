//! Sends this node's heartbeats to the coordinator (the leader of the system range), relays those of other
//! nodes, and installs the cluster view in the response: the nodes, their addresses and their liveness.
//!
//! Every node has a [`Coordinator`] struct, whether or not that node is currently the coordinator.

use std::sync::Weak;
use std::time::Duration;

use futures::future::join_all;
use pontoon_raft::NodeId;

use crate::cluster::{
    Call, CallAnswer, DEFAULT_REPLICAS, Feature, PeerError, Peers, Recipient, Report,
    ReportChanges, View,
};
use crate::coordinator::Coordinator;
use crate::coordinator::locations::LocationPublisher;
use crate::coordinator::state::Leading;
use crate::error::Error;
use crate::keys::meta;
use crate::range::Refusal;
use crate::storage::{Space, WriteBatch};

/// The heartbeat interval.
const INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for a heartbeat request.
const RPC_TIMEOUT: Duration = Duration::from_millis(1_000);
/// Timeout for a forwarded heartbeat; the original sender waits for [`RPC_TIMEOUT`].
const RELAY_TIMEOUT: Duration = Duration::from_millis(700);
/// How long a starting node waits to appear in the coordinator's view.
const INTRODUCTION_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval of its heartbeats during that wait.
const INTRODUCTION_INTERVAL: Duration = Duration::from_millis(100);

/// Sends heartbeats until the node is dropped.
///
/// Invariant: a heartbeat waits for no transaction, so a busy node does not count as lost.
pub(crate) async fn send_heartbeats(coordinator: Weak<Coordinator>) {
    let publisher = LocationPublisher::default();
    loop {
        {
            let Some(coordinator) = coordinator.upgrade() else {
                return;
            };
            if coordinator.router.troubles.is_withdrawn() {
                // It counts as down, so that its replicas are replaced in the end. A majority answers its watchdog.
                *coordinator.heartbeat_answered_at.lock() = coordinator.runtime.monotonic();
            } else {
                let report = coordinator.store.report();
                publisher.start(&coordinator.txn_context, &report.leads);
                coordinator.send_heartbeat(report).await;
            }
        }
        let Some(strong) = coordinator.upgrade() else {
            return;
        };
        let (runtime, interval) = (
            strong.runtime.clone(),
            strong.router.longer_if_standalone(INTERVAL),
        );
        drop(strong);
        runtime.sleep(interval).await;
    }
}

impl Coordinator {
    /// See [`crate::Node::introduce`].
    pub(crate) async fn introduce(&self) {
        let (me, cache) = (self.router.id(), &self.router.view_cache);
        if !cache.has_peers(me) || !cache.cluster_version().supports(Feature::Introductions) {
            return;
        }
        let listed = async {
            // The cached view does not tell: that of a join or a restart lists this node in any case.
            while !self.send_heartbeat(self.store.report()).await {
                self.runtime.sleep(INTRODUCTION_INTERVAL).await;
            }
        };
        if self
            .runtime
            .timeout(INTRODUCTION_TIMEOUT, listed)
            .await
            .is_none()
        {
            tracing::warn!("no coordinator answers yet; the other nodes learn of this one later");
            return;
        }
        let others = cache.alive().into_iter().filter(|node| *node != me);
        let tell = |node| async move {
            let call = Call::Introduce(cache.view());
            if self.router.try_call_node(node, call).await.is_none() {
                tracing::warn!("node {node} does not answer; it learns of this node later");
            }
        };
        join_all(others.map(tell)).await;
    }

    /// Sends a heartbeat to the coordinator, which may be this node. The response updates the cluster view
    /// and renews the node's lease, which keeps its session locks (advisory locks) valid.
    /// Returns whether the response lists this node.
    async fn send_heartbeat(&self, report: Report) -> bool {
        let sent_at = self.runtime.monotonic();
        let led_system_replica = self
            .router
            .system_replica()
            .filter(|system| system.leadership().is_some());
        let response = match (led_system_replica, &self.router.peers) {
            (Some(_), _) => self.receive_report(report),
            (None, Some(peers)) => {
                let Some(recipient) = self.router.next_coordinator() else {
                    return false;
                };
                let called = self.call_with(peers.as_ref(), &recipient, report);
                match self.runtime.timeout(RPC_TIMEOUT, called).await {
                    Some(Ok(CallAnswer::View(view))) => {
                        self.router.coordinator_hint.found(view.coordinator);
                        Ok(view)
                    }
                    Some(Err(PeerError::Refused(Refusal::NotLeader(leader)))) => {
                        let redirect = leader.map(|leader| leader.node_store.node);
                        self.router
                            .coordinator_hint
                            .redirected(&recipient, redirect);
                        return false;
                    }
                    _ => {
                        self.router.coordinator_hint.failed(&recipient);
                        return false;
                    }
                }
            }
            (None, None) => return false,
        };
        match response {
            Ok(view) => {
                self.txn_context.renew_lease(sent_at);
                *self.heartbeat_answered_at.lock() = self.runtime.monotonic();
                let mut rows = view.nodes.iter().map(|status| &status.row);
                let is_listed = rows.any(|row| row.node_store == self.router.me.node_store);
                self.learn(view).await;
                is_listed
            }
            Err(refusal) => {
                tracing::debug!(error = %crate::range::into_error(refusal), "heartbeat failed");
                false
            }
        }
    }

    /// Sends a report, or its changes if the coordinator knows an earlier one.
    async fn call_with(
        &self,
        peers: &dyn Peers,
        recipient: &Recipient,
        report: Report,
    ) -> Result<CallAnswer, PeerError> {
        let version = self.router.view_cache.cluster_version();
        if !version.supports(Feature::HeartbeatChanges) {
            return peers.call(recipient.clone(), Call::Heartbeat(report)).await;
        }
        // After any failure, the next heartbeat is whole.
        let mut known = self.acknowledged_report.lock().take();
        loop {
            let is_whole = known.is_none();
            let (changes, sent) = ReportChanges::since(known.take(), report.clone());
            let call = Call::HeartbeatChanges {
                changes,
                is_relayed: false,
            };
            match peers.call(recipient.clone(), call).await? {
                CallAnswer::Heard(view, receipt) => {
                    *self.acknowledged_report.lock() = Some((receipt, sent));
                    return Ok(CallAnswer::View(view));
                }
                CallAnswer::UnknownBase if !is_whole => {}
                other => return Ok(other),
            }
        }
    }

    /// Records the heartbeat of a node before [`Feature::HeartbeatChanges`].
    pub(crate) async fn receive_whole(
        &self,
        report: Report,
        is_relayed: bool,
    ) -> Result<CallAnswer, Refusal> {
        let from = report.row.node_store.node;
        match self.receive_report(report.clone()) {
            Err(refusal) if !is_relayed => {
                self.relay(refusal, from, Call::RelayedHeartbeat(report))
                    .await
            }
            response => response.map(CallAnswer::View),
        }
    }

    /// Records another node's heartbeat.
    pub(crate) async fn receive_changes(
        &self,
        changes: ReportChanges,
        is_relayed: bool,
    ) -> Result<CallAnswer, Refusal> {
        match self.lead() {
            Ok(Leading { system, now, .. }) => {
                Ok(match self.term_state.note_changes(changes, now) {
                    Some(receipt) => CallAnswer::Heard(self.view_of(&system), receipt),
                    None => CallAnswer::UnknownBase,
                })
            }
            Err(refusal) if is_relayed => Err(refusal),
            Err(refusal) => {
                let from = changes.changed.row.node_store.node;
                self.relay(
                    refusal,
                    from,
                    Call::HeartbeatChanges {
                        changes,
                        is_relayed: true,
                    },
                )
                .await
            }
        }
    }

    /// Forwards a refused heartbeat to the coordinator: the sender and the coordinator may not know each other's
    /// current address.
    async fn relay(
        &self,
        refusal: Refusal,
        from: NodeId,
        call: Call,
    ) -> Result<CallAnswer, Refusal> {
        if let (Refusal::NotLeader(Some(leader)), Some(peers)) = (&refusal, &self.router.peers)
            && leader.node_store.node != from
        {
            let called = peers.call(Recipient::Node(leader.node_store.node), call);
            if let Some(Ok(answer)) = self.runtime.timeout(RELAY_TIMEOUT, called).await {
                return Ok(answer);
            }
        }
        Err(refusal)
    }

    /// Installs the coordinator's view and persists it for restarts.
    pub(crate) async fn learn(&self, view: View) {
        // A new coordinator has not loaded the node rows yet.
        if view.nodes.is_empty() {
            return;
        }
        let coordinator = view.coordinator;
        let changed = self.router.view_cache.learn(view);
        // It also issues all timestamps. Among three nodes, its share of the appends would fall to a single other one.
        let is_large = self.router.view_cache.data_nodes() > DEFAULT_REPLICAS.into();
        self.store.host.spare(is_large.then_some(coordinator));
        self.wake_ranges_of_dead_leaders();
        if !changed {
            return;
        }
        if let Err(error) = self.persist_view().await {
            tracing::warn!("could not store the addresses of the other nodes: {error}");
        }
    }

    /// Wakes quiescent ranges whose leader's node is down, so that they elect a leader before the
    /// next request.
    fn wake_ranges_of_dead_leaders(&self) {
        for replica in self.router.replicas() {
            let group = replica.group();
            if !group.is_quiescent() {
                continue;
            }
            let leader = group.leader_hint().map(|leader| leader.node_store.node);
            if leader.is_some_and(|node| {
                node != self.router.me.node_store.node && !self.router.view_cache.is_alive(node)
            }) {
                group.wake();
            }
        }
    }

    async fn persist_view(&self) -> Result<(), Error> {
        let mut batch = WriteBatch::default();
        batch.put(
            Space::Meta,
            meta::VIEW_CACHE,
            self.router.view_cache.encode()?,
        );
        self.store.write_engine(batch).await?;
        // The view seldom changes, so a sync is affordable. After a restart at a new address, the stored
        // addresses of its peers may be this node's only way back into the cluster.
        self.store.sync_engine().await
    }
}
