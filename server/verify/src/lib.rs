//! The isolation checkers that `pontoon verify` runs ([`verify`]), and their blocking client ([`wire`]).
//!
//! Both use only the PostgreSQL wire protocol and no other crate of Pontoon, so they also run against
//! PostgreSQL. The test runner shares them.

pub mod verify;
pub mod wire;
