//! Inter-node requests for sessions and what they share: statement statistics, reserved sequence values,
//! table locks and jobs.

use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_kv::{NodeId, Timestamp};
use pontoon_types::Oid;
use pontoon_types::acl::POSTGRES_ROLE;
use pontoon_types::context::backend::{Backend, Progress, Signal};
use pontoon_types::context::statistics::{
    StatementConflicts, StatementFilter, StatementStatistics, StatementTraffic,
};
use serde::{Deserialize, Serialize};

use super::SqlPeers;
use super::wire::{PeerRequest, Reply, decode, encode};

/// The receiving node's sessions. Implemented by `pontoon_sql::engine::Engine`.
pub trait LocalSessions: Sync {
    /// Counts the sessions of a database that are not terminated; terminates them first if asked.
    fn count(&self, request: DatabaseSessionsRequest) -> usize;
    /// Lists the matching client sessions, and signals them if requested.
    fn backends(&self, request: BackendsRequest) -> Vec<Backend>;
    /// Returns the statistics of the node's statements; a reset request returns an empty list.
    fn statistics(&self, request: StatisticsRequest) -> Vec<StatementStatistics>;
    /// Returns the conflicts of the node's statements.
    fn conflicts(&self) -> Vec<StatementConflicts>;
    /// The round trips and commits of its statements.
    fn traffic(&self) -> Vec<StatementTraffic>;
    /// Drops the node's reserved values of a sequence.
    fn forget_sequence(&self, request: ForgetSequenceRequest);
    /// Gives the node's unused values back to a sequence.
    fn return_sequence(
        &self,
        request: ReturnSequenceRequest,
    ) -> BoxFuture<'_, Result<(), SqlError>>;
    /// Follows a schema change or a table lock of another node.
    fn receive(&self, notice: SchemaNotice) -> BoxFuture<'_, ()>;
    /// Follows a request about jobs.
    fn answer_job(&self, request: JobRequest) -> BoxFuture<'_, Result<Vec<u8>, SqlError>>;
}

/// Asks for the statistics of a node's statements.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct StatisticsRequest {
    /// Resets the matching statistics instead.
    pub reset: Option<StatementFilter>,
}

impl StatisticsRequest {
    /// Sends the request; `None` without a valid response.
    pub async fn ask(self, sql_peers: &SqlPeers, node: NodeId) -> Option<Vec<StatementStatistics>> {
        match send(sql_peers, node, PeerRequest::Statistics(self)).await? {
            Reply::Statistics(statistics) => Some(statistics),
            _ => None,
        }
    }
}

/// The conflicts of a node's statements; `None` without a valid response.
pub async fn ask_conflicts(sql_peers: &SqlPeers, node: NodeId) -> Option<Vec<StatementConflicts>> {
    match send(sql_peers, node, PeerRequest::Conflicts).await? {
        Reply::Conflicts(conflicts) => Some(conflicts),
        _ => None,
    }
}

/// The round trips and commits of a node's statements; `None` without a valid response.
pub async fn ask_traffic(sql_peers: &SqlPeers, node: NodeId) -> Option<Vec<StatementTraffic>> {
    match send(sql_peers, node, PeerRequest::Traffic).await? {
        Reply::Traffic(traffic) => Some(traffic),
        _ => None,
    }
}

/// Asks for the sessions of a node.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct BackendsRequest {
    /// Restricts the request to this pid.
    pub pid: Option<i32>,
    pub signal: Option<Signal>,
}

impl BackendsRequest {
    /// Sends the request; `None` without a valid response.
    pub async fn ask(self, sql_peers: &SqlPeers, node: NodeId) -> Option<Vec<Backend>> {
        let request = PeerRequest::BackendsWithLogins(self);
        if let Some(Reply::BackendsWithLogins(all)) = send(sql_peers, node, request).await {
            return Some(
                all.into_iter()
                    .map(|(role, encryption, one)| Backend {
                        role,
                        encryption,
                        ..one
                    })
                    .collect(),
            );
        }
        // A release without roles knows only the older request.
        let Reply::Backends(all) = send(sql_peers, node, PeerRequest::Backends(self)).await? else {
            return None;
        };
        let role = POSTGRES_ROLE;
        Some(all.into_iter().map(|one| Backend { role, ..one }).collect())
    }
}

/// The progress of a node's long statements, by pid; `None` without a valid response.
pub async fn ask_progress(sql_peers: &SqlPeers, node: NodeId) -> Option<Vec<(i32, Progress)>> {
    match send(sql_peers, node, PeerRequest::Progress).await? {
        Reply::Progress(progress) => Some(progress),
        _ => None,
    }
}

/// Asks how many sessions of a node use a database.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct DatabaseSessionsRequest {
    pub database: Oid,
    /// Also terminates them.
    pub terminates: bool,
}

impl DatabaseSessionsRequest {
    /// Sends the request; `None` without a valid response.
    pub async fn ask(self, sql_peers: &SqlPeers, node: NodeId) -> Option<usize> {
        match send(sql_peers, node, PeerRequest::Sessions(self)).await? {
            Reply::Sessions(count) => Some(count),
            _ => None,
        }
    }
}

/// Makes a node drop the values that it has reserved of a sequence, after `setval`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ForgetSequenceRequest {
    /// The id of the sequence's counter.
    pub storage: u32,
}

impl ForgetSequenceRequest {
    /// Sends the request; `None` without a valid response.
    pub async fn ask(self, sql_peers: &SqlPeers, node: NodeId) -> Option<()> {
        let reply = send(sql_peers, node, PeerRequest::ForgetSequence(self)).await?;
        matches!(reply, Reply::Done(_)).then_some(())
    }
}

/// Makes a node give back the values that it has reserved of a sequence, before ALTER SEQUENCE reads its position.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ReturnSequenceRequest {
    /// The id of the sequence's counter.
    pub storage: u32,
    pub increment: i64,
}

impl ReturnSequenceRequest {
    /// Sends the request; `None` without a valid response.
    pub async fn ask(self, sql_peers: &SqlPeers, node: NodeId) -> Option<()> {
        let reply = send(sql_peers, node, PeerRequest::ReturnSequence(self)).await?;
        matches!(reply, Reply::Done(_)).then_some(())
    }
}

/// Tells a node that a schema change keeps writers out of these tables.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContendedTablesRequest {
    pub database: Oid,
    pub tables: Vec<Oid>,
}

/// What all nodes learn about a schema change or a table lock.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum SchemaNotice {
    /// For the transaction with this id, the writers of the tables take locks, also those that have already written.
    Contended(Timestamp, ContendedTablesRequest),
    /// That transaction has ended.
    Released(Timestamp),
    /// The catalog has changed before this timestamp.
    Committed(Timestamp),
}

impl SchemaNotice {
    /// Sends the notice, and waits for any response. Unless it `is_understood` by all nodes, only marks are sent,
    /// which then expire.
    pub async fn send(self, sql_peers: &SqlPeers, node: NodeId, is_understood: bool) {
        let request = match self {
            _ if is_understood => PeerRequest::Schema(self),
            Self::Contended(_, request) => PeerRequest::ContendedTables(request),
            Self::Released(_) | Self::Committed(_) => return,
        };
        send(sql_peers, node, request).await;
    }
}

/// A request about jobs.
#[derive(Clone, Serialize, Deserialize)]
pub enum JobRequest {
    /// A job has been created or has changed its state.
    Changed,
    /// Runs a part of a job. Its kind defines the task and the reply.
    Task { kind: String, task: Vec<u8> },
}

impl JobRequest {
    /// Sends the request; `None` without a valid response.
    pub async fn ask(
        self,
        sql_peers: &SqlPeers,
        node: NodeId,
    ) -> Option<Result<Vec<u8>, SqlError>> {
        match send(sql_peers, node, PeerRequest::Job(self)).await? {
            Reply::Job(reply) => Some(Ok(reply)),
            Reply::Failed(failure) => Some(Err(failure.into())),
            _ => None,
        }
    }
}

async fn send(sql_peers: &SqlPeers, node: NodeId, request: PeerRequest) -> Option<Reply> {
    let request = encode(&request).ok()?;
    decode(&sql_peers.transport.ask(node, request).await.ok()?).ok()
}
