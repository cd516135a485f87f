//! Turns the bound tree into a plan: pushes predicates down to scans as key spans, orders inner joins and
//! chooses hash or lookup joins, and prunes unused columns.
//!
//! [`node`] defines the operators, [`build`] builds plans, [`access`] selects access paths, `disjunction`
//! factors ORs, [`prune`] removes unused columns, [`order`] redundant sorts, and `empty` empty joins. A plan
//! keeps parameters and outer references as expressions, so it can be cached and run many times. Two engines
//! run it: `exec::rows` row by row, and [`crate::exec::vector`] through DataFusion.

pub mod access;
pub mod build;
mod disjunction;
mod empty;
pub mod free;
mod join;
pub mod node;
pub mod order;
pub mod prune;
pub mod semi;
