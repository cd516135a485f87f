//! Rounds, which move pending records to the log in the order of their commits.
//!
//! A round is a transaction that reads the pending rows at one timestamp, deletes them, and writes the log and its head.
//! Two rounds conflict on the head, so no node needs to own the stream.
//!
//! Invariant: the log has a prefix of the commits by timestamp, each once. A round's read waits for the commits in
//! flight at or below its timestamp, and it sees the deletions of every round that has written the head before it.

use std::collections::BTreeMap;

use futures::future::BoxFuture;

use crate::cluster::{RETENTION_MIN_MS, Rule, decode_row, encode_row};
use crate::concurrency::{LockStrength, LockWait};
use crate::db::Db;
use crate::error::Error;
use crate::fault::Fault;
use crate::keys;
use crate::keys::stream::{STREAM_TABLE, StreamPart, log_key};
use crate::mvcc::WrittenVersion;
use crate::stream::log::{LogHead, LoggedRecord, StreamState};
use crate::timestamp::Timestamp;
use crate::txn::{IsolationLevel, Txn, TxnOptions};

/// A round moves about this many bytes of pending rows at most.
const ROUND_BYTES_MAX: usize = if cfg!(test) { 1 << 10 } else { 8 << 20 };
/// A row of the log ends after this many.
const ROW_BYTES: usize = if cfg!(test) { 300 } else { 256 << 10 };
/// How many conflicts with other rounds one call bears.
const CONFLICTS_MAX: u32 = 100;

/// A timestamp and the position that belongs to it: the records that end at or below the position are exactly those
/// of the commits at or below the timestamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StreamPoint {
    /// The timestamp.
    pub at: Timestamp,
    /// The position.
    pub position: u64,
}

/// The position of a closed stream. Releases without a stream report the same.
fn position_by_time(at: Timestamp) -> u64 {
    at.0 + at.millis()
}

/// Has rounds work from the commit of `txn` on. The stream's keys get the shortest retention, so that trimming frees
/// their space soon.
pub async fn open_stream(txn: &Txn) -> Result<(), Error> {
    let head = LogHead::read(txn).await?;
    if head.state != StreamState::Closed {
        return Ok(());
    }
    let rule = Rule {
        retention_ms: Some(RETENTION_MIN_MS),
        ..Rule::default()
    };
    txn.put(
        keys::placement_rule_key(STREAM_TABLE).into(),
        rule.encode()?,
    )?;
    let state = StreamState::Opening;
    txn.put(LogHead::key(), encode_row(&LogHead { state, ..head })?)
}

/// Stops the rounds from the commit of `txn` on.
pub async fn close_stream(txn: &Txn) -> Result<(), Error> {
    let (head, state) = (LogHead::read(txn).await?, StreamState::Closed);
    txn.put(LogHead::key(), encode_row(&LogHead { state, ..head })?)
}

/// Moves all records that have committed before this call to the log. Returns a point after them.
pub fn advance(db: &Db) -> BoxFuture<'_, Result<StreamPoint, Error>> {
    Box::pin(async move {
        let mut conflicts = 0;
        loop {
            match round(db, conflicts > 0).await {
                Ok(Some(point)) => return Ok(point),
                Ok(None) => {}
                Err(error)
                    if conflicts < CONFLICTS_MAX && matches!(error, Error::Conflict { .. }) =>
                {
                    conflicts += 1;
                }
                Err(error) if conflicts < CONFLICTS_MAX && error.is_ambiguous() => conflicts += 1,
                Err(error) => return Err(error),
            }
        }
    })
}

/// The earliest pending rows by commit, and whether these are all.
async fn earliest_pending(txn: &Txn) -> Result<(Vec<WrittenVersion>, bool), Error> {
    let (mut earliest, mut bytes, mut first_omitted) = (BTreeMap::new(), 0, None);
    let mut rest = StreamPart::Pending.span();
    while rest.start < rest.end {
        for row in txn.committed_rows(&mut rest).await? {
            let order = (row.commit, row.key.clone());
            if first_omitted
                .as_ref()
                .is_none_or(|omitted| order < *omitted)
            {
                bytes += row.bytes();
                earliest.insert(order, row);
            }
            while bytes > ROUND_BYTES_MAX
                && earliest.len() > 1
                && let Some((order, latest)) = earliest.pop_last()
            {
                bytes -= latest.bytes();
                first_omitted = Some(order);
            }
        }
    }
    Ok((earliest.into_values().collect(), first_omitted.is_none()))
}

/// One round; `None` if it has left pending rows. After a conflict the caller has it wait for the other rounds.
async fn round(db: &Db, takes_turn: bool) -> Result<Option<StreamPoint>, Error> {
    let options = TxnOptions {
        isolation: IsolationLevel::ReadCommitted,
        ..TxnOptions::default()
    };
    let (txn, planted) = (db.begin(options).await?, &db.node().router.planted);
    if takes_turn {
        let key = [LogHead::key()];
        (txn.lock(&key, LockStrength::Update, LockWait::Wait(None))).await?;
    }
    let (mut head, at) = (LogHead::read(&txn).await?, txn.read_timestamp());
    if head.state != StreamState::Open {
        head.end = head.end.max(position_by_time(at));
    }
    let (mut pending, is_complete) = match head.state {
        StreamState::Closed => (Vec::new(), true),
        StreamState::Opening | StreamState::Open => earliest_pending(&txn).await?,
    };
    if planted.has(Fault::SequencesByStart) {
        pending.sort();
    }
    if planted.has(Fault::SequencesTwice) && !pending.is_empty() {
        txn.begin_statement(false).await?;
        head = LogHead::read(&txn).await?;
    }
    if !pending.is_empty() || head.state == StreamState::Opening {
        head.end = append(&txn, head.end, pending)?;
        head.state = StreamState::Open;
        txn.put(LogHead::key(), encode_row(&head)?)?;
        txn.commit().await?;
    }
    let position = head.end;
    Ok(is_complete.then_some(StreamPoint { at, position }))
}

/// Replaces pending rows by rows of the log after `end`. Returns the new end.
fn append(txn: &Txn, mut end: u64, pending: Vec<WrittenVersion>) -> Result<u64, Error> {
    let (mut records, mut bytes) = (Vec::new(), 0);
    let mut pending = pending.into_iter().peekable();
    while let Some(row) = pending.next() {
        bytes += row.bytes();
        let record = LoggedRecord {
            after: end,
            commit: row.commit,
            head: decode_row(&row.value.unwrap_or_default())?,
        };
        end = record.end_position();
        records.push(record);
        txn.delete(row.key)?;
        if bytes >= ROW_BYTES || pending.peek().is_none() {
            txn.put(log_key(end), encode_row(&std::mem::take(&mut records))?)?;
            bytes = 0;
        }
    }
    Ok(end)
}
