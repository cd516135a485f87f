//! The features that the cluster version allows a transaction to use.

use crate::cluster::Feature;
use crate::txn::Txn;

impl Txn {
    /// As [`crate::Db::supports`]. It may become true while the transaction is open.
    pub fn supports(&self, feature: Feature) -> bool {
        let view_cache = &self.inner.txn_context.router.view_cache;
        view_cache.cluster_version().supports(feature)
    }
}
