//! Visitors of bound trees, and the analyses built on them: volatility, size, used columns and CTEs.

use pontoon_types::registry::Volatility;

use crate::tree::{ColId, Expr, FrameBound, Rel, SubqueryKind, WindowCall};

/// Defines the visitors of direct children, in a shared and a mutable variant.
macro_rules! walkers {
    ($children:ident, $parts:ident, $window:ident, $iter:ident, $($mutable:tt)?) => {
        /// Calls `f` for each direct operand (not into subqueries' relations).
        pub fn $children<'a>(
            e: &'a $($mutable)? Expr,
            f: &mut dyn FnMut(&'a $($mutable)? Expr),
        ) {
            match e {
                Expr::Const(..) | Expr::Param(..) | Expr::Column(..) => {}
                Expr::Call { args, .. }
                | Expr::UserCall { args, .. }
                | Expr::And(args)
                | Expr::Or(args)
                | Expr::Coalesce(args, _)
                | Expr::Extreme { args, .. }
                | Expr::Row(args, _) => args.$iter().for_each(f),
                Expr::Array { items, .. } => items.$iter().for_each(f),
                Expr::Cast { arg, .. }
                | Expr::Not(arg)
                | Expr::IsNull { arg, .. }
                | Expr::IsBool { arg, .. } => f(arg),
                Expr::IsDistinct { left, right, .. } => {
                    f(left);
                    f(right);
                }
                Expr::Case {
                    whens, otherwise, ..
                } => {
                    for (c, r) in whens {
                        f(c);
                        f(r);
                    }
                    if let Some(o) = otherwise {
                        f(o);
                    }
                }
                Expr::ArrayCompare { left, array, .. } => {
                    f(left);
                    f(array);
                }
                Expr::Subscript { array, bounds, .. } => {
                    f(array);
                    for (a, b) in bounds {
                        a.$iter().for_each(&mut *f);
                        b.$iter().for_each(&mut *f);
                    }
                }
                Expr::Field { record, .. } => f(record),
                Expr::Subquery(s) => {
                    if let SubqueryKind::Compare { left, .. } = &$($mutable)? s.kind {
                        left.$iter().for_each(f);
                    }
                }
            }
        }

        /// Calls `f` for each expression of the operator itself and `g` for each input.
        pub fn $parts<'a>(
            rel: &'a $($mutable)? Rel,
            f: &mut dyn FnMut(&'a $($mutable)? Expr),
            g: &mut dyn FnMut(&'a $($mutable)? Rel),
        ) {
            match rel {
                Rel::Unit | Rel::Scan { .. } | Rel::TreeScan { .. } => {}
                Rel::Virtual { .. } | Rel::CteRef { .. } => {}
                Rel::Values { rows, .. } => rows.$iter().flatten().for_each(f),
                Rel::FunctionScan { args, .. } => args.$iter().for_each(f),
                Rel::Project { input, exprs } => {
                    exprs.$iter().for_each(|(e, _)| f(e));
                    g(input);
                }
                Rel::ProjectSet { input, sets } => {
                    sets.$iter()
                        .for_each(|(_, args, _)| args.$iter().for_each(&mut *f));
                    g(input);
                }
                Rel::Filter { input, predicate } => {
                    f(predicate);
                    g(input);
                }
                Rel::Barrier { input } => g(input),
                Rel::Join {
                    left, right, on, ..
                } => {
                    on.$iter().for_each(f);
                    g(left);
                    g(right);
                }
                Rel::Aggregate {
                    input, keys, calls, ..
                } => {
                    keys.$iter().for_each(|(e, _)| f(e));
                    for (call, _) in calls {
                        call.args.$iter().for_each(&mut *f);
                        call.order.$iter().for_each(|k| f(&$($mutable)? k.expr));
                        call.filter.$iter().for_each(&mut *f);
                    }
                    g(input);
                }
                Rel::Window { input, calls } => {
                    calls.$iter().for_each(|(c, _)| $window(c, f));
                    g(input);
                }
                Rel::Distinct { input, on } => {
                    on.$iter().for_each(f);
                    g(input);
                }
                Rel::Sort { input, keys } => {
                    keys.$iter().for_each(|k| f(&$($mutable)? k.expr));
                    g(input);
                }
                Rel::Limit {
                    input,
                    limit,
                    offset,
                    with_ties,
                } => {
                    limit.$iter().for_each(&mut *f);
                    offset.$iter().for_each(&mut *f);
                    for keys in with_ties.$iter() {
                        keys.$iter().for_each(|k| f(&$($mutable)? k.expr));
                    }
                    g(input);
                }
                Rel::Lock { input, locks } => {
                    locks.$iter().for_each(|lock| lock.key.$iter().for_each(&mut *f));
                    g(input);
                }
                Rel::SetOp { left, right, .. } => {
                    g(left);
                    g(right);
                }
                Rel::With {
                    query,
                    recursive,
                    body,
                    ..
                } => {
                    g(query);
                    if let Some((r, _)) = recursive {
                        g(r);
                    }
                    g(body);
                }
            }
        }

        /// Calls `f` for each expression of a window call.
        pub(crate) fn $window<'a>(
            call: &'a $($mutable)? WindowCall,
            f: &mut dyn FnMut(&'a $($mutable)? Expr),
        ) {
            call.args.$iter().for_each(&mut *f);
            call.filter.$iter().for_each(&mut *f);
            call.partition.$iter().for_each(&mut *f);
            call.order.$iter().for_each(|k| f(&$($mutable)? k.expr));
            if let Some((_, start, end)) = &$($mutable)? call.frame {
                for bound in [start, end] {
                    if let FrameBound::Preceding(e) | FrameBound::Following(e) = bound {
                        f(e);
                    }
                }
            }
        }
    };
}

walkers!(children, parts, window, iter,);
walkers!(children_mut, parts_mut, window_mut, iter_mut, mut);

/// Calls `f` for the root operator of each subquery of an expression, without descending into that operator.
fn subqueries_mut(e: &mut Expr, f: &mut dyn FnMut(&mut Rel)) {
    if let Expr::Subquery(s) = e {
        f(&mut s.rel);
    }
    children_mut(e, &mut |c| subqueries_mut(c, f));
}

/// Calls `f` for every node of an expression, operands first. Does not enter subqueries.
pub fn every_node_mut(e: &mut Expr, f: &mut dyn FnMut(&mut Expr)) {
    pontoon_base::stack::with_stack(|| children_mut(e, &mut |child| every_node_mut(child, f)));
    f(e);
}

/// Calls `f` for every expression anywhere in the tree, also within subqueries, outer ones first.
pub fn every_expr_mut(rel: &mut Rel, f: &mut dyn FnMut(&mut Expr)) {
    fn expr(e: &mut Expr, f: &mut dyn FnMut(&mut Expr)) {
        f(e);
        if let Expr::Subquery(s) = e {
            every_expr_mut(&mut s.rel, f);
        }
        children_mut(e, &mut |c| expr(c, f));
    }
    pontoon_base::stack::with_stack(|| {
        let mut exprs = |e: &mut Expr| expr(e, f);
        parts_mut(rel, &mut exprs, &mut |_| {});
    });
    parts_mut(rel, &mut |_| {}, &mut |input| {
        pontoon_base::stack::with_stack(|| every_expr_mut(input, f));
    });
}

/// Whether `f` is true for an expression anywhere in the tree, also within subqueries.
pub fn any_expr(rel: &Rel, f: &dyn Fn(&Expr) -> bool) -> bool {
    fn within(e: &Expr, f: &dyn Fn(&Expr) -> bool) -> bool {
        let mut found = f(e) || matches!(e, Expr::Subquery(s) if any_expr(&s.rel, f));
        e.for_each_child(&mut |c| found = found || within(c, f));
        found
    }
    pontoon_base::stack::with_stack(|| {
        let mut found = false;
        parts(rel, &mut |e| found = found || within(e, f), &mut |_| {});
        parts(rel, &mut |_| {}, &mut |input| {
            found = found || any_expr(input, f);
        });
        found
    })
}

/// Calls `f` for every operator of the tree, also within subqueries; `f` returns whether to descend into the
/// operator, which it may have replaced.
pub fn every_rel_mut(rel: &mut Rel, f: &mut dyn FnMut(&mut Rel) -> bool) {
    pontoon_base::stack::with_stack(|| {
        if !f(rel) {
            return;
        }
        parts_mut(
            rel,
            &mut |e| subqueries_mut(e, &mut |r| every_rel_mut(r, f)),
            &mut |_| {},
        );
        parts_mut(rel, &mut |_| {}, &mut |r| every_rel_mut(r, f));
    });
}

/// Whether a subquery of an expression reads a CTE.
pub fn reads_cte(e: &Expr, cte: u32) -> bool {
    fn in_rel(rel: &Rel, cte: u32) -> bool {
        let mut own = matches!(rel, Rel::CteRef { cte: read, .. } if *read == cte);
        let mut below = false;
        pontoon_base::stack::with_stack(|| {
            parts(rel, &mut |e| own |= reads_cte(e, cte), &mut |input| {
                below |= in_rel(input, cte);
            });
        });
        own || below
    }
    let mut found = matches!(e, Expr::Subquery(query) if in_rel(&query.rel, cte));
    children(e, &mut |child| found |= reads_cte(child, cte));
    found
}

/// Number of the expressions and operators in an expression, those of its subqueries included.
pub fn node_count(e: &Expr) -> usize {
    fn of_rel(rel: &Rel) -> usize {
        let (mut own, mut below) = (1, 0);
        pontoon_base::stack::with_stack(|| {
            parts(rel, &mut |e| own += node_count(e), &mut |input| {
                below += of_rel(input)
            });
        });
        own + below
    }
    let mut count = match e {
        Expr::Subquery(query) => of_rel(&query.rel),
        _ => 1,
    };
    children(e, &mut |child| count += node_count(child));
    count
}

/// Collects the columns that an expression uses, including within its subqueries.
pub(crate) fn used_columns(e: &mut Expr, out: &mut Vec<ColId>) {
    if let Expr::Column(id, _) = e {
        out.push(*id);
    }
    if let Expr::Subquery(s) = e {
        every_expr_mut(&mut s.rel, &mut |inner| {
            if let Expr::Column(id, _) = inner {
                out.push(*id);
            }
        });
    }
    children_mut(e, &mut |c| used_columns(c, out));
}

/// Whether an expression is volatile: repeating, skipping or moving its evaluation is observable.
pub fn is_volatile(e: &Expr) -> bool {
    let own = match e {
        Expr::Call { function, .. } => function.volatility == Volatility::Volatile,
        Expr::UserCall { callee, .. } => callee.volatility == Volatility::Volatile,
        Expr::Subquery(query) => is_volatile_rel(&query.rel),
        _ => false,
    };
    if own {
        return true;
    }
    let mut found = false;
    e.for_each_child(&mut |c| found |= is_volatile(c));
    found
}

/// Whether a relation contains a volatile expression.
pub fn is_volatile_rel(rel: &Rel) -> bool {
    let mut found = match rel {
        Rel::FunctionScan { function, .. } => function.is_volatile(),
        Rel::ProjectSet { sets, .. } => sets.iter().any(|(function, ..)| function.is_volatile()),
        Rel::Aggregate { calls, .. } => calls.iter().any(|(call, _)| call.function.is_volatile()),
        Rel::Window { calls, .. } => calls.iter().any(|(call, _)| call.function.is_volatile()),
        _ => false,
    };
    pontoon_base::stack::with_stack(|| {
        parts(rel, &mut |e| found = found || is_volatile(e), &mut |_| {});
    });
    parts(rel, &mut |_| {}, &mut |input| {
        found = found || pontoon_base::stack::with_stack(|| is_volatile_rel(input));
    });
    found
}
