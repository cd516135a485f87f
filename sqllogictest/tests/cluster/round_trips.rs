//! The round trips and the kinds of commit of everyday statements, with their tables led by three nodes.

use pontoon_sqllogictest::wire::Client;

use super::{Cluster, PontoonNode, wait_for};

const SCHEMA: &str = "
    CREATE TABLE products (id int PRIMARY KEY, stock int) WITH (leaders = 'zone=a');
    CREATE TABLE users (id int PRIMARY KEY, email text UNIQUE, visits int) WITH (leaders = 'zone=b');
    CREATE TABLE orders (id int PRIMARY KEY, user_id int REFERENCES users) WITH (leaders = 'zone=c');
    CREATE INDEX ON orders (user_id);
    CREATE TABLE lines (order_id int REFERENCES orders ON DELETE CASCADE, n int, PRIMARY KEY (order_id, n))
        WITH (leaders = 'zone=b');
    INSERT INTO products SELECT n, 100 FROM generate_series(1, 2000) n;
    INSERT INTO users SELECT n, 'u' || n, 0 FROM generate_series(1, 2000) n;
    INSERT INTO orders SELECT n, n FROM generate_series(1, 2000) n;
    INSERT INTO lines SELECT n, 1 FROM generate_series(1, 2000) n; ANALYZE";

pub(super) fn text(client: &mut Client, sql: &str) -> String {
    let rows = client.query(sql).unwrap().rows.into_iter();
    Vec::from_iter(rows.flatten().flatten()).join(" ")
}

/// The first node is the coordinator.
pub(super) fn cluster_in_zones() -> Cluster {
    let folder = tempfile::tempdir().unwrap();
    let first = PontoonNode::start_with(&folder.path().join("n1"), &["--locality", "zone=a"]);
    let nodes = vec![first.unwrap()];
    let mut cluster = Cluster { nodes, folder };
    cluster.join_with_flags(2, &["--locality", "zone=b"]);
    cluster.join_with_flags(3, &["--locality", "zone=c"]);
    cluster
}

fn cluster_apart() -> Cluster {
    let cluster = cluster_in_zones();
    let mut client = cluster.client(0);
    client.query_all(SCHEMA).unwrap();
    cluster.wait_for_replicas();
    let leaders = "SELECT string_agg(table_name || leader_node, ' ' ORDER BY table_name) FROM pontoon_internal.ranges";
    wait_for("lines2 orders3 products1 users2", || {
        text(&mut client, leaders)
    });
    cluster
}

#[test]
fn statements_report_their_round_trips_and_commits() {
    let cluster = cluster_apart();
    let mut id = 0;
    // The round trips through the first and the last node, the commit that `EXPLAIN` foretells, and those that follow.
    for (sql, trips, forecast, commits) in [
        (
            "SELECT * FROM users WHERE email = 'u#'",
            [1, 1],
            None,
            "0 0 0",
        ),
        (
            "UPDATE users SET visits = 1 WHERE id = #",
            [1, 1],
            Some("single-range"),
            "1 0 0",
        ),
        (
            "INSERT INTO users VALUES (-#, 'new#')",
            [1, 1],
            Some("single-range"),
            "1 0 0",
        ),
        (
            "INSERT INTO orders VALUES (-#, #)",
            [2, 2],
            Some("single-range"),
            "1 0 0",
        ),
        (
            "DELETE FROM orders WHERE id = 1000 + #",
            [1, 2],
            Some("async"),
            "0 1 0",
        ),
        (
            "WITH sold AS (UPDATE products SET stock = 0 WHERE id = #) UPDATE users SET visits = 2 WHERE id = #",
            [1, 1],
            Some("async"),
            "0 1 0",
        ),
        (
            "WITH sold AS (UPDATE products SET stock = 0 WHERE id = #) INSERT INTO orders VALUES (-#, #)",
            [2, 2],
            Some("async"),
            "0 1 0",
        ),
    ] {
        for (node, trips_max) in [0, 2].into_iter().zip(trips) {
            let mut client = cluster.client(node);
            let mut run = |client: &mut Client, prefix: &str| {
                id += 1;
                text(
                    client,
                    &format!("{prefix}{}", sql.replace('#', &id.to_string())),
                )
            };
            let plan = run(&mut client, "EXPLAIN (ANALYZE, DIST) ");
            assert!(plan.contains("Round trips: "), "{plan}");
            let kind = plan
                .split_once("Commit: ")
                .and_then(|(_, kind)| kind.split(',').next());
            assert_eq!(kind, forecast, "{plan}");
            // The least of several runs, since a lease can end or a snapshot be too early.
            let runs = (0..5).map(|_| {
                text(&mut client, "SELECT pg_stat_statements_reset()");
                run(&mut client, "");
                let seen = "SELECT round_trips, single_range_commits, async_commits, two_phase_commits
                            FROM pontoon_internal.round_trips WHERE query !~ 'pg_stat|pontoon_internal'";
                let seen = text(&mut cluster.client(1), seen);
                let (trips, commits) = seen.split_once(' ').unwrap();
                (trips.parse::<u64>().unwrap(), commits.to_owned())
            });
            let (trips, seen) = runs.min().unwrap();
            println!("node {node}: {trips}, {seen}: {sql}");
            assert!(
                trips <= trips_max && seen == commits,
                "node {node}: {trips}, {seen}: {sql}"
            );
        }
    }
}

#[test]
fn a_block_that_validates_reads_takes_one_round_unless_a_lock_fences_it() {
    let cluster = cluster_apart();
    let mut client = cluster.client(0);
    for (first, kind, commits) in [
        ("SELECT", "async", "1 0"),
        ("LOCK orders IN SHARE MODE", "two-phase", "0 1"),
        ("SELECT pg_advisory_xact_lock(1)", "two-phase", "0 1"),
    ] {
        text(&mut client, "SELECT pg_stat_statements_reset()");
        let begin = format!(
            "BEGIN; {first}; SELECT count(*) FROM orders; UPDATE products SET stock = 0 WHERE id = 1"
        );
        client.query_all(&begin).unwrap();
        let plan = text(
            &mut client,
            "EXPLAIN (ANALYZE, DIST) UPDATE users SET visits = 1 WHERE id = 1",
        );
        assert!(plan.contains(&format!("Commit: {kind}")), "{plan}");
        client.query_all("COMMIT").unwrap();
        let seen =
            "SELECT sum(async_commits), sum(two_phase_commits) FROM pontoon_internal.round_trips
                    WHERE query ~ '^EXPLAIN'";
        assert_eq!(text(&mut client, seen), commits);
    }
}

#[test]
fn writes_under_several_leaders_keep_a_limit_that_only_their_reads_protect() {
    let cluster = cluster_apart();
    // No two sales write the same row. Each counts the others, and writes under two leaders.
    let sale = "WITH sold AS (UPDATE products SET stock = 0 WHERE id = # AND (SELECT count(*) FROM orders WHERE id < 0) < 12
                              RETURNING id)
                INSERT INTO orders SELECT -id, id FROM sold";
    std::thread::scope(|scope| {
        for (first, node) in [(1, 0), (11, 1), (21, 2), (31, 2)] {
            let mut client = cluster.client(node);
            scope.spawn(move || {
                for id in first..first + 10 {
                    while let Err(error) = client.query(&sale.replace('#', &id.to_string())) {
                        assert_eq!(error.code(), Some("40001"), "{error}");
                    }
                }
            });
        }
    });
    let totals =
        "SELECT count(*), (SELECT count(*) FROM orders WHERE id < 0) FROM products WHERE stock = 0";
    assert_eq!(text(&mut cluster.client(1), totals), "12 12");
}

#[test]
fn round_trips_are_shown_to_monitors_only() {
    let cluster = cluster_apart();
    let mut client = cluster.client(2);
    let roles = "CREATE ROLE clerk; CREATE ROLE watcher IN ROLE pg_monitor";
    client.query_all(roles).unwrap();
    text(&mut client, "SELECT stock FROM products WHERE id = 1");
    let seen = "SELECT query FROM pontoon_internal.round_trips WHERE query ~ '^SELECT stock'";
    client.query_all("SET ROLE clerk").unwrap();
    assert_eq!(client.query(seen).unwrap_err().code(), Some("42501"));
    client.query_all("SET ROLE watcher").unwrap();
    assert_eq!(
        text(&mut client, seen),
        "SELECT stock FROM products WHERE id = $1"
    );
}

#[test]
fn a_lock_that_a_commit_under_several_leaders_releases_still_protects_its_writes() {
    let cluster = cluster_apart();
    // Only the lock keeps the stock and the orders in step. The user's row is never written. An advisory lock makes the
    // commit take two phases.
    for (lock, expected) in [
        ("SELECT FROM users WHERE id = 1 FOR UPDATE", "40 2040"),
        ("SELECT pg_advisory_xact_lock(1)", "80 2080"),
        ("LOCK users IN SHARE ROW EXCLUSIVE MODE", "120 2120"),
    ] {
        let sale = &format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; {lock};
             INSERT INTO orders SELECT max(id) + 1, 2 FROM orders;
             UPDATE products SET stock = (SELECT count(*) FROM orders WHERE id > 2000) WHERE id = 1; COMMIT"
        );
        std::thread::scope(|scope| {
            for node in [0, 2, 0, 2] {
                let mut client = cluster.client(node);
                scope.spawn(move || (0..10).for_each(|_| drop(client.query_all(sale).unwrap())));
            }
        });
        let totals = "SELECT stock, (SELECT max(id) FROM orders) FROM products WHERE id = 1";
        assert_eq!(text(&mut cluster.client(1), totals), expected, "{lock}");
    }
}

#[test]
fn an_optimistic_statement_waits_for_a_lock_and_sees_its_holders_write() {
    let cluster = cluster_apart();
    let (mut holder, mut client) = (cluster.client(0), cluster.client(2));
    let visit = "UPDATE users SET visits = visits + 1 WHERE id = 1 RETURNING visits";
    (0..3).for_each(|_| drop(text(&mut client, visit)));
    let lock = "BEGIN; SELECT FROM users WHERE id = 1 FOR SHARE";
    holder.query_all(lock).unwrap();
    let visited = std::thread::spawn(move || text(&mut client, visit));
    let mut watcher = cluster.client(1);
    let waits = "SELECT bool_or(NOT granted) FROM pg_locks";
    wait_for("t", || text(&mut watcher, waits));
    let write = "UPDATE users SET visits = 10 WHERE id = 1; COMMIT";
    holder.query_all(write).unwrap();
    assert_eq!(visited.join().unwrap(), "11");
}

#[test]
fn a_generated_key_that_another_client_has_used_is_a_duplicate() {
    let cluster = cluster_apart();
    let (mut other, mut client) = (cluster.client(0), cluster.client(2));
    let table = "CREATE TABLE notes (id serial PRIMARY KEY, author text) WITH (leaders = 'zone=a')";
    other.query_all(table).unwrap();
    let note = "INSERT INTO notes (author) VALUES ('client') RETURNING id";
    for _ in 0..10 {
        let last: u64 = text(&mut client, note).parse().unwrap();
        let next = format!("INSERT INTO notes VALUES ({}, 'other')", last + 1);
        other.query_all(&next).unwrap();
        let refused = client.query_all(&format!("BEGIN; {note}; COMMIT"));
        let refused = refused.unwrap_err();
        assert!(
            matches!(refused.code(), Some("23505" | "40001")),
            "{refused}"
        );
        client.query_all("ROLLBACK").unwrap();
    }
    text(&mut other, "SET lock_timeout = '100ms'");
    for _ in 0..10 {
        text(&mut client, "BEGIN ISOLATION LEVEL READ COMMITTED");
        let id = text(&mut client, note);
        let rival = format!("INSERT INTO notes VALUES ({id}, 'other') ON CONFLICT DO NOTHING");
        assert_eq!(other.query(&rival).unwrap_err().code(), Some("55P03"));
        text(&mut client, "COMMIT");
    }
    for begin in ["SELECT", "BEGIN; SAVEPOINT s"] {
        let last: u64 = text(&mut client, note).parse().unwrap();
        let next = format!("INSERT INTO notes VALUES ({}, 'own')", last + 1);
        client.query_all(&next).unwrap();
        client.query_all(begin).unwrap();
        assert_eq!(client.query(note).unwrap_err().code(), Some("23505"));
    }
    client.query_all("ROLLBACK").unwrap();
    let others = "SELECT count(*) FROM notes WHERE author = 'other'";
    assert_eq!(text(&mut client, others), "10");
}

#[test]
fn no_child_arrives_while_its_parent_is_locked() {
    let cluster = cluster_in_zones();
    let mut holder = cluster.client(0);
    let tables = "CREATE TABLE parents (id int PRIMARY KEY); INSERT INTO parents VALUES (1);
                  CREATE TABLE children (id serial PRIMARY KEY, parent int REFERENCES parents)";
    holder.query_all(tables).unwrap();
    cluster.wait_for_replicas();
    let count = "SELECT count(*) FROM children";
    std::thread::scope(|scope| {
        let insert = |mut client: Client| {
            text(
                &mut client,
                "SET default_transaction_isolation = 'read committed'",
            );
            (0..60).for_each(|_| {
                drop(text(
                    &mut client,
                    "INSERT INTO children (parent) VALUES (1)",
                ))
            });
        };
        let clients = [1, 2, 1, 2].map(|node| cluster.client(node));
        let writers = clients.map(|client| scope.spawn(move || insert(client)));
        while !writers.iter().all(|writer| writer.is_finished()) {
            let lock = "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT FROM parents FOR UPDATE";
            holder.query_all(lock).unwrap();
            let counts = [0; 3].map(|_| text(&mut holder, count));
            holder.query_all("COMMIT").unwrap();
            assert_eq!(counts[0], counts[2]);
        }
    });
    assert_eq!(text(&mut holder, count), "240");
}
