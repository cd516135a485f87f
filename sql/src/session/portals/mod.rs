//! Prepared statements, portals and cursors.
//!
//! * `named`: the prepared statements and cursors, which a client shares with its functions.
//! * `extended`: the extended protocol. `prefetch`: reads rows ahead for pipelined statements.

pub(crate) mod cursor;
pub(crate) mod extended;
mod function_call;
mod later;
pub(crate) mod named;
pub(crate) mod prefetch;
pub(crate) mod prepared;
pub(crate) mod recent;
