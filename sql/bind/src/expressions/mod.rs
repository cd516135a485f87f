//! Binds scalar expressions: operators, calls, casts, collations and subqueries.
//!
//! * `resolve`: overload resolution. `named_argument`: puts the named arguments of a call in order.
//! * `collation`: derives the collation of an expression. `collated`: applies an ICU collation.
//!   `equated`: applies a nondeterministic one.
//! * `json_row`: binds call arguments, and turns the whole row in `to_json(t)` into a JSON object.
//! * `extension`: finds functions and operators by name, including those of extensions.

pub(crate) mod call;
mod cast;
pub(crate) mod coerce;
pub(crate) mod collated;
pub mod collation;
pub(crate) mod composite;
pub(crate) mod declared;
pub mod domain;
pub mod equated;
pub(crate) mod expansion;
pub(crate) mod expr;
pub(crate) mod extension;
pub(crate) mod fold;
mod json_row;
pub(crate) mod named_argument;
pub(crate) mod resolve;
pub(crate) mod sql_json;
mod subquery;
pub(crate) mod subscript;
pub(crate) mod type_name;
pub(crate) mod variadic;
