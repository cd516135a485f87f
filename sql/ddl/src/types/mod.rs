//! Defines types, domains, collations and extensions.
//!
//! * `dependents`: drops types and extensions with the columns, indexes and other objects that use them.
//! * `composite`: composite types, and the stored values of any row type that changes.

mod collation;
mod composite;
mod dependents;
mod domain;
mod extension;
mod range;
mod user_type;
