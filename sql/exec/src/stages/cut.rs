//! Divides a plan into [`Stage`]s, from its scans upwards. It runs nothing.
//!
//! A scan runs on the leaders of its ranges. Each operator above joins the stage of its input, unless it needs rows
//! that other tasks have: then the input's stage ends in an [`Exchange`].
//!
//! Invariant: each row of a [`Draft`] is computed by exactly one of its nodes.

use std::collections::BTreeSet;

use pontoon_base::stack::with_stack;
use pontoon_bind::tree::{AggCall, ColId, Column, Expr};
use pontoon_kv::{Feature, NodeId};
use pontoon_plan::free::ids;
use pontoon_plan::node::{Access, JoinKey, JoinType, Op, Plan, TableScan};
use pontoon_plan::prune::{children, for_each_expr};
use pontoon_types::arrow::arrow_type;

use super::fragment::{Fragment, Output, Step, TableRows, Top};
use super::leaders::{SpanRun, runs_of};
use super::message::Exchange;
use super::portable::make_portable;
use crate::context::ExecContext;
use crate::vector::form::Form;
use crate::vector::translate::{Translator, is_parallel_safe};

type ColumnIds = BTreeSet<ColId>;

/// The assumed size of a value of variable length.
const VARIABLE_BYTES: usize = 24;
/// So few bytes cost less to send to each node than a further stage does.
const FEW_BYTES: f64 = 256e3;
/// Of a deeper plan, only subtrees are distributed. The receiver decodes a fragment recursively.
const DEPTH_MAX: usize = 32;
/// A longer top-N saves too little.
const TOP_ROWS_MAX: u64 = 100_000;

/// What the gateway needs of a plan's rows.
#[derive(Clone, Default)]
pub(crate) struct Delivery {
    /// Those of a table come in the order of their keys.
    pub(crate) is_in_key_order: bool,
    /// Only the first ones.
    pub(crate) top: Option<Top>,
}

/// A plan in stages.
pub(crate) struct Cut<'p> {
    /// The stage that the gateway gathers.
    pub(super) root: Stage<'p>,
}

/// A stage under construction.
pub(super) struct Draft<'p> {
    pub(super) fragment: Fragment,
    pub(super) nodes: BTreeSet<NodeId>,
    pub(super) runs: Vec<SpanRun>,
    pub(super) inputs: Vec<Stage<'p>>,
    /// Set if the gateway computes the rows before the stages start.
    pub(super) local: Option<&'p Plan>,
    /// It reads rows through an index, for a transaction that validates them. Their keys travel with its pages, so
    /// these must go to the gateway.
    pub(super) returns_reads: bool,
}

pub(super) struct Stage<'p> {
    pub(super) number: usize,
    pub(super) draft: Draft<'p>,
    pub(super) output: Output,
    pub(super) exchange: Exchange,
}

impl<'p> Cut<'p> {
    /// The subplans that the gateway computes first, by the numbers of their stages.
    pub(crate) fn local_inputs(&self) -> Vec<(usize, &'p Plan)> {
        self.root
            .all()
            .into_iter()
            .filter_map(|stage| Some((stage.number, stage.draft.local?)))
            .collect()
    }
}

impl Stage<'_> {
    /// All stages up to this one, inputs first.
    pub(super) fn all(&self) -> Vec<&Self> {
        self.draft
            .inputs
            .iter()
            .flat_map(Self::all)
            .chain([self])
            .collect()
    }
}

impl Draft<'_> {
    fn new(fragment: Fragment, nodes: BTreeSet<NodeId>) -> Self {
        Self {
            fragment,
            nodes,
            runs: Vec::new(),
            inputs: Vec::new(),
            local: None,
            returns_reads: false,
        }
    }

    /// The operator `top` over the fragments of `inputs`.
    fn over(top: Fragment, inputs: impl IntoIterator<Item = Self>) -> Self {
        let mut own = Self::new(top, BTreeSet::new());
        for input in inputs {
            debug_assert!(input.local.is_none(), "the gateway's rows pass an exchange");
            own.fragment.inputs.push(input.fragment);
            own.nodes.extend(input.nodes);
            own.runs.extend(input.runs);
            own.inputs.extend(input.inputs);
            own.returns_reads |= input.returns_reads;
        }
        if let Fragment {
            step: Step::Filter(_) | Step::Join(..),
            inputs,
            columns,
            ..
        } = &mut own.fragment
        {
            let passed = ColumnIds::from_iter(inputs.iter().flat_map(|input| ids(&input.columns)));
            columns.retain(|column| passed.contains(&column.id));
        }
        own
    }

    /// Drops the columns that only its own conditions use. DataFusion cannot prune them across an exchange.
    fn narrowed(self, needed: &ColumnIds) -> Self {
        let columns = Vec::from_iter(
            self.fragment
                .columns
                .iter()
                .filter(|column| needed.contains(&column.id))
                .cloned(),
        );
        if columns.len() == self.fragment.columns.len() {
            return self;
        }
        let exprs = columns
            .iter()
            .map(|column| Expr::Column(column.id, column.ty))
            .collect();
        Self::over(
            Fragment {
                columns,
                ..self.fragment.unmeasured(Step::Project(exprs))
            },
            [self],
        )
    }

    /// Whether it only scans, filters and projects, so that a node without spans has no row.
    fn only_scans(&self) -> bool {
        self.fragment.steps().iter().all(|step| {
            matches!(
                step,
                Step::Scan(_) | Step::Filter(_) | Step::Project(_) | Step::Append
            )
        })
    }
}

/// Why a statement cannot be distributed, if so.
pub(crate) fn local_reason(cx: &ExecContext) -> Option<&'static str> {
    if !cx.node_resources.has_peers() {
        Some("there is no other node")
    } else if !cx.distribute {
        Some("pontoon.distribute is off")
    } else if cx.txn.has_writes() || cx.catalog.is_uncommitted() {
        Some("the transaction has writes that other nodes cannot see")
    } else if !cx.txn.supports(Feature::Stages) {
        Some("the nodes run different releases")
    } else {
        None
    }
}

/// The stages of a plan; `None` if the gateway computes its root.
pub(crate) fn cut<'p>(
    translator: &Translator<'_>,
    plan: &'p Plan,
    delivery: Delivery,
) -> Option<Cut<'p>> {
    let cx = &translator.executor.cx;
    if local_reason(cx).is_some() {
        return None;
    }
    let me = cx.node_resources.sql_peers()?.me;
    let mut cutter = Cutter {
        translator,
        cx,
        me,
        numbers: 0,
        has_ordered_scan: false,
    };
    let (mut draft, mut output) = match &plan.op {
        Op::Aggregate { .. } | Op::Distinct { .. } if delivery.top.is_none() => {
            cutter.aggregate(plan, 0)?
        }
        _ => (
            cutter.draft(plan, &ids(&plan.columns), 0)?,
            Output::Rows(Vec::new()),
        ),
    };
    if (delivery.is_in_key_order || cutter.has_ordered_scan) && draft.only_scans() {
        // The gateway reads the tables in turn.
        if draft
            .fragment
            .steps()
            .iter()
            .any(|step| matches!(step, Step::Append))
        {
            return None;
        }
        output = Output::OrderedRows;
    }
    if let Some(mut top) = delivery.top {
        let is_useful = top.limit <= TOP_ROWS_MAX
            && make_portable(top.keys.iter_mut().map(|key| &mut key.expr), cx);
        draft =
            is_useful.then(|| Draft::over(draft.fragment.unmeasured(Step::Top(top)), [draft]))?;
    }
    let root = Stage {
        number: cutter.number(),
        draft,
        output,
        exchange: Exchange::Gather,
    };
    let has_other_nodes = root
        .all()
        .iter()
        .flat_map(|stage| &stage.draft.nodes)
        .any(|node| *node != me);
    has_other_nodes.then_some(Cut { root })
}

/// The estimated size of these columns of a plan's rows.
fn bytes_of(plan: &Plan, columns: &ColumnIds) -> f64 {
    let width = |column: &Column| {
        arrow_type(column.ty.oid)
            .primitive_width()
            .unwrap_or(VARIABLE_BYTES)
    };
    let sent = plan
        .columns
        .iter()
        .filter(|column| columns.contains(&column.id));
    plan.rows * sent.map(width).sum::<usize>().max(1) as f64
}

/// The columns that an operator needs of its inputs, if those above it need `needed`.
fn needed_below(plan: &Plan, needed: &ColumnIds) -> ColumnIds {
    let mut below = match plan.op {
        Op::Filter { .. } | Op::Join { .. } => needed.clone(),
        Op::Project { .. } | Op::Aggregate { .. } => ColumnIds::new(),
        _ => children(plan)
            .into_iter()
            .flat_map(|input| ids(&input.columns))
            .collect(),
    };
    for_each_expr(plan, &mut |expr| below.extend(expr.columns()));
    below
}

struct Cutter<'a> {
    translator: &'a Translator<'a>,
    cx: &'a ExecContext,
    me: NodeId,
    /// The scans and stages so far.
    numbers: usize,
    has_ordered_scan: bool,
}

/// An input of a join.
struct JoinSide<'p> {
    plan: &'p Plan,
    draft: Option<Draft<'p>>,
    bytes: f64,
    keys: Vec<(Expr, Form)>,
    /// The join returns rows of it that depend on all their matches, so only one task may have each.
    is_preserved: bool,
}

impl Cutter<'_> {
    fn number(&mut self) -> usize {
        self.numbers += 1;
        self.numbers
    }

    fn portable(&self, exprs: &[Expr]) -> Option<Vec<Expr>> {
        let mut exprs = exprs.to_vec();
        make_portable(&mut exprs, self.cx).then_some(exprs)
    }

    /// A draft with at least the `needed` columns of a plan, in their order.
    fn draft<'p>(&mut self, plan: &'p Plan, needed: &ColumnIds, depth: usize) -> Option<Draft<'p>> {
        if depth > DEPTH_MAX || !plan.subplans.is_empty() {
            return None;
        }
        let needed = needed_below(plan, needed);
        let (step, inputs) = match &plan.op {
            Op::Scan(scan) => return self.scan(plan, scan),
            Op::Join { .. } => return with_stack(|| self.join(plan, &needed, depth)),
            Op::Aggregate { .. } | Op::Distinct { .. } => {
                let (draft, output) = with_stack(|| self.aggregate(plan, depth))?;
                return matches!(output, Output::Rows(_)).then_some(draft);
            }
            Op::Filter { input, conditions } => {
                (Step::Filter(self.portable(conditions)?), vec![&**input])
            }
            Op::Project { input, exprs } => (Step::Project(self.portable(exprs)?), vec![&**input]),
            Op::Append {
                branches,
                pruning,
                merge,
            } if merge.is_empty() => (
                Step::Append,
                self.cx
                    .selected_branches(branches, pruning.as_deref(), None),
            ),
            _ => return None,
        };
        let inputs = inputs
            .into_iter()
            .map(|input| with_stack(|| self.draft(input, &needed, depth + 1)));
        let draft = Draft::over(
            Fragment::of(plan, step, Vec::new()),
            inputs.collect::<Option<Vec<_>>>()?,
        );
        let is_whole =
            draft.fragment.inputs.len() == 1 || (draft.only_scans() && !draft.nodes.is_empty());
        is_whole.then_some(draft)
    }

    fn scan<'p>(&mut self, plan: &Plan, scan: &TableScan) -> Option<Draft<'p>> {
        let index = match &scan.access {
            // All reads of a task are validated.
            _ if scan.is_provisional => return None,
            Access::Full => None,
            Access::Key(access) => access.index.as_ref().map(|index| index.name.clone()),
            Access::Search(_) | Access::Part(_) => return None,
        };
        let rows = TableRows {
            number: self.number(),
            table: std::sync::Arc::clone(&scan.table),
            positions: scan.positions.clone(),
            filter: self.portable(&scan.filter)?,
            index,
            is_index_only: scan.entries.is_some(),
            covers_table: matches!(scan.access, Access::Full),
        };
        let runs = runs_of(self.cx, scan, rows.number, self.me)?;
        let nodes = runs.iter().map(|run| run.node).collect();
        self.has_ordered_scan |= scan.is_ordered;
        Some(Draft {
            returns_reads: scan.through_index()
                && !rows.is_index_only
                && self.cx.txn.records_reads(),
            runs,
            ..Draft::new(Fragment::of(plan, Step::Scan(rows), Vec::new()), nodes)
        })
    }

    /// Ends a stage, and begins one on `nodes` that reads it.
    fn exchange<'p>(
        &mut self,
        draft: Draft<'p>,
        (output, exchange): (Output, Exchange),
        nodes: &BTreeSet<NodeId>,
    ) -> Draft<'p> {
        debug_assert!(!draft.returns_reads, "a read set reaches the gateway");
        let number = self.number();
        let mut reader = Draft::new(
            draft.fragment.unmeasured(Step::Input(number)),
            nodes.clone(),
        );
        reader.inputs.push(Stage {
            number,
            draft,
            output,
            exchange,
        });
        reader
    }

    /// The groups, or the partial ones if they are so few that the gateway merges them.
    fn aggregate<'p>(&mut self, plan: &'p Plan, depth: usize) -> Option<(Draft<'p>, Output)> {
        let (input, keys, mut calls): (_, _, Vec<AggCall>) = match &plan.op {
            Op::Aggregate {
                input, keys, calls, ..
            } if self.translator.functions(plan).is_some() => {
                (input, self.portable(keys)?, calls.clone())
            }
            Op::Distinct { input, on } if on.is_empty() && !plan.columns.is_empty() => (
                input,
                plan.columns
                    .iter()
                    .map(|column| Expr::Column(column.id, column.ty))
                    .collect(),
                Vec::new(),
            ),
            _ => return None,
        };
        let needed = needed_below(plan, &ColumnIds::new());
        let operands = calls
            .iter_mut()
            .flat_map(|call| call.args.iter_mut().chain(&mut call.filter));
        let mut below =
            make_portable(operands, self.cx).then(|| self.draft(input, &needed, depth + 1))??;
        let (nodes, may_shuffle) = (
            below.nodes.clone(),
            !keys.is_empty() && !below.returns_reads,
        );
        // Values that are distinct within each task may repeat across tasks.
        let is_divisible = !calls.iter().any(|call| call.distinct);
        if nodes.len() > 1 && !is_divisible {
            let by = keys
                .iter()
                .map(|key| (key.clone(), Form::for_equality(key.ty())))
                .collect();
            below = may_shuffle.then(|| {
                self.exchange(
                    below.narrowed(&needed),
                    (Output::Rows(by), Exchange::Shuffle),
                    &nodes,
                )
            })?;
        }
        let mut draft = Draft::over(
            Fragment::of(plan, Step::Aggregate(keys, calls), Vec::new()),
            [below],
        );
        if nodes.len() > 1 && is_divisible {
            if !may_shuffle
                || bytes_of(plan, &ids(&plan.columns))
                    <= FEW_BYTES.min(self.cx.broadcast_max_bytes as f64)
            {
                return Some((draft, Output::PartialGroups));
            }
            draft = self.exchange(draft, (Output::PartialGroups, Exchange::Shuffle), &nodes);
            draft.fragment.id = plan.id;
        }
        Some((draft, Output::Rows(Vec::new())))
    }

    fn join<'p>(&mut self, plan: &'p Plan, needed: &ColumnIds, depth: usize) -> Option<Draft<'p>> {
        let Op::Join {
            kind,
            left,
            right,
            keys,
            residual,
            lateral: false,
        } = &plan.op
        else {
            return None;
        };
        let (mut keys, residual) = (keys.clone(), self.portable(residual)?);
        if !make_portable(
            keys.iter_mut()
                .flat_map(|key| [&mut key.left, &mut key.right]),
            self.cx,
        ) {
            return None;
        }
        let mut side = |plan: &'p Plan, key: fn(&JoinKey) -> &Expr, is_preserved| JoinSide {
            plan,
            draft: self
                .draft(plan, needed, depth + 1)
                .map(|draft| draft.narrowed(needed)),
            bytes: bytes_of(plan, needed),
            keys: keys
                .iter()
                .map(|own| (key(own).clone(), Form::for_join(own)))
                .collect(),
            is_preserved,
        };
        let left = side(
            left,
            |key| &key.left,
            !matches!(kind, JoinType::Inner | JoinType::Right),
        );
        let right = side(
            right,
            |key| &key.right,
            matches!(kind, JoinType::Right | JoinType::Full),
        );
        let sides = match left.bytes < right.bytes {
            true => self.colocate(left, right)?,
            false => self
                .colocate(right, left)
                .map(|[right, left]| [left, right])?,
        };
        Some(Draft::over(
            Fragment::of(plan, Step::Join(*kind, keys, residual), Vec::new()),
            sides,
        ))
    }

    /// Brings the matching rows of two sides to the same tasks.
    fn colocate<'p>(&mut self, small: JoinSide<'p>, large: JoinSide<'p>) -> Option<[Draft<'p>; 2]> {
        let broadcast = (Output::Rows(Vec::new()), Exchange::Broadcast);
        let may_broadcast = |sent: &JoinSide<'_>, to: &JoinSide<'_>, bytes_max: f64| {
            let to = to.draft.as_ref().filter(|_| to.plan.is_vectorized());
            sent.bytes <= bytes_max
                && to.is_some_and(|to| !sent.is_preserved || to.nodes.len() == 1)
        };
        let bytes_max = self.cx.broadcast_max_bytes as f64;
        if matches!((&small.draft, &large.draft), (Some(one), Some(other)) if one.nodes.len() == 1 && one.nodes == other.nodes)
        {
            Some([small.draft?, large.draft?])
        } else if may_broadcast(&small, &large, bytes_max) {
            let (sent, stays) = (self.sent(small.plan, small.draft)?, large.draft?);
            Some([self.exchange(sent, broadcast, &stays.nodes), stays])
        } else if may_broadcast(&large, &small, bytes_max.min(FEW_BYTES)) {
            let (sent, stays) = (self.sent(large.plan, large.draft)?, small.draft?);
            let received = self.exchange(sent, broadcast, &stays.nodes);
            Some([stays, received])
        } else {
            let larger = large
                .draft
                .filter(|own| !own.returns_reads && !large.keys.is_empty())?;
            let smaller = self.sent(small.plan, small.draft)?;
            let nodes = &smaller.nodes | &larger.nodes;
            Some(
                [(smaller, small.keys), (larger, large.keys)].map(|(draft, keys)| {
                    self.exchange(draft, (Output::Rows(keys), Exchange::Shuffle), &nodes)
                }),
            )
        }
    }

    /// The stage that sends a side to other tasks. The gateway computes one that is tiny or has no such stage.
    fn sent<'p>(&mut self, plan: &'p Plan, draft: Option<Draft<'p>>) -> Option<Draft<'p>> {
        draft
            .filter(|draft| !draft.returns_reads && plan.is_vectorized())
            .or_else(|| {
                let stored = Fragment {
                    id: 0,
                    ..Fragment::of(plan, Step::Input(STORED_INPUT), Vec::new())
                };
                // It runs even if the join needs no row of it, and again after a loss.
                is_parallel_safe(plan).then(|| Draft {
                    local: Some(plan),
                    ..Draft::new(stored, [self.me].into())
                })
            })
    }
}

/// The number by which a task on the gateway reads the rows of [`Draft::local`]. No stage has it.
pub(super) const STORED_INPUT: usize = 0;
