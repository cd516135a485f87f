//! Accepts SQL connections: admission, socket options, one task per connection.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use pontoon_sql::engine::Engine;
use pontoon_sql::session::LoginFlags;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};

use super::admission::Admission;
use super::cancel::CancelRegistry;
use super::socket::Socket;
use super::startup;
use super::tls::TlsFiles;
use crate::metrics::Metrics;
use crate::pgwire::session_threads::SessionThreads;

/// Timeout for a client's start-up packet; it begins anew with a TLS handshake, and with authentication.
pub(crate) const AUTHENTICATION_TIME_MAX: Duration = Duration::from_secs(60);
/// Idle time before the first TCP keepalive probe.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);

/// State shared by all SQL connections of a node.
pub(crate) struct SqlListener {
    /// Opens sessions.
    pub(crate) engine: Arc<Engine>,
    /// The sessions that can be cancelled.
    pub(crate) cancels: CancelRegistry,
    /// The threads, one per processor, that run connections and their short statements.
    pub(crate) session_threads: Arc<SessionThreads>,
    /// Counters.
    pub(crate) metrics: Arc<Metrics>,
    /// Slots for connections and sessions.
    pub(crate) admission: Arc<Admission>,
    /// The clients that need no proof.
    pub(crate) login_flags: LoginFlags,
    /// TLS, if configured.
    pub(crate) tls: Option<Arc<TlsFiles>>,
    /// Gives a session within the process a sender of the channel of [`serve`].
    pub(crate) alive: mpsc::WeakSender<()>,
    /// True when the node shuts down.
    pub(crate) shutdown: watch::Receiver<bool>,
}

/// Starts the accept loop on a session thread, which stays responsive because long statements move to a
/// separate thread pool. See [`serve`] for `alive`.
pub(crate) fn start(
    listener: TcpListener,
    sql_listener: Arc<SqlListener>,
    alive: mpsc::Sender<()>,
) -> io::Result<()> {
    let listener = listener.into_std()?;
    let session_threads = Arc::clone(&sql_listener.session_threads);
    session_threads.spawn(async move {
        match TcpListener::from_std(listener) {
            Ok(listener) => serve(listener, sql_listener, alive).await,
            Err(error) => tracing::error!("this node cannot accept clients; restart it: {error}"),
        }
    });
    Ok(())
}

/// Accepts until shutdown. Every connection holds a clone of `alive`, so that channel closes when the last
/// connection has ended.
async fn serve(listener: TcpListener, sql_listener: Arc<SqlListener>, alive: mpsc::Sender<()>) {
    let mut shutdown = sql_listener.shutdown.clone();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            _ = shutdown.wait_for(|down| *down) => return,
        };
        let socket = match accepted {
            Ok((socket, _)) => socket,
            Err(e) => {
                // Mostly: too many open files. The listener works again when some are closed.
                tracing::warn!("could not accept a connection: {e}");
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        sql_listener.metrics.connections.add();
        configure(&socket);
        let slot = tokio::select! {
            slot = sql_listener.admission.startup_slot() => slot,
            _ = shutdown.wait_for(|down| *down) => return,
        };
        let Some(slot) = slot else { return };
        let (alive, shared) = (alive.clone(), Arc::clone(&sql_listener));
        sql_listener
            .session_threads
            .assign(socket, |socket| async move {
                startup::serve(Socket::new(socket), slot, &shared).await;
                drop(alive);
            });
    }
}

fn configure(socket: &TcpStream) {
    let keepalive = socket2::TcpKeepalive::new()
        .with_time(KEEPALIVE_IDLE)
        .with_interval(Duration::from_secs(10));
    let reference = socket2::SockRef::from(socket);
    if let Err(e) = socket
        .set_nodelay(true)
        .and_then(|()| reference.set_tcp_keepalive(&keepalive))
    {
        tracing::debug!(error = %e, "could not set socket options");
    }
}
