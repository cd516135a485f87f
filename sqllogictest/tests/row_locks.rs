//! FOR UPDATE locks the rows that PostgreSQL locks, wherever the clause appears in a statement.
//!
//! Runs against PostgreSQL with `PONTOON_TEST_ENGINE=postgres`.

#![cfg(test)]

use std::thread;

use pontoon_sqllogictest::mode::{read_portal, start_portal};
use pontoon_sqllogictest::server::{Engine, Server};
use pontoon_sqllogictest::wire::Client;

const TABLES: &str = "
CREATE TABLE jobs (id int PRIMARY KEY, worker int);
INSERT INTO jobs SELECT generate_series(1, 1000);
CREATE TABLE log AS SELECT generate_series(1, 1000) AS id;
CREATE VIEW open_jobs AS SELECT id FROM jobs WHERE worker IS NULL;
CREATE VIEW first_job AS SELECT id FROM jobs ORDER BY id LIMIT 1 FOR UPDATE";

/// A statement, and the jobs that it locks.
const LOCKS: &[(&str, &str)] = &[
    ("SELECT * FROM open_jobs WHERE id = 2 FOR UPDATE", "{2}"),
    (
        "SELECT * FROM open_jobs ORDER BY id LIMIT 2 FOR UPDATE",
        "{1,2}",
    ),
    ("SELECT * FROM first_job", "{1}"),
    (
        "SELECT * FROM (SELECT * FROM open_jobs) s WHERE id = 3 FOR SHARE",
        "{3}",
    ),
    (
        "SELECT * FROM (jobs JOIN log USING (id)) j WHERE id = 4 FOR UPDATE",
        "{4}",
    ),
    (
        "SELECT * FROM open_jobs o JOIN log USING (id) WHERE id = 4 FOR UPDATE OF o",
        "{4}",
    ),
    (
        "SELECT * FROM open_jobs JOIN log USING (id) WHERE id = 4 FOR UPDATE OF log",
        "",
    ),
    (
        "SELECT * FROM jobs JOIN (VALUES (5)) v (id) USING (id) FOR UPDATE",
        "{5}",
    ),
    (
        "SELECT * FROM (SELECT * FROM jobs FOR UPDATE) s WHERE id = 5",
        "{5}",
    ),
    (
        "SELECT count(*) FROM (SELECT 1 FROM jobs WHERE id < 3 FOR UPDATE) s",
        "{1,2}",
    ),
    (
        "SELECT * FROM log WHERE id IN (SELECT id FROM jobs WHERE id = 6 FOR UPDATE)",
        "{6}",
    ),
    (
        "SELECT EXISTS (SELECT FROM jobs WHERE id = 7 FOR UPDATE)",
        "{7}",
    ),
    (
        "SELECT (SELECT id FROM jobs WHERE id = log.id FOR UPDATE) FROM log WHERE id < 3",
        "{1,2}",
    ),
    (
        "WITH l AS (SELECT id FROM jobs WHERE id = 8 FOR UPDATE) SELECT * FROM l, l m",
        "{8}",
    ),
    (
        "WITH l AS (SELECT id FROM jobs WHERE id = 8) SELECT * FROM l FOR UPDATE",
        "",
    ),
    (
        "INSERT INTO log SELECT id FROM jobs WHERE id = 9 FOR UPDATE",
        "{9}",
    ),
];

/// Each statement claims one job for the worker `ME` and returns it.
const CLAIMS: &[&str] = &[
    "UPDATE jobs SET worker = ME WHERE id = (NEXT) RETURNING id",
    "UPDATE jobs SET worker = ME WHERE id IN (NEXT) RETURNING id",
    "UPDATE jobs SET worker = ME FROM (NEXT) n WHERE n.id = jobs.id RETURNING jobs.id",
    "WITH n AS (NEXT) UPDATE jobs SET worker = ME FROM n WHERE n.id = jobs.id RETURNING jobs.id",
];
const NEXT: &str =
    "SELECT id FROM jobs WHERE worker IS NULL ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";

fn with_jobs() -> Server {
    let server = Server::start(Engine::under_test()).unwrap();
    server.session().unwrap().query_all(TABLES).unwrap();
    server
}

fn claim(statement: &str, worker: usize) -> String {
    statement
        .replace("NEXT", NEXT)
        .replace("ME", &worker.to_string())
}

#[test]
fn subqueries_views_and_with_queries_lock_their_rows() {
    let server = with_jobs();
    let [mut holder, mut other] = [(); 2].map(|()| server.session().unwrap());
    let skipped = "SELECT array_agg(id ORDER BY id) FROM jobs
                   WHERE id NOT IN (SELECT id FROM jobs FOR UPDATE SKIP LOCKED)";
    for (sql, locked) in LOCKS {
        holder
            .query_all(&format!("{BEGIN}; {sql}"))
            .unwrap_or_else(|e| panic!("{sql}: {e}"));
        assert_eq!(
            other.scalar(skipped).unwrap().unwrap_or_default(),
            *locked,
            "{sql}"
        );
        holder.query_all("ROLLBACK").unwrap();
    }
    let grouped = "SELECT * FROM (SELECT count(*) FROM jobs) s FOR UPDATE";
    assert_eq!(holder.query(grouped).unwrap_err().code(), Some("0A000"));
    let read_only = "BEGIN READ ONLY; SELECT * FROM first_job";
    assert_eq!(
        holder.query_all(read_only).unwrap_err().code(),
        Some("25006")
    );
}

#[test]
fn skip_locked_skips_jobs_locked_by_other_workers() {
    let server = with_jobs();
    let mut workers = Vec::new();
    for (n, statement) in CLAIMS.iter().enumerate() {
        let mut worker = server.session().unwrap();
        worker
            .query_all(&format!("SET lock_timeout = '5s'; {BEGIN}"))
            .unwrap();
        let taken = worker.scalar(&claim(statement, n)).unwrap();
        assert_eq!(taken, Some((n + 1).to_string()), "{statement}");
        workers.push(worker);
    }
    let with = format!("WITH one AS MATERIALIZED (SELECT 1) {NEXT}");
    let next = server.session().unwrap().scalar(&with).unwrap();
    assert_eq!(next, Some((CLAIMS.len() + 1).to_string()));
}

#[test]
fn concurrent_workers_never_claim_the_same_job() {
    const JOBS_EACH: usize = 25;
    let server = with_jobs();
    let mut taken: Vec<usize> = thread::scope(|scope| {
        let workers: Vec<_> = CLAIMS
            .iter()
            .enumerate()
            .map(|(n, statement)| {
                let mut worker = server.session().unwrap();
                let sql = claim(statement, n);
                scope.spawn(move || {
                    worker
                        .query_all("SET default_transaction_isolation = 'read committed'")
                        .unwrap();
                    let mut job = || worker.scalar(&sql).unwrap().unwrap().parse().unwrap();
                    [(); JOBS_EACH].map(|()| job())
                })
            })
            .collect();
        workers
            .into_iter()
            .flat_map(|worker| worker.join().unwrap())
            .collect()
    });
    taken.sort_unstable();
    taken.dedup();
    assert_eq!(taken.len(), CLAIMS.len() * JOBS_EACH);
}

#[test]
fn rolling_back_a_lock_upgrade_that_waited_keeps_the_share_lock() {
    let server = with_jobs();
    let [mut holder, mut other] = [(); 2].map(|()| server.session().unwrap());
    let job = "SELECT id FROM jobs WHERE id = 1";
    for client in [&mut holder, &mut other] {
        client
            .query_all(&format!("{BEGIN}; {job} FOR SHARE"))
            .unwrap();
    }
    thread::scope(|scope| {
        let upgrade = scope.spawn(|| {
            let sql = format!("SAVEPOINT s; {job} FOR UPDATE; ROLLBACK TO s");
            holder.query_all(&sql).unwrap();
        });
        let waits = "SELECT 1 FROM pg_locks WHERE NOT granted";
        while other.query(waits).unwrap().rows.is_empty() {
            assert!(!upgrade.is_finished());
        }
        other.query("COMMIT").unwrap();
    });
    let error = other
        .query(&format!("{job} FOR UPDATE NOWAIT"))
        .unwrap_err();
    assert_eq!(error.code(), Some("55P03"), "{error}");
}

#[test]
fn the_four_locks_conflict_as_in_postgresql() {
    let server = with_jobs();
    let [mut holder, mut other] = [(); 2].map(|()| server.session().unwrap());
    let modes = ["KEY SHARE", "SHARE", "NO KEY UPDATE", "UPDATE"];
    let lock = |mode| format!("SELECT FROM jobs WHERE id = 1 FOR {mode} NOWAIT");
    for (held, mode) in modes.iter().enumerate() {
        holder
            .query_all(&format!("{BEGIN}; {}", lock(mode)))
            .unwrap();
        let conflicts = modes
            .each_ref()
            .map(|mode| other.query(&lock(mode)).is_err());
        assert_eq!(
            conflicts,
            [0, 1, 2, 3].map(|asked| held + asked >= 3),
            "{mode}"
        );
        holder.query("ROLLBACK").unwrap();
    }
}

#[test]
fn do_nothing_locks_no_row_that_it_finds() {
    let server = with_jobs();
    let [mut holder, mut other] = [(); 2].map(|()| server.session().unwrap());
    let insert = format!("{BEGIN}; INSERT INTO jobs VALUES (1), (2000) ON CONFLICT DO NOTHING");
    assert_eq!(holder.query(&insert).unwrap().affected(), 1);
    let lock = "SELECT FROM jobs WHERE id = 1 FOR UPDATE NOWAIT";
    assert_eq!(other.query(lock).unwrap().rows.len(), 1);
    let same = "SET lock_timeout = 50; INSERT INTO jobs VALUES (2000) ON CONFLICT DO NOTHING";
    assert_eq!(other.query(same).unwrap_err().code(), Some("55P03"));
}

#[test]
fn do_nothing_passes_a_row_that_is_only_locked() {
    let server = with_jobs();
    let [mut holder, mut other] = [(); 2].map(|()| server.session().unwrap());
    let insert = "SET lock_timeout = 500; INSERT INTO jobs VALUES (1) ON CONFLICT DO NOTHING";
    for rows in ["id = 1", "true"] {
        let lock = format!("{BEGIN}; SELECT FROM jobs WHERE {rows} FOR UPDATE");
        holder.query(&lock).unwrap();
        assert_eq!(other.query(insert).unwrap().affected(), 0);
        holder
            .query(&format!("DELETE FROM jobs WHERE {rows}"))
            .unwrap();
        assert_eq!(other.query(insert).unwrap_err().code(), Some("55P03"));
        holder.query("ROLLBACK").unwrap();
    }
}

#[test]
fn a_portal_locks_only_the_rows_that_it_has_sent() {
    let server = with_jobs();
    let [mut holder, mut other] = [(); 2].map(|()| server.session().unwrap());
    holder.query(BEGIN).unwrap();
    let query = "SELECT id FROM jobs ORDER BY id FOR UPDATE SKIP LOCKED";
    assert_eq!(start_portal(&mut holder, query, 2).unwrap().len(), 2);
    assert_eq!(locked_jobs(&mut other), 2);
    let rest = read_portal(&mut holder).unwrap();
    assert_eq!(locked_jobs(&mut other), 2 + rest.len());
}

#[test]
fn do_nothing_locks_no_key_of_a_row_that_it_leaves_out() {
    let server = with_jobs();
    let [mut holder, mut other] = [(); 2].map(|()| server.session().unwrap());
    let table =
        "CREATE TABLE tags (id int PRIMARY KEY, tag text UNIQUE); INSERT INTO tags VALUES (1, 'a')";
    other.query(table).unwrap();
    let insert = "INSERT INTO tags VALUES (1, 'b'), (2, 'c'), (2, 'd') ON CONFLICT DO NOTHING";
    assert_eq!(
        holder
            .query(&format!("{BEGIN}; {insert}"))
            .unwrap()
            .affected(),
        1
    );
    other
        .query("SET lock_timeout = 50; INSERT INTO tags VALUES (3, 'b'), (4, 'd')")
        .unwrap();
    holder.query("COMMIT").unwrap();
}

#[test]
fn an_error_releases_the_locks_since_the_last_savepoint() {
    let server = with_jobs();
    let [mut holder, mut other] = [(); 2].map(|()| server.session().unwrap());
    let lock = |id| format!("SELECT FROM jobs WHERE id = {id} FOR UPDATE");
    let script = format!(
        "{BEGIN}; {}; SAVEPOINT s; {}; LOCK log; SELECT 1 / 0",
        lock(1),
        lock(2)
    );
    assert_eq!(holder.query(&script).unwrap_err().code(), Some("22012"));
    assert_eq!(locked_jobs(&mut other), 1);
    other.query("BEGIN; LOCK log NOWAIT; COMMIT").unwrap();
    assert_eq!(holder.query("SELECT").unwrap_err().code(), Some("25P02"));
    holder
        .query(&format!("ROLLBACK TO s; {}", lock(3)))
        .unwrap();
    assert_eq!(locked_jobs(&mut other), 2);
}

#[test]
fn a_key_share_at_repeatable_read_fails_only_after_a_change_of_a_key() {
    let server = with_jobs();
    let [mut reader, mut other] = [(); 2].map(|()| server.session().unwrap());
    let table = "CREATE TABLE tags (id int PRIMARY KEY, tag text UNIQUE, uses int)";
    other.query(table).unwrap();
    for (change, code) in [
        ("UPDATE tags SET uses = 1, tag = tag", None),
        ("UPDATE tags SET tag = 'b'", Some("40001")),
        ("UPDATE tags SET id = 2", Some("40001")),
        ("DELETE FROM tags", Some("40001")),
    ] {
        other
            .query("DELETE FROM tags; INSERT INTO tags VALUES (1, 'a', 0)")
            .unwrap();
        reader
            .query("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE tags")
            .unwrap();
        other.query(change).unwrap();
        match reader.scalar("SELECT uses FROM tags FOR KEY SHARE") {
            Ok(uses) => assert_eq!((uses.as_deref(), code), (Some("0"), None), "{change}"),
            Err(error) => assert_eq!(error.code(), code, "{change}"),
        }
        reader.query("ROLLBACK").unwrap();
    }
}

#[test]
fn do_nothing_waits_for_the_removal_of_the_row_that_it_finds() {
    let server = with_jobs();
    let [mut remover, mut other] = [(); 2].map(|()| server.session().unwrap());
    let table =
        "CREATE TABLE tags (id int PRIMARY KEY, tag text UNIQUE); INSERT INTO tags VALUES (1, 'a')";
    remover.query(table).unwrap();
    for (removal, row) in [
        ("DELETE FROM tags", "1, 'b'"),
        ("DELETE FROM tags", "2, 'b'"),
        ("UPDATE tags SET tag = 'c'", "3, 'b'"),
    ] {
        remover.query(&format!("{BEGIN}; {removal}")).unwrap();
        let insert = format!("INSERT INTO tags VALUES ({row}) ON CONFLICT DO NOTHING");
        let hasty = other.query(&format!("SET LOCAL lock_timeout = 50; {insert}"));
        assert_eq!(hasty.unwrap_err().code(), Some("55P03"), "{removal}");
        thread::scope(|scope| {
            let inserted = scope.spawn(|| other.query(&insert).unwrap().affected());
            thread::sleep(std::time::Duration::from_millis(100));
            remover.query("COMMIT").unwrap();
            assert_eq!(inserted.join().unwrap(), 1, "{removal}");
        });
    }
}

/// The number of jobs that another session holds.
fn locked_jobs(other: &mut Client) -> usize {
    let count = |client: &mut Client, sql| client.query(sql).unwrap().rows.len();
    count(other, "SELECT FROM jobs") - count(other, "SELECT FROM jobs FOR UPDATE SKIP LOCKED")
}

/// The rows of a statement, as in `1 a, 2 b`.
fn rows(client: &mut Client, sql: &str) -> String {
    let row = |row: Vec<Option<String>>| Vec::from_iter(row.into_iter().flatten()).join(" ");
    let rows = client.query(sql).unwrap().rows;
    Vec::from_iter(rows.into_iter().map(row)).join(", ")
}

#[test]
fn cursors_and_loops_lock_only_the_rows_that_they_reach() {
    let server = with_jobs();
    let [mut worker, mut other] = [(); 2].map(|()| server.session().unwrap());
    let query = "SELECT id FROM jobs ORDER BY id FOR UPDATE SKIP LOCKED";
    let plpgsql = |body: &str| {
        format!("plpgsql AS 'DECLARE n int; c refcursor; BEGIN {body}; RETURN n; END'")
    };
    let functions = [
        (plpgsql("FOR n IN @ LOOP EXIT; END LOOP"), 10),
        (plpgsql("FOR n IN @ LOOP EXIT WHEN n = 11; END LOOP"), 60),
        (plpgsql("FOR n IN EXECUTE $$@$$ LOOP EXIT; END LOOP"), 10),
        (plpgsql("OPEN c FOR @; MOVE c; FETCH c INTO n"), 2),
        (plpgsql("@ INTO n"), 1),
        ("sql AS '@'".to_owned(), 1),
    ];
    let calls = functions.map(|(body, locked)| {
        let function = "CREATE FUNCTION pg_temp.f() RETURNS int LANGUAGE";
        (format!("{function} {body}; SELECT pg_temp.f()"), locked)
    });
    let cursors = [("", 0), ("FETCH 2 FROM c", 2), ("MOVE ALL IN c", 1000)];
    let cursors =
        cursors.map(|(moves, locked)| (format!("DECLARE c CURSOR FOR @; {moves}"), locked));
    for level in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"] {
        for (script, locked) in calls.iter().chain(&cursors) {
            let script = script.replace('@', query);
            let begun = format!("BEGIN ISOLATION LEVEL {level}; {script}");
            worker.query_all(&begun).unwrap();
            assert_eq!(locked_jobs(&mut other), *locked, "{begun}");
            worker.query("ROLLBACK").unwrap();
        }
    }
}

#[test]
fn a_locking_cursor_returns_what_its_rows_are_when_they_are_fetched() {
    let server = with_jobs();
    let [mut worker, mut other] = [(); 2].map(|()| server.session().unwrap());
    other.query("INSERT INTO log VALUES (4)").unwrap();
    let declare = "DECLARE c CURSOR FOR SELECT id, worker FROM jobs JOIN log USING (id)
        WHERE worker IS DISTINCT FROM 9 ORDER BY id FOR UPDATE OF jobs";
    worker.query(&format!("{BEGIN}; {declare}")).unwrap();
    assert_eq!(rows(&mut worker, "FETCH c"), "1");
    let changes = "UPDATE jobs SET worker = 9 WHERE id = 2; DELETE FROM jobs WHERE id = 3;
        UPDATE jobs SET worker = 7 WHERE id = 4";
    other.query(changes).unwrap();
    worker
        .query("UPDATE jobs SET worker = 1 WHERE id = 5")
        .unwrap();
    assert_eq!(rows(&mut worker, "FETCH 3 FROM c"), "4 7, 4 7, 6");

    let again = format!("ROLLBACK; BEGIN ISOLATION LEVEL REPEATABLE READ; {declare}");
    worker.query(&again).unwrap();
    other
        .query("UPDATE jobs SET worker = 8 WHERE id = 1")
        .unwrap();
    assert_eq!(worker.query("FETCH c").unwrap_err().code(), Some("40001"));
}

#[test]
fn a_locking_cursor_reads_only_its_locked_rows_anew() {
    let server = with_jobs();
    let [mut worker, mut other] = [(); 2].map(|()| server.session().unwrap());
    let tables = "CREATE TABLE fee AS SELECT 1 AS n;
        CREATE TABLE parts (id int, worker int) PARTITION BY RANGE (id); CREATE TABLE part PARTITION OF parts DEFAULT;
        INSERT INTO parts VALUES (1), (2), (3); CREATE VIEW shown AS SELECT id + 0 AS id, worker FROM jobs;
        CREATE FUNCTION fee(int) RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN (TABLE fee); END'";
    other.query(tables).unwrap();
    for table in ["jobs", "parts", "shown"] {
        let declare = format!(
            "DECLARE c CURSOR FOR SELECT id, worker, n * fee(id), (SELECT n FROM fee) FROM {table} t, fee
             WHERE id IN (SELECT id FROM log) ORDER BY id FOR UPDATE OF t"
        );
        worker.query(&format!("{BEGIN}; {declare}")).unwrap();
        assert_eq!(rows(&mut worker, "FETCH c"), "1 1 1");
        worker.query("DELETE FROM log").unwrap();
        let change = |worker, n| {
            format!("UPDATE {table} SET worker = {worker} WHERE id = 2; UPDATE fee SET n = {n}")
        };
        other.query(&change("7", 100)).unwrap();
        assert_eq!(
            rows(&mut worker, "FETCH 2 FROM c"),
            "2 7 1 1, 3 1 1",
            "{table}"
        );
        worker.query("ROLLBACK").unwrap();
        other.query(&change("NULL", 1)).unwrap();
    }
}

#[test]
fn a_cursor_for_key_share_keeps_its_rows_unless_their_keys_change() {
    let server = with_jobs();
    let [mut reader, mut other] = [(); 2].map(|()| server.session().unwrap());
    let declare = "DECLARE c CURSOR FOR SELECT * FROM jobs ORDER BY id FOR KEY SHARE";
    reader.query(&format!("{BEGIN}; {declare}")).unwrap();
    other
        .query("UPDATE jobs SET worker = 1; DELETE FROM jobs WHERE id = 2")
        .unwrap();
    assert_eq!(rows(&mut reader, "FETCH 2 FROM c"), "1, 3");
}

#[test]
fn a_loop_over_a_locking_query_goes_on_after_a_commit() {
    let server = with_jobs();
    let mut worker = server.session().unwrap();
    let claim_all = "DO $$ DECLARE n int; BEGIN FOR n IN SELECT id FROM jobs FOR UPDATE SKIP LOCKED LOOP
        UPDATE jobs SET worker = 1 WHERE id = n; IF n % 300 = 0 THEN COMMIT; END IF; END LOOP; END $$";
    worker.query(claim_all).unwrap();
    assert_eq!(rows(&mut worker, "SELECT count(worker) FROM jobs"), "1000");
}
