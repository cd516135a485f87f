//! Replies between the SQL layers of nodes, and the encoding of messages. Changes need a new inter-node
//! protocol version; new variants are appended.
//!
//! The *gateway* is the node of the session that runs the statement.

use std::borrow::Cow;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use bytes::Bytes;
use pontoon_base::error::{Fields, Recovery, Severity, SqlError, SqlState};
use pontoon_kv::range::ReadEntry;
use pontoon_types::Oid;
use pontoon_types::context::backend::{Backend, Encryption, Progress};
use pontoon_types::context::statistics::StatementStatistics;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::{from_arrow, from_datafusion};
use crate::vector::operators::custom::batch_with;

/// A reply.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Reply {
    /// Rows. An empty page also acknowledges a request that has no result.
    Page(Page),
    /// The fragment failed with an error that local execution would also raise, or because a fragment that
    /// it reads from was lost ([`UNFINISHED`]).
    Failed(Failure),
    /// The node does not run the fragment.
    Refused(String),
    /// Final statistics of a shuffle producer.
    Finished(Finished),
    /// Whether a producer's partial aggregate is small enough for the gateway to merge.
    IsAggregateSmall(bool),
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
}

/// Final statistics of a shuffle producer.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Finished {
    /// Rows of the table that were read.
    pub(super) rows_read: u64,
    /// Rows sent.
    pub(super) rows: u64,
    /// Bytes sent.
    pub(super) bytes: u64,
    /// The scan ran to the end; its consumers did not stop it early.
    pub(super) all: bool,
}

/// A page of a fragment's output.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Page {
    /// Batches as an Arrow IPC stream; empty if there are none.
    pub(super) batches: Bytes,
    /// On the last page, the number of table rows read; 0 for a partition of a shuffle.
    pub(super) rows_read: Option<u64>,
    /// The page's read set, if the gateway validates reads and the fragment reads through an index.
    pub(super) reads: Vec<ReadEntry>,
}

/// The end of the error message for a fragment that its node refuses or stops serving. The text is part of
/// the wire format, because nodes of earlier versions recognise the error by it.
pub(super) const UNFINISHED: &str = "did not finish its part of the query";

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
pub(super) fn encode(message: &impl Serialize) -> Result<Bytes, SqlError> {
    let bytes = postcard::to_stdvec(message).map_err(SqlError::internal)?;
    Ok(bytes.into())
}

/// Decodes a message.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, SqlError> {
    postcard::from_bytes(bytes).map_err(SqlError::internal)
}

/// Encodes batches as an Arrow IPC stream.
pub(crate) fn encode_batches(batches: &[RecordBatch]) -> Result<Bytes, SqlError> {
    let Some(first) = batches.first() else {
        return Ok(Bytes::new());
    };
    let mut writer = StreamWriter::try_new(Vec::new(), &first.schema()).map_err(from_arrow)?;
    for batch in batches {
        writer.write(batch).map_err(from_arrow)?;
    }
    Ok(writer.into_inner().map_err(from_arrow)?.into())
}

/// Decodes batches and checks their types against `schema`.
pub(crate) fn decode_batches(
    bytes: &Bytes,
    schema: &SchemaRef,
) -> Result<Vec<RecordBatch>, SqlError> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let reader = StreamReader::try_new(bytes.as_ref(), None).map_err(from_arrow)?;
    let fits = {
        let own = reader.schema();
        let types = own.fields().iter().map(|field| field.data_type());
        types.eq(schema.fields().iter().map(|field| field.data_type()))
    };
    if !fits {
        return Err(SqlError::internal("plan fragment column types differ"));
    }
    let batches = reader.map(|batch| {
        let batch = batch.map_err(from_arrow)?;
        batch_with(schema, batch.columns().to_vec(), batch.num_rows()).map_err(from_datafusion)
    });
    batches.collect()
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
            received(error(UNFINISHED).with_hint("Wait.")).recovery,
            None
        );
    }
}
