//! A statement outside a block starts at a spare timestamp on the nodes that issue none. No client can tell, except by
//! the number of requests.

use std::thread::{self, JoinHandle};

use pontoon_sqllogictest::wire::Client;

use super::{Cluster, wait_for};

const SCHEMA: &str = "
    CREATE TABLE users (id int PRIMARY KEY, email text UNIQUE, visits int DEFAULT 0);
    CREATE TABLE orders (id serial PRIMARY KEY, user_id int REFERENCES users ON DELETE CASCADE, note text);
    CREATE INDEX ON orders (user_id);
    CREATE TABLE log (n int)";

fn cluster_with_schema() -> Cluster {
    let cluster = Cluster::start(3);
    cluster.client(0).query_all(SCHEMA).unwrap();
    cluster.wait_for_replicas();
    cluster
}

/// The values of the result, or the tag of a statement without rows, or the SQLSTATE.
fn answer(client: &mut Client, sql: &str) -> String {
    match client.query(sql) {
        Ok(done) if done.rows.is_empty() => done.tag,
        Ok(done) => Vec::from_iter(done.rows.into_iter().flatten().flatten()).join(" "),
        Err(error) => error.code().unwrap().to_owned(),
    }
}

/// Runs each statement through another node than the one before it.
fn in_turns(cluster: &Cluster, settings: &str) -> impl FnMut(&str) -> String + use<> {
    let mut clients = [0, 1, 2].map(|node| cluster.client(node));
    for client in &mut clients {
        client.query_all(settings).unwrap();
    }
    let mut turn = 0_usize;
    move |sql| {
        turn += 1;
        answer(&mut clients[(turn + turn / 7) % 3], sql)
    }
}

#[test]
fn a_statement_sees_what_another_node_has_just_committed() {
    let cluster = cluster_with_schema();
    let mut id = 0;
    for level in ["serializable", "repeatable read", "read committed"] {
        let mut run = in_turns(
            &cluster,
            &format!("SET default_transaction_isolation = '{level}'"),
        );
        for _ in 0..7 {
            id += 1;
            for (sql, expected) in [
                ("INSERT INTO users VALUES (#, 'u#')", "INSERT 0 1"),
                ("INSERT INTO orders (user_id) VALUES (#)", "INSERT 0 1"),
                (
                    "SELECT count(note), count(*) FROM orders WHERE user_id = #",
                    "0 1",
                ),
                ("UPDATE orders SET note = 'a' WHERE user_id = #", "UPDATE 1"),
                (
                    "SELECT note FROM users u JOIN orders ON user_id = u.id WHERE email = 'u#'",
                    "a",
                ),
                (
                    "INSERT INTO users VALUES (-#, 'u#') ON CONFLICT (email) DO UPDATE SET visits = users.visits + 1",
                    "INSERT 0 1",
                ),
                (
                    "UPDATE users SET visits = visits + 1 WHERE id = # AND visits = 1",
                    "UPDATE 1",
                ),
                ("SELECT visits FROM users WHERE email = 'u#'", "2"),
                ("DELETE FROM users WHERE id = #", "DELETE 1"),
                ("SELECT FROM orders WHERE user_id = #", "SELECT 0"),
                (
                    "INSERT INTO users VALUES (#, 'u#') ON CONFLICT DO NOTHING",
                    "INSERT 0 1",
                ),
                ("INSERT INTO users VALUES (-#, 'u#')", "23505"),
                ("UPDATE users SET visits = 1 WHERE id = #", "UPDATE 1"),
                ("SELECT 1 / visits FROM users WHERE id = #", "1"),
                (
                    "WITH seen AS (UPDATE users SET visits = 2 WHERE id = # AND visits = 1 RETURNING id)
                     INSERT INTO orders SELECT -id, id, 'b' FROM seen",
                    "INSERT 0 1",
                ),
                (
                    "WITH gone AS (DELETE FROM orders WHERE user_id = # RETURNING note) SELECT note FROM gone",
                    "b",
                ),
                (
                    "MERGE INTO users USING (VALUES (#)) AS v (n) ON id = n
                     WHEN MATCHED AND visits = 2 THEN UPDATE SET visits = 3 WHEN NOT MATCHED THEN DO NOTHING",
                    "MERGE 1",
                ),
                (
                    "WITH idle AS (UPDATE users SET visits = 9 WHERE id = # AND visits = 0) SELECT visits FROM users WHERE id = #",
                    "3",
                ),
            ] {
                let sql = sql.replace('#', &id.to_string());
                assert_eq!(run(&sql), expected, "{level}: {sql}");
            }
        }
    }
}

#[test]
fn ids_ascend_and_skip_locked_sees_the_newest_row_across_nodes() {
    let cluster = cluster_with_schema();
    let (mut run, mut last_id) = (in_turns(&cluster, "SELECT"), 0);
    for n in 0..40 {
        run(&format!("INSERT INTO log VALUES ({n})"));
        let id: u64 = run("SELECT txid_current()").parse().unwrap();
        assert!(id > last_id);
        last_id = id;
        run(&format!("INSERT INTO users VALUES ({n})"));
        let claim = "UPDATE users SET visits = 1 WHERE id = \
                     (SELECT id FROM users WHERE visits = 0 ORDER BY id DESC LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id";
        run(&format!("INSERT INTO users VALUES (-1 - {n})"));
        run(&format!("INSERT INTO users VALUES (1000 + {n})"));
        assert_eq!(run(claim), (1000 + n).to_string());
    }
    let numbers = Vec::from_iter((0..40).map(|n| n.to_string()));
    assert_eq!(run("SELECT n FROM log"), numbers.join(" "));
}

#[test]
fn an_insert_after_an_update_draws_its_id_in_the_order_of_the_lock() {
    let cluster = cluster_with_schema();
    answer(&mut cluster.client(0), "INSERT INTO users VALUES (1)");
    let append = "WITH head AS (UPDATE users SET visits = visits + 1 WHERE id = 1 RETURNING visits)
                  INSERT INTO orders (note) SELECT visits FROM head";
    thread::scope(|scope| {
        for mut client in [2; 4].map(|node| cluster.client(node)) {
            scope.spawn(move || {
                answer(
                    &mut client,
                    "SET default_transaction_isolation = 'read committed'",
                );
                (0..15).for_each(|_| assert_eq!(answer(&mut client, append), "INSERT 0 1"));
            });
        }
    });
    let numbers = Vec::from_iter((1..=60).map(|n| n.to_string()));
    let notes = answer(
        &mut cluster.client(1),
        "SELECT note FROM orders ORDER BY id",
    );
    assert_eq!(notes, numbers.join(" "));
}

#[test]
fn a_second_run_draws_no_further_value_and_no_handler_sees_the_first() {
    let cluster = cluster_with_schema();
    let mut clients = [0, 1, 2].map(|node| cluster.client(node));
    let checked = "
        CREATE FUNCTION is_user(n int) RETURNS bool STABLE LANGUAGE plpgsql AS $$
        BEGIN RETURN txid_current() > 0 AND EXISTS (SELECT FROM users WHERE id = n);
        EXCEPTION WHEN OTHERS THEN RETURN true; END $$;
        CREATE DOMAIN user_id AS int CHECK (is_user(VALUE));
        CREATE TABLE notes (id int PRIMARY KEY, author user_id)";
    clients[0].query_all(checked).unwrap();
    for node in 0..3 {
        let mut ids = Vec::new();
        for user in node * 10..node * 10 + 10 {
            answer(
                &mut clients[(node + 1) % 3],
                &format!("INSERT INTO users VALUES ({user})"),
            );
            let order = format!("INSERT INTO orders (user_id) VALUES ({user}) RETURNING id");
            ids.push(answer(&mut clients[node], &order).parse::<u64>().unwrap());
            let note = format!("INSERT INTO notes VALUES ({user}, -1)");
            assert_eq!(answer(&mut clients[node], &note), "23514");
        }
        assert!(ids.windows(2).all(|pair| pair[1] == pair[0] + 1), "{ids:?}");
    }
}

#[test]
fn a_busy_node_applies_a_schema_change_and_a_revoke_at_once() {
    let cluster = cluster_with_schema();
    let setup = "CREATE ROLE reader; INSERT INTO users VALUES (1, 'a')";
    cluster.client(0).query_all(setup).unwrap();
    let (mut owner, mut reader) = (
        in_turns(&cluster, "SELECT"),
        in_turns(&cluster, "SET ROLE reader"),
    );
    for n in 0..10 {
        for (change, expected) in [
            ("GRANT SELECT ON users TO reader".to_owned(), "42703"),
            (format!("ALTER TABLE users ADD c{n} int DEFAULT 7"), "7"),
            ("REVOKE SELECT ON users FROM reader".to_owned(), "42501"),
        ] {
            owner(&change);
            for _ in 0..6 {
                let seen = reader(&format!("SELECT c{n} FROM users WHERE id = 1"));
                assert_eq!(seen, expected, "after {change}");
            }
        }
    }
}

#[test]
fn everyday_statements_send_few_requests() {
    const RUNS: u64 = 40;
    let mut cluster = Cluster::start(1);
    let rows = "INSERT INTO users SELECT n, 'u' || n FROM generate_series(1, 2000) n;
                INSERT INTO orders (user_id) SELECT n % 2000 + 1 FROM generate_series(1, 6000) n; ANALYZE";
    for sql in [SCHEMA, rows] {
        cluster.client(0).query_all(sql).unwrap();
    }
    cluster.join_with_flags(2, &["--role", "query"]);
    let mut client = cluster.client(1);
    let requests = || cluster.metric_of(1, "pontoon_rpc_sent_total{class=\"data\"}");
    // Each statement may also ask for a timestamp.
    for (sql, requests_max) in [
        ("SELECT * FROM users WHERE email = 'u#'", 1),
        (
            "SELECT * FROM orders WHERE user_id = # ORDER BY id LIMIT 10",
            1,
        ),
        ("UPDATE users SET visits = 1 WHERE id = #", 2),
        (
            "INSERT INTO users VALUES (-#, 'u#') ON CONFLICT (email) DO UPDATE SET visits = 2",
            2,
        ),
        ("INSERT INTO orders (user_id) VALUES (# + 100)", 2),
        ("DELETE FROM users WHERE id = #", 5),
        (
            "BEGIN; SELECT FROM users WHERE id = # + 100 FOR UPDATE; UPDATE users SET visits = 3 WHERE id = # + 100; COMMIT",
            4,
        ),
    ] {
        let mut before = 0;
        for n in 0..=RUNS {
            client
                .query_all(&sql.replace('#', &(n + 1).to_string()))
                .unwrap();
            if n == 0 {
                before = requests();
            }
        }
        let sent = requests() - before;
        assert!(sent < (requests_max + 1) * RUNS + RUNS / 2, "{sent}: {sql}");
    }
}

#[test]
fn a_node_that_only_starts_early_reads_a_changed_catalog_once() {
    let mut cluster = Cluster::start(1);
    cluster.client(0).query_all(SCHEMA).unwrap();
    cluster.join_with_flags(2, &["--role", "query"]);
    let (mut owner, mut client) = (cluster.client(0), cluster.client(1));
    with_spares(&mut client);
    owner.query("ALTER TABLE log ADD m int").unwrap();
    for n in 0..40 {
        answer(
            &mut client,
            &format!("SELECT email FROM users WHERE id = {n}"),
        );
    }
    let mean = "SELECT round_trips::float8 / calls FROM pontoon_internal.round_trips WHERE query LIKE 'SELECT email%'";
    let mean: f64 = answer(&mut client, mean).parse().unwrap();
    assert!(mean < 1.5, "{mean}");
}

/// A client of the second node that has just received spare timestamps.
fn with_spares(client: &mut Client) -> &mut Client {
    client.query_all("BEGIN; SELECT 1; COMMIT").unwrap();
    client
}

#[test]
fn foreign_keys_see_the_writes_of_a_replica_session() {
    let cluster = cluster_with_schema();
    let (mut replica, mut client) = (cluster.client(0), cluster.client(1));
    let setup = "CREATE TABLE notes (id int PRIMARY KEY, author int REFERENCES users);
                 INSERT INTO users VALUES (1), (2); SET session_replication_role = replica";
    replica.query_all(setup).unwrap();
    answer(&mut client, "SELECT FROM notes");
    for (first, second) in [
        (
            "INSERT INTO notes VALUES (1, 1)",
            "DELETE FROM users WHERE id = 1",
        ),
        (
            "DELETE FROM users WHERE id = 2",
            "INSERT INTO notes VALUES (2, 2)",
        ),
    ] {
        with_spares(&mut client);
        replica.query_all(first).unwrap();
        assert_eq!(answer(&mut client, second), "23503", "{second}");
    }
}

/// Runs `sql` in a thread, and returns when it waits for a lock.
fn waiting(cluster: &Cluster, mut client: Client, sql: &'static str) -> JoinHandle<String> {
    let statement = thread::spawn(move || {
        let answer = answer(&mut client, sql);
        client.query_all("COMMIT").unwrap();
        answer
    });
    let mut watcher = cluster.client(0);
    wait_for("t", || {
        answer(&mut watcher, "SELECT bool_or(NOT granted) FROM pg_locks")
    });
    statement
}

#[test]
fn a_statement_sees_the_rows_of_the_table_lock_that_it_has_waited_for() {
    let cluster = cluster_with_schema();
    let (mut holder, mut client) = (cluster.client(0), cluster.client(1));
    answer(
        &mut client,
        "SET default_transaction_isolation = 'read committed'",
    );
    let hold = "BEGIN; LOCK log IN EXCLUSIVE MODE; INSERT INTO log VALUES (1)";
    holder.query_all(hold).unwrap();
    with_spares(&mut client);
    let insert = "INSERT INTO log SELECT coalesce(max(n), 0) + 1 FROM log RETURNING n";
    let insert = waiting(&cluster, client, insert);
    holder.query_all("COMMIT").unwrap();
    assert_eq!(insert.join().unwrap(), "2");
}

#[test]
fn a_row_that_only_the_spare_snapshot_matches_causes_no_wait_and_no_error() {
    let mut cluster = Cluster::start(1);
    cluster.join_with_flags(2, &["--locality", "zone=b"]);
    let (mut other, mut client) = (cluster.client(0), cluster.client(1));
    // Under an advisory lock a commit takes its timestamp on the first node, so that the second keeps its spares.
    let setup = "CREATE TABLE jobs (id int PRIMARY KEY, state text) WITH (replicas = 1, placement = 'zone=b');
                 CREATE TABLE copies (id int PRIMARY KEY, state text);
                 INSERT INTO jobs VALUES (1, 'new'), (2, 'new'); SELECT pg_advisory_lock(1)";
    other.query_all(setup).unwrap();
    let leader = "SELECT leader_node FROM pontoon_internal.ranges WHERE table_name = 'jobs'";
    wait_for("2", || answer(&mut other, leader));
    answer(&mut client, "SET lock_timeout = '1s'");
    with_spares(&mut client);
    answer(&mut other, "UPDATE jobs SET state = 'done' WHERE id = 2");
    let copy = "INSERT INTO copies SELECT * FROM jobs WHERE id = 2
                RETURNING state, set_config('TimeZone', 'Asia/Tokyo', false)";
    assert_eq!(answer(&mut client, copy), "done Asia/Tokyo");
    with_spares(&mut client);
    answer(&mut other, "UPDATE jobs SET state = 'taken' WHERE id = 1");
    other
        .query_all("BEGIN; DELETE FROM jobs WHERE id = 1")
        .unwrap();
    let take = "UPDATE jobs SET state = 'taken' WHERE id = 1 AND state = 'new'";
    assert_eq!(answer(&mut client, take), "UPDATE 0");
}

#[test]
fn parents_are_locked_after_all_rows_of_a_statement() {
    let mut cluster = Cluster::start(1);
    cluster.join_with_flags(2, &["--role", "query"]);
    let (mut holder, mut client) = (cluster.client(0), cluster.client(1));
    for sql in [SCHEMA, "INSERT INTO users VALUES (1), (2)"] {
        holder.query_all(sql).unwrap();
    }
    holder
        .query_all("BEGIN; UPDATE users SET visits = 1 WHERE id = 2")
        .unwrap();
    answer(&mut client, "BEGIN ISOLATION LEVEL READ COMMITTED");
    let both = "WITH new AS (INSERT INTO orders (user_id) VALUES (1) RETURNING 1 AS one)
                UPDATE users SET visits = visits + one FROM new WHERE id = 2";
    let both = waiting(&cluster, client, both);
    let lock = "SELECT id FROM users WHERE id = 1 FOR UPDATE NOWAIT";
    assert_eq!(answer(&mut holder, lock), "1");
    holder.query_all("COMMIT").unwrap();
    assert_eq!(both.join().unwrap(), "UPDATE 1");
}
