//! Range and multirange types. Both are sets of values, held as sorted *segments* (contiguous intervals); a
//! range has at most one.
//!
//! `set` has the representation and its algebra, `formats` the text and binary formats.
//!
//! * `RangeSet`: a decoded value. `Cut`: a bound, as a position between values. `RangeType`: a row of
//!   pg_range.
//! * `scalar`, `aggregate`, `SET_FUNCTIONS`: the implementations of scalar, aggregate and set-returning
//!   functions.

mod formats;
mod functions;
mod set;

pub(super) use functions::{SET_FUNCTIONS, aggregate, scalar};
pub(super) use set::{Cut, RangeSet};
pub(crate) use set::{RANGE_TYPES, RangeType};
