//! Records what DataFusion has chosen for the planner's operators, and prints its plan. Only EXPLAIN asks for either.

use datafusion::logical_expr::Expr as DfExpr;
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_plan::displayable;
use pontoon_base::error::SqlError;
use pontoon_base::stack::with_stack;
use pontoon_plan::node::Plan;

use super::descent::Translator;
use crate::measure::Measurements;
use crate::vector::operators::boundary::BoundaryExec;
use crate::vector::operators::join::JoinExec;
use crate::vector::operators::table::KvScanExec;
use crate::vector::operators::{CustomExec, Operator};

impl Translator<'_> {
    pub(super) fn note_left_key(&self, join: &Plan, key: Option<&DfExpr>) {
        if let Some(key) = key
            .and_then(DfExpr::try_as_col)
            .filter(|_| self.executor.cx.measurements.is_some())
        {
            self.left_keys.lock().insert(join.id, key.name.clone());
        }
    }

    pub(super) fn record_choices(&self, operator: &Operator) {
        if let Some(measurements) = &self.executor.cx.measurements {
            self.record(operator, 0, measurements);
        }
    }

    /// `id` is that of the planner's operator that `operator` is a part of.
    fn record(&self, operator: &Operator, mut id: u64, measurements: &Measurements) {
        if let Some(boundary) = operator.downcast_ref::<BoundaryExec>() {
            id = boundary.operator.id;
        } else if let Some(join) = operator.downcast_ref::<JoinExec>() {
            let builds_left = join.build_key().is_some_and(|key| {
                self.left_keys
                    .lock()
                    .get(&id)
                    .is_some_and(|left| left == key)
            });
            measurements
                .choices
                .lock()
                .entry(id)
                .or_default()
                .builds_left = builds_left;
        } else if let Some(scan) = operator.downcast_ref::<KvScanExec>() {
            let columns = scan.filters.iter().flat_map(collect_columns);
            let mut names = Vec::from_iter(
                columns.filter_map(|column| Some(column.name().rsplit_once('#')?.0.to_owned())),
            );
            names.sort();
            names.dedup();
            let mut choices = measurements.choices.lock();
            let choice = choices.entry(scan.table.operator.id).or_default();
            (choice.workers, choice.filtered_columns) = (scan.table.partitions, names);
        }
        // The inputs of a source are recorded already.
        inputs_of(operator)
            .into_iter()
            .filter(|_| operator.name() != "SourceExec")
            .for_each(|input| self.record(input, id, measurements));
    }

    /// In a dry run, plans the subqueries that DataFusion would run.
    pub(super) async fn explain_subplans(&self, plan: &Plan) -> Result<(), SqlError> {
        for subplan in plan.subplans.iter().filter(|own| {
            self.is_dry && own.free.is_empty() && !own.is_volatile && own.plan.starts_datafusion()
        }) {
            Translator::new(&self.executor, &subplan.plan, true)
                .whole(&subplan.plan.columns)
                .await?;
        }
        Ok(())
    }
}

fn inputs_of(operator: &Operator) -> Vec<&Operator> {
    operator.downcast_ref::<CustomExec>().map_or_else(
        || operator.children(),
        |custom| custom.inputs.iter().collect(),
    )
}

/// Appends a line for each operator. Those that only rename columns or place tasks are left out.
pub(crate) fn print(operator: &Operator, mut depth: usize, lines: &mut Vec<String>) {
    if ![
        "SourceExec",
        "WorkersExec",
        "BatchLimitExec",
        "TaskExec",
        "FallbackExec",
    ]
    .contains(&operator.name())
    {
        lines.push(format!(
            "{:1$}{2}",
            "",
            2 * depth,
            displayable(operator.as_ref())
                .one_line()
                .to_string()
                .trim_end()
        ));
        depth += 1;
    }
    inputs_of(operator)
        .into_iter()
        .for_each(|input| with_stack(|| print(input, depth, lines)));
}
