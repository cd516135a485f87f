//! Moves a recursive CTE into the EXISTS that alone reads it, so that the recursion ends with the first match.

use std::sync::Arc;

use pontoon_bind::analysis::walk::{every_expr_mut, every_rel_mut};
use pontoon_bind::tree::{Expr, Rel, SubqueryKind};

use crate::free;

/// The body of the WITH `rel`, with that definition inside its reader; `None` if the rule does not apply.
pub(crate) fn within_its_reader(rel: &Rel) -> Option<Rel> {
    let Rel::With {
        cte,
        query,
        recursive: recursive @ Some(_),
        columns,
        body,
        name,
    } = rel
    else {
        return None;
    };
    let (mut body, mut references) = (Rel::clone(body), 0);
    every_rel_mut(&mut body, &mut |inner| {
        references += usize::from(matches!(inner, Rel::CteRef { cte: read, .. } if read == cte));
        true
    });
    let mut may_move = references == 1 && !free::has_effects(rel);
    let mut has_moved = false;
    every_expr_mut(&mut body, &mut |expr| {
        // The outermost subquery decides: one that is correlated would repeat the recursion.
        if let Expr::Subquery(reader) = expr
            && free::ctes_of(&reader.rel).contains(cte)
            && std::mem::take(&mut may_move)
            && matches!(reader.kind, SubqueryKind::Exists)
            && free::of_subquery(reader).is_empty()
        {
            reader.rel = Rel::With {
                cte: *cte,
                query: query.clone(),
                recursive: recursive.clone(),
                columns: columns.clone(),
                body: Box::new(std::mem::replace(&mut reader.rel, Rel::Unit)),
                name: Arc::clone(name),
            };
            has_moved = true;
        }
    });
    has_moved.then_some(body)
}
