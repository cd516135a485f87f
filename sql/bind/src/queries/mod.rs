//! Binds queries and their clauses.
//!
//! * `split_points`: the keys of SPLIT AT. `match_marker`: marks the matched rows of outer joins.
//! * `table_tree`: a table with its partitions or inheriting tables.
//! * `from_record`: functions in FROM with a column definition list. `sample`: TABLESAMPLE.
//! * `table_function`: `crosstab` and `connectby`, whose arguments are SQL.

mod aggregate;
pub(crate) mod cte;
pub(crate) mod from;
pub(crate) mod from_function;
mod from_record;
mod group;
mod hypothetical;
mod json_table;
pub(crate) mod lock;
pub(crate) mod match_marker;
pub(crate) mod query;
mod sample;
pub(crate) mod select;
pub(crate) mod split_points;
mod table_function;
pub mod table_tree;
mod window;
