//! RPC over loopback sockets: delivery, rejections, and how soon a caller detects an unresponsive peer. Also
//! has unit tests of pending calls and the message encoding, and the helpers of the TLS tests.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use futures::{FutureExt, StreamExt, stream};
use pontoon_kv::cluster::{
    Call, CallAnswer, JoinRequest, NodeRow, NodeStatus, PeerError, Peers, Recipient, Report, Topic,
    Usage, View, ViewCache, WatchEvent, WatchResponse, WatchedKind,
};
use pontoon_kv::oracle::OracleReading;
use pontoon_kv::range::Refusal as CallRefusal;
use pontoon_kv::{Error, Timestamp};
use pontoon_raft::transport::{
    AppendReply, AppendRequest, Envelope, Refusal, Reply, Request as RaftRequest, Vote,
};
use pontoon_raft::{
    Entry, EntryPayload, GroupId, LogPosition, NodeAndStore, NodeId, Peer, ReplicaId, StoreId,
    Transport, TransportError,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{oneshot, watch};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Code, Request, Status};

use super::class::{Class, Counters};
use super::codec::tests::FrameCodec;
use super::codec::{FRAME_BYTES_MAX, Frame, PATH};
use super::exchange::{DeliveryError, Exchange, Rejected};
use super::handshake::{Hello, Identity, PROTOCOL};
use super::message::{self, Answer, Malformed, RpcRequest};
use super::{Handler, Network, Operation, OperationResult, serve, socket};
use crate::certs::Credentials;

pub(super) const CLUSTER: u64 = 7;
pub(super) const ME: NodeId = NodeId(1);
pub(super) const PEER: NodeId = NodeId(2);
/// Longer than anything here should take.
pub(super) const LONG: Duration = Duration::from_secs(60);
/// Deadline for detecting an unresponsive node, far below [`LONG`]: three seconds plus slack for load.
pub(super) const DETECTION_MAX: Duration = Duration::from_secs(20);

/// A handler that responds to every request except those meant to hang or panic.
struct Echo;

impl Handler for Echo {
    fn raft(&self, envelope: Envelope) -> BoxFuture<'static, Result<Reply, Refusal>> {
        async move {
            match envelope.body {
                RaftRequest::Append(append) => Ok(Reply::Append(AppendReply::StoredUpTo(
                    append.entries.last().map(|entry| entry.position),
                ))),
                _ => Err(Refusal::NoSuchGroup(envelope.group)),
            }
        }
        .boxed()
    }

    fn sql(&self, rpc_request: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        async move { Ok(rpc_request) }.boxed()
    }

    fn operate(&self, operation: Operation) -> BoxFuture<'static, Result<OperationResult, String>> {
        async move {
            match operation {
                Operation::NameSpans(_) => Ok(OperationResult::Named(Vec::new())),
                Operation::SplitOrUnsplit(statement) => Err(statement),
                Operation::ListSamples(..) => Ok(OperationResult::Samples(Vec::new())),
                Operation::ListTroubles => Ok(OperationResult::Troubles(Default::default())),
                Operation::Diagnose => Ok(OperationResult::Diagnosed(Box::default())),
            }
        }
        .boxed()
    }

    /// Revisions 1 to 3 are one page each, with one change per topic. A request for later ones never returns.
    fn watch(
        &self,
        topics: Vec<Topic>,
        since: Timestamp,
        _: Duration,
    ) -> BoxFuture<'static, Result<WatchResponse, Error>> {
        async move {
            if since.0 >= 3 {
                return futures::future::pending().await;
            }
            let revision = Timestamp(since.0 + 1);
            let event = |topic: Topic| WatchEvent {
                revision,
                topic,
                key: Bytes::from_static(b"name"),
                value: Some(Bytes::from_static(b"new")),
                old: None,
            };
            Ok(WatchResponse {
                revision,
                kind: WatchedKind::Changes,
                events: topics.into_iter().map(event).collect(),
            })
        }
        .boxed()
    }

    fn call(&self, call: Call) -> BoxFuture<'static, Result<CallAnswer, CallRefusal>> {
        async move {
            match call {
                Call::Now { .. } => Ok(CallAnswer::Now(OracleReading::with_unknown_catalog(
                    Timestamp(42),
                ))),
                Call::Heartbeat(_) => Ok(CallAnswer::Done),
                Call::Close { range: 0, .. } => futures::future::pending().await,
                Call::Close { .. } => panic!("asked to"),
                _ => Err(CallRefusal::NotServed),
            }
        }
        .boxed()
    }
}

/// A call that [`Echo`] never answers.
const NEVER: Call = close(0);
/// A call on which [`Echo`] panics.
const PANIC: Call = close(1);

const fn close(range: u64) -> Call {
    let replica = ReplicaId(0);
    Call::Close {
        range,
        replica,
        membership: None,
    }
}

/// A node with a runtime of its own, so that it can die like a process.
pub(super) struct TestNode {
    pub(super) address: String,
    pub(super) view_cache: Arc<ViewCache>,
    runtime: Option<Runtime>,
    shutdown: watch::Sender<bool>,
    ended: oneshot::Receiver<()>,
}

impl TestNode {
    fn start(address: &str, cluster: u64, node: NodeId) -> Self {
        Self::start_as(address, Identity::new(cluster, node))
    }

    /// A node with the given identity and credentials.
    pub(super) fn start_as(address: &str, identity: Identity) -> Self {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.enable_all().worker_threads(2).build().unwrap();
        let listener = std::net::TcpListener::bind(address).unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (shutdown, down) = watch::channel(false);
        let (end, ended) = oneshot::channel();
        let view_cache = Arc::new(ViewCache::default());
        let cache = Arc::clone(&view_cache);
        runtime.spawn(async move {
            let listener = TcpListener::from_std(listener).unwrap();
            let network = Network::new(cache, Arc::new(identity));
            serve(listener, Arc::new(Echo), network, down)
                .await
                .unwrap();
            end.send(()).unwrap();
        });
        Self {
            address,
            view_cache,
            runtime: Some(runtime),
            shutdown,
            ended,
        }
    }

    fn peer() -> Self {
        Self::start("127.0.0.1:0", CLUSTER, PEER)
    }

    fn kill(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }

    /// Shuts down gracefully and returns the address, for a restart.
    async fn stop(mut self) -> String {
        self.shutdown.send(true).unwrap();
        (&mut self.ended).await.unwrap();
        self.address.clone()
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        self.kill();
    }
}

fn network(peer: &str) -> Network {
    let view_cache = ViewCache::default();
    view_cache.set_address(PEER, peer.into());
    Network::new(Arc::new(view_cache), Arc::new(Identity::new(CLUSTER, ME)))
}

/// [`network`] with a custom identity.
pub(super) fn network_of(peer: &str, identity: Identity) -> Network {
    let view_cache = ViewCache::default();
    view_cache.set_address(PEER, peer.into());
    Network::new(Arc::new(view_cache), Arc::new(identity))
}

fn envelope(body: RaftRequest) -> Envelope {
    let at = |node| Peer {
        replica: ReplicaId(1),
        node_store: NodeAndStore {
            node,
            store: StoreId(1),
        },
    };
    Envelope {
        group: GroupId(5),
        from: at(ME),
        to: at(PEER),
        body,
    }
}

fn append(commands: &[Bytes]) -> Envelope {
    let entry = |(index, command): (u64, &Bytes)| Entry {
        position: LogPosition { term: 1, index },
        payload: EntryPayload::Command(command.clone()),
    };
    envelope(RaftRequest::Append(AppendRequest {
        vote: Vote::default(),
        previous: None,
        entries: (1..).zip(commands).map(entry).collect(),
        committed: None,
    }))
}

fn heartbeat() -> Call {
    Call::Heartbeat(Report {
        row: NodeRow::default(),
        usage: Usage::default(),
        replicas: Vec::new(),
        leads: Vec::new(),
        stopping: false,
    })
}

/// Requests a timestamp from [`PEER`]: the simplest call.
pub(super) async fn request_timestamp(network: &Network) -> Result<CallAnswer, PeerError> {
    network
        .call(Recipient::Node(PEER), Call::Now { count: 1 })
        .await
}

/// The reason of an `Unreachable` error; panics on any other error.
pub(super) fn reason(error: PeerError) -> String {
    match error {
        PeerError::Unreachable { reason } => reason,
        other => panic!("{other:?}"),
    }
}

/// Repeats [`request_timestamp`] until it succeeds.
pub(super) async fn request_timestamp_until_ok(network: &Network) {
    let retries = async {
        while request_timestamp(network).await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(LONG, retries).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_to_an_unreachable_node_is_relayed() {
    const THIRD: NodeId = NodeId(3);
    let mut peer = TestNode::peer();
    let third = TestNode::start("127.0.0.1:0", CLUSTER, THIRD);
    third.view_cache.set_address(PEER, peer.address.clone());
    let view_cache = ViewCache::default();
    let mut status = NodeStatus {
        row: NodeRow::default(),
        alive: true,
        stopping: false,
        usage: Usage::default(),
        replicas: 0,
        leads: 0,
    };
    status.row.node_store.node = THIRD;
    view_cache.learn(View {
        revision: (1, 1),
        nodes: vec![status],
        ..View::default()
    });
    view_cache.set_address(THIRD, third.address.clone());
    // A closed port.
    view_cache.set_address(PEER, "127.0.0.1:1".into());
    let network = Network::new(Arc::new(view_cache), Arc::new(Identity::new(CLUSTER, ME)));
    request_timestamp_until_ok(&network).await;
    let sent = async {
        loop {
            let reply = network.send(append(&["a".into()]), LONG).await;
            if let Ok(Reply::Append(AppendReply::StoredUpTo(Some(last)))) = reply {
                return last.index;
            }
        }
    };
    assert_eq!(tokio::time::timeout(LONG, sent).await.unwrap(), 1);

    // The relay reports that it cannot reach the target either.
    peer.kill();
    let refused = async { while request_timestamp(&network).await.is_ok() {} };
    tokio::time::timeout(DETECTION_MAX, refused).await.unwrap();
    // A request is never relayed twice.
    let rpc_request = Box::new(RpcRequest::Call(Call::Now { count: 1 }));
    let rpc_request = RpcRequest::Relay {
        to: PEER,
        rpc_request,
    };
    let answer = network.relay(THIRD, Class::Data, rpc_request).await;
    assert!(matches!(answer, Answer::NotRelayed));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kv_calls_and_raft_messages_are_answered() {
    let peer = TestNode::peer();
    let network = network(&peer.address);

    assert!(matches!(
        request_timestamp(&network).await,
        Ok(CallAnswer::Now(OracleReading {
            at: Timestamp(42),
            ..
        }))
    ));
    let by_address = Recipient::Address(peer.address.clone());
    let answer = network.call(by_address, Call::Now { count: 1 }).await;
    assert!(matches!(answer, Ok(CallAnswer::Now(_))));
    let joining = Call::Join(JoinRequest {
        row: NodeRow::default(),
    });
    let refused = network.call(Recipient::Node(PEER), joining).await;
    assert!(matches!(
        refused,
        Err(PeerError::Refused(CallRefusal::NotServed))
    ));

    let reply = network.send(append(&["a".into(), "b".into()]), LONG).await;
    let Ok(Reply::Append(AppendReply::StoredUpTo(Some(last)))) = reply else {
        panic!("{reply:?}");
    };
    assert_eq!(last, LogPosition { term: 1, index: 2 });
    let transfer = RaftRequest::TransferLeader {
        successor: ReplicaId(2),
        vote: Vote::default(),
        last: None,
    };
    let refused = network.send(envelope(transfer), LONG).await;
    assert_eq!(
        refused.unwrap_err(),
        TransportError::Refused(Refusal::NoSuchGroup(GroupId(5)))
    );

    let sent: Vec<_> = network
        .stats()
        .iter()
        .map(|s| (s.class, s.sent, s.received))
        .collect();
    let expected = [
        (Class::Control, 1),
        (Class::Log, 1),
        (Class::Data, 3),
        (Class::Bulk, 0),
    ];
    assert_eq!(sent, expected.map(|(class, n)| (class, n, n)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_streams_pages_until_the_node_shuts_down() {
    let peer = TestNode::peer();
    let watch = |topics: &[&str], since| {
        let topics = topics.iter().map(|topic| (*topic).to_owned()).collect();
        let request = super::watch::Request { topics, since };
        super::watch::watch(&peer.address, &Credentials::Insecure, request)
    };
    let mut pages = watch(&["settings"], 1).await.unwrap();
    for revision in [2, 3] {
        let page = pages.message().await.unwrap().unwrap();
        assert_eq!(page.revision, revision);
        let [event] = &page.events[..] else {
            panic!("{page:?}");
        };
        assert_eq!(event.revision, revision);
        assert_eq!(event.kind(), super::watch::EventKind::Put);
        assert_eq!([&*event.topic, &*event.id], ["settings", "name"]);
        assert_eq!([&*event.value, &*event.old], ["\"new\"", ""]);
    }
    // The test handler's rows for nodes and ranges are corrupt.
    let status = watch(&[], 1).await.unwrap().message().await.unwrap_err();
    assert_eq!(status.code(), Code::Internal);
    let status = watch(&["tokens"], 1).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    assert_eq!(status.message(), "tokens cannot be watched");

    let stopping = tokio::spawn(peer.stop());
    let status = pages.message().await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);
    assert_eq!(status.message(), "the node is shutting down: use another");
    stopping.await.unwrap();
}

/// A call that has been handed to its stream and is never answered.
async fn hanging_call(network: &Network) -> BoxFuture<'static, Result<CallAnswer, PeerError>> {
    let mut waiting = network.call(Recipient::Node(PEER), NEVER);
    assert!(futures::poll!(&mut waiting).is_pending());
    // The response to a later request proves that the first was sent.
    request_timestamp(network).await.unwrap();
    waiting
}

/// Asserts that the call fails with an unknown outcome.
async fn assert_lost(waiting: BoxFuture<'static, Result<CallAnswer, PeerError>>) {
    let answer = tokio::time::timeout(LONG, waiting).await.unwrap();
    assert!(matches!(answer, Err(PeerError::Lost)), "{answer:?}");
}

/// Opens a stream with tonic's own client instead of a [`Network`], and sends `messages` unchecked as one
/// frame.
async fn raw(
    address: &str,
    hello: Hello,
    messages: Vec<Bytes>,
) -> Result<tonic::Streaming<Bytes>, Status> {
    raw_with(address, &Credentials::Insecure, hello, messages).await
}

/// [`raw`] with the given credentials.
pub(super) async fn raw_with(
    address: &str,
    credentials: &Credentials,
    hello: Hello,
    messages: Vec<Bytes>,
) -> Result<tonic::Streaming<Bytes>, Status> {
    let channel = socket::connect(address, NodeId(0), credentials)
        .await
        .unwrap();
    let frames = stream::iter([Frame(messages)]).chain(stream::pending());
    let mut request = Request::new(frames);
    hello.write(request.metadata_mut());
    let mut client = Grpc::new(channel);
    client.ready().await.unwrap();
    let path = PathAndQuery::from_static(PATH);
    let opened = client.streaming(request, path, FrameCodec).await?;
    Ok(opened.into_inner())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_cluster_node_or_protocol_is_refused_with_a_reason() {
    let stranger = TestNode::start("127.0.0.1:0", CLUSTER + 1, PEER);
    let error = reason(
        request_timestamp(&network(&stranger.address))
            .await
            .unwrap_err(),
    );
    assert_eq!(
        error,
        "n2: this node belongs to cluster 8, the caller to cluster 7"
    );
    let reply = network(&stranger.address).send(append(&[]), LONG).await;
    let reason_of_raft = error.clone();
    assert_eq!(
        reply.unwrap_err(),
        TransportError::Unreachable {
            reason: reason_of_raft
        }
    );

    let other = TestNode::start("127.0.0.1:0", CLUSTER, NodeId(3));
    let error = reason(
        request_timestamp(&network(&other.address))
            .await
            .unwrap_err(),
    );
    assert_eq!(error, "n2: this node is n3, the caller wants n2");
    // A call by address accepts any node.
    let by_address = Recipient::Address(other.address.clone());
    let answer = network(&other.address)
        .call(by_address, Call::Now { count: 1 })
        .await;
    assert!(answer.is_ok());

    let joining = TestNode::start("127.0.0.1:0", 0, NodeId(0));
    let error = reason(
        request_timestamp(&network(&joining.address))
            .await
            .unwrap_err(),
    );
    assert_eq!(
        error,
        "n2: this node has not joined yet, the caller wants n2"
    );

    let mut hello = Hello::new(&Identity::new(CLUSTER, ME), NodeId(0), Class::Data);
    hello.protocol = PROTOCOL + 1;
    let status = raw(&other.address, hello, vec![]).await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition);
    let (ours, theirs) = (PROTOCOL, PROTOCOL + 1);
    let refusal = format!("this node speaks protocol {ours}, the caller {theirs}: ");
    assert!(status.message().starts_with(&refusal));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_below_the_cluster_version_is_refused_at_either_end() {
    use pontoon_kv::ClusterVersion;
    let peer = TestNode::peer();
    peer.view_cache.learn_cluster_version(ClusterVersion(3));
    let mut older = Hello::new(&Identity::new(CLUSTER, ME), NodeId(0), Class::Data);
    let newer = older.clone().at_version(ClusterVersion(99));
    older.supported_version = ClusterVersion::IMPLICIT;
    for (hello, named) in [(older, "only version 2"), (newer, "at version 99")] {
        let status = raw(&peer.address, hello, vec![]).await.unwrap_err();
        assert!(status.message().contains(named), "{status}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_connects_and_learns_its_id() {
    let peer = TestNode::peer();
    let view_cache = Arc::new(ViewCache::default());
    let identity = Arc::new(Identity::default());
    let network = Network::new(Arc::clone(&view_cache), Arc::clone(&identity));
    let error = reason(request_timestamp(&network).await.unwrap_err());
    assert_eq!(error, "n2: its address is not known");
    let by_address = Recipient::Address(peer.address.clone());
    assert!(
        network
            .call(by_address, Call::Now { count: 1 })
            .await
            .is_ok()
    );

    identity.set(CLUSTER, ME);
    view_cache.set_address(PEER, peer.address.clone());
    request_timestamp_until_ok(&network).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_sends_its_address() {
    let peer = TestNode::peer();
    let view_cache = Arc::new(ViewCache::default());
    view_cache.set_address(PEER, peer.address.clone());
    // The address of a node that has not joined is not recorded.
    for (cluster, recorded) in [(0, None), (CLUSTER, Some("elsewhere:7".to_owned()))] {
        let identity = Identity::at("elsewhere:7".to_owned(), Credentials::Insecure);
        identity.set(cluster, ME);
        let network = Network::new(Arc::clone(&view_cache), Arc::new(identity));
        request_timestamp(&network).await.unwrap();
        assert_eq!(peer.view_cache.address(ME), recorded);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pending_request_fails_when_its_node_dies() {
    let mut peer = TestNode::peer();
    let network = network(&peer.address);
    request_timestamp(&network).await.unwrap();
    network.send(append(&[]), LONG).await.unwrap();
    let waiting = hanging_call(&network).await;
    let start = Instant::now();
    peer.kill();
    assert_lost(waiting).await;
    // The port is closed, so calls fail fast.
    let dead = async {
        while !matches!(
            network.send(append(&[]), LONG).await,
            Err(TransportError::Unreachable { .. })
        ) {}
    };
    tokio::time::timeout(DETECTION_MAX, dead).await.unwrap();
    reason(request_timestamp(&network).await.unwrap_err());
    assert!(start.elapsed() < DETECTION_MAX);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panicking_handler_fails_only_its_call() {
    let peer = TestNode::peer();
    let network = network(&peer.address);
    assert_lost(network.call(Recipient::Node(PEER), PANIC)).await;
    request_timestamp(&network).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_never_responds_is_detected() {
    // The kernel accepts connections into the backlog.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let network = network(&silent.local_addr().unwrap().to_string());
    let start = Instant::now();
    reason(request_timestamp(&network).await.unwrap_err());
    assert!(start.elapsed() < DETECTION_MAX);

    // A Raft message uses its sender's timeout if that is shorter.
    let start = Instant::now();
    let reply = network.send(append(&[]), Duration::from_millis(100)).await;
    assert_eq!(reply.unwrap_err(), TransportError::Timeout);
    assert!(start.elapsed() < DETECTION_MAX);

    // After one failure, calls fail fast: during the backoff, and shortly into the next attempt.
    let start = Instant::now();
    while reason(request_timestamp(&network).await.unwrap_err()) != "n2: no connection" {
        tokio::task::yield_now().await;
    }
    assert!(start.elapsed() < DETECTION_MAX);
}

/// A proxy that forwards traffic until `silent` is set.
async fn proxy(to: String, mut silent: watch::Receiver<bool>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let mut sockets = Vec::new();
        loop {
            let near = listener.accept().await.unwrap().0;
            let far = TcpStream::connect(&to).await.unwrap();
            let (mut near_in, mut near_out) = near.into_split();
            let (mut far_in, mut far_out) = far.into_split();
            tokio::select! {
                _ = copy(&mut near_in, &mut far_out) => {}
                _ = copy(&mut far_in, &mut near_out) => {}
                _ = silent.wait_for(|silent| *silent) => {}
            }
            sockets.push((near_in, near_out, far_in, far_out));
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_stops_responding_is_detected() {
    let peer = TestNode::peer();
    let (silence, silent) = watch::channel(false);
    let network = network(&proxy(peer.address.clone(), silent).await);
    request_timestamp(&network).await.unwrap();
    let waiting = hanging_call(&network).await;
    let start = Instant::now();
    silence.send(true).unwrap();
    assert_lost(waiting).await;
    assert!(start.elapsed() < DETECTION_MAX);
}

/// Forwards `bytes_per_s` bytes a second.
async fn throttle(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, bytes_per_s: u64) {
    let mut piece = vec![0; 16 << 10];
    while let Ok(length @ 1..) = from.read(&mut piece).await {
        let time_us = length as u64 * 1_000_000 / bytes_per_s;
        tokio::time::sleep(Duration::from_micros(time_us)).await;
        if to.write_all(&piece[..length]).await.is_err() {
            return;
        }
    }
}

/// A proxy with small buffers that limits each direction to `bytes_per_s`.
async fn slow_proxy(to: String, bytes_per_s: u64) -> String {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(32 << 10).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(8).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        loop {
            let (near_in, near_out) = listener.accept().await.unwrap().0.into_split();
            let (far_in, far_out) = TcpStream::connect(&to).await.unwrap().into_split();
            tokio::spawn(throttle(near_in, far_out, bytes_per_s));
            tokio::spawn(throttle(far_in, near_out, bytes_per_s));
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_message_passes_a_slow_link() {
    let peer = TestNode::peer();
    let network = network(&slow_proxy(peer.address.clone(), 512 << 10).await);
    request_timestamp(&network).await.unwrap();
    let command = Bytes::from(vec![7; 4 << 20]);
    let sent = network.send(append(&[command]), LONG).await;
    assert!(sent.is_ok(), "{sent:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_affects_no_other_connection() {
    let peer = TestNode::peer();
    let network = network(&peer.address);
    request_timestamp(&network).await.unwrap();

    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".as_slice();
    let junk: Vec<u8> = (0..10_000_u32)
        .map(|i| ((i * i) >> 3).to_le_bytes()[0])
        .collect();
    for garbage in [
        &junk,
        &[preface, &junk].concat(),
        &b"GET / HTTP/1.1\r\n\r\n".to_vec(),
    ] {
        let mut socket = TcpStream::connect(&peer.address).await.unwrap();
        socket.write_all(garbage).await.unwrap();
        let mut rest = Vec::new();
        let closed = socket.read_to_end(&mut rest);
        // Closed or reset.
        let _ = tokio::time::timeout(LONG, closed).await.unwrap();
    }

    let hello = Hello::new(&Identity::new(CLUSTER, ME), PEER, Class::Data);
    let cut = RpcRequest::Call(Call::Now { count: 1 })
        .encode(1)
        .unwrap()
        .split_to(5);
    for message in [Bytes::from(junk), cut, Bytes::from_static(&[0, 0, 0, 0])] {
        let mut answers = raw(&peer.address, hello.clone(), vec![message])
            .await
            .unwrap();
        let status = answers.message().await.unwrap_err();
        assert_eq!(
            (status.code(), status.message()),
            (Code::InvalidArgument, "malformed message")
        );
    }
    request_timestamp(&network).await.unwrap();
    // Index 2 is `Class::Data`.
    assert_eq!(network.stats()[2].failures, 0);
}

#[tokio::test]
async fn a_request_without_capacity_fails_immediately() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let network = network(&silent.local_addr().unwrap().to_string());
    let command = Bytes::from(vec![0; 1 << 20]);
    // The test never yields to the runtime, so the queue is not drained and no timeout fires.
    let mut queued = Vec::new();
    let first_result = (0..80).find_map(|_| {
        let mut request = network.send(append(std::slice::from_ref(&command)), LONG);
        let result = (&mut request).now_or_never();
        queued.push(request);
        result
    });
    let reason = "the send queue for n2 is full".into();
    assert_eq!(
        first_result.unwrap().unwrap_err(),
        TransportError::Unreachable { reason }
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn many_calls_at_a_time_are_all_answered() {
    let peer = TestNode::peer();
    let network = network(&peer.address);
    let answers = join_all((0..20_000).map(|_| request_timestamp(&network))).await;
    assert!(
        answers
            .iter()
            .all(|answer| matches!(answer, Ok(CallAnswer::Now(_))))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_long_append_does_not_delay_heartbeats() {
    let peer = TestNode::peer();
    let network = network(&peer.address);
    let beat = || network.call(Recipient::Node(PEER), heartbeat());
    beat().await.unwrap();
    let command = Bytes::from(vec![7; 32 << 20]);
    let sender = network.clone();
    let appending = tokio::spawn(async move {
        for _ in 0..4 {
            let append = append(std::slice::from_ref(&command));
            sender.send(append, LONG).await.unwrap();
        }
    });
    // On a shared connection the first heartbeat would queue behind all appends.
    let mut beats = 0;
    while !appending.is_finished() {
        beat().await.unwrap();
        beats += 1;
    }
    appending.await.unwrap();
    assert!(beats > 3, "only {beats} heartbeats beside the appends");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_reconnects_to_a_restarted_node() {
    let peer = TestNode::peer();
    let network = network(&peer.address);
    request_timestamp(&network).await.unwrap();
    let waiting = hanging_call(&network).await;
    let address = peer.stop().await;
    assert_lost(waiting).await;
    let _peer = TestNode::start(&address, CLUSTER, PEER);
    let start = Instant::now();
    request_timestamp_until_ok(&network).await;
    assert!(start.elapsed() < DETECTION_MAX);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unused_connections_are_closed() {
    let peer = TestNode::peer();
    let view_cache = ViewCache::default();
    view_cache.set_address(PEER, peer.address.clone());
    let identity = Arc::new(Identity::new(CLUSTER, ME));
    let soon = Duration::from_millis(100);
    let network = Network::with_idle_timeout(Arc::new(view_cache), identity, soon);
    for _ in 0..2 {
        request_timestamp(&network).await.unwrap();
        assert_eq!(network.connections(), 1);
        let closed = async {
            while network.connections() > 0 {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(LONG, closed).await.unwrap();
    }
    // Index 2 is `Class::Data`.
    assert_eq!(network.stats()[2].failures, 0);
}

#[test]
fn a_closed_connection_fails_queued_calls_as_unsent_and_sent_ones_as_lost() {
    let exchange = Exchange::new(Arc::new(Counters::default()));
    let message = Bytes::from_static(b"message");
    let mut frames = Box::pin(exchange.frames());
    assert!(frames.next().now_or_never().is_none());
    exchange.open();
    let given_up = exchange.enqueue(1, message.clone()).unwrap();
    drop(given_up);
    let sent = exchange.enqueue(2, message.clone()).unwrap();
    let Frame(messages) = frames.next().now_or_never().unwrap().unwrap();
    assert_eq!(messages.len(), 1);
    let unsent = exchange.enqueue(3, message.clone()).unwrap();
    exchange.end("gone".into());
    assert_eq!(
        sent.wait().now_or_never().unwrap().unwrap_err(),
        DeliveryError::Lost("gone".into())
    );
    assert_eq!(
        unsent.wait().now_or_never().unwrap().unwrap_err(),
        DeliveryError::Unsent("gone".into())
    );
    assert!(exchange.is_idle());
    let refused = exchange.enqueue(4, message).err();
    assert_eq!(refused, Some(Rejected::Down("gone".into())));
    assert!(frames.next().now_or_never().unwrap().is_none());
}

#[test]
fn messages_round_trip_and_malformed_ones_are_refused() {
    let rpc_request = RpcRequest::Raft(append(&["a command".into()]));
    let call = RpcRequest::Call(Call::Now { count: 1 });
    let mut frame = [rpc_request.encode(1).unwrap(), call.encode(2).unwrap()]
        .concat()
        .into();
    let read = message::decode::<RpcRequest>(&mut frame).unwrap().unwrap();
    assert_eq!(format!("{read:?}"), format!("{:?}", (1, rpc_request)));
    let read = message::decode::<RpcRequest>(&mut frame).unwrap().unwrap();
    assert_eq!(format!("{read:?}"), format!("{:?}", (2, call)));
    assert!(message::decode::<RpcRequest>(&mut frame).unwrap().is_none());

    let whole = Answer::Failed.encode(9).unwrap();
    for cut in 1..whole.len() {
        let read = message::decode::<Answer>(&mut whole.slice(..cut));
        assert_eq!(read.unwrap_err(), Malformed);
    }
    let too_long = append(&[vec![0; FRAME_BYTES_MAX].into()]);
    assert!(RpcRequest::Raft(too_long).encode(1).is_err());
}
