//! kill -9 at several points of a load's commit, on one node and on three: the table has all rows and index
//! entries or none, and all if the commit was acknowledged. A load that is lost can be repeated.

use std::thread;
use std::time::Instant;

use pontoon_sqllogictest::wire::Client;

use super::{Cluster, WAIT_MAX, retry};

/// Enough rows and bytes that a commit goes in pieces if it spans ranges, and that replicas ingest them.
const ROWS: usize = 10_000;
const ROW_BYTES: usize = 2_000;
/// The times of the kills, as fractions of an undisturbed commit's duration.
const KILLS: [f64; 3] = [0.4, 0.7, 1.0];

fn connect(cluster: &Cluster, node: usize) -> Client {
    let mut client = retry(|| Client::connect(&cluster.nodes[node].address()));
    client.set_wait_max(WAIT_MAX);
    client
}

/// Returns a session of the first node that has loaded the table and not committed.
fn load(cluster: &Cluster, table: &str) -> Client {
    let mut client = connect(cluster, 0);
    let rows = format!("SELECT n, -n, repeat('x', {ROW_BYTES}) FROM generate_series(1, {ROWS}) n");
    client
        .query_all(&format!("BEGIN; INSERT INTO {table} {rows}"))
        .unwrap();
    client
}

/// The number of rows, on which the table and its index agree.
fn count(cluster: &Cluster, table: &str) -> usize {
    let mut client = connect(cluster, cluster.nodes.len() - 1);
    client.query("SET enable_seqscan = off").unwrap();
    let counts = format!(
        "SELECT count(*), (SELECT count(*) FROM {table} WHERE other < 0) FROM {table} \
         WHERE octet_length(filler) = {ROW_BYTES}"
    );
    let counts = retry(|| client.query(&counts)).rows.remove(0);
    assert_eq!(counts[0], counts[1], "{table} and its index differ");
    counts[0].as_ref().unwrap().parse().unwrap()
}

fn kill_loads(mut cluster: Cluster, spans_ranges: bool) {
    let mut client = connect(&cluster, 0);
    for round in 0..=KILLS.len() {
        let columns = "id int PRIMARY KEY, other int UNIQUE, filler text";
        client
            .query(&format!("CREATE TABLE t{round} ({columns})"))
            .unwrap();
        if spans_ranges {
            client
                .query(&format!(
                    "ALTER TABLE t{round} SPLIT AT VALUES ({})",
                    ROWS / 2
                ))
                .unwrap();
        }
    }
    let (mut client, began) = (load(&cluster, "t0"), Instant::now());
    client.query("COMMIT").unwrap();
    let duration = began.elapsed();
    for (round, fraction) in (1..).zip(KILLS) {
        let table = &format!("t{round}");
        let mut client = load(&cluster, table);
        let commit = thread::spawn(move || client.query("COMMIT").is_ok());
        thread::sleep(duration.mul_f64(fraction));
        // The gateway, then another node, then all.
        let victims = match cluster.nodes.as_mut_slice() {
            nodes if round < nodes.len() => &mut nodes[round - 1..round],
            nodes => nodes,
        };
        victims.iter_mut().for_each(|node| node.kill9().unwrap());
        let is_acknowledged = commit.join().unwrap();
        victims
            .iter_mut()
            .for_each(|node| node.spawn_again().unwrap());
        let found = count(&cluster, table);
        println!(
            "killed at {fraction} of {duration:?}: {found} rows, acknowledged: {is_acknowledged}"
        );
        if found == 0 && !is_acknowledged {
            load(&cluster, table).query("COMMIT").unwrap();
        } else {
            assert_eq!(found, ROWS);
        }
    }
    for round in 0..=KILLS.len() {
        assert_eq!(count(&cluster, &format!("t{round}")), ROWS);
    }
}

#[test]
fn a_killed_load_of_one_entry_is_atomic() {
    kill_loads(Cluster::start(1), false);
}

#[test]
fn a_killed_load_is_atomic_on_one_node() {
    kill_loads(Cluster::start(1), true);
}

#[test]
fn a_killed_load_is_atomic_on_three_nodes() {
    let cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    kill_loads(cluster, true);
}
