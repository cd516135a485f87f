//! Connects the SQL layer to its peers and serves their requests: for plan fragments, whose execution context
//! is built here, and for sessions and statement statistics.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_base::interrupt::Interrupts;
use pontoon_catalog::database::TEMPLATE0;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::settings::modes::DeclaredModes;
use pontoon_catalog::settings::values::Settings;
use pontoon_exec::ExecContext;
use pontoon_exec::remote::{PlanFragment, SqlPeers, SqlTransport};
use pontoon_kv::{NodeId, Txn};
use pontoon_types::Oid;
use pontoon_types::context::fixed_settings::FixedSettings;

use super::run::Runner;
use crate::engine::context::SharedSession;
use crate::engine::node::Engine;

impl Engine {
    /// Registers the transport to the SQL layers of peer nodes.
    pub fn set_peers(self: &Arc<Self>, others: Arc<dyn SqlTransport>) {
        let me = self.db.node().id();
        let engine = Arc::downgrade(self);
        let all = PeersAndSelf { me, engine, others };
        self.node_resources.set_peers(SqlPeers {
            me,
            transport: Arc::new(all),
        });
    }

    /// Handles a request from a peer's SQL layer, without authenticating the sender.
    ///
    /// # Errors
    /// Only if the request cannot be decoded or the response cannot be encoded.
    pub fn answer(self: &Arc<Self>, request: Bytes) -> BoxFuture<'_, Result<Bytes, SqlError>> {
        Box::pin(async move {
            let context = |fragment: &PlanFragment| self.context_of(fragment);
            self.cursors.answer(&request, context, &**self).await
        })
    }

    /// The execution context of a plan fragment: no session and an empty catalog. Anything that depends
    /// on either runs on the gateway, the node of the client's session.
    fn context_of(
        self: &Arc<Self>,
        fragment: &PlanFragment,
    ) -> Result<(ExecContext, Interrupts), SqlError> {
        let txn = self
            .db
            .fragment_reader(fragment.read_at, fragment.returns_read_set);
        let runner = self.internal_runner(TEMPLATE0, txn)?;
        let mut context = runner.context(&Arc::new(CatalogSnapshot::default()), Arc::from([]));
        context.eval = Arc::new(FixedSettings(Arc::clone(&context.eval)));
        Ok((context, runner.interrupts))
    }

    /// A runner with default settings, for work that no client of this node has asked for.
    pub(crate) fn internal_runner(
        self: &Arc<Self>,
        database: Oid,
        txn: Txn,
    ) -> Result<Runner, SqlError> {
        let settings = Settings::new(&[])?;
        let shared = SharedSession::new(Arc::clone(self), database, 0, settings);
        let interrupts = Interrupts {
            cancel: shared.cancel.clone(),
            deadline: None,
        };
        Ok(Runner {
            values: shared.values(),
            shared: Arc::new(shared),
            interrupts,
            transaction_time: 0,
            statement_time: 0,
            modes: DeclaredModes::default(),
            read_only: true,
            source_as_of: None,
            functions: None,
            variables: None,
            txn,
        })
    }
}

/// Routes requests to a peer or to this node.
struct PeersAndSelf {
    me: NodeId,
    engine: Weak<Engine>,
    others: Arc<dyn SqlTransport>,
}

impl SqlTransport for PeersAndSelf {
    fn ask(&self, node: NodeId, request: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        if node != self.me {
            return self.others.ask(node, request);
        }
        let engine = self.engine.upgrade();
        async move {
            let engine = engine.ok_or("the node is stopping")?;
            engine.answer(request).await.map_err(|e| e.to_string())
        }
        .boxed()
    }
}
