//! Proves that a statement's conditions imply the predicate of a partial index, by the rules of PostgreSQL's
//! `predtest.c`.
//!
//! Invariant: if [`implies`] is true, the predicate is true for every row for which all conditions are true.
//! False only means that no proof was found. All expressions are [normalized](crate::definitions::index::normalized).

use std::cmp::Ordering;

use pontoon_base::stack::with_stack;
use pontoon_types::order::sort_key;
use pontoon_types::registry::{Comparison, registry};
use pontoon_types::{Datum, Oid};

use super::comparable::{is_int, share_sort_keys, strip_binary_casts};
use super::same::same;
use crate::tree::{CastKind, Expr};

/// Lists longer than this imply, and are implied by, only themselves, as in PostgreSQL.
const LIST_ITEMS_MAX: usize = 100;

/// Whether `predicate` is true whenever all `conditions` are.
pub fn implies(conditions: &[Expr], predicate: &Expr) -> bool {
    let by_one = || conditions.iter().any(|c| one_implies(c, predicate));
    with_stack(|| match predicate {
        Expr::Const(Datum::Bool(true), _) => true,
        Expr::And(parts) => parts.iter().all(|part| implies(conditions, part)),
        Expr::Or(arms) => arms.iter().any(|arm| implies(conditions, arm)) || by_one(),
        _ => by_one(),
    })
}

fn one_implies(condition: &Expr, predicate: &Expr) -> bool {
    match condition {
        Expr::And(parts) => implies(parts, predicate),
        Expr::Or(arms) => arms
            .iter()
            .all(|arm| implies(std::slice::from_ref(arm), predicate)),
        _ => test_implies(condition, predicate),
    }
}

/// Implication between two tests that are neither AND nor OR.
fn test_implies(condition: &Expr, predicate: &Expr) -> bool {
    let ((tested, is), (wanted, must_be)) = (truth_test(condition), truth_test(predicate));
    if is == must_be && same(tested, wanted) {
        return true;
    }
    if let Expr::IsNull { arg, negated: true } = predicate {
        return rejects_null(tested, strip_binary_casts(arg));
    }
    match (ConstantTest::of(condition), ConstantTest::of(predicate)) {
        (Some(known), Some(wanted)) => known.implies(&wanted),
        _ => false,
    }
}

/// A test as "this expression has this truth value": `x`, `NOT x`, `x IS TRUE`, `x = false` and so on.
fn truth_test(test: &Expr) -> (&Expr, bool) {
    match test {
        Expr::Not(arg) => (arg, false),
        Expr::IsBool {
            arg,
            value: Some(value),
            negated: false,
        } => (arg, *value),
        Expr::Call {
            args,
            comparison: Some(comparison @ (Comparison::Eq | Comparison::Ne)),
            ..
        } => match args.as_slice() {
            [arg, Expr::Const(Datum::Bool(value), _)]
            | [Expr::Const(Datum::Bool(value), _), arg] => {
                (arg, *value == (*comparison == Comparison::Eq))
            }
            _ => (test, true),
        },
        _ => (test, true),
    }
}

/// Whether `expr` is NULL whenever `operand` is.
fn rejects_null(expr: &Expr, operand: &Expr) -> bool {
    // IS NOT NULL of a row also tests its fields.
    if operand.ty().oid.is_record() {
        return false;
    }
    same(expr, operand)
        || with_stack(|| match expr {
            Expr::Call { function, args, .. } => {
                // Only operators: the variadic arguments of a strict function may be NULL.
                function.strict
                    && registry().operators().any(|o| o.function == *function)
                    && args.iter().any(|arg| rejects_null(arg, operand))
            }
            Expr::Cast { arg, .. } => rejects_null(arg, operand),
            _ => false,
        })
        || ConstantTest::of(expr).is_some_and(|test| same(test.operand, operand))
}

/// `operand comparison value`, for any of the values.
struct ConstantTest<'a> {
    operand: &'a Expr,
    comparison: Comparison,
    /// Not empty, and none is NULL.
    values: Vec<&'a Datum>,
}

impl<'a> ConstantTest<'a> {
    fn of(test: &'a Expr) -> Option<Self> {
        let (operand, comparison, values, ty) = match test {
            Expr::Call {
                args,
                comparison: Some(comparison),
                ..
            } => match (
                strip_binary_casts(args.first()?),
                strip_binary_casts(args.get(1)?),
            ) {
                (operand, Expr::Const(value, ty)) => (operand, *comparison, vec![value], ty.oid),
                (Expr::Const(value, ty), operand) => {
                    (operand, comparison.flipped(), vec![value], ty.oid)
                }
                _ => return None,
            },
            Expr::ArrayCompare {
                left,
                comparison: Some(Comparison::Eq),
                array,
                all: false,
                ..
            } => {
                let element = registry().type_info(array.ty().oid)?.element;
                (
                    strip_binary_casts(left),
                    Comparison::Eq,
                    items(array)?,
                    element,
                )
            }
            _ => return None,
        };
        let is_usable = share_sort_keys(operand.ty().oid, ty)
            && !ty.is_record()
            && (1..=LIST_ITEMS_MAX).contains(&values.len())
            && values.iter().all(|value| !value.is_null());
        is_usable.then_some(Self {
            operand,
            comparison,
            values,
        })
    }

    fn implies(&self, wanted: &Self) -> bool {
        let ty = self.operand.ty().oid;
        same(self.operand, wanted.operand)
            && self.values.iter().all(|known| {
                wanted.values.iter().any(|limit| {
                    comparison_implies(self.comparison, wanted.comparison, order(known, limit, ty))
                })
            })
    }
}

/// The items of a constant array of one dimension.
fn items(array: &Expr) -> Option<Vec<&Datum>> {
    match array {
        Expr::Const(Datum::Array(array), _) => Some(array.items.iter().collect()),
        Expr::Array { items, ty } => items
            .iter()
            .map(|item| match strip_binary_casts(item) {
                Expr::Const(value, of) if of.oid != ty.oid => Some(value),
                _ => None,
            })
            .collect(),
        Expr::Cast {
            arg,
            kind: CastKind::Array(element),
            ..
        } if matches!(**element, CastKind::Binary) => items(arg),
        _ => None,
    }
}

/// Orders two values as an index on the type `ty` does.
fn order(a: &Datum, b: &Datum, ty: Oid) -> Ordering {
    if is_int(ty) {
        return a.as_i64().cmp(&b.as_i64());
    }
    let key = |value| {
        let mut key = Vec::new();
        sort_key::append(value, ty, &mut key);
        key
    };
    key(a).cmp(&key(b))
}

/// Whether `x known a` implies `x wanted b`, where `a` has this `order` to `b`.
fn comparison_implies(known: Comparison, wanted: Comparison, order: Ordering) -> bool {
    use Comparison::{Eq, Ge, Gt, Le, Lt, Ne};
    match (known, wanted) {
        (Eq, Eq) | (Ne, Ne) => order.is_eq(),
        (Eq, Ne) => order.is_ne(),
        (Eq | Le, Lt) | (Le, Ne) => order.is_lt(),
        (Eq | Le | Lt, Le) | (Lt, Lt | Ne) => order.is_le(),
        (Eq | Ge, Gt) | (Ge, Ne) => order.is_gt(),
        (Eq | Ge | Gt, Ge) | (Gt, Gt | Ne) => order.is_ge(),
        (Ne | Lt | Le | Gt | Ge, Eq) | (Ne | Gt | Ge, Lt | Le) | (Ne | Lt | Le, Gt | Ge) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comparison_implies_another_exactly_if_no_value_contradicts_it() {
        use Comparison::{Eq, Ge, Gt, Le, Lt, Ne};
        let holds = |x: i32, comparison, limit: i32| match comparison {
            Eq => x == limit,
            Ne => x != limit,
            Lt => x < limit,
            Le => x <= limit,
            Gt => x > limit,
            Ge => x >= limit,
        };
        let all = [Eq, Ne, Lt, Le, Gt, Ge];
        for (known, wanted) in all.iter().flat_map(|a| all.map(|b| (*a, b))) {
            for (a, b) in [(2, 4), (4, 4), (6, 4)] {
                let follows = (0..9).all(|x| !holds(x, known, a) || holds(x, wanted, b));
                let proved = comparison_implies(known, wanted, a.cmp(&b));
                assert_eq!(proved, follows, "x {known:?} {a}, x {wanted:?} {b}");
            }
        }
    }
}
