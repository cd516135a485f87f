//! PostgreSQL's SQL over the transactional key-value store: types, catalog, binder, planning and
//! execution with DataFusion, sessions.
//!
//! The life of a statement: `parse` builds a syntax tree, `bind` resolves names and types by PostgreSQL's
//! rules into the tree of [`bind::tree`], and that is run either by `exec::point` (reads and writes by unique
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

pub mod bind;
pub mod catalog;
mod copy;
mod ddl;
pub mod engine;
pub mod error;
pub mod eval;
pub mod exec;
pub mod interrupt;
pub mod memory_limit;
pub mod parse;
pub mod pg_catalog;
pub mod plan;
mod plpgsql;
pub mod result;
pub mod scheduling;
pub mod session;
pub mod settings;
pub mod table;
pub mod threads;
pub mod types;

pub use error::{SqlError, SqlState};
