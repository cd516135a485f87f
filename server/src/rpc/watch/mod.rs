//! The gRPC service by which tools watch the cluster's metadata: `proto/watch.proto`.
//!
//! Any node serves it by fetching pages of changes from the coordinator, the node that manages the metadata.
//! It fetches the next page only when the client has consumed the last, so a slow client blocks no other and
//! just gets larger pages.

mod client;
mod message;
mod service;
#[cfg(test)]
mod tests;

pub(crate) use client::watch;
pub(crate) use message::{Event, EventKind, Request, Response, ResponseKind};
pub(super) use service::{PATH, Service};
