//! What inverted indexes know about types. An operator class splits a value into *terms*, the byte strings
//! under which the index lists its row (`extract`). It also turns an operator with its other operand into a
//! query for terms (`query`).
//!
//! Invariant: a value that satisfies an operator has terms that satisfy its query. The converse need not hold,
//! because the scan tests the operator on each row that the index finds. So terms may be truncated or hashed.
//!
//! Indexes store terms, which makes them part of the data format.
//!
//! * `TermKind`: how an operator class splits values. `value_term`: a whole value as one term.
//! * `append_term`: encodes a term in an entry's key. `QueryFn`: builds a `TermQuery` from an operand.

mod extract;
mod query;

pub use extract::{Term, TermKind, append_term, value_term};
pub use query::{QueryFn, TermQuery};
