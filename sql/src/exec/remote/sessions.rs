//! [`SessionsOf`]: the one question between SQL layers that is not about a part of a query.

use pontoon_kv::NodeId;
use serde::{Deserialize, Serialize};

use super::Fellows;
use super::serve::Question;
use super::wire::{Reply, decode, encode};
use crate::types::Oid;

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
