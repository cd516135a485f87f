//! The one PostgreSQL client of the product, on pgwire's messages. Commands, subscriptions and the console use it.
//!
//! * `parameters`: reads libpq's keywords from a string, a URL, the `PG*` variables and the password file.
//! * `connect`: negotiates encryption and logs in. `tls`: verifies the server. `scram`: proves the password.
//! * `connection`: the asynchronous session. `blocking`: the same for a thread of its own.
//! * [`messages`]: builds requests and reads answers, also for a caller that has its own pipe.
//!
//! Invariant: no message or `Debug` output contains the password or the text that may hold it.

mod blocking;
mod connect;
mod connection;
mod error;
pub mod messages;
mod parameters;
mod scram;
mod tls;

pub use blocking::Client;
pub use connect::ConnectError;
pub use connection::Connection;
pub use error::{ServerError, WireError};
pub use messages::{Column, Outcome};
pub use parameters::{Address, ConnectionParameters, SSL_MODES};
pub use tls::{ALPN_PROTOCOL, certificates, end_point_hash, provider};
