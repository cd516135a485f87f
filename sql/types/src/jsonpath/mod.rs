//! `jsonpath`: the SQL/JSON path language.
//!
//! A value is stored as its canonical text, which is parsed for each call. Paths have no order or equality.
//!
//! Invariant: the canonical text parses to the tree that it was written from. For that it has parentheses
//! around an operation that accessors follow, also where PostgreSQL leaves them out.
//!
//! * `lexer`, `parser`: text to `tree`. `canonical`: the reverse. `item`: the values that a path works on.
//! * `moment`: those that `.datetime()` makes.

mod canonical;
mod formats;
pub mod item;
mod lexer;
pub mod moment;
pub mod parser;
pub mod tree;

pub(crate) use formats::JSONPATH;
