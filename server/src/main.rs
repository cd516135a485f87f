//! The binary `pontoon`: reads the command line and runs a node.
//!
//! [`cli`] turns arguments and configuration file into what a node needs, [`node`] opens the data
//! directory and the listeners and shuts them down, [`pgwire`] serves SQL clients, [`admin`] serves
//! operators, [`health`] finds what is wrong with the cluster.
//! Every way to fail before serving ends with a sentence that says what to do.

mod admin;
mod allocator;
mod certs;
mod cli;
mod health;
mod node;
mod pgwire;
mod rpc;

fn main() -> std::process::ExitCode {
    cli::run()
}
