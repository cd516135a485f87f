//! Schema changes and writers wait for each other where they do in PostgreSQL, and a transaction sees later tables and
//! columns where it does there. Each test runs on both and compares the answers.

#![cfg(test)]

use std::fmt::Display;
use std::thread;

use pontoon_sqllogictest::server::{Engine, Server, skips_without_postgres};
use pontoon_sqllogictest::wire::{Client, Outcome, WireError};

const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];

const SCHEMA: &str = "
DROP SCHEMA public CASCADE; CREATE SCHEMA public; DROP SCHEMA IF EXISTS other CASCADE; CREATE SCHEMA other;
DROP ROLE IF EXISTS r, q; CREATE ROLE r; CREATE ROLE q;
CREATE DOMAIN d int; CREATE TYPE e AS ENUM ('a'); CREATE SEQUENCE s;
CREATE TABLE t (id serial PRIMARY KEY, a int, v d); CREATE INDEX i ON t (a); INSERT INTO t (a) VALUES (1), (2);
ALTER TABLE t ADD CONSTRAINT c CHECK (a > 0) NOT VALID;
CREATE TABLE child (t int REFERENCES t); CREATE TABLE u (a int); CREATE VIEW w AS SELECT a FROM u;
CREATE TABLE p (a int) PARTITION BY LIST (a);
CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1); CREATE TABLE p2 PARTITION OF p FOR VALUES IN (2)";

const CHANGES: &str = "
LOCK t IN ACCESS SHARE MODE
LOCK t IN ROW SHARE MODE
LOCK t IN ROW EXCLUSIVE MODE
LOCK t IN SHARE UPDATE EXCLUSIVE MODE
LOCK t IN SHARE MODE
LOCK t IN SHARE ROW EXCLUSIVE MODE
LOCK t IN EXCLUSIVE MODE
LOCK t
LOCK child
LOCK p
LOCK ONLY p
LOCK p1
LOCK w IN SHARE MODE
ALTER TABLE t ADD b int
ALTER TABLE t ADD IF NOT EXISTS a int
ALTER TABLE t DROP v
ALTER TABLE t RENAME TO old
ALTER TABLE t RENAME a TO b
ALTER TABLE t ALTER a TYPE bigint
ALTER TABLE t ALTER a SET DEFAULT 1
ALTER TABLE t ALTER a SET STATISTICS 5
ALTER TABLE t SET (fillfactor = 50)
ALTER TABLE t VALIDATE CONSTRAINT c
ALTER TABLE t DROP CONSTRAINT c
ALTER TABLE t ENABLE ROW LEVEL SECURITY
ALTER TABLE t DISABLE TRIGGER ALL
ALTER TABLE u OWNER TO r
ALTER TABLE u SET SCHEMA other
ALTER TABLE u ADD FOREIGN KEY (a) REFERENCES t NOT VALID
ALTER TABLE p ADD b int
ALTER TABLE p DETACH PARTITION p1
ALTER TABLE p ATTACH PARTITION u FOR VALUES IN (3)
CREATE TABLE p3 PARTITION OF p FOR VALUES IN (3)
CREATE TABLE n (t int REFERENCES t)
CREATE TABLE n () INHERITS (u)
CREATE VIEW n AS TABLE t
CREATE OR REPLACE VIEW w AS SELECT a FROM u WHERE a > 0
CREATE INDEX ON t (v)
CREATE INDEX ON p (a)
CREATE POLICY n ON t USING (true)
ALTER INDEX i RENAME TO j
ALTER DOMAIN d ADD CHECK (VALUE > 0)
ALTER SEQUENCE s INCREMENT 2
ALTER SEQUENCE t_id_seq OWNED BY t.id
COMMENT ON TABLE t IS 'x'
GRANT SELECT ON t TO r
TRUNCATE t CASCADE
TRUNCATE p2
DROP INDEX i
DROP TABLE child
DROP TABLE p2
DROP TABLE u CASCADE
DROP DOMAIN d CASCADE
DROP SEQUENCE s";

const WRITES: &str = "
INSERT INTO t (a) VALUES (5)
UPDATE t SET a = 3 WHERE id = 0
DELETE FROM t WHERE id = 2
SELECT FROM t WHERE id = 1 FOR UPDATE
INSERT INTO child VALUES (1)
INSERT INTO u SELECT a FROM t
INSERT INTO w VALUES (3)
INSERT INTO p VALUES (1)
WITH x AS (DELETE FROM u) SELECT
DO 'BEGIN DELETE FROM u; END'
COPY u FROM STDIN
CREATE TABLE copied AS SELECT a FROM u
SELECT nextval('s') > 0";

/// An open transaction, a statement that may wait for its commit, and a query of the result.
const RACES: &[[&str; 3]] = &[
    [
        "ALTER TABLE t ADD b int",
        "INSERT INTO t (b) VALUES (3)",
        "TABLE t",
    ],
    [
        "CREATE TABLE n (a int)",
        "CREATE TABLE m (a int)",
        "TABLE n UNION TABLE m",
    ],
    ["CREATE TABLE n ()", "ALTER ROLE r PASSWORD 'x'", "TABLE n"],
    [
        "ALTER ROLE q LOGIN",
        "ALTER ROLE r LOGIN",
        "SELECT count(*) FROM pg_roles WHERE rolcanlogin",
    ],
    [
        "ALTER TABLE t ADD b int",
        "ALTER TABLE t ADD c int",
        "SELECT b, c FROM t",
    ],
    ["ALTER TABLE t ADD b int", "ALTER TABLE t DROP b", "TABLE t"],
    [
        "ALTER TABLE t ADD b int",
        "ALTER TABLE t ADD b int",
        "TABLE t",
    ],
    [
        "ALTER TABLE t ADD b int DEFAULT 7",
        "INSERT INTO t (a) VALUES (3) RETURNING *",
        "TABLE t",
    ],
    [
        "ALTER TABLE t DROP a",
        "CREATE VIEW n AS SELECT a FROM t",
        "TABLE n",
    ],
    [
        "CREATE VIEW n AS SELECT v FROM t",
        "ALTER TABLE t DROP v",
        "TABLE n",
    ],
    [
        "CREATE TABLE other.n ()",
        "DROP SCHEMA other",
        "TABLE other.n",
    ],
    [
        "DROP SCHEMA other",
        "CREATE TABLE other.n ()",
        "TABLE other.n",
    ],
    [
        "GRANT SELECT ON t TO r",
        "DROP ROLE r",
        "SELECT has_table_privilege('r', 't', 'SELECT')",
    ],
    [
        "DROP TABLE u CASCADE",
        "INSERT INTO u VALUES (1)",
        "TABLE u",
    ],
    ["TRUNCATE u", "INSERT INTO u VALUES (1)", "TABLE u"],
    ["TRUNCATE p1", "INSERT INTO p VALUES (1)", "TABLE p"],
    [
        "ALTER TABLE u RENAME TO old; CREATE TABLE u (a int)",
        "INSERT INTO u VALUES (1)",
        "TABLE u",
    ],
    [
        "ALTER SEQUENCE s RESTART 50",
        "SELECT nextval('s')",
        "SELECT nextval('s')",
    ],
    [
        "SELECT nextval('s')",
        "ALTER SEQUENCE s INCREMENT 5",
        "SELECT nextval('s')",
    ],
    [
        "INSERT INTO u VALUES (NULL)",
        "ALTER TABLE u ALTER a SET NOT NULL",
        "TABLE u",
    ],
    [
        "SAVEPOINT x; LOCK u; ROLLBACK TO x",
        "INSERT INTO u VALUES (1)",
        "TABLE u",
    ],
    [
        "DELETE FROM u; SAVEPOINT x; TRUNCATE u; ROLLBACK TO x",
        "LOCK u IN ROW EXCLUSIVE MODE",
        "TABLE u",
    ],
    [
        "DELETE FROM u; SAVEPOINT x; TRUNCATE u; ROLLBACK TO x",
        "LOCK u IN SHARE MODE",
        "TABLE u",
    ],
];

/// What another session commits, and the statement of an older transaction.
const LATER_OBJECTS: &[[&str; 2]] = &[
    [
        "CREATE TABLE n (t int REFERENCES t INITIALLY DEFERRED)",
        "INSERT INTO n VALUES (77)",
    ],
    [
        "ALTER TABLE t ADD UNIQUE (a) INITIALLY DEFERRED",
        "INSERT INTO t (a) VALUES (7), (7)",
    ],
    ["CREATE TABLE n (a int)", "SELECT count(*) FROM n"],
    [
        "CREATE TABLE n (id serial, a int)",
        "INSERT INTO n (a) VALUES (1) RETURNING id",
    ],
    ["CREATE TABLE n (a int)", "ALTER TABLE n ADD b int"],
    ["CREATE TABLE n (a int)", "CREATE TABLE n ()"],
    [
        "CREATE TABLE n (a int)",
        "CREATE TEMP TABLE m ON COMMIT DROP AS TABLE n",
    ],
    ["CREATE TABLE n (a int)", "LOCK n"],
    ["CREATE TABLE n (a int)", "SELECT to_regclass('n')"],
    [
        "CREATE TABLE n (a int)",
        "DO 'BEGIN INSERT INTO n VALUES (1); END'",
    ],
    [
        "CREATE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 4'",
        "SELECT f()",
    ],
    ["ALTER TYPE e ADD VALUE 'b'", "SELECT 'b'::e"],
    [
        "ALTER TABLE t ADD b int DEFAULT 7",
        "SELECT * FROM t ORDER BY id",
    ],
    [
        "ALTER TABLE t ADD b int",
        "UPDATE t SET b = 1 WHERE id = 1 RETURNING *",
    ],
    [
        "ALTER TABLE t ADD b int DEFAULT 7; CREATE INDEX ON t (b)",
        "SELECT count(*) FROM t WHERE b = 7",
    ],
    [
        "ALTER TABLE t ADD CHECK (a < 5)",
        "INSERT INTO t (a) VALUES (5)",
    ],
    [
        "ALTER SEQUENCE t_id_seq INCREMENT 10",
        "INSERT INTO t (a) VALUES (5) RETURNING id",
    ],
];

fn shown(result: Result<Option<Outcome>, WireError>) -> String {
    match result {
        Ok(last) => format!("{:?}", last.unwrap().rows),
        Err(error) => error.code().unwrap_or_else(|| panic!("{error}")).to_owned(),
    }
}

fn answer(client: &mut Client, sql: &str) -> String {
    shown(
        client
            .simple_with_copy(sql, Some(b""))
            .map(|mut all| all.pop()),
    )
}

fn run(client: &mut Client, sql: &str) {
    client
        .simple_with_copy(sql, Some(b""))
        .unwrap_or_else(|error| panic!("{sql}: {error}"));
}

/// Requires the same lines of both engines.
fn compare(lines: fn([Client; 3]) -> Vec<String>) {
    if skips_without_postgres() {
        return;
    }
    let [expected, found] = [Engine::Postgres, Engine::Pontoon].map(|engine| {
        let server = Server::start(engine).unwrap();
        lines([(); 3].map(|()| server.session().unwrap()))
    });
    let differences = Vec::from_iter(expected.iter().zip(&found).filter(|(a, b)| a != b));
    assert!(
        differences.is_empty(),
        "PostgreSQL, then Pontoon: {differences:#?}"
    );
}

#[test]
fn writers_and_schema_changes_wait_for_each_other() {
    compare(|[mut holder, mut other, _]| {
        run(&mut holder, SCHEMA);
        run(&mut other, "SET lock_timeout = 1");
        let (mut lines, mut levels) = (Vec::new(), LEVELS.iter().cycle());
        let mut begin = |sql| format!("BEGIN ISOLATION LEVEL {}; {sql}", levels.next().unwrap());
        let (locks, _) = CHANGES.split_once("ALTER").unwrap();
        for (first, second) in [(CHANGES, WRITES), (WRITES, CHANGES), (locks, locks)] {
            for held in first.trim().lines() {
                run(&mut holder, &begin(held));
                for sql in second.trim().lines() {
                    lines.push(format!(
                        "{held} / {sql}: {}",
                        answer(&mut other, &begin(sql))
                    ));
                    run(&mut other, "ROLLBACK");
                }
                run(&mut holder, "ROLLBACK");
            }
        }
        lines
    });
}

/// COPY is not replayed, so a conflict would reach the client.
#[test]
fn a_load_commits_after_changes_on_which_its_rows_do_not_depend() {
    compare(|[mut loader, mut other, _]| {
        run(
            &mut other,
            "CREATE TABLE whole (k int NOT NULL) PARTITION BY LIST (k);
             CREATE TABLE loaded PARTITION OF whole FOR VALUES IN (1);
             CREATE TABLE done PARTITION OF whole FOR VALUES IN (2);
             CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'",
        );
        let changes = [
            "CREATE TRIGGER g AFTER INSERT ON whole EXECUTE FUNCTION f()",
            "CREATE INDEX whole_k ON ONLY whole (k)",
            "CREATE INDEX done_k ON done (k); ALTER INDEX whole_k ATTACH PARTITION done_k",
            "COMMENT ON TABLE whole IS 'all'; COMMENT ON COLUMN whole.k IS 'key'",
        ];
        Vec::from_iter(changes.map(|change| {
            run(&mut loader, "BEGIN; TRUNCATE ONLY loaded");
            loader
                .simple_with_copy("COPY loaded FROM STDIN", Some(b"1\n"))
                .unwrap();
            run(&mut other, change);
            let end = [
                answer(&mut loader, "COMMIT"),
                answer(&mut other, "TABLE whole"),
            ];
            format!("{change}: {end:?}")
        }))
    });
}

#[test]
fn readers_do_not_wait() {
    let server = Server::start(Engine::Pontoon).unwrap();
    let [mut holder, mut reader] = [(); 2].map(|()| server.session().unwrap());
    run(&mut holder, SCHEMA);
    run(&mut reader, "SET lock_timeout = 1");
    for change in CHANGES.trim().lines() {
        run(&mut holder, &format!("BEGIN; {change}"));
        run(&mut reader, "SELECT FROM t, child, w, p, s");
        run(&mut holder, "ROLLBACK");
    }
}

/// Runs `sql`, and `then` once that has ended or waits. Returns whether it has waited, and its answer.
fn beside(
    client: &mut Client,
    sql: &str,
    observer: &mut Client,
    then: impl FnOnce(),
) -> (bool, String) {
    let is_blocked = format!(
        "SELECT 1 WHERE cardinality(pg_blocking_pids({})) > 0",
        client.pid()
    );
    thread::scope(|scope| {
        let running = scope.spawn(|| shown(client.extended(sql, &[]).map(Some)));
        while !running.is_finished() && observer.query(&is_blocked).unwrap().rows.is_empty() {}
        let has_waited = !running.is_finished();
        then();
        (has_waited, running.join().unwrap())
    })
}

#[test]
fn a_statement_that_has_waited_sees_the_change() {
    compare(|[mut first, mut second, mut observer]| {
        let mut lines = Vec::new();
        for ([held, sql, query], level) in RACES
            .iter()
            .flat_map(|race| LEVELS.map(|level| (race, level)))
        {
            run(&mut first, SCHEMA);
            run(
                &mut first,
                &format!("BEGIN ISOLATION LEVEL {level}; {held}"),
            );
            run(
                &mut second,
                &format!("BEGIN ISOLATION LEVEL {level}; SELECT"),
            );
            let outcome = beside(&mut second, sql, &mut observer, || {
                run(&mut first, "COMMIT")
            });
            let end = [answer(&mut second, "COMMIT"), answer(&mut observer, query)];
            lines.push(format!("{level}: {held} / {sql}: {outcome:?} {end:?}"));
        }
        lines
    });
}

#[test]
fn a_transaction_sees_later_objects() {
    compare(|[mut old, mut other, _]| {
        let mut lines = Vec::new();
        for ([change, sql], level) in LATER_OBJECTS
            .iter()
            .flat_map(|case| LEVELS.map(|level| (case, level)))
        {
            run(&mut other, SCHEMA);
            // The result of `random` rules out a replay.
            run(
                &mut old,
                &format!(
                    "BEGIN ISOLATION LEVEL {level}; SELECT count(*), random() FROM pg_class, u"
                ),
            );
            run(&mut other, change);
            let outcome = shown(old.extended(sql, &[]).map(Some));
            lines.push(format!(
                "{level}: {change} / {sql}: {outcome} {}",
                answer(&mut old, "COMMIT")
            ));
        }
        lines
    });
}

#[test]
fn a_validation_waits_for_no_writer_after_a_change_of_another_table() {
    compare(|[mut validator, mut writer, mut other]| {
        let mut lines = Vec::new();
        for (level, name) in LEVELS
            .into_iter()
            .flat_map(|level| [(level, "c"), (level, "f")])
        {
            run(&mut other, SCHEMA);
            run(
                &mut other,
                "ALTER TABLE t ADD CONSTRAINT f FOREIGN KEY (a) REFERENCES t NOT VALID",
            );
            run(&mut writer, "BEGIN; INSERT INTO t (a) VALUES (1)");
            run(
                &mut validator,
                &format!("BEGIN ISOLATION LEVEL {level}; SET LOCAL lock_timeout = '5s'; SELECT"),
            );
            run(&mut other, "CREATE TABLE n ()");
            let validated = answer(
                &mut validator,
                &format!("ALTER TABLE t VALIDATE CONSTRAINT {name}"),
            );
            let ends = [&mut validator, &mut writer].map(|client| answer(client, "COMMIT"));
            lines.push(format!("{level}, {name}: {validated} {ends:?}"));
        }
        lines
    });
}

#[test]
fn a_constraint_that_is_newer_than_the_snapshot_is_not_validated_by_it() {
    let server = Server::start(Engine::Pontoon).unwrap();
    let [mut old, mut other] = [(); 2].map(|()| server.session().unwrap());
    for constraint in ["CHECK (a < 9)", "FOREIGN KEY (a) REFERENCES t"] {
        run(&mut other, SCHEMA);
        run(&mut old, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT");
        run(&mut other, "INSERT INTO t (a) VALUES (9)");
        run(
            &mut other,
            &format!("ALTER TABLE t ADD CONSTRAINT n {constraint} NOT VALID"),
        );
        let validated = answer(&mut old, "ALTER TABLE t VALIDATE CONSTRAINT n; COMMIT");
        assert!(
            ["40001", "23514", "23503"].contains(&validated.as_str()),
            "{constraint}: {validated}"
        );
        run(&mut old, "ROLLBACK");
    }
}

#[test]
fn an_older_transaction_reads_its_snapshot_or_its_own_writes() {
    let server = Server::start(Engine::Pontoon).unwrap();
    let [mut old, mut other] = [(); 2].map(|()| server.session().unwrap());
    for (sql, count) in [("SELECT", "2"), ("INSERT INTO t (a) VALUES (9)", "1")] {
        run(&mut other, SCHEMA);
        run(&mut old, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT");
        run(&mut other, "TRUNCATE t CASCADE");
        run(&mut old, sql);
        assert_eq!(
            old.scalar("SELECT count(*) FROM t").unwrap().unwrap(),
            count,
            "{sql}"
        );
        run(&mut old, "COMMIT");
    }
}

#[test]
fn a_foreign_key_that_is_newer_than_a_snapshot_has_no_orphans() {
    let server = Server::start(Engine::Pontoon).unwrap();
    let [mut old, mut other] = [(); 2].map(|()| server.session().unwrap());
    let (add, remove) = ("INSERT INTO u VALUES (1)", "DELETE FROM t WHERE id = 1");
    for (first, second) in [(add, remove), (remove, add)] {
        run(&mut other, &format!("{SCHEMA}; DROP TABLE child"));
        run(&mut old, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT");
        run(
            &mut other,
            &format!("{first}; ALTER TABLE u ADD FOREIGN KEY (a) REFERENCES t"),
        );
        assert_eq!(answer(&mut old, second), "23503", "{second}");
        run(&mut old, "ROLLBACK");
    }
}

#[test]
fn a_deadlock_of_table_locks_ends_one_transaction() {
    compare(|[mut first, mut second, mut observer]| {
        run(&mut first, SCHEMA);
        run(&mut first, "BEGIN; ALTER TABLE t ADD b int");
        run(&mut second, "BEGIN; LOCK u");
        let mut own = String::new();
        let (_, other) = beside(&mut second, "DELETE FROM t", &mut observer, || {
            own = answer(&mut first, "TRUNCATE u")
        });
        let mut both = vec![own, other];
        both.sort();
        both
    });
}

/// Returns once the session `pid` waits for a lock.
fn await_blocked(observer: &mut Client, pid: impl Display) {
    let is_blocked = format!("SELECT 1 WHERE cardinality(pg_blocking_pids({pid})) > 0");
    while observer.query(&is_blocked).unwrap().rows.is_empty() {}
}

/// The third session waits only behind the second one's request, and the cycle ends when it goes first.
#[test]
fn a_cycle_through_a_queued_request_ends_no_transaction() {
    compare(|[mut first, mut second, mut third]| {
        run(&mut first, SCHEMA);
        run(&mut first, "BEGIN; LOCK u IN ACCESS SHARE MODE");
        run(&mut third, "BEGIN; LOCK p");
        let pids = [second.pid(), third.pid()];
        thread::scope(|scope| {
            let queued = scope.spawn(|| answer(&mut second, "BEGIN; LOCK u; COMMIT"));
            await_blocked(&mut first, pids[0]);
            let behind = scope.spawn(|| answer(&mut third, "LOCK u IN ROW SHARE MODE; COMMIT"));
            await_blocked(&mut first, pids[1]);
            let own = answer(&mut first, "LOCK p IN SHARE MODE; COMMIT");
            vec![own, queued.join().unwrap(), behind.join().unwrap()]
        })
    });
}

#[test]
fn a_concurrent_detach_waits_for_the_users_of_the_table() {
    compare(|[mut user, mut detacher, mut observer]| {
        let uses = [
            "TABLE p",
            "INSERT INTO p VALUES (2)",
            "DECLARE c CURSOR FOR TABLE p",
            "DO 'BEGIN PERFORM FROM p; END'",
            "TABLE t",
        ];
        Vec::from_iter(uses.map(|sql| {
            run(&mut user, &format!("{SCHEMA}; INSERT INTO p VALUES (1)"));
            run(
                &mut user,
                &format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {sql}"),
            );
            let (detach, mut end) = (
                "ALTER TABLE p DETACH PARTITION p1 CONCURRENTLY",
                String::new(),
            );
            let outcome = beside(&mut detacher, detach, &mut observer, || {
                run(&mut user, "INSERT INTO u VALUES (1)");
                end = answer(&mut user, "COMMIT");
            });
            format!("{sql}: {outcome:?} {end} {}", answer(&mut user, "TABLE p"))
        }))
    });
}

#[test]
fn a_concurrent_detach_takes_its_partition_from_a_reader_at_read_committed() {
    compare(|[mut user, mut detacher, mut observer]| {
        run(
            &mut user,
            &format!("{SCHEMA}; INSERT INTO p VALUES (1), (2)"),
        );
        run(&mut user, "BEGIN ISOLATION LEVEL READ COMMITTED; TABLE p");
        let (detach, mut lines) = ("ALTER TABLE p DETACH PARTITION p1 CONCURRENTLY", Vec::new());
        // Only PostgreSQL waits for the reader.
        let (_, outcome) = beside(&mut detacher, detach, &mut observer, || {
            let steps = ["TABLE p", "INSERT INTO p VALUES (1)", "COMMIT"];
            lines.extend(steps.map(|sql| answer(&mut user, sql)));
        });
        lines.push(outcome);
        lines
    });
}

#[test]
fn a_concurrent_detach_that_waits_for_a_writer_holds_up_no_other() {
    compare(|[mut writer, mut detacher, mut other]| {
        run(&mut writer, SCHEMA);
        run(
            &mut writer,
            "BEGIN ISOLATION LEVEL READ COMMITTED; INSERT INTO p VALUES (2)",
        );
        run(&mut other, "SET lock_timeout = 1");
        let pid = detacher.pid();
        thread::scope(|scope| {
            let detach = scope.spawn(|| {
                answer(
                    &mut detacher,
                    "ALTER TABLE p DETACH PARTITION p1 CONCURRENTLY",
                )
            });
            await_blocked(&mut other, pid);
            let inserted = answer(&mut other, "INSERT INTO p VALUES (2)");
            run(&mut writer, "COMMIT");
            vec![inserted, detach.join().unwrap()]
        })
    });
}

#[test]
fn a_parent_that_is_newer_than_the_snapshot_counts_where_it_does_in_postgresql() {
    compare(|[mut user, mut other, mut observer]| {
        let mut lines = Vec::new();
        for (level, parent) in [(0, "p"), (0, "p1"), (1, "p"), (1, "p1"), (2, "p")] {
            let level = LEVELS[level];
            run(
                &mut user,
                &format!(
                    "{SCHEMA}; ALTER TABLE p ADD PRIMARY KEY (a); ALTER TABLE u ADD FOREIGN KEY (a) REFERENCES {parent}"
                ),
            );
            run(&mut other, "SELECT pg_advisory_lock(1)");
            run(&mut user, &format!("BEGIN ISOLATION LEVEL {level}"));
            let insert = "INSERT INTO u SELECT 1 FROM pg_advisory_xact_lock(1)";
            let inserted = beside(&mut user, insert, &mut observer, || {
                run(&mut other, "INSERT INTO p VALUES (1)");
                run(&mut other, "SELECT pg_advisory_unlock(1)");
            });
            let removed = beside(&mut other, "DELETE FROM p", &mut observer, || {
                run(&mut user, "COMMIT")
            });
            lines.push(format!(
                "{level}, {parent}: {inserted:?} {removed:?} {}",
                answer(&mut user, "TABLE u")
            ));
        }
        lines
    });
}

#[test]
fn a_concurrent_detach_that_must_fail_does_not_wait() {
    compare(|[mut user, mut detacher, mut observer]| {
        run(
            &mut user,
            &format!(
                "{SCHEMA}; ALTER TABLE p ADD PRIMARY KEY (a); ALTER TABLE u ADD FOREIGN KEY (a) REFERENCES p;
                 INSERT INTO p VALUES (1); INSERT INTO u VALUES (1)"
            ),
        );
        Vec::from_iter(["p1", "t", "missing"].map(|partition| {
            run(&mut user, "BEGIN; TABLE p");
            let detach = format!("ALTER TABLE p DETACH PARTITION {partition} CONCURRENTLY");
            format!(
                "{:?}",
                beside(&mut detacher, &detach, &mut observer, || run(
                    &mut user, "COMMIT"
                ))
            )
        }))
    });
}

#[test]
fn the_second_of_two_upgrades_of_a_table_lock_fails() {
    compare(|[mut older, mut younger, mut observer]| {
        run(&mut older, SCHEMA);
        run(&mut older, "BEGIN; LOCK u IN SHARE MODE");
        run(&mut younger, "BEGIN; LOCK u IN SHARE MODE");
        let mut second = String::new();
        let (_, first) = beside(&mut younger, "LOCK u", &mut observer, || {
            second = answer(&mut older, "LOCK u")
        });
        vec![first, second]
    });
}

/// PostgreSQL fails with a duplicate key in its catalog here, or commits a reference to a missing object.
#[test]
fn concurrent_changes_leave_no_name_twice_and_no_missing_object() {
    let server = Server::start(Engine::Pontoon).unwrap();
    let [mut first, mut second, mut observer] = [(); 3].map(|()| server.session().unwrap());
    let function = "CREATE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 1'";
    for (held, sql, expected) in [
        ("CREATE TABLE n ()", "CREATE INDEX n ON u (a)", "42P07"),
        ("CREATE TABLE n ()", "CREATE TABLE IF NOT EXISTS n ()", "[]"),
        ("CREATE TABLE n ()", "CREATE TYPE n AS ENUM ()", "42710"),
        (function, function, "42723"),
        ("CREATE ROLE twice", "CREATE ROLE twice", "42710"),
        (
            "CREATE EXTENSION citext",
            "CREATE EXTENSION citext",
            "42710",
        ),
        ("DROP TYPE e", "CREATE TABLE n (v e[])", "42704"),
        ("CREATE DOMAIN n e", "DROP TYPE e", "2BP01"),
        (
            "CREATE TABLE n (a int DEFAULT nextval('s'))",
            "DROP SEQUENCE s",
            "2BP01",
        ),
        (
            "CREATE TABLE n (v d); INSERT INTO n VALUES (0)",
            "ALTER DOMAIN d ADD CHECK (VALUE > 0)",
            "23514",
        ),
        ("DROP ROLE r", "ALTER TABLE u OWNER TO r", "42704"),
        ("GRANT r TO q", "GRANT q TO r", "0LP01"),
        (
            "SET LOCAL ROLE r; SELECT lo_create(0)",
            "DROP ROLE r",
            "2BP01",
        ),
    ] {
        run(&mut first, SCHEMA);
        run(&mut first, &format!("BEGIN; {held}"));
        let outcome = beside(&mut second, sql, &mut observer, || {
            run(&mut first, "COMMIT")
        });
        assert_eq!(outcome, (true, expected.to_owned()), "{held} / {sql}");
    }
}
