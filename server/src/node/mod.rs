//! A node: opening its data directory and listeners, and shutting them down in order.

mod bound;
mod clients;
mod data_dir;
mod failure;
mod joining;
mod limits;
mod memory;
mod peers;
mod phase;
mod start;

pub(crate) use bound::Bound;
pub(crate) use failure::Failure;
pub(crate) use limits::{FileShares, share_open_files};
pub(crate) use phase::Phase;
pub(crate) use start::Node;
