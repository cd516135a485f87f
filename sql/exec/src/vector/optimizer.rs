//! [`Optimizer`]: DataFusion's optimizer, physical planner and physical optimizer, with Pontoon's choice of rules.
//!
//! The rules are listed one by one, so that a new version of DataFusion adds none. There is no analyzer: the binder
//! has coerced all types. These rules are left out:
//!
//! | rules | reason |
//! |---|---|
//! | `SimplifyExpressions`, `CommonSubexprEliminate`, `EliminateFilter`, `EliminateDuplicatedExpr`, `EliminateGroupByConstant`, `ExtractLeafExpressions`, `PushDownLeafProjections` | An expression is one opaque call, since DataFusion's own wrap on overflow and evaluate operands that PostgreSQL skips. The binder folds constants. |
//! | `PushDownFilter`, `FilterNullJoinKeys`, `UnionsToFilter`, `FilterPushdown` before planning | The planner has placed each condition, by the rules for errors and policies. |
//! | `EliminateCrossJoin`, `ExtractEquijoinPredicate`, `EliminateOuterJoin`, `EliminateJoin` | The planner has ordered and reduced the joins by cost. The first would order them again. |
//! | `DecorrelatePredicateSubquery`, `ScalarSubqueryToJoin`, `DecorrelateLateralJoin`, `RewriteSetComparison` | No subquery reaches DataFusion. Its correlated `NOT IN` is wrong, and its subqueries run even in an untaken branch. |
//! | `ReplaceDistinctWithAggregate`, `OptimizeUnions`, `EliminateLimit`, `PropagateEmptyRelation` | The translation builds none of their patterns. |
//! | `AggregateStatistics` | It would skip the read and its validation. |
//! | `LimitPushdown`, `LimitedDistinctAggregation`, `TopKAggregation`, `TopKRepartition`, `PushdownSort` | They stop at the boundary of each operator. The planner gives limits and orders to scans and sorts. |
//! | `WindowTopN`, `LimitPushPastWindows`, `OptimizeAggregateOrder` | Windows and ordered aggregates are Pontoon's operators. |
//! | `HashJoinBuffering` | The probe side would start before its dynamic filter exists. |
//! | `EnsureCooperative` | Scans and boundaries yield by time. |

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::config::ConfigOptions;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::{SessionState, SessionStateBuilder};
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::optimize_projections::OptimizeProjections;
use datafusion::optimizer::push_down_limit::PushDownLimit;
use datafusion::optimizer::single_distinct_to_groupby::SingleDistinctToGroupBy;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::combine_partial_final_agg::CombinePartialFinalAggregate;
use datafusion::physical_optimizer::ensure_requirements::EnsureRequirements;
use datafusion::physical_optimizer::filter_pushdown::FilterPushdown;
use datafusion::physical_optimizer::join_selection::JoinSelection;
use datafusion::physical_optimizer::output_requirements::OutputRequirements;
use datafusion::physical_optimizer::projection_pushdown::ProjectionPushdown;
use datafusion::physical_optimizer::sanity_checker::SanityCheckPlan;
use datafusion::physical_planner::{DefaultPhysicalPlanner, PhysicalPlanner};
use datafusion::prelude::SessionConfig;
use parking_lot::Mutex;
use pontoon_base::error::SqlError;

use super::batch_size::BATCH_ROWS;
use super::operators::boundary::BoundaryPlanner;
use super::operators::{Operator, join, sort};
use crate::error::from_datafusion;

/// The planner of a node. It holds nothing of a statement.
pub(crate) struct Optimizer {
    environment: Arc<RuntimeEnv>,
    planner: DefaultPhysicalPlanner,
    /// By the number of partitions.
    states: Mutex<HashMap<usize, Arc<SessionState>>>,
}

/// DataFusion's settings for plans of this many partitions.
pub(crate) fn config(partitions: usize) -> SessionConfig {
    let mut config = SessionConfig::new()
        .with_target_partitions(partitions)
        .with_batch_size(BATCH_ROWS)
        .with_collect_statistics(false)
        .with_create_default_catalog_and_schema(false)
        // Only scans start partitions, so a plan over a serial scan keeps its order and its thread.
        .with_round_robin_repartition(false)
        // All partitions probe one table, which saves repartitioning the larger side.
        .with_repartition_joins(false)
        // `QueryMemory` reserves the memory that a sort needs to merge its spill files.
        .with_sort_spill_reservation_bytes(0);
    let optimizer = &mut config.options_mut().optimizer;
    (
        optimizer.max_passes,
        optimizer.enable_aggregate_dynamic_filter_pushdown,
    ) = (1, false);
    config
}

impl Optimizer {
    pub(crate) fn new(environment: Arc<RuntimeEnv>) -> Self {
        Self {
            environment,
            planner: DefaultPhysicalPlanner::with_extension_planners(vec![Arc::new(
                BoundaryPlanner,
            )]),
            states: Mutex::default(),
        }
    }

    /// The operators for a logical plan, with up to this many partitions.
    pub(crate) async fn plan(
        &self,
        logical: &LogicalPlan,
        partitions: usize,
    ) -> Result<Operator, SqlError> {
        let state = Arc::clone(
            self.states
                .lock()
                .entry(partitions)
                .or_insert_with(|| Arc::new(self.state(partitions))),
        );
        let optimized = state.optimize(logical).map_err(from_datafusion)?;
        self.planner
            .create_physical_plan(&optimized, &*state)
            .await
            .map_err(from_datafusion)
    }

    fn state(&self, partitions: usize) -> SessionState {
        SessionStateBuilder::new()
            .with_config(config(partitions))
            .with_runtime_env(Arc::clone(&self.environment))
            .with_analyzer_rules(Vec::new())
            .with_optimizer_rules(vec![
                Arc::new(PushDownLimit::new()),
                Arc::new(SingleDistinctToGroupBy::new()),
                Arc::new(OptimizeProjections::new()),
            ])
            .with_physical_optimizer_rules(vec![
                Arc::new(OutputRequirements::new_add_mode()),
                Arc::new(JoinSelection::new()),
                Arc::new(Replace("spilling_joins", join::replacement)),
                Arc::new(EnsureRequirements::new()),
                Arc::new(CombinePartialFinalAggregate::new()),
                Arc::new(OutputRequirements::new_remove_mode()),
                Arc::new(ProjectionPushdown::new()),
                Arc::new(FilterPushdown::new_post_optimization()),
                Arc::new(SanityCheckPlan::new()),
                Arc::new(Replace("bounded_sorts", sort::replacement)),
            ])
            .build()
    }
}

/// A rule of this name that replaces single operators, inputs first.
#[derive(Debug)]
struct Replace(&'static str, fn(&Operator) -> Result<Option<Operator>>);

impl PhysicalOptimizerRule for Replace {
    fn optimize(&self, plan: Operator, _: &ConfigOptions) -> Result<Operator> {
        plan.transform_up(|own| Ok(self.1(&own)?.map_or(Transformed::no(own), Transformed::yes)))
            .data()
    }

    fn name(&self) -> &str {
        self.0
    }

    fn schema_check(&self) -> bool {
        true
    }
}
