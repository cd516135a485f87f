//! [`Scan`]: a running scan of a transaction, its own writes merged in.
//!
//! A scan uses the read timestamp and the buffered writes as of its start. Each batch adds its span to the
//! read set, so a scan that stops early validates only the part it covered. Ranges are scanned one at a time.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};

use crate::cluster::Feature;
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{Span, after};
use crate::requests::{FollowerRead, ScanPage, ScanPages};
use crate::routing::{PAGE_BYTES, Route, ScannedRows};
use crate::timestamp::Timestamp;
use crate::txn::api::{KvBatch, ScanOptions};
use crate::txn::reading::parked::ParkedRows;
use crate::txn::transaction::Txn;
use crate::txn::writing::buffer::WriteView;
use crate::txn::writing::private::private_index;

/// Rows in a page that another node sends. Between these limits a page has the rows of a batch, or twice those of
/// the previous page.
const PAGE_ROWS_MIN: u64 = if cfg!(test) { 2 } else { 16 };
const PAGE_ROWS_MAX: u64 = 4_096;
/// A smaller batch adds too little to its range's load to look up the range.
const COUNTED_ROWS_MIN: usize = 32;

/// A running scan.
pub struct Scan {
    txn: Txn,
    at: Timestamp,
    /// The remaining span in the current range.
    part: Span,
    /// The remaining span in the other ranges.
    rest: Span,
    reverse: bool,
    /// Rows until the scan's limit is reached.
    rows_left: u64,
    batch_rows: usize,
    /// Bytes after which a batch ends whatever number of rows it has.
    batch_bytes: usize,
    /// The rows that the last request has asked for.
    page_rows: u64,
    /// The rows and bytes to reserve for a batch, from the size of the previous one.
    batch_capacity: (usize, usize),
    /// The open scan of the stored rows of `part`.
    rows: Option<ScannedRows>,
    /// Takes the place of `rows` after a batch from the local store.
    parked: Option<Arc<ParkedRows>>,
    /// The transaction's writes, when there are some in the span.
    own: Option<WriteView>,
    /// A stored row that sorts after the next buffered write.
    peeked: Option<(Bytes, Bytes)>,
    saw_newer_version: bool,
    done: bool,
    /// The span holds rows that only this session sees, such as those of a temporary table.
    is_private: bool,
}

impl Scan {
    pub(crate) fn new(
        txn: Txn,
        at: Timestamp,
        own: WriteView,
        span: Span,
        options: &ScanOptions,
    ) -> Self {
        let own = own.touches(&span).then_some(own);
        let done = span.start >= span.end;
        Self {
            batch_bytes: txn.txn_context().router.config.scan_batch_bytes(),
            txn,
            at,
            part: Span {
                start: span.start.clone(),
                end: span.start.clone(),
            },
            is_private: private_index(&span.start).is_some(),
            rest: span,
            reverse: options.reverse,
            rows_left: options.limit.unwrap_or(u64::MAX),
            batch_rows: options.batch_rows.max(1),
            page_rows: 0,
            batch_capacity: (0, 0),
            rows: None,
            parked: None,
            own,
            peeked: None,
            saw_newer_version: false,
            done,
        }
    }

    /// Whether a key scanned so far has a version above the read timestamp.
    pub fn saw_newer_version(&self) -> bool {
        self.saw_newer_version
    }

    /// The next rows, `None` at the end.
    pub async fn next_batch(&mut self) -> Result<Option<KvBatch>, Error> {
        if self.is_private {
            return self.private_batch();
        }
        while !self.done && self.rows_left > 0 {
            let rows = match self.rows.take().or_else(|| self.unpark()) {
                Some(rows) => rows,
                None if self.rest.start >= self.rest.end => break,
                None => self.open_part().await?,
            };
            let batch = self.batch(rows)?;
            if !batch.is_empty() {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }

    /// Keeps the open scan for the next batch.
    fn park(&mut self, rows: ScannedRows) {
        let txn_context = self.txn.txn_context();
        let has_budget = txn_context.router.config.has_memory_budget();
        if self.rows_left == 0 {
            self.parked = None;
        } else if has_budget && matches!(rows, ScannedRows::Store(_)) {
            let new_place = || txn_context.parked_scans.new_place();
            self.parked.get_or_insert_with(new_place).put(rows);
        } else {
            self.rows = Some(rows);
        }
    }

    /// The parked scan. If it has been closed, the rest of its part is to be opened again.
    fn unpark(&mut self) -> Option<ScannedRows> {
        let rows = self.parked.as_ref()?.take();
        if rows.is_none() {
            (self.parked, self.peeked) = (None, None);
            match self.reverse {
                true => self.rest.end = self.part.end.clone(),
                false => self.rest.start = self.part.start.clone(),
            }
        }
        rows
    }

    /// The next rows of a private span, which has only buffered writes.
    fn private_batch(&mut self) -> Result<Option<KvBatch>, Error> {
        let mut batch = KvBatch::default();
        while let Some(own) = &self.own
            && self.rows_left > 0
            && batch.len() < self.batch_rows
            && batch.bytes() < self.batch_bytes
        {
            let (from, to) = (
                Bound::Included(&self.rest.start),
                Bound::Excluded(&self.rest.end),
            );
            let Some((key, value)) = own.next(from, to, self.reverse)? else {
                break;
            };
            if let Some(value) = value {
                batch.push(&key, &value);
                self.rows_left -= 1;
            }
            match self.reverse {
                true => self.rest.end = key,
                false => self.rest.start = after(&key),
            }
        }
        Ok((!batch.is_empty()).then_some(batch))
    }

    /// Opens the scan of the next range.
    fn open_part(&mut self) -> BoxFuture<'_, Result<ScannedRows, Error>> {
        Box::pin(async move {
            let request = self.next_page(self.rest.clone());
            let (rows, part) = self.txn.open_scan(request).await?;
            self.enter(part);
            Ok(rows)
        })
    }

    fn next_page(&mut self, span: Span) -> ScanPage {
        // One more row shows whether the span ends with the batch.
        let wanted = self.rows_left.min(self.batch_rows as u64).saturating_add(1);
        self.page_rows = wanted
            .max(self.page_rows * 2)
            .clamp(PAGE_ROWS_MIN, PAGE_ROWS_MAX);
        ScanPage {
            span,
            reverse: self.reverse,
            at: self.at,
            rows_max: self.page_rows,
            bytes_max: PAGE_BYTES,
        }
    }

    /// Moves on to `part`, the front of the remaining span.
    fn enter(&mut self, part: Span) {
        if self.reverse {
            self.rest.end = part.start.clone();
        } else {
            self.rest.start = part.end.clone();
        }
        self.part = part;
    }

    /// Sets the target size of the following batches.
    pub fn set_batch_rows(&mut self, rows: usize) {
        self.batch_rows = rows.max(1);
    }

    /// Fetches the next page of several scans of one transaction, with one request for each range that another
    /// node leads. A scan that gets no page requests its own when it is read, and then reports any error.
    pub fn prefetch(scans: Vec<&mut Self>) -> BoxFuture<'_, ()> {
        let mut groups: Vec<(Route, Vec<(&mut Self, Span)>)> = Vec::new();
        for scan in scans {
            let router = &scan.txn.inner.txn_context.router;
            let is_open = scan.rows.is_some() || scan.parked.is_some();
            if !(scan.done || scan.is_private || is_open || scan.rows_left == 0)
                && let Ok((route, part)) = router.route_part(&scan.rest, scan.reverse)
                && scan.txn.preferred_node(&route) != Some(router.id())
                && !route.is_closed(scan.at)
                && scan.txn.stale_source(&part.start).is_none()
                && scan.txn.supports(Feature::BatchedReads)
            {
                match groups
                    .iter_mut()
                    .find(|(known, _)| known.range() == route.range())
                {
                    Some((_, group)) => group.push((scan, part)),
                    None => groups.push((route, vec![(scan, part)])),
                }
            }
        }
        let requests = groups
            .into_iter()
            .map(|(route, group)| Self::prefetch_in(route, group));
        let requests = join_all(requests);
        Box::pin(async move { drop(requests.await) })
    }

    async fn prefetch_in(route: Route, mut scans: Vec<(&mut Self, Span)>) {
        let Some((txn, at)) = scans.first().map(|(scan, _)| (scan.txn.clone(), scan.at)) else {
            return;
        };
        let pages = Vec::from_iter(
            scans
                .iter_mut()
                .map(|(scan, part)| scan.next_page(part.clone())),
        );
        let router = &txn.inner.txn_context.router;
        let Ok(Some(pages)) = router
            .read_or_close(
                &route,
                (ScanPages(pages), FollowerRead::ScanPages),
                (at, Some(&txn)),
                &router.deadline(),
            )
            .await
        else {
            return;
        };
        if txn.inner.request_stats.is_enabled() {
            let rows = pages.iter().flat_map(|page| &page.rows);
            txn.note_request(&route.span().start, |_| {
                rows.map(|(key, value)| (&**key, value)).collect()
            });
        }
        for ((scan, part), page) in scans.into_iter().zip(pages) {
            let (rows, part) = ScannedRows::of_page(page, part, scan.reverse);
            scan.enter(part);
            scan.rows = Some(rows);
        }
    }

    /// The next rows of the range that is being scanned.
    fn batch(&mut self, mut rows: ScannedRows) -> Result<KvBatch, Error> {
        let rows_max = usize::try_from(self.rows_left)
            .unwrap_or(usize::MAX)
            .min(self.batch_rows);
        let mut batch = KvBatch::with_capacity(self.batch_capacity);
        let more = match self.own.take() {
            None => fill(&mut rows, &mut batch, (rows_max, self.batch_bytes))?,
            Some(own) => {
                let more = self.merge(&mut rows, &own, &mut batch, rows_max)?;
                self.own = Some(own);
                more
            }
        };
        self.saw_newer_version |= rows.saw_newer_version();
        if batch.len() >= COUNTED_ROWS_MIN
            && matches!(rows, ScannedRows::Store(_))
            && let Some(replica) = self.txn.txn_context().router.ranges.at(&self.part.start)
        {
            replica.state().load.note_scanned(batch.len());
        }
        self.rows_left -= u64::try_from(batch.len())
            .unwrap_or(u64::MAX)
            .min(self.rows_left);
        self.batch_capacity = (batch.len(), batch.bytes().min(self.batch_bytes) / 8 * 9);
        self.note(&batch, more)?;
        if more {
            self.park(rows);
        } else {
            self.parked = None;
            debug_assert!(self.peeked.is_none(), "a row of the range was left behind");
            self.done = self.rest.start >= self.rest.end;
        }
        Ok(batch)
    }

    /// Adds the span that this batch covered to the read set. With `more` rows to come in this range, also
    /// removes that span from `part`.
    fn note(&mut self, batch: &KvBatch, more: bool) -> Result<(), Error> {
        let Span { start, end } = self.part.clone();
        let passed = if !more {
            Span { start, end }
        } else {
            let (last, _) = batch.row(batch.len().saturating_sub(1));
            if self.reverse {
                let last = Bytes::copy_from_slice(last);
                self.part.end = last.clone();
                Span { start: last, end }
            } else {
                let next = after(last);
                self.part.start = next.clone();
                Span { start, end: next }
            }
        };
        if more
            && self
                .txn
                .inner
                .txn_context
                .router
                .planted
                .has(Fault::ForgetsPartialScans)
        {
            return Ok(());
        }
        self.txn.note_scan(passed, self.at)
    }

    /// Fills `batch` from the store and the buffered writes; returns whether there may be more.
    fn merge(
        &mut self,
        rows: &mut ScannedRows,
        own: &WriteView,
        batch: &mut KvBatch,
        rows_max: usize,
    ) -> Result<bool, Error> {
        let mut from = Bound::Included(self.part.start.clone());
        let mut to = Bound::Excluded(self.part.end.clone());
        let mut write = own.next(from.as_ref(), to.as_ref(), self.reverse)?;
        loop {
            if batch.len() >= rows_max || batch.bytes() >= self.batch_bytes {
                return Ok(true);
            }
            let stored = match self.peeked.take() {
                Some(row) => Some(row),
                None => rows.next()?,
            };
            let Some((key, value)) = &write else {
                let Some((key, value)) = stored else {
                    return Ok(false);
                };
                batch.push(&key, &value);
                continue;
            };
            let store_first = stored.as_ref().is_some_and(|(stored, _)| {
                if self.reverse {
                    stored > key
                } else {
                    stored < key
                }
            });
            if store_first {
                if let Some((key, value)) = stored {
                    batch.push(&key, &value);
                }
                continue;
            }
            // A buffered write shadows the stored row with the same key.
            self.peeked = stored.filter(|(stored, _)| stored != key);
            if let Some(value) = value {
                batch.push(key, value);
            }
            *(if self.reverse { &mut to } else { &mut from }) = Bound::Excluded(key.clone());
            write = own.next(from.as_ref(), to.as_ref(), self.reverse)?;
        }
    }
}

/// Fills `batch` from the store alone; returns whether there may be more.
fn fill(
    rows: &mut ScannedRows,
    batch: &mut KvBatch,
    (rows_max, bytes_max): (usize, usize),
) -> Result<bool, Error> {
    rows.for_each(&mut |key, value| {
        batch.push(key, value);
        batch.len() < rows_max && batch.bytes() < bytes_max
    })
}
