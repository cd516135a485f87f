//! The functions of arrays.
//!
//! * `array_sets`: set-returning functions such as `unnest`.
//! * `assignment`: assignment through subscripts, as in `SET a[1] = x`.

pub(crate) mod array;
pub(crate) mod array_sets;
pub(crate) mod assignment;
