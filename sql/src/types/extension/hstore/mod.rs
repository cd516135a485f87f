//! The extension hstore: sets of key-value pairs. `value` has the type and its formats.
//!
//! `HSTORE` describes the type, and `Hstore` is a decoded value. `SCALARS` and `SET_FUNCTIONS` list the
//! implementations of its scalar and set-returning functions.

mod functions;
mod value;

pub(super) use functions::{SCALARS, SET_FUNCTIONS};
pub(in crate::types) use value::{HSTORE, Hstore};
