//! A replica whose openraft has panicked serves again.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::group::{Core, Running};
use crate::ids::GroupId;
use crate::support::{Cluster, simulate};

const GROUP: GroupId = GroupId(1);

/// The openraft instance of the replica on node `n`.
fn core(cluster: &Cluster, n: u64) -> Arc<Core> {
    match cluster.group(n, GROUP).inner.running() {
        Some(Running::OpenRaft(core)) => core,
        _ => panic!("replica {n} does not run under openraft"),
    }
}

/// Proposes on the current leader, retrying until it succeeds.
async fn propose(cluster: &Cluster, text: &'static str) {
    let proposed = async {
        loop {
            let leader = cluster.leader(GROUP).await;
            let group = cluster.group(leader, GROUP);
            if group
                .propose(Bytes::from_static(text.as_bytes()))
                .await
                .is_ok()
            {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let proposed = tokio::time::timeout(Duration::from_secs(20), proposed);
    proposed.await.expect("the group serves");
}

/// Calls `cause_panic` on the leader (`of_leader`) or on a follower, then makes the quorum depend on that
/// replica.
async fn survives_panic<F>(seed: u64, of_leader: bool, cause_panic: impl FnOnce(Arc<Core>) -> F)
where
    F: Future<Output = ()>,
{
    let mut cluster = Cluster::start(seed, 3, 1).await;
    cluster.initialize(&[1, 2, 3]).await;
    propose(&cluster, "before").await;
    let leader = cluster.leader(GROUP).await;
    let (victim, other) = match of_leader {
        true => (leader, leader % 3 + 1),
        false => (leader % 3 + 1, leader),
    };
    cause_panic(core(&cluster, victim)).await;
    let up = async {
        while cluster.nodes[&victim].events.up.lock().unwrap().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let up = tokio::time::timeout(Duration::from_secs(20), up);
    up.await.expect("the replica is opened again");
    assert!(
        cluster.nodes[&victim]
            .events
            .fatal
            .lock()
            .unwrap()
            .is_empty()
    );
    cluster.power_off(other).await;
    propose(&cluster, "after").await;
    // A follower learns of the commit later than the proposer.
    tokio::time::sleep(Duration::from_millis(100)).await;
    let data = cluster.nodes[&victim].data[&GROUP].visible();
    assert_eq!(data.commands.len(), 2);
    cluster.shutdown().await;
}

#[test]
fn a_replica_whose_core_panics_serves_again() {
    for of_leader in [false, true] {
        simulate(survives_panic(1, of_leader, |core| async move {
            let call = core.raft.with_raft_state(|_| panic!("on purpose"));
            let answer: Result<(), _> = call.await;
            assert!(answer.is_err());
        }));
    }
}

#[test]
fn a_replica_whose_applying_task_panics_serves_again() {
    for of_leader in [false, true] {
        simulate(survives_panic(2, of_leader, |core| async move {
            let raft = &core.raft;
            let call = raft.with_state_machine(|_| Box::pin(async { panic!("on purpose") }));
            let answer: Result<(), _> = call.await;
            assert!(answer.is_err());
        }));
    }
}
