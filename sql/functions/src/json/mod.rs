//! The functions and operators of `json` and `jsonb`.
//!
//! `build` converts SQL values to JSON; `record` has `json_to_record` and its family.

mod build;
mod field;
mod ops;
mod record;

pub(crate) use build::{SCALARS as BUILD_FUNCTIONS, append_datum, datum_to_value, key_text};
pub(crate) use ops::{SCALARS as OPERATOR_FUNCTIONS, SET_FUNCTIONS};
