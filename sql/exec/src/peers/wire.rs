//! The messages between the SQL layers of nodes, and their encoding. Changes need a new inter-node
//! protocol version; new variants are appended.

use std::borrow::Cow;

use bytes::Bytes;
use pontoon_base::error::{Fields, Recovery, Severity, SqlError, SqlState};
use pontoon_kv::NodeId;
use pontoon_types::Oid;
use pontoon_types::context::backend::{Backend, Encryption, Progress};
use pontoon_types::context::statistics::{
    StatementConflicts, StatementStatistics, StatementTraffic,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::SqlPeers;
use super::sessions::{
    BackendsRequest, ContendedTablesRequest, DatabaseSessionsRequest, ForgetSequenceRequest,
    JobRequest, ReturnSequenceRequest, SchemaNotice, StatisticsRequest,
};
use crate::stages::{StageReply, StageRequest};

/// A request from a peer. The first eight come from cluster version 2, for its plan fragments, and are refused
/// without decoding their fields.
#[derive(Serialize, Deserialize)]
pub(super) enum PeerRequest {
    Open,
    Next,
    Close,
    NextOfPartition,
    ClosePartition,
    RenewLease,
    Finish,
    IsAggregateSmall,
    /// Counts or terminates the sessions of a database.
    Sessions(DatabaseSessionsRequest),
    /// Lists session activity, or signals a session.
    Backends(BackendsRequest),
    /// Fetches or resets statement statistics.
    Statistics(StatisticsRequest),
    /// Drops the reserved values of a sequence.
    ForgetSequence(ForgetSequenceRequest),
    /// Makes the writers of tables take locks.
    ContendedTables(ContendedTablesRequest),
    /// Asks for the progress of long statements.
    Progress,
    /// Like `Backends`, with each session's TLS and the OID of its role.
    BackendsWithLogins(BackendsRequest),
    /// Replaces `ContendedTables` from [`pontoon_kv::Feature::ObjectLocks`] on.
    Schema(SchemaNotice),
    /// From [`pontoon_kv::Feature::Stages`] on.
    Stage(StageRequest),
    /// From [`pontoon_kv::Feature::Jobs`] on.
    Job(JobRequest),
    /// Asks for the conflicts of statements.
    Conflicts,
    /// From [`pontoon_kv::Feature::ReturnedSequenceValues`] on.
    ReturnSequence(ReturnSequenceRequest),
    /// From [`pontoon_kv::Feature::StatementTraffic`] on.
    Traffic,
}

/// Cluster version 2 reads these bytes as an empty page of rows, which is its acknowledgement.
pub(super) const DONE: Reply = Reply::Done([0; 3]);

/// A reply.
#[derive(Serialize, Deserialize)]
pub(super) enum Reply {
    /// See [`DONE`].
    Done([u8; 3]),
    /// A task has failed with an error that local execution would also raise, or a task is lost.
    Failed(Failure),
    /// The node does not follow the request.
    Refused(String),
    /// These two keep the places of replies of cluster version 2.
    Finished,
    IsAggregateSmall,
    /// How many sessions use a database.
    Sessions(usize),
    /// The sessions that were asked for.
    Backends(Vec<Backend>),
    /// The statistics of statements.
    Statistics(Vec<StatementStatistics>),
    /// The pid and the progress of each session that runs a long statement.
    Progress(Vec<(i32, Progress)>),
    /// Sessions, each with its role and its TLS.
    BackendsWithLogins(Vec<(Oid, Option<Encryption>, Backend)>),
    /// For [`PeerRequest::Stage`].
    Stage(StageReply),
    /// For [`PeerRequest::Job`].
    Job(Vec<u8>),
    /// For [`PeerRequest::Conflicts`].
    Conflicts(Vec<StatementConflicts>),
    /// For [`PeerRequest::Traffic`].
    Traffic(Vec<StatementTraffic>),
}

impl SqlPeers {
    /// Sends a request about tasks. The inner error says why the node has not followed it.
    pub(crate) async fn ask_stage(
        &self,
        node: NodeId,
        request: StageRequest,
    ) -> Result<Result<StageReply, String>, SqlError> {
        let reply = match self
            .transport
            .ask(node, encode(&PeerRequest::Stage(request))?)
            .await
        {
            Ok(reply) => reply,
            Err(reason) => return Ok(Err(reason)),
        };
        match decode(&reply)? {
            Reply::Stage(reply) => Ok(Ok(reply)),
            Reply::Failed(failure) => Err(failure.into()),
            _ => Err(SqlError::internal(
                "unexpected reply to a request about tasks",
            )),
        }
    }
}

/// A serializable SQL error.
///
/// Invariant: with the state `57P03`, `hint` is present exactly for [`Recovery::LostFragment`]. Nodes of all
/// versions send it so, and the format has no other place for the recovery.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Failure {
    /// The SQLSTATE.
    state: [u8; 5],
    message: String,
    detail: Option<String>,
    hint: Option<String>,
}

impl From<SqlError> for Failure {
    fn from(error: SqlError) -> Self {
        let Fields {
            state,
            message,
            detail,
            hint,
            recovery,
            ..
        } = *error.0;
        let hint = match (state, recovery) {
            (_, Some(Recovery::LostFragment)) => Some(hint.unwrap_or_default()),
            (SqlState::CANNOT_CONNECT_NOW, _) => None,
            _ => hint,
        };
        Self {
            state: state.0,
            message: message.into_owned(),
            detail,
            hint,
        }
    }
}

impl From<Failure> for SqlError {
    fn from(failure: Failure) -> Self {
        let mut error = Self::new(SqlState(failure.state), Cow::from(failure.message));
        error.0.severity = Severity::Error;
        error.0.detail = failure.detail;
        error.0.hint = failure.hint;
        let is_lost = error.state == SqlState::CANNOT_CONNECT_NOW && error.hint.is_some();
        error.0.recovery = is_lost.then_some(Recovery::LostFragment);
        error
    }
}

/// Encodes a message.
pub(crate) fn encode(message: &impl Serialize) -> Result<Bytes, SqlError> {
    // A growing buffer would copy a page of rows again for the fields after it.
    let size = postcard::serialized_size(message).map_err(SqlError::internal)?;
    let mut bytes = Vec::with_capacity(size);
    postcard::to_extend(message, &mut bytes).map_err(SqlError::internal)?;
    Ok(bytes.into())
}

/// Decodes a message.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, SqlError> {
    postcard::from_bytes(bytes).map_err(SqlError::internal)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received(error: SqlError) -> SqlError {
        let bytes = encode(&Failure::from(error)).unwrap();
        decode::<Failure>(&bytes).unwrap().into()
    }

    #[test]
    fn recovery_does_not_depend_on_the_message() {
        let error = |message: &'static str| SqlError::new(SqlState::CANNOT_CONNECT_NOW, message);
        let lost = error("any text").with_recovery(Recovery::LostFragment);
        assert_eq!(received(lost).recovery, Some(Recovery::LostFragment));
        assert_eq!(
            received(error("n2 did not finish").with_hint("Wait.")).recovery,
            None
        );
    }
}
