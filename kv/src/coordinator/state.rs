//! [`Coordinator`]: a node's part in cluster coordination.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use crate::cluster::{Receipt, SentReport};
use crate::coordinator::TermState;
use crate::metadata::MetadataService;
use crate::range::{Refusal, Replica};
use crate::routing::Router;
use crate::shell::Runtime;
use crate::store::Store;
use crate::txn::TxnContext;

/// Sends this node's heartbeats, and coordinates the cluster while the node leads range 1, the system range.
pub struct Coordinator {
    /// For tasks that outlive the call that starts them.
    pub(crate) weak_self: Weak<Self>,
    pub(crate) runtime: Runtime,
    pub(crate) router: Arc<Router>,
    /// The state that this node's transactions share.
    pub(crate) txn_context: Arc<TxnContext>,
    /// Holds this node's copy of the cluster metadata, and serves its changes to the nodes that watch it.
    pub(crate) metadata: Arc<MetadataService>,
    pub(crate) store: Arc<Store>,
    /// The cluster id; 0 until it is assigned.
    pub(crate) cluster: AtomicU64,
    pub(crate) term_state: TermState,
    /// When a heartbeat of this node was last answered, or else when the node started; on the monotonic clock.
    pub(super) heartbeat_answered_at: Mutex<Duration>,
    /// This node's report as the coordinator has acknowledged it.
    pub(super) acknowledged_report: Mutex<Option<(Receipt, SentReport)>>,
    /// Serializes the changes of cluster time.
    pub(super) clock_turn: tokio::sync::Mutex<()>,
}

/// This node's leadership of the system range at one moment.
pub(super) struct Leading {
    /// The local replica of the system range.
    pub(super) system: Arc<Replica>,
    pub(super) term: u64,
    /// On the monotonic clock.
    pub(super) now: Duration,
}

impl Coordinator {
    pub(crate) fn new(store: &Arc<Store>, cluster: u64) -> Arc<Self> {
        Arc::new_cyclic(|weak_self| Self {
            weak_self: Weak::clone(weak_self),
            runtime: store.runtime.clone(),
            router: Arc::clone(&store.router),
            txn_context: Arc::clone(&store.txn_context),
            metadata: Arc::clone(&store.metadata),
            store: Arc::clone(store),
            cluster: AtomicU64::new(cluster),
            term_state: TermState::default(),
            heartbeat_answered_at: Mutex::new(store.runtime.monotonic()),
            acknowledged_report: Mutex::default(),
            clock_turn: tokio::sync::Mutex::default(),
        })
    }

    /// Begins work as the coordinator: checks that this node leads the system range, and discards the
    /// [`TermState`] of an earlier term.
    pub(super) fn lead(&self) -> Result<Leading, Refusal> {
        let (system, leadership) = self.router.coordinating()?;
        let (term, now) = (leadership.term, self.runtime.monotonic());
        self.term_state.enter_term(term, now);
        Ok(Leading { system, term, now })
    }
}
