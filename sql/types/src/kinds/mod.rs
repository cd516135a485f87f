//! The formats of small built-in types that have no [`Datum`](crate::Datum) variant.
//!
//! * `tid`: the type of `ctid`, and the functions behind system columns.

pub mod bit;
pub mod inet;
pub mod lsn;
pub mod macaddr;
pub mod money;
pub mod snapshot;
pub mod tid;
mod tid_alias;
pub mod xid8;
