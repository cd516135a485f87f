//! EXPLAIN: describes the plan of a statement in PostgreSQL's terms.
//!
//! * `statement`: plans the statement and, with ANALYZE, runs it.
//! * `operators`: turns a plan into a tree of nodes. `scans`: those without inputs. `expression`: their expressions.
//! * `report`: the formats TEXT and JSON. `dist`: the section of the option DIST.

mod dist;
mod expression;
mod operators;
mod report;
mod scans;
mod statement;

pub use statement::{ExplainOptions, explain};
