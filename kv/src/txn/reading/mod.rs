//! The reads of a transaction, and the read set that its commit validates.
//!
//! * `read`: performs reads. `reads`: the read set. `many`: multi-key reads.

mod extras;
pub(crate) mod many;
pub(crate) mod parked;
pub(crate) mod read;
pub(crate) mod reads;
pub(crate) mod request_stats;
pub(crate) mod sample;
pub(crate) mod scan;
pub(crate) mod written;
