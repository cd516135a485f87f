//! Multi-node clusters on one machine: joining, queries on any node, distributed execution, range merges and
//! node failures. Also holds the `Cluster` fixture that the submodules share.

#![cfg(test)]
#![expect(clippy::cast_possible_truncation, reason = "tests cast small numbers")]

#[path = "cluster/advisory.rs"]
mod advisory;
#[path = "cluster/any_node.rs"]
mod any_node;
#[path = "cluster/batches.rs"]
mod batches;
#[path = "cluster/bulk_loads.rs"]
mod bulk_loads;
#[path = "cluster/changes.rs"]
mod changes;
#[path = "cluster/clock.rs"]
mod clock;
#[path = "cluster/damage.rs"]
mod damage;
#[path = "cluster/databases.rs"]
mod databases;
#[path = "cluster/days/mod.rs"]
mod days;
#[path = "cluster/early_starts.rs"]
mod early_starts;
#[path = "cluster/faults.rs"]
mod faults;
#[path = "cluster/growth.rs"]
mod growth;
#[path = "cluster/handover.rs"]
mod handover;
#[path = "cluster/joins.rs"]
mod joins;
#[path = "cluster/kills.rs"]
mod kills;
#[path = "cluster/links.rs"]
mod links;
#[path = "cluster/migrations.rs"]
mod migrations;
#[path = "cluster/notifications.rs"]
mod notifications;
#[path = "cluster/operational_faults.rs"]
mod operational_faults;
#[path = "cluster/prepared.rs"]
mod prepared;
#[path = "cluster/ranges.rs"]
mod ranges;
#[path = "cluster/replica_counts.rs"]
mod replica_counts;
#[path = "cluster/restart.rs"]
mod restart;
#[path = "cluster/rights.rs"]
mod rights;
#[path = "cluster/roles.rs"]
mod roles;
#[path = "cluster/round_trips.rs"]
mod round_trips;
#[path = "cluster/row_locks.rs"]
mod row_locks;
#[path = "cluster/row_versions.rs"]
mod row_versions;
#[path = "cluster/runaways.rs"]
mod runaways;
#[path = "cluster/salvage.rs"]
mod salvage;
#[path = "cluster/schema_changes.rs"]
mod schema_changes;
#[path = "cluster/sequences.rs"]
mod sequences;
#[path = "cluster/sessions.rs"]
mod sessions;
#[path = "cluster/statistics.rs"]
mod statistics;
#[path = "cluster/tenant_groups.rs"]
mod tenant_groups;
#[path = "cluster/tenants.rs"]
mod tenants;
#[path = "cluster/triggers.rs"]
mod triggers;
#[path = "cluster/verify.rs"]
mod verify;
#[path = "cluster/wrong_clocks.rs"]
mod wrong_clocks;

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::{PontoonNode, pontoon_binary};
use pontoon_sqllogictest::wire::{Client, WireError};

use joins::{explain_dist, sum};

/// The timeout of every wait, long enough for a busy machine.
const WAIT_MAX: Duration = Duration::from_secs(90);

/// The node processes of a test cluster. The first node bootstraps it, and the others join.
struct Cluster {
    nodes: Vec<PontoonNode>,
    folder: tempfile::TempDir,
}

impl Cluster {
    fn start(count: usize) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let first = PontoonNode::start_in(&folder.path().join("n1")).unwrap();
        let mut cluster = Self {
            nodes: vec![first],
            folder,
        };
        for number in 2..=count {
            cluster.join(number);
        }
        cluster
    }

    fn join(&mut self, number: usize) {
        self.join_with_flags(number, &[]);
    }

    /// Adds a node with further flags.
    fn join_with_flags(&mut self, number: usize, flags: &[&str]) {
        let path = self.folder.path().join(format!("n{number}"));
        let address = self.nodes[0].rpc_address();
        let flags = [&["--join", &address], flags].concat();
        self.nodes
            .push(PontoonNode::start_with(&path, &flags).unwrap());
    }

    fn client(&self, node: usize) -> Client {
        Client::connect(&self.nodes[node].address()).unwrap()
    }

    /// The rows of the range table on the `/cluster` pages of all nodes.
    fn ranges(&self) -> Vec<String> {
        let pages = self.nodes.iter().map(|node| node.admin_page("/cluster"));
        let pages = pages.filter_map(Result::ok);
        let lines = pages.flat_map(|page| {
            let ranges = page
                .split_once("that n")
                .map(|(_, ranges)| ranges.to_owned());
            let ranges = ranges.unwrap_or_default();
            let lines = ranges.lines().skip(3).map(str::to_owned);
            lines.filter(|line| !line.is_empty()).collect::<Vec<_>>()
        });
        lines.collect()
    }

    /// The number of bulk-class RPC messages, which carry plan fragments, that all nodes have sent.
    fn bulk_messages(&self) -> u64 {
        self.metric("pontoon_rpc_sent_total{class=\"bulk\"}")
    }

    /// The sum of a metric over all nodes.
    fn metric(&self, name: &str) -> u64 {
        let nodes = 0..self.nodes.len();
        nodes.map(|node| self.metric_of(node, name)).sum()
    }

    /// A metric of one node; 0 if the node does not respond.
    fn metric_of(&self, node: usize, name: &str) -> u64 {
        let page = self.nodes[node].admin_page("/metrics").unwrap_or_default();
        let mut lines = page.lines();
        let line = lines.find(|line| line.split(' ').next() == Some(name));
        let count = line.and_then(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
        count.unwrap_or_default()
    }

    /// Waits until every range has three voters and no learner.
    fn wait_for_replicas(&self) {
        let since = Instant::now();
        loop {
            let ranges = self.ranges();
            let numbers: BTreeSet<_> = ranges.iter().map(|r| r.split(' ').next()).collect();
            let whole =
                |line: &String| line.matches(", n").count() == 2 && !line.contains("learns");
            if numbers.len() >= 2 && ranges.iter().all(whole) {
                return;
            }
            assert!(
                since.elapsed() < WAIT_MAX,
                "the ranges are not fully replicated: {ranges:#?}\n{}",
                self.nodes[0].log_tail()
            );
            thread::sleep(Duration::from_millis(100));
        }
    }

    /// Waits until three nodes lead nearly equal numbers of ranges.
    fn wait_for_balanced_leaders(&self) {
        let since = Instant::now();
        loop {
            let mut led = BTreeMap::new();
            for range in self.ranges() {
                let leader = range.split_whitespace().nth(3);
                *led.entry(leader.unwrap_or_default().to_owned())
                    .or_insert(0) += 1;
            }
            let (least, most) = (led.values().min(), led.values().max());
            if led.len() == 3
                && least
                    .zip(most)
                    .is_some_and(|(least, most)| most - least <= 3)
            {
                return;
            }
            assert!(since.elapsed() < WAIT_MAX, "{:#?}", self.ranges());
            thread::sleep(Duration::from_millis(100));
        }
    }
}

/// Waits until a page, a log or a command's output contains a text, and returns the full output.
fn wait_for(what: &str, mut read: impl FnMut() -> String) -> String {
    let since = Instant::now();
    loop {
        let output_text = read();
        if output_text.contains(what) {
            return output_text;
        }
        assert!(
            since.elapsed() < WAIT_MAX,
            "{what:?} is not in: {output_text}"
        );
        thread::sleep(Duration::from_millis(100));
    }
}

fn retry<T>(mut what: impl FnMut() -> Result<T, WireError>) -> T {
    let since = Instant::now();
    loop {
        match what() {
            Ok(done) => return done,
            Err(error) if since.elapsed() > WAIT_MAX => panic!("{error}"),
            Err(_) => thread::sleep(Duration::from_millis(50)),
        }
    }
}

/// Runs a `pontoon` command, asserts that it succeeds, and returns its standard output.
fn run(args: &[&str]) -> String {
    run_within(WAIT_MAX, args)
}

/// Like [`run`], with the timeout `wait_max`.
fn run_within(wait_max: Duration, args: &[&str]) -> String {
    let mut command = Command::new(pontoon_binary());
    command.args(args).stdin(Stdio::null());
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let since = Instant::now();
    while child.try_wait().unwrap().is_none() && since.elapsed() < wait_max {
        thread::sleep(Duration::from_millis(20));
    }
    let in_time = child.try_wait().unwrap().is_some();
    // Kills the process if it is still running.
    let _ = child.kill();
    let done = child.wait_with_output().unwrap();
    let output_text = String::from_utf8_lossy(&done.stdout).into_owned();
    assert!(
        in_time && done.status.success(),
        "{args:?}: {output_text} {done:?}"
    );
    output_text
}

#[test]
fn killed_quiescent_leader_is_replaced_and_health_reports_quorum_loss() {
    let mut cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let mut client = cluster.client(0);
    client
        .query("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
        .unwrap();
    let idle = Instant::now();
    // All ranges quiesce except range 1, whose leader is the coordinator.
    while cluster.metric("pontoon_replicas_quiescent") < cluster.metric("pontoon_replicas") - 3 {
        assert!(idle.elapsed() < WAIT_MAX, "idle ranges do not quiesce");
        thread::sleep(Duration::from_millis(200));
    }
    println!("quiescent after {:?}", idle.elapsed());
    let led = cluster
        .ranges()
        .into_iter()
        .find(|line| !line.starts_with("1 "));
    let led = led.unwrap();
    let leader = (0..3).find(|node| {
        let name = format!("n{}", node + 1);
        led.split_whitespace().nth(3) == Some(&name)
    });
    let leader = leader.unwrap_or_else(|| panic!("the range has no leader: {led}"));
    cluster.nodes[leader].kill9().unwrap();
    let killed = Instant::now();
    let other = cluster.nodes[(leader + 1) % 3].address();
    let mut number = 2;
    retry(|| {
        number += 1;
        Client::connect(&other)?.query(&format!("INSERT INTO t VALUES ({number})"))
    });
    println!("written {:?} after the kill", killed.elapsed());
    let mut client = Client::connect(&other).unwrap();
    let first = client
        .scalar("SELECT count(*) FROM t WHERE id = 1")
        .unwrap();
    assert_eq!(first.as_deref(), Some("1"));

    // The health endpoint of the last surviving node reports the loss of quorum.
    let last = (leader + 1) % 3;
    let health = |cluster: &Cluster, query: &str| {
        let page = cluster.nodes[last].admin_page(&format!("/health{query}"));
        page.unwrap()
    };
    assert!(health(&cluster, "?scope=write").starts_with("ok"));
    cluster.nodes[(leader + 2) % 3].kill9().unwrap();
    for scope in ["read", "write"] {
        // Leases stay valid for a short time after the kill.
        let since = Instant::now();
        let cannot = format!("cannot {scope}: ");
        while !health(&cluster, &format!("?scope={scope}")).starts_with(&cannot) {
            assert!(
                since.elapsed() < WAIT_MAX,
                "the node can {scope} without a quorum"
            );
            thread::sleep(Duration::from_millis(50));
        }
    }
    let since = Instant::now();
    while cluster.metric("pontoon_replicas_without_quorum") < 2 {
        assert!(since.elapsed() < WAIT_MAX, "quorum loss is not reported");
        thread::sleep(Duration::from_millis(50));
    }
    assert_eq!(
        health(&cluster, "?scope=all"),
        "scope must be node, read, write or backup\n"
    );
    cluster.nodes[leader].start_again().unwrap();
    let since = Instant::now();
    while !health(&cluster, "?scope=write").starts_with("ok") {
        assert!(since.elapsed() < WAIT_MAX, "{}", health(&cluster, ""));
    }
}

#[test]
fn every_node_serves_queries_across_join_decommission_and_restart() {
    let mut cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let mut two = cluster.client(1);
    two.query(
        "CREATE TABLE inventory (id int PRIMARY KEY, name text NOT NULL, price numeric(8,2))",
    )
    .unwrap();
    two.query(
        "INSERT INTO inventory SELECT n, 'item ' || n, n * 1.5 FROM generate_series(1, 500) n",
    )
    .unwrap();
    let mut three = cluster.client(2);
    let found = three
        .scalar("SELECT count(*) FROM inventory WHERE price > 15")
        .unwrap();
    assert_eq!(found.as_deref(), Some("490"));
    two.query("BEGIN").unwrap();
    two.query("UPDATE inventory SET price = 1 WHERE id = 1")
        .unwrap();
    let price = "SELECT price FROM inventory WHERE id = 1";
    assert_eq!(three.scalar(price).unwrap().as_deref(), Some("1.50"));
    two.query("COMMIT").unwrap();
    assert_eq!(three.scalar(price).unwrap().as_deref(), Some("1.00"));
    // A fourth node, which may have no replica of the queried ranges.
    cluster.join(4);
    let mut four = cluster.client(3);
    assert_eq!(
        four.scalar("SELECT count(*) FROM inventory")
            .unwrap()
            .as_deref(),
        Some("500")
    );
    four.query("DELETE FROM inventory WHERE id > 100").unwrap();
    let left = cluster
        .client(0)
        .scalar("SELECT count(*) FROM inventory")
        .unwrap();
    assert_eq!(left.as_deref(), Some("100"));
    // One of the first three is decommissioned; its replicas move to the fourth.
    let host = cluster.nodes[0].rpc_address();
    let output_text = run(&["node", "decommission", "n2", "--insecure", "--host", &host]);
    assert!(
        output_text.contains("n2 was removed from the cluster"),
        "{output_text}"
    );
    assert_eq!(cluster.nodes[1].wait_for_exit().unwrap(), Some(0));
    assert!(cluster.ranges().iter().all(|range| !range.contains("n2")));
    let mut four = cluster.client(3);
    let left = four.scalar("SELECT count(*) FROM inventory").unwrap();
    assert_eq!(left.as_deref(), Some("100"));
    // A graceful restart transfers the node's leaderships.
    cluster.nodes[0].terminate().unwrap();
    assert_eq!(cluster.nodes[0].wait_for_exit().unwrap(), Some(0));
    let left = retry(|| {
        let mut client = Client::connect(&cluster.nodes[2].address())?;
        client.scalar("SELECT count(*) FROM inventory")
    });
    assert_eq!(left.as_deref(), Some("100"));
    cluster.nodes[0].start_again().unwrap();
    let left = cluster
        .client(0)
        .scalar("SELECT count(*) FROM inventory")
        .unwrap();
    assert_eq!(left.as_deref(), Some("100"));
}

#[test]
fn cluster_recovers_when_nodes_restart_on_new_ports() {
    let mut cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let mut one = cluster.client(0);
    one.query("CREATE TABLE kept (id bigint PRIMARY KEY)")
        .unwrap();
    one.query("INSERT INTO kept SELECT * FROM generate_series(1, 100)")
        .unwrap();
    for node in &mut cluster.nodes {
        node.kill9().unwrap();
    }
    // Only the first node keeps its address. The nodes start concurrently, because startup needs a quorum.
    thread::scope(|all| {
        for (number, node) in cluster.nodes.iter_mut().enumerate() {
            all.spawn(move || match number {
                0 => node.start_again().unwrap(),
                _ => node.start_on_new_ports().unwrap(),
            });
        }
    });
    for number in 0..3 {
        let count = cluster.client(number).scalar("SELECT count(*) FROM kept");
        assert_eq!(count.unwrap().as_deref(), Some("100"));
    }
    cluster.wait_for_replicas();
}

/// Queries of a table with many types, some of which can be distributed.
const QUERIES: &[&str] = &[
    "SELECT count(*), sum(big), avg(big), min(name), max(day), sum(price), avg(price) FROM parts",
    "SELECT count(*) FROM parts WHERE price > 700 AND name LIKE '%7%'",
    "SELECT small, count(*), sum(price), max(big) FROM parts GROUP BY small ORDER BY small",
    // Eighths have the same sum in any order.
    "SELECT name, avg(floor(ratio * 8) / 8) FROM parts WHERE id % 3 = 0 GROUP BY name ORDER BY 2 DESC, 1 LIMIT 7",
    "SELECT count(DISTINCT name), count(name) FILTER (WHERE flag) FROM parts",
    "SELECT * FROM parts ORDER BY id",
    "SELECT id, price FROM parts WHERE id BETWEEN 2500 AND 9500 AND flag ORDER BY id DESC LIMIT 20",
    "SELECT id, at::text FROM parts WHERE big IS NULL ORDER BY id",
    "SELECT count(*) FROM parts a JOIN parts b ON a.id = b.big WHERE a.flag",
    "SELECT sum(big) FROM parts WHERE name = (SELECT max(name) FROM parts)",
    "SELECT bool_and(flag), bool_or(flag), count(at) FROM parts WHERE at < now()",
    "SELECT sum(1 / (id - 5000)) FROM parts WHERE id > 4000",
    "SELECT string_agg(name, ',' ORDER BY id) FROM parts WHERE id < 50",
    "SELECT count(*) FROM parts WHERE false",
    "SELECT id, name FROM parts ORDER BY big DESC NULLS LAST, id LIMIT 7",
    "SELECT id, price * 2 FROM parts WHERE flag ORDER BY name, id DESC LIMIT 9 OFFSET 1500",
    "SELECT id FROM parts WHERE name LIKE '%7%' LIMIT 1300",
    "SELECT id FROM parts WHERE name <> 'name 5' LIMIT 11000",
    "SELECT count(*) FROM (SELECT id FROM parts WHERE big > 100 LIMIT 5000 OFFSET 4000) p",
    "SELECT id + 1 FROM parts WHERE small > 3 ORDER BY price, id LIMIT 0",
    "SELECT 1 / (id - 7000) FROM parts ORDER BY small, id DESC LIMIT 3",
    "SELECT name FROM parts ORDER BY ratio DESC FETCH FIRST 3 ROWS WITH TIES",
];

/// Distributed and local execution return the same results.
#[test]
fn distributed_queries_return_the_same_results_as_local_ones() {
    let mut cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let mut one = cluster.client(0);
    one.query(
        "CREATE TABLE parts (id int PRIMARY KEY, small smallint, big bigint, ratio float8, \
         price numeric(10,2), name text, flag boolean, day date, at timestamptz)",
    )
    .unwrap();
    one.query(
        "INSERT INTO parts SELECT n, n % 11, CASE WHEN n % 13 > 0 THEN n * 7919 % 12000 END, \
         n / 7.0, n % 1000 + 0.25, 'name ' || n % 97, n % 5 = 0, date '2020-01-01' + n % 400, \
         timestamptz '2021-03-04 05:06:07+00' + n * interval '1 minute' \
         FROM generate_series(1, 12000) n",
    )
    .unwrap();
    one.query("ALTER TABLE parts SPLIT AT SELECT n * 1000 FROM generate_series(0, 11) n")
        .unwrap();
    cluster.wait_for_replicas();
    cluster.wait_for_balanced_leaders();
    check_cluster_views(&cluster);
    check_explain_dist(&mut cluster.client(0));
    let before = cluster.bulk_messages();
    for node in 0..3 {
        let mut client = cluster.client(node);
        for query in QUERIES {
            let mut answers = Vec::new();
            // The second run may use the column cache.
            for mode in ["off", "on", "on"] {
                client
                    .query(&format!("SET pontoon.distribute = {mode}"))
                    .unwrap();
                answers.push(match client.query(query) {
                    Ok(answer) => Ok(answer.rows),
                    Err(WireError::Server(error)) => Err((error.code, error.message)),
                    Err(other) => panic!("{query}: {other}"),
                });
            }
            assert_eq!(answers[0], answers[1], "n{}: {query}", node + 1);
            assert_eq!(answers[0], answers[2], "n{}: {query}", node + 1);
        }
    }
    let messages = cluster.bulk_messages() - before;
    assert!(messages > 3 * 10 * 2, "only {messages} messages");
    // A transaction sees its snapshot and its own writes.
    let mut two = cluster.client(1);
    let sum = "SELECT count(*), sum(big) FROM parts";
    two.query("BEGIN").unwrap();
    let first = two.query(sum).unwrap().rows;
    one.query("UPDATE parts SET big = big + 1 WHERE id % 2 = 0")
        .unwrap();
    assert_eq!(two.query(sum).unwrap().rows, first);
    two.query("INSERT INTO parts (id, big) VALUES (-1, 1000000000)")
        .unwrap();
    assert_ne!(two.query(sum).unwrap().rows, first);
    // Another transaction changed a row in the read set, so the commit fails.
    let Err(WireError::Server(error)) = two.query("COMMIT") else {
        panic!("the commit succeeds despite a read-write conflict");
    };
    assert_eq!(error.code, "40001");
    // After a node dies, the others answer once they lead its ranges.
    let expected = two.query(sum).unwrap().rows;
    cluster.nodes[2].kill9().unwrap();
    let answer = retry(|| Client::connect(&cluster.nodes[0].address())?.query(sum));
    assert_eq!(answer.rows, expected);
    cluster.nodes[1].kill9().unwrap();
    wait_until_nodes_view_fails(&cluster.nodes[0]);
}

/// Ranges merge while other nodes write to them and a node is killed. Every acknowledged row exists once.
#[test]
fn range_merges_under_writes_lose_no_acknowledged_row() {
    let mut cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let mut one = cluster.client(0);
    one.query("CREATE TABLE parted (id int PRIMARY KEY, part int)")
        .unwrap();
    let baseline = cluster.ranges().len();
    let points = "SELECT n * 1000 FROM generate_series(1, 8) n";
    let wait_for = |what: &str, enough: &dyn Fn(usize) -> bool| {
        let since = Instant::now();
        while !enough(cluster.ranges().len()) {
            let _ = cluster.client(1).query(what);
            assert!(since.elapsed() < WAIT_MAX, "{:#?}", cluster.ranges());
            thread::sleep(Duration::from_millis(100));
        }
    };
    let (stop, acknowledged) = (AtomicBool::new(false), Mutex::new(BTreeSet::new()));
    thread::scope(|all| {
        for (node, process) in cluster.nodes.iter().enumerate().take(2) {
            let address = process.address();
            let (stop, acknowledged) = (&stop, &acknowledged);
            all.spawn(move || {
                let mut client = Client::connect(&address).unwrap();
                for n in 0_u64.. {
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                    // The inserts cover all ranges; every second one writes two rows.
                    let id = |n: u64| n * 2_654_435_761 % 9_000 * 2 + node as u64;
                    let ids = [id(2 * n), id(2 * n + 1)];
                    let ids = &ids[..1 + n as usize % 2];
                    let rows: Vec<_> = ids.iter().map(|id| format!("({id}, {node})")).collect();
                    let insert = format!(
                        "INSERT INTO parted VALUES {} ON CONFLICT DO NOTHING",
                        rows.join(", ")
                    );
                    match client.query(&insert) {
                        Ok(_) => acknowledged.lock().unwrap().extend(ids),
                        // The insert failed, or its outcome is unknown.
                        Err(_) => client = retry(|| Client::connect(&address)),
                    }
                }
            });
        }
        for _ in 0..3 {
            let split = format!("ALTER TABLE parted SPLIT AT {points}");
            wait_for(&split, &|ranges| ranges >= baseline + 8);
            cluster.wait_for_replicas();
            one.query("ALTER TABLE parted UNSPLIT ALL").unwrap();
            // Retries the merges that failed while replicas were moving.
            let unsplit = format!("ALTER TABLE parted UNSPLIT AT {points}");
            wait_for(&unsplit, &|ranges| ranges <= baseline);
        }
        stop.store(true, Ordering::Relaxed);
    });
    let acknowledged = acknowledged.into_inner().unwrap();
    assert!(acknowledged.len() > 100, "only {}", acknowledged.len());
    let check = |client: &mut Client| -> Result<(), WireError> {
        let rows = client.query("SELECT id FROM parted ORDER BY id")?.rows;
        let found: Vec<u64> = rows
            .iter()
            .map(|row| row[0].as_deref().unwrap().parse().unwrap())
            .collect();
        assert!(found.windows(2).all(|pair| pair[0] < pair[1]), "{found:?}");
        let lost: Vec<_> = acknowledged
            .iter()
            .filter(|id| found.binary_search(id).is_err())
            .collect();
        assert!(lost.is_empty(), "lost: {lost:?}");
        Ok(())
    };
    for node in 0..3 {
        check(&mut cluster.client(node)).unwrap();
    }
    cluster.nodes[0].kill9().unwrap();
    retry(|| check(&mut Client::connect(&cluster.nodes[2].address())?));
    cluster.nodes[0].start_again().unwrap();
    retry(|| check(&mut Client::connect(&cluster.nodes[0].address())?));
}

/// Checks the `pontoon_internal` views of nodes, ranges and replicas on each node.
fn check_cluster_views(cluster: &Cluster) {
    for node in 0..3 {
        let mut client = cluster.client(node);
        let mut ask = |sql: &str| client.scalar(sql).unwrap().unwrap_or_default();
        let nodes = "SELECT string_agg(node_id || ' ' || is_live::text || ' ' || state, ', ' \
                     ORDER BY node_id) FROM pontoon_internal.nodes";
        assert_eq!(ask(nodes), "1 true active, 2 true active, 3 true active");
        let one = "SELECT count(*) FROM pontoon_internal.nodes WHERE is_coordinator";
        assert_eq!(ask(one), "1");
        // Each node reports its leaderships within half a second.
        let whole = "SELECT count(*) >= 12 AND count(DISTINCT leader_node) = 3 \
                     AND bool_and(replicas = '{1,2,3}') AND bool_and(start_key LIKE \
                     'table %, index 1, %') FROM pontoon_internal.ranges \
                     WHERE table_name = 'parts'";
        let since = Instant::now();
        while ask(whole) != "t" {
            assert!(
                since.elapsed() < WAIT_MAX,
                "{}",
                ask("SELECT string_agg(r::text, ' ') FROM pontoon_internal.ranges r")
            );
            thread::sleep(Duration::from_millis(100));
        }
        let replicas = "SELECT count(*) = 3 * count(DISTINCT range_id) AND \
                        count(*) FILTER (WHERE is_leader) = count(DISTINCT range_id) \
                        FROM pontoon_internal.replicas";
        assert_eq!(ask(replicas), "t");
    }
}

/// Checks `EXPLAIN (DIST)` on n1 while each of the three nodes leads ranges of the table.
fn check_explain_dist(client: &mut Client) {
    let mut explain = |options: &str, query: &str| explain_dist(client, options, query);
    for query in [
        "SELECT id, name FROM parts WHERE big IS NOT NULL",
        "SELECT small, count(*), sum(big) FROM parts GROUP BY small",
    ] {
        let planned = explain("DIST", query);
        let lines = explain("ANALYZE, DIST", query);
        println!("{}", lines.join("\n"));
        for (node, read) in [
            ("    n2: ", true),
            ("    n3: ", true),
            ("    n1 (this node): ", false),
        ] {
            let all = |lines: &[String], what: &str| {
                let of_node = lines.iter().filter(|line| line.starts_with(node));
                let mut of_node = of_node.peekable();
                of_node.peek().is_some() && of_node.all(|line| line.contains(what) == read)
            };
            assert!(all(&lines, " received in "), "{node}: {lines:#?}");
            assert!(all(&lines, ", the last after "), "{node}: {lines:#?}");
            let mut shown = planned.iter();
            assert!(shown.any(|line| line.starts_with(node)), "{planned:#?}");
        }
        assert!(!planned.concat().contains("received"), "{planned:#?}");
        assert_eq!(sum(&lines, " rows read"), 12_000, "{lines:#?}");
        assert!(sum(&lines, " bytes received") > 100, "{lines:#?}");
    }
    // The limit is pushed down: each node returns only its top rows.
    let top = "SELECT id, name FROM parts ORDER BY big DESC NULLS LAST, id LIMIT 5";
    let lines = explain("ANALYZE, DIST", top);
    println!("{}", lines.join("\n"));
    assert_eq!(lines[1], "  First 5 rows of parts");
    assert_eq!(sum(&lines, " rows read"), 12_000, "{lines:#?}");
    assert_eq!(sum(&lines, " rows"), 12_000 + 2 * 5, "{lines:#?}");
    assert_eq!(explain("DIST", top)[1], lines[1]);
    // A shorter scan reads the ranges directly.
    let few = "SELECT id FROM parts WHERE name <> 'name 5' LIMIT 11000";
    let lines = explain("ANALYZE, DIST", few);
    println!("{}", lines.join("\n"));
    assert_eq!(lines[1], "  First 11000 rows of parts");
    assert!(explain("DIST", few).len() > 3);
    // Point lookups go to their ranges directly, without plan fragments.
    let lines = explain(
        "ANALYZE, DIST",
        "SELECT * FROM parts WHERE id IN (5, 5500, 11500)",
    );
    assert_eq!(lines[1], "  No plan fragments", "{lines:#?}");
    let asked = lines.iter().filter(|line| line.starts_with("    range "));
    assert_eq!(asked.count(), 3, "{lines:#?}");
}

/// Without a coordinator, reading `pontoon_internal.nodes` fails once the leases expire.
fn wait_until_nodes_view_fails(node: &PontoonNode) {
    let since = Instant::now();
    loop {
        let asked = Client::connect(&node.address());
        match asked.and_then(|mut client| client.query("SELECT * FROM pontoon_internal.nodes")) {
            Err(WireError::Server(error)) => {
                assert_eq!(error.code, "57P03", "{}", error.message);
                return;
            }
            // The connection fails or is closed.
            Err(_) => return,
            Ok(_) => assert!(since.elapsed() < WAIT_MAX, "the view is still served"),
        }
        thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn nodes_killed_right_after_joining_rejoin_on_new_ports() {
    for after in [0, 250, 500, 750, 1_000] {
        let mut cluster = Cluster::start(3);
        thread::sleep(Duration::from_millis(after));
        for node in &mut cluster.nodes[1..] {
            node.kill9().unwrap();
        }
        let [_, moved @ ..] = cluster.nodes.as_mut_slice() else {
            unreachable!("three nodes");
        };
        thread::scope(|all| {
            for node in moved {
                all.spawn(move || node.start_on_new_ports().unwrap());
            }
        });
        for number in 0..3 {
            let one = cluster
                .client(number)
                .scalar("SELECT count(*) FROM pg_database");
            assert!(one.unwrap().is_some());
        }
        cluster.wait_for_replicas();
    }
}
