//! The planner, through whole nodes: its answers beside PostgreSQL's, the rows that its plans read, statistics, queues.

#![cfg(test)]

mod generated;
mod large;
mod queues;
mod rows_read;
mod statements;
mod statistics;

use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::PontoonNode;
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
