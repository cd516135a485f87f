//! Runs random statements on Pontoon and on PostgreSQL 15, and compares the answers.
//!
//! A seed determines tables (`table`) and statements over them. A statement is a `tree` of text:
//! expressions (`expression`, from the table of `operations`), FROM items (`from`), queries
//! (`query`), groups and windows (`group`), writes (`write`), deliberate errors (`mistake`). Both
//! servers answer it (`pair`); where the answers differ (`difference`), the statement and its tables are
//! minimized (`shrink`) and printed as a script. `statement` defines one test input: a statement, a
//! prepared statement or a script. `session` is the connection to one server.
//!
//! Each statement has exactly one correct result. The generator avoids unspecified behaviour, such as the order
//! without ORDER BY or which of several equal values min returns, so the comparison is strict. No expression
//! has an error that depends on the plan; those of `guarded` fail only for rows that they must not be given.
//!
//! `generator` holds the state while one statement is generated; `types` lists the SQL types and their values.
//! `whole` generates top-level statements; `nan` clears the sign of NaNs before the comparison.
//! `Findings` holds the results of a run. `ComparisonFailure` is an error that prevents further comparison.

#![expect(
    clippy::indexing_slicing,
    reason = "indexes into constant tables, or below a length just read"
)]

mod difference;
mod expression;
mod from;
mod generator;
mod group;
mod guarded;
mod mistake;
mod nan;
mod operations;
mod pair;
mod query;
mod random;
mod run;
mod session;
mod shrink;
mod statement;
mod table;
mod tree;
mod types;
mod whole;
mod write;

pub use pair::ComparisonFailure;
pub use run::{Findings, GenerateOptions, generate};
