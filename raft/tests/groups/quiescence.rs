//! Idle groups quiesce, and wake on demand.

use std::time::Duration;

use bytes::Bytes;
use pontoon_raft::{BarrierError, GroupId, Link, ProposeError};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::support::{Cluster, peer, simulate};

const GROUP: GroupId = GroupId(1);

fn command(text: impl Into<String>) -> Bytes {
    Bytes::from(text.into())
}

async fn pause(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

/// Whether every replica of every group is quiescent.
fn sleeps(cluster: &Cluster) -> bool {
    let nodes = cluster.nodes.iter().filter(|(_, node)| node.host.is_some());
    let mut nodes = nodes.map(|(n, _)| *n);
    nodes.all(|n| {
        let mut groups = cluster.groups.iter();
        groups.all(|group| cluster.group(n, *group).is_quiescent())
    })
}

/// Waits up to `ms` until every replica is quiescent.
async fn fall_asleep(cluster: &Cluster, ms: u64) {
    for _ in 0..ms / 10 {
        if sleeps(cluster) {
            return;
        }
        pause(10).await;
    }
    show(cluster);
    panic!("the cluster does not come to rest");
}

fn show(cluster: &Cluster) {
    for (n, node) in &cluster.nodes {
        for group in cluster.groups.iter().filter(|_| node.host.is_some()) {
            eprintln!("{n} {group}: {:?}", cluster.group(*n, *group).status());
        }
    }
}

/// Proposes on each node until one succeeds and returns that node; `None` after `ms`.
#[expect(clippy::disallowed_methods, reason = "the paused clock of the runtime")]
async fn write(cluster: &Cluster, group: GroupId, text: &str, ms: u64) -> Option<u64> {
    let until = tokio::time::Instant::now() + Duration::from_millis(ms);
    while tokio::time::Instant::now() < until {
        for (n, node) in &cluster.nodes {
            if node.host.is_none() {
                continue;
            }
            let asked = cluster.group(*n, group);
            let proposed =
                tokio::time::timeout(Duration::from_millis(1_000), asked.propose(command(text)));
            if let Ok(Ok(_)) = proposed.await {
                return Some(*n);
            }
        }
        pause(20).await;
    }
    None
}

#[test]
fn an_idle_cluster_sends_nothing() {
    simulate(async {
        let mut cluster = Cluster::start(1, 3, 5).await;
        cluster.initialize(&[1, 2, 3]).await;
        let awake = GroupId(5);
        for n in 1..=3 {
            cluster.group(n, awake).stay_awake();
        }
        for group in cluster.groups.clone() {
            cluster.leader(group).await;
            write(&cluster, group, "a", 1_000).await.unwrap();
        }
        pause(2_000).await;
        assert!((1..=3).all(|n| !cluster.group(n, awake).is_quiescent()));
        for n in 1..=3 {
            cluster.nodes[&n]
                .host
                .as_ref()
                .unwrap()
                .close_group(awake)
                .await;
        }
        cluster.groups.pop();
        fall_asleep(&cluster, 2_000).await;
        pause(500).await;
        let before = cluster.network.sent();
        pause(30_000).await;
        assert_eq!(cluster.network.sent(), before);

        // A read needs a quorum round trip, which wakes all replicas for a while.
        let leader = cluster.leader(GROUP).await;
        let term = cluster.group(leader, GROUP).term();
        assert!(cluster.group(leader, GROUP).leadership().is_none());
        let read = cluster.group(leader, GROUP).read_barrier().await;
        assert_eq!(read.unwrap().term, term);
        pause(100).await;
        assert!((1..=3).all(|n| !cluster.group(n, GROUP).is_quiescent()));
        fall_asleep(&cluster, 2_000).await;
        assert_eq!(cluster.leader(GROUP).await, leader);
        assert_eq!(cluster.group(leader, GROUP).term(), term);
        cluster.shutdown().await;
    });
}

#[test]
fn a_request_to_a_follower_wakes_a_quiescent_group() {
    simulate(async {
        let mut cluster = Cluster::start(2, 3, 1).await;
        cluster.initialize(&[1, 2, 3]).await;
        let leader = cluster.leader(GROUP).await;
        fall_asleep(&cluster, 2_000).await;
        let term = cluster.group(leader, GROUP).term();
        let follower = leader % 3 + 1;
        let refused = cluster.group(follower, GROUP).read_barrier().await;
        let hint = Some(peer(leader));
        assert_eq!(refused, Err(BarrierError::NotLeader { hint }));
        pause(200).await;
        assert!((1..=3).all(|n| !cluster.group(n, GROUP).is_quiescent()));
        assert!(cluster.group(leader, GROUP).leadership().is_some());
        assert_eq!(cluster.group(leader, GROUP).term(), term);
        cluster.shutdown().await;
    });
}

#[test]
fn a_failed_quiescent_leader_is_replaced_on_the_next_proposal() {
    simulate(async {
        for seed in 0..20 {
            let mut cluster = Cluster::start(300 + seed, 3, 1).await;
            cluster.initialize(&[1, 2, 3]).await;
            let leader = cluster.leader(GROUP).await;
            write(&cluster, GROUP, "a", 1_000).await.unwrap();
            fall_asleep(&cluster, 2_000).await;
            if seed % 2 == 0 {
                cluster.power_off(leader).await;
            } else {
                cluster.network.isolate(peer(leader).node_store.node);
            }
            pause(5_000).await;
            let follower = leader % 3 + 1;
            assert!(cluster.group(follower, GROUP).is_quiescent());
            let refused = cluster.group(follower, GROUP).propose(command("b")).await;
            let hint = Some(peer(leader));
            assert_eq!(refused, Err(ProposeError::NotLeader { hint }));
            // Time for the election only, not for an election timeout before it.
            pause(400).await;
            let others: Vec<u64> = (1..=3).filter(|n| *n != leader).collect();
            assert!(
                others
                    .iter()
                    .any(|n| cluster.group(*n, GROUP).leadership().is_some()),
                "seed {seed}"
            );
            cluster.shutdown().await;
        }
    });
}

#[test]
fn a_failed_quiescent_leader_is_eventually_replaced_without_requests() {
    simulate(async {
        let mut cluster = Cluster::start(4, 3, 1).await;
        cluster.initialize(&[1, 2, 3]).await;
        let leader = cluster.leader(GROUP).await;
        write(&cluster, GROUP, "a", 1_000).await.unwrap();
        fall_asleep(&cluster, 2_000).await;
        cluster.power_off(leader).await;
        pause(70_000).await;
        let mut others = (1..=3).filter(|n| *n != leader);
        assert!(others.any(|n| cluster.group(n, GROUP).is_presumed_leader()));
        cluster.shutdown().await;
    });
}

#[test]
fn a_follower_restart_causes_no_election_in_a_quiescent_group() {
    simulate(async {
        let mut cluster = Cluster::start(5, 3, 4).await;
        cluster.initialize(&[1, 2, 3]).await;
        let mut leaders = Vec::new();
        for group in cluster.groups.clone() {
            write(&cluster, group, "a", 1_000).await.unwrap();
            let leader = cluster.leader(group).await;
            leaders.push((group, leader, cluster.group(leader, group).term()));
        }
        fall_asleep(&cluster, 2_000).await;
        for n in 1..=3 {
            let led = leaders.iter().filter(|(_, leader, _)| *leader == n);
            if led.count() > 0 {
                continue;
            }
            cluster.power_off(n).await;
            pause(1_000).await;
            cluster.boot(n).await;
            pause(1_000).await;
            fall_asleep(&cluster, 3_000).await;
        }
        for (group, leader, term) in leaders {
            assert_eq!(cluster.leader(group).await, leader);
            assert_eq!(cluster.group(leader, group).term(), term);
        }
        cluster.shutdown().await;
    });
}

/// Random requests, idle periods, crashes, partitions and message loss. Once the faults end, a write soon
/// succeeds, no acknowledged write is lost, and the cluster quiesces again.
fn torment(seed: u64) {
    simulate(async {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut cluster = Cluster::start(1_000 + seed, 3, 2).await;
        cluster.initialize(&[1, 2, 3]).await;
        for group in &cluster.groups {
            assert!(write(&cluster, *group, "first", 3_000).await.is_some());
        }
        let mut acknowledged = vec![Vec::new(); cluster.groups.len()];
        let mut writes = 0;
        for _ in 0..4 {
            for _ in 0..rng.random_range(3..12) {
                let n = rng.random_range(1..=3);
                let what = rng.random_range(0..10);
                match what {
                    0 => cluster.network.isolate(peer(n).node_store.node),
                    1 => cluster.network.heal(),
                    2 => cluster.network.set_default_link(Link {
                        loss: rng.random_range(0.0..0.3),
                        delay_max: Duration::from_millis(rng.random_range(1..30)),
                        ..Link::default()
                    }),
                    3 => cluster.network.set_default_link(Link::default()),
                    4 if cluster.nodes[&n].host.is_some() => cluster.power_off(n).await,
                    4 | 5 => {
                        if cluster.nodes[&n].host.is_none() {
                            cluster.boot(n).await;
                        }
                    }
                    6 => {
                        let group = cluster.groups[rng.random_range(0..2)];
                        if cluster.nodes[&n].host.is_some() {
                            cluster.group(n, group).wake();
                        }
                    }
                    _ => {
                        let at = rng.random_range(0..2);
                        let text = format!("{writes}");
                        writes += 1;
                        let group = cluster.groups[at];
                        if write(&cluster, group, &text, 500).await.is_some() {
                            acknowledged[at].push(text);
                        }
                    }
                }
                pause([0, 30, 200, 700, 2_000][rng.random_range(0..5)]).await;
            }
            cluster.network.heal();
            cluster.network.set_default_link(Link::default());
            for n in 1..=3 {
                if cluster.nodes[&n].host.is_none() {
                    cluster.boot(n).await;
                }
            }
            for (at, group) in cluster.groups.clone().into_iter().enumerate() {
                let text = format!("{writes}");
                writes += 1;
                let written = write(&cluster, group, &text, 3_000).await;
                if written.is_none() {
                    show(&cluster);
                }
                assert!(written.is_some(), "seed {seed}: {group} cannot be written");
                acknowledged[at].push(text);
            }
            fall_asleep(&cluster, 5_000).await;
            for (at, group) in cluster.groups.iter().enumerate() {
                let contents: Vec<_> = (1..=3)
                    .map(|n| cluster.nodes[&n].data[group].visible())
                    .collect();
                assert!(
                    contents.iter().all(|one| *one == contents[0]),
                    "seed {seed}: a quiescent replica has applied its whole log"
                );
                let mut commands = contents[0].commands.iter().map(|(_, command)| command);
                for text in &acknowledged[at] {
                    assert!(
                        commands.any(|command| command[..] == *text.as_bytes()),
                        "seed {seed}: {text} is lost or out of order"
                    );
                }
            }
        }
        cluster.shutdown().await;
    });
}

#[test]
fn quiescence_is_safe_under_random_faults() {
    let only = std::env::var("PONTOON_SEED")
        .ok()
        .and_then(|seed| seed.parse().ok());
    let seeds = only.map_or(0..150, |seed| seed..seed + 1);
    for seed in seeds {
        torment(seed);
    }
}
