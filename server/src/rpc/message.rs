//! The wire format of requests (`RpcRequest`) and responses (`Answer`).
//!
//! ```text
//! frame   = message, message, ...
//! message = length (u32, little endian), postcard of (request id, request or response)
//! ```
//!
//! Add new variants at the end; changing existing ones requires a new [`super::handshake::PROTOCOL`].

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use pontoon_kv::Span;
use pontoon_kv::cluster::{Call, CallAnswer, Notice};
use pontoon_kv::range::Refusal as CallRefusal;
use pontoon_raft::transport::{Envelope, Refusal, Reply, Request};
use pontoon_raft::{EntryPayload, NodeId};
use pontoon_sql::pg_catalog::NamedSpan;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::codec::FRAME_BYTES_MAX;
use crate::diagnosis::Diagnosis;
use crate::history::{Resolution, Sample};

/// Bytes of the length before a message.
const LENGTH_BYTES: usize = size_of::<u32>();
/// Estimated size of a message without its large values.
const SMALL_BYTES: usize = 128;
/// Estimated size of a log entry without its command.
const ENTRY_BYTES: usize = 32;

/// An RPC request.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum RpcRequest {
    /// A Raft message.
    Raft(Envelope),
    /// A request of the key-value layer.
    Call(Call),
    /// A request of the SQL layer, in its own encoding.
    Sql(Bytes),
    /// An administrator's request, from the command line.
    Operate(Operation),
    /// A request to relay to a node that the caller cannot reach.
    Relay {
        /// The final recipient.
        to: NodeId,
        /// The request, which must not itself be a relay request.
        rpc_request: Box<RpcRequest>,
    },
}

/// An administrator's request that any node can serve.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Operation {
    /// Resolves key spans to readable bounds and table names.
    NameSpans(Vec<Span>),
    /// Runs this SQL text: ALTER TABLE | INDEX ... SPLIT AT or UNSPLIT.
    SplitOrUnsplit(String),
    /// Requests the node's own view of the cluster's health, which needs no SQL layer.
    Diagnose,
    /// Requests the node's samples from a time on, in milliseconds since 1970. From cluster version 3 on.
    ListSamples(Resolution, u64),
    /// Requests the troubles that the node knows of, which [`Self::Diagnose`] leaves out. From cluster version 4 on.
    ListTroubles,
}

/// The response to an [`Operation`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum OperationResult {
    /// To [`Operation::NameSpans`], in the same order.
    Named(Vec<NamedSpan>),
    /// To [`Operation::SplitOrUnsplit`]: the statement's notices.
    SplitOutcome(Vec<String>),
    /// To [`Operation::Diagnose`].
    Diagnosed(Box<Diagnosis>),
    /// To [`Operation::ListSamples`].
    Samples(Vec<Sample>),
    /// To [`Operation::ListTroubles`].
    Troubles(BTreeMap<NodeId, Notice>),
}

/// An RPC response.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Answer {
    /// To [`RpcRequest::Raft`].
    Raft(Result<Reply, Refusal>),
    /// To [`RpcRequest::Call`].
    Call(Result<CallAnswer, CallRefusal>),
    /// The handler did not complete, or its response cannot be encoded. The request may have taken effect.
    Failed,
    /// To [`RpcRequest::Sql`]; the error is a readable message.
    Sql(Result<Bytes, String>),
    /// To [`RpcRequest::Operate`]; the error is a readable message.
    Operate(Result<OperationResult, String>),
    /// To [`RpcRequest::Relay`]: the final recipient's response.
    Relayed(Box<Answer>),
    /// To [`RpcRequest::Relay`]: the request was not sent to the final recipient.
    NotRelayed,
}

/// A message that cannot be encoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum EncodeError {
    /// It is longer than a frame may be.
    #[error("a message of {bytes} bytes is too large to send")]
    TooLong {
        /// Its length.
        bytes: usize,
    },
    /// Serialization failed.
    #[error("could not encode a message")]
    Unencodable,
}

/// A frame that cannot be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("malformed message")]
pub(super) struct Malformed;

impl RpcRequest {
    /// The estimated encoded size, to avoid reallocations for large messages.
    fn bytes_hint(&self) -> usize {
        let envelope = match self {
            Self::Raft(envelope) => envelope,
            Self::Call(_) => return SMALL_BYTES,
            Self::Sql(rpc_request) => return SMALL_BYTES + rpc_request.len(),
            Self::Operate(_) => return SMALL_BYTES,
            Self::Relay { rpc_request, .. } => return SMALL_BYTES + rpc_request.bytes_hint(),
        };
        SMALL_BYTES
            + match &envelope.body {
                Request::Append(append) => append
                    .entries
                    .iter()
                    .map(|entry| match &entry.payload {
                        EntryPayload::Blank => ENTRY_BYTES,
                        EntryPayload::Command(bytes) | EntryPayload::Membership(bytes) => {
                            ENTRY_BYTES + bytes.len()
                        }
                    })
                    .sum(),
                Request::Snapshot(chunk) => chunk.data.len() + chunk.membership.len(),
                Request::Vote(_)
                | Request::PreVote(_)
                | Request::TransferLeader { .. }
                | Request::Quiesce(_)
                | Request::Wake
                | Request::LogLost(_) => 0,
            }
    }

    /// Encodes the request under `id`.
    pub(super) fn encode(&self, id: u64) -> Result<Bytes, EncodeError> {
        encode(id, self, self.bytes_hint())
    }
}

impl Answer {
    /// Encodes the response to the request `id`.
    pub(super) fn encode(&self, id: u64) -> Result<Bytes, EncodeError> {
        let payload_bytes = match self {
            Self::Sql(Ok(payload)) => payload.len(),
            _ => 0,
        };
        encode(id, self, SMALL_BYTES + payload_bytes)
    }
}

fn encode(id: u64, body: &impl Serialize, bytes_hint: usize) -> Result<Bytes, EncodeError> {
    let mut message = Vec::with_capacity(LENGTH_BYTES + bytes_hint);
    message.extend([0; LENGTH_BYTES]);
    postcard::to_extend(&(id, body), &mut message).map_err(|_| EncodeError::Unencodable)?;
    let bytes = message.len().saturating_sub(LENGTH_BYTES);
    if message.len() > FRAME_BYTES_MAX {
        return Err(EncodeError::TooLong { bytes });
    }
    let length = u32::try_from(bytes).map_err(|_| EncodeError::TooLong { bytes })?;
    if let Some(prefix) = message.first_chunk_mut() {
        *prefix = length.to_le_bytes();
    }
    Ok(message.into())
}

/// Decodes and consumes the first message of a frame; `None` if the frame is empty.
pub(super) fn decode<T: DeserializeOwned>(
    frame: &mut Bytes,
) -> Result<Option<(u64, T)>, Malformed> {
    if frame.is_empty() {
        return Ok(None);
    }
    let length = frame.try_get_u32_le().map_err(|_| Malformed)?;
    let length = usize::try_from(length).map_err(|_| Malformed)?;
    let (message, _) = frame.split_at_checked(length).ok_or(Malformed)?;
    let (decoded, rest) = postcard::take_from_bytes(message).map_err(|_| Malformed)?;
    if !rest.is_empty() {
        return Err(Malformed);
    }
    frame.advance(length);
    Ok(Some(decoded))
}
