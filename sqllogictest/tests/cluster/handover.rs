//! Leadership transfers and leader failover cause no errors for the clients of any node.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::kill_command;
use pontoon_sqllogictest::wire::Client;

use super::ranges::range;
use super::{Cluster, WAIT_MAX};

/// The number of leadership transfers.
const HANDOVERS: usize = 30;
/// The number of clients, two per node. Each updates a separate row.
const CLIENTS: usize = 6;

/// Increments a row and reads it back through a scan, which uses the column cache. Returns the first
/// error or wrong answer.
fn count_up(mut client: Client, id: usize, stop: &AtomicBool) -> Option<String> {
    let update = format!("UPDATE counters SET n = n + 1 WHERE id = {id}");
    let scan = format!("SELECT sum(n) FROM counters WHERE owner = {id}");
    let mut count = 0_u64;
    while !stop.load(Ordering::Relaxed) {
        count += 1;
        match client.query(&update).and_then(|_| client.scalar(&scan)) {
            Ok(sum) if sum == Some(count.to_string()) => {}
            other => return Some(format!("client {id}, update {count}: {other:?}")),
        }
    }
    None
}

/// Transfers the leadership of a range to `node`; returns false if that is refused until the timeout.
pub(super) fn hand_over(cluster: &Cluster, number: &str, node: &str) -> bool {
    let since = Instant::now();
    // The coordinator refuses until the previous leader has reported to it.
    while since.elapsed() < WAIT_MAX {
        let (done, output_text) = range(cluster, &["lead", number, "--node", node]);
        if done || output_text.contains(&format!("{node} leads range {number} already")) {
            return true;
        }
        thread::sleep(Duration::from_millis(50));
    }
    false
}

#[test]
fn leadership_transfers_fail_no_statement() {
    let cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let table = "CREATE TABLE counters (id int PRIMARY KEY, owner int, n int); \
                 INSERT INTO counters SELECT i, i, 0 FROM generate_series(0, 2000) i";
    cluster.client(0).query_all(table).unwrap();
    let stop = &AtomicBool::new(false);
    let (handovers, errors) = thread::scope(|scope| {
        let start = |id| {
            let client = cluster.client(id % 3);
            scope.spawn(move || count_up(client, id, stop))
        };
        let clients: Vec<_> = (0..CLIENTS).map(start).collect();
        let nodes = ["n2", "n3", "n1"].into_iter().cycle().take(HANDOVERS);
        let handovers = nodes
            .take_while(|node| hand_over(&cluster, "2", node))
            .count();
        stop.store(true, Ordering::Relaxed);
        let errors = clients.into_iter().filter_map(|c| c.join().unwrap());
        (handovers, errors.collect::<Vec<_>>())
    });
    assert!(errors.is_empty(), "{errors:#?}");
    assert_eq!(handovers, HANDOVERS);
}

#[test]
fn commit_with_a_discarded_log_entry_is_retried_on_the_new_leader() {
    /// Time for the commit to reach the log of its leader, well within the lease.
    const APPEND_WAIT: Duration = Duration::from_millis(500);
    let mut cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let mut client = cluster.client(0);
    let table = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (2, 0)";
    client.query_all(table).unwrap();
    assert!(hand_over(&cluster, "2", "n1") && hand_over(&cluster, "1", "n1"));
    client
        .query_all("BEGIN; UPDATE t SET n = n + 1 WHERE id = 1")
        .unwrap();
    let leader = cluster.nodes[0].pid().to_string();
    let signal = |signal: &str| kill_command().args([signal, &leader]).status().unwrap();
    cluster.nodes[1..]
        .iter_mut()
        .for_each(|node| node.kill9().unwrap());
    let commit = thread::spawn(move || client.query("COMMIT").map(drop));
    thread::sleep(APPEND_WAIT);
    signal("-STOP");
    // The two nodes start concurrently, because each needs the other for a quorum.
    thread::scope(|scope| {
        for node in &mut cluster.nodes[1..] {
            scope.spawn(|| node.start_again().unwrap());
        }
    });
    let mut other = cluster.client(1);
    other.query("UPDATE t SET n = 7 WHERE id = 2").unwrap();
    signal("-CONT");
    commit.join().unwrap().unwrap();
    let n = other.scalar("SELECT n FROM t WHERE id = 1").unwrap();
    assert_eq!(n.as_deref(), Some("1"));
}
