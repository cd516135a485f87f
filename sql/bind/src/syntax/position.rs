//! Where an expression starts in the statement, for errors; also strips parentheses.

use pontoon_parse::forms::as_stored;
use pontoon_parse::lexer::char_position;
use sqlparser::ast::{AccessExpr, Expr, ObjectNamePart, Spanned};

/// The position in characters, from 1; 0 if unknown. Tokens without a position in the AST are skipped:
/// `NOT x` and `(x)` have the position of `x`.
pub(crate) fn of(e: &Expr) -> usize {
    pontoon_base::stack::with_stack(|| match e {
        Expr::Identifier(i) => char_position(i.span.start),
        Expr::CompoundIdentifier(parts) => parts.first().map_or(0, |i| char_position(i.span.start)),
        Expr::Value(v) => char_position(v.span.start),
        Expr::TypedString(t) => char_position(t.value.span.start),
        Expr::Prefixed { prefix, .. } => char_position(prefix.span.start),
        Expr::Function(f) => f
            .name
            .0
            .iter()
            .map(|p| match p {
                ObjectNamePart::Identifier(i) => char_position(i.span.start),
                ObjectNamePart::Function(_) => 0,
            })
            .next()
            .unwrap_or(0),
        Expr::BinaryOp { left, .. } => of(left),
        _ if as_stored(e).is_some() => 0,
        Expr::Nested(e) | Expr::Cast { expr: e, .. } | Expr::Collate { expr: e, .. } => of(e),
        Expr::UnaryOp { expr, .. } => of(expr),
        Expr::IsNull(e) | Expr::IsNotNull(e) => of(e),
        Expr::Between { expr, .. } | Expr::In { expr, .. } => of(expr),
        Expr::CompoundFieldAccess { root, access_chain } => match of(root) {
            0 => access_chain
                .iter()
                .map(|a| match a {
                    AccessExpr::Dot(e) => of(e),
                    AccessExpr::Subscript(_) => 0,
                })
                .next()
                .unwrap_or(0),
            p => p,
        },
        Expr::Tuple(items) => items.first().map_or(0, of),
        Expr::Case { case_token, .. } => char_position(case_token.0.span.start),
        other => char_position(other.span().start),
    })
}

/// Strips the outer parentheses.
pub(crate) fn strip_parens(mut e: &Expr) -> &Expr {
    while let Expr::Nested(inner) = e {
        e = inner;
    }
    e
}
