//! Reads and trims the log.
//!
//! Invariant: a reader learns that it has missed records. It reads the trim mark at the timestamp of the rows, and a
//! piece that it finds is the committed one, since pieces are never rewritten.

use bytes::Bytes;
use futures::future::BoxFuture;

use crate::cluster::{decode_row, encode_row};
use crate::db::Db;
use crate::error::Error;
use crate::keys::stream::{StreamPart, log_key, piece_key};
use crate::keys::{Key, Span};
use crate::stream::log::LoggedRecord;
use crate::txn::{ScanOptions, Txn, TxnOptions};

/// The rows of the log that one read returns.
const PAGE_ROWS: u64 = if cfg!(test) { 2 } else { 16 };
/// One trim removes rows of the log until it has this many keys.
const TRIMMED_KEYS: usize = if cfg!(test) { 6 } else { 512 };

/// Consecutive records of the log.
#[derive(Debug)]
pub enum LogPage {
    /// The first ones that end after the position; none if the log has no more.
    Records(Vec<LoggedRecord>),
    /// Records after the position have been removed.
    Trimmed,
}

/// Whole changes of a record, with their definitions.
#[derive(Debug)]
pub struct RecordPiece {
    /// The position of its first byte.
    pub position: u64,
    /// What the writer has appended.
    pub bytes: Bytes,
}

fn trim_mark_key() -> Key {
    StreamPart::Bounds.key(b"t")
}

/// The lowest position from which the log is complete.
pub async fn trimmed_up_to(txn: &Txn) -> Result<u64, Error> {
    let row = txn.get(&trim_mark_key()).await?;
    row.map_or(Ok(0), |row| decode_row(&row))
}

async fn begin_reading(db: &Db) -> Result<Txn, Error> {
    let options = TxnOptions {
        read_only: true,
        ..TxnOptions::default()
    };
    db.begin(options).await
}

/// The first rows of the log that end after a position.
async fn rows_after(txn: &Txn, position: u64) -> Result<Vec<Vec<LoggedRecord>>, Error> {
    let span = Span {
        start: log_key(position.saturating_add(1)),
        ..StreamPart::Log.span()
    };
    let options = ScanOptions {
        limit: Some(PAGE_ROWS),
        ..ScanOptions::default()
    };
    let (mut scan, mut rows) = (txn.scan(span, options), Vec::new());
    while let Some(batch) = scan.next_batch().await? {
        for (_, row) in batch.iter() {
            rows.push(decode_row(row)?);
        }
    }
    Ok(rows)
}

/// Reads the log after a position.
pub fn read_log(db: &Db, after: u64) -> BoxFuture<'_, Result<LogPage, Error>> {
    Box::pin(async move {
        let txn = begin_reading(db).await?;
        if trimmed_up_to(&txn).await? > after {
            return Ok(LogPage::Trimmed);
        }
        let records = rows_after(&txn, after).await?.into_iter().flatten();
        let later = records.filter(|record| record.end_position() > after);
        Ok(LogPage::Records(later.collect()))
    })
}

impl LoggedRecord {
    /// The piece with a position below [`Self::commit_position`], or else the first; `None` if it has been removed.
    pub fn piece_at<'a>(
        &'a self,
        db: &'a Db,
        position: u64,
    ) -> BoxFuture<'a, Result<Option<RecordPiece>, Error>> {
        Box::pin(async move {
            let (ends, first) = (&self.head.piece_ends, self.first_position());
            let number = ends.partition_point(|end| first + end <= position);
            let previous = number.checked_sub(1).and_then(|at| ends.get(at));
            let position = first + previous.unwrap_or(&0);
            let bytes = match number < ends.len() {
                true => {
                    let key = piece_key(self.head.start, number);
                    begin_reading(db).await?.get(&key).await?
                }
                false => Some(self.head.tail.clone()),
            };
            Ok(bytes.map(|bytes| RecordPiece { position, bytes }))
        })
    }
}

/// Has `txn` remove the first rows of the log that end at or below a position. Returns whether there may be more.
pub fn trim_log(txn: &Txn, up_to: u64) -> BoxFuture<'_, Result<bool, Error>> {
    Box::pin(async move {
        let before = trimmed_up_to(txn).await?;
        // Rounds only append, so the rows need no validation.
        let reader = txn.unvalidated_reader();
        let (mut mark, mut keys, mut has_more) = (before, 0, true);
        while has_more && keys < TRIMMED_KEYS {
            let rows = rows_after(&reader, mark).await?;
            has_more = !rows.is_empty();
            for records in rows {
                let end = records.last().map_or(mark, LoggedRecord::end_position);
                has_more &= end <= up_to;
                if !has_more {
                    break;
                }
                for LoggedRecord { head, .. } in &records {
                    for number in 0..head.piece_ends.len() {
                        txn.delete(piece_key(head.start, number))?;
                        txn.spill_if_full().await?;
                    }
                    keys += head.piece_ends.len();
                }
                txn.delete(log_key(end))?;
                (mark, keys) = (end, keys + 1);
            }
        }
        if mark > before {
            txn.put(trim_mark_key(), encode_row(&mark)?)?;
        }
        Ok(has_more)
    })
}
