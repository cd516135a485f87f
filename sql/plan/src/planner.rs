//! [`Planner`]: the state of planning one statement, and [`Goal`]: what an operator wants of its input.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;
use std::sync::Arc;

use pontoon_bind::tree::{ColId, Column, Expr, Rel, SortKey, SubqueryId};
use pontoon_catalog::statistics::TableEstimate;

use crate::access::OrderedIndex;
use crate::environment::{Environment, is_known_early};
use crate::estimate::ColumnFacts;
use crate::free;
use crate::guard::Guard;
use crate::node::{Plan, SubPlan};

/// After planning this many operators, the planner compares alternatives only for single tables. Their number is
/// exponential in the depth of a statement.
const OPERATORS_MAX: usize = 4_000;
/// A new guard is compared with this many earlier ones.
const COMPARED_GUARDS_MAX: usize = 64;

/// The order that a consumer needs, and how many rows it is expected to take.
#[derive(Clone, Copy, Default)]
pub(crate) struct Goal<'a> {
    pub(crate) order: &'a [SortKey],
    /// `None` for all.
    pub(crate) rows: Option<f64>,
}

impl Goal<'_> {
    /// The goal for the input of an operator that returns this share of its rows.
    pub(crate) fn before(self, share: f64) -> Self {
        Self {
            rows: self.rows.map(|rows| rows / share.max(1e-9)),
            ..self
        }
    }

    /// The cheaper plan for this goal, and `usual` if they cost the same.
    pub(crate) fn cheaper(self, usual: Plan, other: Option<Plan>) -> Plan {
        other
            .filter(|other| other.cost_of(self.rows) < usual.cost_of(self.rows))
            .unwrap_or(usual)
    }
}

pub(crate) struct Planner<'a> {
    pub(crate) env: Environment<'a>,
    pub(crate) guards: Vec<Guard>,
    tables: BTreeMap<u32, TableEstimate>,
    /// The b-trees of each scan, by its storage id and first column.
    pub(crate) indexes: BTreeMap<(u32, Option<ColId>), Rc<[OrderedIndex]>>,
    /// What is known about the columns planned so far, and about indexed expressions.
    pub(crate) columns: BTreeMap<ColId, ColumnFacts>,
    pub(crate) expressions: Vec<(Expr, ColumnFacts)>,
    /// Columns that depend on each other, and the share of their combinations that occurs.
    pub(crate) dependent: Vec<(Vec<ColId>, f64)>,
    /// The estimated rows and the columns of each CTE.
    pub(crate) ctes: BTreeMap<u32, (f64, Vec<Column>)>,
    /// The CTEs that are kept as batches.
    pub(crate) batched_ctes: BTreeSet<u32>,
    pub(crate) subplans: HashMap<SubqueryId, Arc<SubPlan>>,
    /// The columns that the statement needs anywhere.
    pub(crate) used: BTreeSet<ColId>,
    /// The current operator runs once for each of some enclosing rows.
    pub(crate) is_repeated: bool,
    /// The operators planned so far, and the scans of catalog tables among them.
    pub(crate) operators: usize,
    pub(crate) catalog_scans: usize,
}

impl<'a> Planner<'a> {
    pub(crate) fn new(env: Environment<'a>, rel: &Rel, wanted: &[Column]) -> Self {
        let mut used = free::ids(wanted);
        free::add_used(rel, &mut used);
        Self {
            env,
            guards: vec![Guard::Settings(env.settings())],
            tables: BTreeMap::new(),
            indexes: BTreeMap::new(),
            columns: BTreeMap::new(),
            expressions: Vec::new(),
            dependent: Vec::new(),
            ctes: BTreeMap::new(),
            batched_ctes: BTreeSet::new(),
            subplans: HashMap::new(),
            used,
            is_repeated: false,
            operators: 0,
            catalog_scans: 0,
        }
    }

    /// Whether there is time left to plan a subtree in a second way.
    pub(crate) fn explores(&self) -> bool {
        self.operators < OPERATORS_MAX
    }

    pub(crate) fn assume(&mut self, guard: Guard) {
        if !self
            .guards
            .iter()
            .rev()
            .take(COMPARED_GUARDS_MAX)
            .any(|known| known.repeats(&guard))
        {
            self.guards.push(guard);
        }
    }

    pub(crate) fn table(&mut self, storage: u32) -> TableEstimate {
        let estimate = self.tables.entry(storage).or_insert_with(|| {
            let estimate = (self.env.table)(storage);
            self.guards.push(Guard::Table(storage, estimate.clone()));
            estimate
        });
        estimate.clone()
    }

    /// [`Environment::count`], with its guard.
    pub(crate) fn count(&mut self, expr: &Expr) -> Option<f64> {
        let count = self.env.count(expr);
        if !matches!(expr, Expr::Const(..)) && is_known_early(expr, true) {
            self.assume(Guard::Count(expr.clone(), count));
        }
        count
    }

    /// Calls `plan` for operators that do or do not run once for each of some rows.
    pub(crate) fn repeating<T>(
        &mut self,
        is_repeated: bool,
        plan: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let before = std::mem::replace(&mut self.is_repeated, is_repeated);
        let planned = plan(self);
        self.is_repeated = before;
        planned
    }
}
