//! The tables that list built-in objects.
//!
//! * `registered`: the rows of types, functions, operators and casts.
//! * `system_tables`: the keys of the catalogs themselves.
//! * `built_in`: languages, conversions and built-in comments.

pub(crate) mod access_methods;
pub(crate) mod built_in;
pub(crate) mod registered;
pub(crate) mod system_tables;
pub(crate) mod text_search;
