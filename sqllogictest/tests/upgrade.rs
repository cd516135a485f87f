//! Upgrades clusters of the previous release, whose executable `PONTOON_OLD_BIN` names, node by node.
//! `PONTOON_VERSION_2_BIN` names a release of cluster version 2. Without its variable a test is skipped.

#![cfg(test)]

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use std::{env, fs};

use pontoon_sqllogictest::server::{
    NodeHost, PontoonNode, ServerControlError, pontoon_binary, report_skip,
};
use pontoon_sqllogictest::wire::{Address, Client, WireError};

const WAIT_MAX: Duration = Duration::from_secs(180);
const PAUSE: Duration = Duration::from_millis(50);

fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let since = Instant::now();
    while !holds() {
        assert!(since.elapsed() < WAIT_MAX, "timeout: {what}");
        thread::sleep(PAUSE);
    }
}

fn ask(address: &Address, sql: &str) -> Result<String, WireError> {
    Ok(Client::connect(address)?.scalar(sql)?.unwrap_or_default())
}

/// Nodes that each run the executable to which a link beside their directory points.
struct MixedCluster {
    nodes: Vec<PontoonNode>,
    old: PathBuf,
    folder: tempfile::TempDir,
}

impl MixedCluster {
    fn start_old() -> Option<Self> {
        Self::start("PONTOON_OLD_BIN")
    }

    /// Starts one node with the executable that a variable names.
    fn start(variable: &str) -> Option<Self> {
        let Some(old) = env::var_os(variable) else {
            report_skip(&format!("{variable} is not set"));
            return None;
        };
        let mut cluster = Self {
            nodes: Vec::new(),
            old: old.into(),
            folder: tempfile::tempdir().unwrap(),
        };
        cluster.add_old(&[]).unwrap();
        Some(cluster)
    }

    fn add_old(&mut self, flags: &[&str]) -> Result<(), ServerControlError> {
        let data = self
            .folder
            .path()
            .join(format!("n{}", self.nodes.len() + 1));
        let link = data.with_extension("bin");
        symlink(&self.old, &link).unwrap();
        // The wrapper replaces the executable under test, which is its first argument.
        let wrapper = [
            "sh",
            "-c",
            r#"shift; exec "$0" "$@""#,
            link.to_str().unwrap(),
        ];
        let host = NodeHost {
            wrapper: wrapper.map(str::to_owned).to_vec(),
            ..NodeHost::local()
        };
        let first = self.nodes.first().map(PontoonNode::rpc_address);
        let mut flags = [&["--insecure"], flags].concat();
        flags.extend(first.iter().flat_map(|first| ["--join", first.as_str()]));
        self.nodes.push(PontoonNode::start_at(host, &data, &flags)?);
        Ok(())
    }

    /// Stops a node, and chooses the executable of its next start.
    fn replace(&mut self, node: usize, executable: &Path) -> &mut PontoonNode {
        let node = &mut self.nodes[node];
        if node.is_alive() {
            node.terminate().unwrap();
            node.wait_for_exit().unwrap();
        }
        let link = node.data_dir().with_extension("bin");
        fs::remove_file(&link).unwrap();
        symlink(executable, link).unwrap();
        node
    }

    fn upgrade(&mut self, node: usize) {
        self.replace(node, &pontoon_binary()).start_again().unwrap();
    }

    fn downgrade(&mut self, node: usize) -> &mut PontoonNode {
        self.replace(node, &self.old.clone())
    }

    fn is_at_version(&self, node: usize, version: u32) -> bool {
        let page = self.nodes[node].admin_page("/metrics").unwrap();
        page.contains(&format!("\npontoon_cluster_version {version}\n"))
    }

    /// The output of `pontoon node ...` at the first node.
    fn command(&self, arguments: &[&str]) -> String {
        let mut command = Command::new(pontoon_binary());
        command.arg("node").args(arguments);
        command.args(["--insecure", "--host", &self.nodes[0].rpc_address()]);
        String::from_utf8(command.output().unwrap().stdout).unwrap()
    }

    fn wait_for_status(&self, line: &str) {
        wait_until(line, || self.command(&["status"]).contains(line));
    }
}

/// Writers and schema changes on all nodes, with the numbers of those that were acknowledged.
#[derive(Default)]
struct Load {
    stops: AtomicBool,
    next: AtomicU64,
    rows: Mutex<BTreeSet<u64>>,
    changes: Mutex<BTreeSet<u64>>,
}

impl Load {
    fn start(self: &Arc<Self>, nodes: &[PontoonNode]) -> Vec<JoinHandle<()>> {
        let addresses: Vec<_> = nodes.iter().map(PontoonNode::address).collect();
        let schema = "CREATE TABLE events (n bigint PRIMARY KEY, id bigserial); CREATE INDEX ON events ((-n))";
        ask(&addresses[0], schema).unwrap();
        let spawn = |work: fn(&Self, &Address, u64)| {
            let (load, addresses) = (Arc::clone(self), addresses.clone());
            thread::spawn(move || {
                for address in addresses.iter().cycle() {
                    if load.stops.load(Ordering::Relaxed) {
                        return;
                    }
                    work(&load, address, load.next.fetch_add(1, Ordering::Relaxed));
                    thread::sleep(PAUSE);
                }
            })
        };
        let mut threads: Vec<_> = (0..3).map(|_| spawn(Self::write)).collect();
        threads.push(spawn(Self::change_schema));
        threads
    }

    fn write(&self, address: &Address, n: u64) {
        if ask(address, &format!("INSERT INTO events (n) VALUES ({n})")).is_ok() {
            self.rows.lock().unwrap().insert(n);
        }
    }

    fn change_schema(&self, address: &Address, n: u64) {
        let sql = format!(
            "ALTER TABLE events ADD c{n} int DEFAULT {n}; \
             CREATE TABLE t{n} (a int DEFAULT {n} CHECK (a > -1), b int GENERATED ALWAYS AS (a * 2) STORED); \
             ALTER TABLE t{n} RENAME a TO z; INSERT INTO t{n} DEFAULT VALUES; \
             CREATE VIEW v{n} AS SELECT b - z AS n FROM t{n}"
        );
        if ask(address, &sql).is_ok() {
            self.changes.lock().unwrap().insert(n);
        }
        thread::sleep(10 * PAUSE);
    }

    fn counts(&self) -> (usize, usize) {
        let rows = self.rows.lock().unwrap().len();
        (rows, self.changes.lock().unwrap().len())
    }

    /// Waits for more acknowledgements, and checks that every node has all of them.
    fn check(&self, nodes: &[PontoonNode]) {
        let before = self.counts();
        wait_until("the load proceeds", || {
            let (rows, changes) = self.counts();
            rows >= before.0 + 100 && changes >= before.1 + 3
        });
        let rows = self.rows.lock().unwrap().clone();
        let changes = self.changes.lock().unwrap().clone();
        for node in nodes {
            let mut client = Client::connect(&node.address()).unwrap();
            let mut value = |sql: &str| client.scalar(sql).expect(sql).unwrap();
            let stored = value("SELECT string_agg(n::text, ' ') FROM events");
            let stored = stored.split(' ').map(|n| n.parse().unwrap()).collect();
            assert_eq!(&rows - &stored, BTreeSet::new(), "lost rows");
            let sound = "SELECT count(*) = count(DISTINCT id) \
                         AND count(*) = (SELECT count(*) FROM events WHERE -n BETWEEN -1000000 AND 0) FROM events";
            assert_eq!(value(sound), "t");
            for n in &changes {
                let sql = format!("SELECT n FROM v{n} WHERE n = (SELECT c{n} FROM events LIMIT 1)");
                assert_eq!(value(&sql), n.to_string());
            }
        }
    }
}

fn assert_refused(started: Result<(), ServerControlError>, versions: [&str; 2]) {
    let Err(ServerControlError::Ended { output, .. }) = started else {
        panic!("the old release was not refused: {started:?}");
    };
    assert!(
        versions.iter().all(|version| output.contains(version)),
        "{output}"
    );
}

#[test]
fn three_nodes_are_upgraded_under_load_and_then_refuse_the_old_release() {
    let Some(mut cluster) = MixedCluster::start_old() else {
        return;
    };
    cluster.add_old(&[]).unwrap();
    cluster.add_old(&[]).unwrap();
    let replicated = "SELECT count(*) >= 2 AND bool_and(cardinality(replicas) = 3 AND settled) \
                      AND (SELECT bool_and(is_voter) FROM pontoon_internal.replicas) FROM pontoon_internal.ranges";
    wait_until("three replicas", || {
        ask(&cluster.nodes[0].address(), replicated).is_ok_and(|is| is == "t")
    });
    let load = Arc::new(Load::default());
    let threads = load.start(&cluster.nodes);
    load.check(&cluster.nodes);

    cluster.upgrade(1);
    load.check(&cluster.nodes);
    cluster.downgrade(1).start_again().unwrap();
    for node in [0, 1] {
        cluster.upgrade(node);
        load.check(&cluster.nodes);
        assert!(cluster.is_at_version(node, 3));
    }
    cluster.wait_for_status("cluster version 3; version 4 waits for n3 ");
    cluster.nodes[2].kill9().unwrap();
    cluster.upgrade(2);
    wait_until("version 4", || {
        (0..3).all(|node| cluster.is_at_version(node, 4))
    });
    cluster.wait_for_status("cluster version 4\n");
    load.check(&cluster.nodes);
    let recorded =
        "SELECT count(*) FROM pontoon_internal.events WHERE message LIKE '% from 3 to 4'";
    wait_until("the upgrade is recorded", || {
        ask(&cluster.nodes[0].address(), recorded).is_ok_and(|count| count == "1")
    });

    assert_refused(cluster.add_old(&[]), ["version 4", "version 3"]);
    assert_refused(
        cluster.downgrade(1).start_again(),
        ["pontoon 4", "pontoon 3"],
    );
    cluster.upgrade(1);
    load.check(&cluster.nodes);
    load.stops.store(true, Ordering::Relaxed);
    for thread in threads {
        thread.join().unwrap();
    }
    println!("acknowledged rows and schema changes: {:?}", load.counts());
}

#[test]
fn a_dead_node_holds_the_version_back_until_it_is_removed() {
    let Some(mut cluster) = MixedCluster::start_old() else {
        return;
    };
    cluster.add_old(&["--role", "query"]).unwrap();
    cluster.nodes[1].kill9().unwrap();
    cluster.upgrade(0);
    cluster.wait_for_status("cluster version 3; version 4 waits for n2 ");
    cluster.command(&["decommission", "n2"]);
    cluster.wait_for_status("cluster version 4\n");
    assert_refused(cluster.nodes[1].start_again(), ["n2", "was removed"]);
}

#[test]
fn the_old_release_cannot_connect_from_an_earlier_copy_of_its_directory() {
    let Some(mut cluster) = MixedCluster::start_old() else {
        return;
    };
    cluster.add_old(&["--role", "query"]).unwrap();
    cluster.nodes[1].kill9().unwrap();
    let data = cluster.nodes[1].data_dir().to_owned();
    let copy = data.with_extension("copy");
    let copied = Command::new("cp").arg("-a").args([&data, &copy]).status();
    assert!(copied.unwrap().success());
    cluster.upgrade(0);
    cluster.upgrade(1);
    wait_until("version 4", || cluster.is_at_version(0, 4));

    let stale = cluster.downgrade(1);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(copy, data).unwrap();
    stale.spawn_again().unwrap();
    let refusal = "at version 4, and refuses a release that supports only version 3";
    wait_until(refusal, || cluster.nodes[0].whole_log().contains(refusal));
    assert!(ask(&cluster.nodes[1].address(), "SELECT 1").is_err());
}

#[test]
fn a_single_node_has_the_new_version_before_its_first_statement() {
    let Some(mut cluster) = MixedCluster::start_old() else {
        return;
    };
    cluster.upgrade(0);
    assert!(cluster.is_at_version(0, 4));
}

#[test]
fn definitions_keep_their_names_until_the_version_rises_and_are_then_migrated() {
    let Some(mut cluster) = MixedCluster::start("PONTOON_VERSION_2_BIN") else {
        return;
    };
    cluster.add_old(&["--role", "query"]).unwrap();
    let [first, second] = [0, 1].map(|node| cluster.nodes[node].address());
    let run = |address, sql| ask(address, sql).unwrap_or_else(|error| panic!("{sql}: {error}"));
    run(
        &first,
        "ALTER DATABASE postgres SET timezone = 'Asia/Tokyo';
        CREATE TYPE pair AS (a int, b int); CREATE TABLE u (k int); INSERT INTO u VALUES (1);
        CREATE TABLE t (k serial, a int, v pair CHECK ((v).a > a), at timestamptz);
        INSERT INTO t VALUES (DEFAULT, 1, (2, 0), '2023-12-31 20:00+00');
        ALTER TABLE t ADD r regclass DEFAULT 'u';
        CREATE POLICY p ON t USING (a IN (SELECT k FROM u));
        CREATE VIEW old AS SELECT concat(k, a, (v).a, r) FROM t JOIN u USING (k);
        CREATE TABLE sale AS SELECT at FROM t; ALTER TABLE sale ADD r regclass DEFAULT 'sale';
        CREATE VIEW recent AS SELECT to_json(sale) ->> 'r' AS r FROM sale WHERE at >= '2024-01-01'",
    );
    cluster.upgrade(0);
    run(
        &first,
        "CREATE VIEW new AS SELECT a FROM t WHERE r = 'u'::regclass;
        ALTER TABLE t RENAME a TO b; ALTER TABLE u RENAME k TO j; ALTER TABLE u RENAME TO w;
        ALTER SEQUENCE t_k_seq RENAME TO keys; ALTER TYPE pair RENAME ATTRIBUTE a TO c",
    );
    wait_until("the old node", || ask(&second, "TABLE w").is_ok());
    assert_eq!(run(&second, "SELECT concat || a FROM old, new"), "112w1");
    let insert = "INSERT INTO t (b, v) VALUES (1, (2, 0)) RETURNING r";
    assert_eq!(run(&second, insert), "w");
    assert!(run(&second, "SELECT qual FROM pg_policies").contains("t.b IN (SELECT w.j"));

    cluster.upgrade(1);
    let last = "SET timezone = 'UTC'; SELECT pg_get_viewdef('recent') LIKE '%2023-12-31 15:00%'";
    wait_until("the migration", || {
        ask(&second, last).is_ok_and(|is| is == "t")
    });
    run(
        &first,
        "ALTER TABLE sale ADD sale int; ALTER TABLE w ADD k int; ALTER TABLE w RENAME TO x",
    );
    assert_eq!(run(&second, insert), "x");
    let both = "SET timezone = 'UTC'; SET search_path = ''; SELECT concat || r FROM public.old, public.recent";
    assert_eq!(run(&second, both), "112public.xpublic.sale");
}
