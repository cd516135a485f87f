//! Defines databases, schemas, sequences, triggers and views.
//!
//! * `view_use`: the views that use a column. `default_replicas`: the variable `pontoon.replicas`.

pub(super) mod database;
pub(super) mod restored;

mod default_replicas;
mod schema;
mod sequence;
pub(super) mod trigger;
mod trigger_definition;
mod view;
mod view_use;
