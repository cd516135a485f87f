//! NOT NULL, CHECK and the constraints of domains.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::bind_stored_expression;
use pontoon_bind::definitions::stored::{called_functions, check_executable, table_columns};
use pontoon_bind::tree::{ColId, Expr};
use pontoon_catalog::desc::TableDesc;
use pontoon_plan::eval::{Row, eval};
use pontoon_types::order::compare::are_identical;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, record};

use crate::context::{BoundCheck, ExecContext};

/// A row with one value per column of its table, as the input of an expression whose column ids are the
/// columns' positions in the table.
pub struct ByPosition<'a>(pub &'a [Datum]);

impl Row for ByPosition<'_> {
    fn column(&self, id: ColId) -> Option<Datum> {
        self.0.get(id.0 as usize).cloned()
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
                functions: called_functions(&cast),
                condition: Expr::Row(vec![cast], None),
                column: Some(position as usize),
            });
        }
    }
    for check in &table.checks {
        let condition = bind_text(&check.expr, table, cx)?;
        checks.push(BoundCheck {
            name: check.name.clone(),
            functions: called_functions(&condition),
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

/// Fails if `row`, which has a value for each of `table.columns`, violates NOT NULL, CHECK or its partition bound.
pub fn check_row(
    table: &Arc<TableDesc>,
    checks: &[BoundCheck],
    row: &[Datum],
    cx: &ExecContext,
) -> Result<(), SqlError> {
    check_change(table, checks, (None, row), cx)
}

/// Whether a new row has the value of the old one at a position.
fn stays(at: usize, (old, row): (Option<&[Datum]>, &[Datum])) -> bool {
    old.and_then(|old| old.get(at).zip(row.get(at)))
        .is_some_and(|(old, new)| are_identical(old, new))
}

/// Tests the domains of the changed values whose positions are `chosen`.
pub(super) fn check_domains(
    checks: &[BoundCheck],
    (old, row): (Option<&[Datum]>, &[Datum]),
    chosen: impl Fn(usize) -> bool,
    cx: &ExecContext,
) -> Result<(), SqlError> {
    checks
        .iter()
        .filter(|own| {
            own.column
                .is_some_and(|at| chosen(at) && !stays(at, (old, row)))
        })
        .try_for_each(|own| eval(&own.condition, &ByPosition(row), &*cx.eval, &[]).map(drop))
}

/// [`check_row`] for a row that may replace an `old` one. A value that stays need not satisfy its domain, which may
/// have gained a NOT VALID constraint.
pub(crate) fn check_change(
    table: &Arc<TableDesc>,
    checks: &[BoundCheck],
    (old, row): (Option<&[Datum]>, &[Datum]),
    cx: &ExecContext,
) -> Result<(), SqlError> {
    // The statement has not named this table if it is a partition, a child, or the target of a cascade.
    for check in checks.iter().filter(|own| !own.functions.is_empty()) {
        check_executable(&check.functions, &cx.catalog.rights(cx.eval.current_role()))?;
    }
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
    for check in checks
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
