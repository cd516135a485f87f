//! [`FragmentOperators`]: the serializable operator pipeline of a plan fragment.
//!
//! An *exchange input* is a numbered input of a fragment with rows that are broadcast or shuffled to it.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use pontoon_bind::tree::{AggCall, Column, Expr, SortKey};
use pontoon_catalog::desc::TableDesc;
use pontoon_kv::Span;
use pontoon_plan::node::{Access, JoinKey, JoinType, Op, Plan, SpanPart, TableScan};
use pontoon_types::{Datum, Oid, PgType};
use serde::{Deserialize, Serialize};

use crate::vector::form::Form;

/// The operators of a plan fragment, independent of its node and spans.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FragmentOperators {
    pub(super) source: Source,
    pub(super) steps: Vec<Step>,
    pub(super) groups: Option<Groups>,
    pub(super) top: Option<Top>,
    /// The output partitioning; with `None`, the gateway (the node of the session) receives all rows.
    pub(super) shuffle: Option<Shuffle>,
}

/// Where the rows come from.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Source {
    /// Spans of a table.
    Table(TableRows),
    /// The first exchange input: its columns and estimated row count.
    ExchangeInput(Vec<Column>, f64),
}

/// Rows of a table.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct TableRows {
    pub(super) table: Arc<TableDesc>,
    pub(super) columns: Vec<Column>,
    /// The position of each of `columns` in the table's descriptor.
    pub(super) positions: Vec<usize>,
    pub(super) filter: Vec<Expr>,
    /// The name of the secondary index used, if any.
    pub(super) index: Option<String>,
    /// The fragments together scan the whole table.
    pub(super) covers_table: bool,
}

/// An operator above the source.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Step {
    Filter(Vec<Expr>),
    /// Expressions and the columns that they produce.
    Project(Vec<Expr>, Vec<Column>),
    Join(Box<Joined>),
}

/// A join with an exchange input.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Joined {
    pub(super) kind: JoinType,
    pub(super) keys: Vec<JoinKey>,
    pub(super) residual: Vec<Expr>,
    /// Index of the exchange input.
    pub(super) exchange_input: usize,
    /// Its columns.
    pub(super) exchanged: Vec<Column>,
    /// Its estimated row count.
    pub(super) rows: f64,
    /// The exchange input is the left side.
    pub(super) is_left: bool,
    /// The join's output columns.
    pub(super) columns: Vec<Column>,
}

/// A partial or final aggregate.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Groups {
    pub(super) stage: AggregateStage,
    pub(super) keys: Vec<Expr>,
    pub(super) calls: Vec<AggCall>,
    pub(super) columns: Vec<Column>,
}

/// The stage of a two-stage aggregate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum AggregateStage {
    /// Aggregates the rows of one fragment.
    Partial,
    /// Merges the partial results in the first exchange input by key. The fragment's source and steps only
    /// determine the schema of those results.
    Final,
}

/// A per-fragment top-N. The union over all fragments contains the global top N.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Top {
    /// Sort keys; empty for the table's key order.
    pub keys: Vec<SortKey>,
    /// The row limit.
    pub limit: u64,
}

/// Rows are shuffled: those with equal keys go to the same partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Shuffle {
    /// The keys.
    pub keys: Keys,
    /// Bytes up to which a fragment's partial aggregate counts as small. If those of all fragments are small,
    /// the gateway consumes all partitions itself. Unused for a join.
    pub small_bytes_max: usize,
    /// Number of partitions; 0 until nodes are assigned.
    pub partitions: u32,
}

/// The partitioning key of a shuffle.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Keys {
    /// Expressions, each with the representation to hash (such as its sort key), in which equal values have
    /// equal bytes.
    Exprs(Vec<(Expr, Form)>),
    /// This many leading columns, whose equal values already have equal bytes.
    First(usize),
}

impl FragmentOperators {
    /// A pipeline with only a source.
    pub(super) fn with(source: Source) -> Self {
        Self {
            source,
            steps: Vec::new(),
            groups: None,
            top: None,
            shuffle: None,
        }
    }

    /// The id that prefixes the table's stored keys, if the fragments together scan all of it.
    pub fn whole_table(&self) -> Option<u32> {
        // A join does not read the table if its other side is empty.
        if self.steps.iter().any(|step| matches!(step, Step::Join(_))) {
            return None;
        }
        match &self.source {
            Source::Table(rows) => rows.covers_table.then_some(rows.table.storage),
            Source::ExchangeInput(..) => None,
        }
    }

    /// A description for EXPLAIN.
    pub fn title(&self) -> String {
        let rows = match &self.source {
            Source::Table(rows) => match &rows.index {
                Some(index) => format!("{} through {index}", rows.table.name),
                None => rows.table.name.to_string(),
            },
            Source::ExchangeInput(..) => "shuffled rows".to_owned(),
        };
        let joins = self
            .steps
            .iter()
            .filter(|step| matches!(step, Step::Join(_)));
        let rows = match joins.count() {
            0 => rows,
            1 => format!("a join of {rows}"),
            n => format!("{n} joins of {rows}"),
        };
        let is_final = |groups: &Groups| groups.stage == AggregateStage::Final;
        match (&self.groups, &self.top, &self.shuffle) {
            (Some(groups), ..) if is_final(groups) => "Groups merged".to_owned(),
            (Some(_), _, Some(shuffle)) => {
                let partitions = shuffle.partitions;
                format!("Aggregate over {rows}, shuffled to {partitions} nodes")
            }
            (Some(_), ..) => format!("Aggregate over {rows}"),
            (None, Some(top), _) => format!("First {} rows of {rows}", top.limit),
            (None, None, Some(shuffle)) => {
                format!("Scan of {rows}, shuffled to {} nodes", shuffle.partitions)
            }
            (None, None, None) => match rows.strip_prefix("a join of ") {
                Some(rows) => format!("Join of {rows}"),
                None => format!("Scan of {rows}"),
            },
        }
    }

    /// Its aggregation stage, if any.
    pub fn stage(&self) -> Option<AggregateStage> {
        self.groups.as_ref().map(|groups| groups.stage)
    }

    /// Its output partitioning, if any.
    pub fn shuffle(&self) -> Option<&Shuffle> {
        self.shuffle.as_ref()
    }

    /// Builds the plan for `spans`, which counts the rows it reads in `read`. The caller partitions its output,
    /// and runs its aggregate as a partial or a final one.
    pub fn plan(&self, spans: &[Span], read: &Arc<AtomicUsize>) -> Plan {
        let mut plan = self.source.plan(spans, read);
        for step in &self.steps {
            plan = step.over(plan);
        }
        if let Some(Groups {
            keys,
            calls,
            columns,
            ..
        }) = &self.groups
        {
            let op = Op::Aggregate {
                input: Box::new(plan),
                keys: keys.clone(),
                sets: None,
                grouping: Vec::new(),
                calls: calls.clone(),
            };
            return large_plan(op, columns);
        }
        match &self.top {
            Some(top) => top.of(plan),
            None => plan,
        }
    }
}

/// A fragment's row count is unknown and assumed to be large.
fn large_plan(op: Op, columns: &[Column]) -> Plan {
    Plan::new(op, columns.to_vec(), f64::MAX)
}

impl Source {
    fn plan(&self, spans: &[Span], read: &Arc<AtomicUsize>) -> Plan {
        match self {
            Self::Table(rows) => {
                let fragment = SpanPart {
                    spans: spans.into(),
                    through_index: rows.index.is_some(),
                    is_full_scan: rows.covers_table,
                    read: Arc::clone(read),
                };
                let scan = TableScan {
                    filter: rows.filter.clone(),
                    ..TableScan::new(
                        Arc::clone(&rows.table),
                        rows.positions.clone(),
                        Access::Part(fragment),
                    )
                };
                large_plan(Op::Scan(Box::new(scan)), &rows.columns)
            }
            Self::ExchangeInput(columns, rows) => Plan {
                rows: *rows,
                ..large_plan(Op::ExchangeInput(0), columns)
            },
        }
    }
}

impl Step {
    fn over(&self, below: Plan) -> Plan {
        let columns = below.columns.clone();
        let input = Box::new(below);
        match self {
            Self::Filter(conditions) => {
                let conditions = conditions.clone();
                large_plan(Op::Filter { input, conditions }, &columns)
            }
            Self::Project(exprs, columns) => {
                let exprs = exprs.clone();
                large_plan(Op::Project { input, exprs }, columns)
            }
            Self::Join(join) => {
                let exchanged = Box::new(Plan::new(
                    Op::ExchangeInput(join.exchange_input),
                    join.exchanged.clone(),
                    join.rows,
                ));
                let (left, right) = match join.is_left {
                    true => (exchanged, input),
                    false => (input, exchanged),
                };
                let op = Op::Join {
                    kind: join.kind,
                    left,
                    right,
                    keys: join.keys.clone(),
                    residual: join.residual.clone(),
                    lateral: false,
                };
                large_plan(op, &join.columns)
            }
        }
    }
}

impl Top {
    /// Puts the sort and the limit above `plan`.
    fn of(&self, mut plan: Plan) -> Plan {
        let columns = plan.columns.clone();
        if !self.keys.is_empty() {
            let (input, keys) = (Box::new(plan), self.keys.clone());
            plan = large_plan(Op::Sort { input, keys }, &columns);
        }
        let row_limit = Datum::Int8(i64::try_from(self.limit).unwrap_or(i64::MAX));
        let limit = Op::Limit {
            input: Box::new(plan),
            limit: Some(Expr::Const(row_limit, PgType::new(Oid::INT8))),
            offset: None,
            with_ties: None,
            is_short: false,
        };
        large_plan(limit, &columns)
    }
}
