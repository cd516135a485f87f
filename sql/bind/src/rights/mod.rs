//! Applies privileges and row-level security.
//!
//! * `access`: collects the privileges that a statement needs, and checks them. `policy`: row-level security.
//! * `access_past`: that check for a read of the past.

pub mod access;
mod access_past;
pub mod policy;
