//! Compares generated statements with PostgreSQL 15.
//!
//! A seed determines tables ([`table`]) and statements over them. A statement is a [`tree`] of text:
//! expressions ([`expression`], from the table of [`operations`]), members of FROM ([`from`]),
//! queries ([`query`]), groups and windows ([`group`]). Both servers answer it ([`pair`]); where the
//! answers differ ([`difference`]), the case shrinks ([`shrink`]) and is printed as a script.
//!
//! Each statement has exactly one correct result. The generator avoids unspecified behaviour, such as the order
//! without ORDER BY or which of several equal values min returns, so the comparison is strict. No expression
//! has an error that depends on the plan.

#![expect(
    clippy::indexing_slicing,
    reason = "indexes into constant tables, or below a length just read"
)]

mod difference;
mod expression;
mod from;
mod generator;
mod group;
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
