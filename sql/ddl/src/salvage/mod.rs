//! Checks and repairs a salvaged store, whose ranges may end at different moments. So the catalog, rows, index
//! entries and sequences may disagree. It runs before the store has any client.
//!
//! Invariant: afterwards every index and table constraint that the catalog calls valid holds. A readable row is never
//! changed or deleted: what contradicts the rows is rebuilt, or marked as invalid and reported.
//!
//! * `checker`: the order of the checks, their transactions and their report.
//! * `ids`: counters and placement rules. `rows`: the rows themselves. `constraints`: indexes and constraints.

mod checker;
mod constraints;
mod ids;
mod rows;

pub use checker::{Finding, SalvageChecks};
pub use checker::{check, described, is_violation};
