//! What functions exchange with the session that calls them.
//!
//! * `eval`, `catalog`: what every context has. `services`: what a context may lack.
//! * `fixed_settings`: a context that depends on no session.
//! * `backend`, `statistics`: the rows of `pg_stat_activity` and `pg_stat_statements`.
//! * `job`: the rows of `pontoon_internal.jobs`.
//! * `replication`: the calls of logical replication.
//! * `stored`: identifies an object, such as a table, whose storage size the catalog reports.
//! * `advisory`: requests from the advisory lock functions to their session.

pub mod advisory;
pub mod backend;
pub mod catalog;
pub mod eval;
pub mod fixed_settings;
pub mod job;
pub mod large_object;
pub mod replication;
pub mod services;
pub mod statistics;
pub mod stored;
