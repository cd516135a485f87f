//! The functions and operators of `json` and `jsonb`.
//!
//! `build` converts SQL values to JSON; `record` has `json_to_record` and its family. `standard` and
//! `standard_query` have the constructors and the queries of SQL/JSON.

mod build;
mod field;
mod ops;
mod record;
mod standard;
mod standard_query;

pub(crate) use build::{SCALARS as BUILD_FUNCTIONS, append_datum, datum_to_value, key_text};
pub(crate) use ops::{SCALARS as OPERATOR_FUNCTIONS, SET_FUNCTIONS};
pub(crate) use standard::{SCALARS as STANDARD_FUNCTIONS, check_unique_keys, has_unique_keys};
pub(crate) use standard_query::SET_FUNCTIONS as STANDARD_SET_FUNCTIONS;
