//! Defines databases, schemas, sequences, functions and views.
//!
//! * `view_use`: the views that use a column.

pub(super) mod database;
mod function;
mod function_heading;
mod schema;
mod sequence;
pub(super) mod trigger;
mod trigger_definition;
mod view;
mod view_use;
