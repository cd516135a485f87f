//! Inspects syntax trees without the catalog.
//!
//! * `position`: where an expression starts in the statement's text.

pub mod output_name;
pub(crate) mod position;
pub(crate) mod traversal;
