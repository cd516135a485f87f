//! The cluster's event log: what an operator must know afterwards. This module has its types and the queue of a node.
//!
//! | to record | call | the event arrives |
//! |---|---|---|
//! | what has happened | `Router::record_event`, `Db::record_event` | once, when the cluster next takes a write |
//! | what a transaction changes | `Txn::record_event` | if and when that transaction commits |
//!
//! Both also write the message to the node's log, so the caller does not. A message is one plain sentence that names
//! its node, range or file, and holds no secret.
//!
//! The log is rows of the system range, by kind and then by time. Each kind has its own limit, so frequent events
//! never displace rare ones. `db::events` writes the queue and removes the oldest rows.

mod event;
mod kind;
mod queue;

pub(crate) use event::shorten;
pub use event::{EVENTS_PER_KIND_MAX, Event, MESSAGE_BYTES_MAX};
pub use kind::{EventKind, Severity};
pub(crate) use queue::QueuedEvent;
pub use queue::{EventQueue, QUEUED_PER_KIND_MAX};
