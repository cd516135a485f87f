//! A subscription between two databases of one cluster, whose nodes are killed in turn.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use pontoon_sqllogictest::wire::{Address, Client};

use super::{Cluster, retry, wait_for};

/// `entries` has no key, so a repeated transaction would show.
const TABLES: &str =
    "CREATE TABLE accounts (id int PRIMARY KEY, balance int); CREATE TABLE entries (id int);
    ALTER TABLE accounts SPLIT AT VALUES (3), (6)";
const CONTENT: &str = "SELECT (SELECT string_agg(balance::text, ',' ORDER BY id) FROM accounts) || '/' || (SELECT count(*) FROM entries) || '.'";

/// Runs transfers through all nodes; some fail.
fn transfer(addresses: &[Address], is_done: &AtomicBool) {
    for (step, address) in addresses
        .iter()
        .cycle()
        .enumerate()
        .take_while(|_| !is_done.load(Ordering::Relaxed))
    {
        let (from, to) = (step % 9, step * 5 % 9);
        let sql = format!(
            "UPDATE accounts SET balance = balance - 1 WHERE id = {from}; INSERT INTO entries VALUES ({from});
             UPDATE accounts SET balance = balance + 1 WHERE id = {to}"
        );
        drop(Client::connect(address).and_then(|mut client| client.query(&sql)));
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn each_transaction_is_applied_once_and_whole_through_kills() {
    let mut cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let addresses = Vec::from_iter(cluster.nodes.iter().map(|node| node.address()));
    let in_copy = |node: usize, sql: &str| {
        Client::connect(&Address {
            database: "copy".to_owned(),
            ..addresses[node].clone()
        })?
        .scalar(sql)
    };
    for sql in [
        "CREATE DATABASE copy",
        TABLES,
        "INSERT INTO accounts SELECT generate_series(0, 8), 100; CREATE PUBLICATION p FOR ALL TABLES",
    ] {
        cluster.client(0).query(sql).unwrap();
    }
    in_copy(0, TABLES).unwrap();
    let (is_done, port) = (AtomicBool::new(false), addresses[1].port);
    let sums = thread::scope(|scope| {
        scope.spawn(|| transfer(&addresses, &is_done));
        let faults = scope.spawn(|| {
            in_copy(
                2,
                &format!("CREATE SUBSCRIPTION s CONNECTION 'port={port}' PUBLICATION p"),
            )
            .unwrap();
            wait_for("rr", || {
                retry(|| {
                    in_copy(
                        0,
                        "SELECT string_agg(srsubstate::text, '') FROM pg_subscription_rel",
                    )
                })
                .unwrap()
            });
            [2, 1, 0].map(|node| {
                cluster.nodes[node].kill9().unwrap();
                let sum = retry(|| {
                    in_copy(
                        (node + 1) % 3,
                        "SELECT sum(balance) FROM accounts, pg_sleep(2)",
                    )
                });
                cluster.nodes[node].start_again().unwrap();
                sum.unwrap()
            })
        });
        let sums = faults.join();
        is_done.store(true, Ordering::Relaxed);
        sums.unwrap()
    });
    assert_eq!(sums, ["900"; 3]);
    let content = retry(|| cluster.client(0).scalar(CONTENT)).unwrap();
    assert!(!content.ends_with("/0."), "{content}");
    wait_for(&content, || retry(|| in_copy(2, CONTENT)).unwrap());
}
