//! [`MetadataWatch`]: a node's access to the cluster metadata.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::metadata::MetadataCache;
use crate::routing::Router;
use crate::shell::Runtime;

/// Serves metadata watches, and keeps this node's copy of the metadata.
pub struct MetadataWatch {
    pub(crate) runtime: Runtime,
    pub(crate) router: Arc<Router>,
    /// This node's watched copy of the cluster metadata.
    pub(crate) cache: Mutex<MetadataCache>,
}

impl MetadataWatch {
    pub(crate) fn new(router: &Arc<Router>) -> Arc<Self> {
        Arc::new(Self {
            runtime: router.runtime.clone(),
            router: Arc::clone(router),
            cache: Mutex::default(),
        })
    }
}
