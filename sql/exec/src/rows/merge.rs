//! Uses sorted inputs a few rows at a time: [`MergedInputs`] merges several, and [`SortedRuns`] divides one where its
//! keys change.

use std::collections::VecDeque;

use pontoon_base::error::SqlError;

use super::Values;
use super::pipeline::Pipeline;
use pontoon_bind::tree::SortKey;

/// A row after its encoded sort key.
pub(super) type KeyedRow = (Vec<u8>, Values);

/// The inputs that have rows left, each with its next rows.
pub(super) struct MergedInputs<'a> {
    inputs: Vec<(Pipeline<'a>, VecDeque<KeyedRow>)>,
    keys: &'a [SortKey],
}

impl<'a> MergedInputs<'a> {
    pub(super) fn new(inputs: impl Iterator<Item = Pipeline<'a>>, keys: &'a [SortKey]) -> Self {
        Self {
            inputs: inputs.map(|input| (input, VecDeque::new())).collect(),
            keys,
        }
    }

    /// At most `wanted` rows; `None` at the end.
    pub(super) async fn next(&mut self, wanted: usize) -> Result<Option<Vec<Values>>, SqlError> {
        let share = wanted.div_ceil(self.inputs.len().max(1));
        for (input, rows) in &mut self.inputs {
            if rows.is_empty() {
                rows.extend(input.next_keyed(share, self.keys).await?);
            }
        }
        self.inputs.retain(|(_, rows)| !rows.is_empty());
        let mut out = Vec::new();
        // An input without rows compares as the least, and ends the batch.
        while out.len() < wanted
            && let Some((_, least)) = self.inputs.iter_mut().min_by(|a, b| {
                a.1.front()
                    .map(|row| &row.0)
                    .cmp(&b.1.front().map(|row| &row.0))
            })
            && let Some((_, row)) = least.pop_front()
        {
            out.push(row);
        }
        Ok((!out.is_empty()).then_some(out))
    }
}

pub(super) struct SortedRuns<'a> {
    input: Pipeline<'a>,
    keys: &'a [SortKey],
    /// The start of the next run.
    pending: Vec<KeyedRow>,
}

impl<'a> SortedRuns<'a> {
    pub(super) fn new(input: Pipeline<'a>, keys: &'a [SortKey]) -> Self {
        Self {
            input,
            keys,
            pending: Vec::new(),
        }
    }

    /// Whole runs of about `wanted` rows, perhaps none; `None` at the end.
    pub(super) async fn next(&mut self, wanted: usize) -> Result<Option<Vec<Values>>, SqlError> {
        let more = self.input.next_keyed(wanted + 1, self.keys).await?;
        let last = more.last().map(|(key, _)| key.clone());
        for row in more {
            let bytes = row.0.len() + size_of_val(&*row.1);
            pontoon_base::memory_limit::push(&mut self.pending, row, bytes)?;
        }
        let complete = self
            .pending
            .partition_point(|(key, _)| Some(key) != last.as_ref());
        Ok((!self.pending.is_empty())
            .then(|| self.pending.drain(..complete).map(|(_, row)| row).collect()))
    }
}
