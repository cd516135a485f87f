//! Expressions that the catalog stores as text: defaults, checks, generated columns. They are
//! stored in canonical form and bound again where they are used. Also prepares a view's query for storage.

use sqlparser::ast::{Expr as Ast, Value};

use super::coerce::Assignee;
use super::context::{BindContext, Binder};
use super::deparse::{deparse, identifier};
use super::tree::{Column, Expr};
use crate::catalog::desc::ColumnDesc;
use crate::catalog::desc::{CatalogSnapshot, Relation};
use crate::catalog::temporary::TEMPORARY;
use crate::error::{SqlError, SqlState};
use crate::types::NoUserTypes;
use crate::types::{Oid, PgType};

/// Binds a stored expression (a check, a generated column) against the columns of its table. The caller
/// assigns their column ids.
pub fn expression_text(
    cx: &BindContext<'_>,
    sql: &str,
    columns: &[Column],
) -> Result<Expr, SqlError> {
    let ast = crate::parse::expression(sql)?;
    let bound = Binder::new(cx).over_columns(&ast, "", columns, "stored expressions");
    bound.map_err(without_position)
}

/// Binds a stored default, cast to its column's type.
pub fn default_value(
    cx: &BindContext<'_>,
    sql: &str,
    column: &ColumnDesc,
) -> Result<Expr, SqlError> {
    let ast = crate::parse::expression(sql)?;
    let target = (column.ty, Assignee::Default(&column.name));
    let bound = Binder::new(cx).standalone(&ast, Some(target), "DEFAULT expressions");
    bound.map_err(without_position)
}

/// Clears an error's position, which refers to the stored text and not to the client's statement.
fn without_position(mut e: SqlError) -> SqlError {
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
    matches!(super::position::strip_parens(e), Ast::Value(literal)
        if !matches!(literal.value, Value::Number(..) | Value::Boolean(_)))
}

/// The kind of a stored expression, which determines what it may contain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StoredKind<'a> {
    /// DEFAULT, for a column of this name and type.
    Default(&'a str, PgType),
    /// CHECK.
    Check,
    /// GENERATED ALWAYS AS, for a column of this name and type.
    Generated(&'a str, PgType),
    /// USING of ALTER COLUMN TYPE, for a column of this name and its new type.
    Transform(&'a str, PgType),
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
    let (bound, what) = match kind {
        StoredKind::Default(column, ty) => {
            let target = Some((ty, Assignee::Default(column)));
            let bound = binder
                .standalone(e, target, "DEFAULT expressions")
                .map_err(refuse_column_reference)?;
            (bound, "DEFAULT expression")
        }
        StoredKind::Check => {
            let bound =
                binder.condition_over_columns(e, table, columns, "check constraints", "CHECK")?;
            (bound, "check constraint")
        }
        StoredKind::Generated(column, ty) => {
            let bound = column_value(column, ty, "column generation expressions")?;
            if !immutable(&bound) {
                return Err(SqlError::new(
                    SqlState::INVALID_OBJECT_DEFINITION,
                    "generation expression is not immutable",
                ));
            }
            let bound = binder.coerce_assign(
                bound,
                ty,
                super::position_of(e),
                Assignee::Default(column),
            )?;
            (bound, "column generation expression")
        }
        StoredKind::Transform(column, ty) => {
            let bound = column_value(column, ty, "transform expressions")?;
            (bound, "transform expression")
        }
    };
    if bound.has_subquery() {
        return Err(SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            format!("cannot use subquery in {what}"),
        )
        .at(super::position_of(e)));
    }
    let name = |id| {
        columns
            .iter()
            .find(|c| c.id == id)
            .map_or_else(|| "?".to_owned(), |c| identifier(&c.name))
    };
    let text = deparse(&bound, &name, cx.eval)?;
    Ok((bound, text))
}

fn immutable(e: &Expr) -> bool {
    use crate::types::registry::Volatility;
    let own = match e {
        Expr::Call { function, .. } => function.volatility == Volatility::Immutable,
        Expr::Cast {
            kind: super::tree::CastKind::Function(f),
            ..
        } => f.volatility == Volatility::Immutable,
        // A cast from or to an enum is not immutable, because its labels can be renamed.
        Expr::Cast { arg, ty, .. } => ty
            .oid
            .user_element()
            .or(arg.ty().oid.user_element())
            .is_none(),
        _ => true,
    };
    let mut all = own;
    e.for_each_child(&mut |c| all &= immutable(c));
    all
}

/// Rejects a pseudo-type as the type of a stored column.
pub fn storable(ty: PgType) -> Result<(), SqlError> {
    let pseudo = crate::types::registry::registry()
        .type_info(ty.oid)
        .is_none_or(|t| t.kind == 'p');
    if pseudo || ty.oid == Oid::UNKNOWN {
        return Err(SqlError::new(
            SqlState::INVALID_TABLE_DEFINITION,
            format!(
                "column has pseudo-type {}",
                crate::types::format_type(ty, &NoUserTypes)
            ),
        ));
    }
    Ok(())
}

impl Binder<'_> {
    /// Remembers a literal of a view's text that names a relation, as in `nextval('s')`.
    pub(super) fn note_named_relation(&mut self, relation: Oid, name: &str, position: usize) {
        if self.view_edits.is_some() {
            self.regclass_literals
                .push((relation, literal_of(name), position));
        }
    }
}

fn literal_of(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// The schema-qualified name of a permanent table, view or sequence, as a literal.
fn qualified_literal(catalog: &CatalogSnapshot, oid: Oid) -> Option<String> {
    let relation = catalog.relation(oid)?;
    if matches!(relation, Relation::Index(..)) || relation.schema() == TEMPORARY {
        return None;
    }
    let schema = &catalog.schemas.get(&relation.schema())?.name;
    let name = format!("{}.{}", identifier(schema), identifier(relation.name()));
    Some(literal_of(&name))
}

/// The position after a literal, if it starts at `position`. For some literals, such as those in later rows
/// of VALUES, the binder has only the position of the enclosing construct.
fn end_of_literal(text: &[char], literal: &str, position: usize) -> Option<usize> {
    let literal: Vec<char> = literal.chars().collect();
    let rest = text
        .get(position.checked_sub(1)?..)?
        .strip_prefix(literal.as_slice())?;
    (rest.first() != Some(&'\'')).then_some(position + literal.len())
}

/// Validates the query of a view. Returns:
/// - its dependencies besides the relations that it reads: relations named by literals, and the indexes of
///   primary keys whose presence in GROUP BY permits ungrouped columns;
/// - text that is independent of the search path and of added columns: relations are schema-qualified and
///   `*` is expanded.
pub fn view_text(cx: &BindContext<'_>, sql: &str) -> Result<(Vec<Oid>, String), SqlError> {
    let query = crate::parse::query_text(sql)?;
    let mut binder = Binder::new(cx);
    binder.view_edits = Some(Vec::new());
    binder.query(&query)?;
    let mut view_edits = binder.view_edits.take().unwrap_or_default();
    let mut chars: Vec<char> = sql.chars().collect();
    let mut dependencies = binder.grouped_primary_keys;
    for (oid, written, position) in binder.regclass_literals {
        if let Some(literal) = qualified_literal(cx.catalog, oid) {
            dependencies.insert(oid);
            let end = end_of_literal(&chars, &written, position);
            view_edits.extend(end.map(|end| (position, end, literal)));
        }
    }
    view_edits.sort_by_key(|n| std::cmp::Reverse(n.0));
    view_edits.dedup_by_key(|edit| edit.0);
    for (start, end, text) in view_edits {
        if start == 0 || end <= start || end - 1 > chars.len() {
            continue;
        }
        chars.splice(start - 1..end - 1, text.chars());
    }
    Ok((
        dependencies.into_iter().collect(),
        chars.into_iter().collect(),
    ))
}
