//! A window without PARTITION BY and ORDER BY that reads only a few rows beyond the one that it returns.

use std::collections::VecDeque;
use std::slice::from_ref;

use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_plan::demand::{last_row_of, rows_ahead};
use pontoon_plan::node::{Op, Plan};
use pontoon_types::Datum;

use super::{PagedList, Partition, Progress};
use crate::on_demand::Outlet;
use crate::rows::{Env, Executor, Pipeline};

/// The memory of one call's arguments, beyond which they go to a file.
const RESIDENT_BYTES_MAX: usize = 4 << 20;

impl Executor {
    pub(in crate::rows) async fn send_window_rows(
        &self,
        (plan, mut source): (&Plan, Pipeline<'_>),
        outer: Option<&Env<'_>>,
        outlet: Outlet,
    ) -> Result<(), SqlError> {
        let Op::Window { input, calls } = &plan.op else {
            return Err(SqlError::internal("not a window"));
        };
        let mut frames = Vec::new();
        for call in calls {
            frames.push(self.frame_of(call, outer).await?);
        }
        let files = &self.cx.node_resources.spill_files;
        let mut running = Vec::from_iter(frames.iter().map(|frame| {
            let partition = Partition::spilling(files, RESIDENT_BYTES_MAX);
            (partition, Progress::new(frame.as_ref()))
        }));
        let (ahead, mut waiting) = (rows_ahead(calls).unwrap_or(usize::MAX), VecDeque::new());
        loop {
            while waiting.len() <= ahead
                && let Some(row) = source.next_row().await?
            {
                memory_limit::track_allocation(row.iter().map(Datum::estimated_memory).sum())?;
                waiting.push_back(row);
            }
            if waiting.is_empty() {
                return Ok(());
            }
            let mut values = PagedList::default();
            for (call, (partition, progress)) in calls.iter().zip(&mut running) {
                // The arguments of a row are evaluated when the call first uses it.
                let last = last_row_of(call).and_then(|last| usize::try_from(last).ok());
                let used = waiting.iter().take(last.unwrap_or(0).saturating_add(1));
                for row in used.skip(partition.len() - progress.next) {
                    let args = self.window_args(from_ref(row), &input.columns, call, outer);
                    partition.push(Datum::Null, args.await?.pop().flatten(), false)?;
                }
                let end = progress.next + 1;
                self.window_values_until(call, partition, (progress, end), &mut values)
                    .await?;
            }
            let mut row = waiting.pop_front().unwrap_or_default();
            row.extend(values.into_resident());
            outlet.send([row]).await?;
        }
    }
}
