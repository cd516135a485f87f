//! A node on a file system that is frozen, or whose device fails. Its log output lies there too.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::{NodeHost, PontoonNode, report_skip};
use pontoon_sqllogictest::wire::Client;

use super::lab::Disk;
use crate::{Cluster, WAIT_MAX, retry, run, wait_for};

/// The time in which the other nodes serve again.
const RESUMES_WITHIN: Duration = Duration::from_secs(10);

/// A cluster whose first node lies on a disk of its own.
struct Site {
    cluster: Cluster,
    disk: Disk,
    /// Holds the disk's image, so it is dropped last.
    _folder: tempfile::TempDir,
}

impl Site {
    /// `None` where no disk can be made. `workers` is the number of the first node's runtime threads.
    fn start(nodes: usize, workers: usize) -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("disk");
        let disk = Disk::make(&path).inspect_err(|reason| report_skip(reason));
        let disk = disk.ok()?;
        let node_host = NodeHost {
            wrapper: vec!["env".into(), format!("TOKIO_WORKER_THREADS={workers}")],
            ..NodeHost::local()
        };
        let first = PontoonNode::start_at(node_host, &path.join("n1"), &["--insecure"]);
        let mut cluster = Cluster {
            nodes: vec![first.unwrap()],
            folder: tempfile::tempdir().unwrap(),
        };
        (2..=nodes).for_each(|number| cluster.join(number));
        let table = "CREATE TABLE t (id int PRIMARY KEY, n int);
            INSERT INTO t SELECT id, 0 FROM generate_series(1, 60) id";
        retry(|| cluster.client(0).query(table));
        if nodes > 1 {
            cluster.wait_for_replicas();
            let split = "ALTER TABLE t SPLIT AT VALUES (10), (20), (30), (40), (50)";
            cluster.client(0).query(split).unwrap();
            cluster.wait_for_balanced_leaders();
        }
        Some(Self {
            cluster,
            disk,
            _folder: folder,
        })
    }

    fn health(&self, node: usize) -> String {
        self.cluster.nodes[node].admin_page("/health").unwrap()
    }

    fn status(&self, node: usize) -> String {
        let host = self.cluster.nodes[node].rpc_address();
        run(&["node", "status", "--insecure", "--host", &host])
    }

    /// The leader of each range, as the second node knows them.
    fn leaders(&self) -> BTreeMap<String, String> {
        let status = self.status(1);
        let lines = status
            .lines()
            .skip_while(|line| !line.starts_with("range "));
        let leader = |line: &str| {
            let mut words = line.split_whitespace();
            let range = words.next()?.to_owned();
            let leader = words.find(|word| ["n1", "n2", "n3"].contains(word))?;
            Some((range, leader.to_owned()))
        };
        lines.filter_map(leader).collect()
    }

    /// Updates all rows through each of the other nodes, and asserts that this ends in time after `since`.
    fn assert_others_resume(&self, since: Instant, clients: &mut [Client]) {
        for client in clients {
            retry(|| client.query("UPDATE t SET n = n + 1"));
            retry(|| client.query("SELECT pg_advisory_xact_lock(7), sum(n) FROM t"));
        }
        println!("the other nodes have resumed after {:.1?}", since.elapsed());
        let log = self.cluster.nodes[1].log_tail();
        assert!(since.elapsed() < RESUMES_WITHIN, "{log}");
    }

    /// Asserts that the first node serves again, and reads what the second does.
    fn assert_catches_up(&self) {
        (0..3).for_each(|node| drop(wait_for("ok\n", || self.health(node))));
        let update = "UPDATE t SET n = n + 1";
        retry(|| self.cluster.client(0).query(update));
        let sum = |node| retry(|| self.cluster.client(node).scalar("SELECT sum(n) FROM t"));
        assert_eq!(sum(0), sum(1));
        wait_for("all 3 nodes answer", || self.status(2));
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        // A process that is blocked on the disk cannot be killed.
        self.disk.thaw();
    }
}

#[test]
fn the_other_nodes_take_over_from_a_frozen_leader_and_its_transactions() {
    for workers in [1, 4] {
        let Some(site) = Site::start(3, workers) else {
            return;
        };
        let cluster = &site.cluster;
        assert_eq!(site.leaders()["1"], "n1");
        let (mut holder, mut committer) = (cluster.client(0), cluster.client(0));
        let locks = "SELECT pg_advisory_lock(7); BEGIN; UPDATE t SET n = 1000 WHERE id % 10 = 1";
        holder.query(locks).unwrap();
        let writes = "SET log_statement = 'all'; BEGIN; UPDATE t SET n = n + 1 WHERE id % 10 = 2";
        committer.query(writes).unwrap();
        let mut clients = [cluster.client(1), cluster.client(2)];
        site.disk.freeze();
        let since = Instant::now();
        let committing = thread::spawn(move || committer.query("COMMIT").is_ok());
        site.assert_others_resume(since, &mut clients);
        for node in 0..3 {
            wait_for("the disk of n1 hangs: ", || site.health(node));
        }
        let status = wait_for("disk hangs", || site.status(1));
        println!("{status}");
        assert!(site.leaders().values().all(|leader| leader != "n1"));
        wait_for("the disk of n1 hangs", || cluster.nodes[2].whole_log());
        let events = "SELECT count(*) FROM pontoon_internal.events WHERE kind = 'disk_hanging'";
        let count = || retry(|| cluster.client(2).scalar(events)).unwrap();
        assert_eq!(wait_for("1", count), "1");
        site.disk.thaw();
        site.assert_catches_up();
        committing.join().unwrap();
        assert!(holder.query("COMMIT").is_err(), "its lock has passed on");
        let log = wait_for("the disk of n1 hangs", || cluster.nodes[0].whole_log());
        println!("{log}");
        wait_for("disk_back", || cluster.nodes[1].whole_log());
    }
}

#[test]
fn an_idle_leader_notices_a_frozen_disk_and_leaves_its_quiescent_ranges() {
    let Some(site) = Site::start(3, 2) else {
        return;
    };
    let cluster = &site.cluster;
    let (ranges, since) = (site.leaders().len(), Instant::now());
    while cluster.metric("pontoon_replicas_quiescent") < 3 * (ranges as u64 - 1) {
        assert!(since.elapsed() < WAIT_MAX, "the ranges do not quiesce");
        thread::sleep(Duration::from_millis(200));
    }
    let mut clients = [cluster.client(1), cluster.client(2)];
    site.disk.freeze();
    let since = Instant::now();
    wait_for("the disk of n1 hangs: ", || site.health(2));
    site.assert_others_resume(since, &mut clients);
    site.disk.thaw();
    site.assert_catches_up();
}

#[test]
fn a_single_node_says_that_its_disk_hangs_and_goes_on_afterwards() {
    let Some(site) = Site::start(1, 1) else {
        return;
    };
    let mut client = site.cluster.client(0);
    site.disk.freeze();
    let writing = thread::spawn(move || client.query("UPDATE t SET n = 1").map(drop));
    let health = wait_for("the disk of n1 hangs: ", || site.health(0));
    assert!(health.contains("no other node has taken over"), "{health}");
    site.disk.thaw();
    writing.join().unwrap().unwrap();
    wait_for("ok\n", || site.health(0));
}

#[test]
fn the_other_nodes_name_the_error_of_a_failed_device() {
    let Some(site) = Site::start(3, 2) else {
        return;
    };
    let mut clients = [site.cluster.client(1), site.cluster.client(2)];
    site.disk.fail();
    site.assert_others_resume(Instant::now(), &mut clients);
    let health = wait_for(" of n1 ", || site.health(1));
    println!("{health}");
    let errors = ["Input/output error", "Read-only file system"];
    assert!(
        errors.iter().any(|error| health.contains(error)),
        "{health}"
    );
}
