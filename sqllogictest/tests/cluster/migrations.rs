//! Migrations beside writers on all nodes, beside each other, and across the loss of their locks.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread;

use pontoon_sqllogictest::wire::{Address, Client};

use super::{Cluster, retry, wait_for};

const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
const WRITERS: usize = 4;
const ROUNDS: usize = 3;

const PLAIN: &str = "CREATE TABLE t (id bigint DEFAULT nextval('s'), a int)";
const PARTITIONED: &str =
    "CREATE TABLE t (id bigint DEFAULT nextval('s'), a int) PARTITION BY LIST (a);
    CREATE TABLE part PARTITION OF t DEFAULT";

/// A table, and a migration that keeps its rows.
const PATTERNS: [(&str, &str); 7] = [
    (PLAIN, "LOCK t; CREATE TABLE n AS TABLE t; DROP TABLE t; ALTER TABLE n RENAME TO t;
             ALTER TABLE t ALTER id SET DEFAULT nextval('s')"),
    (PLAIN, "ALTER TABLE t RENAME TO old; CREATE TABLE t (LIKE old INCLUDING ALL); INSERT INTO t TABLE old;
             DROP TABLE old"),
    (PLAIN, "ALTER TABLE t ADD b int; UPDATE t SET b = a; ALTER TABLE t DROP a; ALTER TABLE t RENAME b TO a"),
    (PARTITIONED, "ALTER TABLE t DETACH PARTITION part; CREATE TABLE n PARTITION OF t DEFAULT; INSERT INTO t TABLE part;
             DROP TABLE part; ALTER TABLE n RENAME TO part"),
    (PLAIN, "LOCK t IN SHARE MODE; CREATE TABLE n AS TABLE t; TRUNCATE t; INSERT INTO t TABLE n; DROP TABLE n"),
    (PLAIN, "ALTER SEQUENCE s OWNED BY t.id; ALTER SEQUENCE s OWNED BY NONE"),
    (PLAIN, "ALTER SEQUENCE s AS int; ALTER SEQUENCE s AS bigint"),
];

fn replicated() -> Cluster {
    let cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    cluster
}

/// Runs the statements one by one in a transaction.
fn transaction(client: &mut Client, level: &str, statements: &str) {
    for sql in format!("BEGIN ISOLATION LEVEL {level}; {statements}; COMMIT").split(';') {
        client
            .query(sql)
            .unwrap_or_else(|error| panic!("{level}: {sql}: {error}"));
    }
}

/// Runs a migration on each node in turn, while writers insert the numbers from 0 on. Returns how many.
fn under_writers(cluster: &Cluster, level: &str, migration: &str) -> u32 {
    let (next, is_done) = (&AtomicU32::new(0), &AtomicBool::new(false));
    thread::scope(|scope| {
        for writer in 0..WRITERS {
            let mut client = cluster.client(writer % 3);
            scope.spawn(move || {
                while !is_done.load(Ordering::Relaxed) {
                    let insert = format!(
                        "INSERT INTO t (a) VALUES ({})",
                        next.fetch_add(1, Ordering::Relaxed)
                    );
                    match LEVELS.get(writer) {
                        Some(level) => transaction(&mut client, level, &insert),
                        None => drop(client.query(&insert).unwrap()),
                    }
                }
            });
        }
        let migrations = scope.spawn(|| {
            for round in 0..ROUNDS {
                let before = next.load(Ordering::Relaxed);
                wait_for("true", || {
                    (next.load(Ordering::Relaxed) > before + 8).to_string()
                });
                transaction(&mut cluster.client(round % 3), level, migration);
            }
        });
        let outcome = migrations.join();
        is_done.store(true, Ordering::Relaxed);
        outcome.unwrap();
    });
    next.load(Ordering::Relaxed)
}

#[test]
fn no_migration_loses_a_row_or_repeats_an_id() {
    let cluster = replicated();
    let mut client = cluster.client(0);
    for (table, migration) in PATTERNS {
        for level in LEVELS {
            client
                .query_all(&format!("CREATE SEQUENCE s; {table}"))
                .unwrap();
            let count = under_writers(&cluster, level, migration);
            let found = client
                .scalar("SELECT (count(*), count(DISTINCT a), count(DISTINCT id)) FROM t")
                .unwrap();
            assert_eq!(
                found,
                Some(format!("({count},{count},{count})")),
                "{level}: {migration}"
            );
            println!("{count} rows");
            client.query_all("DROP TABLE t; DROP SEQUENCE s").unwrap();
        }
    }
}

/// No statement of it can be replayed. `#` is a number of its own.
const APPLICATION: &str =
    "SELECT count(*), random() FROM pg_constraint; SET CONSTRAINTS ALL IMMEDIATE;
    CREATE ROLE r#; CREATE TYPE e# AS ENUM ('a'); CREATE TABLE a# (id serial PRIMARY KEY, e e#);
    CREATE TABLE b# (a int REFERENCES a#); INSERT INTO a# DEFAULT VALUES; GRANT SELECT ON a# TO r#";
const ITS_MIGRATION: &str =
    "LOCK a#; SELECT count(*), random() FROM a#, pg_class; ALTER TABLE a# ADD n int;
    UPDATE a# SET n = id; CREATE INDEX ON a# (n); DROP TABLE b#; ALTER ROLE r# PASSWORD 'x'";

#[test]
fn unrelated_migrations_neither_wait_nor_fail() {
    let cluster = replicated();
    let mut idle = cluster.client(0);
    for number in 0..8 {
        idle.query(&format!("CREATE DATABASE d{number}")).unwrap();
    }
    idle.query_all("BEGIN; CREATE TABLE open ()").unwrap();
    for is_shared in [false, true] {
        thread::scope(|scope| {
            for number in 0..8 {
                let database = if is_shared {
                    "postgres".to_owned()
                } else {
                    format!("d{number}")
                };
                let address = Address {
                    database,
                    ..cluster.nodes[number % 3].address()
                };
                scope.spawn(move || {
                    let mut client = Client::connect(&address).unwrap();
                    for (round, level) in LEVELS.iter().enumerate() {
                        for statements in [APPLICATION, ITS_MIGRATION] {
                            let own = format!("{number}{round}{is_shared}");
                            transaction(&mut client, level, &statements.replace('#', &own));
                        }
                    }
                });
            }
        });
    }
    idle.query("COMMIT").unwrap();
    let tables = "SELECT count(*) FROM pg_tables WHERE schemaname = 'public'";
    let counts =
        BTreeSet::from_iter((0..3).map(|node| cluster.client(node).scalar(tables).unwrap()));
    assert_eq!(counts, [Some("25".to_owned())].into());
}

#[test]
fn a_change_that_gets_past_a_lost_lock_fails_the_holder() {
    // The locks are in the memory of the first node, and the sessions on the second.
    let mut cluster = Cluster::start(1);
    cluster.join_with_flags(2, &["--role", "query"]);
    let mut other = cluster.client(1);
    other
        .query_all("CREATE TABLE t (a int); CREATE TABLE u (a int); CREATE TABLE w (a int)")
        .unwrap();
    let holders = [
        (
            "ALTER TABLE t RENAME TO old; CREATE TABLE t AS TABLE old; DROP TABLE old",
            "INSERT INTO t VALUES (1)",
        ),
        ("CREATE TABLE n ()", "CREATE TABLE n ()"),
        ("DROP TABLE u", "CREATE VIEW v AS TABLE u"),
        ("ALTER TABLE w ADD b int", "ALTER TABLE w ADD c int"),
    ]
    .map(|(held, sql)| {
        let mut holder = cluster.client(1);
        holder
            .query_all(&format!("BEGIN ISOLATION LEVEL READ COMMITTED; {held}"))
            .unwrap();
        (holder, sql)
    });
    cluster.nodes[0].kill9().unwrap();
    cluster.nodes[0].start_again().unwrap();
    for (mut holder, sql) in holders {
        retry(|| other.query_all(sql));
        assert_eq!(
            holder.query("COMMIT").unwrap_err().code(),
            Some("40001"),
            "{sql}"
        );
    }
}
