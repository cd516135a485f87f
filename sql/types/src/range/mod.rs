//! Range and multirange types. Both are sets of values, held as sorted *segments* (contiguous intervals); a
//! range has at most one.
//!
//! `set` has the representation and its algebra, `formats` the text and binary formats.
//!
//! * `RangeSet`: a decoded value. `Cut`: a bound, as a position between values. `RangeType`: a row of pg_range.

mod formats;
pub mod set;

pub(crate) use set::{Cut, RangeSet};
pub use set::{RANGE_TYPES, RangeType};
