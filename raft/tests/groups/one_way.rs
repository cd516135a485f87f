//! Links that fail in one direction, with production timers.

use std::time::Duration;

use bytes::Bytes;
use pontoon_raft::{GroupId, Link, NodeId, Timing};

use crate::support::{Cluster, simulate};
use tokio::time::{sleep, timeout};

const GROUP: GroupId = GroupId(1);
/// A leader that gets no replies stops sending appends within 1.25 s. Followers refuse votes for 1.5 s after the
/// last one, and their election timer adds up to 1.6 s.
const REPLACED_WITHIN: Duration = Duration::from_millis(4_400);

/// Three members whose leader receives no message from now on; returns the leader.
async fn start_with_deaf_leader(seed: u64) -> (Cluster, u64) {
    let cluster = Cluster::start_with(seed, 3, 1, Timing::default()).await;
    cluster.initialize(&[1, 2, 3]).await;
    let leader = cluster.leader(GROUP).await;
    let group = cluster.group(leader, GROUP);
    group.stay_awake();
    group.propose(Bytes::from("before")).await.unwrap();
    sleep(Duration::from_millis(2_000 + seed * 37)).await;
    let lossy = Link {
        loss: 1.0,
        ..Link::default()
    };
    for n in (1..=3).filter(|n| *n != leader) {
        cluster.network.set_link(NodeId(n), NodeId(leader), lossy);
    }
    (cluster, leader)
}

#[test]
fn a_leader_that_receives_no_replies_is_replaced() {
    for seed in 0..20 {
        simulate(async {
            let (mut cluster, deaf) = start_with_deaf_leader(seed).await;
            if seed % 2 == 0 {
                let group = cluster.group(deaf, GROUP);
                tokio::spawn(async move { group.propose(Bytes::from("pending")).await });
            }
            let replaced = async {
                while cluster.leader(GROUP).await == deaf {
                    sleep(Duration::from_millis(10)).await;
                }
            };
            let replaced = timeout(REPLACED_WITHIN, replaced).await;
            assert!(replaced.is_ok(), "seed {seed}: no other member leads");
            cluster.shutdown().await;
        });
    }
}

#[test]
fn a_short_loss_of_replies_causes_no_election() {
    for seed in 0..20 {
        simulate(async {
            let (mut cluster, leader) = start_with_deaf_leader(seed).await;
            let group = cluster.group(leader, GROUP);
            let term = group.term();
            sleep(Duration::from_millis(1_800)).await;
            cluster.network.heal();
            sleep(Duration::from_secs(5)).await;
            group.propose(Bytes::from("after")).await.unwrap();
            assert_eq!(group.term(), term, "seed {seed}");
            cluster.shutdown().await;
        });
    }
}
