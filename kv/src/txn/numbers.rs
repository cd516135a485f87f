//! Row ids for tables without a primary key: unique in the cluster and never reused.
//!
//! They are oracle timestamps, so they are unique regardless of clocks, nodes and restarts, and increase in
//! request order. The first row of the first statement uses the transaction's start timestamp; most
//! transactions insert no more. With a remote oracle, ids are reserved in blocks.

use std::iter::Flatten;
use std::ops::Range;
use std::vec::IntoIter;

use crate::error::Error;
use crate::timestamp::Timestamp;
use crate::txn::transaction::Txn;

/// Maximum number of ids reserved in advance.
const AHEAD_MAX: u32 = 4_096;

/// The unused row ids of a transaction.
#[derive(Debug)]
pub(super) struct Numbers {
    /// Its start timestamp, available during the first statement only.
    start: Option<Timestamp>,
    ahead: Range<u64>,
    /// Size of the last reserved block.
    block_size: u32,
}

impl Numbers {
    pub(super) fn of(start_ts: Timestamp) -> Self {
        Self {
            start: Some(start_ts),
            ahead: 0..0,
            block_size: 1,
        }
    }

    /// Retires the start timestamp, so that new rows sort after those that others have inserted since.
    pub(super) fn begin_statement(&mut self) {
        self.start = None;
    }

    fn take(&mut self, count: u32) -> Range<u64> {
        if count == 0 {
            return 0..0;
        }
        if let Some(Timestamp(start_ts)) = self.start.take() {
            return start_ts..start_ts + 1;
        }
        let start = self.ahead.start;
        let end = self.ahead.end.min(start.saturating_add(u64::from(count)));
        self.ahead.start = end;
        start..end
    }
}

/// Row ids in ascending order.
pub type RowNumbers = Flatten<IntoIter<Range<u64>>>;

impl Txn {
    /// Allocates `count` unique, ascending row ids.
    ///
    /// # Errors
    /// [`Error::Unavailable`] when no node issues timestamps.
    pub async fn allocate_row_ids(&self, count: u32) -> Result<RowNumbers, Error> {
        let mut found = Vec::with_capacity(2);
        let mut missing = count;
        while missing > 0 {
            let (kept, asked) = {
                let mut state = self.inner.state.lock();
                let kept = state.numbers.take(missing);
                (kept, state.numbers.block_size)
            };
            if !kept.is_empty() {
                missing -= u32::try_from(kept.end - kept.start).unwrap_or(missing);
                found.push(kept);
                continue;
            }
            let timestamps = &self.gateway().router.timestamps;
            let block = |first: Timestamp, count: u32| first.0..first.0 + u64::from(count);
            if let Some(first) = timestamps.try_block(missing) {
                found.push(block(first, missing));
                break;
            }
            let asked = asked.saturating_mul(4).min(AHEAD_MAX).max(missing);
            let ahead = block(timestamps.block(asked).await?, asked);
            let mut state = self.inner.state.lock();
            (state.numbers.ahead, state.numbers.block_size) = (ahead, asked);
        }
        Ok(found.into_iter().flatten())
    }
}
