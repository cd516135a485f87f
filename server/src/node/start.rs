//! Start-up and shutdown of a node, in order.
//!
//! Start: data directory, listeners (so that a taken port is known before any recovery), store,
//! SQL engine; until then the admin pages and the errors to SQL clients name what the node waits for.
//! Shutdown: no new connections, sessions end with `57P01`, leaderships are transferred, the store makes its
//! data durable, the directory is released.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use pontoon_kv::db::ClusterOptions;
use pontoon_kv::storage::FjallConfig;
use pontoon_kv::{Db, DbConfig, NodeId};
use pontoon_sql::engine::{Engine, EngineConfig};
use pontoon_sql::session::{OperatorCommands, SessionSource};
use pontoon_sql::{SqlError, SqlState};
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use super::bound::{BoundNode, address};
use super::client_tls::{ClientTls, needs_passwords};
use super::clients::Clients;
use super::data_dir::DataDir;
use super::first_password::Password;
use super::peers::Peers;
use super::{Failure, first_password, memory};
use crate::admin::pages::{self, PageSources};
use crate::admin::{self, StartupPhase};
use crate::allocator;
use crate::console::{self, Console, ConsoleConfig, DemoMembers};
use crate::health::{EngineSlot, Monitor};
use crate::history::History;
use crate::metrics::Metrics;
use crate::node::{NodeConfig, PeerMode, SessionLimit};
use crate::pgwire::starting::refuse_all;
use crate::pgwire::tls::TlsFiles;

/// How long shutdown waits for the sessions, and then for the store.
const SHUTDOWN_TIME_MAX: Duration = Duration::from_secs(10);

/// A node that serves.
pub(crate) struct Node {
    engine: Arc<Engine>,
    /// Tracks the cluster's health, and holds the node's store.
    monitor: Arc<Monitor>,
    /// `None` if the node serves no SQL.
    clients: Option<Clients>,
    console: Arc<Console>,
    /// The certificate of the admin port, and of the SQL port if that offers TLS.
    tls: Option<Arc<TlsFiles>>,
    /// Clients on other machines can connect, with a password.
    needs_password: bool,
    admin_address: SocketAddr,
    rpc_address: Option<SocketAddr>,
    /// Stops the sessions, the SQL and admin listeners and the background tasks.
    shutdown: watch::Sender<bool>,
    /// Stops the RPC server, which outlives the sessions and the store.
    shutdown_peers: watch::Sender<bool>,
    /// Receives SIGHUP from the start on: by default it would end the process.
    hangup: Signal,
    /// Receive SIGTERM and SIGINT from before the first client on.
    terminate: Signal,
    interrupt: Signal,
    _data_dir: DataDir,
}

/// What a node's process belongs to.
#[derive(Clone, Copy)]
pub(crate) enum RunMode<'a> {
    /// SIGHUP reloads the TLS files, and the shutdown transfers leaderships.
    Service,
    /// SIGHUP acts as SIGTERM. The first node of several has the others, which stop with it, and outlasts its removal.
    Demo(Option<&'a DemoMembers>),
}

/// Timeout for leadership transfers at shutdown; the remaining ranges hold elections.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(5);

impl Node {
    /// Starts a node on its locked directory and bound ports.
    pub(crate) async fn start(bound: BoundNode) -> Result<Self, Failure> {
        let BoundNode {
            config,
            data_dir,
            dir_lock,
            sql,
            admin,
            peers,
            rpc_address,
        } = bound;
        let (config, data_dir) = (&config, data_dir.as_path());
        let admin_address = address(&admin)?;
        let sql_address = sql.as_ref().map(address).transpose()?;
        let hangup = listen_for(SignalKind::hangup())?;
        let tls = ClientTls::prepare(config, data_dir, sql_address, admin_address);
        let mut tls = tls.map_err(Failure::Message)?;
        if let Some(sql_address) = sql_address {
            warn_of_settings(config, sql_address);
        }

        let (shutdown, shutdown_rx) = watch::channel(false);
        let (shutdown_peers, shutdown_peers_rx) = watch::channel(false);
        let (phase, phases) = watch::channel(StartupPhase::Opening(config.join.clone()));
        let network = peers.as_ref().map(Peers::network);
        let console_config = ConsoleConfig {
            address: admin_address,
            login_flags: config.login_flags(),
            network: network.clone(),
            is_secure: config.peers == PeerMode::Secure,
        };
        let console = Console::start(
            console_config,
            data_dir,
            phases.clone(),
            shutdown_rx.clone(),
        );
        let https = serve_admin(admin, &console, &phases, &tls, &shutdown_rx)?;
        let opening = open(
            config,
            data_dir,
            peers,
            &phase,
            &console.history,
            [&shutdown_rx, &shutdown_peers_rx],
        );
        let (monitor, engine) = match &sql {
            None => opening.await?,
            Some(sql) => {
                let detail = || phases.borrow().detail();
                let tls = tls.for_sql().map(|files| files.current());
                tokio::select! {
                    opened = opening => opened?,
                    never = refuse_all(sql, tls.as_ref().map(|tls| &tls.acceptor), config.insecure, detail) => match never {},
                }
            }
        };
        store_options(&engine, config).await?;
        let signed = tls.finish(config, monitor.db()).await;
        signed.map_err(Failure::Certificates)?;
        https.send_replace(tls.files.clone());
        let terminate = listen_for(SignalKind::terminate())?;
        let interrupt = listen_for(SignalKind::interrupt())?;
        let metrics = Arc::new(Metrics::new());
        let serve = |sql| {
            Clients::serve(
                sql,
                tls.for_sql(),
                config,
                &engine,
                &metrics,
                shutdown_rx.clone(),
            )
        };
        let clients = sql.map(serve).transpose()?;
        phase.send_replace(StartupPhase::Serving(Arc::new(PageSources {
            sql_address: clients.as_ref().map(Clients::address),
            data_dir: data_dir.display().to_string(),
            monitor: Arc::clone(&monitor),
            engine: Arc::downgrade(&engine),
            sql_listener: clients.as_ref().map(Clients::listener),
            metrics,
            network,
        })));
        Ok(Self {
            engine,
            monitor,
            clients,
            console,
            tls: tls.files,
            needs_password: sql_address.is_some_and(|address| needs_passwords(config, address)),
            admin_address,
            rpc_address,
            shutdown,
            shutdown_peers,
            hangup,
            terminate,
            interrupt,
            _data_dir: dir_lock,
        })
    }

    /// The node's id.
    pub(crate) fn id(&self) -> NodeId {
        self.monitor.db().node().id()
    }

    /// The SQL engine, for opening a session without a connection, as the demo does.
    pub(crate) fn engine(&self) -> &Arc<Engine> {
        &self.engine
    }

    /// The node's console.
    pub(crate) fn console(&self) -> &Console {
        &self.console
    }

    /// The SQL listen address, if the node serves SQL.
    pub(crate) fn sql_address(&self) -> Option<SocketAddr> {
        self.clients.as_ref().map(Clients::address)
    }

    /// Where the admin pages are.
    pub(crate) fn admin_address(&self) -> SocketAddr {
        self.admin_address
    }

    /// The RPC listen address, unless the node is standalone.
    pub(crate) fn rpc_address(&self) -> Option<SocketAddr> {
        self.rpc_address
    }

    /// Logs that the node serves, with its addresses.
    pub(crate) fn log_ready(&self, data_dir: &Path) {
        tracing::info!(
            node = %self.id(),
            sql = self.sql_address().map(tracing::field::display),
            admin = %self.admin_address,
            data_dir = %data_dir.display(),
            version = crate::VERSION,
            "ready"
        );
    }

    /// Serves until SIGTERM, SIGINT or its removal from the cluster, and shuts down. A further signal abandons the
    /// shutdown.
    pub(crate) async fn run_until_signal(mut self, mode: RunMode<'_>) -> Result<(), Failure> {
        let (is_service, members) = match mode {
            RunMode::Service => (true, None),
            RunMode::Demo(members) => (false, members),
        };
        if self.needs_password {
            tokio::spawn(first_password::ask(Arc::clone(&self.engine)));
        }
        loop {
            tokio::select! {
                _ = self.terminate.recv() => tracing::info!(signal = "SIGTERM", "shutting down"),
                _ = self.interrupt.recv() => tracing::info!(signal = "SIGINT", "shutting down"),
                Some(()) = self.hangup.recv() => {
                    if is_service {
                        self.reload();
                        continue;
                    }
                    tracing::info!(signal = "SIGHUP", "shutting down");
                }
                () = self.monitor.removed(), if members.is_none() => tracing::info!(
                    "shutting down: {} was removed from the cluster, and its data directory can be removed",
                    self.id()
                ),
            }
            break;
        }
        let mut terminate = listen_for(SignalKind::terminate())?;
        let mut interrupt = listen_for(SignalKind::interrupt())?;
        let stopped = async {
            // The nodes of the demo stop together, so none can take over leadership.
            let others = OptionFuture::from(members.map(DemoMembers::stop));
            tokio::join!(self.stop(is_service), others).0
        };
        tokio::select! {
            done = stopped => done,
            _ = terminate.recv() => Ok(()),
            _ = interrupt.recv() => Ok(()),
        }
    }

    /// Reads the TLS files again.
    fn reload(&self) {
        match self.tls.as_deref().map(TlsFiles::reload) {
            Some(Ok(())) => {
                tracing::info!("SIGHUP: reloaded the TLS files; other options need a restart");
            }
            Some(Err(error)) => {
                tracing::warn!("SIGHUP: the earlier TLS files stay in use: {error}")
            }
            None => {
                tracing::info!("SIGHUP: there are no TLS files to reload; options need a restart")
            }
        }
    }

    /// Ends all sessions and makes the data durable. With `drain`, transfers leaderships to other nodes.
    async fn stop(mut self, drain: bool) -> Result<(), Failure> {
        self.engine().begin_stopping();
        // All receivers may be gone.
        let _ = self.shutdown.send(true);
        if let Some(clients) = &mut self.clients {
            let ended = tokio::time::timeout(SHUTDOWN_TIME_MAX, clients.end()).await;
            if ended.is_err() {
                tracing::warn!("some sessions did not end in time");
            }
        }
        if drain {
            let left = self.monitor.db().node().store.drain(DRAIN_TIME_MAX).await;
            if left > 0 {
                tracing::warn!(
                    "stopping while still leading {left} ranges: no other replica took over"
                );
            }
        }
        close_store(self.monitor.db()).await;
        // The RPC server stops last, since leadership transfers need it.
        let _ = self.shutdown_peers.send(true);
        tracing::info!("stopped");
        Ok(())
    }
}

/// Serves the admin pages and the console until `shutdown`. The result replaces the port's certificate.
fn serve_admin(
    listener: TcpListener,
    console: &Arc<Console>,
    phases: &watch::Receiver<StartupPhase>,
    tls: &ClientTls,
    shutdown: &watch::Receiver<bool>,
) -> Result<watch::Sender<Option<Arc<TlsFiles>>>, Failure> {
    let router = pages::router(phases.clone()).merge(console::router(Arc::clone(console)));
    let (https, https_rx) = watch::channel(tls.files.clone());
    admin::serve_on_own_thread(listener, router, phases.clone(), https_rx, shutdown.clone())
        .map_err(|e| Failure::Message(format!("cannot start threads: {e}")))?;
    Ok(https)
}

/// Stores the options that hold for the whole cluster.
async fn store_options(engine: &Arc<Engine>, config: &NodeConfig) -> Result<(), Failure> {
    if let Some(password) = &config.first_password {
        let set = first_password::set_once(engine, password).await;
        set.map_err(|e| Failure::Message(format!("cannot set the first password: {e}")))?;
    }
    if let Some(level) = config.default_isolation {
        let set = engine.set_default_isolation(level.name()).await;
        set.map_err(|e| Failure::Message(format!("cannot set the default isolation: {e}")))?;
    }
    if let Some(Password(url)) = &config.backup_to {
        let passphrase = config.backup_passphrase.clone().map(|Password(text)| text);
        let kept = pontoon_sql::backup::keep_backup_schedule(engine, url, passphrase);
        kept.map_err(|e| Failure::Message(format!("--backup-to: {e}")))?;
    }
    Ok(())
}

fn listen_for(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).map_err(|e| Failure::Message(format!("cannot wait for signals: {e}")))
}

/// Opens the store and, once there is a quorum, the SQL layer. `shutdown` stops the node's background tasks,
/// `shutdown_peers` its RPC server.
async fn open(
    config: &NodeConfig,
    data_dir: &Path,
    peers: Option<Peers>,
    phase: &watch::Sender<StartupPhase>,
    history: &Arc<History>,
    [shutdown, shutdown_peers]: [&watch::Receiver<bool>; 2],
) -> Result<(Arc<Monitor>, Arc<Engine>), Failure> {
    let path = data_dir.to_path_buf();
    let plan = memory::MemoryPlan::new(config);
    let cluster = peers.as_ref().map(|own| own.cluster_options(phase.clone()));
    let db = match open_store(config, data_dir, plan.limits.budget, cluster).await {
        Ok(db) => db,
        Err(pontoon_kv::Error::NotAdmitted { message }) => return Err(Failure::Join(message)),
        Err(source) => return Err(Failure::Store { path, source }),
    };
    tokio::spawn(memory::free_caches_when_idle(Arc::downgrade(db.node())));
    if let Some(peers) = &peers {
        peers.ensure_certificate(&db, shutdown.clone()).await?;
        peers.check_cluster(data_dir).await?;
    }
    let (network, slot) = (peers.as_ref().map(Peers::network), EngineSlot::default());
    let forget_after = config.forget_dead_after;
    let monitor = Monitor::start(&db, network.clone(), &slot, forget_after, shutdown.clone());
    phase.send_replace(StartupPhase::Waiting(Arc::clone(&monitor)));
    if let Some(peers) = peers {
        peers.serve(&monitor, &slot, history, shutdown_peers.clone());
    }
    let engine = tokio::select! {
        opened = open_engine(&db, &plan.engine) => {
            opened.map_err(|source| Failure::Catalog { path, source })?
        }
        () = monitor.removed() => return Err(Failure::Removed(db.node().id())),
    };
    if let Some(network) = network {
        engine.set_peers(Arc::new(network));
    }
    engine.note_data_directory(data_dir);
    pontoon_replication::start(&engine, Arc::new(crate::publishers::Publishers));
    engine.start_jobs();
    pontoon_sql::start_migrating_definitions(&engine).await;
    slot.get_or_init(|| Arc::downgrade(&engine));
    db.node().introduce().await;
    Ok((monitor, engine))
}

/// Opens the store in the subdirectory `store`, which has its own lock and format check.
async fn open_store(
    config: &NodeConfig,
    data_dir: &Path,
    memory_bytes: usize,
    cluster: Option<ClusterOptions>,
) -> Result<Db, pontoon_kv::Error> {
    let settings = DbConfig {
        disk_reserve_bytes: config.disk_reserve_bytes,
        engine: FjallConfig {
            files_max: config.files.store,
            ..FjallConfig::default()
        },
        before_raft_group_alloc: allocator::pause_huge_pages,
        restart_process: super::restart::restart_process,
        allows_damage: config.allows_damage,
        ..DbConfig::default()
    }
    .fit_memory(memory_bytes);
    let path = data_dir.join("store");
    match cluster {
        Some(cluster) => Db::open_in_cluster(&path, settings, cluster).await,
        None => Db::open(&path, settings).await,
    }
}

/// Opens the SQL engine, retrying until there is a quorum.
async fn open_engine(db: &Db, engine_config: &EngineConfig) -> Result<Arc<Engine>, SqlError> {
    loop {
        let opened = match db.refresh_cluster_version().await {
            Ok(()) => Engine::open(db.clone(), engine_config.clone()).await,
            Err(error) => Err(error.into()),
        };
        match opened {
            Err(error) if error.state == SqlState::CANNOT_CONNECT_NOW => {
                tracing::warn!(
                    "waiting for a majority of the cluster; clients are refused until then"
                );
            }
            opened => return opened,
        }
    }
}

async fn close_store(db: &Db) {
    // On a full disk, shutdown may block waiting for free space.
    match tokio::time::timeout(SHUTDOWN_TIME_MAX, db.shutdown()).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::error!("the store did not close cleanly, but nothing is lost: {error}");
        }
        Err(_) => tracing::error!("the store did not close in time; nothing is lost"),
    }
}

/// Warns about settings that may refuse or admit clients unexpectedly.
fn warn_of_settings(config: &NodeConfig, sql: SocketAddr) {
    let limit = config.sessions_max();
    if let SessionLimit::Chosen(wanted) = config.sessions_wanted
        && limit < wanted
    {
        tracing::warn!(
            limit,
            wanted,
            "the limit of open files allows fewer connections than --max-connections: raise it \
             (ulimit -n, or LimitNOFILE of systemd)"
        );
    }
    if config.insecure && !sql.ip().is_loopback() {
        tracing::warn!(
            "--insecure: anyone who reaches this node can read and change all data, without a password"
        );
    }
    if config.trusts_loopback {
        tracing::warn!(
            "--trust-loopback: anyone on this machine can connect as any role, without a password"
        );
    }
}
