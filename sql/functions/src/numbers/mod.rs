//! Arithmetic, and the formatting of numbers.
//!
//! * `number_read`, `number_write`: `to_number`, and `to_char` for numbers.

pub(crate) mod float;
pub(crate) mod integer;
pub(crate) mod number_read;
pub(crate) mod number_template;
pub(crate) mod number_write;
pub(crate) mod numeric;
