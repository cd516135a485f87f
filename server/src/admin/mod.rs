//! The admin HTTP endpoint: health checks, metrics and status pages.
//!
//! `listener` serves the axum router of `pages`, whose contents depend on the node's `StartupPhase`.
//! `cluster`, `ranges` and `clocks` render the state of the cluster as text, which the CLI prints too.
//! `own_thread` keeps it apart from the node's runtime.

pub(crate) mod backups;
pub(crate) mod clocks;
pub(crate) mod cluster;
mod listener;
mod own_thread;
pub(crate) mod pages;
mod phase;
pub(crate) mod ranges;
#[cfg(test)]
mod tests;

pub(crate) use listener::{HttpClient, as_reached_locally};
pub(crate) use own_thread::serve_on_own_thread;
pub(crate) use phase::StartupPhase;
