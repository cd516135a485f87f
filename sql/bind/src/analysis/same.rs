//! Structural equality of bound expressions, like PostgreSQL's `equal()`.
//!
//! It matches GROUP BY and ORDER BY expressions with the select list and deduplicates aggregates. It is
//! therefore stricter than value equality: 1.0 and 1.00 are equal but print differently.

use pontoon_types::are_identical;

use crate::expressions::collation::unmarked;
use crate::tree::{CastKind, Expr, Subquery};

/// Whether two expressions are structurally equal. Columns are compared by id, and COLLATE, which changes no
/// value, is ignored.
pub fn same(a: &Expr, b: &Expr) -> bool {
    let (a, b) = (unmarked(a), unmarked(b));
    match (a, b) {
        (Expr::Const(x, t), Expr::Const(y, u)) => t == u && are_identical(x, y),
        (Expr::Param(i, t), Expr::Param(j, u)) => i == j && t == u,
        (Expr::Column(i, _), Expr::Column(j, _)) => i == j,
        (Expr::Subquery(x), Expr::Subquery(y)) => same_subquery(x, y),
        _ => same_kind(a, b) && a.ty() == b.ty() && same_children(a, b),
    }
}

/// Whether both are the same kind of expression, operands aside.
#[expect(clippy::too_many_lines, reason = "one arm for each expression")]
fn same_kind(a: &Expr, b: &Expr) -> bool {
    match (a, b) {
        (Expr::Call { function: f, .. }, Expr::Call { function: g, .. }) => f == g,
        (Expr::UserCall { callee: f, .. }, Expr::UserCall { callee: g, .. }) => f == g,
        (
            Expr::Cast {
                kind: k,
                explicit: x,
                ..
            },
            Expr::Cast {
                kind: l,
                explicit: y,
                ..
            },
        ) => x == y && same_cast(k, l),
        (Expr::And(_), Expr::And(_))
        | (Expr::Or(_), Expr::Or(_))
        | (Expr::Not(_), Expr::Not(_))
        | (Expr::Coalesce(..), Expr::Coalesce(..))
        | (Expr::Array { .. }, Expr::Array { .. }) => true,
        (Expr::Row(_, n), Expr::Row(_, m)) => n == m,
        (Expr::IsNull { negated: n, .. }, Expr::IsNull { negated: m, .. }) => n == m,
        (
            Expr::IsBool {
                value: v,
                negated: n,
                ..
            },
            Expr::IsBool {
                value: w,
                negated: m,
                ..
            },
        ) => v == w && n == m,
        (
            Expr::IsDistinct {
                equals: f,
                negated: n,
                ..
            },
            Expr::IsDistinct {
                equals: g,
                negated: m,
                ..
            },
        ) => n == m && f == g,
        (
            Expr::Case {
                whens: x,
                otherwise: o,
                ..
            },
            Expr::Case {
                whens: y,
                otherwise: p,
                ..
            },
        ) => x.len() == y.len() && o.is_some() == p.is_some(),
        (
            Expr::Extreme {
                less: f,
                greatest: x,
                ..
            },
            Expr::Extreme {
                less: g,
                greatest: y,
                ..
            },
        ) => x == y && f == g,
        (
            Expr::ArrayCompare {
                function: f,
                all: x,
                ..
            },
            Expr::ArrayCompare {
                function: g,
                all: y,
                ..
            },
        ) => x == y && f == g,
        (
            Expr::Subscript {
                bounds: x,
                slice: s,
                ..
            },
            Expr::Subscript {
                bounds: y,
                slice: t,
                ..
            },
        ) => {
            let shape = |bounds: &[(Option<Expr>, Option<Expr>)]| -> Vec<(bool, bool)> {
                let given = bounds.iter().map(|(l, h)| (l.is_some(), h.is_some()));
                given.collect()
            };
            s == t && shape(x) == shape(y)
        }
        (Expr::Field { index: i, .. }, Expr::Field { index: j, .. }) => i == j,
        _ => false,
    }
}

fn same_children(a: &Expr, b: &Expr) -> bool {
    let (mut left, mut right) = (Vec::new(), Vec::new());
    a.for_each_child(&mut |c| left.push(c));
    b.for_each_child(&mut |c| right.push(c));
    left.len() == right.len() && left.iter().zip(right).all(|(x, y)| same(x, y))
}

fn same_cast(a: &CastKind, b: &CastKind) -> bool {
    match (a, b) {
        (CastKind::Function(f), CastKind::Function(g)) => f == g,
        (CastKind::Domain(x), CastKind::Domain(y)) => x.oid == y.oid,
        (CastKind::Array(x), CastKind::Array(y)) => same_cast(x, y),
        (CastKind::Binary, CastKind::Binary)
        | (CastKind::InOut, CastKind::InOut)
        | (CastKind::Row, CastKind::Row)
        | (CastKind::Typmod, CastKind::Typmod) => true,
        _ => false,
    }
}

/// Whether two subqueries are copies or structurally equal. Binding the same text twice assigns different
/// ids, so the trees are compared by their `Debug` output with those ids renumbered.
fn same_subquery(a: &Subquery, b: &Subquery) -> bool {
    a.ty == b.ty && (a.id == b.id || renumbered(a) == renumbered(b))
}

/// For each kind of id in a tree's `Debug` output: the prefix of any occurrence, and of its definition.
const ID_PREFIXES: [(&str, &str); 3] = [
    ("ColId(", "Column { id: ColId("),
    ("SubqueryId(", "SubqueryId("),
    ("cte: ", "With { cte: "),
];

/// An id in a tree's `Debug` output.
struct PrintedId<'t> {
    /// Which of [`ID_PREFIXES`] it is.
    kind: usize,
    /// Byte offset of `digits` in the output.
    at: usize,
    digits: &'t str,
    /// Whether this occurrence defines the id rather than refers to it.
    defined: bool,
}

/// Finds the ids in a tree's `Debug` output, skipping quoted constants and names.
fn printed_ids(text: &str) -> Vec<PrintedId<'_>> {
    let mut out = Vec::new();
    let (mut quoted, mut escaped) = (false, false);
    for (at, c) in text.char_indices() {
        if quoted {
            quoted = escaped || c != '"';
            escaped = !escaped && c == '\\';
            continue;
        }
        quoted = c == '"';
        let rest = text.get(at..).unwrap_or("");
        for (kind, (used, defined)) in ID_PREFIXES.iter().enumerate() {
            if let Some(after) = rest.strip_prefix(used) {
                let end = after
                    .find(|c: char| !c.is_ascii_digit())
                    .unwrap_or(after.len());
                let at = at + used.len();
                out.push(PrintedId {
                    kind,
                    at,
                    digits: after.get(..end).unwrap_or(""),
                    defined: text.get(..at).is_some_and(|t| t.ends_with(defined)),
                });
            }
        }
    }
    out
}

/// The `Debug` output of a subquery, with the ids that it defines renumbered from 0.
fn renumbered(query: &Subquery) -> String {
    let text = format!("{query:?}");
    let all = printed_ids(&text);
    let mut defined_ids: Vec<(usize, &str)> = Vec::new();
    for n in all.iter().filter(|n| n.defined) {
        if !defined_ids.contains(&(n.kind, n.digits)) {
            defined_ids.push((n.kind, n.digits));
        }
    }
    let mut out = String::with_capacity(text.len());
    let mut from = 0;
    for n in &all {
        if let Some(i) = defined_ids.iter().position(|o| *o == (n.kind, n.digits)) {
            out.push_str(text.get(from..n.at).unwrap_or(""));
            out.push_str(&format!("own {i}"));
            from = n.at + n.digits.len();
        }
    }
    out.push_str(text.get(from..).unwrap_or(""));
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use pontoon_types::Datum;
    use pontoon_types::{Oid, PgType};

    fn constant(value: Datum, oid: Oid) -> Expr {
        Expr::Const(value, PgType::new(oid))
    }

    #[test]
    fn positive_and_negative_zero_differ() {
        let zero = constant(Datum::Float8(0.0), Oid::FLOAT8);
        let minus = constant(Datum::Float8(-0.0), Oid::FLOAT8);
        assert!(same(&zero, &zero) && !same(&zero, &minus));
    }

    #[test]
    fn equal_constants_of_different_types_differ() {
        let text = constant(Datum::text("a"), Oid::TEXT);
        let varchar = constant(Datum::text("a"), Oid::VARCHAR);
        assert!(!same(&text, &varchar));
        let array = |e: &Expr| Expr::Array {
            items: vec![e.clone()],
            ty: PgType::new(Oid(1009)),
        };
        assert!(!same(&array(&text), &array(&varchar)));
    }

    #[test]
    fn ids_within_quoted_text_are_skipped() {
        let found = printed_ids(r#"Column { id: ColId(7), name: "a\" ColId(8)" } ColId(9)"#);
        let found: Vec<_> = found.iter().map(|n| (n.digits, n.defined)).collect();
        assert_eq!(found, [("7", true), ("9", false)]);
    }
}
