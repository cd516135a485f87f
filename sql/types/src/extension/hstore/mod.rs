//! The extension hstore: sets of key-value pairs. `value` has the type and its formats.
//!
//! `HSTORE` describes the type, and `Hstore` is a decoded value.

pub mod value;

pub use value::{HSTORE, Hstore};
