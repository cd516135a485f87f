//! [`JoinExec`]: DataFusion's hash join or nested loop join within the query memory.
//!
//! It buffers the *build* side, DataFusion's left. If that fits, all partitions of the *probe* side share one table
//! of it, and start only then, so that their scans have its keys as dynamic filters. Otherwise one partition sorts
//! both sides and merges them, which spills. It therefore promises no order and no partitioning.

use std::fmt;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::compute::SortOptions;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{
    DataFusionError, JoinSide, JoinType, NullEquality, Result, internal_err, project_schema,
};
use datafusion::config::ConfigOptions;
use datafusion::execution::memory_pool::{
    MemoryConsumer, MemoryLimit, MemoryReservation, UnboundedMemoryPool,
};
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::expressions::{Column, lit};
use datafusion::physical_expr::utils::reassign_expr_columns;
use datafusion::physical_expr::{Distribution, LexOrdering, PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::execution_plan::apply_expression_roots;
use datafusion::physical_plan::filter_pushdown::{
    ChildFilterDescription, FilterDescription, FilterPushdownPhase,
};
use datafusion::physical_plan::joins::utils::{JoinFilter, JoinOn, build_join_schema};
use datafusion::physical_plan::joins::{
    CrossJoinExec, HashJoinExec, NestedLoopJoinExec, PartitionMode, SortMergeJoinExec,
};
use datafusion::physical_plan::projection::{
    EmbeddedProjection, ProjectionExec, try_embed_projection,
};
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, InputDistributionRequirements, PlanProperties,
};
use futures::future::{BoxFuture, Shared};
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, stream};
use parking_lot::Mutex;

use super::custom::{Batches, Handover, Operator, lazily, partitions_of, unordered};
use super::key_set::{KeySet, range_of};
use super::sort::bounded;
use crate::memory::try_hold;
use crate::vector::batch_size::{
    BATCH_ROWS, bytes_of, context_with, row_bytes_max, rows_per_batch, with_first_batch,
};

/// The memory of a hash table, with its dynamic filters, for each row.
const TABLE_BYTES_PER_ROW: usize = 48;
/// DataFusion copies the build side into one batch, whose columns have offsets of 31 bits.
const COLUMN_BYTES_MAX: usize = 1 << 30;
/// An array of row numbers replaces the hash table of one integer key, if it has at most this many for each row.
const ARRAY_SLOTS_PER_ROW_MAX: u64 = 16;
/// A small array may be sparser: its memory is not fresh from the system, which clears it page by page.
const SMALL_ARRAY_SLOTS: u64 = 1 << 17;

/// The replacement for one of DataFusion's joins.
pub(crate) fn replacement(operator: &Operator) -> Result<Option<Operator>> {
    let (on, filter, kind, projection) = if let Some(join) = operator.downcast_ref::<HashJoinExec>()
    {
        (
            join.on.clone(),
            join.filter.clone(),
            join.join_type,
            join.projection.as_deref(),
        )
    } else if let Some(join) = operator.downcast_ref::<NestedLoopJoinExec>() {
        (
            Vec::new(),
            join.filter().cloned(),
            *join.join_type(),
            join.projection().as_deref(),
        )
    } else if operator.is::<CrossJoinExec>() {
        (Vec::new(), None, JoinType::Inner, None)
    } else {
        return Ok(None);
    };
    let drops_probe_rows = matches!(
        kind,
        JoinType::Inner
            | JoinType::Left
            | JoinType::LeftSemi
            | JoinType::LeftAnti
            | JoinType::RightSemi
    );
    let key_sets = on
        .iter()
        .filter(|_| drops_probe_rows)
        .map(|(_, key)| KeySet::new(Arc::clone(key)))
        .collect();
    let conditions = Arc::new(Conditions {
        on,
        filter,
        kind,
        drops_probe_rows,
        key_sets,
    });
    Ok(Some(Arc::new(JoinExec::new(
        operator.children().into_iter().cloned().collect(),
        conditions,
        projection.map(<[usize]>::to_vec),
    )?)))
}

#[derive(Debug)]
struct Conditions {
    on: JoinOn,
    filter: Option<JoinFilter>,
    kind: JoinType,
    /// A probe row without a match has no effect.
    drops_probe_rows: bool,
    /// One for each key, or none.
    key_sets: Vec<KeySet>,
}

type SharedBuild = Shared<BoxFuture<'static, Result<Arc<BuildSide>, Arc<DataFusionError>>>>;

#[derive(Clone)]
pub(crate) struct JoinExec {
    build: Operator,
    probe: Operator,
    conditions: Arc<Conditions>,
    projection: Option<Vec<usize>>,
    properties: Arc<PlanProperties>,
    /// The build side and the partitions that have taken it. The last one removes it, so that it ends with them.
    started: Arc<Mutex<(Option<SharedBuild>, usize)>>,
}

enum BuildSide {
    /// No row, and no result either.
    Empty,
    InMemory(Table),
    /// All its batches, until a partition takes them.
    TooLarge(Mutex<Option<Batches>>),
}

struct Table {
    /// DataFusion's join, and the input for its probe side.
    join: Operator,
    probe: Handover,
    row_bytes: usize,
    is_array: bool,
    _reservation: MemoryReservation,
}

impl JoinExec {
    fn new(
        inputs: Vec<Operator>,
        conditions: Arc<Conditions>,
        projection: Option<Vec<usize>>,
    ) -> Result<Self> {
        let Ok([build, probe]) = <[Operator; 2]>::try_from(inputs) else {
            return internal_err!("a join lacks an input");
        };
        let all = Arc::new(build_join_schema(&build.schema(), &probe.schema(), &conditions.kind).0);
        let properties = unordered(
            project_schema(&all, projection.as_ref())?,
            partitions_of(&probe),
        );
        Ok(Self {
            build,
            probe,
            conditions,
            projection,
            properties,
            started: Arc::default(),
        })
    }

    /// The name of the build side's first key.
    pub(crate) fn build_key(&self) -> Option<&str> {
        self.conditions
            .on
            .first()?
            .0
            .downcast_ref::<Column>()
            .map(Column::name)
    }

    fn shared_build(&self, context: &Arc<TaskContext>) -> SharedBuild {
        let mut started = self.started.lock();
        let own = || Self {
            started: Arc::default(),
            ..self.clone()
        };
        let build = started.0.take().unwrap_or_else(|| {
            own()
                .read_build(Arc::clone(context))
                .map_ok(Arc::new)
                .map_err(Arc::new)
                .boxed()
                .shared()
        });
        started.1 += 1;
        started.0 = (started.1 < partitions_of(&self.probe)).then(|| build.clone());
        build
    }

    async fn read_build(self, context: Arc<TaskContext>) -> Result<BuildSide> {
        let (pool, mut input) = (
            context.memory_pool(),
            self.build.execute(0, Arc::clone(&context))?,
        );
        let memory_max = if let MemoryLimit::Finite(bytes) = pool.memory_limit() {
            bytes
        } else {
            usize::MAX
        };
        let (reservation, mut batches, mut total) = (
            MemoryConsumer::new("build side").register(pool),
            Vec::new(),
            0,
        );
        while let Some(batch) = input.try_next().await? {
            let (bytes, rows) = (bytes_of(&batch), batch.num_rows());
            batches.extend((rows > 0).then_some(batch));
            total += bytes;
            if total > COLUMN_BYTES_MAX
                || !try_hold(&reservation, bytes + rows * TABLE_BYTES_PER_ROW, memory_max)
            {
                return Ok(BuildSide::TooLarge(Mutex::new(Some(
                    stream::iter(batches).map(Ok).chain(input).boxed(),
                ))));
            }
        }
        let Conditions {
            on,
            drops_probe_rows,
            key_sets,
            ..
        } = &*self.conditions;
        if batches.is_empty() && *drops_probe_rows {
            super::received::release_inputs(&self.probe);
            return Ok(BuildSide::Empty);
        }
        let mut is_array = false;
        for (at, (key, _)) in on.iter().enumerate() {
            let keys = batches
                .iter()
                .map(|batch| key.evaluate(batch)?.into_array(batch.num_rows()))
                .collect::<Result<Vec<ArrayRef>>>()?;
            key_sets.get(at).map(|set| set.fill(&keys)).transpose()?;
            let rows: u64 = keys.iter().map(|part| part.len() as u64).sum();
            let slots = range_of(&keys)
                .filter(|_| on.len() == 1)
                .map(|range| range.end().abs_diff(*range.start()));
            let slots = slots
                .filter(|slots| *slots <= SMALL_ARRAY_SLOTS.max(rows * ARRAY_SLOTS_PER_ROW_MAX))
                .and_then(|slots| usize::try_from(slots).ok());
            is_array = slots
                .is_some_and(|slots| try_hold(&reservation, slots * size_of::<u32>(), memory_max));
        }
        let row_bytes = batches.iter().map(row_bytes_max).max().unwrap_or(0);
        let (probe, probed) =
            Handover::new(unordered(self.probe.schema(), partitions_of(&self.probe)));
        let join = self.in_memory(
            Handover::of(self.build.schema(), stream::iter(batches).map(Ok).boxed()),
            probed,
        )?;
        Ok(BuildSide::InMemory(Table {
            join,
            probe,
            row_bytes,
            is_array,
            _reservation: reservation,
        }))
    }

    fn in_memory(&self, build: Operator, probe: Operator) -> Result<Operator> {
        let (
            Conditions {
                on, filter, kind, ..
            },
            projection,
        ) = (&*self.conditions, self.projection.clone());
        Ok(match on.is_empty() {
            true => Arc::new(NestedLoopJoinExec::try_new(
                build,
                probe,
                filter.clone(),
                kind,
                projection,
            )?),
            false => Arc::new(HashJoinExec::try_new(
                build,
                probe,
                on.clone(),
                filter.clone(),
                kind,
                projection,
                PartitionMode::CollectLeft,
                NullEquality::NullEqualsNothing,
                false,
            )?),
        })
    }

    async fn probe_table(
        &self,
        table: &Table,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let (probe_bytes, batches) =
            with_first_batch(self.probe.execute(partition, Arc::clone(&context))?.boxed()).await?;
        let rows = rows_per_batch(table.row_bytes + probe_bytes);
        // A nested loop join pairs a row with a whole probe batch, whatever its own batch size.
        table.probe.put(
            partition,
            batches
                .map_ok(move |batch| stream::iter(slices(batch, rows)))
                .try_flatten()
                .boxed(),
        );
        let mut config = context.session_config().clone().with_batch_size(rows);
        if table.is_array {
            config
                .options_mut()
                .execution
                .perfect_hash_join_min_key_density = 0.0;
        }
        // The table is reserved already. Refused memory, a nested loop join would run its build side again and
        // lose rows of outer joins (apache/datafusion #24676, #24745).
        let environment = RuntimeEnv {
            memory_pool: Arc::new(UnboundedMemoryPool::default()),
            ..RuntimeEnv::clone(&context.runtime_env())
        };
        table
            .join
            .execute(partition, context_with(config, Arc::new(environment)))
    }

    /// Joins all partitions by sorting. Without keys, both sides are one run of equal keys.
    async fn merge(&self, build: Batches, context: Arc<TaskContext>) -> Result<Batches> {
        let Conditions {
            on, filter, kind, ..
        } = &*self.conditions;
        let probe = CoalescePartitionsExec::new(Arc::clone(&self.probe))
            .execute(0, Arc::clone(&context))?;
        let ((build_bytes, build), (probe_bytes, probe)) = (
            with_first_batch(build).await?,
            with_first_batch(probe.boxed()).await?,
        );
        let sorted = |input: Operator, keys: Vec<&Arc<dyn PhysicalExpr>>| match LexOrdering::new(
            keys.into_iter().cloned().map(PhysicalSortExpr::new_default),
        ) {
            Some(order) => bounded(Arc::new(SortExec::new(order, input))),
            None => Ok(input),
        };
        let build = sorted(
            Handover::of(self.build.schema(), build),
            on.iter().map(|(key, _)| key).collect(),
        )?;
        let probe = sorted(
            Handover::of(self.probe.schema(), probe),
            on.iter().map(|(_, key)| key).collect(),
        )?;
        let on = if on.is_empty() {
            vec![(lit(true), lit(true))]
        } else {
            on.clone()
        };
        let options = vec![SortOptions::default(); on.len()];
        let join = SortMergeJoinExec::try_new(
            build,
            probe,
            on,
            filter.as_ref().map(with_left_columns_first).transpose()?,
            *kind,
            options,
            NullEquality::NullEqualsNothing,
        )?;
        let config = context
            .session_config()
            .clone()
            .with_batch_size(rows_per_batch(build_bytes + probe_bytes));
        let batches = join.execute(0, context_with(config, context.runtime_env()))?;
        Ok(match self.projection.clone() {
            Some(positions) => batches
                .map(move |batch| Ok(batch?.project(&positions)?))
                .boxed(),
            None => batches.boxed(),
        })
    }
}

/// DataFusion's merge join passes the columns in this order, whatever the filter says.
fn with_left_columns_first(filter: &JoinFilter) -> Result<JoinFilter> {
    let mut columns = Vec::from_iter(filter.column_indices().iter().cloned().enumerate());
    columns.sort_by_key(|(_, column)| column.side == JoinSide::Right);
    let (order, columns): (Vec<_>, Vec<_>) = columns.into_iter().unzip();
    let schema = Arc::new(filter.schema().project(&order)?);
    Ok(JoinFilter::new(
        reassign_expr_columns(Arc::clone(filter.expression()), &schema)?,
        columns,
        schema,
    ))
}

fn slices(batch: RecordBatch, rows: usize) -> impl Iterator<Item = Result<RecordBatch>> {
    let rows = if rows < BATCH_ROWS {
        rows
    } else {
        batch.num_rows().max(1)
    };
    (0..batch.num_rows())
        .step_by(rows)
        .map(move |start| Ok(batch.slice(start, rows.min(batch.num_rows() - start))))
}

impl EmbeddedProjection for JoinExec {
    fn with_projection(&self, projection: Option<Vec<usize>>) -> Result<Self> {
        let projection = match (projection, &self.projection) {
            (Some(outer), Some(inner)) => Some(
                outer
                    .into_iter()
                    .filter_map(|at| inner.get(at).copied())
                    .collect(),
            ),
            (outer, inner) => outer.or_else(|| inner.clone()),
        };
        Self::new(
            vec![Arc::clone(&self.build), Arc::clone(&self.probe)],
            Arc::clone(&self.conditions),
            projection,
        )
    }
}

impl fmt::Debug for JoinExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl DisplayAs for JoinExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Conditions {
            on, filter, kind, ..
        } = &*self.conditions;
        let on = Vec::from_iter(
            on.iter()
                .map(|(build, probe)| format!("({build}, {probe})")),
        )
        .join(", ");
        write!(f, "{}: join_type={kind:?}, on=[{on}]", self.name())?;
        filter
            .iter()
            .try_for_each(|filter| write!(f, ", filter={}", filter.expression()))
    }
}

impl ExecutionPlan for JoinExec {
    fn name(&self) -> &'static str {
        "JoinExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Operator> {
        vec![&self.build, &self.probe]
    }

    fn input_distribution_requirements(&self) -> InputDistributionRequirements {
        InputDistributionRequirements::new(vec![
            Distribution::SinglePartition,
            Distribution::UnspecifiedDistribution,
        ])
    }

    fn apply_expressions(
        &self,
        f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        let keys = self
            .conditions
            .on
            .iter()
            .flat_map(|(build, probe)| [build, probe]);
        apply_expression_roots(
            keys.chain(self.conditions.filter.iter().map(JoinFilter::expression)),
            f,
        )
    }

    fn with_new_children(self: Arc<Self>, inputs: Vec<Operator>) -> Result<Operator> {
        Ok(Arc::new(Self::new(
            inputs,
            Arc::clone(&self.conditions),
            self.projection.clone(),
        )?))
    }

    fn try_swapping_with_projection(
        &self,
        projection: &ProjectionExec,
    ) -> Result<Option<Operator>> {
        try_embed_projection(projection, self)
    }

    /// A filter goes to the side that has its columns, which their names identify, unless the join pads that side.
    fn gather_filters_for_pushdown(
        &self,
        _: FilterPushdownPhase,
        filters: Vec<Arc<dyn PhysicalExpr>>,
        _: &ConfigOptions,
    ) -> Result<FilterDescription> {
        let Conditions { kind, key_sets, .. } = &*self.conditions;
        let side = |input, is_padded| match is_padded {
            true => Ok(ChildFilterDescription::all_unsupported(&filters)),
            false => ChildFilterDescription::from_child(&filters, input),
        };
        let own = key_sets
            .iter()
            .map(|set| Arc::new(set.clone()) as _)
            .collect();
        Ok(FilterDescription::new()
            .with_child(side(
                &self.build,
                matches!(kind, JoinType::Right | JoinType::Full),
            )?)
            .with_child(
                side(&self.probe, matches!(kind, JoinType::Left | JoinType::Full))?
                    .with_self_filters(own),
            ))
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let (own, build) = (self.clone(), self.shared_build(&context));
        let batches = lazily(async move {
            let build = build.await.map_err(DataFusionError::Shared)?;
            let batches = match &*build {
                BuildSide::InMemory(table) => {
                    own.probe_table(table, partition, context).await?.boxed()
                }
                BuildSide::TooLarge(all) if let Some(all) = { all.lock().take() } => {
                    own.merge(all, context).await?
                }
                BuildSide::TooLarge(_) | BuildSide::Empty => stream::empty().boxed(),
            };
            // The stream keeps the table and its reservation.
            Ok(batches.inspect(move |_| _ = &build))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            self.schema(),
            batches,
        )))
    }
}
