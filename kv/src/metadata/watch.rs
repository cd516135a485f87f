//! [`MetadataService`]: a node's access to the cluster metadata: nodes, range locations, settings and
//! placement rules. A *watch* is a long poll for its changes, which the leader of range 1 answers.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::metadata::MetadataCache;
use crate::routing::Router;
use crate::shell::Runtime;

/// Answers the watches of nodes (`serve.rs`), and keeps this node's copy of the metadata (`cache.rs`).
pub struct MetadataService {
    pub(crate) runtime: Runtime,
    pub(crate) router: Arc<Router>,
    /// This node's watched copy of the cluster metadata.
    pub(crate) cache: Mutex<MetadataCache>,
}

impl MetadataService {
    pub(crate) fn new(router: &Arc<Router>) -> Arc<Self> {
        Arc::new(Self {
            runtime: router.runtime.clone(),
            router: Arc::clone(router),
            cache: Mutex::default(),
        })
    }
}
