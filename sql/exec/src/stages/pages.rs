//! [`Pages`]: divides the rows of an output into pages of about [`PAGE_BYTES`], with few batches in each.

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use futures::{StreamExt, TryStreamExt, stream};
use pontoon_base::error::SqlError;

use super::message::Page;
use crate::error::{from_arrow, from_datafusion, into_datafusion};
use crate::vector::batch_size::{BATCH_ROWS, bytes_of};
use crate::vector::ipc::encode_batches;
use crate::vector::operators::Batches;

const PAGE_BYTES: usize = 1 << 20;

pub(super) struct Pages {
    /// `None` after the last page or an error.
    batches: Option<Batches>,
    /// The columns that are sent; `None` for all.
    columns: Option<Vec<usize>>,
    /// What the last page has left: the rest of a batch, or the error that follows its rows.
    left: Option<Result<RecordBatch, SqlError>>,
}

impl Pages {
    /// Pages of the first `width` columns, or of all.
    pub(super) fn new(batches: Batches, width: Option<usize>) -> Self {
        Self {
            batches: Some(batches),
            columns: width.map(|width| (0..width).collect()),
            left: None,
        }
    }

    async fn next_batch(&mut self) -> Option<Result<RecordBatch, SqlError>> {
        if let Some(left) = self.left.take() {
            return Some(left);
        }
        let batch = self
            .batches
            .as_mut()?
            .next()
            .await?
            .map_err(from_datafusion);
        Some(match &self.columns {
            Some(columns) => batch.and_then(|batch| batch.project(columns).map_err(from_arrow)),
            None => batch,
        })
    }

    pub(super) async fn next(&mut self) -> Option<Result<Page, SqlError>> {
        self.batches.as_ref()?;
        let (mut batches, mut bytes) = (Vec::new(), 0);
        while bytes < PAGE_BYTES && self.batches.is_some() {
            match self.next_batch().await {
                Some(Ok(batch)) if batch.num_rows() == 0 => {}
                Some(Ok(batch)) => {
                    // Rows without columns fill a page too.
                    let (all, size) = (batch.num_rows(), bytes_of(&batch).max(batch.num_rows()));
                    let rows = all.div_ceil(size.div_ceil(PAGE_BYTES));
                    self.left = (rows < all).then(|| Ok(batch.slice(rows, all - rows)));
                    bytes += size;
                    batches.push(batch.slice(0, rows));
                }
                Some(Err(error)) if batches.is_empty() => {
                    self.batches = None;
                    return Some(Err(error));
                }
                Some(error) => {
                    self.left = Some(error);
                    break;
                }
                None => self.batches = None,
            }
        }
        Some(combined(&batches).map(|batches| Page {
            batches,
            is_last: self.batches.is_none(),
            ..Page::default()
        }))
    }
}

/// The same rows, in the batches that pages would have.
pub(crate) fn in_full_batches(batches: Batches) -> Batches {
    let pages = stream::unfold(Pages::new(batches, None), |mut pages| async {
        Some((pages.next().await?, pages))
    });
    pages
        .map_err(into_datafusion)
        .map_ok(|page| stream::iter(page.batches).map(Ok))
        .try_flatten()
        .boxed()
}

/// Concatenates short batches, which filters and shuffles leave.
fn combined(mut batches: &[RecordBatch]) -> Result<Vec<RecordBatch>, SqlError> {
    let mut all = Vec::new();
    while let Some(first) = batches.first() {
        let mut rows = 0;
        let fitting = batches.iter().take_while(|batch| {
            rows += batch.num_rows();
            rows <= BATCH_ROWS
        });
        let (taken, rest) = batches.split_at(fitting.count().max(1));
        all.push(concat_batches(&first.schema(), taken).map_err(from_arrow)?);
        batches = rest;
    }
    Ok(all)
}

impl Page {
    /// Its rows and bytes, before [`Self::encode`].
    pub(super) fn size(&self) -> (u64, u64) {
        self.batches.iter().fold((0, 0), |(rows, bytes), batch| {
            (
                rows + batch.num_rows() as u64,
                bytes + bytes_of(batch) as u64,
            )
        })
    }

    /// Prepares it for another node.
    pub(super) fn encode(&mut self) -> Result<(), SqlError> {
        self.encoded = encode_batches(&std::mem::take(&mut self.batches))?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, AsArray, StringArray};

    use super::*;

    #[tokio::test]
    async fn pages_keep_the_order_of_rows_and_of_an_error() {
        let texts = Vec::from_iter(
            (0..20_000).map(|n| format!("{n:0width$}", width = if n < 500 { 10_000 } else { 1 })),
        );
        let all = RecordBatch::try_from_iter([(
            "v",
            Arc::new(StringArray::from(texts.clone())) as ArrayRef,
        )])
        .unwrap();
        for fails in [false, true] {
            let batches = Vec::from_iter((0..40).map(|n| Ok(all.slice(n * 500, 500))));
            let error = fails.then(|| Err(into_datafusion(SqlError::internal("late"))));
            let mut pages =
                Pages::new(stream::iter(batches.into_iter().chain(error)).boxed(), None);
            let (mut seen, mut ends) = (Vec::new(), Vec::new());
            while let Some(page) = pages.next().await {
                ends.push(page.as_ref().ok().map(|page| page.is_last));
                let page = page.unwrap_or_default();
                assert!(page.size().1 < 2 * PAGE_BYTES as u64 && page.batches.len() <= 3);
                seen.extend(
                    page.batches
                        .iter()
                        .flat_map(|batch| batch.column(0).as_string::<i32>())
                        .flatten()
                        .map(str::to_owned),
                );
            }
            assert!(seen == texts);
            assert_eq!(ends.pop(), Some((!fails).then_some(true)));
            assert!(ends.iter().all(|end| *end == Some(false)));
        }
    }
}
