//! Reads the expressions for which sqlparser has no variant, and which the parser writes as a similar one.
//!
//! They are not among the [`Clauses`](crate::Clauses), since schema changes pass expressions on without a tree.

use sqlparser::ast::{BinaryOperator, Expr, Function};

pub use crate::expressions::sql_json::{Label, is_sql_json};

/// A binary operator that the binder looks up by name: any but AND and OR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NamedOperator<'e> {
    /// Its symbol, after its schema unless that is pg_catalog.
    pub name: &'e str,
    /// Its character position in the query string, for errors.
    pub position: usize,
    /// It is written as `OPERATOR(pg_catalog.=)`.
    pub is_built_in: bool,
}

impl<'e> NamedOperator<'e> {
    /// `None` for AND and OR.
    pub fn of(operator: &'e BinaryOperator) -> Option<Self> {
        let BinaryOperator::PGCustomBinaryOperator(parts) = operator else {
            return None;
        };
        let written = parts.first()?;
        let built_in = written.strip_prefix("pg_catalog.");
        Some(Self {
            name: built_in.unwrap_or(written),
            is_built_in: built_in.is_some(),
            position: parts.get(1)?.parse().ok()?,
        })
    }
}

/// The form that [`NamedOperator::of`] reads. `name` has the schema if one is written.
pub(crate) fn named_operator(name: &str, position: usize) -> BinaryOperator {
    BinaryOperator::PGCustomBinaryOperator(vec![name.to_owned(), position.to_string()])
}

/// Whether a call is written with keywords, as `EXTRACT(year FROM d)` is.
pub fn is_keyword_call(call: &Function) -> bool {
    call.uses_odbc_syntax
}

/// Whether an expression is DEFAULT. The word is reserved, so no column has it as its unquoted name.
pub fn is_default(e: &Expr) -> bool {
    matches!(e, Expr::Identifier(word) if word.quote_style.is_none() && word.value == "default")
}

/// The content of a [`stored_expression`](crate::stored_expression).
pub fn as_stored(e: &Expr) -> Option<&Expr> {
    match e {
        Expr::Prior(stored) => Some(stored),
        _ => None,
    }
}
