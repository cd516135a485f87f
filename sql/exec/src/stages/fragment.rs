//! [`Fragment`]: the serializable operators of a stage. Each task makes a [`Plan`] of them, which DataFusion plans
//! for that node's cores and memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use pontoon_bind::tree::{AggCall, Column, Expr, SortKey};
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::table::entry::EntryDecoder;
use pontoon_kv::Span;
use pontoon_plan::node::{Access, JoinKey, JoinType, Op, Plan, SpanPart, TableScan};
use pontoon_types::{Datum, Oid, PgType};
use serde::{Deserialize, Serialize};

use crate::vector::form::Form;

/// The spans that one run of a fragment reads, by the number of the scan.
pub(super) type ScanSpans = BTreeMap<usize, Vec<Span>>;

/// An operator with its inputs. The other fields are those of its [`Plan`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Fragment {
    pub(super) step: Step,
    pub(super) inputs: Vec<Fragment>,
    pub(super) columns: Vec<Column>,
    pub(super) rows: f64,
    pub(super) id: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Step {
    Scan(TableRows),
    /// The rows of the stage with this number.
    Input(usize),
    Filter(Vec<Expr>),
    Project(Vec<Expr>),
    Join(JoinType, Vec<JoinKey>, Vec<Expr>),
    Aggregate(Vec<Expr>, Vec<AggCall>),
    Append,
    Top(Top),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct TableRows {
    /// Its key in [`ScanSpans`].
    pub(super) number: usize,
    pub(super) table: Arc<TableDesc>,
    pub(super) positions: Vec<usize>,
    pub(super) filter: Vec<Expr>,
    /// The name of the secondary index whose spans it reads.
    pub(super) index: Option<String>,
    pub(super) is_index_only: bool,
    /// The tasks together scan the whole table.
    pub(super) covers_table: bool,
}

/// The first rows of each task. Together they include the first rows of all.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Top {
    /// Empty for the order of the table's keys.
    pub(crate) keys: Vec<SortKey>,
    pub(crate) limit: u64,
}

/// What a task returns.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Output {
    /// The fragment's rows, each followed by these keys for a shuffle.
    Rows(Vec<(Expr, Form)>),
    /// Its rows in the order of the table's keys.
    OrderedRows,
    /// The keys and the partial states of the aggregate at its root.
    PartialGroups,
}

impl Fragment {
    /// The operator that stands for `plan`.
    pub(super) fn of(plan: &Plan, step: Step, inputs: Vec<Self>) -> Self {
        Self {
            step,
            inputs,
            columns: plan.columns.clone(),
            rows: plan.rows,
            id: plan.id,
        }
    }

    /// An operator with the same rows, which EXPLAIN does not measure.
    pub(super) fn unmeasured(&self, step: Step) -> Self {
        Self {
            step,
            inputs: Vec::new(),
            columns: self.columns.clone(),
            rows: self.rows,
            id: 0,
        }
    }

    /// This aggregate without the operators below it, which is enough to merge its partial states.
    pub(super) fn without_inputs(&self) -> Self {
        let inputs = self
            .inputs
            .iter()
            .map(|input| input.unmeasured(Step::Append))
            .collect();
        Self {
            inputs,
            ..self.unmeasured(self.step.clone())
        }
    }

    /// All its operators, from the root.
    pub(super) fn steps(&self) -> Vec<&Step> {
        std::iter::once(&self.step)
            .chain(self.inputs.iter().flat_map(Self::steps))
            .collect()
    }

    /// The id in the keys of its only table, if the tasks together read each row of that.
    pub(super) fn whole_table(&self) -> Option<u32> {
        match (&self.step, self.inputs.as_slice()) {
            (Step::Scan(rows), _) => rows.covers_table.then_some(rows.table.storage),
            (Step::Top(top), _) if top.keys.is_empty() => None,
            (_, [input]) => input.whole_table(),
            // A join does not read a side if the other is empty.
            _ => None,
        }
    }

    /// The plan for `spans`, which counts the rows that it reads in `read`.
    pub(super) fn plan(&self, spans: &ScanSpans, read: &Arc<AtomicUsize>) -> Plan {
        let mut plan = self.operators(spans, read);
        plan.vectorize();
        plan
    }

    fn operators(&self, spans: &ScanSpans, read: &Arc<AtomicUsize>) -> Plan {
        let mut inputs = self.inputs.iter().map(|input| input.operators(spans, read));
        let mut next = || {
            Box::new(
                inputs
                    .next()
                    .unwrap_or_else(|| Plan::new(Op::Empty, Vec::new(), 0.0)),
            )
        };
        let op = match self.step.clone() {
            Step::Scan(rows) => Op::Scan(Box::new(rows.scan(spans, read))),
            Step::Input(stage) => Op::ExchangeInput(stage),
            Step::Filter(conditions) => Op::Filter {
                input: next(),
                conditions,
            },
            Step::Project(exprs) => Op::Project {
                input: next(),
                exprs,
            },
            Step::Join(kind, keys, residual) => Op::Join {
                kind,
                left: next(),
                right: next(),
                keys,
                residual,
                lateral: false,
            },
            Step::Aggregate(keys, calls) => Op::Aggregate {
                input: next(),
                keys,
                sets: None,
                grouping: Vec::new(),
                calls,
            },
            Step::Append => Op::Append {
                branches: inputs.collect(),
                pruning: None,
                merge: Vec::new(),
            },
            Step::Top(top) => top.of(next()),
        };
        Plan {
            id: self.id,
            ..Plan::new(op, self.columns.clone(), self.rows)
        }
    }
}

impl TableRows {
    fn scan(self, spans: &ScanSpans, read: &Arc<AtomicUsize>) -> TableScan {
        let part = SpanPart {
            spans: spans
                .get(&self.number)
                .map_or(&[][..], Vec::as_slice)
                .into(),
            through_index: self.index.is_some(),
            is_full_scan: self.covers_table,
            read: Arc::clone(read),
        };
        let mut indexes = self.table.indexes.iter().filter(|_| self.is_index_only);
        let index = indexes.find(|index| Some(&index.name) == self.index.as_ref());
        TableScan {
            entries: index
                .and_then(|index| EntryDecoder::new(&self.table, index, &self.positions))
                .map(Arc::new),
            filter: self.filter,
            ..TableScan::new(self.table, self.positions, Access::Part(part))
        }
    }
}

impl Top {
    fn of(self, mut input: Box<Plan>) -> Op {
        if !self.keys.is_empty() {
            let (columns, rows) = (input.columns.clone(), input.rows);
            input = Box::new(Plan::new(
                Op::Sort {
                    input,
                    keys: self.keys,
                },
                columns,
                rows,
            ));
        }
        let rows = Datum::Int8(i64::try_from(self.limit).unwrap_or(i64::MAX));
        Op::Limit {
            input,
            limit: Some(Expr::Const(rows, PgType::new(Oid::INT8))),
            offset: None,
            with_ties: None,
            is_short: false,
        }
    }
}
