//! Turns the bound tree into the physical plan that the executors run and EXPLAIN prints.
//! `docs/internals/planner.md` has the design.
//!
//! [`plan`] descends the tree with the conditions and the goal of the operators above, and keeps the cheaper of
//! the alternatives at each scan, join and sort. A plan keeps parameters and outer references as expressions. Its
//! guards say for which executions it can be reused.
//!
//! * [`node`]: the operators. [`cost`]: their prices. `estimate`: their rows.
//! * `planner`: the state of one planning. `environment`: its inputs. `guard`: its assumptions.
//! * `build`: the descent. `order`: sorts and limits. `finish`: the passes over a chosen plan.
//! * [`engine`]: the engine of each operator. [`demand`]: the operators that take one row at a time.
//! * [`access`]: the ways to read a table. `join`: the order and methods of joins. `rules`: rewrites.
//! * [`free`]: outer references. `disjunction`: factors ORs. [`prune`]: removes unused columns.
//! * [`eval`] evaluates an expression on one row. [`result`] has the types that the server and a session exchange.

pub mod access;
pub mod build;
pub mod cost;
pub mod demand;
mod disjunction;
pub mod engine;
mod environment;
mod estimate;
pub mod eval;
mod finish;
pub mod free;
mod guard;
mod join;
pub mod node;
mod order;
mod planner;
pub mod prune;
pub mod result;
mod rules;

pub use environment::Environment;
pub use finish::{GuardedPlan, plan, plan_subquery};
pub use free::any_operator;
pub use rules::call_order::{
    are_calls_ordered, are_steps_ordered, are_writes_ordered, has_changing_call,
};
pub use rules::guards::{all_hold, put_guards_first};
