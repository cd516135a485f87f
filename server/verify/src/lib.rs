//! The isolation checkers that `pontoon verify` runs.
//!
//! They use only the PostgreSQL wire protocol, so they also run against PostgreSQL. The test runner shares them.

pub mod verify;
