//! The PostgreSQL wire protocol: from a socket to a [`pontoon_sql`] session and back.
//!
//! [`admission`] limits connections. A connection is one future, which runs on a session thread ([`session_threads`])
//! and migrates to a pool for long statements. [`startup`] negotiates encryption, protocol version and
//! session; [`connection`] then reads frames and hands them to [`simple`] and [`extended`]; [`rows`] encodes
//! results into one output buffer that is written once per Sync, Flush, ReadyForQuery or when it exceeds
//! [`io::FLUSH_BYTES`].
//!
//! The pgwire crate defines, decodes and encodes the messages. [`frames`] refuses the malformed input that its
//! decoder accepts, and [`out`] builds its backend messages. Only DataRow is written directly.
//!
//! `io` holds a connection's buffers, `socket` detects a disconnect during a statement, and `shutdown` is a
//! connection's view of the node's shutdown signal. `transcode` converts frames for a `client_encoding`.
//!
//! `authenticate` obtains the proofs that the host rules demand, a password by `scram` and a certificate by `tls`.
//!
//! `local` serves a session of the console over a pipe within the process.
//!
//! This module must not inspect the text of a statement.
//!
//! `starting`, unlike `startup`, concerns the node: it answers clients with `57P03` until the node is ready.

pub(crate) mod admission;
mod authenticate;
pub(crate) mod cancel;
pub(crate) mod connection;
pub(crate) mod copy;
pub(crate) mod extended;
pub(crate) mod frames;
pub(crate) mod function_call;
mod io;
pub(crate) mod listener;
pub(crate) mod local;
pub(crate) mod out;
pub(crate) mod replication;
mod rows;
mod scram;
pub(crate) mod session_threads;
mod shutdown;
pub(crate) mod simple;
pub(crate) mod socket;
pub(crate) mod starting;
pub(crate) mod startup;
#[cfg(test)]
mod tests;
pub(crate) mod tls;
mod transcode;
