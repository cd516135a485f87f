//! [`PreparedHeader`]: the row that says whether a transaction is being prepared, is prepared, or has ended.
//!
//! Invariant: a header is written before any claim of its transaction, and never again once it is deleted. A header that
//! is not prepared yet may be deleted at any time: the commit that would mark it then fails.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::cluster::decode_row;
use crate::concurrency::Owner;
use crate::error::Error;
use crate::keys::Span;
use crate::keys::prepared::{header_key, header_span, name_key};
use crate::timestamp::Timestamp;
use crate::txn::{IsolationLevel, ScanOptions, Txn, TxnContext, TxnOptions};

/// How often a step is tried that conflicts with another.
pub(super) const ATTEMPTS_MAX: u32 = 500;
/// The first and the longest interval at which a waiter reads a header.
const POLL_INTERVAL_FIRST: Duration = Duration::from_millis(2);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(50);

/// What describes a prepared transaction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PreparedTxn {
    /// Its start timestamp, or a new one if it reads the past. No other transaction has it.
    pub id: Timestamp,
    /// Unique among the prepared transactions of the cluster.
    pub name: String,
    /// The caller's id of its user.
    pub user: u32,
    /// The caller's id of the data that it belongs to.
    pub scope: u32,
    /// When it was prepared, in microseconds since 1970.
    pub time_micros: i64,
}

/// The stored header.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct PreparedHeader {
    pub(super) txn: PreparedTxn,
    pub(super) stage: PreparedStage,
}

/// How far a transaction is prepared.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum PreparedStage {
    /// This open transaction is placing its claims.
    Reserved(Owner),
    /// All claims are in place, within these spans, and the writes are stored in this many pieces.
    Prepared { spans: Vec<Span>, pieces: u64 },
}

/// What [`TxnContext::withdraw_reservation`] has found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Withdrawal {
    /// The transaction will never be prepared.
    Withdrawn,
    Prepared,
    /// It has ended, perhaps after it was prepared.
    Gone,
}

impl PreparedHeader {
    pub(super) async fn read(txn: &Txn, id: Timestamp) -> Result<Option<Self>, Error> {
        let stored = txn.get(&header_key(id)).await?;
        stored.map(|stored| decode_row(&stored)).transpose()
    }

    /// All headers, by id.
    pub(super) async fn read_all(txn: &Txn) -> Result<Vec<Self>, Error> {
        let (mut scan, mut all) = (txn.scan(header_span(), ScanOptions::default()), Vec::new());
        while let Some(batch) = scan.next_batch().await? {
            for (_, stored) in batch.iter() {
                all.push(decode_row(stored)?);
            }
        }
        Ok(all)
    }

    pub(super) fn is_prepared(&self) -> bool {
        matches!(self.stage, PreparedStage::Prepared { .. })
    }
}

impl TxnContext {
    /// Begins a step. Each writes the rows on which it depends, so none validates reads.
    pub(super) async fn begin_step(self: &Arc<Self>) -> Result<Txn, Error> {
        let options = TxnOptions {
            isolation: IsolationLevel::RepeatableRead,
            ..TxnOptions::default()
        };
        Txn::begin(self, options).await
    }

    /// Deletes a header unless its transaction is prepared.
    pub(super) async fn withdraw_reservation(
        self: &Arc<Self>,
        id: Timestamp,
    ) -> Result<Withdrawal, Error> {
        let mut attempts = 1..ATTEMPTS_MAX;
        loop {
            let txn = self.begin_step().await?;
            match PreparedHeader::read(&txn, id).await? {
                None => return Ok(Withdrawal::Gone),
                Some(header) if header.is_prepared() => return Ok(Withdrawal::Prepared),
                Some(header) => txn.delete(name_key(&header.txn.name))?,
            }
            txn.delete(header_key(id))?;
            match Box::pin(txn.commit()).await {
                Err(error) if error.is_retryable() && attempts.next().is_some() => {}
                committed => return committed.map(|_| Withdrawal::Withdrawn),
            }
        }
    }

    /// Whether a transaction that has had a header can no longer commit. Ends one that was left unprepared.
    pub(super) fn has_prepared_ended(
        self: &Arc<Self>,
        id: Timestamp,
    ) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            let header = PreparedHeader::read(&self.begin_step().await?, id).await?;
            let owner = match header.map(|header| header.stage) {
                None => return Ok(true),
                Some(PreparedStage::Prepared { .. }) => return Ok(false),
                Some(PreparedStage::Reserved(owner)) => owner,
            };
            if !self.filter_open([owner].into_iter()).await.is_empty() {
                return Ok(false);
            }
            let found = self.withdraw_reservation(id).await;
            Ok(found.map_err(crate::routing::unambiguous)? != Withdrawal::Prepared)
        })
    }

    /// Waits until a prepared transaction has ended. Its claims may stay a little longer.
    ///
    /// # Errors
    /// [`Error::LockNotAvailable`] at the monotonic time `until`.
    pub(in crate::txn) async fn wait_for_prepared(
        self: &Arc<Self>,
        id: Timestamp,
        until: Option<Duration>,
    ) -> Result<(), Error> {
        let mut interval = POLL_INTERVAL_FIRST;
        loop {
            if until.is_some_and(|until| self.runtime.monotonic() >= until) {
                return Err(Error::LockNotAvailable);
            }
            self.runtime.sleep(interval).await;
            if self.has_prepared_ended(id).await? {
                return Ok(());
            }
            interval = (interval * 2).min(POLL_INTERVAL_MAX);
        }
    }
}
