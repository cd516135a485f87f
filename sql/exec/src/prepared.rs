//! Caches two things across executions of a bound statement: its plans, and its compiled key access, the fast
//! path that reads or writes rows by key without a plan.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_bind::GuardedStatement;
use pontoon_bind::analysis::walk::{any_expr, every_expr_mut, is_volatile, is_volatile_rel};
use pontoon_bind::rights::access::{self, Requirement, Requirements};
use pontoon_bind::tree::{BoundStatement, Column, Expr, Rel};
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_plan::eval::{NoRow, eval};
use pontoon_plan::node::Plan;
use pontoon_plan::{Environment, GuardedPlan};
use pontoon_types::Datum;
use pontoon_types::registry::EvalContext;

use crate::context::ExecContext;
use crate::point::PointPlan;
use crate::query::is_long;
use crate::unlocked::UnlockedQuery;

/// List length from which a custom plan for the parameter values is cheaper than comparing each row with
/// every element.
const LONG_LIST: usize = 100;
/// The plans that a statement keeps, for different parameters.
const PLANS_MAX: usize = 6;

/// A bound statement with its compiled key access, if it has one, and its plan, each made when first
/// needed.
pub struct Executable {
    /// The statement.
    pub statement: BoundStatement,
    /// The privileges that it needs; `None` for a step of another statement.
    requirements: Option<Requirements>,
    /// The error with which each execution fails; see [`pontoon_bind::constant_error`].
    pub constant_error: Option<SqlError>,
    /// It may fire triggers.
    pub has_triggers: bool,
    /// Its position among the steps of a statement.
    pub(crate) position: usize,
    point: OnceLock<Option<PointPlan>>,
    without_locks: OnceLock<Option<Arc<UnlockedQuery>>>,
    /// The last used one first.
    plans: Mutex<Vec<GuardedPlan>>,
    /// Whether the statement searches arrays built from parameters ([`is_parameter_array`]).
    has_arrays: OnceLock<bool>,
    is_repeatable: OnceLock<bool>,
}

fn is_repeatable(statement: &BoundStatement) -> bool {
    match statement {
        BoundStatement::Query(query) => !query.takes_locks && !is_volatile_rel(&query.rel),
        BoundStatement::Insert(insert) => {
            let updates = insert.on_conflict.iter().flat_map(|on| &on.update);
            !updates
                .flat_map(|update| &update.set)
                .any(|(_, value)| is_volatile(value))
        }
        BoundStatement::Update(update) => !is_volatile_rel(&update.source),
        BoundStatement::Delete(delete) => !is_volatile_rel(&delete.source),
        BoundStatement::Steps(_) => {
            let steps = || statement.plain_steps().into_iter();
            let may_wait_for_row = |step: &BoundStatement| match step {
                BoundStatement::Insert(insert) => insert.on_conflict.is_some(),
                other => other.target_table().is_some(),
            };
            // An insert after such a wait draws its values in the order of the lock.
            let draws = |step: &BoundStatement| matches!(step, BoundStatement::Insert(insert) if is_volatile_rel(&insert.source));
            steps().all(is_repeatable) && !(steps().any(may_wait_for_row) && steps().any(draws))
        }
    }
}

#[cfg(test)]
impl From<BoundStatement> for Executable {
    fn from(statement: BoundStatement) -> Self {
        Self::of_step(statement)
    }
}

impl Executable {
    pub fn new(bound: GuardedStatement) -> Self {
        Self {
            requirements: Some(bound.requirements),
            ..Self::of_step(bound.statement)
        }
    }

    /// A step of a statement that has been checked as a whole.
    pub(crate) fn of_step(statement: BoundStatement) -> Self {
        Self {
            statement,
            requirements: None,
            constant_error: None,
            has_triggers: false,
            position: 0,
            point: OnceLock::new(),
            without_locks: OnceLock::new(),
            plans: Mutex::default(),
            has_arrays: OnceLock::new(),
            is_repeatable: OnceLock::new(),
        }
    }

    pub(crate) fn at(self, position: usize) -> Self {
        Self { position, ..self }
    }

    pub fn requirements(&self) -> &[Requirement] {
        self.requirements.as_deref().unwrap_or_default()
    }

    /// Fails unless the current role may run it, and its constants have values.
    pub fn check_runnable(
        &self,
        catalog: &CatalogSnapshot,
        eval: &dyn EvalContext,
    ) -> Result<(), SqlError> {
        access::check(self.requirements(), catalog, eval.current_role())?;
        self.constant_error.clone().map_or(Ok(()), Err)
    }

    /// The table that it writes; `None` for a query.
    pub fn target_table(&self) -> Option<&TableDesc> {
        self.statement.target_table()
    }

    /// Whether a run in vain leaves no trace, if the next run takes the same values from sequences. An UPDATE that has
    /// waited for a row must draw new ones.
    pub fn is_repeatable(&self) -> bool {
        *(self.is_repeatable).get_or_init(|| is_repeatable(&self.statement))
    }

    /// The statement compiled to direct key access, which bypasses the planner; `None` if it needs a plan.
    pub fn point(&self) -> Option<&PointPlan> {
        let compiled = || (!self.has_triggers).then(|| crate::point::compile(&self.statement))?;
        self.point.get_or_init(compiled).as_ref()
    }

    /// The query without its outermost locks; `None` if it has none that can wait for a fetch.
    pub(crate) fn without_locks(&self) -> Option<&Arc<UnlockedQuery>> {
        let split = || UnlockedQuery::of(&self.statement).map(Arc::new);
        self.without_locks.get_or_init(split).as_ref()
    }

    /// The plan for the statement's source relation, given this execution's parameters.
    /// Also returns the columns that the statement needs.
    pub fn plan(&self, cx: &ExecContext) -> Result<(Arc<Plan>, Vec<Column>), SqlError> {
        let (source, wanted) = self
            .statement
            .source()
            .ok_or_else(|| SqlError::internal("steps have no single plan"))?;
        let has_arrays =
            !cx.params.is_empty() && *self.has_arrays.get_or_init(|| has_arrays(source));
        let plan = cx.planning(|env| {
            match has_arrays
                .then(|| with_constant_arrays(source, cx))
                .flatten()
            {
                Some(rel) => Ok(pontoon_plan::plan(&rel, &wanted, env)?.plan),
                None => self.cached_plan(source, &wanted, env),
            }
        })?;
        if cx.txn.may_be_early() && (plan.starts_datafusion() || is_long(&plan)) {
            // Its rows would stream before the start is confirmed, and a second run costs more than a timestamp.
            cx.txn.require_fresh_start()?;
        }
        if let Some(measurements) = &cx.measurements {
            let mut plans = measurements.plans.lock();
            plans
                .entry(self.position)
                .or_insert_with(|| Arc::clone(&plan));
        }
        Ok((plan, wanted))
    }

    fn cached_plan(
        &self,
        source: &Rel,
        wanted: &[Column],
        env: Environment<'_>,
    ) -> Result<Arc<Plan>, SqlError> {
        let mut plans = self.plans.lock();
        let guarded = match plans.iter().position(|known| known.suits(&env)) {
            Some(at) => plans.remove(at),
            None => pontoon_plan::plan(source, wanted, env)?,
        };
        let plan = Arc::clone(&guarded.plan);
        plans.truncate(PLANS_MAX - 1);
        plans.insert(0, guarded);
        Ok(plan)
    }
}

/// Whether an array expression is a candidate for folding into a constant: it may be long and is the same for
/// all rows, as in `x IN ($1, ..., $100)`. False for a constant or a bare parameter, which already is a
/// value.
fn is_parameter_array(array: &Expr) -> bool {
    fn depends_on_rows(expr: &Expr) -> bool {
        let mut found = matches!(expr, Expr::Column(..) | Expr::Subquery(_));
        expr.for_each_child(&mut |child| found = found || depends_on_rows(child));
        found
    }
    let is_long = match array {
        Expr::Array { items, .. } => items.len() >= LONG_LIST,
        Expr::Const(..) | Expr::Param(..) => false,
        _ => true,
    };
    is_long && !depends_on_rows(array) && !is_volatile(array)
}

/// Folds arrays built from parameters into constants, which support set lookup ([`pontoon_types::order::elements`]);
/// an unfolded array may differ at each evaluation. `None` if there is no long array to fold.
fn with_constant_arrays(rel: &Rel, cx: &ExecContext) -> Option<Rel> {
    let (mut rel, mut found) = (rel.clone(), false);
    every_expr_mut(&mut rel, &mut |expr| {
        let Expr::ArrayCompare { array, .. } = expr else {
            return;
        };
        if !is_parameter_array(array) {
            return;
        }
        // An error ignored here recurs on the first row, if there is one.
        if let Ok(Datum::Array(value)) = eval(array, &NoRow, cx.eval.as_ref(), &cx.params)
            && value.items.len() >= LONG_LIST
        {
            let ty = array.ty();
            **array = Expr::Const(Datum::Array(value), ty);
            found = true;
        }
    });
    found.then_some(rel)
}

fn has_arrays(rel: &Rel) -> bool {
    any_expr(
        rel,
        &|expr| matches!(expr, Expr::ArrayCompare { array, .. } if is_parameter_array(array)),
    )
}
