//! [`Network`]: the RPC client of a node, and the transport of its Raft, key-value and SQL layers.
//!
//! It keeps one link (a connection that reopens on demand) per peer and traffic class. While a link is down,
//! requests are relayed through a third node.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use pontoon_kv::cluster::{Call, CallAnswer, PeerError, Peers, Recipient, ViewCache};
use pontoon_raft::transport::{Envelope, Reply};
use pontoon_raft::{NodeId, Transport, TransportError};
use pontoon_sql::exec::peers::SqlTransport;
use tokio::runtime::Handle;

use super::class::{Class, ClassStats, Counters};
use super::exchange::DeliveryError;
use super::handshake::Identity;
use super::link::{Link, LinkContext, Target};
use super::message::{Answer, Operation, OperationResult, RpcRequest};
use super::permanent_failure::PermanentFailure;

/// The idle timeout of a connection.
const IDLE_TIME_MAX: Duration = Duration::from_secs(600);

/// Sends requests to other nodes. Clones share the connections, which close when the last is dropped.
#[derive(Clone)]
pub(crate) struct Network {
    inner: Arc<Inner>,
}

struct Inner {
    link_context: LinkContext,
    links: RwLock<HashMap<(Target, Class), Arc<Link>>>,
    /// The next request id.
    next_id: AtomicU64,
    counters: [(Class, Arc<Counters>); Class::ALL.len()],
}

impl Network {
    /// A client that identifies as `identity` and resolves nodes through `view_cache`. Its connections run on the
    /// current runtime.
    pub(crate) fn new(view_cache: Arc<ViewCache>, identity: Arc<Identity>) -> Self {
        Self::with_idle_timeout(view_cache, identity, IDLE_TIME_MAX)
    }

    /// A client for the same node with connections of its own, which run on the runtime of their first caller.
    pub(crate) fn with_own_connections(&self) -> Self {
        Self::of(LinkContext {
            runtime: None,
            ..self.inner.link_context.clone()
        })
    }

    /// [`Self::new`] with a custom idle timeout.
    pub(super) fn with_idle_timeout(
        view_cache: Arc<ViewCache>,
        identity: Arc<Identity>,
        idle_after: Duration,
    ) -> Self {
        Self::of(LinkContext {
            view_cache,
            identity,
            idle_after,
            runtime: Handle::try_current().ok(),
        })
    }

    fn of(link_context: LinkContext) -> Self {
        Self {
            inner: Arc::new(Inner {
                link_context,
                links: RwLock::default(),
                next_id: AtomicU64::new(0),
                counters: Class::ALL.map(|class| (class, Arc::default())),
            }),
        }
    }

    /// Sends an admin request to the node at `address`.
    ///
    /// # Errors
    /// A readable message, if the operation fails or gets no response.
    pub(crate) async fn operate(
        &self,
        address: String,
        operation: Operation,
    ) -> Result<OperationResult, String> {
        let (target, class) = (Target::Address(address), Class::Data);
        let request = self
            .inner
            .ask(target, class, RpcRequest::Operate(operation));
        let reason = match request.await {
            Ok(Answer::Operate(answer)) => return answer,
            Ok(_) => "it could not answer".to_owned(),
            Err(DeliveryError::Unsent(reason) | DeliveryError::Lost(reason)) => reason.to_string(),
        };
        self.inner.counters(class).failed();
        Err(reason)
    }

    /// Whether a node responds within `wait_max`. The request asks about an empty list of transactions:
    /// it needs no quorum, and every release supports it.
    pub(crate) async fn ping(&self, recipient: Recipient, wait_max: Duration) -> bool {
        let called = self.call(recipient, Call::OpenTxns(Vec::new()));
        matches!(tokio::time::timeout(wait_max, called).await, Ok(Ok(_)))
    }

    /// Why the last attempt to open a stream to a node failed, if the cause is permanent. Only the stream of
    /// `Class::Data`, which `ping` uses, counts.
    pub(crate) fn permanent_failure(&self, recipient: Recipient) -> Option<PermanentFailure> {
        self.inner
            .link(recipient.into(), Class::Data)
            .permanent_failure()
    }

    /// Request and response counts since startup, per class.
    pub(crate) fn stats(&self) -> Vec<ClassStats> {
        let counters = self.inner.counters.iter();
        counters
            .map(|(class, counters)| counters.read(*class))
            .collect()
    }

    /// The local node's identity.
    pub(super) fn identity(&self) -> &Arc<Identity> {
        &self.inner.link_context.identity
    }

    /// The cached cluster view, for node addresses.
    pub(super) fn view_cache(&self) -> &Arc<ViewCache> {
        &self.inner.link_context.view_cache
    }

    /// Relays another node's request.
    ///
    /// Invariant: a request is relayed at most once, which rules out loops.
    pub(super) async fn relay(&self, to: NodeId, class: Class, rpc_request: RpcRequest) -> Answer {
        if matches!(rpc_request, RpcRequest::Relay { .. }) {
            return Answer::NotRelayed;
        }
        let link = self.inner.link(Target::Node(to), class);
        if link.check().is_err() {
            return Answer::NotRelayed;
        }
        match self.inner.send_direct(&link, rpc_request).await {
            Ok(answer) => Answer::Relayed(Box::new(answer)),
            Err(DeliveryError::Unsent(_)) => Answer::NotRelayed,
            Err(DeliveryError::Lost(_)) => Answer::Failed,
        }
    }

    /// Number of links that are open, being opened, or down after a failure.
    pub(crate) fn connections(&self) -> usize {
        let links = self.inner.links.read();
        links.values().filter(|link| !link.is_idle()).count()
    }
}

impl Inner {
    fn counters(&self, class: Class) -> Arc<Counters> {
        let mut all = self.counters.iter();
        all.find(|(candidate, _)| *candidate == class)
            .map(|(_, counters)| Arc::clone(counters))
            .unwrap_or_default()
    }

    /// The link to a target, created on first use. Links are never removed: an idle one is small, and there
    /// is only one per target and class.
    fn link(&self, target: Target, class: Class) -> Arc<Link> {
        let key = (target, class);
        if let Some(link) = self.links.read().get(&key) {
            return Arc::clone(link);
        }
        let mut links = self.links.write();
        let target = key.0.clone();
        Arc::clone(links.entry(key).or_insert_with(|| {
            let (context, counters) = (self.link_context.clone(), self.counters(class));
            Arc::new(Link::new(target, class, context, counters))
        }))
    }

    /// Sends a request, relayed through another node if the direct link is down. Dropping the future abandons
    /// the call.
    async fn ask(
        &self,
        target: Target,
        class: Class,
        rpc_request: RpcRequest,
    ) -> Result<Answer, DeliveryError> {
        let target_node = match target {
            Target::Node(node) => Some(node),
            Target::Address(_) => None,
        };
        let link = self.link(target, class);
        match (link.check(), target_node) {
            (Err(down), Some(node)) if link.may_relay() => {
                let relayed = self.send_via_relay(node, &link, class, rpc_request).await;
                relayed.unwrap_or(Err(down))
            }
            (Err(down), _) => Err(down),
            (Ok(()), _) => self.send_direct(&link, rpc_request).await,
        }
    }

    /// Relays a request through another node; `None` if it was certainly not delivered. `link` is the direct
    /// link to `to`, which is down.
    async fn send_via_relay(
        &self,
        to: NodeId,
        link: &Link,
        class: Class,
        rpc_request: RpcRequest,
    ) -> Option<Result<Answer, DeliveryError>> {
        let local = self.link_context.identity.node();
        let others = self.link_context.view_cache.alive().into_iter();
        let others = others.filter(|node| *node != to && *node != local);
        let relays = others.map(|node| self.link(Target::Node(node), class));
        let relays: Vec<_> = relays.filter(|relay| relay.check().is_ok()).collect();
        // Rotate among the relays: some may be partitioned from the target too.
        let turn = usize::try_from(self.next_id.load(Ordering::Relaxed)).unwrap_or_default();
        let relay = relays.get(turn.checked_rem(relays.len())?)?;
        let rpc_request = Box::new(rpc_request);
        match self
            .send_direct(relay, RpcRequest::Relay { to, rpc_request })
            .await
        {
            Ok(Answer::Relayed(answer)) => Some(Ok(*answer)),
            Ok(Answer::NotRelayed) => {
                link.suspend_relaying();
                None
            }
            Ok(_) => Some(Err(DeliveryError::Lost("it could not be forwarded".into()))),
            Err(DeliveryError::Unsent(_)) => None,
            Err(lost) => Some(Err(lost)),
        }
    }

    /// Sends a request and waits until the response arrives or the stream ends. Dropping the future abandons
    /// the call.
    async fn send_direct(
        &self,
        link: &Arc<Link>,
        rpc_request: RpcRequest,
    ) -> Result<Answer, DeliveryError> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let message = rpc_request
            .encode(id)
            .map_err(|error| DeliveryError::Unsent(error.to_string().into()))?;
        drop(rpc_request);
        link.send(id, message)?.wait().await
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        for link in self.links.get_mut().values() {
            link.close();
        }
    }
}

impl Transport for Network {
    fn send(
        &self,
        envelope: Envelope,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Reply, TransportError>> {
        let inner = Arc::clone(&self.inner);
        async move {
            let class = Class::of_envelope(&envelope);
            let node = envelope.to.node_store.node;
            let request = inner.ask(Target::Node(node), class, RpcRequest::Raft(envelope));
            let error = match tokio::time::timeout(timeout, request).await {
                Ok(Ok(Answer::Raft(answer))) => return answer.map_err(TransportError::Refused),
                Ok(Ok(_)) => unreachable(&format!("{node} could not answer")),
                Ok(Err(DeliveryError::Unsent(reason) | DeliveryError::Lost(reason))) => {
                    unreachable(&reason)
                }
                Err(_) => TransportError::Timeout,
            };
            inner.counters(class).failed();
            Err(error)
        }
        .boxed()
    }
}

impl Peers for Network {
    fn call(
        &self,
        recipient: Recipient,
        call: Call,
    ) -> BoxFuture<'static, Result<CallAnswer, PeerError>> {
        let inner = Arc::clone(&self.inner);
        async move {
            let class = Class::of_call(&call);
            let error = match inner
                .ask(recipient.into(), class, RpcRequest::Call(call))
                .await
            {
                Ok(Answer::Call(answer)) => return answer.map_err(PeerError::Refused),
                Ok(_) | Err(DeliveryError::Lost(_)) => PeerError::Lost,
                Err(DeliveryError::Unsent(reason)) => PeerError::Unreachable {
                    reason: reason.to_string(),
                },
            };
            inner.counters(class).failed();
            Err(error)
        }
        .boxed()
    }
}

impl SqlTransport for Network {
    fn ask(&self, node: NodeId, rpc_request: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let inner = Arc::clone(&self.inner);
        async move {
            let class = Class::Bulk;
            let request = inner.ask(Target::Node(node), class, RpcRequest::Sql(rpc_request));
            let reason = match request.await {
                Ok(Answer::Sql(answer)) => return answer,
                Ok(_) => format!("{node} could not answer"),
                Err(DeliveryError::Unsent(reason) | DeliveryError::Lost(reason)) => {
                    reason.to_string()
                }
            };
            inner.counters(class).failed();
            Err(reason)
        }
        .boxed()
    }
}

fn unreachable(reason: &str) -> TransportError {
    let reason = reason.to_owned();
    TransportError::Unreachable { reason }
}
