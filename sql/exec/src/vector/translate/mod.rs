//! Translates a plan to DataFusion's logical plans, over table providers.
//!
//! An operator that DataFusion lacks, a sort and a limit each end a logical plan: that is planned by itself, and
//! becomes a table of the next. So DataFusion's rules never remove an order that a consumer observes.
//!
//! * `descent`: visits the operators. `relation`: a logical plan under construction.
//! * `expr`: a bound expression as one function call. `parallel`: decides which scans have partitions.
//! * `aggregate`, `join`, `sets`, `sort`, `window`, `cte`, `series`: one kind of operator each.
//! * `bridged`: operators that run on the row engine. `distributed`: those that run on other nodes.
//! * `choices`: records DataFusion's decisions for EXPLAIN.

mod aggregate;
mod bridged;
mod choices;
mod cte;
mod descent;
mod distributed;
mod expr;
mod join;
mod parallel;
mod relation;
mod series;
mod sets;
mod sort;
mod window;

pub(crate) use choices::print;
pub(crate) use descent::{Translator, operator_for};
pub(crate) use distributed::stage_schema;
pub(crate) use parallel::{is_parallel_safe, is_safe_expr};
