//! [`Console`]: what the routes of a node share.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use pontoon_kv::NodeId;
use pontoon_sql::engine::Engine;
use pontoon_sql::session::LoginFlags;
use tokio::sync::watch;

use super::demo::Demo;
use super::error::ApiError;
use super::events::EventCache;
use super::folder::ConsoleFolder;
use super::ranges::RangeCache;
use super::sampler;
use super::statements::RunningRequests;
use super::tokens::{LoginAttempts, Tokens};
use crate::admin::StartupPhase;
use crate::health::Monitor;
use crate::history::History;
use crate::rpc::Network;

/// What the console needs to know of its node.
pub(crate) struct ConsoleConfig {
    /// The admin port.
    pub(crate) address: SocketAddr,
    pub(crate) login_flags: LoginFlags,
    /// The RPC client, unless the node is standalone.
    pub(crate) network: Option<Network>,
    /// A new node needs a join token.
    pub(crate) is_secure: bool,
}

/// The console of a node.
pub(crate) struct Console {
    pub(super) config: ConsoleConfig,
    pub(super) phase: watch::Receiver<StartupPhase>,
    pub(super) folder: ConsoleFolder,
    pub(crate) history: Arc<History>,
    pub(super) tokens: Tokens,
    pub(super) attempts: LoginAttempts,
    pub(super) running: RunningRequests,
    pub(super) ranges: RangeCache,
    pub(super) events: EventCache,
    /// The nodes whose decommission this node completes.
    pub(super) leaving: Mutex<BTreeSet<NodeId>>,
    pub(super) demo: OnceLock<Demo>,
}

impl Console {
    /// Starts the background tasks, which run until `shutdown`.
    pub(crate) fn start(
        config: ConsoleConfig,
        data_dir: &Path,
        phase: watch::Receiver<StartupPhase>,
        mut shutdown: watch::Receiver<bool>,
    ) -> Arc<Self> {
        let folder = ConsoleFolder::of(data_dir);
        if let Err(error) = folder.prepare(config.address) {
            tracing::warn!(
                "could not prepare the console's folder, so links may not work: {error}"
            );
        }
        let console = Arc::new(Self {
            config,
            phase,
            history: Arc::new(History::open(&folder.history_path())),
            folder,
            tokens: Tokens::default(),
            attempts: LoginAttempts::default(),
            running: RunningRequests::default(),
            ranges: RangeCache::default(),
            events: EventCache::default(),
            leaving: Mutex::default(),
            demo: OnceLock::new(),
        });
        let own = Arc::clone(&console);
        tokio::spawn(async move {
            tokio::select! {
                () = sampler::run(&own) => {}
                () = own.cache_accounts() => {}
                _ = shutdown.wait_for(|down| *down) => {}
            }
        });
        console
    }

    pub(super) fn phase(&self) -> StartupPhase {
        self.phase.borrow().clone()
    }

    /// Fails while the node opens its store.
    pub(super) fn monitor(&self) -> Result<Arc<Monitor>, ApiError> {
        self.phase()
            .monitor()
            .cloned()
            .ok_or_else(|| self.starting())
    }

    /// `None` until the node has had a majority.
    pub(super) fn engine(&self) -> Option<Arc<Engine>> {
        self.phase().sources()?.engine.upgrade()
    }

    pub(super) fn starting(&self) -> ApiError {
        ApiError::unavailable("the database system is starting up")
            .with_detail(self.phase().detail())
    }

    /// The error of a request that needs the cluster, which has not answered.
    pub(super) fn no_majority(&self) -> ApiError {
        let Some(sources) = self.phase().sources().cloned() else {
            return self.starting();
        };
        let (diagnosis, error) = (
            sources.monitor.diagnosis(),
            ApiError::unavailable("the cluster does not answer"),
        );
        match diagnosis.advice() {
            Some(advice) => error
                .with_detail(format!("{}.", diagnosis.sentence()))
                .with_hint(advice),
            None => error,
        }
    }
}
