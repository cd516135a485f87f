//! Our own cases, `cases/<topic>/*.slt`, run by the `sqllogictest` crate.
//!
//! The same files run against Pontoon and against PostgreSQL 15. Results have one row per line, in
//! PostgreSQL's text form (`NULL`, `(empty)`, COPY escapes, tabs between columns) and are
//! compared exactly. `connection NAME` lines open further sessions.
//!
//! `rewrite` records a server's results as a file's expectations.
//! `database` adapts a client session to the `sqllogictest` crate.

mod database;
mod rewrite;
mod run;

pub use rewrite::{RewriteFailure, rewrite};
pub use run::run_cases;
