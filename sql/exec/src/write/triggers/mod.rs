//! Triggers, in PostgreSQL's order. `docs/internals/triggers.md` has the argument.
//!
//! * `bound`: one trigger for one event, and its call. `built_in`: the trigger functions that are not written in SQL.
//! * `state`: statement triggers and transition tables, which all writes of a table within one statement share.

mod bound;
mod built_in;
mod state;

pub(crate) use bound::{BoundTrigger, record_of};
pub(crate) use state::{Firing, TableWrite};
pub use state::{TriggerState, fire_truncate_triggers};
