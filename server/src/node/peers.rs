//! Connects a node to its peers: RPC setup, certificates, joining, and the handler for incoming requests.

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use pontoon_kv::cluster::{
    Call, CallAnswer, Denial, JoinClient, JoinRequest, Joined, NodeRow, NotJoined, Recipient,
    Topic, ViewCache, WatchResponse,
};
use pontoon_kv::db::ClusterOptions;
use pontoon_kv::range::Refusal as CallRefusal;
use pontoon_kv::{Db, Error, Timestamp};
use pontoon_raft::transport::{Envelope, Refusal, Reply};
use pontoon_sql::session::OperatorCommands;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::Failure;
use super::joining::{InsecureJoin, TokenJoin};
use crate::admin::StartupPhase;
use crate::certs::{self, Authority, CertDir, Credentials, JoinToken, Keyring, SigningRequest};
use crate::health::{EngineSlot, Monitor};
use crate::history::History;
use crate::node::{NodeConfig, PeerMode};
use crate::rpc::{self, Handler, Identity, Network, Operation, OperationResult, PermanentFailure};

/// How long a node at `--join` may take to show which cluster it belongs to.
const CHECK_TIME_MAX: Duration = Duration::from_secs(2);

/// A node's RPC listener, client and credentials, set up before its id is known.
pub(super) struct Peers {
    listener: TcpListener,
    identity: Arc<Identity>,
    network: Network,
    /// The last known list of the cluster's nodes, with their addresses.
    view_cache: Arc<ViewCache>,
    /// This node's entry in the cluster's metadata: addresses, locality and roles.
    row: NodeRow,
    /// No locality is configured, so that of the last start stays.
    keeps_locality: bool,
    /// The addresses of `--join`.
    join: Vec<String>,
    certificates: Option<Certificates>,
    /// Sends this node's join request.
    joining: Arc<dyn JoinClient>,
    /// Whether to join even if the node already has an id, in order to obtain a certificate.
    rejoin: bool,
}

/// A secure node's certificate on disk (`directory`) and as loaded for TLS (`keyring`).
struct Certificates {
    directory: CertDir,
    keyring: Arc<Keyring>,
}

impl Peers {
    /// Sets up RPC for the node that `row` describes; its id is not known yet.
    ///
    /// # Errors
    /// The node's certificates cannot be read, or it has none and no way to obtain one, or its join token is
    /// of another cluster.
    pub(super) fn new(
        config: &NodeConfig,
        data_dir: &Path,
        listener: TcpListener,
        row: NodeRow,
    ) -> Result<Self, Failure> {
        let secure = config.peers == PeerMode::Secure;
        let certificates = secure.then(|| Certificates::load(data_dir)).transpose();
        let certificates = certificates.map_err(Failure::Certificates)?;
        let credentials = certificates.as_ref().map(Certificates::credentials);
        let identity = Identity::at(row.rpc.clone(), credentials.unwrap_or_default());
        let (view_cache, identity) = (Arc::default(), Arc::new(identity));
        let network = Network::new(Arc::clone(&view_cache), Arc::clone(&identity));
        let (joining, rejoin) = match &certificates {
            Some(certificates) => certificates.joining(config, data_dir)?,
            None => (Arc::new(InsecureJoin(network.clone())) as _, false),
        };
        Ok(Self {
            listener,
            network,
            identity,
            view_cache,
            row,
            keeps_locality: config.locality.is_none(),
            join: config.join.clone(),
            certificates,
            joining,
            rejoin,
        })
    }

    /// The RPC client for other nodes.
    pub(super) fn network(&self) -> Network {
        self.network.clone()
    }

    /// The cluster configuration for opening the store.
    pub(super) fn cluster_options(&self, phase: watch::Sender<StartupPhase>) -> ClusterOptions {
        let identity = Arc::clone(&self.identity);
        ClusterOptions {
            row: self.row.clone(),
            keeps_locality: self.keeps_locality,
            join: self.join.clone(),
            rejoin: self.rejoin,
            join_client: Arc::clone(&self.joining),
            transport: Arc::new(self.network.clone()),
            peers: Arc::new(self.network.clone()),
            watchdog_peers: Arc::new(self.network.with_own_connections()),
            view_cache: Arc::clone(&self.view_cache),
            identify: Arc::new(move |cluster, node| identity.set(cluster, node)),
            explain_wait: Arc::new(move |why| drop(phase.send_replace(StartupPhase::Damaged(why)))),
        }
    }

    /// Rejects a directory that belongs to a different cluster than the nodes at `--join`. The check
    /// passes if any of them is a known member or answers a ping, and a timeout does not fail it.
    ///
    /// # Errors
    /// [`Failure::Foreign`].
    pub(super) async fn check_cluster(&self, data_dir: &Path) -> Result<(), Failure> {
        let members = self.view_cache.view().nodes;
        let is_member = |address: &String| members.iter().any(|known| known.row.rpc == *address);
        if self.join.is_empty() || self.join.iter().any(is_member) {
            return Ok(());
        }
        let ping = |address: &String| {
            self.network
                .ping(Recipient::Address(address.clone()), CHECK_TIME_MAX)
        };
        if join_all(self.join.iter().map(ping)).await.contains(&true) {
            return Ok(());
        }
        let is_foreign = |address: &&String| {
            self.network
                .permanent_failure(Recipient::Address((*address).clone()))
                == Some(PermanentFailure::Foreign)
        };
        if let Some(address) = self.join.iter().find(is_foreign) {
            return Err(Failure::Foreign {
                path: data_dir.to_path_buf(),
                other: format!("the node at {address}"),
            });
        }
        if members.len() <= 1 {
            tracing::warn!(
                "--join has no effect: the data directory holds a cluster of its own. To join, start \
                 with an empty directory."
            );
        }
        Ok(())
    }

    /// Ensures that the node has a valid certificate and starts the renewal task.
    ///
    /// # Errors
    /// The node cannot obtain one.
    pub(super) async fn ensure_certificate(
        &self,
        db: &Db,
        shutdown: watch::Receiver<bool>,
    ) -> Result<(), Failure> {
        let Some(Certificates { directory, keyring }) = &self.certificates else {
            return Ok(());
        };
        let cluster = self.identity.cluster();
        certs::ensure_certificate(db, cluster, directory, keyring)
            .await
            .map_err(Failure::Certificates)?;
        let (directory, keyring) = (directory.clone(), Arc::clone(keyring));
        tokio::spawn(certs::renew_periodically(
            db.clone(),
            cluster,
            directory,
            keyring,
            shutdown,
        ));
        Ok(())
    }

    /// Starts the RPC server, which runs until shutdown.
    pub(super) fn serve(
        self,
        monitor: &Arc<Monitor>,
        engine: &EngineSlot,
        history: &Arc<History>,
        shutdown: watch::Receiver<bool>,
    ) {
        let handler = Arc::new(RpcDispatcher {
            db: monitor.db().clone(),
            monitor: Arc::clone(monitor),
            engine: Arc::clone(engine),
            history: Arc::clone(history),
            secure: self.certificates.is_some(),
        });
        let serving = rpc::serve(self.listener, handler, self.network, shutdown);
        tokio::spawn(async move {
            if let Err(error) = serving.await {
                tracing::error!("this node cannot answer other nodes; restart it: {error}");
            }
        });
    }
}

impl Certificates {
    fn load(data_dir: &Path) -> Result<Self, String> {
        let directory = CertDir::of_data_dir(data_dir);
        let keyring = Arc::new(Keyring::default());
        if let Some(loaded_cert) = directory.load()? {
            keyring.install(loaded_cert);
        }
        Ok(Self { directory, keyring })
    }

    fn credentials(&self) -> Credentials {
        Credentials::Member(Arc::clone(&self.keyring))
    }

    /// Chooses the join method, and whether to join even if the node has an id: that is when its certificate
    /// is missing or expired and it has a token.
    fn joining(
        &self,
        config: &NodeConfig,
        data_dir: &Path,
    ) -> Result<(Arc<dyn JoinClient>, bool), Failure> {
        let loaded_cert = self.keyring.loaded_cert();
        if let (Some(token), Some(loaded_cert)) = (&config.join_token, &loaded_cert)
            && !config.join.is_empty()
            && !token.pins(loaded_cert.authority())
        {
            return Err(Failure::Foreign {
                path: data_dir.to_path_buf(),
                other: "the join token".to_owned(),
            });
        }
        let valid =
            loaded_cert.is_some_and(|loaded_cert| !loaded_cert.expires_within(Duration::ZERO));
        match &config.join_token {
            Some(token) if !config.join.is_empty() => {
                let by_token = TokenJoin {
                    token: token.clone(),
                    directory: self.directory.clone(),
                    keyring: Arc::clone(&self.keyring),
                };
                Ok((Arc::new(by_token), !valid))
            }
            Some(_) if !valid => Err(Failure::Message(
                "a join token does not contain an address: give the --listen-rpc of a node too, as \
                 in --join 10.0.0.1:26257"
                    .to_owned(),
            )),
            None if !valid && !config.join.is_empty() => Err(Failure::Message(
                "joining a cluster needs a join token: run `pontoon node token` on the machine of \
                 a running node, and start again with --join-token TOKEN\n\
                 (a cluster whose nodes run with --insecure is joined with --insecure)"
                    .to_owned(),
            )),
            // Neither an existing member nor the first node sends a join request.
            _ => Ok((Arc::new(NoJoin), false)),
        }
    }
}

/// The join method of a node that is not expected to join: it always fails.
struct NoJoin;

impl JoinClient for NoJoin {
    fn ask(&self, _: String, _: JoinRequest) -> BoxFuture<'static, Result<Joined, NotJoined>> {
        let message = "the store has no node id: its first start was interrupted; start again with \
                       --join and --join-token (another one if that has expired)";
        async move { Err(NotJoined::Permanent(message.to_owned())) }.boxed()
    }
}

/// Dispatches incoming RPCs to the store and the SQL engine.
struct RpcDispatcher {
    db: Db,
    monitor: Arc<Monitor>,
    /// Empty until the SQL engine is open.
    engine: EngineSlot,
    history: Arc<History>,
    /// Nodes have certificates.
    secure: bool,
}

impl RpcDispatcher {
    /// Admits a node that presents a join token's secret, and signs a certificate for it. `request` is its
    /// certificate signing request.
    async fn admit_node(
        db: Db,
        candidate: JoinRequest,
        secret: &[u8],
        request: &[u8],
    ) -> Result<CallAnswer, CallRefusal> {
        let node = db.node();
        // Verify that the node holds the private key of its request before the token is consumed.
        let Some(key) = SigningRequest::check(request, secret) else {
            return Ok(CallAnswer::Denied(Denial::Token));
        };
        let hash = JoinToken::hash(secret);
        let joined = match node.coordinator.admit_by_token(candidate, &hash).await? {
            CallAnswer::Joined(joined) => joined,
            other => return Ok(other),
        };
        // If signing fails, the joining node retries and gets the same id.
        let unavailable = |message| CallRefusal::Error(Error::Unavailable { message });
        let stored = node.coordinator.authority().await?;
        let stored = stored.ok_or_else(|| unavailable("the cluster has no CA".into()))?;
        let authority = Authority::decode(&stored).map_err(unavailable)?;
        let certificate = authority
            .issue_certificate(joined.node, &key)
            .map_err(unavailable)?;
        Ok(CallAnswer::Certified {
            joined,
            certificate: certificate.to_vec().into(),
            authority: authority.certificate().to_vec().into(),
        })
    }
}

impl Handler for RpcDispatcher {
    fn raft(&self, envelope: Envelope) -> BoxFuture<'static, Result<Reply, Refusal>> {
        let host = self.db.node().store.host().clone();
        async move { host.handle(envelope).await }.boxed()
    }

    fn call(&self, call: Call) -> BoxFuture<'static, Result<CallAnswer, CallRefusal>> {
        let (db, secure) = (self.db.clone(), self.secure);
        async move {
            match call {
                Call::JoinByToken {
                    candidate,
                    secret,
                    request,
                } if secure => Self::admit_node(db, candidate, &secret.0, &request).await,
                // A token is required even if the caller has a certificate.
                Call::Join(_) if secure => Ok(CallAnswer::Denied(Denial::Token)),
                call => db.node().answer(call).await,
            }
        }
        .boxed()
    }

    fn operate(&self, operation: Operation) -> BoxFuture<'static, Result<OperationResult, String>> {
        let engine = self.engine.get().and_then(Weak::upgrade);
        let engine = engine.ok_or("it is not accepting statements now");
        let (monitor, history) = (Arc::clone(&self.monitor), Arc::clone(&self.history));
        async move {
            match operation {
                Operation::NameSpans(spans) => {
                    engine?.name_spans(&spans).await.map(OperationResult::Named)
                }
                Operation::SplitOrUnsplit(statement) => engine?
                    .split_or_unsplit(&statement)
                    .await
                    .map(OperationResult::SplitOutcome),
                Operation::ListSamples(resolution, from_ms) => {
                    Ok(OperationResult::Samples(history.since(resolution, from_ms)))
                }
                Operation::ListTroubles => {
                    Ok(OperationResult::Troubles(monitor.diagnosis().troubles))
                }
                Operation::Diagnose => {
                    Ok(OperationResult::Diagnosed(Box::new(monitor.diagnosis())))
                }
            }
        }
        .boxed()
    }

    fn sql(&self, rpc_request: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let engine = self.engine.get().and_then(Weak::upgrade);
        async move {
            let engine = engine.ok_or("it is not accepting queries now")?;
            engine.answer(rpc_request).await.map_err(|e| e.to_string())
        }
        .boxed()
    }

    fn watch(
        &self,
        topics: Vec<Topic>,
        since: Timestamp,
        wait: Duration,
    ) -> BoxFuture<'static, Result<WatchResponse, Error>> {
        let db = self.db.clone();
        async move { db.watch(&topics, since, wait).await }.boxed()
    }
}
