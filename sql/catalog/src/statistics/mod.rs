//! Statistics of tables, for the planner and `pg_stats`. They affect no result, and are not part of the catalog
//! snapshot: a change of that makes every running commit validate again.
//!
//! * `column`: the distribution of one column, from a sample. `table`: the statistics of a table.
//! * `cache`: what a node knows about each table. `stored`: the rows through which the nodes share statistics.

mod cache;
mod column;
mod objects;
pub mod stored;
mod table;

pub use cache::{CHANGED_ROWS_MIN, StatisticsCache, TableEstimate};
pub use column::{ColumnStatistics, SampledValue, estimate_distinct};
pub use table::{GroupStatistics, IndexStatistics, TableStatistics};
