//! The questions between SQL layers that are about sessions, and not about parts of queries.

use pontoon_kv::NodeId;
use serde::{Deserialize, Serialize};

use super::Fellows;
use super::serve::Question;
use super::wire::{Reply, decode, encode};
use crate::types::Oid;
use crate::types::backend::{Backend, Signal};
use crate::types::statistics::{StatementFilter, StatementStatistics};

/// The sessions of the node that is asked. The session layer above this one has them.
pub(crate) trait LocalSessions: Sync {
    /// Counts the sessions of a database that are not terminated; terminates them first if asked.
    fn count(&self, asked: SessionsOf) -> usize;
    /// The sessions of clients that are asked for; signals them if asked.
    fn backends(&self, asked: BackendsOf) -> Vec<Backend>;
    /// The statistics of the node's statements; none after a reset.
    fn statistics(&self, asked: StatisticsOf) -> Vec<StatementStatistics>;
}

/// Asks for the statistics of a node's statements.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StatisticsOf {
    /// The node discards these instead.
    pub(crate) reset: Option<StatementFilter>,
}

impl StatisticsOf {
    /// The answer of a node, if it gives one.
    pub(crate) async fn ask(
        self,
        fellows: &Fellows,
        node: NodeId,
    ) -> Option<Vec<StatementStatistics>> {
        let question = encode(&Question::Statistics(self)).ok()?;
        match decode(&fellows.others.ask(node, question).await.ok()?) {
            Ok(Reply::Statistics(statistics)) => Some(statistics),
            _ => None,
        }
    }
}

/// Asks for the sessions of a node.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct BackendsOf {
    /// Only for the one of this number.
    pub(crate) pid: Option<i32>,
    pub(crate) signal: Option<Signal>,
}

impl BackendsOf {
    /// The answer of a node, if it gives one.
    pub(crate) async fn ask(self, fellows: &Fellows, node: NodeId) -> Option<Vec<Backend>> {
        let question = encode(&Question::Backends(self)).ok()?;
        match decode(&fellows.others.ask(node, question).await.ok()?) {
            Ok(Reply::Backends(backends)) => Some(backends),
            _ => None,
        }
    }
}

/// Asks how many sessions of a node use a database.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct SessionsOf {
    pub(crate) database: Oid,
    /// The node ends them.
    pub(crate) terminates: bool,
}

impl SessionsOf {
    /// The answer of a node, if it gives one.
    pub(crate) async fn ask(self, fellows: &Fellows, node: NodeId) -> Option<usize> {
        let question = encode(&Question::Sessions(self)).ok()?;
        match decode(&fellows.others.ask(node, question).await.ok()?) {
            Ok(Reply::Sessions(count)) => Some(count),
            _ => None,
        }
    }
}
