//! Turns the bound tree into a plan: pushes predicates down to scans as key spans, orders inner joins and
//! chooses hash or lookup joins, and prunes unused columns.
//!
//! [`node`] defines the operators, [`build`] builds plans, `join` plans joins, `postpone` moves subqueries
//! above them, [`semi`] turns subqueries into
//! semi joins, [`access`] selects access paths, `inverted` those through `gin` and `gist` indexes,
//! `catalog_key` lookups by OID or name in catalog tables. [`append`] prunes partitions, `disjunction` factors
//! ORs, `leakproof` selects the conditions that may pass a barrier, and [`free`] finds outer references.
//! Afterwards `empty` replaces provably empty joins by an empty result,
//! [`prune`] removes unused columns, and [`order`] redundant sorts. A plan keeps parameters and outer
//! references as expressions, so it can be cached and run many times. Two engines run it: `pontoon_exec::rows` row by
//! row, and `pontoon_exec::vector` through DataFusion.
//!
//! `eval` evaluates an expression on one row. `result` has the types that the server and a session exchange.

pub mod access;
pub mod append;
pub mod build;
pub mod catalog_key;
mod disjunction;
mod empty;
pub mod eval;
pub mod free;
pub mod inverted;
mod join;
mod leakproof;
pub mod node;
pub mod order;
mod postpone;
pub mod prune;
pub mod result;
pub mod semi;
