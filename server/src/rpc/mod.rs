//! RPC between nodes: Raft messages and requests of the key-value and SQL layers.
//!
//! ```text
//! Group --Envelope--> Network --Link (node, class)--> Exchange ==HTTP/2 stream=> serve --> Handler
//! Node  ----Call---->         <------------------------answers===============         <--
//! ```
//!
//! [`Network`] is the client, used by Raft groups and the key-value node, and [`serve`] the server. Each pair
//! of node and message class (control, log, data, bulk) has its own connection (a link) with one long-lived
//! stream (an exchange), opened on demand, so a snapshot never delays a heartbeat. Queued messages are
//! batched into frames without a timer. Responses are matched to requests by id; there is no ordering
//! guarantee. While a link is down, requests are relayed through a third node.
//!
//! The path of a call: `network` picks the link and encodes, `link` finds or opens the exchange, `exchange`
//! registers the pending call, `outbox` queues it until the stream takes a frame. On the other side `server`
//! decodes the frame, handles each message in its own task and queues the response.
//!
//! A dead or slow peer affects only its own callers: queues are bounded and fail fast when full, and HTTP/2
//! pings let a caller detect an unresponsive peer in about three seconds.
//!
//! `socket` makes the connections, with mutual TLS unless nodes run with `--insecure`; `handshake` authorizes
//! the caller.
//!
//! [`watch`] is a separate service, which streams changes of the cluster's metadata to external tools.
//!
//! This module does not interpret messages, beyond their class and whether they need a certificate.
//!
//! An `Operation` is an administrator's request that any node can serve.
//! `Identity` holds the local node's ids. A `PermanentFailure` is a connection failure that a retry cannot fix;
//! `wrong_address` explains why an address cannot be a node's RPC address.

mod class;
mod codec;
mod exchange;
mod handshake;
mod link;
mod message;
mod network;
mod outbox;
mod permanent_failure;
#[cfg(test)]
mod secure_tests;
mod server;
mod socket;
#[cfg(test)]
mod tests;
pub(crate) mod watch;

pub(crate) use class::ClassStats;
pub(crate) use handshake::Identity;
pub(crate) use message::{Operation, OperationResult};
pub(crate) use network::Network;
pub(crate) use permanent_failure::{PermanentFailure, wrong_address};
pub(crate) use server::{Handler, serve};
