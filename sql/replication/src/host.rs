//! Connects logical replication to the statements and jobs of a node.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_catalog::replication::desc::{ReplicationDesc, Subscription};
use pontoon_engine::Engine;
use pontoon_engine::cancel::wait_blocking;
use pontoon_engine::context::StatementContext;
use pontoon_engine::jobs::JobKind;
use pontoon_engine::replication::{ReplicationHost, SubscriptionStatement};
use pontoon_types::Datum;
use pontoon_types::context::replication::ReplicationCall;

use crate::lsn::Lsn;
use crate::node::Replication;
use crate::source::Connector;
use crate::upkeep::Upkeep;
use crate::{functions, origins, subscriber, views, watch};

struct Host(Arc<Replication>);

/// Gives an engine logical replication. Call it before the engine starts its jobs.
pub fn start(engine: &Arc<Engine>, connector: Arc<dyn Connector>) {
    let node = Arc::new(Replication::new(engine, connector));
    engine.set_replication(Arc::new(Host(node)));
}

/// What [`start`] has given an engine.
pub(crate) fn of_engine(engine: &Engine) -> Result<Arc<Replication>, SqlError> {
    let host: &dyn Any = &**engine.replication()?;
    let node = host.downcast_ref().map(|Host(node)| Arc::clone(node));
    node.ok_or_else(|| SqlError::internal("the engine has another host of replication"))
}

impl Host {
    async fn answer(
        &self,
        cx: &StatementContext,
        call: ReplicationCall,
        args: &[Datum],
    ) -> Result<Vec<Vec<Datum>>, SqlError> {
        let (node, one) = (&self.0, |value| vec![vec![value]]);
        match call {
            ReplicationCall::CurrentPosition => {
                cx.shared.prevent_replay();
                Ok(one(Lsn(node.position(Duration::ZERO).await?).datum()))
            }
            ReplicationCall::CreateSlot => Box::pin(functions::create_slot(node, cx, args)).await,
            ReplicationCall::CopySlot => Box::pin(functions::copy_slot(node, cx, args)).await,
            ReplicationCall::DropSlot => Box::pin(functions::drop_slot(node, cx, args))
                .await
                .map(one),
            ReplicationCall::AdvanceSlot => Box::pin(functions::advance_slot(node, cx, args)).await,
            ReplicationCall::SlotChanges {
                consumes,
                is_binary,
            } => {
                Box::pin(functions::slot_changes(
                    node,
                    cx,
                    (consumes, is_binary),
                    args,
                ))
                .await
            }
            ReplicationCall::EmitMessage => Box::pin(functions::emit_message(node, cx, args))
                .await
                .map(one),
            ReplicationCall::PublicationTables => functions::publication_tables(cx, args),
            ReplicationCall::Watch => Box::pin(watch::watch(node, cx, args)).await,
            ReplicationCall::Origin(call) => {
                Box::pin(origins::call(node, cx, call, args)).await.map(one)
            }
            ReplicationCall::View(name) => Box::pin(views::rows(node, cx, name)).await,
        }
    }
}

impl ReplicationHost for Host {
    fn call(
        &self,
        cx: &StatementContext,
        call: ReplicationCall,
        args: &[Datum],
    ) -> Result<Vec<Vec<Datum>>, SqlError> {
        wait_blocking(cx.interrupts.run(Box::pin(self.answer(cx, call, args))))
    }

    fn change_subscription<'a>(
        &'a self,
        statement: SubscriptionStatement<'a>,
    ) -> BoxFuture<'a, Result<Option<Subscription>, SqlError>> {
        Box::pin(subscriber::change_subscription(&self.0, statement))
    }

    fn change_slot<'a>(
        &'a self,
        statement: SubscriptionStatement<'a>,
        subscription: &'a ReplicationDesc,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(subscriber::change_slot(&self.0, statement, subscription))
    }

    fn job_kinds(self: Arc<Self>) -> Vec<Arc<dyn JobKind>> {
        let node = || Arc::clone(&self.0);
        vec![
            Arc::new(Upkeep(node())),
            Arc::new(subscriber::Applying(node())),
        ]
    }
}
