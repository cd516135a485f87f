//! Advisory locks of sessions on different nodes.

use std::thread;
use std::time::Instant;

use pontoon_sqllogictest::wire::Client;

use super::{Cluster, WAIT_MAX, retry};

#[test]
fn advisory_lock_is_cluster_wide_and_released_when_its_node_dies() {
    let mut cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let answer = |client: &mut Client, sql: &str| client.scalar(sql).unwrap().unwrap_or_default();
    let try_lock = "SELECT pg_try_advisory_xact_lock(5)";
    let [mut one, mut two, mut three] = [0, 1, 2].map(|node| cluster.client(node));
    for round in 0..5 {
        answer(&mut three, "SELECT pg_advisory_lock(5)");
        assert_eq!(answer(&mut one, try_lock), "f", "round {round}");
        assert_eq!(answer(&mut two, try_lock), "f", "round {round}");
        assert_eq!(answer(&mut three, "SELECT pg_advisory_unlock(5)"), "t");
        // The release is visible on every node immediately.
        assert_eq!(answer(&mut one, try_lock), "t", "round {round}");
        assert_eq!(answer(&mut two, try_lock), "t", "round {round}");
    }
    answer(&mut three, "SELECT pg_advisory_lock(5)");
    let held = "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND granted";
    assert_eq!(answer(&mut one, held), three.pid().to_string());
    let killed = Instant::now();
    thread::scope(|scope| {
        let (one, two) = (cluster.nodes[0].address(), cluster.nodes[1].address());
        let wait = |address| {
            move || {
                retry(|| Client::connect(&address)?.query("SELECT pg_advisory_xact_lock(5)"));
                killed.elapsed()
            }
        };
        let waits = [wait(one), wait(two)].map(|wait| scope.spawn(wait));
        cluster.nodes[2].kill9().unwrap();
        let waited = waits.map(|wait| wait.join().unwrap());
        println!("acquired {waited:?} after the kill");
        assert!(waited.iter().all(|waited| *waited < WAIT_MAX / 2));
    });
}
