//! Runs the statements into which rules have rewritten a write. Each is whole: it sees the writes of the earlier ones,
//! and its constraints are checked and its triggers fired before the next begins.
//!
//! Invariant: if one has to be retried, all are undone and retried.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_bind::writes::steps::BoundSteps;

use crate::context::ExecContext;
use crate::integrity::run_actions_and_checks;
use crate::prepared::Executable;
use crate::write::Returned;
use crate::write::triggers::TriggerState;

pub(super) async fn run(steps: &BoundSteps, cx: &ExecContext) -> Result<Returned, SqlError> {
    let (mut for_client, mut position) = (Returned::default(), 0);
    for step in &steps.steps {
        let triggers = cx.triggers.as_ref().map(|own| own.has_volatile_calls);
        let mut own = ExecContext {
            reader: cx.reader.as_ref().map(|_| cx.txn.with_current_writes()),
            triggers: triggers.map(|is_volatile| Arc::new(TriggerState::new(is_volatile))),
            distribute: false,
            ..cx.clone()
        };
        own.changes_to_check = None;
        if let Some(table) = step.statement.target_table() {
            own.collect_events(table);
        }
        let executable = Executable::of_step(step.statement.clone()).at(position);
        position += step.statement.plain_steps().len();
        let returned = crate::run_to_end(&executable, &own).await?;
        run_actions_and_checks(&own).await?;
        if step.cte.is_none() {
            for_client = returned;
        }
    }
    Ok(for_client)
}
