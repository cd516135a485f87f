//! Plans and perhaps runs the statement of EXPLAIN. With ANALYZE it prints the very plans that have run.

use std::sync::Arc;
use std::time::Instant;

use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_base::stack::with_ample_stack;
use pontoon_bind::tree::BoundStatement;
use pontoon_kv::Traffic;
use pontoon_plan::node::Plan;
use pontoon_plan::result::Outcome;

use super::dist::{self, DistReport};
use super::operators::PlanPrinter;
use super::report::{ExplainReport, ShownNode};
use crate::context::ExecContext;
use crate::measure::{Measured, Measurements};
use crate::point::PointPlan;
use crate::prepared::Executable;
use crate::rows::Executor;
use crate::vector::translate::Translator;

/// Options of EXPLAIN.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExplainOptions {
    /// Run the statement and measure.
    pub analyze: bool,
    /// Show the columns that each operator outputs.
    pub verbose: bool,
    /// Omit the estimates.
    pub no_costs: bool,
    /// DIST: show which node runs each plan fragment, and the requests to each range.
    pub dist: bool,
    /// Show the measured times.
    pub timing: bool,
    /// Show the times of planning and execution at the end.
    pub summary: bool,
    /// Show the planner's settings that were changed.
    pub settings: bool,
    /// BUFFERS. Pontoon has no such counters, which the session reports in a notice.
    pub buffers: bool,
    /// WAL, handled like BUFFERS.
    pub wal: bool,
    /// GENERIC_PLAN: the parameters have no values.
    pub is_generic: bool,
    /// FORMAT JSON.
    pub is_json: bool,
    /// The session holds advisory locks, which its commit has to check.
    pub is_fenced: bool,
}

/// The rows of EXPLAIN. `settings` is the text that the SETTINGS option adds.
pub fn explain(
    executable: &Executable,
    cx: ExecContext,
    options: ExplainOptions,
    settings: Option<String>,
) -> BoxFuture<'_, Result<Vec<String>, SqlError>> {
    Box::pin(async move {
        executable.check_runnable(&cx.catalog, &*cx.eval)?;
        cx.node_resources.refresh_statistics().await?;
        if options.dist {
            cx.txn.count_requests();
        }
        let (started, mut plans) = (Instant::now(), plans_of(executable, &cx)?);
        let mut report = ExplainReport {
            options,
            times: vec![("Planning Time", started.elapsed())],
            ..ExplainReport::default()
        };
        report
            .properties
            .extend(engine(executable.point().filter(|_| cx.fast_path), &plans));
        report
            .properties
            .extend(settings.map(|text| ("Settings", text)));
        let (local_reason, measurements, mut whole) = (
            crate::stages::local_reason(&cx),
            Arc::<Measurements>::default(),
            None,
        );
        let mut round_trips = 0;
        if options.analyze {
            // A point statement has no operators to measure. Its plan reads the same keys.
            let measuring = ExecContext {
                measurements: Some(Arc::clone(&measurements)),
                fast_path: false,
                ..cx.clone()
            };
            let (started, before) = (Instant::now(), Traffic::current().round_trips);
            let outcome = crate::execute(executable, measuring).await?;
            let (rows, total) = (count_rows(outcome).await?, started.elapsed());
            round_trips = Traffic::current().round_trips.saturating_sub(before);
            whole = Some(Measured {
                loops: 1,
                rows,
                first: total,
                total,
                ..Measured::default()
            });
            measurements.include_tasks().await;
            report.times.push(("Execution Time", total));
            report.triggers = std::mem::take(&mut measurements.triggers.lock());
            let mut used = measurements.plans.lock();
            for (position, plan) in plans.iter_mut().enumerate() {
                used.remove(&position)
                    .into_iter()
                    .for_each(|used| *plan = used);
            }
        } else if !options.is_generic {
            plan_without_running(&plans, &cx, &measurements).await?;
        }
        if options.verbose {
            report.physical = std::mem::take(&mut measurements.physical.lock());
        }
        // The nodes nest as deeply as the plan.
        let mut lines = with_ample_stack(|| {
            let (measured, choices) = (measurements.operators.lock(), measurements.choices.lock());
            let mut printer = PlanPrinter::new(&cx, &plans, (&measured, &choices), options.verbose);
            report.lines(&root(&mut printer, &executable.statement, &plans, whole))
        });
        if options.dist {
            lines.extend(dist::lines(&DistReport::of(
                &cx,
                &measurements,
                (options, round_trips),
                local_reason,
            )));
        }
        Ok(lines)
    })
}

/// Lets DataFusion plan what it would run, and assigns the fragments to nodes.
async fn plan_without_running(
    plans: &[Arc<Plan>],
    cx: &ExecContext,
    measurements: &Arc<Measurements>,
) -> Result<(), SqlError> {
    let executor = Executor::new(ExecContext {
        measurements: Some(Arc::clone(measurements)),
        ..cx.clone()
    });
    for plan in plans.iter().filter(|plan| plan.starts_datafusion()) {
        executor.record_operators(
            &Translator::new(&executor, plan, true)
                .whole(&plan.columns)
                .await?,
        );
    }
    Ok(())
}

/// The plan of a statement, or of each of its steps.
fn plans_of(executable: &Executable, cx: &ExecContext) -> Result<Vec<Arc<Plan>>, SqlError> {
    match &executable.statement {
        all @ BoundStatement::Steps(_) => (all.plain_steps().into_iter())
            .map(|step| Ok(Executable::of_step(step.clone()).plan(cx)?.0))
            .collect(),
        _ => Ok(vec![executable.plan(cx)?.0]),
    }
}

/// How the statement runs, unless the row engine runs its plan.
fn engine(point: Option<&PointPlan>, plans: &[Arc<Plan>]) -> Option<(&'static str, String)> {
    let (name, value) = match (point, plans) {
        (Some(PointPlan::Insert { .. }), _) => ("Compiled", "insert of values"),
        (Some(_), _) => ("Compiled", "access by key"),
        (None, [plan]) if plan.starts_datafusion() => ("Engine", "vectorized"),
        _ => return None,
    };
    Some((name, value.to_owned()))
}

/// The plain steps of a statement whose rows go to `cte`, each with the CTE of its own rows.
fn steps_with_ctes(
    statement: &BoundStatement,
    cte: Option<u32>,
) -> Vec<(&BoundStatement, Option<u32>)> {
    match statement {
        BoundStatement::Steps(all) => Vec::from_iter(
            all.steps
                .iter()
                .flat_map(|own| steps_with_ctes(&own.statement, own.cte.or(cte))),
        ),
        plain => vec![(plain, cte)],
    }
}

/// The tree of a statement. Of several steps, the last is the root and the others are its subplans.
fn root(
    printer: &mut PlanPrinter<'_>,
    statement: &BoundStatement,
    plans: &[Arc<Plan>],
    whole: Option<Measured>,
) -> ShownNode {
    let steps = steps_with_ctes(statement, None);
    let mut nodes = Vec::new();
    for (number, ((statement, cte), plan)) in (1..).zip(steps.into_iter().zip(plans)) {
        let (mut node, name) = (printer.node(plan), format!("step_{number}"));
        if let Some(table) = statement.target_table() {
            node = ShownNode::write(statement.command(), &table.name, node);
            node.measured = whole.filter(|_| plans.len() == 1).or(node.measured);
        }
        printer.ctes.extend(cte.map(|cte| (cte, name.clone())));
        nodes.push(if number < plans.len() {
            node.labelled("InitPlan", format!("CTE {name}"))
        } else {
            node
        });
    }
    let mut root = nodes.pop().unwrap_or_default();
    root.inputs.splice(..0, nodes);
    root
}

/// The number of rows that a statement returns.
async fn count_rows(outcome: Outcome) -> Result<usize, SqlError> {
    let mut rows = 0;
    if let Outcome::Rows { mut source, .. } = outcome {
        while let Some(batch) = source.next().await? {
            rows += batch.len();
        }
    }
    Ok(rows)
}
