//! Functions beside concurrent transactions, and the messages that they send.

use super::{connect, engine};

const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
const TABLES: &str = "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0); \
                      CREATE TABLE log (n int); CREATE SEQUENCE started";

fn schema(body: &str) -> String {
    format!("{TABLES}; CREATE FUNCTION f() RETURNS int LANGUAGE plpgsql AS $$ {body} $$")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_during_a_call_is_kept_and_the_retried_call_acts_once() {
    let body = "BEGIN RAISE NOTICE 'once'; PERFORM nextval('started'), pg_advisory_xact_lock(1); \
                INSERT INTO log VALUES (1); RETURN 1; END";
    for level in LEVELS {
        let engine = engine().await;
        let (mut caller, mut other) = (connect(&engine), connect(&engine));
        other
            .try_sql(&(schema(body) + "; SELECT pg_advisory_lock(1)"), "")
            .await
            .unwrap();
        let update = format!("BEGIN ISOLATION LEVEL {level}; UPDATE t SET v = v + f(); COMMIT");
        let update = tokio::spawn(async move { caller.sql(&update).await });
        while other.sql("SELECT is_called FROM started").await != "t\nSELECT 1" {
            tokio::task::yield_now().await;
        }
        other.check("UPDATE t SET v = 10", "UPDATE 1").await;
        other
            .check("SELECT pg_advisory_unlock(1)", "t\nSELECT 1")
            .await;
        assert_eq!(update.await.unwrap().matches("once").count(), 1, "{level}");
        other.check("SELECT v FROM t, log", "11\nSELECT 1").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_calls_see_each_other_after_a_lock_and_handlers_hide_no_conflict() {
    let body = "BEGIN UPDATE t SET v = v + 1; INSERT INTO log SELECT count(*) FROM log; RETURN 1; \
                EXCEPTION WHEN OTHERS THEN RETURN 0; END";
    for level in LEVELS {
        let engine = engine().await;
        connect(&engine).try_sql(&schema(body), "").await.unwrap();
        let callers = [(); 3].map(|()| {
            let mut client = connect(&engine);
            tokio::spawn(async move {
                client
                    .check(
                        &format!("SET default_transaction_isolation = '{level}'"),
                        "SET",
                    )
                    .await;
                for _ in 0..20 {
                    client.check("SELECT f()", "1\nSELECT 1").await;
                }
            })
        });
        futures::future::try_join_all(callers).await.unwrap();
        connect(&engine)
            .check(
                "SELECT max(v), count(*), count(DISTINCT n) FROM t, log",
                "60|60|60\nSELECT 1",
            )
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_repeats_calls_under_their_settings() {
    let body = "BEGIN INSERT INTO log SELECT v FROM t; RETURN 1; END";
    for (last, commit, logged) in [
        ("DO 'BEGIN PERFORM f(); END'", "COMMIT", "5\n5\nSELECT 2"),
        ("SET ROLE pg_monitor", "COMMIT", "5\nSELECT 1"),
        ("DO 'BEGIN LISTEN c; END'", "40001", "SELECT 0"),
    ] {
        let engine = engine().await;
        let (mut caller, mut other) = (connect(&engine), connect(&engine));
        other.try_sql(&schema(body), "").await.unwrap();
        caller
            .try_sql(&format!("BEGIN; SELECT f(); {last}"), "")
            .await
            .unwrap();
        other.check("UPDATE t SET v = 5", "UPDATE 1").await;
        assert!(caller.sql("COMMIT").await.starts_with(commit), "{last}");
        other.check("TABLE log", logged).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_names_each_enclosing_function_and_notices_follow_their_level() {
    let mut client = connect(&engine().await);
    let body = "BEGIN\nRAISE DEBUG 'a'; RAISE INFO 'b';\nRAISE 'c' USING HINT = 'd'; END";
    client.try_sql(&schema(body), "").await.unwrap();
    let expected = [
        "P0001 c / d / PL/pgSQL function f() line 3 at RAISE",
        "SQL statement \"SELECT f()\"",
        "PL/pgSQL function inline_code_block line 1 at PERFORM",
        "Info: 00000 b / PL/pgSQL function f() line 2 at RAISE\nSQL statement \"SELECT f()\"\n\
         PL/pgSQL function inline_code_block line 1 at PERFORM",
    ];
    client
        .check("DO 'BEGIN PERFORM f(); END'", &expected.join("\n"))
        .await;
}
