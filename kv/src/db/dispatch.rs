//! Passes each request, from another node or from this one, to the component that handles it.

use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt;
use futures::future::BoxFuture;
use pontoon_raft::{LogPosition, ReplicaId};

use crate::cluster::{Call, CallAnswer, Feature, OpenReplica};
use crate::db::node::Node;
use crate::error::Error;
use crate::oracle::OracleReading;
use crate::range::Refusal;
use crate::routing::CallHandler;
use crate::txn::as_millis;

/// Timeout for draining a node's leaderships.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

impl Node {
    /// Handles a request from another node or from this one.
    pub fn answer(&self, call: Call) -> BoxFuture<'_, Result<CallAnswer, Refusal>> {
        Box::pin(self.dispatch(call).map_err(|refusal| {
            match refusal {
                // An earlier release cannot decode that variant.
                Refusal::Error(Error::Damaged { message })
                    if !self
                        .router
                        .view_cache
                        .cluster_version()
                        .supports(Feature::Repairs) =>
                {
                    Error::Storage { message }.into()
                }
                refusal => refusal,
            }
        }))
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each request")]
    async fn dispatch(&self, call: Call) -> Result<CallAnswer, Refusal> {
        match call {
            Call::Range {
                range,
                from,
                request,
            } => self
                .router
                .serve(range, from, request)
                .await
                .map(CallAnswer::Range),
            Call::Now { count } => {
                self.router.check_coordinator()?;
                Ok(CallAnswer::Now(self.store.oracle.next_block(count).await?))
            }
            Call::NowWithLease { count } => {
                self.router.check_coordinator()?;
                Ok(
                    match self.store.oracle.next_block_with_lease(count).await? {
                        (now, Some(lease)) => CallAnswer::Leased(now, lease),
                        (now, None) => CallAnswer::Now(now),
                    },
                )
            }
            Call::CatalogTimestamp => {
                self.router.check_coordinator()?;
                let catalog_changed_at = self.store.oracle.next_for_catalog_change().await?;
                Ok(CallAnswer::Now(OracleReading::with_unknown_catalog(
                    catalog_changed_at,
                )))
            }
            Call::Join(candidate) => self.coordinator.admit(candidate, None).await,
            // The layer that signs certificates intercepts this request and calls `admit_by_token`.
            Call::JoinByToken { .. } => Err(Refusal::Error(Error::Unavailable {
                message: "the nodes of this cluster have no certificates".into(),
            })),
            Call::StoreToken { hash, ttl_ms } => {
                self.coordinator.store_token(&hash, ttl_ms).await?;
                Ok(CallAnswer::Done)
            }
            Call::Heartbeat(report) => self.coordinator.receive_whole(report, false).await,
            Call::RelayedHeartbeat(report) => self.coordinator.receive_whole(report, true).await,
            Call::HeartbeatChanges {
                changes,
                is_relayed,
            } => self.coordinator.receive_changes(changes, is_relayed).await,
            Call::Open(request) => self.open_replica(request).await,
            Call::Close {
                range,
                replica,
                membership,
            } => self.close_replica(range, replica, membership).await,
            // A membership change, leadership transfer, split or merge of a range that this node leads.
            Call::ChangeRange(change) => Box::pin(self.store.change_range(change))
                .await
                .map(|()| CallAnswer::Done),
            Call::AwaitFrozen(frozen) => {
                self.store.await_frozen(&frozen.descriptor()).await?;
                Ok(CallAnswer::Done)
            }
            Call::IsMerged { range } => Ok(CallAnswer::Merged(self.store.is_merged(range)?)),
            Call::Overview => self.coordinator.overview().await.map(CallAnswer::Overview),
            Call::Watch(request) => self
                .metadata
                .watch_local(&request)
                .await
                .map(CallAnswer::Watched),
            Call::SetNodeState { node, state } => {
                self.coordinator.set_node_state(node, state).await?;
                Ok(CallAnswer::Done)
            }
            Call::Operate(operator_request) => {
                self.coordinator.operate_range(operator_request).await?;
                Ok(CallAnswer::Done)
            }
            Call::OpenTxns(txns) => {
                let open = txns
                    .into_iter()
                    .filter(|txn| self.txn_context.is_open(*txn));
                Ok(CallAnswer::OpenTxns(open.collect()))
            }
            Call::OldestRead => Ok(CallAnswer::OldestRead(self.txn_context.active.oldest())),
            Call::BlockersOf(owner) => Ok(CallAnswer::Blocked(
                self.txn_context.blockers_of_own(&owner).await,
            )),
            Call::HeartbeatAgeOf(node) => {
                let age = self.coordinator.time_since_heartbeat(node)?;
                Ok(CallAnswer::HeartbeatAge(as_millis(age)))
            }
            Call::IntentFreeSpans(started_before) => Ok(CallAnswer::Spans(
                self.store.intent_free_spans(started_before).await,
            )),
            // Erases all versions in `span`, which no transaction that starts at or after `at` uses.
            Call::Discard { span, at } => Ok(CallAnswer::DiscardComplete(
                self.store.discard_local(span, at).await?,
            )),
            Call::DiskFull(node) | Call::ReserveExhausted(node) => {
                self.store
                    .note_full(node, matches!(call, Call::ReserveExhausted(_)));
                Ok(CallAnswer::Done)
            }
            Call::Clock => Ok(CallAnswer::Clock(self.store.oracle.clock.report())),
            Call::ChangeClock(to) => {
                Ok(CallAnswer::Clock(self.coordinator.change_clock(to).await?))
            }
            Call::Notice(notice) => Ok(CallAnswer::Notice(self.store.answer_notice(notice))),
            Call::Locks => Ok(CallAnswer::Locks(self.txn_context.local_locks())),
            Call::TransferLocks { range, locks } => {
                let replica = self.router.ranges.of(range).ok_or(Refusal::NotServed)?;
                replica.state().inherit_locks(locks);
                Ok(CallAnswer::Done)
            }
            Call::SoundReplicas => Ok(CallAnswer::Replicas(self.store.sound_replicas())),
            Call::Compare {
                range,
                generation,
                from,
            } => Box::pin(self.store.compare_piece(range, generation, from))
                .await
                .map(CallAnswer::Compared),
            Call::Digest { range, replica, id } => {
                let digest = self.store.digest(range, replica, id);
                digest.await.map(CallAnswer::Digest)
            }
            Call::RemoveDamaged { range, replica } => self.remove_damaged(range, replica).await,
            Call::Introduce(view) => {
                self.coordinator.learn(view).await;
                Ok(CallAnswer::Done)
            }
            Call::Drain => {
                let remaining = self.store.drain(DRAIN_TIMEOUT).await;
                Ok(CallAnswer::Drained(remaining as u64))
            }
        }
    }

    /// Opens a replica even if the request is cancelled. Answers `Closed` if this store has removed that
    /// replica permanently.
    async fn open_replica(&self, request: OpenReplica) -> Result<CallAnswer, Refusal> {
        let store = Arc::clone(&self.store);
        let open = async move { store.open_member(&request).await };
        let opened = self.router.runtime.run_to_completion(open).await?;
        Ok(opened.map_or(CallAnswer::Closed, CallAnswer::Opened))
    }

    /// Removes a replica whose rows are wrong, even if the request is cancelled.
    async fn remove_damaged(&self, range: u64, replica: ReplicaId) -> Result<CallAnswer, Refusal> {
        let store = Arc::clone(&self.store);
        let remove = async move { store.remove_damaged(range, replica).await };
        self.router.runtime.run_to_completion(remove).await?;
        Ok(CallAnswer::Done)
    }

    /// Stops a replica that is no longer a member of its range, and deletes its data. `removed_at` is the log
    /// position of a membership that excludes it, if the sender knows one.
    async fn close_replica(
        &self,
        range: u64,
        replica: ReplicaId,
        removed_at: Option<LogPosition>,
    ) -> Result<CallAnswer, Refusal> {
        let store = Arc::clone(&self.store);
        let close = async move { store.close_member(range, replica, removed_at).await };
        self.router.runtime.run_to_completion(close).await?;
        Ok(CallAnswer::Done)
    }
}

impl CallHandler for Node {
    fn handle(&self, call: Call) -> BoxFuture<'_, Result<CallAnswer, Refusal>> {
        self.answer(call)
    }
}
