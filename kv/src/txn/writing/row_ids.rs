//! Row ids for tables without a primary key: unique in the cluster and never reused.
//!
//! They are timestamps from the cluster's timestamp oracle, so they are unique regardless of clocks, nodes
//! and restarts, and increase in request order. The first row of the first statement uses the transaction's
//! start timestamp, which saves a single-row insert the request. With a remote oracle, ids are reserved in
//! blocks.

use std::iter::Flatten;
use std::ops::Range;
use std::vec::IntoIter;

use crate::error::Error;
use crate::oracle::OracleReading;
use crate::timestamp::Timestamp;
use crate::txn::transaction::Txn;

/// Maximum number of ids reserved in advance.
const RESERVED_MAX: u32 = 4_096;

/// The unused row ids of a transaction.
#[derive(Debug)]
pub(in crate::txn) struct UnusedRowIds {
    /// The transaction's start timestamp, usable as one row id during the first statement only.
    start: Option<Timestamp>,
    reserved: Range<u64>,
    /// Size of the last reserved block.
    block_size: u32,
}

impl UnusedRowIds {
    pub(in crate::txn) fn of(start_ts: Timestamp) -> Self {
        Self {
            start: Some(start_ts),
            reserved: 0..0,
            block_size: 1,
        }
    }

    /// Retires the start timestamp, so that new rows sort after those that others have inserted since.
    pub(in crate::txn) fn begin_statement(&mut self) {
        self.start = None;
    }

    /// Takes up to `count` consecutive ids; empty if none is left.
    fn take(&mut self, count: u32) -> Range<u64> {
        if count == 0 {
            return 0..0;
        }
        if let Some(Timestamp(start_ts)) = self.start.take() {
            return start_ts..start_ts + 1;
        }
        let start = self.reserved.start;
        let end = self
            .reserved
            .end
            .min(start.saturating_add(u64::from(count)));
        self.reserved.start = end;
        start..end
    }
}

/// Row ids in ascending order.
pub type AllocatedRowIds = Flatten<IntoIter<Range<u64>>>;

impl Txn {
    /// Allocates `count` unique, ascending row ids.
    ///
    /// # Errors
    /// [`Error::Unavailable`] when no node issues timestamps.
    pub async fn allocate_row_ids(&self, count: u32) -> Result<AllocatedRowIds, Error> {
        if count > 0 {
            // New rows sort after those that were committed before.
            self.require_fresh_start()?;
        }
        let mut found = Vec::with_capacity(2);
        let mut missing = count;
        while missing > 0 {
            let (taken, block_len) = {
                let mut state = self.inner.state.lock();
                let taken = state.row_ids.take(missing);
                (taken, state.row_ids.block_size)
            };
            if !taken.is_empty() {
                missing -= u32::try_from(taken.end - taken.start).unwrap_or(missing);
                found.push(taken);
                continue;
            }
            let timestamps = &self.txn_context().router.timestamps;
            let block =
                |first: OracleReading, count: u32| first.at.0..first.at.0 + u64::from(count);
            if let Some(first) = timestamps.try_block(missing) {
                found.push(block(first, missing));
                break;
            }
            let block_len = block_len.saturating_mul(4).min(RESERVED_MAX).max(missing);
            let reserved = block(timestamps.block(block_len).await?, block_len);
            let mut state = self.inner.state.lock();
            (state.row_ids.reserved, state.row_ids.block_size) = (reserved, block_len);
        }
        Ok(found.into_iter().flatten())
    }
}
