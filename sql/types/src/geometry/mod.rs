//! The geometric types: `point`, `line`, `lseg`, `box`, `path`, `polygon` and `circle`.
//!
//! A value is stored in its binary format. The types have no order: their comparison operators compare areas,
//! lengths or counts, and most have a tolerance.
//!
//! The operations of a formula are in the order that PostgreSQL has, because the order decides the last digit
//! of a result and whether it overflows.
//!
//! * The shapes and their relations: `point`; `line` (also `lseg`); `area` (`box` and `circle`); `outline` (`path`
//!   and `polygon`).
//! * `text`: text input. `value`: the other formats, and the conversions from and to a datum.

pub mod area;
pub mod line;
pub mod outline;
pub mod point;
mod text;
pub mod value;

pub(crate) use value::{BOX, CIRCLE, LINE, LSEG, PATH, POINT, POLYGON, write};
pub use value::{is_geometric, subscript};
