//! Prepared transactions outlive their sessions, their nodes and the leaders of their rows.

use std::thread;

use pontoon_sqllogictest::wire::{Client, WireError};

use super::round_trips::{cluster_in_zones, text};
use super::{Cluster, retry, wait_for};

/// The second node leads the accounts.
const SCHEMA: &str = "
    CREATE TABLE accounts (id int PRIMARY KEY, cents int) WITH (leaders = 'zone=b');
    CREATE TABLE limits (id int PRIMARY KEY, cents int) WITH (leaders = 'zone=c');
    INSERT INTO accounts SELECT n, 100 FROM generate_series(1, 4) n;
    INSERT INTO limits VALUES (1, 10)";
const PREPARE: &str = "
    BEGIN; SELECT * FROM limits;
    UPDATE accounts SET cents = cents - 10 WHERE id = 1; UPDATE accounts SET cents = cents + 10 WHERE id = 3;
    PREPARE TRANSACTION 'paid';
    BEGIN; DELETE FROM accounts WHERE id = 2; PREPARE TRANSACTION 'undone'";
const BALANCES: &str = "SELECT cents FROM accounts ORDER BY id";
const NAMES: &str = "SELECT gid FROM pg_prepared_xacts ORDER BY gid";

fn cluster_with_accounts() -> Cluster {
    let cluster = cluster_in_zones();
    let mut client = cluster.client(0);
    client.query_all(SCHEMA).unwrap();
    cluster.wait_for_replicas();
    let leaders = "SELECT table_name || leader_node FROM pontoon_internal.ranges ORDER BY 1";
    wait_for("accounts2 limits3", || text(&mut client, leaders));
    cluster
}

/// The SQLSTATE of a statement, or `ok`.
fn state(client: &mut Client, sql: &str) -> String {
    match client.query_all(sql) {
        Ok(_) => "ok".to_owned(),
        Err(error) => error.code().unwrap_or_default().to_owned(),
    }
}

fn connect(cluster: &Cluster, node: usize) -> Result<Client, WireError> {
    let mut client = Client::connect(&cluster.nodes[node].address())?;
    client.query_all("SELECT FROM accounts, limits; SET lock_timeout = '300ms'")?;
    Ok(client)
}

/// Readers see the old rows, and the writers of what the transactions have written or read wait.
fn assert_prepared(cluster: &Cluster, node: usize) {
    let client = &mut retry(|| connect(cluster, node));
    assert_eq!(text(client, NAMES), "paid undone");
    assert_eq!(text(client, BALANCES), "100 100 100 100");
    for sql in [
        "UPDATE accounts SET cents = 0 WHERE id = 1",
        "UPDATE accounts SET cents = 0 WHERE id = 2",
        "DELETE FROM accounts WHERE id = 3",
        "INSERT INTO limits VALUES (2, 0)",
        "DROP TABLE accounts",
        "DROP TABLE limits",
    ] {
        assert_eq!(state(client, sql), "55P03", "{sql}");
    }
    let beside = "UPDATE accounts SET cents = 100 WHERE id = 4";
    assert_eq!(state(client, beside), "ok");
}

#[test]
fn another_node_finishes_after_kills() {
    let mut cluster = cluster_with_accounts();
    cluster.client(1).query_all(PREPARE).unwrap();
    cluster.nodes[1].kill9().unwrap();
    assert_prepared(&cluster, 0);
    cluster.nodes[1].start_again().unwrap();
    let split = "ALTER TABLE accounts SPLIT AT VALUES (3); ALTER TABLE limits SPLIT AT VALUES (2)";
    for sql in split.split(';') {
        retry(|| cluster.client(0).query_all(sql));
    }
    for node in &mut cluster.nodes {
        node.kill9().unwrap();
    }
    thread::scope(|starts| {
        for node in &mut cluster.nodes {
            starts.spawn(|| node.start_again().unwrap());
        }
    });
    assert_prepared(&cluster, 2);
    let client = &mut retry(|| connect(&cluster, 2));
    assert_eq!(state(client, "COMMIT PREPARED 'paid'"), "ok");
    assert_eq!(state(client, "ROLLBACK PREPARED 'undone'"), "ok");
    let client = &mut retry(|| connect(&cluster, 1));
    assert_eq!(text(client, BALANCES), "90 100 110 100");
    assert_eq!(state(client, "COMMIT PREPARED 'paid'"), "42704");
    assert_eq!(state(client, "DROP TABLE accounts, limits"), "ok");
}

#[test]
fn queued_writers_wait_until_the_commit() {
    let cluster = cluster_with_accounts();
    let mut first = cluster.client(0);
    let add = "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE accounts SET cents = cents + 1 WHERE id = 1 RETURNING cents";
    first.query_all(add).unwrap();
    thread::scope(|scope| {
        // One waits on the leader's node, and one on another.
        let waiters = [1, 2].map(|node| {
            let mut client = cluster.client(node);
            scope.spawn(move || [add, "COMMIT"].map(|sql| state(&mut client, sql)))
        });
        let waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted";
        wait_for("2", || text(&mut cluster.client(0), waiting));
        first.query_all("PREPARE TRANSACTION 'first'").unwrap();
        let probe = "UPDATE accounts SET cents = 0 WHERE id = 1";
        assert_eq!(state(&mut connect(&cluster, 0).unwrap(), probe), "55P03");
        first.query_all("COMMIT PREPARED 'first'").unwrap();
        for waiter in waiters {
            assert_eq!(waiter.join().unwrap(), ["ok", "ok"]);
        }
    });
    assert_eq!(text(&mut first, BALANCES), "103 100 100 100");
}

#[test]
fn the_limit_and_the_databases_hold_on_all_nodes() {
    let cluster = Cluster::start(2);
    let (mut first, mut second) = (cluster.client(0), cluster.client(1));
    let prepare = |name| format!("BEGIN; PREPARE TRANSACTION '{name}'");
    let set_limit = |count| format!("ALTER SYSTEM SET max_prepared_transactions = {count}");
    first.query_all("CREATE DATABASE shop").unwrap();
    let mut address = cluster.nodes[0].address();
    address.database = "shop".into();
    let in_shop = |sql: &str| state(&mut Client::connect(&address).unwrap(), sql);
    assert_eq!(in_shop(&prepare("a")), "ok");
    assert_eq!(state(&mut second, "COMMIT PREPARED 'a'"), "0A000");
    assert_eq!(state(&mut second, "DROP DATABASE shop (FORCE)"), "55006");
    assert_eq!(state(&mut second, &prepare("a")), "42710");
    first.query_all(&set_limit(1)).unwrap();
    assert_eq!(state(&mut second, &prepare("b")), "53200");
    first.query_all(&set_limit(0)).unwrap();
    assert_eq!(state(&mut second, &prepare("b")), "55000");
    assert_eq!(in_shop("COMMIT PREPARED 'a'"), "ok");
    assert_eq!(state(&mut second, "DROP DATABASE shop"), "ok");
}
