//! Samples the rows of a span where they are stored. A row's *priority* is a hash of its key, so the rows of the
//! lowest priorities are a uniform sample, however the span is divided into ranges.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::error::Error;
use crate::keys::{INDEX_PREFIX_LEN, Span, after};
use crate::range::replica::{Refusal, Replica};
use crate::timestamp::Timestamp;

/// A page ends after counting this many rows or bytes, or with this many bytes of sampled rows.
const COUNTED_ROWS_MAX: u64 = 32_768;
const COUNTED_BYTES_MAX: u64 = 32 << 20;
const SAMPLED_BYTES_MAX: usize = 1 << 20;

/// The sample of a part of a span.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SamplePage {
    /// The number of all rows in the part, and the bytes of their values.
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
    /// Priorities and values, in key order.
    pub(crate) sampled: Vec<(u64, Bytes)>,
    /// Where the next part starts; `None` at the end of the span.
    pub(crate) next: Option<Bytes>,
}

impl SamplePage {
    /// Counts a row, and returns whether it is sampled.
    pub(crate) fn add(&mut self, key: &[u8], value: &[u8], priority_max: u64) -> bool {
        self.rows += 1;
        self.bytes += value.len() as u64;
        // Without the table's id, equal tables have equal samples.
        let priority = xxh3_64(key.get(INDEX_PREFIX_LEN..).unwrap_or(key));
        if priority <= priority_max {
            self.sampled.push((priority, Bytes::copy_from_slice(value)));
        }
        priority <= priority_max
    }
}

impl Replica {
    /// Samples the first part of `span` as of `at`.
    pub(crate) async fn sample(
        &self,
        span: &Span,
        at: Timestamp,
        priority_max: u64,
    ) -> Result<SamplePage, Refusal> {
        let mut scan = self.scan(span, false, at).await?;
        let sample = move || {
            let (mut page, mut sampled_bytes) = (SamplePage::default(), 0);
            scan.for_each(&mut |key, value| {
                if page.add(key, value, priority_max) {
                    sampled_bytes += value.len();
                }
                if page.rows >= COUNTED_ROWS_MAX
                    || page.bytes >= COUNTED_BYTES_MAX
                    || sampled_bytes >= SAMPLED_BYTES_MAX
                {
                    page.next = Some(after(key));
                }
                page.next.is_none()
            })?;
            Ok(page)
        };
        Ok(self
            .runtime
            .blocking(sample)
            .await
            .unwrap_or(Err(Error::Cancelled))?)
    }
}
