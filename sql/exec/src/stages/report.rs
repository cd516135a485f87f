//! [`StageReports`]: where the tasks of a statement run and what they have done, for EXPLAIN.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use pontoon_kv::NodeId;
use tokio::task::JoinHandle;

use super::cut::Stage;
use super::fragment::{Fragment, Output, Step};
use super::message::{Exchange, TaskStats};

#[derive(Default)]
pub(crate) struct StageReports {
    /// Inputs first.
    pub(crate) stages: Mutex<Vec<Arc<StageReport>>>,
    /// The requests for the statistics of ended queries.
    pub(super) pending: Mutex<Vec<JoinHandle<()>>>,
}

pub(crate) struct StageReport {
    /// "Scan of t", "Aggregate over t, shuffled to 3 nodes".
    pub(crate) title: String,
    /// Its rows go to the gateway.
    pub(crate) is_gathered: bool,
    pub(crate) tasks: Vec<TaskReport>,
    /// Why the gateway has computed the rows alone.
    pub(crate) fallback: OnceLock<String>,
}

pub(crate) struct TaskReport {
    pub(crate) node: NodeId,
    /// The ids of the ranges that it reads.
    pub(crate) ranges: Vec<u64>,
    /// The gateway has computed its rows.
    pub(crate) is_stored: bool,
    pub(crate) stats: OnceLock<TaskStats>,
}

impl StageReports {
    /// Waits for the statistics of the tasks that have ended.
    pub(crate) async fn complete(&self) {
        let pending = std::mem::take(&mut *self.pending.lock());
        futures::future::join_all(pending).await;
    }
}

impl StageReport {
    /// The report of a stage that this many tasks read.
    pub(super) fn new(stage: &Stage<'_>, readers: usize) -> Self {
        let ranges = |node| {
            let runs = stage.draft.runs.iter().filter(|run| run.node == node);
            BTreeSet::from_iter(runs.flat_map(|run| run.ranges.clone()))
        };
        let task = |node: &NodeId| TaskReport {
            node: *node,
            ranges: ranges(*node).into_iter().collect(),
            is_stored: stage.draft.local.is_some(),
            stats: OnceLock::new(),
        };
        let (work, nodes) = (work_of(stage), if readers == 1 { "node" } else { "nodes" });
        Self {
            title: match stage.exchange {
                Exchange::Gather => work,
                Exchange::Broadcast => format!("{work}, broadcast to {readers} {nodes}"),
                Exchange::Shuffle => format!("{work}, shuffled to {readers} {nodes}"),
            },
            is_gathered: stage.exchange == Exchange::Gather,
            tasks: stage.draft.nodes.iter().map(task).collect(),
            fallback: OnceLock::new(),
        }
    }
}

fn work_of(stage: &Stage<'_>) -> String {
    let (steps, source) = (
        stage.draft.fragment.steps(),
        source_of(&stage.draft.fragment),
    );
    let joins = steps
        .iter()
        .filter(|step| matches!(step, Step::Join(..)))
        .count();
    let rows = match joins {
        0 => source.clone(),
        1 => format!("a join of {source}"),
        _ => format!("{joins} joins of {source}"),
    };
    match steps
        .iter()
        .find(|step| !matches!(step, Step::Filter(_) | Step::Project(_)))
    {
        _ if stage.draft.local.is_some() => "Rows of this node".to_owned(),
        Some(Step::Top(top)) => format!("First {} rows of {rows}", top.limit),
        Some(Step::Aggregate(..)) => format!("Aggregate over {rows}"),
        Some(Step::Join(..)) if joins == 1 => format!("Join of {source}"),
        Some(Step::Join(..)) => format!("Joins of {source}"),
        Some(Step::Input(_))
            if stage
                .draft
                .inputs
                .iter()
                .any(|input| matches!(input.output, Output::PartialGroups)) =>
        {
            "Groups merged".to_owned()
        }
        _ => format!("Scan of {rows}"),
    }
}

fn source_of(fragment: &Fragment) -> String {
    let tables = Vec::from_iter(fragment.steps().into_iter().filter_map(|step| match step {
        Step::Scan(rows) => Some(match &rows.index {
            Some(index) => format!("{} through {index}", rows.table.name),
            None => rows.table.name.to_string(),
        }),
        _ => None,
    }));
    match tables.as_slice() {
        [] => "shuffled rows".to_owned(),
        [first, others @ ..] if others.len() > 2 => {
            format!("{first} and {} more tables", others.len())
        }
        few => few.join(", "),
    }
}
