//! Commits in several ranges with one leader take one log entry, and outlive that leader.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use pontoon_sqllogictest::wire::{Address, Client};

use super::round_trips::{cluster_in_zones, text};
use super::{Cluster, retry, wait_for};

/// Three ranges, which the second node leads.
const SCHEMA: &str = "
    CREATE TABLE debits (id bigint PRIMARY KEY) WITH (leaders = 'zone=b');
    CREATE TABLE credits (id bigint PRIMARY KEY) WITH (leaders = 'zone=b');
    CREATE TABLE totals (writer int PRIMARY KEY, n int) WITH (leaders = 'zone=b');
    INSERT INTO totals SELECT n, 0 FROM generate_series(0, 2) n";
const TRANSFER: &str = "BEGIN; INSERT INTO debits VALUES (#); INSERT INTO credits VALUES (#);
                        UPDATE totals SET n = n + 1 WHERE writer = # % 3; COMMIT";
const IS_BALANCED: &str = "SELECT (SELECT count(*) FROM debits) = (SELECT count(*) FROM credits)
                           AND (SELECT count(*) FROM debits) = (SELECT sum(n) FROM totals)";

#[derive(Default)]
struct Load {
    stop: AtomicBool,
    last_id: AtomicU64,
    acknowledged: Mutex<BTreeSet<u64>>,
}

/// Stops the writers, also if the test fails.
struct StopOnDrop<'a>(&'a Load);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.stop.store(true, Ordering::Relaxed);
    }
}

fn write(load: &Load, address: &Address, sql: impl Fn(u64) -> String) {
    let mut client = None;
    while !load.stop.load(Ordering::Relaxed) {
        let mut connected = client
            .take()
            .unwrap_or_else(|| retry(|| Client::connect(address)));
        let id = load.last_id.fetch_add(1, Ordering::Relaxed);
        if connected.query_all(&sql(id)).is_ok() {
            load.acknowledged.lock().unwrap().insert(id);
            client = Some(connected);
        }
    }
}

/// Waits until further commits are linked.
fn wait_for_linked_commits(cluster: &Cluster) {
    let ask = |sql| retry(|| Client::connect(&cluster.nodes[0].address())?.scalar(sql));
    ask("SELECT pg_stat_statements_reset()");
    let linked = "SELECT sum(linked_commits) > 20 FROM pontoon_internal.round_trips";
    wait_for("t", || ask(linked).unwrap_or_default());
}

fn assert_whole(cluster: &Cluster, load: &Load) {
    let acknowledged = load.acknowledged.lock().unwrap().clone();
    let query = |sql| retry(|| Client::connect(&cluster.nodes[2].address())?.query(sql)).rows;
    let ids = query("SELECT id FROM credits").into_iter().flatten();
    let ids = BTreeSet::from_iter(ids.map(|id| id.unwrap().parse().unwrap()));
    assert_eq!(acknowledged.difference(&ids).next(), None);
    assert_eq!(query(IS_BALANCED), [[Some("t".to_owned())]]);
}

#[test]
fn linked_commits_are_whole_after_kills() {
    let (mut cluster, load) = (cluster_in_zones(), Load::default());
    let mut client = cluster.client(0);
    client.query_all(SCHEMA).unwrap();
    for table in ["credits", "totals"] {
        text(
            &mut client,
            &format!("ALTER TABLE {table} SPLIT AT VALUES (0)"),
        );
    }
    cluster.wait_for_replicas();
    thread::scope(|scope| {
        let _stop = StopOnDrop(&load);
        for node in [0, 2, 2] {
            let (address, load) = (cluster.nodes[node].address(), &load);
            scope.spawn(move || write(load, &address, |id| TRANSFER.replace('#', &id.to_string())));
        }
        wait_for_linked_commits(&cluster);
        assert_whole(&cluster, &load);
        cluster.nodes[1].kill9().unwrap();
        assert_whole(&cluster, &load);
        cluster.nodes[1].start_again().unwrap();
        wait_for_linked_commits(&cluster);
        for node in &mut cluster.nodes {
            node.kill9().unwrap();
        }
        thread::scope(|starts| {
            for node in &mut cluster.nodes {
                starts.spawn(|| node.start_again().unwrap());
            }
        });
        assert_whole(&cluster, &load);
    });
    assert_whole(&cluster, &load);
}

#[test]
fn carried_commits_outlive_their_leader() {
    let (mut cluster, load) = (cluster_in_zones(), Load::default());
    let table = "CREATE TABLE events (part int, id bigint, PRIMARY KEY (part, id)) WITH (leaders = 'zone=b');
                 ALTER TABLE events SPLIT AT VALUES (1), (2)";
    for sql in table.split(';') {
        text(&mut cluster.client(0), sql);
    }
    cluster.wait_for_replicas();
    let assert_stored = |cluster: &Cluster| {
        let acknowledged = load.acknowledged.lock().unwrap().clone();
        let read = || Client::connect(&cluster.nodes[2].address())?.query("SELECT id FROM events");
        let ids = retry(read).rows.into_iter().flatten();
        let ids = BTreeSet::from_iter(ids.map(|id| id.unwrap().parse().unwrap()));
        assert_eq!(acknowledged.difference(&ids).next(), None);
    };
    thread::scope(|scope| {
        let _stop = StopOnDrop(&load);
        for node in [0, 2].repeat(5) {
            let (address, load) = (cluster.nodes[node].address(), &load);
            let insert = |id| format!("INSERT INTO events VALUES ({}, {id})", id % 3);
            scope.spawn(move || write(load, &address, insert));
        }
        wait_for("true", || {
            let page = cluster.nodes[1].admin_page("/metrics").unwrap();
            let mut lines = page.lines();
            let carried =
                lines.find_map(|line| line.strip_prefix("pontoon_carried_commits_total "));
            (carried.unwrap().parse::<u64>().unwrap() > 100).to_string()
        });
        cluster.nodes[1].kill9().unwrap();
        assert_stored(&cluster);
    });
    assert_stored(&cluster);
}
