//! What a kind of job may know about the nodes: their answers to a task, and the identity of a data directory.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::join_all;
use pontoon_exec::peers::JobRequest;
use pontoon_kv::NodeId;
use tokio::time::timeout;

use crate::node::Engine;

/// How long a node may take to answer a task that all nodes get.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

impl Engine {
    /// Notes what tells the node's data directory from a copy of it: its path and the time of its creation, or its
    /// inode on a file system without that time.
    pub fn note_data_directory(&self, path: &Path) {
        let (Ok(path), Ok(metadata)) = (path.canonicalize(), path.metadata()) else {
            return;
        };
        let created = metadata.created().ok();
        let created = created.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let mark = created.map_or(metadata.ino().into(), |time| time.as_nanos());
        let identity = || format!("{mark} {}", path.display());
        self.jobs.data_directory.get_or_init(identity);
    }

    /// What [`Self::note_data_directory`] has noted.
    pub fn data_directory(&self) -> Option<String> {
        self.jobs.data_directory.get().cloned()
    }

    /// Has another node answer a task of a kind; `None` if it fails or is silent.
    pub async fn ask_node(&self, node: NodeId, kind: &str, task: &[u8]) -> Option<Vec<u8>> {
        let (kind, task) = (kind.to_owned(), task.to_vec());
        let sql_peers = self.node_resources.sql_peers()?;
        let asking = JobRequest::Task { kind, task }.ask(&sql_peers, node);
        timeout(ANSWER_TIMEOUT, asking).await.ok()??.ok()
    }

    /// [`Self::ask_node`] for each other node.
    pub async fn ask_other_nodes(&self, kind: &str, task: &[u8]) -> Vec<(NodeId, Option<Vec<u8>>)> {
        let nodes = Vec::from_iter(self.other_nodes().into_iter().map(|(node, _)| node));
        let answers = join_all(nodes.iter().map(|node| self.ask_node(*node, kind, task))).await;
        nodes.into_iter().zip(answers).collect()
    }
}
