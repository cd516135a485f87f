//! Renews the leases of a statement's remote plan fragments. A node stops a fragment whose lease expires.

use futures::future::join_all;
use pontoon_kv::NodeId;
use tokio::task::JoinHandle;

use super::SqlPeers;
use super::serve::{FragmentId, PeerRequest, RENEW_INTERVAL};
use super::wire::encode;

/// Renews leases until dropped. Fetching rows also renews a lease, but a reader that is slow or busy with
/// other fragments may not fetch in time.
pub(super) struct Renewal(JoinHandle<()>);

impl Renewal {
    pub(super) fn start(sql_peers: SqlPeers, fragments: Vec<(NodeId, FragmentId)>) -> Self {
        Self(tokio::spawn(async move {
            let renew = |(node, fragment_id): &(NodeId, FragmentId)| {
                let peer_request = encode(&PeerRequest::RenewLease(*fragment_id)).ok()?;
                Some(sql_peers.transport.ask(*node, peer_request))
            };
            loop {
                tokio::time::sleep(RENEW_INTERVAL).await;
                // A lease outlasts several lost renewals.
                let _ = join_all(fragments.iter().filter_map(renew)).await;
            }
        }))
    }
}

impl Drop for Renewal {
    fn drop(&mut self) {
        self.0.abort();
    }
}
