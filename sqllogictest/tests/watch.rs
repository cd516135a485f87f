//! Metadata watches with three nodes: every node delivers a change promptly, and a watch survives the loss of
//! the coordinator without missing or repeating an event.

#![cfg(test)]

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::{PontoonNode, pontoon_binary};
use pontoon_sqllogictest::wire::{Client, WireError};
use serde_json::Value;

/// Longer than anything should take on a busy machine.
const WAIT_MAX: Duration = Duration::from_secs(90);
/// The limit for delivering a change: far below the interval at which a watch polls.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// The number of consecutive splits of the table.
const SPLITS: u32 = 24;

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

/// Queries a node in a new session until it answers.
fn query(node: &PontoonNode, sql: &str) -> String {
    let answer = || Client::connect(&node.address())?.scalar(sql);
    retry(answer).unwrap_or_default()
}

fn wait_until(node: &PontoonNode, sql: &str) {
    let since = Instant::now();
    while query(node, sql) != "t" {
        assert!(since.elapsed() < WAIT_MAX, "{sql}\n{}", node.log_tail());
        thread::sleep(Duration::from_millis(100));
    }
}

/// `pontoon watch` as a process, with its output.
struct Watch {
    process: Child,
    lines: Arc<Mutex<Vec<Value>>>,
}

impl Watch {
    fn start(what: &str, host: &str) -> Self {
        let mut command = Command::new(pontoon_binary());
        command.args(["watch", what, "--json", "--insecure", "--host", host]);
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        let lines = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::clone(&lines);
        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                shared
                    .lock()
                    .unwrap()
                    .push(serde_json::from_str(&line).unwrap());
            }
        });
        Self { process, lines }
    }

    fn lines(&self) -> Vec<Value> {
        self.lines.lock().unwrap().clone()
    }

    /// The ids of the `put` events, in output order.
    fn put(&self) -> Vec<String> {
        let lines = self.lines().into_iter();
        let put = lines.filter(|line| line["kind"] == "put");
        put.map(|line| line["id"].as_str().unwrap().to_owned())
            .collect()
    }

    fn wait_for(&self, what: impl Fn(&Self) -> bool) {
        let since = Instant::now();
        while !what(self) {
            assert!(since.elapsed() < WAIT_MAX, "{:#?}", self.lines());
            thread::sleep(Duration::from_millis(20));
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn a_watch_delivers_each_event_once_across_a_coordinator_failure() {
    let folder = tempfile::tempdir().unwrap();
    let path = |number: usize| folder.path().join(format!("n{number}"));
    let first = PontoonNode::start_in(&path(1)).unwrap();
    let address = first.rpc_address();
    let mut nodes = vec![first];
    for number in [2, 3] {
        let joined = PontoonNode::start_with(&path(number), &["--join", &address]);
        nodes.push(joined.unwrap());
    }
    let ready = "SELECT count(*) >= 2 AND bool_and(cardinality(replicas) = 3 AND settled) \
                 FROM pontoon_internal.ranges";
    wait_until(&nodes[0], ready);
    for node in &nodes {
        let rows = "SELECT count(*) = 3 FROM pontoon_internal.watch('nodes', 0) \
                    WHERE value->>'state' = 'active'";
        assert_eq!(query(node, rows), "t");
    }
    query(&nodes[0], "CREATE TABLE parts (id int PRIMARY KEY)");

    let coordinator = "SELECT node_id FROM pontoon_internal.nodes WHERE is_coordinator";
    let coordinator: usize = query(&nodes[0], coordinator).parse().unwrap();
    let mut lost = nodes.remove(coordinator - 1);
    let [near, far] = &nodes[..] else {
        panic!("expected two remaining nodes");
    };
    assert_change_is_delivered_promptly(near, far);

    let watch = Watch::start("splits", &near.rpc_address());
    watch.wait_for(|watch| !watch.lines().is_empty());
    for n in 1..=SPLITS {
        if n == SPLITS / 2 {
            lost.kill9().unwrap();
        }
        query(
            far,
            &format!("ALTER TABLE parts SPLIT AT VALUES ({})", n * 10),
        );
    }
    // The earlier split, plus those of the loop.
    let all = SPLITS as usize + 1;
    watch.wait_for(|watch| watch.put().len() >= all);
    let put = watch.put();
    assert_eq!(put.len(), all, "{put:?}");
    assert_eq!(put.iter().collect::<BTreeSet<_>>().len(), all, "{put:?}");
    assert!(put.is_sorted(), "not in commit order: {put:?}");
    let lines = watch.lines();
    let revisions = lines.iter().map(|line| line["revision"].as_u64().unwrap());
    assert!(revisions.is_sorted(), "{lines:#?}");
    assert!(lines.iter().all(|line| line["kind"] != "compacted"));
    for node in [near, far] {
        let rows = "SELECT string_agg(id, ' ' ORDER BY id) \
                    FROM pontoon_internal.watch('splits', 0) WHERE id IS NOT NULL";
        assert_eq!(query(node, rows), put.join(" "));
    }
}

/// Asserts that a watch on one node reports a change made on another.
fn assert_change_is_delivered_promptly(near: &PontoonNode, far: &PontoonNode) {
    let revision = query(near, "SELECT pontoon_internal.revision()");
    let mut waiting = Client::connect(&near.address()).unwrap();
    let watching = thread::spawn(move || {
        let sql = format!(
            "SELECT count(*) FROM pontoon_internal.watch('splits', {revision}, 60000) \
             WHERE kind = 'put'"
        );
        let events = waiting.scalar(&sql).unwrap();
        (events, Instant::now())
    });
    // Gives the watch time to start waiting.
    thread::sleep(Duration::from_millis(500));
    query(far, "ALTER TABLE parts SPLIT AT VALUES (5)");
    let done = Instant::now();
    let (events, at) = watching.join().unwrap();
    assert_eq!(events.as_deref(), Some("1"));
    let delay = at.saturating_duration_since(done);
    println!("delivered {delay:?} after the change");
    assert!(delay < DELAY_MAX, "{delay:?}");
}
