//! Changes of a range's leader: the clients of every node get answers, not errors.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::wire::Client;

use super::ranges::range;
use super::{Cluster, WAIT_MAX};

/// Changes of the leader.
const HANDOVERS: usize = 30;
/// Clients, two a node; each has a row of its own.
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

/// Has `node` lead a range; false when that is refused for too long.
fn hand_over(cluster: &Cluster, number: &str, node: &str) -> bool {
    let since = Instant::now();
    // The coordinator refuses until the last leader has reported to it.
    while since.elapsed() < WAIT_MAX {
        let (done, said) = range(cluster, &["lead", number, "--node", node]);
        if done || said.contains(&format!("{node} leads range {number} already")) {
            return true;
        }
        thread::sleep(Duration::from_millis(50));
    }
    false
}

#[test]
fn a_handover_of_the_lead_fails_no_statement() {
    let cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let table = "CREATE TABLE counters (id int PRIMARY KEY, owner int, n int); \
                 INSERT INTO counters SELECT i, i, 0 FROM generate_series(0, 2000) i";
    cluster.client(0).simple(table).unwrap();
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
fn a_commit_whose_entry_is_discarded_is_repeated_at_the_next_leader() {
    /// Time for the commit to reach the log of its leader, well within the lease.
    const APPENDED: Duration = Duration::from_millis(500);
    let mut cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let mut client = cluster.client(0);
    let table = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (2, 0)";
    client.simple(table).unwrap();
    assert!(hand_over(&cluster, "2", "n1") && hand_over(&cluster, "1", "n1"));
    client
        .simple("BEGIN; UPDATE t SET n = n + 1 WHERE id = 1")
        .unwrap();
    let leader = cluster.nodes[0].pid().to_string();
    let signal = |signal: &str| {
        Command::new("kill")
            .args([signal, &leader])
            .status()
            .unwrap()
    };
    cluster.nodes[1..]
        .iter_mut()
        .for_each(|node| node.kill9().unwrap());
    let commit = thread::spawn(move || client.query("COMMIT").map(drop));
    thread::sleep(APPENDED);
    signal("-STOP");
    // Side by side: each needs the other for a majority.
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
