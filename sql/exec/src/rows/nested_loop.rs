//! A join without keys whose inner side makes volatile calls: each inner row is made only when it is needed.

use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_plan::node::{Op, Plan};

use super::env::{Env, Slots};
use super::executor::Executor;
use super::join::{emit, unmatched_left};
use super::pipeline::Pipeline;
use crate::on_demand::Outlet;

impl Executor {
    /// A lateral inner side runs for each left row. Any other runs once, and keeps its rows.
    pub(super) async fn send_joined(
        &self,
        (plan, mut left_rows): (&Plan, Pipeline<'_>),
        outer: Option<&Env<'_>>,
        outlet: Outlet,
    ) -> Result<(), SqlError> {
        let Op::Join {
            kind,
            left,
            right,
            residual,
            lateral,
            ..
        } = &plan.op
        else {
            return Err(SqlError::internal("not a join"));
        };
        let [left_slots, right_slots] = [left, right].map(|side| Slots::new(&side.columns));
        let (mut shared, mut kept) = (Pipeline::new(self, right, outer), Vec::new());
        while let Some(row) = left_rows.next_row().await? {
            let env = Env::new(&left_slots, &row, outer);
            let mut own = lateral.then(|| Pipeline::new(self, right, Some(&env)));
            let (mut is_matched, mut out) = (false, Vec::new());
            for at in 0.. {
                self.pause().await?;
                let next = match &mut own {
                    Some(own) => own.next_row().await?,
                    None => {
                        if at == kept.len()
                            && let Some(next) = shared.next_row().await?
                        {
                            memory_limit::push_row(&mut kept, next)?;
                        }
                        kept.get(at).cloned()
                    }
                };
                let Some(other) = next else { break };
                let pair = Env::new(&right_slots, &other, Some(&env));
                if self.satisfies(residual, &pair).await? {
                    is_matched = true;
                    let is_decided = emit(*kind, &row, &other, &mut out)?;
                    outlet.send(out.drain(..)).await?;
                    if is_decided {
                        break;
                    }
                }
            }
            unmatched_left(
                *kind,
                is_matched,
                row.clone(),
                right.columns.len(),
                &mut out,
            )?;
            outlet.send(out).await?;
        }
        Ok(())
    }
}
