//! What functions exchange with the session that calls them.
//!
//! * `backend`, `statistics`: the rows of `pg_stat_activity` and `pg_stat_statements`.
//! * `stored`: identifies an object, such as a table, whose storage size the catalog reports.
//! * `advisory`: requests from the advisory lock functions to their session.

pub mod advisory;
pub mod backend;
pub mod fixed_settings;
pub mod statistics;
pub mod stored;
