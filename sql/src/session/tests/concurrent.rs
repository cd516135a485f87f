//! Domains, table locks and statements of several steps under concurrent transactions.

use std::time::Duration;

use super::{connect, engine};

const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];

/// Runs two overlapping transactions after `schema`, at each level and in both orders. The later one may wait for
/// the other's commit. Whether or not it then commits too, the query `holds` must return true.
/// The data of a COPY is one 0.
pub(super) async fn check_invariant(schema: &str, [one, other]: [&str; 2], holds: &str) {
    for (level, [first, second]) in LEVELS
        .iter()
        .flat_map(|level| [(level, [one, other]), (level, [other, one])])
    {
        let engine = engine().await;
        let (mut early, mut late) = (connect(&engine), connect(&engine));
        early.try_sql(schema, "").await.unwrap();
        for client in [&mut early, &mut late] {
            client
                .try_sql(&format!("BEGIN ISOLATION LEVEL {level}; SELECT"), "")
                .await
                .unwrap();
        }
        early.try_sql(first, "0\n").await.unwrap();
        let commit = async {
            tokio::time::sleep(Duration::from_millis(50)).await;
            early.check("COMMIT", "COMMIT").await;
        };
        let both = format!("{second}; COMMIT");
        let (outcome, ()) = tokio::join!(late.copy(&both, "0\n"), commit);
        let is_refused = outcome.starts_with("23514") || outcome.starts_with("40001");
        assert!(
            is_refused || outcome.ends_with("COMMIT"),
            "{level}, {second}: {outcome}"
        );
        assert_eq!(
            early.sql(holds).await,
            "t\nSELECT 1",
            "{level}, {second}: {outcome}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_never_bypasses_a_new_constraint_of_a_domain() {
    let schema = "CREATE DOMAIN d int; CREATE DOMAIN e d; CREATE TABLE t (v e)";
    let holds = "SELECT count(*) = 0 FROM t, pg_constraint WHERE contypid = 'd'::regtype";
    for write in ["INSERT INTO t VALUES (0)", "COPY t FROM STDIN"] {
        check_invariant(
            schema,
            [write, "ALTER DOMAIN d ADD CHECK (VALUE > 0)"],
            holds,
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retried_statement_applies_each_step_once() {
    let engine = engine().await;
    let mut c = connect(&engine);
    c.sql("CREATE TABLE log (n int); CREATE TABLE total (n int); INSERT INTO total VALUES (0)")
        .await;
    let clients = (0..4).map(|_| connect(&engine)).map(|mut client| async move {
        let statement = "WITH i AS (INSERT INTO log VALUES (1) RETURNING n) \
                         MERGE INTO total t USING i ON true WHEN MATCHED THEN UPDATE SET n = t.n + i.n";
        for _ in 0..10 {
            // After a first statement, a retry cannot restart the whole transaction.
            client.sql("BEGIN ISOLATION LEVEL READ COMMITTED; INSERT INTO log VALUES (0)").await;
            client.check(statement, "MERGE 1").await;
            tokio::task::yield_now().await;
            client.check("COMMIT", "COMMIT").await;
        }
    });
    futures::future::join_all(clients).await;
    c.check(
        "SELECT sum(n) FROM log UNION ALL TABLE total",
        "40\n40\nSELECT 2",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_lock_excludes_others_and_protects_the_holders_reads() {
    for level in LEVELS {
        let engine = engine().await;
        let (mut holder, mut other) = (connect(&engine), connect(&engine));
        holder.sql("CREATE TABLE t (n int)").await;
        holder
            .try_sql(
                &format!("BEGIN ISOLATION LEVEL {level}; LOCK t IN SHARE MODE"),
                "",
            )
            .await
            .unwrap();
        holder.check("SELECT count(*) FROM t", "0\nSELECT 1").await;
        other
            .check("BEGIN; LOCK t IN SHARE MODE NOWAIT", "BEGIN\nLOCK TABLE")
            .await;
        other
            .check(
                "LOCK t NOWAIT",
                "55P03 could not obtain lock on relation \"t\"",
            )
            .await;
        // As after the death of a leader.
        holder.0.shared.release_locks();
        other
            .try_sql("ROLLBACK; INSERT INTO t VALUES (1)", "")
            .await
            .unwrap();
        let end = holder.sql("INSERT INTO t VALUES (1); COMMIT").await;
        assert!(end.starts_with("40001"), "{level}: {end}");
        holder.sql("ROLLBACK").await;
        other
            .check("BEGIN; LOCK t NOWAIT; COMMIT", "BEGIN\nLOCK TABLE\nCOMMIT")
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_trigger_sees_no_command_of_another_session() {
    let engine = engine().await;
    let (mut slow, mut other) = (connect(&engine), connect(&engine));
    let schema = "CREATE TABLE seen (names text);
        CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN
            INSERT INTO seen SELECT string_agg(object_identity, ',') FROM pg_event_trigger_ddl_commands(); END$$;
        CREATE EVENT TRIGGER note ON ddl_command_end EXECUTE FUNCTION note()";
    slow.try_sql(schema, "").await.unwrap();
    let meanwhile = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        other.check("CREATE TABLE b ()", "CREATE TABLE").await;
    };
    let creating = slow.check("CREATE TABLE a AS SELECT 1 FROM pg_sleep(1)", "SELECT 1");
    tokio::join!(creating, meanwhile);
    slow.check("TABLE seen ORDER BY 1", "public.a\npublic.b\nSELECT 2")
        .await;
}
