//! [`RowCompleter`]: the one step between the values of a statement and a row that may be stored. In PostgreSQL's
//! order it computes the generated columns, and tests policies, domains, NOT NULL, CHECK and the partition's bound.
//!
//! Invariant: every row that INSERT, UPDATE, MERGE or the action of a foreign key writes has passed that step, on
//! each path. Loads bring their generated values, and pass [`RowRules::check`].

use std::sync::{Arc, OnceLock};

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::bind_stored_expression;
use pontoon_bind::definitions::stored::{
    called_functions, check_executable, position_columns, table_columns,
};
use pontoon_bind::queries::table_tree::TableTree;
use pontoon_bind::tree::{ColId, Expr, RowTests};
use pontoon_catalog::desc::{ColumnDesc, TableDesc};
use pontoon_catalog::types::function::functions_in;
use pontoon_plan::eval::{Row, eval};
use pontoon_types::order::compare::are_identical;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, record};

use super::insert::project;
use crate::context::ExecContext;
use crate::rows::{Env, Executor, Subqueries};

/// A row with one value per column of its table, as the input of an expression whose column ids are the
/// columns' positions in the table.
pub struct ByPosition<'a>(pub &'a [Datum]);

impl Row for ByPosition<'_> {
    fn column(&self, id: ColId) -> Option<Datum> {
        self.0.get(id.0 as usize).cloned()
    }
}

/// A CHECK constraint bound to the table's columns, with their positions as column ids.
#[derive(Debug)]
pub struct BoundCheck {
    /// Its name.
    pub name: String,
    /// The condition.
    pub condition: Expr,
    /// For the constraints of a domain, the position of its column.
    pub column: Option<usize>,
}

/// The bound definitions of one version of a table that each of its rows must follow.
#[derive(Debug, Default)]
pub(crate) struct BoundRules {
    /// The position and the expression of each generated column.
    generated: Vec<(usize, Expr)>,
    checks: Vec<BoundCheck>,
    /// The user-defined functions and operators of the checks.
    functions: Vec<Oid>,
}

impl BoundRules {
    pub(crate) fn bind(table: &Arc<TableDesc>, cx: &ExecContext) -> Result<Self, SqlError> {
        let checks = bind_checks(table, cx)?;
        let stored = cx.for_stored_expressions();
        Ok(Self {
            generated: stored
                .bind(|binder| binder.generated_values(table, &position_columns(table)))?,
            functions: checks
                .iter()
                .flat_map(|check| called_functions(&check.condition))
                .collect(),
            checks,
        })
    }
}

/// A table that a statement writes, or a view with INSTEAD OF triggers, with its rules.
pub struct RowRules {
    pub(crate) desc: Arc<TableDesc>,
    /// `None` if it has no generated column, CHECK or domain.
    bound: Option<Arc<BoundRules>>,
}

/// Computes the values of generated columns, which are given by position.
pub fn generate(
    columns: &[(usize, Expr)],
    row: &mut [Datum],
    cx: &dyn EvalContext,
) -> Result<(), SqlError> {
    for (position, expr) in columns {
        let value = eval(expr, &ByPosition(row), cx, &[])?;
        if let Some(place) = row.get_mut(*position) {
            *place = value;
        }
    }
    Ok(())
}

/// Completes and tests the new rows of one statement.
pub(crate) struct RowCompleter {
    /// The tree whose positions the tests have, if they are not those of the written table.
    tree: Option<Arc<TableTree>>,
    /// Runs the subqueries of the tests.
    executor: OnceLock<Arc<Executor>>,
}

impl RowCompleter {
    pub(crate) fn new(tree: Option<Arc<TableTree>>) -> Self {
        Self {
            tree,
            executor: OnceLock::new(),
        }
    }

    /// Takes a row, which may replace an `old` one, up to its write.
    pub(crate) async fn complete(
        &self,
        table: &RowRules,
        old: Option<&[Datum]>,
        row: &mut [Datum],
        tests: &RowTests,
        cx: &ExecContext,
    ) -> Result<(), SqlError> {
        generate(table.generated(), row, cx.eval.as_ref())?;
        if let Some(policies) = &tests.policies {
            Box::pin(self.test(policies, tests, &table.desc, row, cx)).await?;
        }
        table.check(old, row, cx)
    }

    /// Tests the CHECK OPTIONs of views. A writer with triggers does so after the write.
    pub(crate) async fn check_options(
        &self,
        table: &TableDesc,
        row: &[Datum],
        tests: &RowTests,
        cx: &ExecContext,
    ) -> Result<(), SqlError> {
        for option in &tests.check_options {
            Box::pin(self.test(option, tests, table, row, cx)).await?;
        }
        Ok(())
    }

    /// [`Self::complete`] and [`Self::check_options`], for a row that waits for its batch.
    pub(crate) async fn finish(
        &self,
        table: &RowRules,
        old: Option<&[Datum]>,
        row: &mut [Datum],
        tests: &RowTests,
        cx: &ExecContext,
    ) -> Result<(), SqlError> {
        self.complete(table, old, row, tests, cx).await?;
        self.check_options(&table.desc, row, tests, cx).await
    }

    async fn test(
        &self,
        test: &Expr,
        tests: &RowTests,
        table: &TableDesc,
        row: &[Datum],
        cx: &ExecContext,
    ) -> Result<(), SqlError> {
        let (slots, values) = project(&tests.row, &self.widened(table, row)?);
        let env = Env::new(&slots, &values, None);
        let executor = self.executor.get_or_init(|| Executor::new(cx.clone()));
        let results = Subqueries::of([test]).run(executor, &env).await?;
        eval(test, &env.with(&results), cx.eval.as_ref(), &cx.params).map(drop)
    }

    /// A row of a table with the positions of the statement: those of the tree, if it has one.
    pub(super) fn widened(&self, table: &TableDesc, row: &[Datum]) -> Result<Vec<Datum>, SqlError> {
        let Some(tree) = &self.tree else {
            return Ok(row.to_vec());
        };
        let (mut wide, oid) = (vec![Datum::Null; tree.width()], Datum::Oid(table.oid));
        let positions = tree.member(table.oid)?.1.tree_positions.iter().copied();
        for (value, at) in row
            .iter()
            .zip(positions)
            .chain([(&oid, Some(tree.oid_position()))])
        {
            if let Some(place) = at.and_then(|at| wide.get_mut(at)) {
                place.clone_from(value);
            }
        }
        Ok(wide)
    }
}

/// Binds the domains of a table's columns, and its CHECK constraints.
pub fn bind_checks(table: &Arc<TableDesc>, cx: &ExecContext) -> Result<Vec<BoundCheck>, SqlError> {
    let (stored, mut checks) = (cx.for_stored_expressions(), Vec::new());
    for (position, column) in (0..).zip(&table.columns) {
        if let Some(domain) = column.domain {
            // The cast raises its own error on a violation. It is wrapped in `ROW(...)` so that the value
            // `false` of a boolean domain does not count as a failed check.
            let cast = stored.bind(|binder| {
                binder.cast_to_domain(Expr::Column(ColId(position), column.ty), domain)
            })?;
            checks.push(BoundCheck {
                name: String::new(),
                condition: Expr::Row(vec![cast], None),
                column: Some(position as usize),
            });
        }
    }
    for check in table.checks.iter().filter(|check| !check.is_unenforced) {
        let condition = bind_text(&check.expr, table, cx)?;
        checks.push(BoundCheck {
            name: check.name.clone(),
            condition,
            column: None,
        });
    }
    Ok(checks)
}

/// Binds a stored expression to a table's columns.
fn bind_text(text: &str, table: &TableDesc, cx: &ExecContext) -> Result<Expr, SqlError> {
    let columns = table_columns(&table.columns);
    bind_stored_expression(&cx.for_stored_expressions(), text, &columns)
}

fn check_index_functions(table: &TableDesc, cx: &ExecContext) -> Result<(), SqlError> {
    let of_indexes = table.indexes.iter().flat_map(|index| index.all_sql());
    let called = of_indexes.flat_map(|sql| functions_in(&sql.text));
    match Vec::from_iter(called.map(|(oid, _)| oid)).as_slice() {
        [] => Ok(()),
        called => check_executable(called, &cx.catalog.rights(cx.eval.current_role())),
    }
}

/// Whether a new row has the value of the old one at a position.
fn stays(at: usize, (old, row): (Option<&[Datum]>, &[Datum])) -> bool {
    old.and_then(|old| old.get(at).zip(row.get(at)))
        .is_some_and(|(old, new)| are_identical(old, new))
}

impl RowRules {
    /// Fails unless the current role may execute the functions of the table's checks and indexes. The
    /// statement has not named the table if that is a partition, a child, or the target of a cascade.
    pub fn of(table: &Arc<TableDesc>, cx: &ExecContext) -> Result<Self, SqlError> {
        if !cx.catalog.functions.is_empty() {
            check_index_functions(table, cx)?;
        }
        let has_rule = |column: &ColumnDesc| column.domain.is_some() || column.generated.is_some();
        if table.checks.is_empty() && !table.columns.iter().any(has_rule) {
            return Ok(Self::for_deletes(table));
        }
        // The cache knows a table by its storage, and a view has none.
        let bound = match table.view {
            Some(_) => Arc::new(BoundRules::bind(table, cx)?),
            None => cx.node_resources.rules(table, cx)?,
        };
        if !bound.functions.is_empty() {
            check_executable(&bound.functions, &cx.catalog.rights(cx.eval.current_role()))?;
        }
        Ok(Self {
            desc: Arc::clone(table),
            bound: Some(bound),
        })
    }

    /// A table that gets no new row.
    pub(crate) fn for_deletes(table: &Arc<TableDesc>) -> Self {
        Self {
            desc: Arc::clone(table),
            bound: None,
        }
    }

    pub(super) fn generated(&self) -> &[(usize, Expr)] {
        self.bound.as_ref().map_or(&[], |bound| &bound.generated)
    }

    fn checks(&self) -> &[BoundCheck] {
        self.bound.as_ref().map_or(&[], |bound| &bound.checks)
    }

    /// Tests the domains of the changed values whose positions are `chosen`.
    pub(super) fn check_domains(
        &self,
        old: Option<&[Datum]>,
        row: &[Datum],
        chosen: impl Fn(usize) -> bool,
        cx: &ExecContext,
    ) -> Result<(), SqlError> {
        self.checks()
            .iter()
            .filter(|own| {
                own.column
                    .is_some_and(|at| chosen(at) && !stays(at, (old, row)))
            })
            .try_for_each(|own| eval(&own.condition, &ByPosition(row), &*cx.eval, &[]).map(drop))
    }

    /// Fails if a row, which has a value for each of the table's columns, violates NOT NULL, CHECK, a domain or its
    /// partition's bound. A value that it keeps from `old` need not satisfy its domain, which may have gained a NOT
    /// VALID constraint.
    pub fn check(
        &self,
        old: Option<&[Datum]>,
        row: &[Datum],
        cx: &ExecContext,
    ) -> Result<(), SqlError> {
        let table = &self.desc;
        for (value, column) in row.iter().zip(&table.columns) {
            // attnum 0 is the hidden row id.
            if column.not_null && !column.dropped && column.attnum != 0 && value.is_null() {
                let mut error = SqlError::new(
                SqlState::NOT_NULL_VIOLATION,
                format!(
                    "null value in column \"{}\" of relation \"{}\" violates not-null constraint",
                    column.name, table.name
                ),
            )
            .with_detail(failing_row(table, row, cx.eval.as_ref()));
                error.0.schema = Some(table.schema_name.clone());
                error.0.table = Some(table.name.clone());
                error.0.column = Some(column.name.clone());
                return Err(error);
            }
        }
        for check in self
            .checks()
            .iter()
            .filter(|own| !own.column.is_some_and(|at| stays(at, (old, row))))
        {
            let holds = eval(&check.condition, &ByPosition(row), cx.eval.as_ref(), &[])?;
            if matches!(holds, Datum::Bool(false)) {
                return Err(SqlError::new(
                    SqlState::CHECK_VIOLATION,
                    format!(
                        "new row for relation \"{}\" violates check constraint \"{}\"",
                        table.name, check.name
                    ),
                )
                .with_detail(failing_row(table, row, cx.eval.as_ref()))
                .with_constraint(&table.schema_name, &table.name, &check.name));
            }
        }
        super::partition::check_bounds(table, row, cx)
    }
}

/// The error detail "Failing row contains (...)."
pub(super) fn failing_row(table: &TableDesc, row: &[Datum], eval: &dyn EvalContext) -> String {
    let value = |position: usize| row.get(position).unwrap_or(&Datum::Null);
    record::failing_row(
        table
            .live_columns()
            .map(|(at, column)| (column.ty, value(at))),
        eval,
    )
}

/// Whether new values at these positions may change a unique key, also through a generated column.
pub(crate) fn changes_unique_key(
    table: &TableDesc,
    assigned: impl IntoIterator<Item = usize>,
) -> bool {
    let is_unique = |position| {
        let mut unique = table.indexes.iter().filter(|index| index.is_unique());
        table.storage_key.contains(&position) || unique.any(|index| index.depends_on(position))
    };
    let mut assigned = assigned.into_iter().peekable();
    let generated = table
        .live_columns()
        .filter(|(_, column)| column.generated.is_some());
    assigned.peek().is_some() && assigned.chain(generated.map(|(at, _)| at)).any(is_unique)
}
