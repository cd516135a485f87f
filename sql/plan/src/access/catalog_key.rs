//! Finds a condition such as `pg_class.oid = $1`, with which a catalog table computes the rows of a few objects
//! instead of all ([`pontoon_catalog::listing`]). A column that allows this is a *key column*.

use pontoon_bind::tree::{CastKind, ColId, Column, Expr};
use pontoon_catalog::listing::KeyKind;
use pontoon_catalog::virtual_tables::VirtualTable;
use pontoon_types::registry::{Comparison, Meaning};
use pontoon_types::{Datum, Oid, PgType};

use crate::node::CatalogKey;

/// The column that `expr` is, apart from a cast that keeps its value.
pub fn bare_column(expr: &Expr) -> Option<ColId> {
    match expr {
        Expr::Column(id, _) => Some(*id),
        Expr::Cast { arg, kind, ty, .. }
            if matches!(kind, CastKind::Binary)
                || (arg.ty().oid, ty.oid) == (Oid::NAME, Oid::TEXT) =>
        {
            bare_column(arg)
        }
        _ => None,
    }
}

/// The only name that a pattern matches, as psql and JDBC write it for the name of one table.
fn matched_name(function: Meaning, pattern: &Expr) -> Option<Expr> {
    let Expr::Const(Datum::Text(pattern), _) = pattern else {
        return None;
    };
    let is_word = |name: &&str| name.chars().all(|c| c.is_alphanumeric() || c == '_');
    let name = match function {
        Meaning::NameRegex => pattern
            .strip_prefix("^(")?
            .strip_suffix(")$")
            .filter(is_word)?
            .to_owned(),
        Meaning::NameLike
            if pattern
                .split("\\_")
                .all(|part| part.chars().all(char::is_alphanumeric)) =>
        {
            pattern.replace("\\_", "_")
        }
        _ => return None,
    };
    Some(Expr::Const(Datum::text(name), PgType::new(Oid::NAME)))
}

/// The operands that a condition requires to be equal; one of them may be an array of the allowed values.
fn equated(condition: &Expr) -> Vec<(&Expr, Expr)> {
    match condition {
        Expr::Call {
            function,
            args,
            comparison,
            ..
        } if let [left, right] = args.as_slice() => match comparison {
            Some(Comparison::Eq) => vec![(left, right.clone()), (right, left.clone())],
            _ => Vec::from_iter(matched_name(function.meaning(), right).map(|name| (left, name))),
        },
        Expr::ArrayCompare {
            left,
            comparison: Some(Comparison::Eq),
            array,
            all: false,
            ..
        } => {
            vec![(left, Expr::clone(array))]
        }
        _ => Vec::new(),
    }
}

/// The key of a scan of `table`, if one of its conditions provides one.
pub(crate) fn find(
    table: &VirtualTable,
    columns: &[(usize, Column)],
    conditions: &[Expr],
) -> Option<CatalogKey> {
    let kind_of = |operand: &Expr| -> Option<KeyKind> {
        let id = bare_column(operand)?;
        table.key_kind(columns.iter().find(|(_, column)| column.id == id)?.0)
    };
    let is_known = |values: &Expr| {
        let used = values.columns();
        !values.has_subquery()
            && !pontoon_bind::analysis::walk::is_volatile(values)
            && columns.iter().all(|(_, column)| !used.contains(&column.id))
    };
    let pairs = conditions.iter().flat_map(equated);
    let keys = pairs.filter_map(|(operand, values)| {
        let kind = kind_of(operand).filter(|_| is_known(&values))?;
        Some(CatalogKey { kind, values })
    });
    keys.min_by_key(|key| key.kind == KeyKind::Schema)
}
