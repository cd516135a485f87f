//! Health probes that perform a real read and a real write.

use std::sync::Arc;

use bytes::Bytes;

use crate::error::Error;
use crate::keys;
use crate::txn::{Txn, TxnContext, TxnOptions};

impl TxnContext {
    /// Takes a timestamp and reads from the catalog's first range, which every statement needs.
    ///
    /// # Errors
    /// The error of the read; it waits at most `request_timeout_ms` for a leader.
    pub async fn probe_read(self: &Arc<Self>) -> Result<(), Error> {
        let txn = Txn::begin(self, TxnOptions::default()).await?;
        let read = txn.get(&keys::catalog_prefix()).await;
        txn.rollback();
        read.map(|_| ())
    }

    /// Writes this node's probe row in the system range.
    ///
    /// # Errors
    /// The error of the write; it waits at most `request_timeout_ms` for a leader.
    pub async fn probe_write(self: &Arc<Self>) -> Result<(), Error> {
        let txn = Txn::begin(self, TxnOptions::default()).await?;
        let key = keys::probe_key(self.router.id().0);
        txn.put(key.into(), Bytes::new())?;
        txn.commit().await.map(|_| ())
    }
}
