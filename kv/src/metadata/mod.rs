//! Watches of the cluster metadata: node rows, range addresses, settings, pinned splits and placement rules.
//!
//! The leader of range 1 serves watches (`serve`). Every node keeps a copy that a watch updates (`cache`).

mod cache;
mod serve;
#[cfg(test)]
mod tests;
mod watch;

pub(crate) use cache::{MetadataCache, follow};
pub(crate) use serve::WAIT_MAX;
pub use watch::MetadataWatch;
