//! Three replicas in one process on a simulated clock, network and disk.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use bytes::Bytes;
use pontoon_raft::log_store::PlantedBug;
use pontoon_raft::{
    BarrierError, GroupId, Link, MemberChange, MembershipError, ProposeError, ReplicaId,
};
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

/// Waits until all running replicas of the group have applied the same.
async fn converge(cluster: &Cluster, group: GroupId) -> Vec<Bytes> {
    for _ in 0..4_000 {
        let mut contents = cluster
            .nodes
            .values()
            .filter(|node| node.host.is_some())
            .map(|node| node.data[&group].visible());
        let first = contents.next().unwrap();
        if first.position.is_some() && contents.all(|other| other == first) {
            return first
                .commands
                .into_iter()
                .map(|(_, command)| command)
                .collect();
        }
        pause(5).await;
    }
    panic!("replicas do not converge");
}

#[test]
fn replicas_apply_the_same_commands() {
    simulate(async {
        let mut cluster = Cluster::start(1, 3, 2).await;
        cluster.initialize(&[1, 2, 3]).await;
        for group in cluster.groups.clone() {
            let leader = cluster.leader(group).await;
            for n in 0..50 {
                let done = cluster
                    .group(leader, group)
                    .propose(command(format!("{n}")))
                    .await;
                assert_eq!(done.unwrap().reply, format!("did {n}"));
            }
            // A command reported committed is eventually applied on every replica.
            let leading = cluster.group(leader, group);
            let term = leading.leadership().unwrap().term;
            let done = leading.propose_unapplied(command("last"), term).await;
            assert!(done.is_ok(), "{done:?}");
            let follower = leader % 3 + 1;
            let refused = cluster.group(follower, group).propose(command("x")).await;
            assert_eq!(
                refused,
                Err(ProposeError::NotLeader {
                    hint: Some(peer(leader))
                })
            );
            assert!(cluster.group(follower, group).leadership().is_none());
            let refused = cluster.group(follower, group).read_barrier().await;
            assert_eq!(
                refused,
                Err(BarrierError::NotLeader {
                    hint: Some(peer(leader))
                })
            );
            assert_eq!(converge(&cluster, group).await.len(), 51);
        }
        cluster.shutdown().await;
    });
}

#[test]
fn a_killed_leader_is_replaced_and_comes_back() {
    simulate(async {
        let mut cluster = Cluster::start(2, 3, 1).await;
        cluster.initialize(&[1, 2, 3]).await;
        let first = cluster.leader(GROUP).await;
        for n in 0..20 {
            cluster
                .group(first, GROUP)
                .propose(command(format!("{n}")))
                .await
                .unwrap();
        }
        cluster.power_off(first).await;
        let second = cluster.leader(GROUP).await;
        assert_ne!(first, second);
        for n in 20..40 {
            cluster
                .group(second, GROUP)
                .propose(command(format!("{n}")))
                .await
                .unwrap();
        }
        cluster.boot(first).await;
        let commands = converge(&cluster, GROUP).await;
        assert_eq!(
            commands,
            (0..40).map(|n| command(format!("{n}"))).collect::<Vec<_>>()
        );
        cluster.shutdown().await;
    });
}

#[test]
fn a_partitioned_leader_stops_serving_before_its_successor_starts() {
    simulate(async {
        for seed in 0..10 {
            let mut cluster = Cluster::start(100 + seed, 3, 1).await;
            cluster.initialize(&[1, 2, 3]).await;
            let old = cluster.leader(GROUP).await;
            pause(seed * 17).await;
            assert!(cluster.group(old, GROUP).leadership().is_some());
            cluster.network.isolate(peer(old).node_store.node);
            let mut new = None;
            for _ in 0..3_000 {
                let leaders: Vec<_> = (1..=3)
                    .filter(|n| cluster.group(*n, GROUP).leadership().is_some())
                    .collect();
                assert!(leaders.len() <= 1, "seed {seed}: {leaders:?} serve at once");
                new = leaders.first().copied().filter(|n| *n != old);
                if new.is_some() {
                    break;
                }
                pause(1).await;
            }
            let new = new.expect("a new leader");
            cluster
                .group(new, GROUP)
                .propose(command("new"))
                .await
                .unwrap();
            let group = cluster.group(old, GROUP);
            let late = tokio::time::timeout(Duration::from_secs(2), group.propose(command("old")));
            assert!(
                !matches!(late.await, Ok(Ok(_))),
                "nothing is acknowledged without a majority"
            );
            cluster.network.heal();
            let commands = converge(&cluster, GROUP).await;
            assert_eq!(commands, [command("new")]);
            cluster.shutdown().await;
        }
    });
}

/// The clock that measures leases stops while a machine is suspended. The nodes of a simulation share
/// one clock, so the suspended node has a longer lease instead.
#[test]
fn a_leader_that_was_suspended_serves_no_reads_from_its_lease() {
    simulate(async {
        let mut cluster = Cluster::start(6, 3, 1).await;
        cluster.nodes.get_mut(&1).unwrap().timing.lease_ms = 3_600_000;
        cluster.power_off(1).await;
        cluster.boot(1).await;
        cluster.initialize(&[1, 2, 3]).await;
        let first = cluster.leader(GROUP).await;
        assert_eq!(first, 1, "it was initialized there");
        let group = cluster.group(1, GROUP);
        group.propose(command("old")).await.unwrap();
        let suspended = Duration::from_secs(3);
        cluster.network.isolate(peer(1).node_store.node);
        pause(3_000).await;
        let new = (2..=3).find(|n| leads(&cluster, *n)).expect("a new leader");
        cluster
            .group(new, GROUP)
            .propose(command("new"))
            .await
            .unwrap();
        cluster.nodes[&1].clock.as_ref().unwrap().suspend(suspended);
        assert!(group.leadership().is_none(), "it would serve old data");
        cluster.network.heal();
        assert_eq!(converge(&cluster, GROUP).await.len(), 2);
        // Without another election it serves again after the next answers.
        let leader = cluster.leader(GROUP).await;
        let group = cluster.group(leader, GROUP);
        let clock = cluster.nodes[&leader].clock.as_ref().unwrap();
        clock.suspend(suspended);
        assert!(group.leadership().is_none());
        pause(100).await;
        assert!(group.leadership().is_some());
        cluster.shutdown().await;
    });
}

/// A follower that refuses other candidates because of a leader's lease does not campaign either.
#[test]
fn a_follower_does_not_campaign_during_the_leader_lease() {
    simulate(async {
        let mut cluster = Cluster::start(8, 3, 1).await;
        cluster.initialize(&[1, 2, 3]).await;
        let leader = cluster.leader(GROUP).await;
        let (follower, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        cluster
            .group(leader, GROUP)
            .propose(command("a"))
            .await
            .unwrap();
        let term = cluster.group(leader, GROUP).term();
        // The other follower hears no leader and would vote for any candidate.
        for (from, to) in [(leader, other), (other, leader)] {
            let (from, to) = (peer(from).node_store.node, peer(to).node_store.node);
            let down = true;
            let link = Link {
                down,
                ..Link::default()
            };
            cluster.network.set_link(from, to, link);
        }
        pause(500).await;
        for restarts in [false, true] {
            if restarts {
                cluster.power_off(follower).await;
                cluster.boot(follower).await;
            }
            cluster.group(follower, GROUP).campaign().await.unwrap();
            for _ in 0..100 {
                let leaders = (1..=3).filter(|n| leads(&cluster, *n));
                assert!(leaders.count() <= 1, "two serve at once");
                pause(1).await;
            }
            assert_eq!(cluster.group(leader, GROUP).term(), term);
        }
        cluster.shutdown().await;
    });
}

/// A node that returns with an old copy of its store has forgotten votes and entries.
#[test]
fn a_store_that_is_an_old_copy_is_refused() {
    simulate(async {
        let mut cluster = Cluster::start(9, 3, 1).await;
        cluster.initialize(&[1, 2, 3]).await;
        let leader = cluster.leader(GROUP).await;
        let group = cluster.group(leader, GROUP);
        let follower = leader % 3 + 1;
        group.propose(command("a")).await.unwrap();
        converge(&cluster, GROUP).await;
        let old = cluster.nodes[&follower].copy_store(1);
        for _ in 0..20 {
            group.propose(command("b")).await.unwrap();
        }
        converge(&cluster, GROUP).await;
        let term = group.term();
        cluster.power_off(follower).await;
        cluster.nodes.get_mut(&follower).unwrap().restore_store(old);
        cluster.boot(follower).await;
        let noticed = async {
            while cluster.nodes[&follower]
                .events
                .fatal
                .lock()
                .unwrap()
                .is_empty()
            {
                pause(10).await;
            }
        };
        let noticed = tokio::time::timeout(Duration::from_secs(5), noticed).await;
        assert!(noticed.is_ok(), "the leader replicates to it as before");
        let reason = cluster.nodes[&follower].events.fatal.lock().unwrap()[0].clone();
        assert!(reason.contains("old copy"), "{reason}");
        assert_eq!(cluster.group(leader, GROUP).term(), term);
        group.propose(command("c")).await.unwrap();
        assert_eq!(
            cluster.nodes[&follower].data[&GROUP]
                .visible()
                .commands
                .len(),
            1
        );
        cluster.shutdown().await;
    });
}

#[test]
fn leadership_is_handed_over_on_request() {
    simulate(async {
        let mut cluster = Cluster::start(3, 3, 1).await;
        cluster.initialize(&[1, 2, 3]).await;
        let old = cluster.leader(GROUP).await;
        let new = old % 3 + 1;
        cluster
            .group(old, GROUP)
            .propose(command("a"))
            .await
            .unwrap();
        let refused = cluster
            .group(old, GROUP)
            .transfer_leader(ReplicaId(9))
            .await;
        assert!(
            matches!(refused, Err(MembershipError::Refused { .. })),
            "{refused:?}"
        );
        cluster
            .group(old, GROUP)
            .transfer_leader(ReplicaId(new))
            .await
            .unwrap();
        assert!(cluster.group(old, GROUP).leadership().is_none());
        assert_eq!(cluster.leader(GROUP).await, new);
        cluster
            .group(new, GROUP)
            .propose(command("b"))
            .await
            .unwrap();
        assert_eq!(converge(&cluster, GROUP).await.len(), 2);
        cluster.shutdown().await;
    });
}

#[test]
fn leadership_is_not_transferred_to_a_silent_replica() {
    simulate(async {
        let mut cluster = Cluster::start(4, 3, 1).await;
        cluster.initialize(&[1, 2, 3]).await;
        let old = cluster.leader(GROUP).await;
        let lost = old % 3 + 1;
        let group = cluster.group(old, GROUP);
        group.propose(command("a")).await.unwrap();
        cluster.network.isolate(peer(lost).node_store.node);
        let handing = tokio::spawn({
            let group = group.clone();
            async move { group.transfer_leader(ReplicaId(lost)).await }
        });
        while !handing.is_finished() {
            assert!(group.leadership().is_some(), "reads go on");
            pause(1).await;
        }
        let refused = handing.await.unwrap();
        assert!(
            matches!(refused, Err(MembershipError::Refused { .. })),
            "{refused:?}"
        );
        group.propose(command("b")).await.unwrap();
        cluster.network.heal();
        assert_eq!(converge(&cluster, GROUP).await.len(), 2);
        cluster.shutdown().await;
    });
}

#[test]
fn one_replica_grows_to_three_by_snapshot_and_moves_away() {
    simulate(async {
        let mut cluster = Cluster::start(4, 1, 1).await;
        cluster.kept = 20;
        cluster.power_off(1).await;
        cluster.boot(1).await;
        cluster.initialize(&[1]).await;
        let group = cluster.group(1, GROUP);
        group.wait_leadership().await.unwrap();
        for n in 0..200 {
            group.propose(command(format!("{n}"))).await.unwrap();
        }
        cluster.nodes[&1].data[&GROUP].persist();
        while group.status().purged.is_none() {
            pause(20).await;
        }
        for n in 2..=3 {
            cluster.add(4, n).await;
            let learner = MemberChange::AddLearner(peer(n));
            group.change_members(learner, None).await.unwrap();
        }
        assert_eq!(converge(&cluster, GROUP).await.len(), 200);
        group
            .change_members(MemberChange::Voters((1..=3).map(ReplicaId).collect()), None)
            .await
            .unwrap();
        group.read_barrier().await.unwrap();
        for n in 200..220 {
            group.propose(command(format!("{n}"))).await.unwrap();
        }
        // A follower that was restored from a snapshot restarts from its disk.
        cluster.power_off(2).await;
        cluster.boot(2).await;
        assert_eq!(converge(&cluster, GROUP).await.len(), 220);
        // The first replica leaves; another leads.
        let change = group
            .change_members(MemberChange::Voters([2, 3].map(ReplicaId).into()), None)
            .await;
        assert!(change.is_ok(), "{change:?}");
        assert!(
            group.leadership().is_none(),
            "a removed replica serves no reads"
        );
        let leader = cluster.leader(GROUP).await;
        assert_ne!(leader, 1);
        let voters = cluster.group(leader, GROUP).status().membership.voters();
        assert_eq!(voters, BTreeSet::from([ReplicaId(2), ReplicaId(3)]));
        cluster.shutdown().await;
    });
}

/// A snapshot transfer continues after a chunk or its response is lost.
#[test]
fn a_snapshot_survives_lost_messages() {
    for seed in 20..32 {
        simulate(async {
            let mut cluster = Cluster::start(seed, 1, 1).await;
            cluster.kept = 20;
            cluster.power_off(1).await;
            cluster.boot(1).await;
            cluster.initialize(&[1]).await;
            let group = cluster.group(1, GROUP);
            group.wait_leadership().await.unwrap();
            for n in 0..100 {
                group.propose(command(format!("{n}"))).await.unwrap();
            }
            cluster.nodes[&1].data[&GROUP].persist();
            while group.status().purged.is_none() {
                pause(20).await;
            }
            cluster.add(4, 2).await;
            cluster.network.set_default_link(Link {
                loss: 0.4,
                ..Link::default()
            });
            let learner = MemberChange::AddLearner(peer(2));
            group.change_members(learner, None).await.unwrap();
            pause(300).await;
            cluster.network.set_default_link(Link::default());
            assert_eq!(converge(&cluster, GROUP).await.len(), 100, "seed {seed}");
            cluster.shutdown().await;
        });
    }
}

/// A random run: proposals, reads, partitions, losses, kills. Returns a hash of what happened.
async fn random_run(seed: u64, bug: PlantedBug) -> Result<u64, String> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut cluster = Cluster::start(seed, 3, 1).await;
    for node in cluster.nodes.values() {
        node.disk.plant(bug);
    }
    let link = Link {
        loss: 0.01,
        delay_min: Duration::from_micros(100),
        delay_max: Duration::from_millis(5),
        ..Link::default()
    };
    cluster.network.set_default_link(link);
    cluster.initialize(&[1, 2, 3]).await;
    let mut history = DefaultHasher::new();
    let mut acknowledged = BTreeSet::new();
    for step in 0..150_u64 {
        let n = rng.random_range(1..=3);
        match rng.random_range(0..100) {
            0..70 => {
                let target = (1..=3).find(|n| is_up(&cluster, *n) && leads(&cluster, *n));
                let Some(target) = target else {
                    pause(50).await;
                    continue;
                };
                let group = cluster.group(target, GROUP);
                let name = command(format!("{step}"));
                let proposal = group.propose(name.clone());
                let outcome = tokio::time::timeout(Duration::from_millis(500), proposal).await;
                if let Ok(Ok(done)) = outcome {
                    (step, done.position.term, done.position.index).hash(&mut history);
                    acknowledged.insert(name);
                }
            }
            70..74 => cluster.network.isolate(peer(n).node_store.node),
            74..84 => cluster.network.heal(),
            84..88 if is_up(&cluster, n) => cluster.power_off(n).await,
            88..96 => {
                for n in 1..=3 {
                    if !is_up(&cluster, n) {
                        cluster.boot(n).await;
                    }
                }
            }
            _ => {
                for node in cluster.nodes.values() {
                    node.data[&GROUP].persist();
                }
            }
        }
        for n in (1..=3).filter(|n| is_up(&cluster, *n)) {
            if leads(&cluster, n) {
                let seen: BTreeSet<_> = cluster.nodes[&n].data[&GROUP]
                    .visible()
                    .commands
                    .into_iter()
                    .map(|(_, command)| command)
                    .collect();
                if !seen.is_superset(&acknowledged) {
                    return Err(format!("stale read at step {step} on node {n}"));
                }
            }
        }
        pause(rng.random_range(0..60)).await;
    }
    cluster.network.heal();
    cluster.network.set_default_link(Link::default());
    for n in 1..=3 {
        if !is_up(&cluster, n) {
            cluster.boot(n).await;
        }
    }
    let leader = cluster.leader(GROUP).await;
    let last = tokio::time::timeout(Duration::from_secs(20), async {
        loop {
            let leader = cluster.leader(GROUP).await;
            if cluster
                .group(leader, GROUP)
                .propose(command("last"))
                .await
                .is_ok()
            {
                return;
            }
            pause(10).await;
        }
    });
    last.await
        .map_err(|_| format!("no progress after healing, node {leader} led"))?;
    let commands = converge(&cluster, GROUP).await;
    let distinct: BTreeSet<_> = commands.iter().cloned().collect();
    if !distinct.is_superset(&acknowledged) {
        let lost: Vec<_> = acknowledged.difference(&distinct).collect();
        return Err(format!("acknowledged commands are lost: {lost:?}"));
    }
    commands.hash(&mut history);
    cluster.shutdown().await;
    Ok(history.finish())
}

fn is_up(cluster: &Cluster, n: u64) -> bool {
    cluster.nodes[&n].host.is_some()
}

fn leads(cluster: &Cluster, n: u64) -> bool {
    cluster.group(n, GROUP).leadership().is_some()
}

#[test]
fn nothing_acknowledged_is_lost_and_no_read_is_stale() {
    for seed in 0..25 {
        let outcome = simulate(random_run(seed, PlantedBug::None));
        outcome.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

#[test]
fn one_seed_gives_one_history() {
    for seed in [3, 8] {
        let first = simulate(random_run(seed, PlantedBug::None));
        assert_eq!(
            first,
            simulate(random_run(seed, PlantedBug::None)),
            "seed {seed}"
        );
    }
}
