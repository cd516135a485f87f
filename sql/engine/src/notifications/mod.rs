//! LISTEN and NOTIFY, within a session and between nodes.
//!
//! * `channels`: a session's LISTEN and NOTIFY. `notifier`: carries notifications between nodes.

pub mod channels;
pub(crate) mod notifier;
