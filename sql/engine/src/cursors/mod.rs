//! The rows and positions of cursors, for clients and functions alike.
//!
//! * `cursor_rows`: the rows and the position of a cursor. `cursor_keys`: the rows that a client's cursors are on.

pub mod cursor_keys;
pub mod cursor_rows;
pub mod function_cursors;
pub mod later_rows;
