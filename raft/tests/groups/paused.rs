//! A follower that takes no entries, as on a full disk.

use std::time::Duration;

use bytes::Bytes;

use crate::support::{Cluster, simulate};

#[test]
fn a_paused_follower_stores_nothing_disturbs_no_leader_and_catches_up() {
    simulate(async {
        let mut cluster = Cluster::start(1, 3, 1).await;
        cluster.initialize(&[1, 2, 3]).await;
        let id = cluster.groups[0];
        let leading = cluster.leader(id).await;
        let (leader, follower) = (
            cluster.group(leading, id),
            cluster.group(leading % 3 + 1, id),
        );
        let settle = || tokio::time::sleep(Duration::from_secs(5));
        settle().await;
        let (term, before) = (leader.term(), follower.status().last);

        follower.pause_following(true);
        for _ in 0..20 {
            leader.propose(Bytes::from_static(b"row")).await.unwrap();
        }
        settle().await;
        assert_eq!(follower.status().last, before);

        follower.pause_following(false);
        settle().await;
        assert_eq!(follower.status().last, leader.status().last);
        assert_eq!(leader.term(), term);
        cluster.shutdown().await;
    });
}
