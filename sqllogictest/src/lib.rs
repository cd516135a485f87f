//! The SQL test runner: it queries a server over the PostgreSQL wire protocol and compares the results.
//!
//! Owns: throw-away servers ([`server`]), the runner of our own cases ([`cases`]), the generator of statements
//! ([`generate`]), the runners of other projects' suites ([`corpus`]), the replay of recorded
//! introspection queries ([`introspection`]), and the tally that orders failures by frequency ([`tally`]).
//! Its client ([`wire`]) builds frames by hand. The checkers of isolation ([`verify`]) are those of `pontoon verify`.
//!
//! It uses only the wire protocol and the binary's command line, so its checks also run against PostgreSQL 15.
//!
//! `target` is the database that a suite runs against, and `mode` the path that its statements take.
//! `scripts` runs the suites that bring their own script,
//! and `known` compares the failures of a suite with its committed list.

pub mod cases;
pub mod corpus;
pub mod generate;
pub mod introspection;
pub mod known;
pub mod mode;
pub mod scripts;
pub mod server;
pub mod tally;
pub mod target;
pub mod wire;

pub use pontoon_verify::verify;
