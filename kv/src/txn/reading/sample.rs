//! [`Sampler`]: counts the rows of a span and draws a uniform sample of them. The leaders of the ranges read the
//! rows, and send only those that may enter the sample.

use std::collections::BinaryHeap;

use futures::future::BoxFuture;

use crate::cluster::Feature;
use crate::error::Error;
use crate::keys::{Span, Value};
use crate::range::SamplePage;
use crate::requests::SampleSpan;
use crate::txn::writing::private::private_index;
use crate::txn::{Scan, ScanOptions, Txn};

/// A sample in progress. Its reads are not validated.
pub struct Sampler {
    txn: Txn,
    rest: Span,
    /// Reads the rows here, if the leaders do not have them all or cannot sample.
    scan: Option<Scan>,
    rows_max: usize,
    priority_max: u64,
    /// Priority, ordinal in key order, and value.
    sampled: BinaryHeap<(u64, u64, Value)>,
    sampled_bytes: usize,
    /// The rows counted so far.
    pub rows: u64,
    /// The bytes of their values.
    pub bytes: u64,
}

impl Txn {
    /// Starts to sample up to `rows_max` of the rows that the transaction sees in a span.
    pub fn sample(&self, span: Span, rows_max: usize) -> Sampler {
        let txn = self.unvalidated();
        let is_written = txn
            .own_writes(&mut txn.inner.state.lock(), &span)
            .touches(&span);
        let reads_here = is_written
            || private_index(&span.start).is_some()
            || !txn.supports(Feature::BatchedReads);
        Sampler {
            scan: reads_here.then(|| txn.scan(span.clone(), ScanOptions::default())),
            txn,
            rest: span,
            rows_max,
            priority_max: u64::MAX,
            sampled: BinaryHeap::new(),
            sampled_bytes: 0,
            rows: 0,
            bytes: 0,
        }
    }
}

impl Sampler {
    /// Samples some more rows; false at the end of the span.
    pub fn advance(&mut self) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            let Some(page) = self.next_page().await? else {
                return Ok(false);
            };
            for (ordinal, (priority, value)) in (self.rows..).zip(page.sampled) {
                self.sampled_bytes += value.len();
                self.sampled.push((priority, ordinal, value));
            }
            let bytes_max = self.txn.txn_context().router.config.sample_bytes();
            while (self.sampled.len() > self.rows_max || self.sampled_bytes > bytes_max)
                && let Some((priority, _, value)) = self.sampled.pop()
            {
                self.sampled_bytes -= value.len();
                self.priority_max = priority;
            }
            self.rows += page.rows;
            self.bytes += page.bytes;
            Ok(true)
        })
    }

    async fn next_page(&mut self) -> Result<Option<SamplePage>, Error> {
        let priority_max = self.priority_max;
        if let Some(scan) = &mut self.scan {
            return Ok(scan.next_batch().await?.map(|batch| {
                let mut page = SamplePage::default();
                for (key, value) in batch.iter() {
                    page.add(key, value, priority_max);
                }
                page
            }));
        }
        if self.rest.start >= self.rest.end {
            return Ok(None);
        }
        let (router, at) = (
            &self.txn.inner.txn_context.router,
            self.txn.read_timestamp(),
        );
        let (deadline, rest) = (&router.deadline(), &self.rest);
        let sample_first_part = || async {
            let (route, span) = router.route_part(rest, false)?;
            let end = span.end.clone();
            Ok((
                router
                    .send(
                        &route,
                        SampleSpan {
                            span,
                            at,
                            priority_max,
                        },
                        deadline,
                    )
                    .await?,
                end,
            ))
        };
        let (mut page, end) = router
            .retry_past_intents(at, deadline, sample_first_part)
            .await?;
        self.rest.start = page.next.take().unwrap_or(end);
        Ok(Some(page))
    }

    /// The values of the sampled rows, in key order.
    pub fn into_values(self) -> Vec<Value> {
        let mut sampled = self.sampled.into_vec();
        sampled.sort_unstable_by_key(|(_, ordinal, _)| *ordinal);
        sampled.into_iter().map(|(.., value)| value).collect()
    }
}
