//! The extension hstore: sets of key-value pairs. `value` has the type and its formats.

mod functions;
mod value;

pub(super) use functions::{SCALARS, SET_FUNCTIONS};
pub(in crate::types) use value::{HSTORE, Hstore};
