//! Foreign keys and deferred unique keys under concurrent sessions: which session waits, and which error it
//! gets.
//!
//! Runs against PostgreSQL with `PONTOON_TEST_ENGINE=postgres`.

#![cfg(test)]

use std::thread;
use std::time::Duration;

use pontoon_sqllogictest::server::{Engine, Server};
use pontoon_sqllogictest::wire::Client;

/// The parent's key is its storage key or a secondary index; children have an index or none.
const SCHEMAS: [&str; 2] = [
    "CREATE TABLE p (id int PRIMARY KEY, n int); CREATE TABLE c (p int); CREATE INDEX ON c (p)",
    "CREATE TABLE p (id int UNIQUE, n int); CREATE TABLE c (p int)",
];
/// A rollback to a savepoint keeps Pontoon from hiding a conflict by running the transaction again.
const NO_RETRY: &str = "SAVEPOINT s; ROLLBACK TO s";

struct Sessions {
    first: Client,
    second: Client,
    observer: Client,
    _server: Server,
}

/// The statement's scalar result, or the SQLSTATE of its error.
fn answer(client: &mut Client, sql: &str) -> String {
    match client.scalar(sql) {
        Ok(value) => value.unwrap_or_default(),
        Err(error) => error.code().unwrap().to_owned(),
    }
}

impl Sessions {
    fn start() -> Self {
        let server = Server::start(Engine::under_test()).unwrap();
        let [first, second, observer] = [(); 3].map(|()| server.session().unwrap());
        Self {
            first,
            second,
            observer,
            _server: server,
        }
    }

    /// Recreates the tables with the parents 1 and 2, and begins a transaction in both sessions.
    fn begin(&mut self, schema: &str, clause: &str, level: &str) {
        for client in [&mut self.first, &mut self.second] {
            client.query_all("ROLLBACK").unwrap();
        }
        let tables = format!(
            "DROP TABLE IF EXISTS c, p; {schema}; INSERT INTO p VALUES (1, 0), (2, 0);
             ALTER TABLE c ADD FOREIGN KEY (p) REFERENCES p (id) {clause}"
        );
        self.observer.query_all(&tables).unwrap();
        let begin = format!("BEGIN ISOLATION LEVEL {level}; SELECT 1; {NO_RETRY}");
        for client in [&mut self.first, &mut self.second] {
            client.query_all(&begin).unwrap();
        }
    }

    /// Asserts that `second` blocks on `first`, commits the first session, and returns the second's result.
    fn race(&mut self, first: &str, second: &str) -> String {
        self.first.query_all(first).unwrap();
        let blocked = format!("SELECT pg_blocking_pids({})", self.second.pid());
        thread::scope(|scope| {
            let waiting = scope.spawn(|| answer(&mut self.second, second));
            while answer(&mut self.observer, &blocked) == "{}" {
                assert!(!waiting.is_finished(), "{second} did not wait");
                thread::sleep(Duration::from_millis(10));
            }
            self.first.query_all("COMMIT").unwrap();
            waiting.join().unwrap()
        })
    }
}

#[test]
fn a_child_insert_conflicts_with_concurrent_removal_of_its_parent() {
    let (insert, delete) = ("INSERT INTO c VALUES (1)", "DELETE FROM p WHERE id = 1");
    let mut sessions = Sessions::start();
    for schema in SCHEMAS {
        for removal in [delete, "UPDATE p SET id = 7 WHERE id = 1"] {
            sessions.begin(schema, "", "READ COMMITTED");
            assert_eq!(sessions.race(insert, removal), "23503");
            sessions.begin(schema, "", "READ COMMITTED");
            assert_eq!(sessions.race(removal, insert), "23503");
        }
        sessions.begin(schema, "INITIALLY DEFERRED", "READ COMMITTED");
        sessions.second.query_all(insert).unwrap();
        assert_eq!(sessions.race(delete, "COMMIT"), "23503");
        sessions.begin(schema, "ON DELETE CASCADE", "READ COMMITTED");
        let rest = format!("{delete}; COMMIT; SELECT count(*) FROM c");
        assert_eq!(sessions.race(insert, &rest), "0");
        for (first, second) in [(insert, delete), (delete, insert)] {
            sessions.begin(schema, "ON DELETE CASCADE", "REPEATABLE READ");
            assert_eq!(sessions.race(first, second), "40001");
        }
    }
}

#[test]
fn the_removal_of_a_parent_waits_for_the_removal_of_its_child() {
    let mut sessions = Sessions::start();
    for schema in SCHEMAS {
        for (children, expected) in [("(1), (2)", "1"), ("(1), (1)", "23503")] {
            sessions.begin(schema, "", "READ COMMITTED");
            let setup = format!("ALTER TABLE c ADD id serial; INSERT INTO c VALUES {children}");
            sessions.observer.query_all(&setup).unwrap();
            let outcome = sessions.race(
                "DELETE FROM c WHERE id = 1",
                "DELETE FROM p WHERE id = 1 RETURNING id",
            );
            assert_eq!(outcome, expected);
        }
    }
}

#[test]
fn child_inserts_do_not_conflict_with_non_key_updates_or_other_parents() {
    let mut sessions = Sessions::start();
    for schema in SCHEMAS {
        for level in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"] {
            for change in [
                "UPDATE p SET n = 1 WHERE id = 1",
                "DELETE FROM p WHERE id = 2",
            ] {
                sessions.begin(schema, "", level);
                sessions
                    .first
                    .query_all("INSERT INTO c VALUES (1)")
                    .unwrap();
                sessions.second.query_all(change).unwrap();
                sessions
                    .observer
                    .query_all("INSERT INTO c VALUES (1)")
                    .unwrap();
                sessions.second.query_all("COMMIT").unwrap();
                sessions.first.query_all("COMMIT").unwrap();
                assert_eq!(answer(&mut sessions.first, "SELECT count(*) FROM c"), "2");
            }
        }
    }
}

#[test]
fn a_write_that_is_rolled_back_no_longer_conflicts() {
    let mut sessions = Sessions::start();
    let (child, removal) = ("INSERT INTO c VALUES (1)", "DELETE FROM p WHERE id = 1");
    for schema in SCHEMAS {
        for (undone, other) in [(child, removal), (removal, child)] {
            sessions.begin(schema, "", "READ COMMITTED");
            sessions
                .first
                .query_all(&format!(
                    "{undone}; ROLLBACK TO s; INSERT INTO p VALUES (3)"
                ))
                .unwrap();
            sessions.observer.query_all(other).unwrap();
            sessions.first.query_all("COMMIT").unwrap();
        }
    }
}

#[test]
fn a_deferrable_key_is_unique_across_sessions() {
    let mut sessions = Sessions::start();
    let schema = format!("{}; ALTER TABLE c ADD UNIQUE (p) DEFERRABLE", SCHEMAS[1]);
    sessions.begin(&schema, "", "READ COMMITTED");
    let insert = "INSERT INTO c VALUES (1)";
    assert_eq!(sessions.race(insert, insert), "23505");
}

#[test]
fn copy_checks_foreign_keys_at_the_end_of_the_statement() {
    let client = &mut Sessions::start().first;
    client
        .query_all("CREATE TABLE t (id int PRIMARY KEY, up int REFERENCES t)")
        .unwrap();
    let rows: String = (1..=5_000).map(|id| format!("{id}\t0\n")).collect();
    let mut copy = |rows: &str| client.simple_with_copy("COPY t FROM STDIN", Some(rows.as_bytes()));
    assert_eq!(copy(&rows).unwrap_err().code(), Some("23503"));
    copy(&(rows + "0\t0\n")).unwrap();
}
