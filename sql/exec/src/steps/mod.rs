//! Runs a statement that is bound to several [steps](pontoon_bind::writes::steps), so that they act as one. A *step*
//! is a plain query or write, such as a write in WITH or an action of MERGE. It reads the rows of earlier
//! steps as CTEs. If the order of their calls matters, a step makes each row only when another reads it.
//!
//! Invariants:
//! * Every step reads the tables as they were before the first.
//! * No row is changed twice, since a later step knows only the row's old index entries.
//! * Foreign keys, deferrable unique keys and exclusion constraints are checked after the last step, step by step.
//! * If one step has to be retried, all are undone and retried.

mod results;
mod sequence;

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_base::stack::with_stack;
use pontoon_base::{memory_limit, scheduling};
use pontoon_bind::MERGE;
use pontoon_bind::analysis::walk::every_rel_mut;
use pontoon_bind::tree::{BoundStatement, Expr, Rel};
use pontoon_bind::writes::steps::{BoundSteps, MergedRows, Step};
use pontoon_catalog::desc::TableDesc;
use pontoon_kv::Key;
use pontoon_parse::ddl::trigger::TriggerTiming;
use pontoon_plan::are_steps_ordered;
use pontoon_types::Datum;

use crate::context::ExecContext;
use crate::error::is_rerun;
use crate::integrity::{Events, run_actions_and_checks};
use crate::on_demand::{OnDemandRows, Outlet, send_rows};
use crate::prepared::Executable;
use crate::rows::{Env, Executor, Slots, Subqueries, Values};
use crate::write::triggers::TriggerState;
use crate::write::{Returned, WrittenRows, events_of};
use results::StepResults;

/// A result of up to this many rows is passed to the planner as constants, so that it can choose key lookups.
const CONSTANT_ROWS_MAX: usize = 100;

/// What the steps of one execution share.
pub struct StepState {
    results: StepResults,
    /// That of the statement in whose WITH these steps are nested.
    outer: Option<Arc<Self>>,
    /// The position of the first step among the plans of the whole statement.
    first_position: usize,
    /// The steps with a CTE run as their rows are read.
    is_on_demand: bool,
    /// The storage ids of the tables that several steps write.
    repeated: HashSet<u32>,
    /// The written rows of those.
    written: Mutex<WrittenRows>,
}

impl StepState {
    fn new(steps: &BoundSteps, first_position: usize, cx: &ExecContext) -> Self {
        let mut seen = HashSet::new();
        let with_descendants = |table| {
            let below = cx.catalog.descendants(table).into_iter();
            below.map(Arc::as_ref).chain([table])
        };
        let written = steps.target_tables().flat_map(with_descendants);
        let repeated = written.filter(|table| {
            table.view.is_none()
                && (!seen.insert(table.storage)
                    || (steps.merged_rows.is_some() && cx.triggers.is_some()))
        });
        let calls_triggers = |table: &TableDesc| {
            let below = cx.catalog.descendants(table).into_iter();
            let mut triggers = below
                .map(Arc::as_ref)
                .chain([table])
                .flat_map(|own| &own.triggers);
            triggers.any(|own| own.clauses.is_for_row && own.clauses.timing != TriggerTiming::After)
        };
        Self {
            results: StepResults::default(),
            outer: cx.step.as_ref().map(|step| Arc::clone(&step.state)),
            first_position,
            is_on_demand: cx.triggers.is_some() && are_steps_ordered(steps, &calls_triggers),
            repeated: repeated.map(|table| table.storage).collect(),
            written: Mutex::default(),
        }
    }

    /// Whether a later step has to know the written rows of a table.
    pub(crate) fn tracks(&self, table: &TableDesc) -> bool {
        self.repeated.contains(&table.storage)
            || self.outer.as_ref().is_some_and(|own| own.tracks(table))
    }

    /// The position of a step among the plans of the whole statement.
    fn position_of(&self, steps: &BoundSteps, index: usize) -> usize {
        let earlier = steps.steps.iter().take(index);
        self.first_position
            + earlier
                .map(|own| own.statement.plain_steps().len())
                .sum::<usize>()
    }

    fn outermost(&self) -> &Self {
        self.outer.as_deref().unwrap_or(self)
    }

    /// Hides these rows from the writes that follow.
    pub(crate) fn note_written(&self, rows: WrittenRows) {
        self.outermost().written.lock().extend(rows);
    }

    /// A copy of the statement that has the small results of earlier steps as constants.
    fn with_constants(&self, statement: &BoundStatement) -> BoundStatement {
        let mut statement = statement.clone();
        let mut replace = |rel: &mut Rel| {
            if let Rel::CteRef { cte, columns } = rel
                && let Some(rows) = self
                    .results
                    .finished(*cte)
                    .filter(|rows| rows.len() <= CONSTANT_ROWS_MAX)
            {
                let columns = std::mem::take(columns);
                let constants = |row: &Values| {
                    row.iter()
                        .zip(&columns)
                        .map(|(v, c)| Expr::Const(v.clone(), c.ty))
                        .collect()
                };
                *rel = Rel::Values {
                    rows: rows.iter().map(constants).collect(),
                    columns,
                };
            }
            true
        };
        if let Some(source) = statement.source_mut() {
            every_rel_mut(source, &mut replace);
        }
        statement
    }
}

/// The step that an [`ExecContext`] belongs to.
#[derive(Clone)]
pub struct CurrentStep {
    pub state: Arc<StepState>,
    /// The step is an action of MERGE, for which a second change of a row is an error.
    pub(crate) is_merge_action: bool,
    /// The next step, if the write computes it for each row.
    pub(crate) returning: Option<Arc<ReturningStep>>,
    /// Takes each returned row, if the step runs on demand.
    pub(crate) outlet: Option<Outlet>,
}

/// A RETURNING with subqueries, whose calls must alternate with the writes.
pub(crate) struct ReturningStep {
    written: Slots,
    list: Vec<Expr>,
}

impl ReturningStep {
    fn of(steps: &BoundSteps, position: usize, cx: &ExecContext) -> Option<Arc<Self>> {
        cx.triggers.as_ref().filter(|own| own.has_volatile_calls)?;
        let late = steps.returning_after(position)?;
        Some(Arc::new(Self {
            written: Slots::new(late.written),
            list: late.list.iter().map(|(expr, _)| expr.clone()).collect(),
        }))
    }

    /// The list for a row that the write has returned.
    pub(crate) async fn values(
        &self,
        executor: &Executor,
        row: &[Datum],
    ) -> Result<Values, SqlError> {
        let env = Env::new(&self.written, row, None);
        Subqueries::of(&self.list)
            .values(executor, &self.list, env)
            .await
    }
}

impl ExecContext {
    pub(crate) fn has_steps_on_demand(&self) -> bool {
        self.step
            .as_ref()
            .is_some_and(|step| step.state.is_on_demand)
    }

    fn step_results(&self, cte: u32) -> Result<&StepResults, SqlError> {
        let results = self
            .step
            .as_ref()
            .map(|step| match step.state.results.has(cte) {
                true => &step.state.results,
                false => &step.state.outermost().results,
            });
        results.ok_or_else(|| SqlError::internal("a CTE was not computed"))
    }

    /// All rows of the step that computes a CTE.
    pub(crate) async fn rows_of_step(&self, cte: u32) -> Result<Arc<Vec<Values>>, SqlError> {
        self.step_results(cte)?.at_least(cte, usize::MAX).await
    }

    /// One of them, for which the step may run.
    pub(crate) async fn row_of_step(
        &self,
        cte: u32,
        at: usize,
    ) -> Result<Option<Values>, SqlError> {
        let rows = self.step_results(cte)?.at_least(cte, at + 1).await?;
        Ok(rows.get(at).cloned())
    }

    /// Whether an earlier step of the statement has written this row.
    pub(crate) fn is_written_by_step(&self, row_key: &Key) -> bool {
        let step = self.step.as_ref();
        step.is_some_and(|step| step.state.outermost().written.lock().contains(row_key))
    }
}

/// Runs the steps, and then their referential actions and checks.
pub(crate) async fn run(
    steps: &BoundSteps,
    position: usize,
    cx: &ExecContext,
) -> Result<Returned, SqlError> {
    let mut changes = VecDeque::new();
    if cx.step.is_some() {
        // The enclosing statement has the savepoint and the events.
        return run_each(steps, position, cx, &mut changes).await;
    }
    let before = cx.txn.savepoint();
    let returned = match steps.is_sequence {
        true => sequence::run(steps, cx).await,
        false => run_each(steps, position, cx, &mut changes).await,
    };
    let mut returned = match returned {
        Err(error) if is_rerun(&error) => {
            cx.txn.undo_writes(before)?;
            return Err(error);
        }
        returned => returned?,
    };
    cx.txn.release(before)?;
    if !steps.counts_rows {
        returned.count = 0;
    }
    for changes_to_check in changes {
        run_actions_and_checks(&ExecContext {
            changes_to_check,
            ..cx.clone()
        })
        .await?;
    }
    Ok(returned)
}

/// Whether a step of MERGE is one of its actions.
fn is_action(step: &Step) -> bool {
    step.cte.is_none() && step.statement.target_table().is_some()
}

/// Whether a step of MERGE chooses the clause of one joined row after the other.
fn numbers_each_row(step: &Step, rows: MergedRows) -> bool {
    rows.joined.is_some() && step.cte == Some(rows.numbered)
}

/// Frees the steps that have not ended, also if the statement is cancelled.
struct RunningSteps(Arc<StepState>);

impl Drop for RunningSteps {
    fn drop(&mut self) {
        self.0.results.abandon();
    }
}

/// A step that is ready to run. A [`ReturningStep`] is part of its write.
struct ReadyStep<'s> {
    position: usize,
    step: &'s Step,
    /// The CTE that gets its rows.
    cte: Option<u32>,
    cx: ExecContext,
}

fn ready_steps<'s>(
    steps: &'s BoundSteps,
    state: &Arc<StepState>,
    cx: &ExecContext,
) -> Vec<ReadyStep<'s>> {
    let of_outer = state.outer.as_ref().and(cx.reader.clone());
    let reader = of_outer.unwrap_or_else(|| cx.txn.with_current_writes());
    let mut all = Vec::new();
    let by_row = steps.merged_rows.filter(|_| cx.triggers.is_some());
    let mut remaining = steps.steps.iter().enumerate();
    while let Some((position, step)) = remaining.next() {
        let returning = ReturningStep::of(steps, position, cx);
        let last = returning
            .as_ref()
            .and_then(|_| remaining.next())
            .map_or(step, |(_, next)| next);
        if by_row.is_some_and(|rows| numbers_each_row(step, rows)) {
            continue;
        }
        let cx = ExecContext {
            reader: Some(reader.clone()),
            step: Some(CurrentStep {
                state: Arc::clone(state),
                is_merge_action: steps.command == MERGE && is_action(step),
                returning,
                outlet: None,
            }),
            // Other nodes do not have the results of steps.
            distribute: false,
            // A paused step goes on in the task that reads it.
            workers: if state.is_on_demand { 1 } else { cx.workers },
            // All steps of a statement with triggers share their events.
            changes_to_check: cx
                .changes_to_check
                .clone()
                .filter(|_| cx.triggers.is_some()),
            ..cx.clone()
        };
        all.push(ReadyStep {
            position: state.position_of(steps, position),
            step,
            cte: last.cte,
            cx,
        });
    }
    all
}

fn on_demand(
    ReadyStep {
        position,
        step,
        mut cx,
        ..
    }: ReadyStep<'_>,
) -> OnDemandRows<'static> {
    let executable = Executable::of_step(with_stack(|| step.statement.clone())).at(position);
    OnDemandRows::new(|outlet| async move {
        if matches!(executable.statement, BoundStatement::Steps(_)) {
            return outlet
                .send(crate::run_to_end(&executable, &cx).await?.rows)
                .await;
        }
        if executable.target_table().is_none() {
            return send_rows(executable.plan(&cx)?, cx, outlet).await;
        }
        if let Some(step) = &mut cx.step {
            step.outlet = Some(outlet);
        }
        crate::run_to_end(&executable, &cx).await.map(drop)
    })
}

/// Leaves the row changes of each step in `changes`, in the order in which they are to be checked.
async fn run_each(
    steps: &BoundSteps,
    position: usize,
    cx: &ExecContext,
    changes: &mut VecDeque<Option<Arc<Events>>>,
) -> Result<Returned, SqlError> {
    let RunningSteps(state) = &RunningSteps(Arc::new(StepState::new(steps, position, cx)));
    let (mut in_turn, mut paused_writes) = (Vec::new(), Vec::new());
    for ready in ready_steps(steps, state, cx) {
        match ready.cte.filter(|_| state.is_on_demand) {
            Some(cte) => {
                paused_writes.extend(ready.step.statement.target_table().map(|_| cte));
                state.results.defer(cte, on_demand(ready));
            }
            None => in_turn.push(ready),
        }
    }
    let mut for_client = Returned::default();
    let mut is_merged = false;
    for ReadyStep {
        position,
        step,
        cte,
        mut cx,
    } in in_turn
    {
        scheduling::yield_if_long().await;
        let is_merge_action = steps.command == MERGE && is_action(step);
        if let Some(rows) = steps
            .merged_rows
            .filter(|_| is_merge_action && cx.triggers.is_some())
        {
            if !std::mem::replace(&mut is_merged, true) {
                for_client.count = Box::pin(merge_row_by_row(steps, (state, rows), &cx)).await?;
            }
            continue;
        }
        if let Some(table) = step
            .statement
            .target_table()
            .filter(|_| cx.triggers.is_none())
        {
            cx.collect_events(table);
        }
        let statement = with_stack(|| state.with_constants(&step.statement));
        let executable = Executable::of_step(statement).at(position);
        let returned = crate::run_to_end(&executable, &cx).await?;
        if let Some(shared) = cx.triggers.as_ref().and(cx.changes_to_check.as_ref()) {
            shared.seal();
        }
        // The actions of MERGE are checked last to first: a row that one makes reference a deleted row must
        // fail its foreign key check before ON DELETE CASCADE can delete it.
        match is_merge_action {
            true => changes.push_front(cx.changes_to_check),
            false => changes.push_back(cx.changes_to_check),
        }
        if let Some(cte) = cte {
            state.results.set(cte, returned.rows);
        } else {
            for_client.count += returned.count;
            for_client.rows.extend(returned.rows);
        }
    }
    // As in PostgreSQL, the writes end from the last to the first.
    paused_writes.sort_unstable();
    for cte in paused_writes.into_iter().rev() {
        state.results.at_least(cte, usize::MAX).await?;
    }
    Ok(for_client)
}

/// Runs the actions of MERGE for one joined row after the other, as triggers must see them. The rows that they
/// return take the place of the joined ones, each after its joined row. Returns the number of the other rows.
async fn merge_row_by_row(
    steps: &BoundSteps,
    (state, rows): (&StepState, MergedRows),
    cx: &ExecContext,
) -> Result<usize, SqlError> {
    let select = |test: &dyn Fn(&Step) -> bool| {
        let selected = steps
            .steps
            .iter()
            .enumerate()
            .filter(|(_, step)| test(step));
        Vec::from_iter(selected.map(|(at, step)| {
            Executable::of_step(step.statement.clone()).at(state.position_of(steps, at))
        }))
    };
    let (actions, numbering) = (
        select(&is_action),
        select(&|step| numbers_each_row(step, rows)).pop(),
    );
    let (mut writes, mut assigned) = (Vec::new(), Vec::new());
    for action in &actions {
        let (table, events, names) = events_of(&action.statement)?;
        writes.extend(events.iter().map(|event| (table, *event)));
        assigned.extend(names);
    }
    let (triggers, mut count) = (TriggerState::of(cx)?, 0);
    triggers.merged_columns.get_or_init(|| assigned.clone());
    for (table, event) in writes.iter().rev() {
        triggers.begin(table, *event, &assigned, cx)?;
    }
    let mut returned_rows = Vec::new();
    let set = |cte, rows| state.results.set(cte, rows);
    let input = rows.joined.unwrap_or(rows.numbered);
    let joined = state.results.split_off(input);
    for at in 0.. {
        let Some(mut row) = joined.at_least(input, at + 1).await?.get(at).cloned() else {
            break;
        };
        set(input, vec![row.clone()]);
        if let Some(numbering) = &numbering {
            row = crate::run_to_end(numbering, cx).await?.rows.concat();
            set(rows.numbered, vec![row.clone()]);
        }
        for action in &actions {
            let returned = crate::run_to_end(action, cx).await?;
            count += returned.count.saturating_sub(returned.rows.len());
            for own in returned.rows {
                let whole = [row.as_slice(), &own].concat();
                let bytes = size_of_val(whole.as_slice());
                memory_limit::push(&mut returned_rows, whole, bytes)?;
            }
        }
    }
    set(rows.numbered, returned_rows);
    for (table, event) in writes {
        triggers.end(table, event, &assigned, cx)?;
    }
    Ok(count)
}
