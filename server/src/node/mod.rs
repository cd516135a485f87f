//! A node: opening its data directory and listeners, and shutting them down in order.
//!
//! * `BoundNode`: a starting node, with its data directory locked and its ports bound.
//! * `clients`: the SQL front end. `peers`: the connections to other nodes.
//! * `client_tls`: chooses the certificate for SQL clients and the console.
//! * `first_password`: gives the first superuser a password.
//! * `joining`: sends a new node's request to join a cluster.
//! * `memory`: the default memory limit, and the release of caches when the node is idle.
//! * `FileShares` (in `limits`): the node's file descriptor budget.
//! * `SalvageDir`: a data directory that `pontoon salvage` is building.
//! * `Failure`: an error that ends the process.
//! * `PeerMode`: how the node communicates with other nodes.

mod bound;
mod cgroup;
mod client_tls;
mod clients;
mod config;
mod data_dir;
mod failure;
mod first_password;
mod joining;
mod limits;
mod memory;
mod peers;
mod restart;
mod salvage_dir;
mod start;

pub(crate) use bound::BoundNode;
pub(crate) use config::{DefaultIsolation, LogFormat, NodeConfig, PeerMode, SessionLimit};
pub(crate) use data_dir::recorded_address;
pub(crate) use failure::Failure;
pub(crate) use first_password::Password;
pub(crate) use limits::{FileShares, share_open_files};
pub(crate) use memory::limit_memory;
pub(crate) use salvage_dir::SalvageDir;
pub(crate) use start::{Node, RunMode};
