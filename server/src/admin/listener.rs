//! Accepts the connections of the admin port and has hyper serve an axum router on them, within [`HttpLimits`].
//!
//! A connection carries one request: simple clients read the response up to the end of the stream. When all
//! slots are taken, a new connection evicts one whose grace period has ended, so idle and slow clients cannot
//! lock out a health check. `axum::serve` has none of these limits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use futures::future::select_all;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The pause after `accept` fails, as it does without free file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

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

/// Serves `router` until shutdown, which closes the port. Connections that have a slot still get their response.
pub(crate) async fn serve(
    listener: TcpListener,
    router: Router,
    limits: HttpLimits,
    mut shutdown: watch::Receiver<bool>,
) {
    tokio::select! {
        () = accept_all(listener, router, limits) => {}
        _ = shutdown.wait_for(|down| *down) => {}
    }
}

async fn accept_all(listener: TcpListener, router: Router, limits: HttpLimits) {
    let mut open = Vec::new();
    loop {
        match listener.accept().await {
            Ok((socket, _)) => {
                free_slot(&mut open, &limits).await;
                open.push(HttpConnection::spawn(socket, router.clone(), &limits));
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
    since: Instant,
    has_request: Arc<AtomicBool>,
}

impl HttpConnection {
    fn spawn(socket: TcpStream, router: Router, limits: &HttpLimits) -> Self {
        let has_request = Arc::new(AtomicBool::new(false));
        let received = Arc::clone(&has_request);
        let router = TowerToHyperService::new(router);
        let service = service_fn(move |request| {
            received.store(true, Ordering::Relaxed);
            router.call(request)
        });
        let connection = http1::Builder::new()
            .keep_alive(false)
            // `nc` closes its sending side after the request.
            .half_close(true)
            .title_case_headers(true)
            .max_header_size(limits.head_bytes_max)
            .max_headers(limits.headers_max)
            .timer(TokioTimer::new())
            .header_read_timeout(limits.head_time_max)
            .serve_connection(TokioIo::new(socket), service);
        let serving = timeout(limits.connection_time_max, connection);
        Self {
            // A failed connection concerns only its client.
            task: tokio::spawn(async move { drop(serving.await) }),
            since: Instant::now(),
            has_request,
        }
    }

    fn grace_end(&self, limits: &HttpLimits) -> Instant {
        match self.has_request.load(Ordering::Relaxed) {
            true => self.since + limits.request_grace,
            false => self.since + limits.idle_grace,
        }
    }
}
