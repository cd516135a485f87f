//! Exclusion constraints under concurrent sessions: which session waits, and which error it gets.
//!
//! Runs against PostgreSQL with `PONTOON_TEST_ENGINE=postgres`.

#![cfg(test)]

use std::thread;
use std::time::Duration;

use pontoon_sqllogictest::server::{Engine, Server};
use pontoon_sqllogictest::wire::Client;

const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
/// The rollback keeps Pontoon from hiding a conflict by running the transaction again.
const BEGIN_WITHOUT_RETRY: &str =
    "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT 1; SAVEPOINT s; ROLLBACK TO s";
const BOOK: &str = "INSERT INTO b VALUES (1, '[5,7)')";

/// "ok", or the SQLSTATE of the error.
fn answer(client: &mut Client, sql: &str) -> String {
    client.query_all(sql).map_or_else(
        |error| error.code().unwrap().to_owned(),
        |_| "ok".to_owned(),
    )
}

/// Sessions on a new table with one row.
fn sessions<const N: usize>(server: &Server) -> [Client; N] {
    let schema = "CREATE EXTENSION IF NOT EXISTS btree_gist; DROP TABLE IF EXISTS b;
        CREATE TABLE b (room int, during int4range, EXCLUDE USING gist (room WITH =, during WITH &&));
        INSERT INTO b VALUES (1, '[1,3)')";
    server.session().unwrap().query_all(schema).unwrap();
    [(); N].map(|()| server.session().unwrap())
}

/// Asserts that `later` waits for `earlier`, whose transaction then gets `end`. Returns the answer to `later`.
fn race(server: &Server, begin: &str, [earlier, later, end]: [&str; 3]) -> String {
    let [mut first, mut second, mut observer] = sessions(server);
    first.query_all(&format!("{begin}; {earlier}")).unwrap();
    let blocked = format!("SELECT pg_blocking_pids({})", second.pid());
    thread::scope(|scope| {
        let waiting = scope.spawn(|| answer(&mut second, &format!("{begin}; {later}; COMMIT")));
        while observer.scalar(&blocked).unwrap().unwrap() == "{}" {
            assert!(!waiting.is_finished(), "{later} did not wait for {earlier}");
            thread::sleep(Duration::from_millis(10));
        }
        observer.query_all("SELECT * FROM pg_locks").unwrap();
        first.query_all(end).unwrap();
        waiting.join().unwrap()
    })
}

#[test]
fn a_writer_waits_for_the_fate_of_a_conflicting_row() {
    let server = Server::start(Engine::under_test()).unwrap();
    let begins = LEVELS.map(|level| format!("BEGIN ISOLATION LEVEL {level}"));
    for begin in begins
        .iter()
        .map(String::as_str)
        .chain([BEGIN_WITHOUT_RETRY])
    {
        // The updated row keeps its index term.
        for other in [
            "INSERT INTO b VALUES (1, '[6,5000)')",
            "UPDATE b SET during = '[1,6)' WHERE lower(during) = 1",
        ] {
            for [earlier, later] in [[BOOK, other], [other, BOOK]] {
                assert_eq!(
                    race(&server, begin, [earlier, later, "COMMIT"]),
                    "23P01",
                    "{begin}; {later}"
                );
                assert_eq!(
                    race(&server, begin, [earlier, later, "ROLLBACK"]),
                    "ok",
                    "{begin}; {later}"
                );
            }
        }
    }
    for removal in ["DELETE FROM b", "UPDATE b SET room = 2"] {
        for (end, expected) in [("COMMIT", "ok"), ("ROLLBACK", "23P01")] {
            assert_eq!(
                race(
                    &server,
                    BEGIN_WITHOUT_RETRY,
                    [removal, "INSERT INTO b VALUES (1, '[2,4)')", end]
                ),
                expected,
                "{removal}"
            );
        }
    }
}

#[test]
fn rows_in_other_rooms_or_next_to_each_other_neither_wait_nor_fail() {
    let server = Server::start(Engine::under_test()).unwrap();
    let apart = LEVELS.map(|level| (format!("BEGIN ISOLATION LEVEL {level}"), "2, '[5,7)'"));
    for (begin, row) in apart
        .into_iter()
        .chain([(BEGIN_WITHOUT_RETRY.to_owned(), "1, '[7,5000)'")])
    {
        let [mut first, mut second] = sessions(&server);
        first.query_all(&format!("{begin}; {BOOK}")).unwrap();
        second
            .query_all(&format!(
                "SET lock_timeout = '5s'; COMMIT; {begin}; INSERT INTO b VALUES ({row}); COMMIT"
            ))
            .unwrap();
        assert_eq!(answer(&mut first, "COMMIT"), "ok", "{begin}");
    }
}

#[test]
fn contending_sessions_book_each_slot_once_without_an_error() {
    let server = Server::start(Engine::under_test()).unwrap();
    let mut clients = sessions::<6>(&server);
    thread::scope(|scope| {
        for (own, client) in clients.iter_mut().enumerate() {
            scope.spawn(move || {
    for start in (100..500).step_by(10) {
     let book = format!("INSERT INTO b VALUES (1, int4range({start} + {own}, {start} + 10)) ON CONFLICT DO NOTHING");
     assert_eq!(answer(client, &format!("{BEGIN_WITHOUT_RETRY}; {book}; COMMIT")), "ok");
    }
   });
        }
    });
    assert_eq!(
        clients[0]
            .scalar("SELECT count(*) FROM b")
            .unwrap()
            .unwrap(),
        "41"
    );
}

/// Pontoon announces only the first thousand rows of a transaction.
#[test]
fn the_commit_refuses_a_conflict_that_no_session_has_waited_for() {
    let server = Server::start(Engine::Pontoon).unwrap();
    for (level, winner) in LEVELS
        .into_iter()
        .flat_map(|level| [(level, 0), (level, 1)])
    {
        let mut both = sessions::<2>(&server);
        let many = "INSERT INTO b SELECT n, 'empty' FROM generate_series(2, 1001) n";
        for (client, before) in both.iter_mut().zip([many, ""]) {
            client
                .query_all(&format!("BEGIN ISOLATION LEVEL {level}; {before}; {BOOK}"))
                .unwrap();
        }
        assert_eq!(answer(&mut both[winner], "COMMIT"), "ok");
        assert_eq!(answer(&mut both[1 - winner], "COMMIT"), "23P01", "{level}");
    }
}
