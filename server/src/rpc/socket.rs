//! Opens and accepts all RPC sockets, and performs the TLS handshakes.
//!
//! With mutual TLS, [`connect`] reaches only the intended node and [`accept`] learns the caller's identity. A
//! client may connect without a certificate; [`super::handshake`] then restricts its access. If only one side
//! runs with `--insecure`, both detect and report the mismatch.
//!
//! Each handshake runs in its own task, with a timeout.

use std::error::Error;
use std::io;
use std::io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{Stream, future, stream};
use hyper_util::rt::TokioIo;
use pontoon_raft::NodeId;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_rustls::{TlsConnector, TlsStream};
use tonic::codegen::{Service, http};
use tonic::transport::server::{Connected, Server};
use tonic::transport::{Channel, Endpoint};

use super::handshake::Identity;
use super::permanent_failure::NotConnected;
use crate::certs::{Credentials, NodeName, explain};

/// The TCP connect timeout.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(2);
/// The client's HTTP/2 ping interval while it receives nothing.
const PING_EVERY: Duration = Duration::from_secs(1);
/// The server's ping interval. It is longer because a dead client only ties up a connection, and pings are
/// most of an idle cluster's work.
const SERVER_PING_EVERY: Duration = Duration::from_secs(10);
/// The ping timeout, after which the connection is closed.
const PING_TIME_MAX: Duration = Duration::from_secs(2);
/// The HTTP/2 flow-control window, for both the connection and its single stream.
const WINDOW_BYTES: u32 = 8 << 20;
/// The HTTP/2 frame size. A ping queues behind the current frame and must be answered within
/// [`PING_TIME_MAX`] even on slow links: one frame takes half a second at 1 Mbit/s.
const HTTP_FRAME_BYTES: u32 = 64 << 10;
/// Limit on unsent bytes in the kernel (`TCP_NOTSENT_LOWAT`), behind which a ping also queues. Without it
/// they reach megabytes on a slow link, and a large message would cause a ping timeout.
const UNSENT_BYTES: u32 = 64 << 10;
/// Timeout for a caller's first byte and TLS handshake.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);
/// Maximum established connections queued for the server.
const ACCEPTED_MAX: usize = 64;
/// The retry delay after an `accept` error.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Maximum concurrent HTTP/2 streams per connection. A client uses one; the rest is headroom for streams that
/// open before their predecessor has ended.
const STREAMS_MAX: u32 = 4;

/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;
/// An insecure node's response to TLS: a fatal alert, `insufficient_security` (RFC 8446, 6.2).
const NO_TLS_ALERT: [u8; 7] = [0x15, 0x03, 0x03, 0x00, 0x02, 0x02, 71];

/// Connects to the node `to` at `address` (`host:port`); id 0 accepts any node. The error message does not
/// name the peer.
pub(super) async fn connect(
    address: &str,
    to: NodeId,
    credentials: &Credentials,
) -> Result<Channel, NotConnected> {
    // The limit covers the resolution of names, the connection and the handshake.
    let dialling = timeout(2 * CONNECT_TIME_MAX, dial(address, to, credentials));
    let socket = dialling
        .await
        .map_err(|_| "it does not answer".to_owned())??;
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|_| format!("{address} is not an address"))?
        .http2_keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_TIME_MAX)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size(HTTP_FRAME_BYTES);
    let connected = endpoint
        .connect_with_connector(SingleUseConnector(Some(socket)))
        .await;
    Ok(connected.map_err(|error| super::link::error_chain(error.source().unwrap_or(&error)))?)
}

async fn dial(
    address: &str,
    to: NodeId,
    credentials: &Credentials,
) -> Result<Socket, NotConnected> {
    let tls = match credentials {
        Credentials::Insecure => None,
        // A joining node verifies the server by the CA fingerprint in its join token. The name is ignored, so
        // the cluster id is a placeholder.
        Credentials::Joining(pin) => Some((
            pin.client(),
            NodeName {
                node: to,
                cluster: 0,
            },
        )),
        Credentials::Member(keyring) => {
            let loaded_cert = keyring
                .loaded_cert()
                .ok_or("this node has no certificate yet")?;
            let name = NodeName {
                node: to,
                ..loaded_cert.name
            };
            Some((loaded_cert.client(), name))
        }
    };
    let connecting = timeout(CONNECT_TIME_MAX, TcpStream::connect(address));
    let socket = connecting
        .await
        .map_err(|_| "it does not answer".to_owned())?;
    let socket = socket.map_err(|e| e.to_string())?;
    set_options(&socket).map_err(|e| e.to_string())?;
    let Some((config, name)) = tls else {
        return Ok(Socket::Plain(socket));
    };
    let expected = name.expected().ok_or("its TLS server name is invalid")?;
    let connector = TlsConnector::from(config);
    let handshake = connector.connect(expected, socket).await;
    let stream = handshake.map_err(|error| NotConnected::of_handshake(&error))?;
    Ok(Socket::Tls(Box::new(stream.into())))
}

/// Disables Nagle's algorithm and limits what the kernel buffers before sending.
fn set_options(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(socket).set_tcp_notsent_lowat(UNSENT_BYTES)?;
    Ok(())
}

/// A connector that yields one established socket. To reconnect, call [`connect`] again.
struct SingleUseConnector(Option<Socket>);

impl Service<http::Uri> for SingleUseConnector {
    type Response = TokioIo<Socket>;
    type Error = io::Error;
    type Future = future::Ready<io::Result<TokioIo<Socket>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Uri) -> Self::Future {
        let socket = self.0.take().map(TokioIo::new);
        future::ready(socket.ok_or_else(|| io::ErrorKind::NotConnected.into()))
    }
}

/// The HTTP/2 server configuration.
pub(super) fn server() -> Server {
    Server::builder()
        .http2_keepalive_interval(Some(SERVER_PING_EVERY))
        .http2_keepalive_timeout(Some(PING_TIME_MAX))
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size(HTTP_FRAME_BYTES)
        .max_concurrent_streams(STREAMS_MAX)
}

/// Connections from other nodes. Dropped, it closes the listener.
pub(super) fn accept(
    listener: TcpListener,
    identity: Arc<Identity>,
) -> impl Stream<Item = io::Result<Socket>> {
    let (sender, receiver) = mpsc::channel(ACCEPTED_MAX);
    stream::unfold(
        (listener, identity, sender, receiver),
        async |(listener, identity, sender, mut receiver)| loop {
            let accepted = tokio::select! {
                established = receiver.recv() => {
                    return Some((Ok(established?), (listener, identity, sender, receiver)));
                }
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((socket, from)) => {
                    let (identity, sender) = (Arc::clone(&identity), sender.clone());
                    tokio::spawn(async move {
                        let received = receive(socket, &identity);
                        let socket = match timeout(HANDSHAKE_TIME_MAX, received).await {
                            Ok(Ok(Some(socket))) => socket,
                            Ok(Ok(None)) | Err(_) => return,
                            Ok(Err(reason)) => {
                                tracing::warn!(
                                    "a connection from {} is refused: {reason}",
                                    from.ip()
                                );
                                return;
                            }
                        };
                        // Fails only during shutdown.
                        let _ = sender.send(socket).await;
                    });
                }
                Err(e) => {
                    // Mostly: too many open files. The listener works again when some are closed.
                    tracing::warn!("could not accept a connection from another node: {e}");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        },
    )
}

/// Waits for the caller's first byte and performs the TLS handshake, if it starts one. Runs under a timeout,
/// so that a silent caller is dropped. `None` if the caller has disconnected.
async fn receive(mut socket: TcpStream, identity: &Identity) -> Result<Option<Socket>, String> {
    let mut first = [0];
    if !matches!(socket.peek(&mut first).await, Ok(1..)) || set_options(&socket).is_err() {
        return Ok(None);
    }
    let speaks_tls = first == [TLS_HANDSHAKE];
    let acceptor = match identity.credentials() {
        Credentials::Member(keyring) => keyring
            .loaded_cert()
            .map(|loaded_cert| loaded_cert.acceptor()),
        Credentials::Insecure | Credentials::Joining(_) => None,
    };
    match acceptor {
        Some(acceptor) if speaks_tls => {
            match acceptor.accept(socket).await {
                Ok(stream) => Ok(Some(Socket::Tls(Box::new(stream.into())))),
                // No alert, so this is not a rejection: the caller has stopped or timed out.
                Err(error)
                    if matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe) =>
                {
                    Ok(None)
                }
                Err(error) => Err(explain(&error)),
            }
        }
        None if speaks_tls => {
            // Best effort.
            let _ = socket.write_all(&NO_TLS_ALERT).await;
            Err("it speaks TLS, and this node was started with --insecure".into())
        }
        // A secure node rejects a plaintext caller later, in the stream handshake, with a readable error.
        Some(_) | None => Ok(Some(Socket::Plain(socket))),
    }
}

/// A connection between nodes.
#[derive(Debug)]
pub(super) enum Socket {
    /// Unencrypted.
    Plain(TcpStream),
    /// Encrypted.
    Tls(Box<TlsStream<TcpStream>>),
}

/// The result of a caller's TLS authentication.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PeerAuthentication {
    /// It speaks no TLS.
    Plain,
    /// It has no certificate.
    NoCertificate,
    /// It is authenticated as this node by a certificate of the cluster's CA.
    Node(NodeName),
}

/// The peer of an accepted connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    /// Its socket address.
    pub(super) address: Option<SocketAddr>,
    /// Its authenticated identity, if any.
    pub(super) proof: PeerAuthentication,
}

impl Connected for Socket {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        let (socket, proof) = match self {
            Self::Plain(socket) => (socket, PeerAuthentication::Plain),
            Self::Tls(stream) => {
                let (socket, session) = stream.get_ref();
                let certificate = session.peer_certificates().and_then(|chain| chain.first());
                // A certificate without a node name counts as none.
                let name = certificate.and_then(NodeName::of);
                (
                    socket,
                    name.map_or(PeerAuthentication::NoCertificate, PeerAuthentication::Node),
                )
            }
        };
        Caller {
            address: socket.peer_addr().ok(),
            proof,
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_read(cx, to),
            Self::Tls(stream) => Pin::new(stream).poll_read(cx, to),
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        from: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_write(cx, from),
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, from),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_flush(cx),
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        from: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_write_vectored(cx, from),
            Self::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, from),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plain(socket) => socket.is_write_vectored(),
            Self::Tls(stream) => stream.is_write_vectored(),
        }
    }
}
