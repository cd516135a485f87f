//! The planner, through whole nodes: its answers beside PostgreSQL's, the rows that its plans read, statistics, queues.

#![cfg(test)]

mod generated;
mod large;
mod queues;
mod rows_read;
mod stages;
mod statements;
mod statistics;

use std::process::Command;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::{PontoonNode, pontoon_binary};
use pontoon_sqllogictest::wire::Client;

fn connect(node: &PontoonNode) -> Client {
    let mut client = Client::connect(&node.address()).unwrap();
    client.set_wait_max(Duration::from_secs(300));
    client
}

/// The rows of the last statement, with `|` between values.
#[track_caller]
fn text(client: &mut Client, sql: &str) -> String {
    let outcome = client
        .query_all(sql)
        .unwrap_or_else(|error| panic!("{sql}: {error}"))
        .pop()
        .unwrap();
    let line = |row: Vec<Option<String>>| {
        Vec::from_iter(row.into_iter().map(Option::unwrap_or_default)).join("|")
    };
    Vec::from_iter(outcome.rows.into_iter().map(line)).join("\n")
}

#[track_caller]
fn wait_for(client: &mut Client, sql: &str, expected: &str) {
    let until = Instant::now() + Duration::from_secs(180);
    while text(client, sql) != expected {
        assert!(Instant::now() < until, "{sql}: {}", text(client, sql));
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// A node with all rows, and one without any.
struct TwoNodes {
    data: PontoonNode,
    gateway: PontoonNode,
    _folder: tempfile::TempDir,
}

impl TwoNodes {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let data = PontoonNode::start_in(&folder.path().join("data")).unwrap();
        let flags = ["--join", &data.rpc_address(), "--role", "query"];
        let gateway = PontoonNode::start_with(&folder.path().join("gateway"), &flags).unwrap();
        Self {
            data,
            gateway,
            _folder: folder,
        }
    }
}

/// Flags with which most operators over many rows spill.
const LITTLE_MEMORY: [&str; 4] = [
    "--query-memory-bytes",
    "8MiB",
    "--column-cache-bytes",
    "4MiB",
];

/// Nodes with these flags, whose directories lie in one folder.
struct Nodes {
    all: Vec<PontoonNode>,
    _folder: tempfile::TempDir,
}

impl Nodes {
    fn start(count: usize, flags: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut all = vec![PontoonNode::start_with(&folder.path().join("0"), flags).unwrap()];
        let first = all[0].rpc_address();
        let flags = [flags, &["--join", &first]].concat();
        all.extend(
            (1..count).map(|n| {
                PontoonNode::start_with(&folder.path().join(n.to_string()), &flags).unwrap()
            }),
        );
        // `spread` asks any of them for their number.
        for node in &all {
            let known = "SELECT count(*) FROM pontoon_internal.nodes";
            wait_for(&mut connect(node), known, &count.to_string());
        }
        Self {
            all,
            _folder: folder,
        }
    }

    /// Waits until no node holds a task or memory of any query.
    fn wait_until_idle(&self) {
        // Shorter than the lease of a task.
        let until = Instant::now() + Duration::from_secs(30);
        for node in &self.all {
            loop {
                let page = node.admin_page("/metrics").unwrap();
                let gauges = Vec::from_iter(
                    page.lines()
                        .filter(|line| line.starts_with("pontoon_query_")),
                );
                if gauges == ["pontoon_query_tasks 0", "pontoon_query_memory_bytes 0"] {
                    break;
                }
                assert!(Instant::now() < until, "{gauges:?}");
                std::thread::sleep(Duration::from_millis(100));
            }
        }
    }
}

/// On three nodes, splits a table at each of `keys` and makes the nodes lead its ranges in turn.
fn spread(node: &PontoonNode, client: &mut Client, table: &str, keys: &str) {
    if text(client, "SELECT count(*) FROM pontoon_internal.nodes") != "3" {
        return;
    }
    text(
        client,
        &format!("ALTER TABLE {table} SPLIT AT VALUES {keys}"),
    );
    let ranges = format!(
        "FROM pontoon_internal.ranges WHERE table_name = '{table}' AND cardinality(replicas) = 3"
    );
    let count = keys.matches('(').count();
    wait_for(client, &format!("SELECT count(*) >= {count} {ranges}"), "t");
    for (at, range) in text(
        client,
        &format!("SELECT range_id {ranges} ORDER BY 1 DESC LIMIT {count}"),
    )
    .lines()
    .enumerate()
    {
        // Balance leaves a range alone only after a transfer, which one of the two is.
        for leader in [at + 1, at] {
            lead(node, range, leader % 3 + 1);
        }
    }
}

fn lead(node: &PontoonNode, range: &str, leader: usize) {
    let until = Instant::now() + Duration::from_secs(90);
    let mut command = Command::new(pontoon_binary());
    command.args(["range", "lead", range, "--node", &format!("n{leader}")]);
    command.args(["--host", &node.rpc_address(), "--insecure"]);
    // It is refused while the range changes.
    loop {
        let done = command.output().unwrap();
        if done.status.success() || done.stderr.ends_with(b" already\n") {
            return;
        }
        assert!(Instant::now() < until, "{done:?}");
        std::thread::sleep(Duration::from_millis(100));
    }
}
