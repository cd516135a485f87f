//! Node certificates: issuing, storage, TLS configuration, and the join tokens with which new nodes obtain
//! theirs.
//!
//! ```text
//! CertDir (on disk) --load--> Keyring --configurations of TLS--> rpc::socket
//!     ^                          ^
//!     '------save------ certificate <--sign-- Authority (a row of the system range)
//! ```
//!
//! A cluster has one certificate authority (CA). Its key is a row of the system range (the replicated cluster
//! metadata), which every node can read, so any node can sign. A certificate names its node and cluster
//! ([`NodeName`]), and both ends of a connection present one. A new node has a [`JoinToken`] instead: it
//! verifies the CA by the token's fingerprint before sending anything, then authenticates with the token's
//! secret.
//!
//! This module opens no connections. rcgen generates certificates and rustls verifies them.
//!
//! * `Keyring`: holds the node's current certificate.
//! * `Pin`: a TLS client configuration that trusts one CA, identified by its fingerprint.
//! * `sql`: the certificate for SQL clients.
//! * `explain`: describes a failed TLS handshake for operators.

mod authority;
mod directory;
mod explain;
mod keyring;
mod name;
mod pin;
mod renew;
mod request;
mod sql;
mod token;

#[cfg(test)]
pub(crate) mod tests;

pub(crate) use authority::Authority;
pub(crate) use directory::CertDir;
pub(crate) use explain::explain;
pub(crate) use keyring::{Credentials, Keyring, LoadedCertificate};
pub(crate) use name::NodeName;
pub(crate) use pin::Pin;
pub(crate) use pontoon_client::provider;
pub(crate) use renew::{ensure_certificate, renew_periodically};
pub(crate) use request::SigningRequest;
pub(crate) use sql::{SqlNames, ensure_self_signed, ensure_signed};
pub(crate) use token::JoinToken;
