//! Configuration variables: their table, the validation of values, and the values of a session.
//!
//! `table` lists the known variables with their units and limits; `zone` handles the values of `TimeZone`.
//! `variables` validates and displays a value; `values` holds the values of a session, and `modes` those of its
//! transaction. `ignored` names the variables without effect.

pub mod ignored;
pub mod modes;
pub mod table;
pub mod values;
pub mod variables;
pub(crate) mod zone;
