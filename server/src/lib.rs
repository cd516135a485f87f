//! The program `pontoon`: runs a node, or an operator's command against a running cluster.
//!
//! [`cli`] runs the commands and builds the node's configuration, [`node`] opens and shuts down the data
//! directory and the listeners, [`pgwire`] serves SQL clients, [`admin`] serves operators, [`rpc`] connects
//! nodes, [`certs`] holds their certificates, and [`health`] diagnoses the cluster. `diagnosis` holds
//! the findings of `health` and words them for operators. `files` imports and exports files, and `migration`
//! moves a database in, both as clients. `publishers` connects subscriptions. [`console`] serves the web console
//! and its API, whose charts show `history`.

// Nested async state machines exceed the default recursion limit.
#![recursion_limit = "256"]

mod admin;
mod allocator;
mod certs;
mod cli;
mod console;
mod diagnosis;
mod files;
mod health;
mod history;
mod metrics;
mod migration;
mod node;
mod pgwire;
mod publishers;
mod rpc;

pub use cli::run;

/// The version of this binary.
const VERSION: &str = env!("CARGO_PKG_VERSION");
