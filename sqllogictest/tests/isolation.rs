//! Concurrent sessions see no write skew, lost update or partial transaction.
//!
//! Runs against PostgreSQL at serializable with `PONTOON_TEST_ENGINE=postgres`.

#![cfg(test)]

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::{Engine, Server};
use pontoon_sqllogictest::wire::{Client, WireError};

/// A longer wait for a contended row counts as starvation.
const STARVED: Duration = Duration::from_secs(10);

fn start() -> Server {
    Server::start(Engine::under_test()).unwrap()
}

fn run(client: &mut Client, sql: &str) {
    client
        .query_all(sql)
        .unwrap_or_else(|error| panic!("{sql}: {error}"));
}

fn value(client: &mut Client, sql: &str) -> String {
    let value = client
        .scalar(sql)
        .unwrap_or_else(|error| panic!("{sql}: {error}"));
    value.unwrap_or_else(|| "NULL".to_owned())
}

fn is_conflict(error: &WireError) -> bool {
    matches!(error.code(), Some("40001" | "40P01"))
}

/// Runs the statements in order; the first error rolls back and is returned.
fn exec(client: &mut Client, statements: &[&str]) -> Result<(), WireError> {
    for sql in statements {
        if let Err(error) = client.query(sql) {
            run(client, "ROLLBACK");
            return Err(error);
        }
    }
    Ok(())
}

#[test]
fn write_skew_is_prevented() {
    let server = start();
    let mut ann = server.session().unwrap();
    let mut bob = server.session().unwrap();
    run(
        &mut ann,
        "CREATE TABLE doctors (name text PRIMARY KEY, on_call bool NOT NULL)",
    );
    run(
        &mut ann,
        "INSERT INTO doctors VALUES ('ann', true), ('bob', true)",
    );
    for session in [&mut ann, &mut bob] {
        run(session, "BEGIN");
        assert_eq!(
            value(session, "SELECT count(*) FROM doctors WHERE on_call"),
            "2"
        );
    }
    // Each doctor goes off call after reading that the other is on call.
    let first = exec(
        &mut ann,
        &[
            "UPDATE doctors SET on_call = false WHERE name = 'ann'",
            "COMMIT",
        ],
    );
    let second = exec(
        &mut bob,
        &[
            "UPDATE doctors SET on_call = false WHERE name = 'bob'",
            "COMMIT",
        ],
    );
    let conflicts = [&first, &second]
        .iter()
        .filter(|r| r.as_ref().is_err_and(is_conflict))
        .count();
    assert_eq!(conflicts, 1, "{first:?} {second:?}");
    assert_eq!(
        value(&mut ann, "SELECT count(*) FROM doctors WHERE on_call"),
        "1"
    );
}

#[test]
fn write_skew_through_phantom_rows_is_prevented() {
    let server = start();
    let mut a = server.session().unwrap();
    let mut b = server.session().unwrap();
    run(
        &mut a,
        "CREATE TABLE bookings (id int PRIMARY KEY, room int, hour int)",
    );
    for session in [&mut a, &mut b] {
        run(session, "BEGIN");
        let free = "SELECT count(*) FROM bookings WHERE room = 1 AND hour BETWEEN 9 AND 10";
        assert_eq!(value(session, free), "0");
    }
    let first = exec(&mut a, &["INSERT INTO bookings VALUES (1, 1, 9)", "COMMIT"]);
    let second = exec(
        &mut b,
        &["INSERT INTO bookings VALUES (2, 1, 10)", "COMMIT"],
    );
    let conflicts = [&first, &second]
        .iter()
        .filter(|r| r.as_ref().is_err_and(is_conflict))
        .count();
    assert_eq!(conflicts, 1, "{first:?} {second:?}");
    assert_eq!(value(&mut a, "SELECT count(*) FROM bookings"), "1");
}

#[test]
fn an_update_based_on_a_stale_read_fails_with_a_conflict() {
    let server = start();
    let mut a = server.session().unwrap();
    let mut b = server.session().unwrap();
    run(
        &mut a,
        "CREATE TABLE counter (id int PRIMARY KEY, n int NOT NULL)",
    );
    run(&mut a, "INSERT INTO counter VALUES (1, 0)");
    for session in [&mut a, &mut b] {
        run(session, "BEGIN");
        assert_eq!(value(session, "SELECT n FROM counter WHERE id = 1"), "0");
    }
    exec(&mut a, &["UPDATE counter SET n = 1 WHERE id = 1", "COMMIT"]).unwrap();
    let late = exec(&mut b, &["UPDATE counter SET n = 1 WHERE id = 1", "COMMIT"]);
    assert!(late.as_ref().is_err_and(is_conflict), "{late:?}");
    assert_eq!(value(&mut b, "SELECT n FROM counter WHERE id = 1"), "1");
}

#[test]
fn no_increment_is_lost_between_two_clients() {
    const EACH: usize = 25;
    let server = start();
    let mut setup = server.session().unwrap();
    run(
        &mut setup,
        "CREATE TABLE counter (id int PRIMARY KEY, n int NOT NULL)",
    );
    run(&mut setup, "INSERT INTO counter VALUES (1, 0)");
    let increment = |client: &mut Client| -> Result<(), WireError> {
        client.query("BEGIN")?;
        let n: i32 = client
            .scalar("SELECT n FROM counter WHERE id = 1")?
            .unwrap()
            .parse()
            .unwrap();
        client.query(&format!("UPDATE counter SET n = {} WHERE id = 1", n + 1))?;
        client.query("COMMIT")?;
        Ok(())
    };
    thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let mut client = server.session().unwrap();
                let mut done = 0;
                while done < EACH {
                    match increment(&mut client) {
                        Ok(()) => done += 1,
                        Err(error) if is_conflict(&error) => run(&mut client, "ROLLBACK"),
                        Err(error) => panic!("{error}"),
                    }
                }
            });
        }
    });
    let total = (2 * EACH).to_string();
    assert_eq!(
        value(&mut setup, "SELECT n FROM counter WHERE id = 1"),
        total
    );
    // Autocommit statements conflict too, but are retried.
    thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                // At read committed PostgreSQL queues such updates as well.
                let mut client = Client::connect(&server.address()).unwrap();
                for _ in 0..EACH {
                    run(&mut client, "UPDATE counter SET n = n + 1 WHERE id = 1");
                }
            });
        }
    });
    let total = (4 * EACH).to_string();
    assert_eq!(
        value(&mut setup, "SELECT n FROM counter WHERE id = 1"),
        total
    );
}

#[test]
fn a_reader_never_sees_a_partial_transaction() {
    const TRANSFERS: i64 = 150;
    let server = start();
    let mut setup = server.session().unwrap();
    run(
        &mut setup,
        "CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL)",
    );
    run(
        &mut setup,
        "INSERT INTO accounts SELECT g, 100 FROM generate_series(1, 10) g",
    );
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut writer = server.session().unwrap();
            for n in 0..TRANSFERS {
                let (from, to) = (n % 10 + 1, (n * 7 + 3) % 10 + 1);
                run(&mut writer, "BEGIN");
                run(
                    &mut writer,
                    &format!("UPDATE accounts SET balance = balance - 5 WHERE id = {from}"),
                );
                run(
                    &mut writer,
                    &format!("UPDATE accounts SET balance = balance + 5 WHERE id = {to}"),
                );
                run(&mut writer, "COMMIT");
            }
            done.store(true, Ordering::SeqCst);
        });
        let mut reader = server.session().unwrap();
        let mut reads = 0;
        while !done.load(Ordering::SeqCst) || reads < 10 {
            assert_eq!(
                value(&mut reader, "SELECT sum(balance) FROM accounts"),
                "1000"
            );
            // Two statements of one transaction see the same snapshot.
            run(&mut reader, "BEGIN READ ONLY");
            let low = value(
                &mut reader,
                "SELECT sum(balance) FROM accounts WHERE id <= 5",
            );
            let high = value(
                &mut reader,
                "SELECT sum(balance) FROM accounts WHERE id > 5",
            );
            run(&mut reader, "COMMIT");
            let sum = low.parse::<i64>().unwrap() + high.parse::<i64>().unwrap();
            assert_eq!(sum, 1000, "{low} + {high}");
            reads += 1;
        }
    });
}

#[test]
fn writes_are_invisible_before_commit_and_visible_right_after() {
    let server = start();
    let mut writer = server.session().unwrap();
    let mut reader = server.session().unwrap();
    run(&mut writer, "CREATE TABLE t (id int PRIMARY KEY)");
    let count = "SELECT count(*) FROM t";
    for (end, seen) in [("ROLLBACK", "0"), ("COMMIT", "1")] {
        run(&mut writer, "BEGIN");
        run(&mut writer, "INSERT INTO t VALUES (1)");
        assert_eq!(value(&mut writer, count), "1");
        assert_eq!(value(&mut reader, count), "0");
        run(&mut writer, end);
        assert_eq!(value(&mut reader, count), seen);
    }
    for id in 2..30 {
        run(&mut writer, &format!("INSERT INTO t VALUES ({id})"));
        assert_eq!(value(&mut reader, count), id.to_string());
    }
}

#[test]
fn a_disconnect_rolls_back_the_open_transaction() {
    let server = start();
    let mut other = server.session().unwrap();
    run(&mut other, "CREATE TABLE t (id int PRIMARY KEY)");
    let mut gone = server.session().unwrap();
    run(&mut gone, "BEGIN");
    run(&mut gone, "INSERT INTO t VALUES (1)");
    drop(gone);
    // The insert waits for the closed session's lock until the server detects the disconnect.
    run(&mut other, "INSERT INTO t VALUES (1)");
    assert_eq!(value(&mut other, "SELECT count(*) FROM t"), "1");
}

#[test]
fn rolling_back_create_table_removes_the_table_and_its_dependents() {
    let server = start();
    let mut a = server.session().unwrap();
    let mut b = server.session().unwrap();
    run(&mut a, "BEGIN");
    run(
        &mut a,
        "CREATE TABLE shelf (id serial PRIMARY KEY, title text UNIQUE)",
    );
    run(&mut a, "INSERT INTO shelf (title) VALUES ('x'), ('y')");
    assert_eq!(value(&mut a, "SELECT count(*) FROM shelf"), "2");
    assert_eq!(
        b.query("SELECT * FROM shelf").unwrap_err().code(),
        Some("42P01")
    );
    run(&mut a, "ROLLBACK");
    for session in [&mut a, &mut b] {
        assert_eq!(
            session.query("SELECT * FROM shelf").unwrap_err().code(),
            Some("42P01")
        );
        let left = "SELECT count(*) FROM pg_class WHERE relname LIKE 'shelf%'";
        assert_eq!(value(session, left), "0");
    }
    // Another session can reuse the name with different columns.
    run(&mut b, "CREATE TABLE shelf (title int)");
    assert_eq!(value(&mut a, "SELECT count(*) FROM shelf"), "0");
    assert_eq!(
        a.query("SELECT nextval('shelf_id_seq')")
            .unwrap_err()
            .code(),
        Some("42P01")
    );
}

/// Whether the engine hides a conflict from the client by replaying the transaction.
fn replays_transactions() -> bool {
    Engine::under_test() == Engine::Pontoon
}

#[test]
fn a_deadlock_between_two_transactions_is_resolved() {
    let server = start();
    let mut a = server.session().unwrap();
    let mut b = server.session().unwrap();
    run(&mut a, "CREATE TABLE t (id int PRIMARY KEY, v int)");
    run(&mut a, "INSERT INTO t VALUES (1, 0), (2, 0)");
    run(&mut a, "BEGIN");
    run(&mut b, "BEGIN");
    run(&mut a, "UPDATE t SET v = v + 1 WHERE id = 1");
    run(&mut b, "UPDATE t SET v = v + 1 WHERE id = 2");
    let (first, second) = thread::scope(|scope| {
        let task = scope.spawn(|| exec(&mut b, &["UPDATE t SET v = v + 1 WHERE id = 1", "COMMIT"]));
        let mine = exec(&mut a, &["UPDATE t SET v = v + 1 WHERE id = 2", "COMMIT"]);
        (mine, task.join().unwrap())
    });
    let conflicts = [&first, &second]
        .iter()
        .filter(|r| r.as_ref().is_err_and(is_conflict))
        .count();
    // The victim is aborted; Pontoon replays it after the other transaction.
    let expected = if replays_transactions() { 0 } else { 1 };
    assert_eq!(conflicts, expected, "{first:?} {second:?}");
    let mut reader = server.session().unwrap();
    let sum = (4 - 2 * conflicts).to_string();
    assert_eq!(value(&mut reader, "SELECT sum(v) FROM t"), sum);
}

#[test]
fn a_transaction_commits_if_concurrent_writes_do_not_change_its_results() {
    let server = start();
    let mut a = server.session().unwrap();
    let mut b = server.session().unwrap();
    run(
        &mut a,
        "CREATE TABLE t (id int PRIMARY KEY, v int NOT NULL)",
    );
    run(&mut a, "CREATE TABLE notes (id serial PRIMARY KEY, v int)");
    run(&mut a, "INSERT INTO t VALUES (1, 10), (2, 20), (3, 30)");
    // Another session writes a row that was read, without changing the client's result.
    run(&mut a, "BEGIN");
    assert_eq!(value(&mut a, "SELECT count(*) FROM t"), "3");
    run(&mut a, "SAVEPOINT s");
    let id = value(&mut a, "INSERT INTO notes (v) VALUES (1) RETURNING id");
    run(&mut a, "RELEASE s");
    run(&mut b, "UPDATE t SET v = 21 WHERE id = 2");
    run(
        &mut a,
        "UPDATE t SET v = v + (SELECT v FROM t WHERE id = 3) WHERE id = 1",
    );
    run(&mut a, "COMMIT");
    assert_eq!(value(&mut b, "SELECT sum(v) FROM t"), "91");
    assert_eq!(value(&mut b, "SELECT id FROM notes"), id);
    // Transactions that update a contended row queue for its lock, and all commit.
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let mut client = Client::connect(&server.address()).unwrap();
                for n in 0..15 {
                    let own = 100 + n;
                    run(&mut client, "BEGIN");
                    run(
                        &mut client,
                        &format!("INSERT INTO notes (v) VALUES ({own})"),
                    );
                    run(&mut client, "UPDATE t SET v = v + 1 WHERE id = 1");
                    run(&mut client, "COMMIT");
                }
            });
        }
    });
    assert_eq!(value(&mut b, "SELECT sum(v) FROM t"), "151");
    assert_eq!(value(&mut b, "SELECT count(*) FROM notes"), "61");
}

#[test]
fn lock_waits_appear_in_pg_locks_and_pg_blocking_pids() {
    let server = start();
    let mut a = server.session().unwrap();
    let mut b = server.session().unwrap();
    let mut c = server.session().unwrap();
    run(&mut a, "CREATE TABLE t (id int PRIMARY KEY, v int)");
    run(&mut a, "INSERT INTO t VALUES (1, 0)");
    run(&mut a, "BEGIN");
    run(&mut a, "SELECT v FROM t WHERE id = 1 FOR UPDATE");
    let (holder, waiter) = (a.pid(), b.pid());
    thread::scope(|scope| {
        scope.spawn(|| run(&mut b, "UPDATE t SET v = 1 WHERE id = 1"));
        let blocked = format!("SELECT pg_blocking_pids({waiter})");
        while value(&mut c, &blocked) == "{}" {
            thread::sleep(Duration::from_millis(10));
        }
        assert_eq!(value(&mut c, &blocked), format!("{{{holder}}}"));
        let waits = "SELECT pid FROM pg_locks WHERE NOT granted";
        assert_eq!(value(&mut c, waits), waiter.to_string());
        run(&mut a, "COMMIT");
    });
    assert_eq!(value(&mut c, "SELECT v FROM t"), "1");
}

/// Row locks are fair: no waiter loses its queue position or is forgotten.
#[test]
fn contended_rows_starve_no_client() {
    const EACH: usize = 25;
    const ROWS: usize = 10;
    // PostgreSQL's default `max_connections` is 100.
    let clients = match Engine::under_test() {
        Engine::Pontoon => 500,
        Engine::Postgres => 80,
    };
    let server = start();
    let mut setup = server.session().unwrap();
    run(&mut setup, "CREATE TABLE hot (id int PRIMARY KEY, n int)");
    let rows = format!("INSERT INTO hot SELECT id, 0 FROM generate_series(1, {ROWS}) id");
    run(&mut setup, &rows);
    let longest = thread::scope(|scope| {
        let workers = (0..clients).map(|number| {
            // At the default isolation level, which is READ COMMITTED for PostgreSQL.
            let mut client = Client::connect(&server.address()).unwrap();
            scope.spawn(move || {
                let waits = (0..EACH).map(|turn| {
                    let row = (number + turn * 7) % ROWS + 1;
                    let began = Instant::now();
                    let sql = format!("UPDATE hot SET n = n + 1 WHERE id = {row}");
                    run(&mut client, &sql);
                    began.elapsed()
                });
                waits.max().unwrap()
            })
        });
        let workers: Vec<_> = workers.collect();
        let waits = workers.into_iter().map(|worker| worker.join().unwrap());
        waits.max().unwrap()
    });
    println!("{clients} clients; the longest wait was {longest:.1?}");
    assert!(longest < STARVED, "{longest:?}");
    let total = (clients * EACH).to_string();
    assert_eq!(value(&mut setup, "SELECT sum(n) FROM hot"), total);
}

#[test]
fn a_statement_outside_a_block_never_fails_with_a_conflict() {
    let server = start();
    let mut client = server.session().unwrap();
    run(&mut client, "CREATE TABLE ticket (number int)");
    thread::scope(|scope| {
        for _ in 0..8 {
            let mut own = server.session().unwrap();
            scope.spawn(move || {
                for _ in 0..25 {
                    run(&mut own, "INSERT INTO ticket SELECT count(*) FROM ticket");
                }
            });
        }
    });
    assert_eq!(
        value(&mut client, "SELECT count(DISTINCT number) FROM ticket"),
        "200"
    );
}

#[test]
fn a_conflict_names_its_table_and_the_level_that_avoids_it() {
    let server = start();
    let [mut ann, mut bob] = [(); 2].map(|()| server.session().unwrap());
    run(&mut ann, "CREATE TABLE seat (taken int)");
    for client in [&mut ann, &mut bob] {
        run(
            client,
            "BEGIN; SELECT count(*) FROM seat; INSERT INTO seat VALUES (1)",
        );
    }
    run(&mut ann, "COMMIT");
    let Err(WireError::Server(error)) = bob.query("COMMIT") else {
        panic!("both transactions commit");
    };
    assert_eq!(error.code, "40001");
    assert!(error.detail.as_ref().unwrap().contains("seat"), "{error:?}");
    assert!(
        error
            .hint
            .as_ref()
            .unwrap()
            .contains("default_transaction_isolation"),
        "{error:?}"
    );
}

#[test]
fn a_database_orders_text_by_its_locale() {
    let server = start();
    run(
        &mut server.session().unwrap(),
        "CREATE DATABASE shop LOCALE 'en_US.UTF-8' TEMPLATE template0",
    );
    let mut address = server.address();
    address.database = "shop".to_owned();
    let mut client = Client::connect(&address).unwrap();
    run(
        &mut client,
        "CREATE TABLE word (own text PRIMARY KEY); INSERT INTO word VALUES ('b'), ('A'), ('C'), ('ä')",
    );
    for (sql, expected) in [
        (
            "SELECT array_agg(own) FROM (SELECT own FROM word ORDER BY own) sorted",
            "{A,ä,b,C}",
        ),
        (
            "SELECT array_agg(own ORDER BY own COLLATE \"C\") FROM word",
            "{A,C,b,ä}",
        ),
        ("SELECT max(own) FROM word", "C"),
        ("SELECT count(*) FROM word WHERE own < 'b'", "2"),
        ("SHOW lc_collate", "en_US.UTF-8"),
    ] {
        assert_eq!(value(&mut client, sql), expected, "{sql}");
    }
}
