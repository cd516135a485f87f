//! Advisory locks between sessions.
//!
//! Runs against PostgreSQL with `PONTOON_TEST_ENGINE=postgres`.

#![cfg(test)]

use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::{Engine, Server};
use pontoon_sqllogictest::wire::Client;

fn connect<const N: usize>(server: &Server) -> [Client; N] {
    [(); N].map(|()| Client::connect(&server.address()).unwrap())
}

fn start() -> Server {
    Server::start(Engine::under_test()).unwrap()
}

fn value(client: &mut Client, sql: &str) -> String {
    let value = client.scalar(sql);
    let value = value.unwrap_or_else(|error| panic!("{sql}: {error}"));
    value.unwrap_or_default()
}

/// Whether the lock can be acquired. Does not keep it.
fn is_free(client: &mut Client, lock: &str) -> bool {
    let free = value(client, &format!("SELECT pg_try_advisory_xact_lock({lock})"));
    free == "t"
}

/// Waits until backend `pid` is blocked by backend `by`.
fn wait_until_blocked(client: &mut Client, pid: i32, by: i32) {
    let blocked = format!("SELECT pg_blocking_pids({pid})");
    let began = Instant::now();
    while value(client, &blocked) != format!("{{{by}}}") {
        assert!(
            began.elapsed() < Duration::from_secs(20),
            "{pid} does not wait"
        );
        thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn session_locks_are_exclusive_reentrant_and_released_on_disconnect() {
    let server = start();
    let [mut a, mut b, mut c] = connect(&server);
    value(&mut a, "SELECT pg_advisory_lock(-7)");
    assert!(!is_free(&mut b, "-7"));
    // Other keys are free, including the two-integer key with the same bits.
    assert!(is_free(&mut b, "7"));
    assert!(is_free(&mut b, "-1, -7"));
    let (holder, waiter) = (a.pid(), b.pid());
    thread::scope(|scope| {
        let waits = scope.spawn(|| value(&mut b, "SELECT pg_advisory_lock(-7)"));
        wait_until_blocked(&mut c, waiter, holder);
        let locks = "SELECT string_agg(concat_ws(' ', pid, classid, objid, objsubid, mode, granted), \
                     ', ' ORDER BY granted DESC) FROM pg_locks WHERE locktype = 'advisory'";
        let lock = "4294967295 4294967289 1 ExclusiveLock";
        let expected = format!("{holder} {lock} t, {waiter} {lock} f");
        assert_eq!(value(&mut c, locks), expected);
        assert_eq!(value(&mut a, "SELECT pg_advisory_unlock(-7)"), "t");
        waits.join().unwrap();
    });
    // A lock must be released as many times as it was acquired.
    value(&mut b, "SELECT pg_advisory_lock(-7)");
    assert_eq!(value(&mut b, "SELECT pg_advisory_unlock(-7)"), "t");
    assert!(!is_free(&mut c, "-7"));
    assert_eq!(value(&mut b, "SELECT pg_advisory_unlock(-7)"), "t");
    assert!(is_free(&mut c, "-7"));
    assert_eq!(value(&mut b, "SELECT pg_advisory_unlock(-7)"), "f");
    // A disconnect releases the session's locks.
    value(&mut b, "SELECT pg_advisory_lock(1, 2), pg_advisory_lock(3)");
    drop(b);
    value(&mut c, "SELECT pg_advisory_lock(1, 2), pg_advisory_lock(3)");
    value(&mut c, "SELECT pg_advisory_unlock_all()");
    assert!(is_free(&mut a, "1, 2") && is_free(&mut a, "3"));
}

#[test]
fn shared_locks_conflict_only_with_exclusive_locks() {
    let server = start();
    let [mut a, mut b, mut c] = connect(&server);
    value(&mut a, "SELECT pg_advisory_lock_shared(1)");
    assert_eq!(value(&mut b, "SELECT pg_try_advisory_lock_shared(1)"), "t");
    assert_eq!(value(&mut c, "SELECT pg_try_advisory_lock(1)"), "f");
    assert_eq!(value(&mut a, "SELECT pg_try_advisory_lock(1)"), "f");
    assert_eq!(value(&mut b, "SELECT pg_advisory_unlock(1)"), "f");
    assert_eq!(value(&mut b, "SELECT pg_advisory_unlock_shared(1)"), "t");
    assert_eq!(value(&mut a, "SELECT pg_try_advisory_lock(1)"), "t");
    assert_eq!(value(&mut c, "SELECT pg_try_advisory_lock_shared(1)"), "f");
}

#[test]
fn transaction_locks_are_released_at_commit_or_rollback() {
    let server = start();
    let [mut a, mut b] = connect(&server);
    let mut run = |sql: &str| a.query(sql).map(drop);
    for end in ["COMMIT", "ROLLBACK"] {
        run("BEGIN").unwrap();
        run("SELECT pg_advisory_xact_lock(1)").unwrap();
        run("SELECT pg_advisory_unlock(1)").unwrap();
        assert!(!is_free(&mut b, "1"));
        run(end).unwrap();
        assert!(is_free(&mut b, "1"));
    }
    run("BEGIN").unwrap();
    run("SELECT pg_advisory_xact_lock(1)").unwrap();
    run("SAVEPOINT s").unwrap();
    run("SELECT pg_advisory_xact_lock(2), pg_advisory_lock(3)").unwrap();
    run("ROLLBACK TO s").unwrap();
    assert!(is_free(&mut b, "2"));
    assert!(!is_free(&mut b, "1") && !is_free(&mut b, "3"));
    assert!(run("SELECT 1 / 0").is_err());
    run("ROLLBACK").unwrap();
    assert!(is_free(&mut b, "1"));
    // A session lock survives the rollback of the transaction that acquired it.
    assert!(!is_free(&mut b, "3"));
    run("DISCARD ALL").unwrap();
    assert!(is_free(&mut b, "3"));
}

#[test]
fn lock_waits_time_out_and_deadlocks_are_detected() {
    let server = start();
    let [mut a, mut b, mut c] = connect(&server);
    value(&mut a, "SELECT pg_advisory_lock(1)");
    value(&mut b, "SELECT pg_advisory_lock(2)");
    b.query("SET lock_timeout = '100ms'").unwrap();
    let error = b.query("SELECT pg_advisory_lock(1)").unwrap_err();
    assert_eq!(error.code(), Some("55P03"), "{error}");
    let error = error.to_string();
    assert!(
        error.contains("canceling statement due to lock timeout"),
        "{error}"
    );
    b.query("RESET lock_timeout").unwrap();
    let (first, second) = (a.pid(), b.pid());
    // The deadlock victim unblocks the other session.
    let take = |client: &mut Client, lock: &str| {
        let taken = client.query(lock).map(drop);
        if taken.is_err() {
            client.query("SELECT pg_advisory_unlock_all()").unwrap();
        }
        taken
    };
    let ended = thread::scope(|scope| {
        let waits = scope.spawn(|| take(&mut a, "SELECT pg_advisory_lock(2)"));
        wait_until_blocked(&mut c, first, second);
        let also = take(&mut b, "SELECT pg_advisory_lock(1)");
        [waits.join().unwrap(), also]
    });
    let failed: Vec<_> = ended.iter().filter_map(|one| one.as_ref().err()).collect();
    assert_eq!(failed.len(), 1, "{ended:?}");
    assert_eq!(failed[0].code(), Some("40P01"), "{ended:?}");
}

/// At the default isolation level, a waiter sees the writes of the lock's previous holder.
#[test]
fn a_lock_holder_sees_its_predecessors_writes() {
    let server = start();
    let [mut a, mut b, mut c] = connect(&server);
    a.query("CREATE TABLE t (id int PRIMARY KEY, v int)")
        .unwrap();
    a.query("INSERT INTO t VALUES (1, 0), (2, 0)").unwrap();
    a.query("SELECT pg_advisory_lock(1)").unwrap();
    let (holder, waiter) = (a.pid(), b.pid());
    thread::scope(|scope| {
        let waits = scope.spawn(|| {
            b.query("BEGIN").unwrap();
            b.query("SELECT v FROM t WHERE id = 2").unwrap();
            b.query("SELECT pg_advisory_xact_lock(1)").unwrap();
            let seen = value(&mut b, "SELECT v FROM t WHERE id = 1");
            b.query("UPDATE t SET v = v + 1 WHERE id = 1").unwrap();
            b.query("COMMIT").unwrap();
            seen
        });
        wait_until_blocked(&mut c, waiter, holder);
        a.query("UPDATE t SET v = 5 WHERE id = 1").unwrap();
        a.query("SELECT pg_advisory_unlock(1)").unwrap();
        assert_eq!(waits.join().unwrap(), "5");
    });
    assert_eq!(value(&mut c, "SELECT v FROM t WHERE id = 1"), "6");
}

#[test]
fn serialized_writers_lose_no_update() {
    const EACH: usize = 25;
    let server = start();
    let [mut a] = connect(&server);
    a.query("CREATE TABLE t (id int PRIMARY KEY, v int)")
        .unwrap();
    a.query("INSERT INTO t VALUES (1, 0)").unwrap();
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let [mut client] = connect(&server);
                for _ in 0..EACH {
                    client.query("SELECT pg_advisory_lock(42)").unwrap();
                    let v: usize = value(&mut client, "SELECT v FROM t").parse().unwrap();
                    let set = format!("UPDATE t SET v = {}", v + 1);
                    client.query(&set).unwrap();
                    client.query("SELECT pg_advisory_unlock(42)").unwrap();
                }
            });
        }
    });
    assert_eq!(value(&mut a, "SELECT v FROM t"), (4 * EACH).to_string());
}

#[test]
fn a_session_at_its_lock_limit_can_reacquire_a_held_lock() {
    let server = start();
    let [mut a] = connect(&server);
    for first in (0..10_000).step_by(500) {
        let locks = format!(
            "SELECT bool_and(pg_try_advisory_lock({first} + n)) FROM generate_series(1, 500) n"
        );
        assert_eq!(value(&mut a, &locks), "t");
    }
    assert_eq!(value(&mut a, "SELECT pg_try_advisory_lock(1)"), "t");
}
