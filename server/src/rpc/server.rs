//! The RPC server: authorizes streams of requests and runs the [`Handler`] for each request in its own task.
//! It also relays requests to other nodes, and passes metadata watches to [`super::watch`].
//!
//! In-flight requests per stream are limited in number and bytes. A request counts until its response is
//! handed to the stream, which applies backpressure to a peer that does not read. Invariant: every request
//! that is read gets a response, or its stream ends.
//!
//! A request runs to completion even if its stream breaks, since a half-finished commit is worse than an
//! unacknowledged one. Only requests of the SQL layer, which run fragments of query plans, are cancelled.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{self, BoxFuture, FutureExt};
use futures::stream::StreamExt;
use pontoon_kv::cluster::{Call, CallAnswer, Topic, WatchResponse};
use pontoon_kv::range::Refusal as CallRefusal;
use pontoon_kv::{Error, Timestamp};
use pontoon_raft::transport::{Envelope, Refusal, Reply};
use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::metadata::MetadataMap;

use super::codec::{self, FRAME_BYTES_MAX, Frame, FrameReader, PATH};
use super::handshake::{self, AccessLevel, Hello};
use super::message::{self, Answer, Operation, OperationResult, RpcRequest};
use super::network::Network;
use super::outbox::{Batches, Outbox, Refused};
use super::socket::{self, Caller, PeerAuthentication};
use crate::certs::Credentials;

/// Maximum in-flight requests per stream.
const IN_FLIGHT_MAX: u32 = 1_024;
/// Maximum bytes of in-flight requests per stream; a larger request runs alone.
const IN_FLIGHT_BYTES_MAX: usize = 128 << 20;
/// Maximum frame size for unauthenticated callers, which send only short join requests.
const UNAUTHENTICATED_FRAME_BYTES_MAX: usize = 16 << 10;
/// Maximum concurrent metadata watches on this node.
const WATCHERS_MAX: usize = 1_024;
/// How often a stream checks whether its caller has been decommissioned.
const DECOMMISSION_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The grace period for in-flight requests at shutdown.
const SHUTDOWN_WORK_TIMEOUT: Duration = Duration::from_secs(1);
/// The additional time for sending their responses.
const SHUTDOWN_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

fn in_flight_bytes_max() -> usize {
    pontoon_sql::memory_limit::scaled(IN_FLIGHT_BYTES_MAX)
}

/// Handles requests of other nodes. If a handler panics, only that request fails.
pub(crate) trait Handler: Send + Sync + 'static {
    /// Handles a Raft message; see [`pontoon_raft::Host::handle`].
    fn raft(&self, envelope: Envelope) -> BoxFuture<'static, Result<Reply, Refusal>>;

    /// Handles a request of the key-value layer. After an error, the request may still have been applied.
    fn call(&self, call: Call) -> BoxFuture<'static, Result<CallAnswer, CallRefusal>>;

    /// Handles a request of the SQL layer.
    fn sql(&self, rpc_request: Bytes) -> BoxFuture<'static, Result<Bytes, String>>;

    /// Handles a command of an administrator, such as `pontoon node decommission`.
    fn operate(&self, operation: Operation) -> BoxFuture<'static, Result<OperationResult, String>>;
    /// Returns changes of the cluster's metadata; see [`pontoon_kv::Db::watch`].
    fn watch(
        &self,
        topics: Vec<Topic>,
        since: Timestamp,
        wait: Duration,
    ) -> BoxFuture<'static, Result<WatchResponse, Error>>;
}

/// State shared by the incoming streams of a node.
pub(super) struct RpcListener {
    pub(super) handler: Arc<dyn Handler>,
    pub(super) network: Network,
    pub(super) shutdown: watch::Receiver<bool>,
    /// One permit per watch.
    pub(super) watchers: Arc<Semaphore>,
}

/// Serves other nodes, relaying requests through `network`, until `shutdown` is true or its sender is
/// dropped. In-flight requests then have about a second to finish.
///
/// # Errors
/// Only if the server cannot run at all, not when a connection fails.
pub(crate) async fn serve(
    listener: TcpListener,
    handler: Arc<dyn Handler>,
    network: Network,
    shutdown: watch::Receiver<bool>,
) -> Result<(), tonic::transport::Error> {
    let identity = Arc::clone(network.identity());
    let service = NodeService(Arc::new(RpcListener {
        handler,
        network,
        shutdown: shutdown.clone(),
        watchers: Arc::new(Semaphore::new(WATCHERS_MAX)),
    }));
    let serving = socket::server().serve_with_incoming_shutdown(
        service,
        socket::accept(listener, identity),
        wait_until_set(shutdown.clone()),
    );
    let deadline = async {
        wait_until_set(shutdown).await;
        tokio::time::sleep(SHUTDOWN_WORK_TIMEOUT + SHUTDOWN_FLUSH_TIMEOUT).await;
    };
    tokio::select! {
        served = serving => served,
        // A peer that does not close its connection cannot keep the node from stopping.
        () = deadline => Ok(()),
    }
}

/// Waits until the flag is true or its sender is dropped.
pub(super) async fn wait_until_set(mut shutdown: watch::Receiver<bool>) {
    let _ = shutdown.wait_for(|down| *down).await;
}

/// The gRPC service, written without a code generator.
#[derive(Clone)]
struct NodeService(Arc<RpcListener>);

impl Service<http::Request<Body>> for NodeService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        if request.uri().path() == super::watch::PATH {
            let service = super::watch::Service(Arc::clone(&self.0));
            return async move { Ok(service.serve(request).await) }.boxed();
        }
        if request.uri().path() != PATH {
            let served = format!("{PATH} and {}", super::watch::PATH);
            let status = Status::unimplemented(format!("this node serves {served} only"));
            return future::ready(Ok(status.into_http())).boxed();
        }
        future::ready(Ok(self.accept(request))).boxed()
    }
}

impl NodeService {
    fn frame_bytes_max(&self, caller: Option<Caller>) -> usize {
        let is_authenticated =
            caller.is_some_and(|caller| matches!(caller.proof, PeerAuthentication::Node(_)));
        match self.0.network.identity().credentials() {
            Credentials::Insecure => FRAME_BYTES_MAX,
            _ if is_authenticated => FRAME_BYTES_MAX,
            _ => UNAUTHENTICATED_FRAME_BYTES_MAX,
        }
    }

    /// Validates the handshake and returns the caller's access level.
    fn check(
        &self,
        metadata: &MetadataMap,
        caller: Option<Caller>,
    ) -> Result<(Hello, AccessLevel), Status> {
        let (identity, view_cache) = (self.0.network.identity(), self.0.network.view_cache());
        let hello = Hello::read(metadata)?;
        // Authenticate first: later errors reveal this node's identity.
        let proof = caller.map_or(PeerAuthentication::Plain, |caller| caller.proof);
        let access_level = handshake::authorize(&hello, proof, identity, view_cache)?;
        hello.check(identity)?;
        hello.check_versions(view_cache)?;
        Ok((hello, access_level))
    }

    /// Accepts or rejects an incoming stream.
    fn accept(&self, request: http::Request<Body>) -> http::Response<Body> {
        let (head, body) = request.into_parts();
        let caller = head.extensions.get::<Caller>().copied();
        let metadata = MetadataMap::from_headers(head.headers);
        let (hello, access_level) = match self.check(&metadata, caller) {
            Ok(checked) => checked,
            Err(status) => {
                let from = caller.and_then(|caller| caller.address);
                let from = from.map(|address| tracing::field::display(address.ip()));
                tracing::warn!(from, "a caller is refused: {}", status.message());
                return status.into_http();
            }
        };
        // Record addresses only for this cluster: node ids are per cluster.
        let is_member = hello.from.0 != 0 && hello.cluster == self.0.network.identity().cluster();
        if is_member && !hello.rpc.is_empty() {
            self.0
                .network
                .view_cache()
                .set_address(hello.from, hello.rpc.clone());
        }
        // Open from the start: only a client's outbox waits for the stream to be accepted.
        let outbox = Outbox::new(true);
        let answers = Batches(Arc::clone(&outbox)).map(|batch| {
            // Each response is queued with its `InFlight` permits; dropping them here releases them.
            let messages = batch?.into_iter().map(|(_, message)| message);
            Ok(Frame(messages.collect()))
        });
        let accepted_stream = AcceptedStream {
            rpc_listener: Arc::clone(&self.0),
            hello,
            access_level,
            outbox,
            in_flight: Arc::new(Semaphore::new(IN_FLIGHT_MAX as usize)),
            bytes_in_flight: Arc::new(Semaphore::new(in_flight_bytes_max())),
            cancel_on_drop: watch::Sender::new(false),
        };
        let requests = FrameReader::new(body, self.frame_bytes_max(caller));
        tokio::spawn(accepted_stream.run(requests));
        codec::response(answers)
    }
}

type ResponseOutbox = Arc<Outbox<InFlight>>;

/// The permits that count a request as in flight.
struct InFlight {
    _request_permit: OwnedSemaphorePermit,
    _bytes: OwnedSemaphorePermit,
}

/// A stream that has been accepted.
struct AcceptedStream {
    rpc_listener: Arc<RpcListener>,
    hello: Hello,
    access_level: AccessLevel,
    outbox: ResponseOutbox,
    in_flight: Arc<Semaphore>,
    bytes_in_flight: Arc<Semaphore>,
    /// Never set; it is dropped with the stream, which cancels the stream's plan fragments.
    cancel_on_drop: watch::Sender<bool>,
}

impl AcceptedStream {
    async fn run(self, mut requests: FrameReader) {
        let status = tokio::select! {
            status = self.listen(&mut requests) => status,
            () = self.wait_for_decommission() => Some(handshake::decommissioned_status(self.hello.from)),
            () = wait_until_set(self.rpc_listener.shutdown.clone()) => {
                self.finish().await;
                Some(Status::unavailable("the node is shutting down"))
            }
        };
        self.outbox.end(status);
    }

    /// Completes when the caller is decommissioned; never in an insecure cluster.
    async fn wait_for_decommission(&self) {
        if let Credentials::Insecure = self.rpc_listener.network.identity().credentials() {
            return future::pending().await;
        }
        while !self
            .rpc_listener
            .network
            .view_cache()
            .is_gone(self.hello.from)
        {
            tokio::time::sleep(DECOMMISSION_CHECK_INTERVAL).await;
        }
    }

    /// Reads and dispatches requests until the stream ends. Returns the error for the caller, or `None` if
    /// the caller has closed the stream.
    async fn listen(&self, requests: &mut FrameReader) -> Option<Status> {
        loop {
            let mut frame = match requests.next().await {
                Ok(Some(frame)) => frame,
                Ok(None) => return None,
                Err(status) => {
                    // Usually a broken connection, which the peer also detects and logs.
                    tracing::debug!(from = %self.hello.from, %status, "a stream has broken");
                    return Some(status);
                }
            };
            // The version may have risen since the handshake.
            let view_cache = self.rpc_listener.network.view_cache();
            if let Err(status) = self.hello.check_versions(view_cache) {
                return Some(status);
            }
            loop {
                let before = frame.len();
                let (id, rpc_request) = match message::decode::<RpcRequest>(&mut frame) {
                    Ok(Some(rpc_request)) => rpc_request,
                    Ok(None) => break,
                    Err(error) => {
                        let from = self.hello.from;
                        tracing::warn!(
                            "invalid message from {from} ({error}); check that all nodes run the same release"
                        );
                        return Some(Status::invalid_argument(error.to_string()));
                    }
                };
                let joins = matches!(&rpc_request, RpcRequest::Call(Call::JoinByToken { .. }));
                if self.access_level == AccessLevel::Unauthenticated && !joins {
                    return Some(Status::unauthenticated(
                        "the caller has no certificate of this cluster",
                    ));
                }
                self.outbox.wait_for_capacity().await;
                let bytes = before.saturating_sub(frame.len());
                self.answer(id, rpc_request, self.acquire_permits(bytes).await?);
            }
        }
    }

    /// Acquires the in-flight permits for a request. Never `None`, since the semaphores are never closed.
    async fn acquire_permits(&self, bytes: usize) -> Option<InFlight> {
        let bytes = u32::try_from(bytes.min(in_flight_bytes_max())).unwrap_or(u32::MAX);
        let all_bytes = Arc::clone(&self.bytes_in_flight);
        let request_permit = Arc::clone(&self.in_flight).acquire_owned().await;
        let bytes = all_bytes.acquire_many_owned(bytes);
        Some(InFlight {
            _request_permit: request_permit.ok()?,
            _bytes: bytes.await.ok()?,
        })
    }

    fn answer(&self, id: u64, rpc_request: RpcRequest, in_flight: InFlight) {
        let mut reply = ResponseGuard {
            outbox: Arc::clone(&self.outbox),
            id,
            in_flight: Some(in_flight),
        };
        let (rpc_listener, class) = (Arc::clone(&self.rpc_listener), self.hello.class);
        let ended = self.cancel_on_drop.subscribe();
        tokio::spawn(async move {
            let RpcListener {
                handler, network, ..
            } = &*rpc_listener;
            // The handler is called inside the task, so that a panic ends only this task.
            reply.send(&match rpc_request {
                RpcRequest::Raft(envelope) => Answer::Raft(handler.raft(envelope).await),
                RpcRequest::Call(call) => Answer::Call(handler.call(call).await),
                // A plan fragment has no deadline and no side effects, so it is cancelled with its stream.
                RpcRequest::Sql(rpc_request) => tokio::select! {
                    answer = handler.sql(rpc_request) => Answer::Sql(answer),
                    () = wait_until_set(ended) => Answer::Failed,
                },
                RpcRequest::Operate(operation) => Answer::Operate(handler.operate(operation).await),
                RpcRequest::Relay { to, rpc_request } => {
                    network.relay(to, class, *rpc_request).await
                }
            });
        });
    }

    /// Waits for in-flight requests, up to the grace period.
    async fn finish(&self) {
        let all = self.in_flight.acquire_many(IN_FLIGHT_MAX);
        let _ = tokio::time::timeout(SHUTDOWN_WORK_TIMEOUT, all).await;
    }
}

/// Guarantees a response: sends `Failed` if it is dropped without one.
struct ResponseGuard {
    outbox: ResponseOutbox,
    id: u64,
    in_flight: Option<InFlight>,
}

impl ResponseGuard {
    fn send(&mut self, answer: &Answer) {
        let message = answer.encode(self.id).or_else(|error| {
            tracing::error!("could not answer another node: {error}");
            Answer::Failed.encode(self.id)
        });
        // The push fails only if the stream has ended, which fails the call at the peer.
        if let (Ok(message), Some(in_flight)) = (message, self.in_flight.take()) {
            let _: Result<(), Refused> = self.outbox.push_unbounded(in_flight, message);
        }
    }
}

impl Drop for ResponseGuard {
    fn drop(&mut self) {
        if self.in_flight.is_some() {
            self.send(&Answer::Failed);
        }
    }
}
