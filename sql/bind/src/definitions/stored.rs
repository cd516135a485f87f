//! Expressions that the catalog stores as text: defaults, checks, generated columns, indexes. They are
//! stored in *canonical form*, the text that `deparse` prints for the bound expression, and bound again where
//! they are used. In a committed descriptor that text has [references](pontoon_catalog::stored_sql::column_reference) in place
//! of the names of columns.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_catalog::access::rights::Rights;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{ColumnDesc, TableDesc};
use pontoon_catalog::stored_sql::column_reference::{column_reference, field_reference};
use pontoon_types::{Datum, Oid, PgType};
use sqlparser::ast::{Expr as Ast, Value};

use super::deparse::{deparse, deparse_spelled, identifier};
use super::index::is_indexable;
use super::view_text::{TextEdits, ViewEdits};
use crate::context::{BindContext, Binder};
use crate::expressions::coerce::Assignee;
use crate::state::recording::Recording;
use crate::tree::{ColId, Column, Derivation, Expr};

/// Binds a stored expression (a check, a generated column) against the columns of its table. The caller
/// assigns their column ids.
pub fn bind_stored_expression(
    cx: &BindContext<'_>,
    sql: &str,
    columns: &[Column],
) -> Result<Expr, SqlError> {
    let ast = pontoon_parse::expression(sql)?;
    let bound = Binder::new(cx)
        .in_stored_sql(|binder| binder.over_columns(&ast, "", columns, "stored expressions"));
    bound.map_err(without_position)
}

/// A canonical expression over `columns` with references in place of the names of attributes, and of the columns if
/// they are those of a `table`.
pub fn with_references(
    cx: &BindContext<'_>,
    sql: &str,
    table: Option<Oid>,
    columns: &[ColumnDesc],
) -> Result<String, SqlError> {
    let mut binder = Binder::new(cx).without_folding();
    binder.recording = Recording::Edits(ViewEdits::of(sql));
    binder.over_columns(
        &pontoon_parse::stored_expression(sql)?,
        "",
        &table_columns(columns),
        "stored expressions",
    )?;
    let uses = binder
        .recording
        .take_edits()
        .map(|edits| edits.uses)
        .unwrap_or_default();
    let mut text = TextEdits::of(sql);
    for reference in &uses.references {
        let column = reference.column.and_then(|id| columns.get(id.0 as usize));
        if let (Some(table), Some(column), Some(name)) = (table, column, &reference.name) {
            text.replace_name(name, column_reference((table, column.attnum)));
        }
    }
    for (key, name) in &uses.fields {
        text.replace_name(name, field_reference(*key));
    }
    Ok(text.apply())
}

/// Whether two stored expressions mean the same over `columns`. Their texts may come from different tables, time
/// zones and releases.
pub fn are_equivalent(cx: &BindContext<'_>, texts: [&str; 2], columns: &[ColumnDesc]) -> bool {
    let [a, b] = texts.map(|sql| {
        let (e, mut binder) = (
            pontoon_parse::stored_expression(sql).ok()?,
            Binder::new(cx).without_folding(),
        );
        let bound = binder.over_columns(&e, "", &table_columns(columns), "stored expressions");
        deparse(&bound.ok()?, &|id| format!("${}", id.0), cx.eval).ok()
    });
    a.is_some() && a == b
}

/// Fails unless a role may execute the functions that an expression calls.
pub fn check_calls(e: &Expr, rights: &Rights<'_>) -> Result<(), SqlError> {
    check_executable(&called_functions(e), rights)
}

/// Fails unless a role may execute these functions, or those of these operators.
pub fn check_executable(functions: &[Oid], rights: &Rights<'_>) -> Result<(), SqlError> {
    let all = &rights.catalog.functions;
    for called in functions.iter().filter_map(|oid| all.get(oid)) {
        let behind = called
            .as_operator()
            .map(|operator| all.get(&operator.function));
        if let Some(function) = behind.unwrap_or(Some(called)) {
            let function = Securable::Function(Arc::clone(function));
            rights.check(&function, Privileges::EXECUTE)?;
        }
    }
    Ok(())
}

/// The user-defined functions and operators that an expression calls.
pub fn called_functions(e: &Expr) -> Vec<Oid> {
    let (mut pending, mut called) = (vec![e], Vec::new());
    while let Some(e) = pending.pop() {
        if let Expr::UserCall { callee, .. } = e {
            called.push(callee.signature.function);
        }
        e.for_each_child(&mut |child| pending.push(child));
    }
    called
}

/// Binds a stored default, cast to its column's type.
pub fn default_value(
    cx: &BindContext<'_>,
    sql: &str,
    column: &ColumnDesc,
) -> Result<Expr, SqlError> {
    let ast = pontoon_parse::expression(sql)?;
    let target = (column.ty, Assignee::Default(&column.name));
    let bound = Binder::new(cx)
        .in_stored_sql(|binder| binder.standalone(&ast, Some(target), "DEFAULT expressions"));
    bound.map_err(without_position)
}

/// Clears an error's position, which refers to the stored text and not to the client's statement.
pub(crate) fn without_position(mut e: SqlError) -> SqlError {
    e.0.position = None;
    e
}

/// A DEFAULT is bound without columns, so each reference to one fails to resolve.
fn refuse_column_reference(error: SqlError) -> SqlError {
    if error.state != SqlState::UNDEFINED_COLUMN {
        return error;
    }
    let message = "cannot use column reference in DEFAULT expression";
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(error.position.unwrap_or(0))
}

/// Whether an expression is a literal that takes its type from the context.
fn is_untyped(e: &Ast) -> bool {
    matches!(crate::syntax::position::strip_parens(e), Ast::Value(literal)
        if !matches!(literal.value, Value::Number(..) | Value::Boolean(_)))
}

/// The kind of a stored expression, which determines what it may contain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StoredKind<'a> {
    /// DEFAULT, for a column of this name and type.
    Default(&'a str, PgType),
    /// CHECK.
    Check,
    /// CHECK of a domain.
    DomainCheck,
    /// GENERATED ALWAYS AS, for a column of this name and type.
    Generated(&'a str, PgType),
    /// USING of ALTER COLUMN TYPE, for a column of this name and its new type.
    Transform(&'a str, PgType),
    /// A key of an index.
    IndexKey,
    /// WHERE of a partial index.
    IndexPredicate,
    /// WHEN of a trigger.
    TriggerCondition,
}

/// Validates an expression for storage; returns its bound form and canonical text.
pub fn canonical(
    cx: &BindContext<'_>,
    e: &Ast,
    kind: StoredKind<'_>,
    table: &str,
    columns: &[Column],
) -> Result<(Expr, String), SqlError> {
    let mut binder = Binder::new(cx).without_folding();
    let (bound, what) = bind_unfolded(&mut binder, e, kind, table, columns)?;
    if bound.has_subquery() {
        return Err(SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            format!("cannot use subquery in {what}"),
        )
        .at(crate::position_of(e)));
    }

    let is_of_index = matches!(kind, StoredKind::IndexKey | StoredKind::IndexPredicate);
    // As in PostgreSQL, the body of a function that can be inlined counts, not its declaration.
    let is_immutable_inlined = || {
        let mut binder = Binder::new(cx);
        binder.inlining.ignores_indexes = true;
        let inlined = binder.over_columns(e, table, columns, what);
        inlined.is_ok_and(|inlined| is_indexable(&inlined))
    };
    if is_of_index && !is_indexable(&bound) && !is_immutable_inlined() {
        let message = format!("functions in {what} must be marked IMMUTABLE");
        return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
    }
    let name = |id| {
        if kind == StoredKind::DomainCheck {
            return "VALUE".to_owned();
        }
        column_name(columns, id)
    };
    let printed = match &bound {
        // The typmod is that of the column.
        Expr::Const(Datum::Null, ty) if is_untyped(e) => {
            &Expr::Const(Datum::Null, PgType::new(ty.oid))
        }
        other => other,
    };
    let text = deparse_spelled(printed, &name, &binder.spellings, cx.eval)?;
    binder.check_lookups()?;
    if !matches!(kind, StoredKind::Transform(..)) {
        let rights = cx.catalog.rights(cx.eval.current_role());
        rights.check_types_in(&text)?;
    }
    Ok((bound, text))
}

fn column_name(columns: &[Column], id: ColId) -> String {
    let column = columns.iter().find(|c| c.id == id);
    column.map_or_else(|| "?".to_owned(), |c| identifier(&c.name))
}

/// The canonical text of an expression by its bound form alone.
pub fn without_spellings(
    cx: &BindContext<'_>,
    bound: &Expr,
    columns: &[Column],
) -> Result<String, SqlError> {
    deparse(bound, &|id| column_name(columns, id), cx.eval)
}

/// Binds an expression as its kind requires; also returns the kind's name in errors.
fn bind_unfolded(
    binder: &mut Binder<'_>,
    e: &Ast,
    kind: StoredKind<'_>,
    table: &str,
    columns: &[Column],
) -> Result<(Expr, &'static str), SqlError> {
    let mut column_value = |column, ty: PgType, clause| {
        if is_untyped(e) {
            binder.standalone(
                e,
                Some((PgType::new(ty.oid), Assignee::Default(column))),
                clause,
            )
        } else {
            binder.over_columns(e, table, columns, clause)
        }
    };
    Ok(match kind {
        StoredKind::Default(column, ty) => {
            let target = Some((ty, Assignee::Default(column)));
            let bound = binder
                .standalone(e, target, "DEFAULT expressions")
                .map_err(refuse_column_reference)?;
            (bound, "DEFAULT expression")
        }
        StoredKind::Check | StoredKind::DomainCheck => {
            let bound =
                binder.condition_over_columns(e, table, columns, "check constraints", "CHECK")?;
            (bound, "check constraint")
        }
        StoredKind::Generated(column, ty) => {
            let bound = column_value(column, ty, "column generation expressions")?;
            if !crate::analysis::immutable::is_declared_immutable(&bound) {
                return Err(SqlError::new(
                    SqlState::INVALID_OBJECT_DEFINITION,
                    "generation expression is not immutable",
                ));
            }
            let bound = binder.coerce_assign(
                bound,
                ty,
                crate::position_of(e),
                Assignee::Default(column),
            )?;
            (bound, "column generation expression")
        }
        StoredKind::Transform(column, ty) => {
            let bound = column_value(column, ty, "transform expressions")?;
            (bound, "transform expression")
        }
        StoredKind::IndexKey => {
            let bound = binder.over_columns(e, table, columns, "index expressions")?;
            (bound, "index expression")
        }
        StoredKind::TriggerCondition => (
            binder.condition_over_columns(e, table, columns, "trigger WHEN conditions", "WHEN")?,
            "trigger WHEN condition",
        ),
        StoredKind::IndexPredicate => {
            let bound =
                binder.condition_over_columns(e, table, columns, "index predicates", "WHERE")?;
            (bound, "index predicate")
        }
    })
}

/// The columns of a table for the binder, with their positions as ids. Omits dropped columns and the hidden
/// row id (attnum 0).
pub fn table_columns(columns: &[ColumnDesc]) -> Vec<Column> {
    columns
        .iter()
        .enumerate()
        .filter(|(_, c)| !c.dropped && c.attnum != 0)
        .map(|(position, c)| Column {
            id: ColId(u32::try_from(position).unwrap_or(u32::MAX)),
            name: c.name.as_str().into(),
            ty: c.ty,
            collation: Derivation::declared(c.collation),
        })
        .collect()
}

/// [`table_columns`], each with its position in `table.columns`.
pub fn position_columns(table: &TableDesc) -> Vec<(usize, Column)> {
    let columns = table_columns(&table.columns).into_iter();
    columns.map(|c| (c.id.0 as usize, c)).collect()
}
