//! Suites of other projects: SQLite's original sqllogictest files, and suites in the format of
//! sqllogictest-rs (from CockroachDB, DataFusion, DuckDB, RisingWave and PostgreSQL).
//!
//! The two formats differ only in how results are written, so they share the parser and the runner; the
//! [`Dialect`] selects how results are compared. A failed record does not stop its file.
//!
//! * `Record`: a statement or query with its expected result.
//! * `Exclusions`: the records that PostgreSQL itself fails. `sample`: selects the records of a short run.
//! * `Unstable`: records whose result differs between runs.

mod compare;
mod exclude;
mod parse;
mod record;
mod run;
mod sample;
mod unstable;

pub use exclude::Exclusions;
pub use parse::{ParseFailure, parse_file, parse_text};
pub use record::{Dialect, Expectation, Kind, Record, SortMode};
pub use run::{SlowRecords, Suite, SuiteError, list_files};
pub use unstable::Unstable;
