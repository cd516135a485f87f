//! Remote plan fragments stop when their statement ends, and stay alive while a client is slow to read.

use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::wire::{Client, message};

use super::{Cluster, WAIT_MAX, retry};

/// Half of a plan fragment's lease, so that lease expiry cannot make a test pass.
const ENDS_WITHIN: Duration = Duration::from_secs(30);
/// Longer than a plan fragment's lease.
const PAUSE: Duration = Duration::from_secs(70);

/// Queries that run for hours before they return a row.
const RUNAWAYS: &[&str] = &[
    "SELECT count(*) FROM s a, s b, s c WHERE a.id < b.id",
    "SELECT id FROM s WHERE md5(repeat('x', 50000000 + id)) = ''",
    "SELECT id FROM s ORDER BY md5(repeat('x', 50000000 + id)) LIMIT 3",
    "SELECT id % 5000, max(md5(repeat('x', 50000000 + id))) FROM s GROUP BY 1",
];

/// The first node holds the rows, and clients use the second.
fn data_and_query_node() -> Cluster {
    let mut cluster = Cluster::start(1);
    cluster.join_with_flags(2, &["--role", "query"]);
    let table = "CREATE TABLE s (id int PRIMARY KEY, v text); \
                 INSERT INTO s SELECT n, repeat('x', 1000) FROM generate_series(1, 10000) n";
    cluster.client(0).query_all(table).unwrap();
    retry(|| cluster.client(1).query("SELECT count(*) FROM s"));
    cluster
}

/// Sends a statement and waits until the data node is busy executing it.
fn begin(cluster: &Cluster, sql: &str) -> Client {
    let mut client = cluster.client(1);
    let query = message(b'Q', format!("{sql}\0").as_bytes());
    client.send(&query).unwrap();
    assert!(
        cluster.nodes[0].wait_for_long_pool_activity(true, WAIT_MAX),
        "{sql}"
    );
    client
}

fn assert_ends(cluster: &Cluster, cause: &str, sql: &str) {
    let since = Instant::now();
    let has_ended = cluster.nodes[0].wait_for_long_pool_activity(false, ENDS_WITHIN);
    assert!(has_ended, "a fragment still runs after {cause}: {sql}");
    println!("idle {:.2?} after {cause}: {sql}", since.elapsed());
}

#[test]
fn fragment_stops_on_cancel_timeout_and_disconnect() {
    let cluster = data_and_query_node();
    for sql in RUNAWAYS {
        let mut client = begin(&cluster, sql);
        client.cancel().unwrap();
        assert_eq!(client.collect(None).unwrap_err().code(), Some("57014"));
        assert_ends(&cluster, "a cancel", sql);

        // The short timeouts expire while the fragment is being opened.
        for ms in (1..30).chain([500]) {
            let limited = format!("SET statement_timeout = {ms}; {sql}");
            assert_eq!(
                client.query_all(&limited).unwrap_err().code(),
                Some("57014")
            );
        }
        assert_ends(&cluster, "a timeout", sql);

        drop(begin(&cluster, sql));
        assert_ends(&cluster, "a disconnect", sql);
    }
}

#[test]
fn fragment_stops_when_the_query_node_is_killed() {
    let mut cluster = data_and_query_node();
    let _client = begin(&cluster, RUNAWAYS[0]);
    cluster.nodes[1].kill9().unwrap();
    assert_ends(&cluster, "a kill", RUNAWAYS[0]);
}

#[test]
fn fragment_survives_a_client_pause_longer_than_its_lease() {
    let cluster = data_and_query_node();
    let mut client = cluster.client(1);
    // Far more than the sockets and the fetched result pages can buffer.
    let more = "INSERT INTO s SELECT n, repeat('x', 10000) FROM generate_series(10001, 15000) n";
    cluster.client(0).query(more).unwrap();
    client.send(&message(b'Q', b"SELECT * FROM s\0")).unwrap();
    thread::sleep(PAUSE);
    assert_eq!(client.collect(None).unwrap()[0].rows.len(), 15_000);
}
