//! [`Pruner`]: tells from the minimums, maximums and NULL counts of a chunk's file that a scan needs none of its rows.
//!
//! It judges the rows as they were cached. The reader still fetches those that have changed since.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, UInt64Array};
use arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::common::pruning::PruningStatistics;
use datafusion::common::{Column as ColumnName, ScalarValue};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{
    BinaryExpr, Column, IsNotNullExpr, IsNullExpr, Literal,
};
use datafusion::physical_expr::{PhysicalExpr, conjunction_opt};
use datafusion::physical_expr_common::physical_expr::snapshot_generation;
use datafusion::physical_optimizer::pruning::{PruningPredicate, PruningPredicateBuilder};
use parquet::arrow::arrow_reader::statistics::StatisticsConverter;
use pontoon_base::stack::with_stack;
use pontoon_bind::analysis::walk::is_volatile;
use pontoon_bind::tree::{CastKind, Expr};
use pontoon_plan::cost::comparison_of;
use pontoon_plan::eval::{NoRow, eval};
use pontoon_plan::node::TableScan;
use pontoon_types::arrow::{arrow_type, build_array};
use pontoon_types::registry::Comparison;

use super::chunk::Chunk;
use super::file::{ChunkFile, has_statistics};
use crate::vector::compare::{exactly_as, have_kernel};
use crate::vector::evaluate::{Evaluator, as_column};

type Condition = Arc<dyn PhysicalExpr>;

/// A longer AND or OR is cut off or left out, since DataFusion nests its operands.
const OPERANDS_MAX: usize = 32;

/// The conditions of one scan.
#[derive(Default)]
pub(crate) struct Pruner {
    tests: Vec<Test>,
    /// The scan's filter is among the tests. It joins them at the first file.
    has_filter: bool,
}

struct Test {
    condition: Condition,
    schema: SchemaRef,
    /// The position in the table of each field of `schema`.
    positions: Vec<usize>,
    /// The generation of a dynamic filter, and its predicate if that can be false.
    built: Option<(u64, Option<PruningPredicate>)>,
}

impl Pruner {
    /// Adds a condition over the table's columns at `positions`.
    pub(crate) fn add(&mut self, condition: Condition, schema: SchemaRef, positions: Vec<usize>) {
        self.tests.push(Test {
            condition,
            schema,
            positions,
            built: None,
        });
    }

    /// Whether no row of `chunk` satisfies the conditions. `evaluator` is that of the scan's filter.
    pub(crate) fn excludes(
        &mut self,
        chunk: &Chunk,
        scan: &TableScan,
        evaluator: &Evaluator,
    ) -> bool {
        let Some(file) = chunk.file() else {
            return false;
        };
        if !std::mem::replace(&mut self.has_filter, true)
            && let Some(condition) = all_of(&scan.filter, evaluator, 0)
        {
            let fields = evaluator
                .types
                .iter()
                .enumerate()
                .map(|(slot, oid)| Field::new(slot.to_string(), arrow_type(*oid), true));
            self.add(
                condition,
                Arc::new(Schema::new(Vec::from_iter(fields))),
                scan.positions.clone(),
            );
        }
        self.tests
            .iter_mut()
            .any(|test| test.excludes(file, chunk.len()))
    }
}

impl Test {
    fn excludes(&mut self, file: &ChunkFile, rows: usize) -> bool {
        let generation = snapshot_generation(&self.condition);
        if self
            .built
            .as_ref()
            .is_none_or(|(known, _)| *known != generation)
        {
            let predicate = PruningPredicateBuilder::new()
                .with_file_schema(Arc::clone(&self.schema))
                .try_build(Arc::clone(&self.condition));
            self.built = Some((
                generation,
                predicate.ok().filter(|predicate| !predicate.always_true()),
            ));
        }
        let Some((_, Some(predicate))) = &self.built else {
            return false;
        };
        predicate
            .prune(&FileStatistics {
                test: self,
                file,
                rows,
            })
            .is_ok_and(|kept| kept == [false])
    }
}

/// A condition that holds wherever all of `items` do.
fn all_of(items: &[Expr], evaluator: &Evaluator, depth: usize) -> Option<Condition> {
    conjunction_opt(
        items
            .iter()
            .filter_map(|item| implied_by(item, evaluator, depth + 1))
            .take(OPERANDS_MAX),
    )
}

/// A condition that holds wherever `expr` does, and that Arrow evaluates as PostgreSQL would.
fn implied_by(expr: &Expr, evaluator: &Evaluator, depth: usize) -> Option<Condition> {
    const DEPTH_MAX: usize = 4;
    match expr {
        _ if depth > DEPTH_MAX => None,
        Expr::And(items) => all_of(items, evaluator, depth),
        Expr::Or(items) if items.len() <= OPERANDS_MAX => {
            let items = items
                .iter()
                .map(|item| implied_by(item, evaluator, depth + 1))
                .collect::<Option<Vec<_>>>()?;
            items
                .into_iter()
                .reduce(|a, b| Arc::new(BinaryExpr::new(a, Operator::Or, b)))
        }
        Expr::IsNull {
            arg,
            negated: false,
        } => Some(Arc::new(IsNullExpr::new(column_of(arg, evaluator)?))),
        Expr::IsNull { arg, negated: true } => {
            Some(Arc::new(IsNotNullExpr::new(column_of(arg, evaluator)?)))
        }
        Expr::Call { args, .. } => {
            let ([left, right], operator) =
                (args.first_chunk()?, operator_of(comparison_of(expr)?));
            compared(left, operator, right, evaluator)
                .or_else(|| compared(right, operator.swap()?, left, evaluator))
        }
        _ => None,
    }
}

fn column_of(expr: &Expr, evaluator: &Evaluator) -> Option<Condition> {
    let slot = evaluator.slots.get(as_column(expr)?)?;
    has_statistics(&arrow_type(expr.ty().oid))
        .then(|| Arc::new(Column::new(&slot.to_string(), slot)) as _)
}

/// The comparison of a column with a constant.
fn compared(
    left: &Expr,
    operator: Operator,
    right: &Expr,
    evaluator: &Evaluator,
) -> Option<Condition> {
    let (column, a, b) = (column_of(left, evaluator)?, left.ty(), right.ty());
    if !have_kernel(a.oid, b.oid)
        || a.has_blanks()
        || b.has_blanks()
        || is_volatile(right)
        || !is_constant(right)
    {
        return None;
    }
    let value = eval(
        right,
        &NoRow,
        evaluator.cx.eval.as_ref(),
        &evaluator.cx.params,
    )
    .ok()?;
    let mut value = build_array(b.oid, std::iter::once(&value)).ok()?;
    if arrow_type(a.oid) != arrow_type(b.oid) {
        value = exactly_as(&value, &arrow_type(a.oid))
            .filter(|converted| *converted.data_type() == arrow_type(a.oid))?;
    }
    Some(Arc::new(BinaryExpr::new(
        column,
        operator,
        Arc::new(Literal::new(ScalarValue::try_from_array(&value, 0).ok()?)),
    )))
}

/// Whether an expression that is not volatile has one value for all rows, which no statement computes.
fn is_constant(expr: &Expr) -> bool {
    let mut holds = match expr {
        Expr::Const(..) | Expr::Param(..) => true,
        Expr::Call { .. } => true,
        Expr::Cast { kind, .. } => {
            matches!(
                kind,
                CastKind::Function(_) | CastKind::Binary | CastKind::InOut | CastKind::Typmod
            )
        }
        _ => false,
    };
    with_stack(|| expr.for_each_child(&mut |child| holds = holds && is_constant(child)));
    holds
}

fn operator_of(comparison: Comparison) -> Operator {
    match comparison {
        Comparison::Eq => Operator::Eq,
        Comparison::Ne => Operator::NotEq,
        Comparison::Lt => Operator::Lt,
        Comparison::Le => Operator::LtEq,
        Comparison::Gt => Operator::Gt,
        Comparison::Ge => Operator::GtEq,
    }
}

struct FileStatistics<'a> {
    test: &'a Test,
    file: &'a ChunkFile,
    rows: usize,
}

impl FileStatistics<'_> {
    fn of(&self, column: &ColumnName) -> Option<StatisticsConverter<'_>> {
        self.file.statistics(
            *self
                .test
                .positions
                .get(self.test.schema.index_of(column.name()).ok()?)?,
        )
    }
}

impl PruningStatistics for FileStatistics<'_> {
    fn min_values(&self, column: &ColumnName) -> Option<ArrayRef> {
        self.of(column)?.row_group_mins(self.file.row_groups()).ok()
    }

    fn max_values(&self, column: &ColumnName) -> Option<ArrayRef> {
        self.of(column)?
            .row_group_maxes(self.file.row_groups())
            .ok()
    }

    fn num_containers(&self) -> usize {
        1
    }

    fn null_counts(&self, column: &ColumnName) -> Option<ArrayRef> {
        Some(Arc::new(
            self.of(column)?
                .row_group_null_counts(self.file.row_groups())
                .ok()?,
        ))
    }

    fn row_counts(&self) -> Option<ArrayRef> {
        Some(Arc::new(UInt64Array::from(vec![self.rows as u64])))
    }

    fn contained(&self, _: &ColumnName, _: &HashSet<ScalarValue>) -> Option<BooleanArray> {
        None
    }
}
