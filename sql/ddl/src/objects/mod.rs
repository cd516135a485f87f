//! Defines databases, schemas, sequences, rules, triggers and views.
//!
//! * `view_use`: the views that use a column. `default_replicas`: the variable `pontoon.replicas`.

pub(super) mod database;
pub(super) mod restored;

mod default_replicas;
pub(super) mod large_object;
mod query_holder;
pub(super) mod rule;
mod schema;
mod sequence;
pub(super) mod trigger;
mod trigger_definition;
mod view;
mod view_use;
