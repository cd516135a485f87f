//! The web console: its embedded files under `/console/`, and the JSON API under `/api/v1` that they call.
//!
//! `routes` lists the routes, and `guard` refuses requests from other sites and unencrypted ones from other
//! machines. `login` gives a client a token for a password or for a one-time link of `folder`; `tokens` keeps them,
//! and `caller` finds the role and its rights for each request. `statements` runs SQL as that role, and `answer`
//! turns the session's output into JSON. `cluster`, `checks`, `ranges`, `events` and `charts` report what the node knows, and
//! `sampler` records the figures of the charts. `nodes` changes the cluster, and `demo` controls the demo's
//! processes (`demo_members`) and load (`demo_load`).
//!
//! Invariant: no route but `/login` answers without a token, and no request gets more than SQL gives its role.

mod answer;
mod caller;
mod charts;
mod checks;
mod cluster;
mod demo;
mod demo_load;
mod demo_members;
mod error;
mod events;
mod folder;
mod guard;
mod login;
mod nodes;
mod ranges;
mod routes;
mod sampler;
mod state;
mod statements;
mod tokens;

pub(crate) use demo_members::{DemoMembers, MemberStart};
pub(crate) use folder::ConsoleFolder;
pub(crate) use routes::router;
pub(crate) use state::{Console, ConsoleConfig};
