//! Requests between the ends of a [link](crate::range::link). Both need [`crate::Feature::Links`].

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::range::{OutboxPage, Refusal};
use crate::requests::{Evaluate, Leader};

/// Closes a link at its source, and returns its next records.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CloseLink {
    /// The first key of the source.
    pub(crate) source: Bytes,
    pub(crate) link: u64,
    /// The number of the last delivered record.
    pub(crate) after: u64,
}

impl Evaluate for CloseLink {
    type Reply = OutboxPage;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        let position = (self.link, self.after);
        Box::pin(leader.replica.close_outbound_link(&self.source, position)).await
    }
}

/// Asks whether a target has yet to close a link.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HasLink {
    /// The first key of the target.
    pub(crate) target: Bytes,
    pub(crate) link: u64,
}

impl Evaluate for HasLink {
    type Reply = bool;

    async fn evaluate(self, leader: Leader<'_>) -> Result<Self::Reply, Refusal> {
        Box::pin(leader.replica.has_inbound_link(&self.target, self.link)).await
    }
}
