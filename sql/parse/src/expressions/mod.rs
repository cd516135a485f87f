//! Parses scalar expressions and the names of types.
//!
//! * `primary`: operands, such as names and calls. `special`: expressions that start with a keyword.

pub(crate) mod expr;
pub(crate) mod primary;
pub(crate) mod special;
pub(crate) mod sql_json;
pub(crate) mod type_name;
pub(crate) mod xml;
