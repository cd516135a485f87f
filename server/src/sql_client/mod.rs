//! Opens the SQL session of a command, with libpq's parameters and their meaning.
//!
//! The protocol client is that of `pontoon_verify::wire`. This module adds what a node beyond loopback demands.
//!
//! * `parameters`: reads a URL, the `PG*` variables and the password file.
//! * `connect`: negotiates encryption and logs in. `tls`: verifies the server. `scram`: proves the password.
//!
//! Invariant: no message or `Debug` output contains the password or the URL that may hold it.

mod connect;
mod parameters;
mod scram;
mod tls;

pub(crate) use connect::{connect, explain};
pub(crate) use parameters::{ConnectionParameters, SSL_MODES};
