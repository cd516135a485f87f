//! Constraints that are checked after a statement has written its rows: foreign keys with their actions,
//! deferrable unique keys, and exclusion constraints (`Exclusion` checks one).
//!
//! ```text
//!  write::apply --> Events --> end of the statement --> parents, children, unique, exclusion
//!       ^                        |            ^                    |
//!       |                        v            | COMMIT,            |
//!       |                      Deferred ------+ SET CONSTRAINTS    |
//!       +---------------------- CASCADE, SET NULL, SET DEFAULT ----+
//! ```
//!
//! An *event* is a row change that a constraint has yet to check. `parents` checks that referenced rows
//! exist, and `children` handles the rows that reference a removed key. Events are handled breadth first,
//! like PostgreSQL's triggers, and batched per constraint. The KV layer handles conflicts with concurrent
//! transactions ([`pontoon_kv::ForeignKeyMarkerPrefixes`]).
//!
//! `link` is a foreign key with both of its tables; `DeferredMark` is the state of `Deferred` at a savepoint.
//! `run_actions_and_checks` ends a statement; `validate_rows` checks a table's existing rows against a
//! foreign key during a schema change.

mod action;
mod children;
mod deferred;
mod events;
mod exclusion;
mod link;
mod parents;
mod run;
mod unique;

pub use deferred::{Deferred, DeferredMark};
pub use events::Events;
pub(crate) use exclusion::Exclusion;
pub(crate) use parents::parents_to_prefetch;
pub use parents::validate_rows;
pub use run::{check_deferred, run_actions_and_checks};
