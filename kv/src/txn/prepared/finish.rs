//! [`PreparedTxns`]: lists, commits and rolls back the prepared transactions of the cluster.
//!
//! Invariant: a prepared transaction ends once. Each attempt deletes the header, so two attempts conflict, and the rows
//! commit together with that deletion or not at all.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;

use super::header::{ATTEMPTS_MAX, PreparedHeader, PreparedStage, PreparedTxn};
use crate::cluster::decode_row;
use crate::error::Error;
use crate::keys::prepared::{header_key, name_key, piece_key};
use crate::keys::{Key, Value};
use crate::range::{WriteEntry, Writes};
use crate::timestamp::Timestamp;
use crate::txn::multi_range::{self, CommitContents, WriteSet};
use crate::txn::state::HeldLocks;
use crate::txn::{Txn, TxnContext};

/// The pause after a conflict. All attempts together outlast several sweeps for claims.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// How a prepared transaction is to end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PreparedEnd {
    /// Its writes become visible, at a new timestamp.
    Commit,
    /// They are discarded.
    Rollback,
}

/// The prepared transactions of the cluster, as of each call.
pub struct PreparedTxns(pub(crate) Arc<TxnContext>);

/// The writes of a prepared transaction.
async fn read_rows(txn: &Txn, pieces: &[Key]) -> Result<Vec<(Key, Option<Value>)>, Error> {
    let mut encoded = Vec::new();
    for piece in txn.multi_get(pieces).await? {
        encoded.extend_from_slice(&piece.ok_or_else(|| Error::Storage {
            message: "a part of a prepared transaction is missing in the store".into(),
        })?);
    }
    decode_row(&encoded)
}

impl PreparedTxns {
    /// All of them, by id.
    pub fn list(&self) -> BoxFuture<'_, Result<Vec<PreparedTxn>, Error>> {
        Box::pin(async move {
            let headers = PreparedHeader::read_all(&self.0.begin_step().await?).await?;
            let prepared = headers.into_iter().filter(PreparedHeader::is_prepared);
            Ok(prepared.map(|header| header.txn).collect())
        })
    }

    /// The one with this name.
    pub fn find<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<PreparedTxn>, Error>> {
        Box::pin(async move {
            let txn = self.0.begin_step().await?;
            let Some(id) = txn.get(&name_key(name)).await? else {
                return Ok(None);
            };
            let header = PreparedHeader::read(&txn, decode_row(&id)?).await?;
            let prepared = header.filter(PreparedHeader::is_prepared);
            Ok(prepared.map(|header| header.txn))
        })
    }

    /// Ends a prepared transaction, and returns the timestamp of that commit; `None` if it is not prepared.
    ///
    /// # Errors
    /// After [`Error::Ambiguous`] or a cancellation it may have ended; after any other error it is still prepared.
    pub fn finish(
        &self,
        id: Timestamp,
        end: PreparedEnd,
    ) -> BoxFuture<'_, Result<Option<Timestamp>, Error>> {
        Box::pin(async move {
            for _ in 0..ATTEMPTS_MAX {
                match self.try_finish(id, end).await {
                    // Another attempt has won, or an older commit has rolled this attempt back.
                    Err(error) if error.is_retryable() => self.0.runtime.sleep(RETRY_DELAY).await,
                    finished => return finished,
                }
            }
            let message = "the prepared transaction is contended, try again".into();
            Err(Error::Unavailable { message })
        })
    }

    async fn try_finish(
        &self,
        id: Timestamp,
        end: PreparedEnd,
    ) -> Result<Option<Timestamp>, Error> {
        let txn = self.0.begin_step().await?;
        let Some(PreparedHeader {
            txn: prepared,
            stage: PreparedStage::Prepared { spans, pieces },
        }) = PreparedHeader::read(&txn, id).await?
        else {
            return Ok(None);
        };
        let pieces = Vec::from_iter((0..pieces).map(|number| piece_key(id, number)));
        let rows = match end {
            PreparedEnd::Commit => read_rows(&txn, &pieces).await?,
            PreparedEnd::Rollback => Vec::new(),
        };
        let own = [header_key(id), name_key(&prepared.name)];
        let deletions = own.into_iter().chain(pieces).map(|key| (key, None));
        let write = |(key, value)| {
            let write = WriteEntry {
                value,
                // The header is there at this timestamp, so the claims have kept the rows unchanged until then.
                base: txn.read_timestamp(),
                is_new_key: false,
            };
            (key, write)
        };
        let writes = Writes::from_unsorted(deletions.chain(rows).map(write).collect());
        let contents = CommitContents {
            start: txn.start_timestamp(),
            written: WriteSet::Small(Arc::new(writes)),
            reads: &[],
            dependencies: None,
            fence: &[],
        };
        let mut locks = HeldLocks::none(&txn.inner);
        let at = Box::pin(multi_range::commit(&self.0, contents, &mut locks)).await?;
        self.0.last_commit.fetch_max(at.0, Ordering::Relaxed);
        self.0.release_claims(id, &spans).await;
        Ok(Some(at))
    }
}
