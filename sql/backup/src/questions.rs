//! What one node asks the others about backups: whether they have a folder, and what their data directories are.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::store::rows;
use pontoon_engine::Engine;
use pontoon_kv::{Feature, NodeId};
use serde::{Deserialize, Serialize};

use super::files::target::{Target, TargetAccess};

/// The kind of job whose tasks carry the questions.
pub(super) const KIND: &str = "backup";

/// The identity of each node's data directory, by the node's id.
pub(super) type DataDirectories = BTreeMap<u64, String>;

#[derive(Serialize, Deserialize)]
enum NodeQuestion {
    /// The answer is a `bool`.
    HasFolder(TargetAccess),
    /// The answer is an `Option<String>`.
    DataDirectory,
}

/// The answer to a task; `None` if that is no question.
pub(super) fn answer(
    engine: &Arc<Engine>,
    task: &[u8],
) -> Option<BoxFuture<'static, Result<Vec<u8>, SqlError>>> {
    let (question, directory) = (rows::decode(task).ok()?, engine.data_directory());
    Some(Box::pin(async move {
        let answer = match question {
            NodeQuestion::HasFolder(access) => rows::encode(&Target::is_shared(&access).await),
            NodeQuestion::DataDirectory => rows::encode(&directory),
        };
        Ok(answer?.into())
    }))
}

/// The data directories of this node and of the others that answer.
pub(super) async fn data_directories(engine: &Engine) -> Result<DataDirectories, SqlError> {
    let task = rows::encode(&NodeQuestion::DataDirectory)?;
    let own = engine
        .data_directory()
        .map(|directory| (engine.node().0, directory));
    let mut all = DataDirectories::from_iter(own);
    for (node, answer) in engine.ask_other_nodes(KIND, &task).await {
        let directory: Option<String> = answer.map_or(Ok(None), |answer| rows::decode(&answer))?;
        all.extend(directory.map(|directory| (node.0, directory)));
    }
    Ok(all)
}

/// Another node that has a folder.
///
/// # Errors
/// If none has it, but one does not answer; a transient one while nodes of an earlier release cannot answer.
pub(super) async fn node_with_folder(
    engine: &Engine,
    access: &TargetAccess,
) -> Result<Option<NodeId>, SqlError> {
    if !engine.db.supports(Feature::BackupHistories) {
        let message = "a node of an earlier release cannot tell whether it has the folder";
        return Err(SqlError::new(SqlState::CANNOT_CONNECT_NOW, message));
    }
    let task = rows::encode(&NodeQuestion::HasFolder(access.clone()))?;
    let mut silent = None;
    for (node, answer) in engine.ask_other_nodes(KIND, &task).await {
        match answer.map(|answer| rows::decode(&answer)).transpose()? {
            Some(true) => return Ok(Some(node)),
            Some(false) => {}
            None => silent = Some(node),
        }
    }
    silent.map_or(Ok(None), |node| {
        let location = &access.location;
        let message = format!(
            "no node that answers has the earlier backups in {location}, and {node} does not answer"
        );
        Err(SqlError::new(SqlState::IO_ERROR, message))
    })
}
