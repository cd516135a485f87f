//! Watches of the cluster metadata: node rows, range locations, settings, pinned splits and placement rules.
//!
//! The leader of range 1 serves watches (`serve`). Every node keeps a copy, updated by a watch, of
//! everything except the settings (`cache`).
//!
//! * A *watch* delivers the changes since a timestamp; each request waits up to `WAIT_MAX` for one.
//! * [`MetadataService`]: the per-node component that serves watches and holds the copy.
//! * `follow`: the task that updates the node's copy.
//! * A *pinned split* is a range boundary that automatic merging keeps.

mod cache;
mod serve;
#[cfg(test)]
mod tests;
mod watch;

pub(crate) use cache::{MetadataCache, follow};
pub(crate) use serve::WAIT_MAX;
pub use watch::MetadataService;
