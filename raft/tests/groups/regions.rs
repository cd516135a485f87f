//! High-latency links between members, with production timers.

use std::time::Duration;

use bytes::Bytes;
use pontoon_raft::{GroupId, Link, MemberChange, ReplicaId, Timing};

use crate::support::{Cluster, peer, simulate};

const GROUP: GroupId = GroupId(1);
/// Longer than anything here should take.
const LONG: Duration = Duration::from_secs(600);

async fn pause(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

/// Three members with a one-way latency of `delay_ms`.
async fn start(seed: u64, delay_ms: u64, bytes_per_ms: u64) -> Cluster {
    let mut cluster = Cluster::start_with(seed, 3, 1, Timing::default()).await;
    cluster.quiesce_after_ms = 0;
    for n in 1..=3 {
        cluster.power_off(n).await;
        cluster.boot(n).await;
    }
    cluster.network.set_default_link(Link {
        delay_min: Duration::from_millis(delay_ms),
        delay_max: Duration::from_millis(delay_ms + delay_ms / 10),
        bytes_per_ms,
        ..Link::default()
    });
    cluster.initialize(&[1, 2, 3]).await;
    cluster
}

/// Waits until all members have applied `commands` commands.
async fn converge(cluster: &Cluster, commands: usize) {
    let applied = |n| cluster.nodes[&n].data[&GROUP].visible().commands.len();
    let all = async {
        while !(1..=3).all(|n| applied(n) == commands) {
            pause(10).await;
        }
    };
    let all = tokio::time::timeout(LONG, all).await;
    all.unwrap_or_else(|_| panic!("applied: {:?}", [1, 2, 3].map(applied)));
}

#[test]
fn high_latency_causes_no_leader_change() {
    for delay_ms in [40, 75, 150] {
        simulate(async {
            let mut cluster = start(delay_ms, delay_ms, 0).await;
            let leader = cluster.leader(GROUP).await;
            let group = cluster.group(leader, GROUP);
            let term = group.term();
            for n in 0..100 {
                let proposed = group.propose(Bytes::from(format!("{n}")));
                let proposed = tokio::time::timeout(Duration::from_secs(2), proposed).await;
                assert!(matches!(proposed, Ok(Ok(_))), "{delay_ms} ms: {proposed:?}");
            }
            converge(&cluster, 100).await;
            // Two minutes with only heartbeats.
            for _ in 0..2_400 {
                assert!(
                    group.leadership().is_some(),
                    "{delay_ms} ms: the lease ends"
                );
                pause(50).await;
            }
            assert_eq!(group.term(), term, "{delay_ms} ms: the leader changes");
            let successor = ReplicaId(leader % 3 + 1);
            group.transfer_leader(successor).await.unwrap();
            cluster.shutdown().await;
        });
    }
}

#[test]
fn large_entries_commit_over_a_slow_link_without_an_election() {
    simulate(async {
        // 2 Mbit/s.
        let mut cluster = start(7, 40, 256).await;
        let leader = cluster.leader(GROUP).await;
        let group = cluster.group(leader, GROUP);
        let term = group.term();
        let large = Bytes::from(vec![b'x'; 1 << 20]);
        for _ in 0..6 {
            let proposed = tokio::time::timeout(LONG, group.propose(large.clone())).await;
            assert!(matches!(proposed, Ok(Ok(_))), "not committed");
        }
        converge(&cluster, 6).await;
        assert_eq!(group.term(), term, "the leader changes");
        cluster.shutdown().await;
    });
}

#[test]
fn a_learner_catches_up_by_snapshot_over_a_slow_link() {
    simulate(async {
        let mut cluster = Cluster::start_with(9, 1, 1, Timing::default()).await;
        cluster.kept = 4;
        cluster.power_off(1).await;
        cluster.boot(1).await;
        cluster.initialize(&[1]).await;
        let group = cluster.group(1, GROUP);
        group.wait_leadership().await.unwrap();
        let large = Bytes::from(vec![b'x'; 1 << 20]);
        for _ in 0..20 {
            group.propose(large.clone()).await.unwrap();
        }
        cluster.nodes[&1].data[&GROUP].persist();
        while group.status().purged.is_none() {
            pause(20).await;
        }
        cluster.network.set_default_link(Link {
            delay_min: Duration::from_millis(150),
            delay_max: Duration::from_millis(150),
            bytes_per_ms: 160,
            ..Link::default()
        });
        cluster.add(9, 2).await;
        let learner = MemberChange::AddLearner(peer(2));
        group.change_members(learner, None).await.unwrap();
        let there = async {
            while cluster.nodes[&2].data[&GROUP].visible().commands.len() < 20 {
                pause(100).await;
            }
        };
        tokio::time::timeout(LONG, there).await.expect("it joins");
        cluster.shutdown().await;
    });
}
