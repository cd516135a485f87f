//! Constant folding of bound statements, by the rules of PostgreSQL's eval_const_expressions.
//!
//! A strict function of a constant NULL is NULL; its other arguments are not evaluated, so they cannot fail.
//! AND, OR, CASE and COALESCE drop the operands that constants make irrelevant. Immutable calls with only
//! constant arguments are usually evaluated earlier, during binding. This pass runs after the whole statement
//! is checked, because eliminated expressions must still be valid (an ungrouped column is an error even if
//! its value is unused).

use pontoon_base::error::SqlError;
use pontoon_base::stack::with_stack;
use pontoon_types::registry::{EvalContext, FunctionBody, Volatility};
use pontoon_types::{Datum, Oid, PgType, call};

use crate::analysis::walk::{children_mut, parts_mut};
use crate::tree::{BoundStatement, ColId, Expr, Rel, Returning};

/// Folds a statement.
pub(crate) fn statement(bound: &mut BoundStatement) {
    match bound {
        BoundStatement::Query(q) => rel(&mut q.rel),
        BoundStatement::Steps(all) => all
            .steps
            .iter_mut()
            .for_each(|step| statement(&mut step.statement)),
        BoundStatement::Insert(i) => {
            rel(&mut i.source);
            if let Some(update) = i.on_conflict.as_mut().and_then(|c| c.update.as_mut()) {
                let values = update.set.iter_mut().map(|(_, value)| value);
                values
                    .chain(&mut update.filter)
                    .chain(update.tests.iter_mut())
                    .for_each(expr);
            }
            i.tests.iter_mut().for_each(expr);
            returning(i.returning.as_mut());
        }
        BoundStatement::Update(u) => {
            rel(&mut u.source);
            u.tests.iter_mut().for_each(expr);
            returning(u.returning.as_mut());
        }
        BoundStatement::Delete(d) => {
            rel(&mut d.source);
            returning(d.returning.as_mut());
        }
    }
}

fn returning(returning: Option<&mut Returning>) {
    if let Some(returning) = returning {
        returning.exprs.iter_mut().for_each(expr);
    }
}

/// The error of a call on constants in the outermost WHERE of a folded query. PostgreSQL raises it while it plans,
/// and so also if there is no row.
pub fn constant_error(mut tree: &Rel, cx: &dyn EvalContext) -> Option<SqlError> {
    loop {
        tree = match tree {
            Rel::Filter { predicate, .. } => return failed_call(predicate, cx),
            Rel::Project { input, .. }
            | Rel::Aggregate { input, .. }
            | Rel::Distinct { input, .. }
            | Rel::Sort { input, .. }
            | Rel::Limit { input, .. } => input,
            _ => return None,
        };
    }
}

fn failed_call(e: &Expr, cx: &dyn EvalContext) -> Option<SqlError> {
    let constant = |arg: &Expr| match arg {
        Expr::Const(value, _) => Some(value.clone()),
        _ => None,
    };
    with_stack(|| match e {
        Expr::Call { function, args, .. }
            if let Some(values) = args.iter().map(constant).collect::<Option<Vec<_>>>() =>
        {
            let is_foldable = function.volatility == Volatility::Immutable && !function.is_long;
            is_foldable
                .then(|| call(function, &values, cx))?
                .err()
                .filter(SqlError::is_data_error)
        }
        Expr::Call { args, .. } | Expr::UserCall { args, .. } | Expr::And(args) => {
            args.iter().find_map(|arg| failed_call(arg, cx))
        }
        Expr::Cast { arg, .. } | Expr::Not(arg) => failed_call(arg, cx),
        _ => None,
    })
}

/// Folds all expressions of a tree.
pub(crate) fn rel(tree: &mut Rel) {
    with_stack(|| {
        let sets = sets_used(tree);
        parts_mut(tree, &mut expr, &mut rel);
        drop_unused_set_calls(tree, &sets);
        if let Rel::Filter { input, predicate } = tree
            && constant_bool(predicate) == Some(Some(true))
        {
            *tree = std::mem::replace(&mut **input, Rel::Unit);
        }
    });
}

/// The columns of set-returning functions that a select list uses.
fn sets_used(tree: &Rel) -> Vec<ColId> {
    let Rel::Project { input, exprs } = tree else {
        return Vec::new();
    };
    let Rel::ProjectSet { sets, .. } = &**input else {
        return Vec::new();
    };
    let used = |id: &ColId| exprs.iter().any(|(e, _)| e.columns().contains(id));
    sets.iter().map(|(_, _, c)| c.id).filter(used).collect()
}

/// Removes the set-returning functions whose references were folded away. `before` is the result of
/// [`sets_used`] before folding.
fn drop_unused_set_calls(tree: &mut Rel, before: &[ColId]) {
    if before.is_empty() {
        return;
    }
    let after = sets_used(tree);
    let Rel::Project { input, .. } = tree else {
        return;
    };
    let Rel::ProjectSet { input: below, sets } = &mut **input else {
        return;
    };
    sets.retain(|(_, _, c)| after.contains(&c.id) || !before.contains(&c.id));
    if sets.is_empty() {
        **input = std::mem::replace(&mut **below, Rel::Unit);
    }
}

/// Folds an expression.
pub(crate) fn expr(e: &mut Expr) {
    with_stack(|| {
        children_mut(e, &mut expr);
        if let Expr::Subquery(s) = e {
            rel(&mut s.rel);
        }
        if let Some(folded) = simplify(e) {
            *e = folded;
        }
    });
}

fn boolean(value: Option<bool>) -> Expr {
    Expr::Const(
        value.map_or(Datum::Null, Datum::Bool),
        PgType::new(Oid::BOOL),
    )
}

fn is_null(e: &Expr) -> bool {
    matches!(e, Expr::Const(Datum::Null, _))
}

/// The value of a constant boolean: `Some(None)` for NULL, `None` if it is not a constant.
fn constant_bool(e: &Expr) -> Option<Option<bool>> {
    match e {
        Expr::Const(Datum::Bool(b), _) => Some(Some(*b)),
        Expr::Const(Datum::Null, _) => Some(None),
        _ => None,
    }
}

/// Simplifies an expression whose operands are already folded. Returns its replacement, if any; otherwise it
/// may still drop operands in place.
fn simplify(e: &mut Expr) -> Option<Expr> {
    match e {
        Expr::Call {
            function, args, ty, ..
        } => {
            let scalar = matches!(function.body, FunctionBody::Scalar { .. });
            (scalar && function.strict && args.iter().any(is_null))
                .then(|| Expr::Const(Datum::Null, *ty))
        }
        Expr::Cast {
            kind: crate::tree::CastKind::Domain(_),
            ..
        } => None,
        Expr::Cast {
            arg,
            kind: crate::tree::CastKind::Collate(_),
            ..
        } => Some(std::mem::replace(arg, boolean(None))),
        Expr::Cast { arg, ty, .. } if is_null(arg) => Some(Expr::Const(Datum::Null, *ty)),
        Expr::And(items) => junction(items, false),
        Expr::Or(items) => junction(items, true),
        Expr::Not(arg) => constant_bool(arg).map(|value| boolean(value.map(|b| !b))),
        Expr::IsNull { arg, negated } => match &**arg {
            Expr::Const(Datum::Null, _) => Some(boolean(Some(!*negated))),
            // A row that is not NULL may consist of NULLs.
            Expr::Const(_, ty) if !ty.oid.is_record() => Some(boolean(Some(*negated))),
            _ => None,
        },
        Expr::IsBool {
            arg,
            value,
            negated,
        } => constant_bool(arg).map(|found| boolean(Some((found == *value) != *negated))),
        Expr::Case {
            whens,
            otherwise,
            ty,
        } => case(whens, otherwise, *ty),
        Expr::Coalesce(items, ty) => coalesce(items, *ty),
        _ => None,
    }
}

/// Simplifies AND or OR. `decides` is the value with which one operand determines the result: false for AND,
/// true for OR.
fn junction(items: &mut Vec<Expr>, decides: bool) -> Option<Expr> {
    if items
        .iter()
        .any(|i| constant_bool(i) == Some(Some(decides)))
    {
        return Some(boolean(Some(decides)));
    }
    let mut null = false;
    items.retain(|i| match constant_bool(i) {
        Some(Some(_)) => false,
        // Keep only one NULL.
        Some(None) => !std::mem::replace(&mut null, true),
        None => true,
    });
    match items.len() {
        0 => Some(boolean(Some(!decides))),
        1 => items.pop(),
        _ => None,
    }
}

/// CASE without the branches that are never taken.
fn case(
    whens: &mut Vec<(Expr, Expr)>,
    otherwise: &mut Option<Box<Expr>>,
    ty: PgType,
) -> Option<Expr> {
    whens.retain(|(condition, _)| !matches!(constant_bool(condition), Some(None | Some(false))));
    let always = whens
        .iter()
        .position(|(condition, _)| constant_bool(condition) == Some(Some(true)));
    if let Some(at) = always {
        let taken = whens.drain(at..).next();
        *otherwise = taken.map(|(_, result)| Box::new(result));
    }
    if !whens.is_empty() {
        return None;
    }
    Some(match otherwise.take() {
        Some(e) => *e,
        None => Expr::Const(Datum::Null, ty),
    })
}

/// COALESCE up to the first constant that is not NULL.
fn coalesce(items: &mut Vec<Expr>, ty: PgType) -> Option<Expr> {
    items.retain(|i| !is_null(i));
    if let Some(last) = items.iter().position(|i| matches!(i, Expr::Const(..))) {
        items.truncate(last + 1);
    }
    match items.len() {
        0 => Some(Expr::Const(Datum::Null, ty)),
        1 => items.pop(),
        _ => None,
    }
}
