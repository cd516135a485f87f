//! Binds the key expressions and the predicate of an index, and matches them with a statement's expressions.
//!
//! Invariant: an index's expressions give the same value for a row in every session and at any time. A write
//! computes the entry of the old row again in order to remove it. They are therefore bound and evaluated with
//! [`FixedSettings`].

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::stack::with_stack;
use pontoon_catalog::desc::{IndexColumn, IndexDesc, TableDesc};
use pontoon_catalog::relations::index::IndexSql;
use pontoon_types::context::fixed_settings::FixedSettings;
use pontoon_types::geometry::is_geometric;
use pontoon_types::registry::Volatility;
use pontoon_types::{Datum, Oid, RangeType, Representation};

use super::stored::{bind_stored_expression, table_columns};
use crate::analysis::immutable::{concatenated_type, depends_on_session};
use crate::analysis::walk::every_node_mut;
use crate::context::{BindContext, Binder};
use crate::expressions::collation::is_collatable;
use crate::expressions::equated::not_for_nondeterministic;
use crate::tree::{CastKind, ColId, Expr};

/// The expressions of a partial or expression index. Their column ids are positions in `TableDesc::columns`,
/// except in the result of [`Self::with_statement_columns`].
#[derive(Clone)]
pub struct BoundIndex {
    /// OID of the index.
    pub oid: Oid,
    /// All keys, also those that are columns.
    pub keys: Vec<Expr>,
    /// The predicate of a partial index.
    pub predicate: Option<Expr>,
}

/// Omits the expressions. A scan holds the indexes of its table, and `bind::same` compares subqueries by their
/// `Debug` output. That comparison would mistake the column positions in these expressions for column ids of
/// the statement.
impl fmt::Debug for BoundIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BoundIndex({})", self.oid.0)
    }
}

impl BoundIndex {
    /// Binds an index of `table`, once for each descriptor of the index.
    pub fn of(
        cx: &BindContext<'_>,
        table: &TableDesc,
        index: &IndexDesc,
    ) -> Result<Arc<Self>, SqlError> {
        if let Some(Ok(bound)) = index.bound.0.get().map(|any| Arc::clone(any).downcast()) {
            return Ok(bound);
        }
        let predicate = index.predicate.as_ref().map(|sql| bind_sql(cx, table, sql));
        let bound = Arc::new(Self {
            oid: index.oid,
            keys: bind_keys(cx, table, &index.columns)?,
            predicate: predicate.transpose()?,
        });
        index.bound.0.get_or_init(|| Arc::<Self>::clone(&bound));
        Ok(bound)
    }

    /// The partial, expression and inverted indexes of a table. A plan is correct without an index that does not
    /// bind; writes report the error. An index that depends on settings is left out: the session may compute
    /// other values than its entries have.
    pub(crate) fn bind_non_simple(cx: &BindContext<'_>, table: &TableDesc) -> Vec<Arc<Self>> {
        let computed = table.indexes.iter().filter(|index| !index.is_simple());
        computed
            .flat_map(|index| Self::of(cx, table, index))
            .filter(|bound| {
                !bound
                    .keys
                    .iter()
                    .chain(&bound.predicate)
                    .any(depends_on_session)
            })
            .collect()
    }

    /// The same expressions over a statement's columns, given with their positions; `None` if one is missing.
    pub fn with_statement_columns(&self, positions: &BTreeMap<ColId, usize>) -> Option<Self> {
        let mut moved = self.clone();
        remap_columns(moved.keys.iter_mut().chain(&mut moved.predicate), positions).then_some(moved)
    }
}

fn bind_sql(cx: &BindContext<'_>, table: &TableDesc, sql: &IndexSql) -> Result<Expr, SqlError> {
    let cx = BindContext {
        search_path: &[],
        params: &[],
        eval: &FixedSettings(cx.eval),
        ..*cx
    };
    bind_stored_expression(&cx, &sql.text, &table_columns(&table.columns)).map(normalized)
}

/// The locale of the nondeterministic collation of a key, if it has one.
pub fn equating_locale(
    cx: &BindContext<'_>,
    table: &TableDesc,
    key: &IndexColumn,
) -> Result<Option<String>, SqlError> {
    let locale = match (key.collation, &key.expression) {
        _ if !cx.catalog.has_nondeterministic_collations() => None,
        _ if let Some(ty) = key.ty(table).filter(|ty| !is_collatable(ty.oid)) => {
            let (binder, value) = (Binder::new(cx), Expr::Const(Datum::Null, ty));
            if !matches!(binder.equating_locale_of([&value]), Ok(None)) {
                return Err(not_for_nondeterministic("keys of composite types"));
            }
            None
        }
        (None, Some(expression)) => {
            let (ast, mut binder) = (
                pontoon_parse::expression(&expression.sql.text)?,
                Binder::new(cx),
            );
            let columns = table_columns(&table.columns);
            let bound = binder
                .in_stored_sql(|own| own.over_columns(&ast, "", &columns, "index expressions"))?;
            binder.equating_locale_of([&bound])?
        }
        (own, _) => {
            let of_column = || table.columns.get(key.column)?.collation;
            cx.catalog.equating_locale(own.or_else(of_column))
        }
    };
    Ok(locale.map(str::to_owned))
}

/// Binds the keys of an index or a partition key, with positions as column ids.
pub(crate) fn bind_keys(
    cx: &BindContext<'_>,
    table: &TableDesc,
    keys: &[IndexColumn],
) -> Result<Vec<Expr>, SqlError> {
    let bind = |key: &IndexColumn| match (&key.expression, u32::try_from(key.column), key.ty(table))
    {
        (Some(expression), ..) => bind_sql(cx, table, &expression.sql),
        (None, Ok(position), Some(ty)) => Ok(Expr::Column(ColId(position), ty)),
        _ => Err(SqlError::internal("a key column is missing")),
    };
    let compared = |key: &IndexColumn| match &key.equating_locale {
        Some(locale) => Binder::new(cx).equated_by(bind(key)?, locale),
        None => bind(key),
    };
    keys.iter().map(compared).collect()
}

/// Replaces positions, as column ids, by a statement's columns at those positions; false if one is missing.
pub fn remap_columns<'a>(
    exprs: impl IntoIterator<Item = &'a mut Expr>,
    positions: &BTreeMap<ColId, usize>,
) -> bool {
    let mut is_complete = true;
    for expr in exprs {
        every_node_mut(expr, &mut |node| {
            if let Expr::Column(id, _) = node {
                match positions.iter().find(|(_, at)| **at == id.0 as usize) {
                    Some((found, _)) => *id = *found,
                    None => is_complete = false,
                }
            }
        });
    }
    is_complete
}

/// The form in which expressions are compared with those of an index: folded, and with casts implicit unless
/// that changes their result. Stored text spells out the casts that a statement leaves to the binder.
pub fn normalized(mut expr: Expr) -> Expr {
    crate::expressions::fold::expr(&mut expr);
    every_node_mut(&mut expr, &mut |node| {
        if let Expr::Cast { explicit, ty, .. } = node {
            *explicit &= ty.typmod >= 0;
        }
    });
    expr
}

/// Whether an expression may be part of an index: its value depends on the row alone.
pub(crate) fn is_indexable(expr: &Expr) -> bool {
    let mut all = match expr {
        _ if let Some(ty) = concatenated_type(expr) => has_fixed_text(ty),
        Expr::Call { function, .. }
        | Expr::ArrayCompare { function, .. }
        | Expr::IsDistinct {
            equals: function, ..
        }
        | Expr::Extreme { less: function, .. } => function.volatility == Volatility::Immutable,
        Expr::UserCall { callee, .. } => callee.volatility == Volatility::Immutable,
        Expr::Cast { arg, kind, ty, .. } => is_immutable_cast(kind, arg.ty().oid, ty.oid),
        Expr::Param(..) | Expr::Subquery(_) => false,
        Expr::Const(..)
        | Expr::Column(..)
        | Expr::And(_)
        | Expr::Or(_)
        | Expr::Not(_)
        | Expr::IsNull { .. }
        | Expr::IsBool { .. }
        | Expr::Case { .. }
        | Expr::Coalesce(..)
        | Expr::Array { .. }
        | Expr::Subscript { .. }
        | Expr::Row(..)
        | Expr::Field { .. } => true,
    };
    with_stack(|| expr.for_each_child(&mut |child| all &= is_indexable(child)));
    all
}

fn is_immutable_cast(kind: &CastKind, from: Oid, to: Oid) -> bool {
    match kind {
        CastKind::Function(function) => function.volatility == Volatility::Immutable,
        CastKind::Binary | CastKind::Typmod | CastKind::Row | CastKind::Collate(_) => true,
        // Settings affect the output of floats, shapes and `bytea`, but not their input.
        CastKind::InOut => {
            has_fixed_text(from)
                && (has_fixed_text(to)
                    || is_geometric(to)
                    || matches!(to, Oid::FLOAT4 | Oid::FLOAT8 | Oid::BYTEA))
        }
        // ALTER DOMAIN changes its constraints.
        CastKind::Domain(_) => false,
        CastKind::Array(element) => is_immutable_cast(element, from, to),
    }
}

/// Whether the text form of a type depends neither on settings nor on the catalog.
fn has_fixed_text(ty: Oid) -> bool {
    use Representation as Stored;
    match Stored::of(ty) {
        Stored::Bool | Stored::Int2 | Stored::Int4 | Stored::Int8 | Stored::Numeric => true,
        Stored::Uuid | Stored::Json => true,
        Stored::Oid => ty == Oid::OID,
        _ if RangeType::of(ty).is_some() || is_geometric(ty) => false,
        // `Other`: enums, whose labels come from the catalog, and types such as `inet`.
        Stored::Text | Stored::Other(_) => ty.underlying_user_type().is_none(),
        _ => false,
    }
}
