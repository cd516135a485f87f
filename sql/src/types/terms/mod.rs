//! What inverted indexes know about types. An operator class splits a value into *terms* (`extract`), and turns
//! an operator with its other operand into a query for terms (`query`).
//!
//! Invariant: a value that satisfies an operator has terms that satisfy its query. The converse need not hold,
//! because the scan tests the operator on each row that the index finds. So terms may be truncated or hashed.
//!
//! Indexes store terms, which makes them part of the data format.

mod extract;
mod query;

pub(crate) use extract::{Term, TermKind, append_term, value_term};
pub use query::{QueryFn, TermQuery};
