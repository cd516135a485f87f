//! [`Clients`]: starts and stops a node's SQL front end.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use pontoon_sql::engine::{Engine, ListenerSettings};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

use super::Failure;
use super::bound::address;
use crate::metrics::Metrics;
use crate::node::NodeConfig;
use crate::pgwire::admission::Admission;
use crate::pgwire::cancel::{CancelRegistry, PIDS_PER_NODE};
use crate::pgwire::listener::{self, SqlListener};
use crate::pgwire::session_threads::SessionThreads;
use crate::pgwire::tls::TlsFiles;

/// The interval at which running statements are cancelled during shutdown.
const CANCEL_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The sessions of a node.
pub(super) struct Clients {
    address: SocketAddr,
    /// Carries no messages: each connection holds a sender, so it closes when the last one has ended.
    sessions: mpsc::Receiver<()>,
    sql_listener: Arc<SqlListener>,
}

impl Clients {
    /// Serves clients until `shutdown` is true, offering TLS if `tls` is set.
    pub(super) fn serve(
        listener: TcpListener,
        tls: Option<Arc<TlsFiles>>,
        config: &NodeConfig,
        engine: &Arc<Engine>,
        metrics: &Arc<Metrics>,
        shutdown: watch::Receiver<bool>,
    ) -> Result<Self, Failure> {
        let address = address(&listener)?;
        let (alive, sessions) = mpsc::channel(1);
        let session_threads = SessionThreads::start(engine.long_threads())
            .map(Arc::new)
            .map_err(|e| Failure::Message(format!("cannot start threads: {e}")))?;
        let sessions_max = config.sessions_max().min(PIDS_PER_NODE as usize / 2);
        engine.set_listener(ListenerSettings {
            address,
            sessions_max,
            reserved_sessions: Admission::reserved_among(sessions_max),
            offers_tls: tls.is_some(),
        });
        let sql_listener = Arc::new(SqlListener {
            engine: Arc::clone(engine),
            cancels: CancelRegistry::of(engine.node()),
            session_threads,
            metrics: Arc::clone(metrics),
            admission: Arc::new(Admission::new(sessions_max, config.files.connecting)),
            login_flags: config.login_flags(),
            tls,
            alive: alive.downgrade(),
            shutdown,
        });
        listener::start(listener, Arc::clone(&sql_listener), alive)
            .map_err(|e| Failure::Message(format!("cannot accept connections: {e}")))?;
        Ok(Self {
            address,
            sessions,
            sql_listener,
        })
    }

    /// The SQL listen address.
    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// What opens the sessions of the console.
    pub(super) fn listener(&self) -> Weak<SqlListener> {
        Arc::downgrade(&self.sql_listener)
    }

    /// Ends all sessions. Shutdown must have been signalled.
    pub(super) async fn end(&mut self) {
        // A session that sees the shutdown signal cancels its own statement, but cannot see it while the
        // statement computes without yielding. Cancel repeatedly, since a multi-statement query may continue
        // with its next statement.
        loop {
            self.sql_listener.cancels.cancel_all();
            let ended = tokio::time::timeout(CANCEL_RETRY_DELAY, self.sessions.recv());
            if ended.await.is_ok() {
                return;
            }
        }
    }
}
