//! RPC with TLS: which callers are accepted, the errors for rejected ones, and that a stalled caller blocks
//! no other.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use pontoon_kv::cluster::{
    Call, CallAnswer, JoinRequest, NodeRow, NodeState, NodeStatus, PeerError, Peers, Recipient,
    Secret, View,
};
use pontoon_raft::{NodeAndStore, NodeId, StoreId};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tonic::Code;

use super::class::Class;
use super::handshake::{Hello, Identity};
use super::message::{self, Answer, RpcRequest};
use super::tests::{
    CLUSTER, DETECTION_MAX, LONG, ME, PEER, TestNode, network_of, raw_with, reason,
    request_timestamp, request_timestamp_until_ok,
};
use crate::certs::tests::{an_hour_ago, member, member_until};
use crate::certs::{Authority, CertDir, Credentials, JoinToken, NodeName, Pin, SigningRequest};

fn identity(credentials: Credentials, node: NodeId) -> Identity {
    let identity = Identity::at(String::new(), credentials);
    identity.set(CLUSTER, node);
    identity
}

/// Starts a node whose certificate `authority` has signed.
fn serving(authority: &Authority, node: NodeId) -> TestNode {
    TestNode::start_as("127.0.0.1:0", identity(member(authority, node), node))
}

/// Credentials of a caller that pins the CA but has no certificate.
fn stranger(authority: &Authority) -> Credentials {
    let token = JoinToken::generate(authority.certificate()).unwrap();
    Credentials::Joining(Arc::new(Pin::new(token).unwrap()))
}

/// The stream handshake of a caller that claims to be `from`. Node id 0 means "not joined yet" for the caller
/// and "any node" for the recipient.
fn hello(from: NodeId) -> Hello {
    Hello::new(
        &identity(Credentials::Insecure, from),
        NodeId(0),
        Class::Data,
    )
}

fn encoded_request(call: Call) -> Vec<Bytes> {
    vec![RpcRequest::Call(call).encode(1).unwrap()]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_call_each_other_over_tls() {
    let authority = Authority::generate(CLUSTER).unwrap();
    let peer = serving(&authority, PEER);
    let me = identity(member(&authority, ME), ME);
    let network = network_of(&peer.address, me);
    assert!(matches!(
        request_timestamp(&network).await,
        Ok(CallAnswer::Now(_))
    ));
    let by_address = Recipient::Address(peer.address.clone());
    let answer = network.call(by_address, Call::Now { count: 1 }).await;
    assert!(matches!(answer, Ok(CallAnswer::Now(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_without_a_certificate_may_only_join() {
    let authority = Authority::generate(CLUSTER).unwrap();
    let peer = serving(&authority, PEER);
    let stranger = stranger(&authority);

    let claims = raw_with(&peer.address, &stranger, hello(ME), vec![]).await;
    let status = claims.unwrap_err();
    assert_eq!(status.code(), Code::Unauthenticated);
    assert_eq!(
        status.message(),
        "the caller claims to be n1, but presents no certificate"
    );

    let frames = encoded_request(Call::Now { count: 1 });
    let mut answers = raw_with(&peer.address, &stranger, hello(NodeId(0)), frames)
        .await
        .unwrap();
    let status = answers.message().await.unwrap_err();
    assert_eq!(status.code(), Code::Unauthenticated);

    // An unauthenticated caller may send only small frames.
    let call = |bytes| Call::JoinByToken {
        candidate: JoinRequest {
            row: NodeRow::default(),
        },
        secret: Secret(vec![0; bytes].into()),
        request: Bytes::new(),
    };
    let mut answers = raw_with(
        &peer.address,
        &stranger,
        hello(NodeId(0)),
        encoded_request(call(20)),
    )
    .await
    .unwrap();
    let mut answer = answers.message().await.unwrap().unwrap();
    let answer = message::decode::<Answer>(&mut answer).unwrap();
    // The request reaches the test handler, which rejects all joins.
    assert!(matches!(answer, Some((1, Answer::Call(Err(_))))));
    let long = encoded_request(call(100_000));
    let mut answers = raw_with(&peer.address, &stranger, hello(NodeId(0)), long)
        .await
        .unwrap();
    assert!(answers.message().await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_requires_a_cluster_certificate() {
    let authority = Authority::generate(CLUSTER).unwrap();
    let peer = serving(&authority, PEER);
    let watch = async |credentials: Credentials| {
        let topics = vec!["settings".to_owned()];
        let request = super::watch::Request { topics, since: 0 };
        super::watch::watch(&peer.address, &credentials, request).await
    };
    let mut pages = watch(member(&authority, ME)).await.unwrap();
    assert_eq!(pages.message().await.unwrap().unwrap().revision, 1);
    for other in [stranger(&authority), Credentials::Insecure] {
        let status = watch(other).await.unwrap_err();
        assert_eq!(status.code(), Code::Unauthenticated);
    }
    // A decommissioned node gets a specific error.
    let decommissioned = NodeStatus {
        row: NodeRow {
            node_store: NodeAndStore {
                node: ME,
                store: StoreId(ME.0),
            },
            state: NodeState::Gone,
            ..NodeRow::default()
        },
        alive: false,
        stopping: false,
        usage: Default::default(),
        replicas: 0,
        leads: 0,
    };
    peer.view_cache.learn(View {
        revision: (1, 1),
        nodes: vec![decommissioned],
        ..View::default()
    });
    let status = watch(member(&authority, ME)).await.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_of_another_cluster_is_refused() {
    let (ours, theirs) = (
        Authority::generate(CLUSTER).unwrap(),
        Authority::generate(CLUSTER + 1).unwrap(),
    );
    // A different CA with the same cluster id.
    let forged = Authority::generate(CLUSTER).unwrap();
    let peer = serving(&ours, PEER);
    for other in [&theirs, &forged] {
        let me = identity(member(other, ME), ME);
        let error = reason(
            request_timestamp(&network_of(&peer.address, me))
                .await
                .unwrap_err(),
        );
        assert_eq!(
            error,
            "n2: it belongs to another cluster: its certificate is signed by another authority"
        );
    }

    // A client that trusts the server but presents a foreign certificate.
    for other in [&theirs, &forged] {
        let folder = tempfile::tempdir().unwrap();
        let directory = CertDir::at(folder.path());
        let key = directory.load_or_generate_key().unwrap();
        let request = SigningRequest::write(&key, b"").unwrap();
        let public = SigningRequest::check(&request, b"").unwrap();
        let certificate = other.issue_certificate(ME, &public).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(ours.certificate().clone()).unwrap();
        let config = ClientConfig::builder_with_provider(crate::certs::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate], PrivateKeyDer::from(key))
            .unwrap();
        let socket = TcpStream::connect(&peer.address).await.unwrap();
        let name = NodeName {
            node: PEER,
            cluster: CLUSTER,
        };
        let expected = name.expected().unwrap();
        let connector = TlsConnector::from(Arc::new(config));
        // In TLS 1.3 the server checks the certificate after the client's handshake has completed.
        let refused = async {
            let mut stream = connector.connect(expected, socket).await?;
            stream
                .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
                .await?;
            stream.read_u8().await
        };
        let error = tokio::time::timeout(LONG, refused)
            .await
            .unwrap()
            .unwrap_err();
        let text = error.to_string();
        assert!(text.contains("fatal alert"), "{text}");
    }
    let me = identity(member(&ours, ME), ME);
    request_timestamp(&network_of(&peer.address, me))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_identifies_its_node() {
    let authority = Authority::generate(CLUSTER).unwrap();
    // The client rejects a server with another node's certificate.
    let other = serving(&authority, NodeId(3));
    let me = identity(member(&authority, ME), ME);
    let error = reason(
        request_timestamp(&network_of(&other.address, me))
            .await
            .unwrap_err(),
    );
    assert_eq!(error, "n2: another node answers at its address");

    // The server rejects a caller that claims another node's id.
    let peer = serving(&authority, PEER);
    let me = identity(member(&authority, ME), NodeId(5));
    let error = reason(
        request_timestamp(&network_of(&peer.address, me))
            .await
            .unwrap_err(),
    );
    assert_eq!(
        error,
        "n2: the caller claims to be n5, but its certificate names n1"
    );
    assert_eq!(peer.view_cache.address(NodeId(5)), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secure_and_insecure_nodes_refuse_each_other_with_a_reason() {
    let authority = Authority::generate(CLUSTER).unwrap();
    let secure = serving(&authority, PEER);
    let me = identity(Credentials::Insecure, ME);
    let error = reason(
        request_timestamp(&network_of(&secure.address, me))
            .await
            .unwrap_err(),
    );
    assert!(
        error.starts_with("n2: this node requires TLS")
            && error.contains("--insecure")
            && error.contains("pontoon node token"),
        "{error}"
    );

    let insecure = TestNode::start_as("127.0.0.1:0", identity(Credentials::Insecure, PEER));
    for credentials in [member(&authority, ME), stranger(&authority)] {
        let me = identity(credentials, ME);
        let error = reason(
            request_timestamp(&network_of(&insecure.address, me))
                .await
                .unwrap_err(),
        );
        assert!(
            error.starts_with("n2: it was started with --insecure and does not use TLS"),
            "{error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_that_have_expired_are_refused() {
    let authority = Authority::generate(CLUSTER).unwrap();
    let expired = |node| member_until(&authority, node, an_hour_ago());
    let peer = TestNode::start_as("127.0.0.1:0", identity(expired(PEER), PEER));
    let me = identity(member(&authority, ME), ME);
    let error = reason(
        request_timestamp(&network_of(&peer.address, me))
            .await
            .unwrap_err(),
    );
    assert!(
        error.starts_with("n2: its certificate has expired"),
        "{error}"
    );

    let peer = serving(&authority, PEER);
    let me = identity(expired(ME), ME);
    assert!(
        request_timestamp(&network_of(&peer.address, me))
            .await
            .is_err()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_decommissioned_node_is_refused() {
    let authority = Authority::generate(CLUSTER).unwrap();
    let peer = serving(&authority, PEER);
    let me = || identity(member(&authority, ME), ME);
    let network = network_of(&peer.address, me());
    request_timestamp(&network).await.unwrap();
    let row = NodeRow {
        node_store: NodeAndStore {
            node: ME,
            store: StoreId(1),
        },
        state: NodeState::Gone,
        ..NodeRow::default()
    };
    peer.view_cache.learn(View {
        revision: (1, 1),
        nodes: vec![NodeStatus {
            row,
            alive: false,
            stopping: false,
            usage: Default::default(),
            replicas: 0,
            leads: 0,
        }],
        ..View::default()
    });
    // Its existing stream is closed too.
    let refused = async {
        loop {
            // The first errors may only report the closed stream.
            if let Err(PeerError::Unreachable { reason }) = request_timestamp(&network).await
                && reason.contains("n1 was removed from the cluster")
            {
                return;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(LONG, refused).await.unwrap();
    let error = reason(
        request_timestamp(&network_of(&peer.address, me()))
            .await
            .unwrap_err(),
    );
    assert_eq!(error, "n2: n1 was removed from the cluster");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unfinished_handshake_blocks_no_connection() {
    let authority = Authority::generate(CLUSTER).unwrap();
    let peer = serving(&authority, PEER);
    let mut sockets = Vec::new();
    for partial_hello in [
        &[][..],
        &[0x16],
        &[0x16, 3, 1, 0x40, 0],
        &[0x16, 3, 1, 0, 5, 1, 2, 3, 4, 5],
    ] {
        for _ in 0..40 {
            let mut socket = TcpStream::connect(&peer.address).await.unwrap();
            socket.write_all(partial_hello).await.unwrap();
            sockets.push(socket);
        }
    }
    let start = Instant::now();
    let network = network_of(&peer.address, identity(member(&authority, ME), ME));
    request_timestamp_until_ok(&network).await;
    assert!(start.elapsed() < Duration::from_secs(2).min(DETECTION_MAX));
    // The stalled connections are eventually closed.
    for socket in &mut sockets {
        let mut rest = Vec::new();
        // Closed or reset.
        let closed = tokio::time::timeout(LONG, socket.read_to_end(&mut rest)).await;
        let _ = closed.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_of_another_cluster_is_never_sent() {
    let (ours, theirs) = (
        Authority::generate(CLUSTER).unwrap(),
        Authority::generate(CLUSTER).unwrap(),
    );
    let peer = serving(&ours, PEER);
    let token = JoinToken::generate(theirs.certificate()).unwrap();
    let pin = Arc::new(Pin::new(token).unwrap());
    let me = identity(Credentials::Joining(Arc::clone(&pin)), NodeId(0));
    assert!(!pin.saw_other_authority());
    reason(
        request_timestamp(&network_of(&peer.address, me))
            .await
            .unwrap_err(),
    );
    assert!(pin.saw_other_authority());
}
