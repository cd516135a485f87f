//! Tests that cursors, portals and the extended protocol return the results of the simple protocol.

#![cfg(test)]

use std::thread;

use pontoon_sqllogictest::mode::{read_portal, start_portal};
use pontoon_sqllogictest::server::{Engine, Server};
use pontoon_sqllogictest::wire::{Client, ServerError, message};

fn start<const N: usize>(setup: &str) -> (Server, [Client; N]) {
    let server = Server::start(Engine::Pontoon).unwrap();
    server.session().unwrap().query_all(setup).unwrap();
    let clients = [(); N].map(|()| server.session().unwrap());
    (server, clients)
}

fn value(client: &mut Client, sql: &str) -> String {
    client.scalar(sql).unwrap().unwrap_or_default()
}

fn code(client: &mut Client, sql: &str) -> String {
    let error = client.query_all(sql).expect_err(sql);
    error.code().unwrap().to_owned()
}

/// The codes and messages of the notices that a statement raises.
fn notices(client: &mut Client, sql: &str) -> Vec<String> {
    let query = message(b'Q', format!("{sql}\0").as_bytes());
    client.send(&query).unwrap();
    let frames = std::iter::repeat_with(|| client.next_frame().unwrap());
    let frames = frames.take_while(|frame| frame.kind != b'Z');
    let notices = frames.filter(|frame| matches!(frame.kind, b'N' | b'E'));
    let notices = notices.map(|frame| ServerError::parse(&frame.body));
    Vec::from_iter(notices.map(|notice| format!("{} {}", notice.code, notice.message)))
}

#[test]
fn a_portal_shows_nothing_of_a_transfer_between_its_fetches() {
    let (_server, [mut reader, mut writer]) = start(
        "CREATE TABLE a (id int, cents int) PARTITION BY RANGE (id);
         CREATE TABLE a1 PARTITION OF a FOR VALUES FROM (1) TO (8001);
         CREATE TABLE a2 PARTITION OF a DEFAULT;
         INSERT INTO a SELECT generate_series(1, 16000), 1; ANALYZE a;
         CREATE TABLE rate AS SELECT 1 AS n;
         CREATE FUNCTION rate() RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT n FROM rate); END'",
    );
    let query = "SELECT cents * CASE WHEN id % 1000 = 0 THEN rate() ELSE 1 END FROM a";
    let begin = "SET pontoon.workers = 1; COMMIT; BEGIN ISOLATION LEVEL READ COMMITTED";
    reader.query_all(begin).unwrap();
    let mut rows = start_portal(&mut reader, query, 1).unwrap();
    let transfer =
        "UPDATE a SET cents = cents + CASE id WHEN 1 THEN -1 ELSE 1 END WHERE id IN (1, 15999);
        UPDATE rate SET n = 2";
    writer.query_all(transfer).unwrap();
    assert_eq!(value(&mut reader, "SELECT n FROM rate"), "2");
    rows.extend(read_portal(&mut reader).unwrap());
    assert_eq!(rows.len(), 16_000);
    assert!(rows.iter().all(|row| row[0].as_deref() == Some("1")));
}

#[test]
fn a_retry_repeats_the_calls_of_a_cursor_or_fails() {
    let (_server, [mut client, mut other]) = start(
        "CREATE TABLE log (n int); CREATE TABLE counter AS SELECT 0 AS n;
         CREATE FUNCTION f(n int) RETURNS int LANGUAGE sql AS 'INSERT INTO log VALUES (n) RETURNING n';
         CREATE FUNCTION opened() RETURNS refcursor LANGUAGE plpgsql AS $$
           DECLARE c refcursor := 'c'; BEGIN OPEN c FOR SELECT f(n) FROM generate_series(1, 9) n; RETURN c; END $$;
         CREATE FUNCTION next_of(c refcursor) RETURNS int LANGUAGE plpgsql AS $$
           DECLARE n int; BEGIN FETCH c INTO n; RETURN n; END $$",
    );
    // The UPDATE fetches a row, waits for the lock of `counter`, and runs again.
    let mut after_wait = |client: &mut Client, cursor: &str| {
        other.query("BEGIN; UPDATE counter SET n = n + 10").unwrap();
        let update = format!("UPDATE counter SET n = n + next_of({cursor}) RETURNING n");
        thread::scope(|scope| {
            let updated = scope.spawn(|| client.scalar(&update));
            while value(
                &mut other,
                "SELECT count(*) FROM pg_locks WHERE NOT granted",
            ) == "0"
            {
                thread::yield_now();
            }
            other.query("COMMIT").unwrap();
            updated.join().unwrap()
        })
    };
    client
        .query("BEGIN ISOLATION LEVEL READ COMMITTED")
        .unwrap();
    assert_eq!(after_wait(&mut client, "opened()").unwrap().unwrap(), "11");
    assert_eq!(value(&mut client, "SELECT array_agg(n) FROM log"), "{1}");
    client
        .query("COMMIT; BEGIN ISOLATION LEVEL READ COMMITTED; SELECT opened()")
        .unwrap();
    let failed = after_wait(&mut client, "'c'").unwrap_err();
    assert_eq!(failed.code(), Some("40001"));
}

#[test]
fn a_procedure_commits_through_the_extended_protocol() {
    let (_server, [mut client]) = start(
        "CREATE TABLE t (n int);
         CREATE PROCEDURE p(n int) LANGUAGE plpgsql AS 'BEGIN INSERT INTO t VALUES (n); COMMIT; PERFORM 1 / n; END'",
    );
    client.extended("CALL p($1)", &[Some("1")]).unwrap();
    let failed = client.extended("CALL p($1)", &[Some("0")]).unwrap_err();
    assert_eq!(failed.code(), Some("22012"));
    assert_eq!(value(&mut client, "SELECT count(*) FROM t"), "2");
    client.query("BEGIN").unwrap();
    let refused = client.extended("CALL p($1)", &[Some("1")]).unwrap_err();
    assert_eq!(refused.code(), Some("2D000"));
}

#[test]
fn an_execute_before_sync_is_retried_until_it_succeeds() {
    let (_server, clients) = start::<4>("CREATE TABLE t AS SELECT 0 AS n");
    let insert = "INSERT INTO t SELECT max(n) + $1 FROM t RETURNING n";
    let drawn = thread::scope(|scope| {
        let threads = clients.map(|mut client| {
            let mut draw = move || client.extended(insert, &[Some("1")]).unwrap().rows;
            scope.spawn(move || Vec::from_iter((0..25).flat_map(|_| draw())))
        });
        threads.map(|thread| thread.join().unwrap()).concat()
    });
    assert_eq!(std::collections::BTreeSet::from_iter(drawn).len(), 100);
}

/// Parse, Bind and Execute of a statement.
fn executing(sql: &str) -> Vec<u8> {
    let parse = message(b'P', format!("\0{sql}\0\0\0").as_bytes());
    [parse, message(b'B', &[0; 8]), message(b'E', &[0; 5])].concat()
}

/// Sends a Sync, and returns the codes of the errors up to its answer.
fn sync(client: &mut Client) -> Vec<String> {
    client.send(&message(b'S', &[])).unwrap();
    let frames = std::iter::repeat_with(|| client.next_frame().unwrap());
    let errors = frames
        .take_while(|frame| frame.kind != b'Z')
        .filter(|frame| frame.kind == b'E');
    Vec::from_iter(errors.map(|frame| ServerError::parse(&frame.body).code))
}

#[test]
fn a_procedure_commits_anywhere_in_a_pipeline() {
    let (_server, [mut client]) = start(
        "CREATE TABLE t (n int UNIQUE DEFERRABLE INITIALLY DEFERRED);
         CREATE PROCEDURE p(n int) LANGUAGE plpgsql AS 'BEGIN INSERT INTO t VALUES (n); COMMIT; PERFORM 1 / n; END';
         CREATE PROCEDURE undo() LANGUAGE plpgsql AS 'BEGIN ROLLBACK; END'",
    );
    for (batch, errors, rows) in [
        ("CALL p(1); CALL p(2)", "", "1 2"),
        ("INSERT INTO t VALUES (3); CALL p(0)", "22012", "0 3"),
        ("INSERT INTO t VALUES (1); CALL p(1)", "23505", ""),
        (
            "INSERT INTO t VALUES (1); CALL undo(); INSERT INTO t VALUES (2)",
            "",
            "2",
        ),
        (
            "CREATE TABLE u AS SELECT 4 AS n; CALL p(1); INSERT INTO t TABLE u",
            "",
            "1 4",
        ),
        ("DROP TABLE u; CALL undo(); INSERT INTO t TABLE u", "", "4"),
    ] {
        client
            .send(&Vec::from_iter(batch.split(';').flat_map(executing)))
            .unwrap();
        assert_eq!(sync(&mut client).concat(), errors, "{batch}");
        let taken = "WITH d AS (DELETE FROM t RETURNING n) SELECT string_agg(n::text, ' ' ORDER BY n) FROM d";
        assert_eq!(value(&mut client, taken), rows, "{batch}");
    }
}

#[test]
fn a_write_whose_rows_cannot_be_sent_does_not_commit() {
    let (_server, [mut client]) = start("CREATE TABLE t (n int)");
    client.query("SET client_encoding = latin1").unwrap();
    let insert = "INSERT INTO t VALUES (20000) RETURNING ARRAY[chr(n)]";
    assert_eq!(code(&mut client, insert), "22P05");
    assert_eq!(
        client.extended(insert, &[]).unwrap_err().code(),
        Some("22P05")
    );
    assert_eq!(
        value(&mut client, "INSERT INTO t VALUES (65) RETURNING chr(n)"),
        "A"
    );
    assert_eq!(value(&mut client, "SELECT count(*) FROM t"), "1");
}

#[test]
fn do_update_sees_no_hidden_row() {
    let (_server, [mut client]) = start(
        "CREATE ROLE u; CREATE TABLE t (id int PRIMARY KEY, who text, secret text);
         INSERT INTO t VALUES (1, 'other', 'hidden'), (2, 'u', '2');
         CREATE VIEW v AS SELECT * FROM t WHERE who = 'u'; GRANT ALL ON t, v TO u;
         ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON t USING (who = 'u')",
    );
    client.query("SET ROLE u").unwrap();
    for (target, refusal) in [("t", "42501"), ("v", "55000")] {
        let upsert = |id| {
            format!(
                "INSERT INTO {target} AS old VALUES ({id}, 'u', '') ON CONFLICT (id)
                 DO UPDATE SET who = 'u' WHERE old.secret::int = 2 RETURNING secret"
            )
        };
        assert_eq!(code(&mut client, &upsert(1)), refusal);
        assert_eq!(value(&mut client, &upsert(2)), "2");
    }
}

#[test]
fn a_repeatable_read_loses_no_partition_in_silence() {
    let (_server, [mut reader, mut other]) = start(
        "CREATE TABLE sale (year int) PARTITION BY LIST (year);
         CREATE TABLE old PARTITION OF sale FOR VALUES IN (2020);
         CREATE TABLE new PARTITION OF sale DEFAULT; INSERT INTO sale VALUES (2020), (2025)",
    );
    reader
        .query("BEGIN ISOLATION LEVEL REPEATABLE READ")
        .unwrap();
    let first = "SELECT min(year) FROM sale";
    assert_eq!(value(&mut reader, first), "2020");
    other
        .query("ALTER TABLE sale DETACH PARTITION old")
        .unwrap();
    assert_eq!(value(&mut reader, first), "2020");
    reader.query("INSERT INTO sale VALUES (2026)").unwrap();
    assert_eq!(code(&mut reader, first), "40001");
}

#[test]
fn a_setting_without_effect_says_so() {
    let (_server, [mut client]) = start("CREATE ROLE u");
    let ignored = ["00000 parameter \"work_mem\" has no effect in Pontoon"];
    for sql in [
        "SET work_mem = '1GB'",
        "SELECT set_config('WORK_MEM', '1GB', true)",
        "ALTER ROLE u SET work_mem = '1GB'",
        "ALTER DATABASE postgres SET work_mem = '1GB'",
        "ALTER SYSTEM SET work_mem = '1GB'",
        "CREATE FUNCTION f() RETURNS int SET work_mem = '1GB' RETURN 1",
    ] {
        assert_eq!(notices(&mut client, sql), ignored, "{sql}");
    }
    let unknown = ["42704 unrecognized configuration parameter \"pontoon.worker\" has no effect"];
    assert_eq!(notices(&mut client, "SET pontoon.worker = 2"), unknown);
    let silent = "SET work_mem = '4MB'; RESET work_mem; SET enable_seqscan = off; SET app.key = 1";
    assert_eq!(notices(&mut client, silent), [""; 0]);
}

const CYCLE: &str = "WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n % 3 + 1 FROM r)";

#[test]
fn an_endless_recursion_ends_with_its_reader_or_the_timeout() {
    let (_server, [mut client]) = start(&format!(
        "CREATE FUNCTION third() RETURNS int LANGUAGE plpgsql AS
         'DECLARE x int; BEGIN {CYCLE} SELECT n INTO x FROM r WHERE n = 3; RETURN x; END'"
    ));
    assert_eq!(value(&mut client, "SELECT third()"), "3");
    let cursor = format!("BEGIN; DECLARE c CURSOR FOR {CYCLE} TABLE r; MOVE 4 IN c; FETCH c");
    assert_eq!(value(&mut client, &cursor), "2");
    client
        .query("ROLLBACK; SET statement_timeout = 200")
        .unwrap();
    let held = format!("DECLARE c CURSOR WITH HOLD FOR {CYCLE} SELECT FROM r WHERE n = 0");
    assert_eq!(code(&mut client, &held), "57014");
}

#[test]
fn a_conflict_names_the_table_that_a_function_has_read() {
    let (_server, [mut reader, mut other]) = start(
        "CREATE TABLE stock (n int); CREATE TABLE orders (n int); INSERT INTO stock VALUES (1);
         CREATE FUNCTION in_stock() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (TABLE stock); END'",
    );
    let order = "BEGIN; SELECT in_stock(); INSERT INTO orders VALUES (1)";
    reader.query(order).unwrap();
    other.query("UPDATE stock SET n = 0").unwrap();
    let error = reader.query("COMMIT").unwrap_err();
    assert_eq!(error.code(), Some("40001"));
    assert!(format!("{error:?}").contains("stock"), "{error:?}");
}
