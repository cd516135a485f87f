//! The extension hstore: sets of key-value pairs. `value` has the type and its formats.
//!
//! `HSTORE` describes the type, and `Hstore` is a decoded value. `SCALARS` and `SET_FUNCTIONS` list the
//! implementations of its scalar and set-returning functions.

pub mod value;

pub use value::{HSTORE, Hstore};
