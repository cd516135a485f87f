//! [`Peers`]: the transport for requests to other nodes.

use std::fmt;

use futures::future::BoxFuture;
use pontoon_raft::NodeId;
use serde::{Deserialize, Serialize};

use crate::cluster::{Call, CallAnswer};
use crate::range::{Refusal, into_error};

/// Why a request to another node failed.
#[derive(Clone, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum PeerError {
    /// The request was not delivered and will not be executed.
    #[error("{reason}")]
    Unreachable {
        /// The transport's error message.
        reason: String,
    },
    /// No response came. The request may have arrived, and may still be executed.
    #[error("no answer")]
    Lost,
    /// The other node has refused the request.
    #[error("{}", into_error(.0.clone()))]
    Refused(Refusal),
}

/// The target of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Recipient {
    /// A node of the cluster.
    Node(NodeId),
    /// A network address, `host:port`.
    Address(String),
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => node.fmt(f),
            Self::Address(address) => address.fmt(f),
        }
    }
}

/// The transport for requests to other nodes.
///
/// Delivery: at most once per call, in any order, with any delay. A lost request or response becomes
/// [`PeerError::Lost`] a few seconds after the other node stops responding. The caller sets any timeout on
/// processing. Cancellation: dropping the future discards the response; the request may still execute.
pub trait Peers: Send + Sync + 'static {
    /// Sends a request, which the target handles in [`crate::db::Node::answer`].
    fn call(
        &self,
        recipient: Recipient,
        call: Call,
    ) -> BoxFuture<'static, Result<CallAnswer, PeerError>>;
}
