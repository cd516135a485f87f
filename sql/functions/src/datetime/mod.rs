//! The functions of dates, times and intervals.
//!
//! * `fields`: `extract`, `date_part` and `date_trunc`. A *template* is the format string of `to_char`, `to_date`
//!   or `to_timestamp`. `StandardTemplate` is the template of the JSON path method `.datetime()`.

pub(crate) mod fields;
pub(crate) mod functions;
mod template_out;

pub(crate) use template_out::{interval_to_char, timestamp_to_char};
