//! [`Measurements`]: the plans that an execution has used, and the rows and times of their operators.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pontoon_plan::node::Plan;
use serde::{Deserialize, Serialize};

use crate::context::ExecContext;
use crate::rows::Executor;
use crate::stages::StageReports;
use crate::vector::operators::Operator;
use crate::vector::translate;

/// The sums over all runs of one operator. Its times include those of its inputs.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Measured {
    pub(crate) loops: usize,
    pub(crate) rows: usize,
    /// The rows that the filter of a scan has rejected.
    pub(crate) removed: usize,
    /// The chunks that a scan has skipped by their statistics.
    pub(crate) pruned_chunks: usize,
    /// Until the first rows of a run.
    pub(crate) first: Duration,
    pub(crate) total: Duration,
}

/// What DataFusion has chosen for an operator.
#[derive(Clone, Debug, Default)]
pub(crate) struct Choice {
    /// The hash table of a join has its left side.
    pub(crate) builds_left: bool,
    /// The partitions of a scan.
    pub(crate) workers: usize,
    /// The columns of a scan that dynamic filters test.
    pub(crate) filtered_columns: Vec<String>,
}

/// What EXPLAIN collects.
#[derive(Default)]
pub struct Measurements {
    /// The first one of each step, by its position.
    pub(crate) plans: Mutex<BTreeMap<usize, Arc<Plan>>>,
    /// By [`Plan::id`].
    pub(crate) operators: Mutex<HashMap<u64, Measured>>,
    pub(crate) choices: Mutex<HashMap<u64, Choice>>,
    /// A line for each operator of DataFusion in the statement's plan.
    pub(crate) physical: Mutex<Vec<String>>,
    /// The number and the time of the calls of each trigger, by the names of its table and itself.
    pub(crate) triggers: Mutex<BTreeMap<(String, String), (usize, Duration)>>,
    pub(crate) stages: StageReports,
}

impl Measurements {
    /// Adds what the tasks of the ended statement have measured. Each of their partitions counts as a loop.
    pub(crate) async fn include_tasks(&self) {
        self.stages.complete().await;
        let (stages, mut operators) = (self.stages.stages.lock(), self.operators.lock());
        let tasks = stages
            .iter()
            .flat_map(|stage| &stage.tasks)
            .filter_map(|task| task.stats.get());
        for (id, theirs) in tasks.flat_map(|stats| &stats.operators) {
            let all = operators.entry(*id).or_default();
            all.loops += theirs.loops;
            all.rows += theirs.rows;
            all.removed += theirs.removed;
            all.pruned_chunks += theirs.pruned_chunks;
            all.first += theirs.first;
            all.total += theirs.total;
        }
    }
}

impl Executor {
    /// Records DataFusion's plan, if it is that of a whole statement and measurements are taken.
    pub(crate) fn record_operators(&self, root: &Operator) {
        if let Some(all) = self.cx.measurements.as_ref().filter(|_| self.depth == 0) {
            let mut lines = Vec::new();
            translate::print(root, 1, &mut lines);
            *all.physical.lock() = lines;
        }
    }
}

impl ExecContext {
    /// Updates the measurement of an operator, if any are taken.
    pub(crate) fn measure(&self, operator: u64, update: impl FnOnce(&mut Measured)) {
        if let Some(all) = self.measurements.as_ref().filter(|_| operator != 0) {
            update(all.operators.lock().entry(operator).or_default());
        }
    }

    /// The time now, if measurements are taken.
    pub(crate) fn start_measuring(&self) -> Option<Instant> {
        self.measurements.is_some().then(Instant::now)
    }

    /// Records the call of a trigger that has run since `started`.
    pub(crate) fn measure_trigger(&self, table: &str, trigger: &str, started: Option<Instant>) {
        if let Some((all, started)) = self.measurements.as_ref().zip(started) {
            let mut triggers = all.triggers.lock();
            let (calls, time) = triggers
                .entry((table.to_owned(), trigger.to_owned()))
                .or_default();
            (*calls, *time) = (*calls + 1, *time + started.elapsed());
        }
    }

    /// Records rows that an operator has produced since `started`. `are_first` begins a run.
    pub(crate) fn measure_rows(
        &self,
        operator: u64,
        started: Option<Instant>,
        rows: usize,
        are_first: bool,
    ) {
        let Some(elapsed) = started.map(|started| started.elapsed()) else {
            return;
        };
        self.measure(operator, |measured| {
            measured.rows += rows;
            measured.total += elapsed;
            if are_first {
                measured.loops += 1;
                measured.first += elapsed;
            }
        });
    }
}
