//! The SQL test runner: it queries a server over the PostgreSQL wire protocol and compares the results.
//!
//! Owns: a small blocking wire client ([`wire`]), throw-away servers ([`server`]), the runner of our own
//! cases ([`cases`]), the generator of statements ([`generate`]), the runners of other projects' suites
//! ([`corpus`]), the replay of recorded introspection queries ([`introspection`]), the tally that orders
//! failures by frequency ([`tally`]), and the checkers of isolation ([`verify`]), which `pontoon verify`
//! runs.
//!
//! It uses only the wire protocol and the binary's command line, so its checks also run against PostgreSQL 15.
//!
//! `target` is the database that a suite runs against.

pub mod cases;
pub mod corpus;
pub mod generate;
pub mod introspection;
pub mod server;
pub mod tally;
pub mod target;
pub mod verify;
pub mod wire;
