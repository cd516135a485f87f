//! More connections than the open-file limit allows: the store keeps enough file descriptors, excess
//! connections are refused, and an operator can still connect.

#![cfg(test)]

use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::{NodeHost, PontoonNode, skips_without_open_files};
use pontoon_sqllogictest::wire::Client;

/// The limit that shells and service managers give by default.
const OPEN_FILES: usize = 1_024;
const CONNECTIONS: usize = 1_500;
/// The timeout for an expected event.
const WAIT_MAX: Duration = Duration::from_secs(60);

fn node_with_open_file_limit() -> (PontoonNode, tempfile::TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let limit = format!("--nofile={OPEN_FILES}:{OPEN_FILES}");
    let host = NodeHost {
        wrapper: vec!["prlimit".to_owned(), limit],
        ..NodeHost::local()
    };
    let path = folder.path().join("data");
    let node = PontoonNode::start_at(host, &path, &["--insecure"]).unwrap();
    (node, folder)
}

/// Retries until a connection slot is free.
fn connect_with_retry(node: &PontoonNode) -> Client {
    let since = Instant::now();
    loop {
        match Client::connect(&node.address()) {
            Ok(client) => return client,
            Err(error) => assert!(since.elapsed() < WAIT_MAX, "{error}; {}", node.log_tail()),
        }
    }
}

#[test]
fn excess_connections_are_refused_and_the_store_keeps_working() {
    if skips_without_open_files(4 * CONNECTIONS as u64) {
        return;
    }
    let (mut node, _folder) = node_with_open_file_limit();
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
    let mut operator = connect_with_retry(&node);
    let bytes = operator.scalar("SELECT sum(length(v)) FROM t").unwrap();
    assert_eq!(bytes.as_deref(), Some("125829120"));
    assert!(node.is_alive());
}

#[test]
fn connections_without_a_startup_message_do_not_block_clients() {
    if skips_without_open_files(4 * CONNECTIONS as u64) {
        return;
    }
    let (node, _folder) = node_with_open_file_limit();
    let silent: Vec<_> = (0..CONNECTIONS / 10)
        .map(|_| node.address().dial().unwrap())
        .collect();
    let mut client = connect_with_retry(&node);
    assert_eq!(client.scalar("SELECT 1").unwrap().as_deref(), Some("1"));
    drop(silent);
}
