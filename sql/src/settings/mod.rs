//! Configuration variables: their table, the validation of values, and the values of a session.

pub mod table;
pub(crate) mod values;
pub mod variables;
pub(crate) mod zone;
