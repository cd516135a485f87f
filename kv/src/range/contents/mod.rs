//! Operations on all that a replica stores in a span: measuring, comparing, copying and removing it.
//!
//! * `erase`: physically deletes every version in a replica, outside any transaction, to free disk space.
//! * `install`: installs Raft snapshots. `stored`: the storage size of a span.

pub(crate) mod digest;
pub(crate) mod erase;
pub(crate) mod install;
#[cfg(test)]
mod install_tests;
pub(crate) mod sample;
pub(crate) mod snapshot;
pub(crate) mod stored;
