//! Connects the SQL layer to its peers and serves their requests: for plan fragments, whose execution context
//! is built here, and for sessions and statement statistics.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_base::interrupt::{CancelHandle, Interrupts};
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::settings::modes::DeclaredModes;
use pontoon_catalog::settings::values::Settings;
use pontoon_exec::ExecContext;
use pontoon_exec::peers::{self, SqlPeers, SqlTransport, TaskHost};
use pontoon_exec::stages::TaskSnapshot;
use pontoon_kv::{NodeId, Txn};
use pontoon_types::Oid;
use pontoon_types::context::fixed_settings::FixedSettings;

use super::run::Runner;
use crate::context::SharedSession;
use crate::node::Engine;

impl Engine {
    /// Registers the transport to the SQL layers of peer nodes.
    pub fn set_peers(self: &Arc<Self>, others: Arc<dyn SqlTransport>) {
        let me = self.db.node().id();
        let engine = Arc::downgrade(self);
        let all = PeersAndSelf { me, engine, others };
        self.node_resources.set_peers(SqlPeers {
            me,
            transport: Arc::new(all),
            host: Arc::<Self>::downgrade(self),
        });
    }

    /// Handles a request from a peer's SQL layer, without authenticating the sender.
    ///
    /// # Errors
    /// Only if the request cannot be decoded or the response cannot be encoded.
    pub fn answer(self: &Arc<Self>, request: Bytes) -> BoxFuture<'_, Result<Bytes, SqlError>> {
        Box::pin(async move { peers::answer(&request, &self.node_resources, &**self).await })
    }

    /// The tasks of distributed queries on this node, and the bytes that operators hold of its query memory.
    pub fn query_usage(&self) -> (u64, u64) {
        (
            self.node_resources.query_tasks() as u64,
            self.node_resources.query_memory_bytes() as u64,
        )
    }

    /// A runner with default settings, for work that no client of this node has asked for.
    pub fn internal_runner(self: &Arc<Self>, database: Oid, txn: Txn) -> Result<Runner, SqlError> {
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

impl TaskHost for Engine {
    fn task_context(
        self: Arc<Self>,
        snapshot: TaskSnapshot,
    ) -> Result<(ExecContext, CancelHandle), SqlError> {
        let txn = self
            .db
            .fragment_reader(snapshot.read_at, snapshot.returns_reads);
        let (runner, mut catalog) = (
            self.internal_runner(snapshot.database, txn)?,
            CatalogSnapshot::default(),
        );
        catalog.database = snapshot.database;
        let mut context = runner.context(&Arc::new(catalog), Arc::from([]));
        context.eval = Arc::new(FixedSettings(Arc::clone(&context.eval)));
        Ok((context, runner.interrupts.cancel))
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
