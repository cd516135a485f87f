//! [`SessionHolds`]: the temporary slots and the origin of a session.

use std::any::Any;
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_catalog::store::rows;
use pontoon_engine::context::SharedSession;
use pontoon_engine::replication::SessionReplication;
use pontoon_kv::Txn;
use serde::{Deserialize, Serialize};

use crate::node::Token;
use crate::state::{self, OriginProgress, StateRow};

/// Where a transaction's changes come from. It is the label of the change record.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct OriginLabel {
    pub(crate) name: String,
    pub(crate) id: u16,
    /// The position of the commit at the origin; 0 if it is not known.
    pub(crate) remote_lsn: u64,
    /// Its time there, in microseconds since 1970.
    pub(crate) time: Option<i64>,
}

impl OriginLabel {
    /// Marks the changes of `txn`, and stores the progress with them unless it is further already.
    pub(crate) async fn write(&self, txn: &Txn) -> Result<(), SqlError> {
        txn.label_changes(rows::encode(self)?);
        let stored: Option<OriginProgress> = state::get(txn, &self.name).await?;
        if stored.map_or(0, |own| own.remote_lsn) >= self.remote_lsn {
            return Ok(());
        }
        let (name, remote_lsn) = (self.name.clone(), self.remote_lsn);
        OriginProgress { name, remote_lsn }.put(txn)
    }
}

#[derive(Default)]
pub(crate) struct SessionHolds {
    /// The tokens of its temporary slots, by their names.
    pub(crate) slots: Mutex<Vec<(String, Arc<Token>)>>,
    pub(crate) origin: Mutex<Option<(OriginLabel, Token)>>,
    /// The start time of the last transaction with a message, and the position that it was told. A replay gets the same.
    pub(crate) message_position: Mutex<Option<(i64, u64)>>,
}

impl SessionHolds {
    pub(crate) fn of(shared: &SharedSession) -> Result<&Self, SqlError> {
        let holds: &dyn Any = &**shared.replication.get_or_init(|| Box::<Self>::default());
        holds
            .downcast_ref()
            .ok_or_else(|| SqlError::internal("a session has foreign holds"))
    }

    pub(crate) fn label(&self) -> Option<OriginLabel> {
        self.origin.lock().as_ref().map(|(label, _)| label.clone())
    }
}

impl SessionReplication for SessionHolds {
    fn before_commit<'a>(&'a self, txn: &'a Txn) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let may_write = !txn.options().read_only && txn.options().as_of.is_none();
            match self.label().filter(|_| may_write) {
                Some(label) => label.write(txn).await,
                None => Ok(()),
            }
        })
    }
}
