//! Accepts the connections of the admin port and has hyper serve an axum router on them, within [`HttpLimits`].
//!
//! A connection carries one request: simple clients read the response up to the end of the stream. When all
//! slots are taken, a new connection evicts one whose grace period has ended, so idle and slow clients cannot
//! lock out a health check. `axum::serve` has none of these limits. A handler exempts a long request with
//! [`HttpClient::hold`].
//!
//! The port speaks both HTTP and HTTPS, which the first byte tells apart.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use futures::future::select_all;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use parking_lot::Mutex;
use pontoon_sql::types::context::backend::Encryption;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout_at};

use crate::pgwire::startup::TLS_HANDSHAKE;
use crate::pgwire::tls::{TlsFiles, encryption};

/// The pause after `accept` fails, as it does without free file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The certificate for HTTPS, once the node has one.
pub(crate) type HttpsSlot = watch::Receiver<Option<Arc<TlsFiles>>>;

/// The other end of a connection. Each request has it as an extension.
#[derive(Clone)]
pub(crate) struct HttpClient {
    pub(crate) address: SocketAddr,
    /// The address that it has connected to.
    pub(crate) local_address: SocketAddr,
    /// `None` without TLS.
    pub(crate) encryption: Option<Encryption>,
    /// The port has a certificate.
    pub(crate) may_encrypt: bool,
    activity: Arc<ConnectionActivity>,
}

/// What the limits of a connection depend on.
struct ConnectionActivity {
    has_request: AtomicBool,
    /// When it has got its slot, or its hold has ended; `None` during a hold.
    since: Mutex<Option<Instant>>,
}

impl ConnectionActivity {
    fn since(&self) -> Instant {
        self.since.lock().unwrap_or_else(Instant::now)
    }
}

/// Keeps a connection from eviction and from its time limit, until it is dropped.
pub(crate) struct ConnectionHold(Arc<ConnectionActivity>);

impl HttpClient {
    /// The caller must keep the number of holds well below the number of slots.
    pub(crate) fn hold(&self) -> ConnectionHold {
        *self.activity.since.lock() = None;
        ConnectionHold(Arc::clone(&self.activity))
    }
}

impl Drop for ConnectionHold {
    fn drop(&mut self) {
        *self.0.since.lock() = Some(Instant::now());
    }
}

/// The limits of the admin port. All times count from the moment a connection gets its slot.
#[derive(Clone, Copy)]
pub(crate) struct HttpLimits {
    /// Connections served at once. One more is open while it waits for a slot.
    pub(super) connections_max: usize,
    /// The request line and the headers together; more gets status 431.
    pub(super) head_bytes_max: usize,
    /// The number of headers; more get status 431.
    pub(super) headers_max: usize,
    /// The time to send the request line and the headers.
    pub(super) head_time_max: Duration,
    /// The time for a request and its response.
    pub(super) connection_time_max: Duration,
    /// The time before a connection without a request can be evicted.
    pub(super) idle_grace: Duration,
    /// The time before a connection with a request can be evicted.
    pub(super) request_grace: Duration,
}

impl HttpLimits {
    /// The limits of a node.
    pub(crate) const NODE: Self = Self {
        connections_max: 32,
        head_bytes_max: 16 << 10,
        headers_max: 100,
        head_time_max: Duration::from_secs(10),
        connection_time_max: Duration::from_secs(20),
        idle_grace: Duration::from_millis(100),
        request_grace: Duration::from_secs(1),
    };
}

/// The address at which a command on this machine reaches a port that listens on `address`.
pub(crate) fn as_reached_locally(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(match address {
            SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    address
}

/// Serves `router` until shutdown, which closes the port. Connections that have a slot still get their response.
pub(crate) async fn serve(
    listener: TcpListener,
    router: Router,
    limits: HttpLimits,
    https: HttpsSlot,
    mut shutdown: watch::Receiver<bool>,
) {
    tokio::select! {
        () = accept_all(listener, router, limits, https) => {}
        _ = shutdown.wait_for(|down| *down) => {}
    }
}

async fn accept_all(listener: TcpListener, router: Router, limits: HttpLimits, https: HttpsSlot) {
    let mut open = Vec::new();
    loop {
        match listener.accept().await {
            Ok((socket, _)) => {
                free_slot(&mut open, &limits).await;
                let tls = https.borrow().clone();
                open.push(HttpConnection::spawn(socket, router.clone(), limits, tls));
            }
            Err(e) => {
                tracing::warn!("could not accept a connection: {e}");
                sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Returns once `open` has room for another connection, because one has ended or was evicted.
async fn free_slot(open: &mut Vec<HttpConnection>, limits: &HttpLimits) {
    loop {
        open.retain(|connection| !connection.task.is_finished());
        let is_full = open.len() >= limits.connections_max;
        let first = open.iter_mut().min_by_key(|open| open.grace_end(limits));
        let Some(first) = first.filter(|_| is_full) else {
            return;
        };
        // The next round finds the task that has ended; its result does not matter.
        let grace_end = first.grace_end(limits);
        if grace_end <= Instant::now() {
            first.task.abort();
            let _ = (&mut first.task).await;
        } else {
            let tasks = open.iter_mut().map(|connection| &mut connection.task);
            let _ = timeout_at(grace_end, select_all(tasks)).await;
        }
    }
}

/// A connection that has a slot.
struct HttpConnection {
    /// Owns the socket.
    task: JoinHandle<()>,
    activity: Arc<ConnectionActivity>,
}

impl HttpConnection {
    fn spawn(
        socket: TcpStream,
        router: Router,
        limits: HttpLimits,
        tls: Option<Arc<TlsFiles>>,
    ) -> Self {
        let activity = Arc::new(ConnectionActivity {
            has_request: AtomicBool::new(false),
            since: Mutex::new(Some(Instant::now())),
        });
        let shared = Arc::clone(&activity);
        let task = tokio::spawn(async move {
            let mut serving = Box::pin(serve_socket(socket, router, limits, tls, &shared));
            let deadline = || shared.since() + limits.connection_time_max;
            // A hold moves the deadline. A failed connection concerns only its client.
            while Instant::now() < deadline() {
                if timeout_at(deadline(), &mut serving).await.is_ok() {
                    break;
                }
            }
        });
        Self { task, activity }
    }

    fn grace_end(&self, limits: &HttpLimits) -> Instant {
        match self.activity.has_request.load(Ordering::Relaxed) {
            true => self.activity.since() + limits.request_grace,
            false => self.activity.since() + limits.idle_grace,
        }
    }
}

/// Serves the request of a connection, over TLS if it begins with a handshake.
async fn serve_socket(
    socket: TcpStream,
    router: Router,
    limits: HttpLimits,
    tls: Option<Arc<TlsFiles>>,
    activity: &Arc<ConnectionActivity>,
) -> Option<()> {
    let (mut first, head_deadline) = ([0], activity.since() + limits.head_time_max);
    timeout_at(head_deadline, socket.peek(&mut first))
        .await
        .ok()?
        .ok()?;
    let mut client = HttpClient {
        address: socket.peer_addr().ok()?,
        local_address: socket.local_addr().ok()?,
        encryption: None,
        may_encrypt: tls.is_some(),
        activity: Arc::clone(activity),
    };
    let Some(tls) = tls.filter(|_| first == [TLS_HANDSHAKE]) else {
        // `nc` closes its sending side after a GET. After a POST that must cancel the statement.
        return serve_http(socket, router, limits, client, first != *b"P").await;
    };
    let handshake = timeout_at(head_deadline, tls.current().https_acceptor.accept(socket));
    let socket = handshake.await.ok()?.ok()?;
    client.encryption = Some(encryption(socket.get_ref().1, None));
    serve_http(socket, router, limits, client, false).await
}

async fn serve_http(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    router: Router,
    limits: HttpLimits,
    client: HttpClient,
    allows_half_close: bool,
) -> Option<()> {
    let router = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: Request<Incoming>| {
        client.activity.has_request.store(true, Ordering::Relaxed);
        request.extensions_mut().insert(client.clone());
        router.call(request)
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .half_close(allows_half_close)
        .title_case_headers(true)
        .max_header_size(limits.head_bytes_max)
        .max_headers(limits.headers_max)
        .timer(TokioTimer::new())
        .header_read_timeout(limits.head_time_max)
        .serve_connection(TokioIo::new(socket), service);
    connection.await.ok()
}
