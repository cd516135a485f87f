//! More connections than the process may have open files: the store keeps what it needs, the surplus
//! is refused, and an operator gets in.

#![cfg(test)]

use std::process::Command;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::{NodeHost, PontoonNode};
use pontoon_sqllogictest::wire::Client;

/// The limit that shells and service managers give by default.
const OPEN_FILES: usize = 1_024;
const CONNECTIONS: usize = 1_500;
/// The timeout for an expected event.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Lets this process have more open files than the connections that it makes.
fn raise_own_limit() {
    let pid = std::process::id().to_string();
    let limit = (4 * CONNECTIONS).to_string();
    let raised = Command::new("prlimit")
        .args(["--pid", &pid, &format!("--nofile={limit}:{limit}")])
        .status();
    assert!(raised.unwrap().success());
}

fn node_with_few_files() -> (PontoonNode, tempfile::TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let limit = format!("--nofile={OPEN_FILES}:{OPEN_FILES}");
    let home = NodeHost {
        wrapper: vec!["prlimit".to_owned(), limit],
        ..NodeHost::local()
    };
    let path = folder.path().join("data");
    let node = PontoonNode::start_at(home, &path, &["--insecure"]).unwrap();
    (node, folder)
}

/// Connects as soon as there is a place.
fn connect_in_time(node: &PontoonNode) -> Client {
    let since = Instant::now();
    loop {
        match Client::connect(&node.address()) {
            Ok(client) => return client,
            Err(error) => assert!(since.elapsed() < WAIT_MAX, "{error}; {}", node.log_tail()),
        }
    }
}

#[test]
fn sessions_take_no_files_from_the_store() {
    raise_own_limit();
    let (mut node, _folder) = node_with_few_files();
    let mut early = Client::connect(&node.address()).unwrap();
    early
        .query("CREATE TABLE t (id int PRIMARY KEY, v text)")
        .unwrap();
    let mut held = Vec::new();
    let mut refused = 0;
    for _ in 0..CONNECTIONS {
        match Client::connect(&node.address()) {
            Ok(client) => held.push(client),
            Err(error) => {
                assert_eq!(error.code(), Some("53300"), "{error}; {}", node.log_tail());
                refused += 1;
            }
        }
    }
    println!("{} sessions, {refused} refused", held.len());
    assert!(held.len() > OPEN_FILES / 2 && refused > 0);
    for part in 0..12 {
        let rows = format!(
            "INSERT INTO t SELECT i, repeat(md5(i::text), 32768) FROM generate_series({}, {}) i",
            part * 10,
            part * 10 + 9
        );
        assert_eq!(early.query(&rows).unwrap().affected(), 10);
    }
    let mut operator = connect_in_time(&node);
    let bytes = operator.scalar("SELECT sum(length(v)) FROM t").unwrap();
    assert_eq!(bytes.as_deref(), Some("125829120"));
    assert!(node.is_alive());
}

#[test]
fn silent_connections_block_no_client() {
    raise_own_limit();
    let (node, _folder) = node_with_few_files();
    let silent: Vec<_> = (0..CONNECTIONS / 10)
        .map(|_| node.address().dial().unwrap())
        .collect();
    let mut client = connect_in_time(&node);
    assert_eq!(client.scalar("SELECT 1").unwrap().as_deref(), Some("1"));
    drop(silent);
}
