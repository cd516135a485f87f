//! PostgreSQL's SQL over the transactional key-value store: types, catalog, binder, planning and
//! execution with DataFusion, sessions.
//!
//! The life of a statement: `parse` builds a syntax tree, `bind` resolves names and types by PostgreSQL's
//! rules into the tree of [`pontoon_bind::tree`], and that is run either by `pontoon_exec::point` (reads and writes by unique
//! key, without a plan) or by `plan` and `exec` (row by row, or through DataFusion). `session` owns
//! transactions, prepared statements and portals, and is the server's entry point.
//!
//! * `engine`: the state that a node's sessions share. `table`: encodes rows as keys and values.
//! * `eval`: evaluates an expression on one row. `result`: the types that the server and a session exchange.
//! * `copy`: the data formats of COPY. `ddl`: runs schema changes. `plpgsql`: runs the bodies of functions.
//! * `threads`: the thread pool for long statements. `scheduling`: moves sessions to and from it.

// Nested async state machines exceed the default recursion limit.
#![recursion_limit = "256"]
#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::too_many_lines,
        reason = "tests cast small numbers and list many cases"
    )
)]

mod copy;
mod ddl;
pub mod engine;
mod plpgsql;
pub mod session;

// Links the bodies of the built-in functions.
use pontoon_functions as _;

pub use pontoon_base::error::{self, SqlError, SqlState};
pub use pontoon_base::{memory_limit, scheduling, threads};
pub use pontoon_bind as bind;
pub use pontoon_catalog as catalog;
pub use pontoon_exec as exec;
pub use pontoon_pg_catalog as pg_catalog;
pub use pontoon_plan::result;
pub use pontoon_types as types;
