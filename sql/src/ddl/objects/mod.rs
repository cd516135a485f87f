//! Defines databases, schemas, sequences, triggers and views.
//!
//! * `view_use`: the views that use a column.

pub(super) mod database;
pub(super) mod restored;

mod schema;
mod sequence;
pub(super) mod trigger;
mod trigger_definition;
mod view;
mod view_use;
