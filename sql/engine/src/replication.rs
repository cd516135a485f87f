//! [`ReplicationHost`]: how statements reach logical replication, which lies in a crate above the sessions.

use std::any::Any;
use std::sync::Arc;

use futures::future::BoxFuture;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::replication::desc::{ReplicationDesc, Subscription};
use pontoon_kv::{Feature, Txn};
use pontoon_parse::ddl::subscription::SubscriptionAction;
use pontoon_types::context::replication::ReplicationCall;
use pontoon_types::{Datum, Oid};

use crate::context::StatementContext;
use crate::jobs::JobKind;
use crate::node::Engine;
use crate::run::Runner;

/// A statement about a subscription, while it runs.
#[derive(Clone, Copy)]
pub struct SubscriptionStatement<'a> {
    pub runner: &'a Runner,
    /// The catalog before the statement.
    pub catalog: &'a Arc<CatalogSnapshot>,
    /// The OID and the name of the subscription.
    pub object: (Oid, &'a str),
    /// `None` for DROP.
    pub action: Option<&'a SubscriptionAction>,
    /// Other statements may share its transaction.
    pub is_in_block: bool,
}

/// The functions, views and jobs of logical replication.
pub trait ReplicationHost: Any + Send + Sync {
    /// Answers a function or a view. It may block its thread.
    fn call(
        &self,
        cx: &StatementContext,
        call: ReplicationCall,
        args: &[Datum],
    ) -> Result<Vec<Vec<Datum>>, SqlError>;

    /// Computes the subscription after a statement, and writes its other rows. The statement may still run again, so
    /// this changes nothing on the publisher.
    fn change_subscription<'a>(
        &'a self,
        statement: SubscriptionStatement<'a>,
    ) -> BoxFuture<'a, Result<Option<Subscription>, SqlError>>;

    /// Creates or drops the slot of a subscription, as the last step of its statement.
    fn change_slot<'a>(
        &'a self,
        statement: SubscriptionStatement<'a>,
        subscription: &'a ReplicationDesc,
    ) -> BoxFuture<'a, Result<(), SqlError>>;

    fn job_kinds(self: Arc<Self>) -> Vec<Arc<dyn JobKind>>;
}

/// What a session holds of logical replication, such as its origin. It is dropped with the session.
pub trait SessionReplication: Any + Send + Sync {
    /// Adds its writes to a transaction, before each attempt to commit that.
    fn before_commit<'a>(&'a self, txn: &'a Txn) -> BoxFuture<'a, Result<(), SqlError>>;
}

impl Engine {
    /// Registers the host; set once, before the jobs start.
    pub fn set_replication(&self, host: Arc<dyn ReplicationHost>) {
        // A second call is ignored: the host never changes.
        let _ = self.replication.set(host);
    }

    /// The host, if the node has one.
    pub fn replication(&self) -> Result<&Arc<dyn ReplicationHost>, SqlError> {
        let host = self.replication.get();
        host.ok_or_else(|| SqlError::unsupported("logical replication on this node"))
    }

    /// Fails while a node of the cluster would write without recording its changes.
    pub fn require_change_stream(&self) -> Result<(), SqlError> {
        if self.db.supports(Feature::ChangeStream) {
            return Ok(());
        }
        let message = "logical replication needs all nodes to run this release";
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_hint("Finish the upgrade; \"pontoon node status\" names the nodes."))
    }

    /// The open transactions of this node that have written to a database, each as its backend and its number there.
    pub fn writers_of(&self, database: Oid) -> Vec<(i32, u64)> {
        let sessions = self.sessions.of_database(database).into_iter();
        let writers = sessions.filter_map(|shared| Some((shared.pid, shared.locks.writer()?)));
        writers.collect()
    }
}
