//! [`Draft`]: the portion of a plan that can run in parallel as plan fragments, before nodes are assigned.
//!
//! ```text
//! Aggregate                  each fragment:  partial aggregate of
//!   Join                                       join of the local rows of big
//!     Scan of big                              and all rows of small (an exchange input)
//!     Scan of small
//!
//! Join                       each fragment:  join of
//!   Scan of big                                its partition of big
//!   Scan of large                              and its partition of large (both exchange inputs)
//! ```
//!
//! A draft follows a plan down to one scan. At each join on that path, every fragment needs the entire other
//! side. A small side is executed first and broadcast. Otherwise both sides become separate drafts and are
//! shuffled by the join keys. A draft contains at most one shuffle, whose number of partitions is 0 until
//! nodes are assigned.
//!
//! Partial aggregates with many groups are shuffled by grouping key, and each node finalizes a share. That
//! choice is made at run time, from the size of the partial results.
//!
//! The size of a join side is estimated from the plan and verified when it runs ([`Broadcasts`]).

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use pontoon_bind::tree::Expr;
use pontoon_plan::node::{Access, JoinKey, JoinType, Op, Plan, TableScan};
use pontoon_types::Datum;

use super::portable::make_portable;
use crate::remote::operators::{
    AggregateStage, FragmentOperators, Groups, Joined, Keys, Shuffle, Source, Step, TableRows, Top,
};
use crate::vector::form::Form;

/// Assumed minimum size of a value, in bytes.
const VALUE_BYTES: f64 = 8.0;

/// Maximum operators above a draft's scan. In a deeper plan only subtrees are distributed.
const DEPTH_MAX: usize = 64;

/// Largest top-N worth pushing down to fragments.
const TOP_MAX: u64 = 100_000;

/// The distributable portion of a plan.
pub(super) struct Draft<'p> {
    /// The operators of each fragment.
    pub(super) operators: FragmentOperators,
    /// The source of their rows.
    pub(super) base: Base<'p>,
    /// Plans to broadcast. They are the last exchange inputs, in this order.
    pub(super) broadcasts: Vec<Branch<'p>>,
}

/// A subplan and its path from the root: the input index at each operator.
#[derive(Clone)]
pub(super) struct Branch<'p> {
    path: Vec<u8>,
    pub(super) plan: &'p Plan,
}

impl<'p> Branch<'p> {
    /// The branch for `plan`, which is input `number` of this branch's operator.
    fn below(&self, number: u8, plan: &'p Plan) -> Self {
        let mut place = self.path.clone();
        place.push(number);
        Self { path: place, plan }
    }
}

/// The source of a fragment's rows.
pub(super) enum Base<'p> {
    /// A scan of the ranges that its node leads.
    Scan(&'p TableScan),
    /// The shuffled output of other drafts, which are the first exchange inputs.
    Shuffled(Vec<Draft<'p>>),
}

/// The result requested from a distributed plan.
#[derive(Clone)]
pub enum RequestedResult {
    /// The rows of a scan, in key order.
    Scan,
    /// The rows of a join.
    Joined,
    /// A partial aggregate.
    Groups,
    /// The top N rows.
    TopN(Top),
}

/// The broadcast limit and the results of broadcast candidates executed so far.
pub(super) struct Broadcasts {
    /// The transaction validates its reads at commit, which restricts shuffles ([`Draft::may_be_shuffled`]).
    validates: bool,
    /// Maximum size of a broadcast input, in bytes.
    max: usize,
    /// Executed join sides, by their path in the plan.
    sides: HashMap<Vec<u8>, Side>,
}

/// A side of a join.
enum Side {
    /// Its rows as an Arrow IPC stream.
    Small(Bytes),
    /// Too large to broadcast.
    Large,
}

impl Broadcasts {
    /// Starts with no executed sides. `validates` is whether the transaction validates its reads; `max` is
    /// the broadcast limit in bytes.
    pub(super) fn new(validates: bool, max: usize) -> Self {
        Self {
            validates,
            max,
            sides: HashMap::new(),
        }
    }

    pub(super) fn mark_large(&mut self, side: &Branch<'_>) {
        self.sides.insert(side.path.clone(), Side::Large);
    }

    pub(super) fn set_rows(&mut self, side: &Branch<'_>, rows: Bytes) {
        self.sides.insert(side.path.clone(), Side::Small(rows));
    }

    /// The rows of a side that was run.
    pub(super) fn rows(&self, side: &Branch<'_>) -> Option<&Bytes> {
        match self.sides.get(&side.path) {
            Some(Side::Small(rows)) => Some(rows),
            _ => None,
        }
    }

    fn may_be_small(&self, side: &Branch<'_>) -> bool {
        match self.sides.get(&side.path) {
            Some(Side::Small(_)) => true,
            Some(Side::Large) => false,
            None => !self.is_guessed_large(side.plan),
        }
    }

    fn is_guessed_large(&self, plan: &Plan) -> bool {
        plan.rows * plan.columns.len().max(1) as f64 * VALUE_BYTES > self.max as f64
    }
}

impl<'p> Draft<'p> {
    /// The draft of a plan, if it is distributable.
    pub(super) fn of(
        plan: &'p Plan,
        wanted: RequestedResult,
        params: &[Datum],
        broadcast_state: &Broadcasts,
    ) -> Option<Self> {
        let matches_request = match &wanted {
            RequestedResult::Scan => matches!(plan.op, Op::Scan(_)),
            RequestedResult::Joined => matches!(plan.op, Op::Join { .. }),
            RequestedResult::Groups => matches!(plan.op, Op::Aggregate { .. }),
            RequestedResult::TopN(_) => returns_rows(plan),
        };
        let top = Branch {
            path: Vec::new(),
            plan,
        };
        let draft = matches_request
            .then(|| Self::from_branch(&top, params, broadcast_state))
            .flatten()?;
        match wanted {
            RequestedResult::TopN(top) => draft.with_top_n(top, params),
            RequestedResult::Groups if broadcast_state.is_guessed_large(plan) => {
                Some(draft.with_final_stage(broadcast_state))
            }
            _ => Some(draft),
        }
    }

    fn from_branch(
        at: &Branch<'p>,
        params: &[Datum],
        broadcast_state: &Broadcasts,
    ) -> Option<Self> {
        if at.path.len() > DEPTH_MAX {
            return None;
        }
        let plan = at.plan;
        match &plan.op {
            // A fragment runs no subquery, and all its reads are validated.
            Op::Scan(scan) if plan.subplans.is_empty() && !scan.is_provisional => {
                let mut filter = scan.filter.clone();
                let rows = make_portable(&mut filter, params).then(|| TableRows {
                    table: Arc::clone(&scan.table),
                    columns: plan.columns.clone(),
                    positions: scan.positions.clone(),
                    filter,
                    index: match &scan.access {
                        Access::Key(access) => {
                            access.index.as_ref().map(|index| index.name.clone())
                        }
                        Access::Full | Access::Part(_) | Access::Search(_) => None,
                    },
                    covers_table: matches!(scan.access, Access::Full),
                })?;
                Some(Self {
                    operators: FragmentOperators::with(Source::Table(rows)),
                    base: Base::Scan(scan),
                    broadcasts: Vec::new(),
                })
            }
            Op::Filter { input, conditions } => {
                let mut conditions = conditions.clone();
                let portable = make_portable(&mut conditions, params);
                let draft = portable
                    .then(|| Self::from_branch(&at.below(0, input), params, broadcast_state));
                draft.flatten()?.and_then(Step::Filter(conditions))
            }
            Op::Project { input, exprs } => {
                let mut exprs = exprs.clone();
                let portable = make_portable(&mut exprs, params);
                let draft = portable
                    .then(|| Self::from_branch(&at.below(0, input), params, broadcast_state));
                let step = Step::Project(exprs, plan.columns.clone());
                draft.flatten()?.and_then(step)
            }
            Op::Join { lateral: false, .. } => Self::join(at, params, broadcast_state),
            Op::Aggregate {
                input, keys, calls, ..
            } => {
                let (mut keys, mut calls) = (keys.clone(), calls.clone());
                // Values that are distinct within each fragment may repeat across fragments.
                let mut portable = !calls.iter().any(|call| call.distinct);
                portable = portable && make_portable(&mut keys, params);
                for call in &mut calls {
                    let call_exprs = call.args.iter_mut().chain(&mut call.filter);
                    portable = portable && make_portable(call_exprs, params);
                }
                let draft = portable
                    .then(|| Self::from_branch(&at.below(0, input), params, broadcast_state));
                let mut draft = draft.flatten().filter(|draft| draft.returns_rows())?;
                draft.operators.groups = Some(Groups {
                    stage: AggregateStage::Partial,
                    keys,
                    calls,
                    columns: plan.columns.clone(),
                });
                Some(draft)
            }
            _ => None,
        }
    }

    /// All plans to execute and broadcast first, including those of its shuffled sides.
    pub(super) fn broadcast_inputs(&self) -> Vec<Branch<'p>> {
        let mut inputs = self.broadcasts.clone();
        if let Base::Shuffled(sides) = &self.base {
            inputs.extend(sides.iter().flat_map(|side| side.broadcast_inputs()));
        }
        inputs
    }

    /// Appends an operator; `None` above an aggregate.
    fn and_then(mut self, step: Step) -> Option<Self> {
        self.operators.steps.push(step);
        self.returns_rows().then_some(self)
    }

    /// Whether the fragments return plain rows rather than an aggregate's groups.
    fn returns_rows(&self) -> bool {
        self.operators.stage().is_none()
    }

    /// Adds a distributed final stage to a grouped aggregate. Partial results are shuffled across nodes
    /// unless they fit the broadcast limit.
    fn with_final_stage(mut self, broadcast_state: &Broadcasts) -> Self {
        let keys = self
            .operators
            .groups
            .as_ref()
            .map_or(0, |groups| groups.keys.len());
        if keys == 0 || !self.may_be_shuffled(broadcast_state) {
            return self;
        }
        let mut operators = self.operators.clone();
        if let Some(groups) = &mut operators.groups {
            groups.stage = AggregateStage::Final;
        }
        self.operators.shuffle = Some(Shuffle {
            keys: Keys::First(keys),
            partitions: 0,
            small_bytes_max: broadcast_state.max,
        });
        Self {
            operators,
            base: Base::Shuffled(vec![self]),
            broadcasts: Vec::new(),
        }
    }

    /// Pushes a top-N into the draft.
    fn with_top_n(mut self, mut top: Top, params: &[Datum]) -> Option<Self> {
        let keys = top.keys.iter_mut().map(|key| &mut key.expr);
        let is_distributable =
            make_portable(keys, params) && self.returns_rows() && top.limit <= TOP_MAX;
        if let Source::Table(rows) = &mut self.operators.source {
            // Without sort keys a fragment stops early, so the scan may not cover the table.
            rows.covers_table &= !top.keys.is_empty();
        }
        self.operators.top = Some(top);
        is_distributable.then_some(self)
    }

    fn join(at: &Branch<'p>, params: &[Datum], broadcast_state: &Broadcasts) -> Option<Self> {
        let plan = at.plan;
        let Op::Join {
            kind,
            left,
            right,
            keys,
            residual,
            ..
        } = &plan.op
        else {
            return None;
        };
        let (mut keys, mut residual) = (keys.clone(), residual.clone());
        let sides = |key: &mut JoinKey| make_portable([&mut key.left, &mut key.right], params);
        if !keys.iter_mut().all(sides) || !make_portable(&mut residual, params) {
            return None;
        }
        let joined = |exchanged: &Plan, exchange_input, is_left| Joined {
            kind: *kind,
            keys: keys.clone(),
            residual: residual.clone(),
            exchange_input,
            exchanged: exchanged.columns.clone(),
            rows: exchanged.rows,
            is_left,
            columns: plan.columns.clone(),
        };
        let (of_left, of_right) = (at.below(0, left), at.below(1, right));
        let mut has_undistributable_side = false;
        for broadcasts_left in broadcast_sides(*kind, left, right) {
            let (distributed, exchanged) = if broadcasts_left {
                (&of_right, &of_left)
            } else {
                (&of_left, &of_right)
            };
            if !broadcast_state.may_be_small(exchanged) {
                continue;
            }
            if let Some(mut draft) = Self::from_branch(distributed, params, broadcast_state) {
                let exchange_input = draft.exchange_input_count();
                draft.broadcasts.push(exchanged.clone());
                let step = joined(exchanged.plan, exchange_input, broadcasts_left);
                return draft.and_then(Step::Join(Box::new(step)));
            }
            has_undistributable_side = true;
        }
        // A shuffle needs drafts of both sides. Drafting the failed side again would only fail again.
        if has_undistributable_side {
            return None;
        }
        let sides = vec![
            Self::from_branch(&of_left, params, broadcast_state)?.shuffled(
                broadcast_state,
                &keys,
                |key| key.left.clone(),
            )?,
            Self::from_branch(&of_right, params, broadcast_state)?.shuffled(
                broadcast_state,
                &keys,
                |key| key.right.clone(),
            )?,
        ];
        let operators =
            FragmentOperators::with(Source::ExchangeInput(left.columns.clone(), left.rows));
        let draft = Self {
            operators,
            base: Base::Shuffled(sides),
            broadcasts: Vec::new(),
        };
        draft.and_then(Step::Join(Box::new(joined(right, 1, false))))
    }

    /// The index of the next exchange input.
    fn exchange_input_count(&self) -> usize {
        let shuffled = match &self.base {
            Base::Scan(_) => 0,
            Base::Shuffled(sides) => sides.len(),
        };
        shuffled + self.broadcasts.len()
    }

    /// Whether the draft's rows come from a scan and may be shuffled. An index scan may not if the
    /// transaction validates its reads: its read set travels with its rows to the gateway (the node of the
    /// session), and shuffled rows bypass the gateway.
    fn may_be_shuffled(&self, broadcast_state: &Broadcasts) -> bool {
        match &self.base {
            Base::Scan(scan) => !(broadcast_state.validates && scan.through_index()),
            Base::Shuffled(_) => false,
        }
    }

    /// Shuffles the draft's output by the join keys.
    fn shuffled(
        mut self,
        broadcast_state: &Broadcasts,
        keys: &[JoinKey],
        side: impl Fn(&JoinKey) -> Expr,
    ) -> Option<Self> {
        let form = |key: &JoinKey| -> (Expr, Form) { (side(key), Form::for_join(key)) };
        let keys: Vec<_> = keys.iter().map(form).collect();
        let is_distributable =
            !keys.is_empty() && self.returns_rows() && self.may_be_shuffled(broadcast_state);
        self.operators.shuffle = Some(Shuffle {
            keys: Keys::Exprs(keys),
            partitions: 0,
            small_bytes_max: 0,
        });
        is_distributable.then_some(self)
    }
}

/// The sides of a join that can be broadcast: those whose unmatched rows are not preserved. The smaller side
/// comes first; true means left.
fn broadcast_sides(kind: JoinType, left: &Plan, right: &Plan) -> Vec<bool> {
    match kind {
        JoinType::Inner if right.rows > left.rows => vec![true, false],
        JoinType::Inner => vec![false, true],
        JoinType::Left | JoinType::Semi | JoinType::Anti => vec![false],
        JoinType::Right => vec![true],
        JoinType::Full => Vec::new(),
    }
}

/// Whether a plan is a scan or a non-lateral join under only filters and projections.
fn returns_rows(plan: &Plan) -> bool {
    match &plan.op {
        Op::Scan(_) | Op::Join { lateral: false, .. } => true,
        Op::Filter { input, .. } | Op::Project { input, .. } => returns_rows(input),
        _ => false,
    }
}
