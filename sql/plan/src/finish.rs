//! The entry points, and the passes over a chosen plan. They also plan its subqueries.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use pontoon_base::error::SqlError;
use pontoon_base::interrupt::catch_interrupt;
use pontoon_base::stack::with_stack;
use pontoon_bind::analysis::walk::is_volatile_rel;
use pontoon_bind::tree::{Column, Rel, Subquery, SubqueryKind};
use pontoon_catalog::table::entry::EntryDecoder;

use crate::build::with_columns;
use crate::engine::choose_engines;
use crate::environment::Environment;
use crate::guard::Guard;
use crate::node::{Access, Op, Plan, SubPlan};
use crate::planner::Planner;
use crate::rules::{call_order, empty, guards, volatile_order};
use crate::{free, prune};

static NEXT_OPERATOR_ID: AtomicU64 = AtomicU64::new(1);

/// A plan with the assumptions that it rests on.
#[derive(Debug)]
pub struct GuardedPlan {
    /// The plan.
    pub plan: Arc<Plan>,
    guards: Vec<Guard>,
}

impl GuardedPlan {
    /// Whether the plan is correct for another execution, and about as good as a new one.
    pub fn suits(&self, env: &Environment<'_>) -> bool {
        self.guards.iter().all(|guard| guard.holds(env))
    }
}

/// Builds a plan that produces at least the columns `wanted`.
///
/// # Errors
/// The statement is interrupted, or reads a materialized view without rows.
pub fn plan(rel: &Rel, wanted: &[Column], env: Environment<'_>) -> Result<GuardedPlan, SqlError> {
    catch_interrupt(|| {
        let mut planner = Planner::new(env, rel, wanted);
        let mut plan = planner.build(rel, Vec::new(), None);
        planner.finish(&mut plan, wanted);
        choose_engines(&mut plan, &env);
        GuardedPlan {
            plan: Arc::new(plan),
            guards: planner.guards,
        }
    })
}

/// Plans, for one execution, a subquery outside of any plan, as in ON CONFLICT.
pub fn plan_subquery(query: &Subquery, env: Environment<'_>) -> Result<Arc<SubPlan>, SqlError> {
    catch_interrupt(|| Planner::new(env, &query.rel, &query.columns).subplan(query))
}

impl Planner<'_> {
    /// The plan of a subquery, which its copies share.
    pub(crate) fn subplan(&mut self, query: &Subquery) -> Arc<SubPlan> {
        if let Some(known) = self.subplans.get(&query.id) {
            return Arc::clone(known);
        }
        let catalog_scans = self.catalog_scans;
        let free = Vec::from_iter(free::of_subquery(query));
        let (rows, wanted) = match query.kind {
            SubqueryKind::Exists => (Some(1.0), &[][..]),
            _ => (None, query.columns.as_slice()),
        };
        let mut plan = self.repeating(!free.is_empty(), |planner| {
            planner.build(&query.rel, Vec::new(), rows)
        });
        self.finish(&mut plan, wanted);
        let mut plan = with_columns(plan, wanted.to_vec());
        choose_engines(&mut plan, &self.env);
        let subplan = Arc::new(SubPlan {
            id: query.id,
            plan: Arc::new(plan),
            free,
            ctes: free::ctes_of(&query.rel).into_iter().collect(),
            is_volatile: is_volatile_rel(&query.rel),
        });
        // Those of a subquery do not count for the operator that has it.
        self.catalog_scans = catalog_scans;
        self.subplans.insert(query.id, Arc::clone(&subplan));
        subplan
    }

    fn finish(&mut self, plan: &mut Plan, wanted: &[Column]) {
        empty::remove_empty_joins(plan);
        prune::prune(plan, &free::ids(wanted));
        self.complete(plan);
        call_order::mark_interleaved(plan);
    }

    /// Numbers the operators, plans their subqueries, and makes scans index-only where that is possible.
    fn complete(&mut self, plan: &mut Plan) {
        volatile_order::sort_before_calls(plan);
        guards::order_conditions(plan);
        plan.id = NEXT_OPERATOR_ID.fetch_add(1, Ordering::Relaxed);
        let mut queries = Vec::new();
        prune::for_each_expr(plan, &mut |expr| free::subqueries(expr, &mut queries));
        plan.subplans = queries
            .into_iter()
            .map(|query| with_stack(|| self.subplan(query)))
            .collect();
        match &mut plan.op {
            Op::Scan(scan) => {
                if let Access::Key(keys) = &scan.access
                    && let Some(index) = &keys.index
                {
                    scan.entries =
                        EntryDecoder::new(&scan.table, index, &scan.positions).map(Arc::new);
                }
            }
            Op::Lookup { hashed, .. } => with_stack(|| self.complete(&mut hashed.all)),
            _ => {}
        }
        prune::children_mut(plan)
            .into_iter()
            .for_each(|input| with_stack(|| self.complete(input)));
    }
}
