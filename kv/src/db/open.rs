//! Opens a data directory `D`, establishes the store's identity by bootstrapping or joining a cluster, and
//! starts the node.
//!
//! ```text
//! D/LOCK       held by the running process, with its pid
//! D/VERSION    the format of the directory
//! D/NODE       the node's identity and the addresses of the others, for a start with a damaged engine
//! D/raftlog/   the Raft log, synced by its own thread
//! D/data/      the engine, synced periodically
//! D/incoming/  snapshots that are being received
//! D/scratch/   data that spills from memory
//! D/damaged/   the files of a store that was emptied, until it is rebuilt
//! D/ballast    space to release when the disk is full (crate::storage::DiskBudget)
//! ```
//!
//! Invariant: `raftlog` and `data` belong together: the engine holds the store id, and the log
//! rejects any other id. A store whose log is damaged, missing or behind its data does not serve:
//! it may have lost votes and acknowledged entries.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use futures::future::BoxFuture;
use pontoon_raft::log_store::{LogOptions, RaftLog};
use pontoon_raft::shell::{SystemClock, entropy_seed};
use pontoon_raft::transport::{Envelope, Reply};
use pontoon_raft::{
    HostEvents, LogOpenError, NodeAndStore, NodeId, Peer, ReplicaId, StoreId, Transport,
    TransportError,
};

use crate::cluster::{
    ClusterVersion, Feature, JoinClient, JoinRequest, Joined, NodeRow, NotJoined, Peers, ViewCache,
    decode_row, encode_row,
};
use crate::config::DbConfig;
use crate::db::damaged_start::DamagedStart;
use crate::db::guard::StoreGuard;
use crate::db::node::Node;
use crate::db::node_record::{NodeRecord, RecordedNode, StoreCondition};
use crate::db::{Bootstrap, NodeParts, migrate};
use crate::error::Error;
use crate::keys::meta;
use crate::shell::disk::DirectoryVolume;
use crate::shell::disk_sensor::DirectorySensor;
use crate::shell::integrity::TableScope;
use crate::shell::scratch::ScratchDirectory;
use crate::shell::spool::FileSpool;
use crate::shell::store_files::StoreFiles;
use crate::shell::{DataDirectory, Runtime, Volume, random_id};
use crate::storage::{Engine, FjallEngine, Reserve, Space, WriteBatch};
use crate::store::WatchdogParts;

/// The transport of a node without peers.
pub(crate) struct NoTransport;

impl Transport for NoTransport {
    fn send(&self, _: Envelope, _: Duration) -> BoxFuture<'static, Result<Reply, TransportError>> {
        let reason = "this node has no peers".to_owned();
        Box::pin(async { Err(TransportError::Unreachable { reason }) })
    }
}

/// A store's cluster settings, and its connections to the other nodes.
pub struct ClusterOptions {
    /// The node's row in the cluster metadata (addresses, locality, roles); its id is filled in on opening.
    pub row: NodeRow,
    /// If set, the locality in `row` is only a default: the locality of the last start overrides it.
    pub keeps_locality: bool,
    /// The addresses, `host:port`, through which a new store joins. If empty, it bootstraps a cluster.
    pub join: Vec<String>,
    /// Joins even if the store has a node id, because it no longer has valid credentials.
    pub rejoin: bool,
    /// Sends the join requests.
    pub join_client: Arc<dyn JoinClient>,
    /// Carries the messages of Raft groups.
    pub transport: Arc<dyn Transport>,
    /// Carries all other requests between nodes.
    pub peers: Arc<dyn Peers>,
    /// Carries the notices of the watchdog, on connections that run on the runtime of their first caller.
    pub watchdog_peers: Arc<dyn Peers>,
    /// The cached cluster view, in which the transports look up addresses.
    pub view_cache: Arc<ViewCache>,
    /// Called with the cluster id and node id before the node sends anything but join requests.
    pub identify: Arc<dyn Fn(u64, NodeId) + Send + Sync>,
    /// Called with whole sentences while a damaged store waits for its rebuild.
    pub explain_wait: Arc<dyn Fn(String) + Send + Sync>,
}

/// The persistent identity of a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Identity {
    /// Its node id and store id; zero until they are assigned.
    pub(super) node_store: NodeAndStore,
    /// The cluster id.
    pub(super) cluster: u64,
    /// A random id drawn when the store is created; it identifies repeated join requests.
    store_nonce: u64,
    /// This store bootstrapped the cluster.
    creates_cluster: bool,
}

impl Identity {
    /// The identity of the same node after its store was emptied, which must not create the cluster's ranges again.
    pub(super) fn as_joined(self) -> Self {
        Self {
            creates_cluster: false,
            ..self
        }
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut encoded = Vec::with_capacity(33);
        for number in [
            self.node_store.node.0,
            self.node_store.store.0,
            self.cluster,
            self.store_nonce,
        ] {
            encoded.put_u64(number);
        }
        encoded.put_u8(u8::from(self.creates_cluster));
        encoded.into()
    }

    pub(super) fn decode(mut stored: Bytes) -> Result<Self, Error> {
        let mut number = || {
            stored.try_get_u64().map_err(|_| Error::Storage {
                message: "the identity of the store is damaged".into(),
            })
        };
        let node_store = NodeAndStore {
            node: NodeId(number()?),
            store: StoreId(number()?),
        };
        // The oldest format ends here; such stores are standalone.
        let Ok(cluster) = number() else {
            return Ok(Self {
                node_store,
                cluster: node_store.store.0,
                store_nonce: node_store.node.0,
                creates_cluster: true,
            });
        };
        Ok(Self {
            node_store,
            cluster,
            store_nonce: number()?,
            creates_cluster: stored
                .try_get_u8()
                .is_ok_and(|creates_cluster| creates_cluster == 1),
        })
    }

    pub(super) fn of(engine: &dyn Engine) -> Result<Option<Self>, Error> {
        let stored = engine.get(Space::Meta, meta::STORE)?;
        stored.map(Self::decode).transpose()
    }

    /// Persists the identity; must precede its use in any message or bootstrap. The cluster view is
    /// written in the same batch: a node with an id soon holds replicas, and needs the view to find
    /// its peers after a restart.
    pub(super) fn persist(
        &self,
        engine: &dyn Engine,
        view_cache: Option<&ViewCache>,
    ) -> Result<(), Error> {
        let mut batch = WriteBatch::default();
        if let Some(view_cache) = view_cache {
            batch.put(Space::Meta, meta::VIEW_CACHE, view_cache.encode()?);
        }
        batch.put(Space::Meta, meta::STORE, self.encode());
        engine.write(batch)?;
        engine.persist()
    }

    /// Adopts the ids and the view from a join response.
    fn accept(&mut self, joined: Joined, view_cache: &ViewCache) -> Result<(), Error> {
        let Joined {
            cluster,
            node,
            view,
        } = joined;
        let node_store = NodeAndStore {
            node,
            store: StoreId(node.0),
        };
        // A node id never changes: range memberships refer to it.
        if self.node_store != NodeAndStore::default()
            && (self.node_store, self.cluster) != (node_store, cluster)
        {
            let message = format!(
                "this data directory belongs to {} of one cluster, but was admitted as {node} of {}",
                self.node_store.node,
                if self.cluster == cluster {
                    "the same"
                } else {
                    "another"
                }
            );
            return Err(Error::NotAdmitted { message });
        }
        (self.cluster, self.node_store) = (cluster, node_store);
        view_cache.learn(view);
        tracing::info!("this node has joined the cluster as {node}");
        Ok(())
    }

    /// The identity of a store that bootstraps a cluster.
    pub(super) fn bootstrap() -> Self {
        Self {
            node_store: NodeAndStore {
                node: NodeId(1),
                store: StoreId(1),
            },
            cluster: random_id(),
            store_nonce: random_id(),
            creates_cluster: true,
        }
    }
}

/// A directory with its engine open.
struct OpenDirectory {
    directory: Arc<DataDirectory>,
    engine: Arc<FjallEngine>,
    volume: Arc<DirectoryVolume>,
    /// Size of the file system; zero if unknown.
    volume_bytes: u64,
    config: DbConfig,
    /// `None` for a new store.
    identity: Option<Identity>,
}

/// Opens the engine. Blocks on the disk.
fn open_store(
    directory: Arc<DataDirectory>,
    record: &NodeRecord,
    mut config: DbConfig,
) -> Result<OpenDirectory, Error> {
    let volume = Arc::new(DirectoryVolume::open(&directory.join("")));
    let volume_bytes = volume.total_bytes().unwrap_or_default();
    if volume_bytes > 0 {
        config.fit(volume_bytes);
    }
    if config.allows_damage {
        // A compaction that reads the damage would end the node.
        (config.engine.workers, config.engine.early_flush_bytes) = (0, None);
    }
    let recorded = record.read();
    let scope = match recorded.as_ref().map(|recorded| &recorded.condition) {
        _ if config.allows_damage => TableScope::Skipped,
        Some(StoreCondition::Suspect(table)) => TableScope::AndSuspect(table.clone()),
        _ => TableScope::Newest,
    };
    let engine = FjallEngine::open_within(Arc::clone(&directory), config.engine, &scope)?;
    let engine = Arc::new(engine);
    migrate::move_intents(&*engine)?;
    let identity = Identity::of(&*engine)?;
    if identity.is_none() && recorded.is_some() {
        let path = record.files.engine_path();
        let message = format!("{} is damaged: its files are missing", path.display());
        return Err(Error::Damaged { message });
    }
    let version = engine.get(Space::Meta, meta::CLUSTER_VERSION)?;
    config.cluster_version = ClusterVersion::decode(version.as_deref())?;
    Ok(OpenDirectory {
        directory,
        engine,
        volume,
        volume_bytes,
        config,
        identity,
    })
}

/// Opens the directory for incoming snapshots.
fn open_spool(directory: &DataDirectory, reserve: Reserve) -> Result<FileSpool, Error> {
    let path = directory.join("incoming");
    FileSpool::open(&path, reserve.bytes).map_err(|error| Error::Storage {
        message: format!("could not open {}: {error}", path.display()),
    })
}

/// Opens the scratch directory to which transactions spill.
fn open_scratch(directory: &DataDirectory, reserve: Reserve) -> Result<ScratchDirectory, Error> {
    let path = directory.join("scratch");
    ScratchDirectory::open(&path, reserve.bytes).map_err(|error| Error::Storage {
        message: format!("could not open {}: {error}", path.display()),
    })
}

/// Starts probing the file systems of the store, whose log and data may lie on their own.
fn watchdog_parts(
    directory: &DataDirectory,
    cluster_options: Option<&ClusterOptions>,
) -> Result<WatchdogParts, Error> {
    let paths = ["scratch", "raftlog", "data"].map(|name| directory.join(name));
    let sensor = DirectorySensor::start(&paths).map_err(|error| Error::Storage {
        message: format!("could not start to probe the disk: {error}"),
    })?;
    Ok(WatchdogParts {
        sensor: Some(Arc::new(sensor)),
        peers: cluster_options.map(|options| Arc::clone(&options.watchdog_peers)),
    })
}

/// Opens the log of a store. Blocks on the disk.
fn open_log(
    directory: &DataDirectory,
    engine: &dyn Engine,
    node_store: NodeAndStore,
    config: &DbConfig,
    guard: &Arc<StoreGuard>,
) -> Result<Arc<RaftLog>, Error> {
    let path = directory.join("raftlog");
    if !path.is_dir() && has_applied(engine)? {
        let message = format!("raft log is damaged: {} is missing", path.display());
        return Err(Error::Damaged { message });
    }
    let options = LogOptions {
        segment_bytes: config.log_segment_bytes,
        cache_bytes_per_group: config.log_cache_bytes(),
        ..LogOptions::new(node_store.store)
    };
    let events = Arc::clone(guard);
    let log = RaftLog::open(
        &path,
        options,
        Box::new(move |error| events.fatal(error.clone())),
    );
    let log = log.map_err(|error| match (error.to_string(), error) {
        (
            message,
            LogOpenError::Damaged { .. }
            | LogOpenError::LostSegment { .. }
            | LogOpenError::Missing { .. },
        ) => Error::Damaged { message },
        (message, _) => Error::Storage { message },
    })?;
    guard.log.get_or_init(|| Arc::downgrade(&log));
    Ok(log)
}

/// Copies the identity and the view of a store that has opened to its record. Blocks on the disk.
fn renew_record(record: &NodeRecord, engine: &dyn Engine, config: &DbConfig) -> Result<(), Error> {
    let stored = |key| engine.get(Space::Meta, key);
    let view = stored(meta::VIEW_CACHE)?;
    let renewed = RecordedNode {
        identity: stored(meta::STORE)?.unwrap_or_default(),
        view: view.map_or_else(|| ViewCache::default().encode(), Ok)?,
        cluster_version: config.cluster_version.0,
        condition: StoreCondition::Sound,
    };
    match record.change(|recorded| *recorded = renewed) {
        // A node must start on a full disk.
        Err(Error::DiskFull) => Ok(()),
        changed => changed,
    }
}

/// Whether a replica of the store has applied anything.
fn has_applied(engine: &dyn Engine) -> Result<bool, Error> {
    let (from, to) = meta::ranges();
    let mut rows = engine.snapshot().scan(Space::Meta, from, to, false);
    while let Some((key, _)) = rows.next()? {
        if matches!(meta::decode_range_key(&key), Some((_, meta::APPLIED))) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Sends join requests round-robin, retrying while any address may still succeed.
///
/// # Errors
/// [`Error::NotAdmitted`] if the cluster rejects the node, or every address fails permanently.
async fn join(
    runtime: &Runtime,
    options: &ClusterOptions,
    identity: &mut Identity,
) -> Result<(), Error> {
    let mut addresses: VecDeque<String> = options.join.iter().cloned().collect();
    loop {
        let address = addresses.pop_front().unwrap_or_default();
        let candidate = JoinRequest {
            row: NodeRow {
                store_nonce: identity.store_nonce,
                node_store: identity.node_store,
                ..options.row.clone()
            },
        };
        let called = options.join_client.ask(address.clone(), candidate);
        let reason = match runtime.timeout(JOIN_TIMEOUT, called).await {
            Some(Ok(joined)) => return identity.accept(joined, &options.view_cache),
            Some(Err(NotJoined::RefusedHere(message))) if !addresses.is_empty() => {
                tracing::warn!("skipping a join address: {message}");
                continue;
            }
            Some(Err(NotJoined::Permanent(message) | NotJoined::RefusedHere(message))) => {
                return Err(Error::NotAdmitted { message });
            }
            Some(Err(NotJoined::Transient(reason))) => reason,
            None => format!("{address} does not answer"),
        };
        tracing::warn!(
            "this node cannot join yet, will retry: {reason}. Check that --join names the \
             --listen-rpc of a running node."
        );
        addresses.push_back(address);
        runtime.sleep(JOIN_RETRY_DELAY).await;
    }
}

/// Compares this node's configured row (addresses, locality, roles) with the row of its last start, and stores
/// the result for the next start.
fn renew_own_row(
    engine: &dyn Engine,
    options: &mut ClusterOptions,
    node_store: NodeAndStore,
) -> Result<(), Error> {
    let mut rows = options
        .view_cache
        .view()
        .nodes
        .into_iter()
        .map(|status| status.row);
    let last = match engine.get(Space::Meta, meta::OWN_ROW)? {
        Some(stored) => Some(decode_row(&stored)?),
        None => rows.find(|row| row.node_store == node_store),
    };
    if let Some(last) = last {
        reconcile_with_last_row(options, &last);
    }
    let mut batch = WriteBatch::default();
    batch.put(Space::Meta, meta::OWN_ROW, encode_row(&options.row)?);
    engine.write(batch)
}

/// Keeps the locality of the last start where none is given, and logs what has changed since then.
fn reconcile_with_last_row(options: &mut ClusterOptions, last: &NodeRow) {
    if options.keeps_locality {
        options.row.locality.clone_from(&last.locality);
    }
    if options.row.locality != last.locality {
        let (from, to) = (last.locality_text(), options.row.locality_text());
        tracing::warn!(
            "the locality of this node changes from \"{from}\" to \"{to}\": replicas may move"
        );
    }
    if options.row.roles != last.roles {
        let (from, to) = (last.roles, options.row.roles);
        tracing::warn!(
            "the roles of this node change from {from} to {to}: give --role {from} to keep them"
        );
    }
}

/// Whether the node has the `data` role, that is, may hold replicas.
fn has_data_role(cluster_options: &Option<ClusterOptions>) -> bool {
    cluster_options
        .as_ref()
        .is_none_or(|options| options.row.roles.data)
}

/// Timeout for a join request.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay between join attempts.
const JOIN_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The error after a library has panicked on damaged data. Its message is already on standard error.
fn panicked() -> Error {
    Error::Damaged {
        message: "reading the store has ended unexpectedly, so its files count as damaged".into(),
    }
}

/// Opens the store in a directory, as a cluster node or, without `cluster_options`, standalone.
pub(super) fn open(
    path: &Path,
    config: DbConfig,
    cluster_options: Option<ClusterOptions>,
) -> BoxFuture<'_, Result<Arc<Node>, Error>> {
    Box::pin(async move {
        let (runtime, path) = (Runtime::current()?, path.to_path_buf());
        let lock = move || {
            let directory = Arc::new(DataDirectory::open(&path)?);
            Ok((
                directory,
                Arc::new(NodeRecord::open(StoreFiles::new(&path))),
            ))
        };
        let (directory, record) = runtime.try_blocking(lock).await?;
        let damaged_start = DamagedStart::new(&runtime, &record, &config, cluster_options.as_ref());
        damaged_start.empty_if_marked().await?;
        let (locked, shared_record) = (Arc::clone(&directory), Arc::clone(&record));
        let opened = runtime
            .blocking(move || open_store(locked, &shared_record, config))
            .await;
        let started = match opened.unwrap_or_else(|| Err(panicked())) {
            Ok(opened) => start_guarded(&runtime, opened, record, cluster_options).await,
            Err(error) => Err(error),
        };
        match started {
            Err(Error::Damaged { message }) => Err(damaged_start.give_up_store(message).await),
            started => started,
        }
    })
}

/// Starts the node and its guard. An error that a damaged table has caused names that table.
async fn start_guarded(
    runtime: &Runtime,
    opened: OpenDirectory,
    record: Arc<NodeRecord>,
    cluster_options: Option<ClusterOptions>,
) -> Result<Arc<Node>, Error> {
    let guard = Arc::new(StoreGuard::new(&record, &opened.engine, &opened.config));
    let engine = Arc::clone(&opened.engine);
    match start(runtime, opened, &guard, cluster_options).await {
        Ok(node) => {
            let task = runtime.spawn(guard.run(Arc::downgrade(&node), runtime.clone()));
            node.tasks.lock().push(task);
            Ok(node)
        }
        Err(error) => {
            let damage = runtime.blocking(move || guard.search()).await.flatten();
            drop(engine);
            Err(damage.map_or(error, Error::from))
        }
    }
}

/// Establishes the identity, opens the log and starts the node.
fn start<'a>(
    runtime: &'a Runtime,
    opened: OpenDirectory,
    guard: &'a Arc<StoreGuard>,
    mut cluster_options: Option<ClusterOptions>,
) -> BoxFuture<'a, Result<Arc<Node>, Error>> {
    Box::pin(async move {
        let OpenDirectory {
            directory,
            engine,
            volume,
            volume_bytes,
            config,
            identity,
        } = opened;
        let is_new = identity.is_none();
        let identity =
            establish_identity(runtime, &*engine, identity, &mut cluster_options).await?;
        let node_store = identity.node_store;
        let log = {
            let engine = Arc::clone(&engine);
            let log_directory = Arc::clone(&directory);
            let (config, guard) = (config.clone(), Arc::clone(guard));
            let opened = move || {
                renew_record(&guard.record, &*engine, &config)?;
                open_log(&log_directory, &*engine, node_store, &config, &guard)
            };
            runtime.blocking(opened).await.ok_or_else(panicked)??
        };
        let me = Peer {
            replica: ReplicaId(1),
            node_store,
        };
        let reserve = Reserve::new(volume_bytes, config.disk_reserve_bytes);
        let spool = Arc::new(open_spool(&directory, reserve)?);
        let scratch = Arc::new(open_scratch(&directory, reserve)?);
        let watchdog = watchdog_parts(&directory, cluster_options.as_ref())?;
        let (transport, peers, view_cache, row): (Arc<dyn Transport>, _, _, _) =
            match cluster_options {
                Some(options) => (
                    options.transport,
                    Some(options.peers),
                    options.view_cache,
                    options.row,
                ),
                None => (
                    Arc::new(NoTransport),
                    None,
                    Arc::default(),
                    NodeRow::default(),
                ),
            };
        let parts = NodeParts {
            config,
            engine,
            log,
            spool,
            transport,
            clock: SystemClock::new(),
            events: Arc::clone(guard) as _,
            seed: entropy_seed(),
            me,
            bootstrap: if identity.creates_cluster {
                Bootstrap::NewCluster(vec![me])
            } else {
                Bootstrap::Nothing
            },
            row: NodeRow {
                store_nonce: identity.store_nonce,
                ..row
            },
            cluster: identity.cluster,
            view_cache,
            peers,
            watchdog,
            scratch,
            disk: Some((volume, reserve)),
        };
        let node = Node::start(parts).await?;
        let version = node.router.view_cache.cluster_version();
        node.record_start(version.supports(Feature::Events)).await?;
        let is_new_cluster = is_new && identity.creates_cluster;
        node.start_upgrade(directory, is_new_cluster).await?;
        Ok(node)
    })
}

/// Returns the store's identity: the stored one, or a new one from bootstrapping or joining a cluster.
async fn establish_identity(
    runtime: &Runtime,
    engine: &dyn Engine,
    identity: Option<Identity>,
    cluster_options: &mut Option<ClusterOptions>,
) -> Result<Identity, Error> {
    let joins = cluster_options
        .as_ref()
        .is_some_and(|options| !options.join.is_empty());
    let mut identity = match identity {
        Some(identity) => identity,
        None if joins => Identity {
            node_store: NodeAndStore::default(),
            cluster: 0,
            store_nonce: random_id(),
            creates_cluster: false,
        },
        None if has_data_role(cluster_options) => {
            tracing::info!(
                "creating a new cluster: its data directory is empty, and --join is not given"
            );
            Identity::bootstrap()
        }
        None => {
            let message = "--join HOST:PORT is not given, and a node without the data role cannot \
                           create a new cluster";
            return Err(Error::NotAdmitted {
                message: message.to_owned(),
            });
        }
    };
    if let Some(options) = cluster_options {
        if let Some(stored) = engine.get(Space::Meta, meta::VIEW_CACHE)? {
            options.view_cache.restore(&stored)?;
        }
        renew_own_row(engine, options, identity.node_store)?;
    }
    // Persist `store_nonce` before joining, so that a repeated request is recognized as the same node.
    identity.persist(engine, None)?;
    if let Some(options) = &cluster_options {
        options.view_cache.note_seeds(options.join.clone());
        if identity.node_store == NodeAndStore::default() || options.rejoin {
            join(runtime, options, &mut identity).await?;
            identity.persist(engine, Some(&*options.view_cache))?;
        }
        (options.identify)(identity.cluster, identity.node_store.node);
    }
    Ok(identity)
}
