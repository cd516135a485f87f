//! The admin HTTP endpoint: health checks, metrics and status pages.
//!
//! `http` is the server and `pages` its contents, which depend on the node's `StartupPhase`.
//! `cluster` and `ranges` render the state of the cluster and its ranges as text, which the CLI prints too.

pub(crate) mod cluster;
pub(crate) mod http;
pub(crate) mod pages;
mod phase;
pub(crate) mod ranges;

pub(crate) use phase::StartupPhase;
