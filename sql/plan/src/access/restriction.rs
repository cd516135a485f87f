//! [`Restriction`]: what conditions of the form `key operator value` say about a key. A *key* is any expression
//! over a scan's columns, and a value is *fixed* if it is the same for all rows of the scan.

use pontoon_base::stack::with_stack;
use pontoon_bind::analysis::comparable::{is_int, share_sort_keys, strip_binary_casts};
use pontoon_bind::analysis::same::same;
use pontoon_bind::analysis::walk::{is_volatile, is_volatile_rel};
use pontoon_bind::tree::{CastKind, ColId, Expr, Subquery, SubqueryKind};
use pontoon_types::registry::{Comparison, Meaning, Volatility, registry};
use pontoon_types::{Datum, Oid, PgType};
use smallvec::SmallVec;

use super::enclose::{can_enclose, comparison_of_moments};
use crate::free;
use crate::node::{KeyRange, KeyTerm};

/// Whether a column belongs to the rows that are filtered, rather than to an enclosing row.
pub(crate) type IsOwn<'a> = dyn Fn(ColId) -> bool + 'a;

/// The values that a key may have.
#[derive(Clone, Debug)]
pub(crate) enum Constraint {
    Term(KeyTerm),
    Range(KeyRange),
}

impl KeyTerm {
    /// Its expressions.
    pub(crate) fn operands(&self) -> &[Expr] {
        match self {
            Self::Equal(one) | Self::AnyElement(one) | Self::AnyRow(one) => {
                std::slice::from_ref(one)
            }
            Self::AnyOf(items) => items,
            Self::IsNull => &[],
        }
    }

    /// Whether it allows one value.
    pub(crate) fn is_single(&self) -> bool {
        matches!(self, Self::Equal(_) | Self::IsNull)
    }
}

impl KeyRange {
    /// Its expressions.
    pub(crate) fn operands(&self) -> impl Iterator<Item = &Expr> {
        self.low
            .iter()
            .chain(&self.high)
            .chain(&self.prefixes)
            .map(|(operand, _)| operand)
    }
}

impl Constraint {
    pub(crate) fn operands(&self) -> impl Iterator<Item = &Expr> {
        let (of_term, range) = match self {
            Self::Term(term) => (term.operands(), None),
            Self::Range(range) => (&[][..], Some(range)),
        };
        of_term
            .iter()
            .chain(range.into_iter().flat_map(KeyRange::operands))
    }
}

/// An uncorrelated subquery runs once in a statement, even if it is volatile.
fn has_fixed_rows(query: &Subquery, is_own: &IsOwn<'_>) -> bool {
    let outer = free::of_subquery(query);
    let runs_once = outer.is_empty() && !matches!(query.kind, SubqueryKind::PerRow);
    runs_once || !(outer.into_iter().any(is_own) || is_volatile_rel(&query.rel))
}

/// Whether an expression can be evaluated once, before a scan.
pub(crate) fn is_fixed(expr: &Expr, is_own: &IsOwn<'_>) -> bool {
    let mut fixed = match expr {
        Expr::Const(..) | Expr::Param(..) => return true,
        Expr::Column(id, _) => return !is_own(*id),
        Expr::Call { function, .. } => function.volatility != Volatility::Volatile,
        Expr::UserCall { callee, .. } => callee.volatility != Volatility::Volatile,
        Expr::Subquery(query) => has_fixed_rows(query, is_own),
        _ => true,
    };
    with_stack(|| expr.for_each_child(&mut |child| fixed = fixed && is_fixed(child, is_own)));
    fixed
}

/// A constraint on a key.
///
/// Invariant: the constraint holds for each row for which the conditions are true.
#[derive(Clone, Debug)]
pub(crate) struct Restriction<'e> {
    pub(crate) key: &'e Expr,
    pub(crate) constraint: Constraint,
    /// The number of each condition, and whether it is *exact*: true for each row for which the constraint holds.
    pub(crate) conditions: SmallVec<(usize, bool), 2>,
}

impl<'e> Restriction<'e> {
    /// The restrictions among conditions. All bounds of one key form one of them.
    pub(crate) fn all(
        conditions: impl IntoIterator<Item = &'e Expr>,
        is_own: &IsOwn<'_>,
    ) -> Vec<Self> {
        let mut all: Vec<Self> = Vec::new();
        for (at, condition) in conditions.into_iter().enumerate() {
            let Some((key, mut constraint, is_exact)) = recognise(condition, is_own) else {
                continue;
            };
            let key = strip_binary_casts(key);
            if is_fixed(key, is_own) || key.has_subquery() || is_volatile(key) {
                continue;
            }
            if let Constraint::Range(more) = &mut constraint
                && let Some(Self {
                    constraint: Constraint::Range(range),
                    conditions,
                    ..
                }) = all.iter_mut().find(|known| {
                    matches!(known.constraint, Constraint::Range(_)) && same(known.key, key)
                })
            {
                range.low.append(&mut more.low);
                range.high.append(&mut more.high);
                range.prefixes.append(&mut more.prefixes);
                conditions.push((at, is_exact));
            } else {
                all.push(Self {
                    key,
                    constraint,
                    conditions: SmallVec::from([(at, is_exact)]),
                });
            }
        }
        all
    }

    pub(crate) fn is_single(&self) -> bool {
        matches!(&self.constraint, Constraint::Term(term) if term.is_single())
    }
}

/// A key, its constraint, and whether that is exact.
type Recognised<'e> = Option<(&'e Expr, Constraint, bool)>;

fn recognise<'e>(condition: &'e Expr, is_own: &IsOwn<'_>) -> Recognised<'e> {
    let term = |key: &'e Expr, term| Some((key, Constraint::Term(term), true));
    let truth = |value| KeyTerm::Equal(Expr::Const(Datum::Bool(value), PgType::new(Oid::BOOL)));
    match condition {
        Expr::Call {
            function,
            args,
            comparison,
            ..
        } => match (
            args.as_slice(),
            comparison.or_else(|| comparison_of_moments(function)),
        ) {
            ([key, value], Some(comparison)) if is_fixed(value, is_own) => {
                compared(key, comparison, value)
            }
            ([value, key], Some(comparison)) if is_fixed(value, is_own) => {
                compared(key, comparison.flipped(), value)
            }
            ([key, text], None)
                if matches!(function.meaning(), Meaning::Like | Meaning::StartsWith)
                    && is_fixed(text, is_own) =>
            {
                if matches!(text, Expr::Const(Datum::Text(text), _) if text.starts_with(['%', '_']))
                {
                    return None;
                }
                let prefixes = vec![(text.clone(), function.meaning() == Meaning::Like)];
                Some((
                    key,
                    Constraint::Range(KeyRange {
                        prefixes,
                        ..KeyRange::default()
                    }),
                    false,
                ))
            }
            _ => None,
        },
        Expr::ArrayCompare {
            left,
            comparison: Some(Comparison::Eq),
            array,
            all: false,
            ..
        } if is_fixed(array, is_own) => {
            let element = registry().type_info(array.ty().oid)?.element;
            let values = match array.as_ref() {
                _ if !share_sort_keys(left.ty().oid, element) => return None,
                // The items of a multidimensional array are arrays.
                Expr::Array { items, ty } if items.iter().all(|item| item.ty().oid != ty.oid) => {
                    KeyTerm::AnyOf(items.clone())
                }
                other => KeyTerm::AnyElement(other.clone()),
            };
            term(left, values)
        }
        Expr::Subquery(query) => match (&query.kind, query.columns.as_slice()) {
            (
                SubqueryKind::Compare {
                    left,
                    comparison: Comparison::Eq,
                    all: false,
                    ..
                },
                [column],
            ) if has_fixed_rows(query, is_own) => {
                let key = left
                    .first()
                    .filter(|key| share_sort_keys(key.ty().oid, column.ty.oid))?;
                term(key, KeyTerm::AnyRow(condition.clone()))
            }
            _ => None,
        },
        // IS NULL of a row tests its fields.
        Expr::IsNull { arg, .. } if arg.ty().oid.is_record() => None,
        Expr::IsNull {
            arg,
            negated: false,
        } => term(arg, KeyTerm::IsNull),
        Expr::IsNull { arg, negated: true } => {
            Some((arg, Constraint::Range(KeyRange::default()), true))
        }
        Expr::Column(..) => term(condition, truth(true)),
        Expr::Not(arg) if matches!(**arg, Expr::Column(..)) => term(arg, truth(false)),
        Expr::IsBool {
            arg,
            value: Some(value),
            negated: false,
        } if matches!(**arg, Expr::Column(..)) => term(arg, truth(*value)),
        _ => None,
    }
}

fn compared<'e>(key: &'e Expr, comparison: Comparison, value: &Expr) -> Recognised<'e> {
    let key = match strip_binary_casts(key) {
        // An integer column is cast for its comparison with a `numeric`.
        Expr::Cast {
            arg,
            kind: CastKind::Function(_),
            ty,
            explicit: false,
        } if *ty == PgType::new(Oid::NUMERIC)
            && matches!(**arg, Expr::Column(_, own) if is_int(own.oid)) =>
        {
            arg
        }
        key => key,
    };
    let value = strip_binary_casts(value);
    let is_exact = share_sort_keys(key.ty().oid, value.ty().oid);
    if !is_exact && !can_enclose(key.ty().oid, value.ty().oid) {
        return None;
    }
    let bound = |is_inclusive| vec![(value.clone(), is_inclusive)];
    let (low, high) = match comparison {
        Comparison::Eq if is_exact => {
            return Some((key, Constraint::Term(KeyTerm::Equal(value.clone())), true));
        }
        Comparison::Eq => (bound(true), bound(true)),
        Comparison::Lt | Comparison::Le => (Vec::new(), bound(comparison == Comparison::Le)),
        Comparison::Gt | Comparison::Ge => (bound(comparison == Comparison::Ge), Vec::new()),
        Comparison::Ne => return None,
    };
    Some((
        key,
        Constraint::Range(KeyRange {
            low,
            high,
            prefixes: Vec::new(),
        }),
        is_exact,
    ))
}
