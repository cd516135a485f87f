//! Advisory locks of sessions on different nodes.

use std::thread;
use std::time::Instant;

use pontoon_sqllogictest::server::kill_command;
use pontoon_sqllogictest::wire::{Client, WireError};

use super::{Cluster, WAIT_MAX, retry, wait_for};

#[test]
fn advisory_lock_is_cluster_wide_and_released_when_its_node_dies() {
    let mut cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let answer = |client: &mut Client, sql: &str| client.scalar(sql).unwrap().unwrap_or_default();
    let try_lock = "SELECT pg_try_advisory_xact_lock(5)";
    let [mut one, mut two, mut three] = [0, 1, 2].map(|node| cluster.client(node));
    for round in 0..5 {
        answer(&mut three, "SELECT pg_advisory_lock(5)");
        assert_eq!(answer(&mut one, try_lock), "f", "round {round}");
        assert_eq!(answer(&mut two, try_lock), "f", "round {round}");
        assert_eq!(answer(&mut three, "SELECT pg_advisory_unlock(5)"), "t");
        // The release is visible on every node immediately.
        assert_eq!(answer(&mut one, try_lock), "t", "round {round}");
        assert_eq!(answer(&mut two, try_lock), "t", "round {round}");
    }
    answer(&mut three, "SELECT pg_advisory_lock(5)");
    let held = "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND granted";
    assert_eq!(answer(&mut one, held), three.pid().to_string());
    let killed = Instant::now();
    thread::scope(|scope| {
        let (one, two) = (cluster.nodes[0].address(), cluster.nodes[1].address());
        let wait = |address| {
            move || {
                retry(|| Client::connect(&address)?.query("SELECT pg_advisory_xact_lock(5)"));
                killed.elapsed()
            }
        };
        let waits = [wait(one), wait(two)].map(|wait| scope.spawn(wait));
        cluster.nodes[2].kill9().unwrap();
        let waited = waits.map(|wait| wait.join().unwrap());
        println!("acquired {waited:?} after the kill");
        assert!(waited.iter().all(|waited| *waited < WAIT_MAX / 2));
    });
}

/// What a session runs after it has taken the lock `N`, and then while its node is frozen.
const GUARDED_WRITES: [(&str, &str); 9] = [
    (
        "SELECT pg_advisory_lock(N)",
        "UPDATE t SET v = 'late' WHERE id = N AND WAIT",
    ),
    (
        "SELECT pg_advisory_lock_shared(N)",
        "INSERT INTO t SELECT 100 + N, 'late' WHERE WAIT",
    ),
    (
        "BEGIN; SELECT pg_advisory_xact_lock(N)",
        "INSERT INTO t SELECT 100 + N, 'late' WHERE WAIT; COMMIT",
    ),
    (
        "SELECT pg_advisory_lock(N)",
        "DO $$ BEGIN PERFORM WAIT; COMMIT; UPDATE t SET v = 'late' WHERE id = N; COMMIT; END $$",
    ),
    (
        "SELECT pg_advisory_lock(N)",
        "INSERT INTO t SELECT id + N, 'late' FROM (VALUES (100), (2000)) v (id) WHERE WAIT",
    ),
    (
        "SELECT pg_advisory_lock(N)",
        "SELECT WAIT; INSERT INTO t VALUES (100 + N, 'late'); SELECT pg_advisory_unlock(N)",
    ),
    (
        "SELECT pg_advisory_lock_shared(N)",
        "SELECT WAIT; SELECT pg_advisory_lock(N); INSERT INTO t VALUES (100 + N, 'late')",
    ),
    (
        "SELECT pg_advisory_lock(N)",
        "SELECT setval('s', 77) WHERE WAIT",
    ),
    (
        "SELECT pg_advisory_lock(N)",
        "SELECT pg_notify('done', '') WHERE WAIT",
    ),
];

#[test]
fn no_write_commits_after_the_lock_of_its_session_has_passed() {
    let cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let mut other = cluster.client(0);
    let schema = "CREATE TABLE t (id int PRIMARY KEY, v text); CREATE SEQUENCE s; \
                  INSERT INTO t SELECT n, 'first' FROM generate_series(0, 9) n";
    other.query(schema).unwrap();
    other.query("ALTER TABLE t SPLIT AT VALUES (1000)").unwrap();
    let signal = |name: &str| {
        let pid = cluster.nodes[2].pid().to_string();
        assert!(
            kill_command()
                .args([name, &pid])
                .status()
                .unwrap()
                .success()
        );
    };
    // The node is frozen during this sleep, until the locks have passed.
    let wait = "(SELECT pg_sleep(10)::text = '')";
    thread::scope(|scope| {
        let sessions = GUARDED_WRITES.iter().enumerate().map(|(n, (lock, write))| {
            let sql = |text: &str| {
                text.replace(" N", &format!(" {n}"))
                    .replace("(N)", &format!("({n})"))
            };
            let write = sql(write).replace("WAIT", wait);
            let mut client = cluster.client(2);
            client.query(&sql(lock)).unwrap();
            scope.spawn(move || (client.query(&write).map(drop), write))
        });
        let sessions: Vec<_> = sessions.collect();
        let waiting =
            "SELECT count(*) || ' wait' FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
        wait_for(&format!("{} wait", sessions.len()), || {
            other.scalar(waiting).unwrap().unwrap()
        });
        signal("-STOP");
        for n in 0..sessions.len() {
            let write = format!(
                "SELECT pg_advisory_xact_lock({n}); UPDATE t SET v = 'next' WHERE id = {n}"
            );
            retry(|| other.query(&write));
        }
        signal("-CONT");
        for session in sessions {
            let (outcome, write) = session.join().unwrap();
            let is_fenced = |error: &WireError| error.to_string().contains("57P01");
            assert!(
                outcome.as_ref().is_err_and(is_fenced),
                "{write}: {outcome:?}"
            );
        }
    });
    let late = "SELECT (SELECT count(*) FROM t WHERE v = 'late') + nextval('s')";
    assert_eq!(retry(|| other.scalar(late)).as_deref(), Some("1"));
}
