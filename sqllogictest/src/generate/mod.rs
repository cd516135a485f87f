//! Compares generated statements with PostgreSQL 15.
//!
//! A seed determines tables ([`table`]) and statements over them. A statement is a [`tree`] of text:
//! expressions ([`expression`], from the table of [`operations`]), members of FROM ([`from`]),
//! queries ([`query`]), groups and windows ([`group`]). Both servers answer it ([`pair`]); where the
//! answers differ ([`difference`]), the case shrinks ([`shrink`]) and is printed as a script.
//!
//! Statements are written so that PostgreSQL's answer is the only right one: what it leaves open,
//! such as the order without ORDER BY or which of several equal values min returns, is kept out here
//! and never forgiven by the comparison. An expression has no errors that a plan may or may not meet.

#![expect(
    clippy::indexing_slicing,
    reason = "indexes into constant tables, or below a length just read"
)]

mod dice;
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
mod run;
mod session;
mod shrink;
mod statement;
mod table;
mod tree;
mod types;
mod whole;
mod write;

pub use pair::Stopped;
pub use run::{Findings, Plan, generate};
