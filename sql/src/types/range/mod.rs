//! Range and multirange types. Both are sets of values, held as sorted segments; a range has at most one.
//!
//! `set` has the representation and its algebra, `formats` the text and binary formats.

mod formats;
mod functions;
mod set;

pub(super) use functions::{SET_FUNCTIONS, aggregate, scalar};
pub(super) use set::{Cut, RangeSet};
pub(crate) use set::{RANGE_TYPES, RangeType};
