//! A store that stalls apply, on a multi-threaded runtime as in production.

use std::time::Duration;

use bytes::Bytes;
use pontoon_raft::{GroupId, Timing};

use crate::support::{self, Cluster};

/// More than the runtime has threads.
const GROUPS: u64 = 12;
/// Long enough for followers to start an election.
const STALL: Duration = Duration::from_secs(3);

#[test]
fn a_store_stall_causes_no_leader_change() {
    support::trace();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_time()
        .build()
        .unwrap();
    runtime.block_on(async {
        let mut cluster = Cluster::start_with(1, 3, GROUPS, Timing::default()).await;
        cluster.initialize(&[1, 2, 3]).await;
        let mut terms = Vec::new();
        for group in &cluster.groups {
            let leader = cluster.leader(*group).await;
            terms.push((*group, leader, cluster.group(leader, *group).term()));
        }
        // Stall all stores, of leaders and followers alike.
        let stores = cluster.nodes.values().flat_map(|node| node.data.values());
        let stores: Vec<_> = stores.cloned().collect();
        stores.iter().for_each(|data| data.stall(true));
        let proposing = terms.iter().map(|(group, leader, _)| {
            let group = cluster.group(*leader, *group);
            tokio::spawn(async move { group.propose(Bytes::from_static(b"held up")).await })
        });
        let proposing: Vec<_> = proposing.collect();
        tokio::time::sleep(STALL).await;
        stores.iter().for_each(|data| data.stall(false));
        for proposed in proposing {
            assert!(proposed.await.unwrap().is_ok());
        }
        let now = terms.iter().map(|(group, leader, _)| {
            let term = cluster.group(*leader, *group).term();
            (*group, *leader, term)
        });
        let now: Vec<(GroupId, u64, u64)> = now.collect();
        assert_eq!(now, terms, "leaders have changed");
        cluster.shutdown().await;
    });
}
