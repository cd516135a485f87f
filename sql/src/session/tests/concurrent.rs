//! Exclusion constraints, domains, table locks and statements of several steps under concurrent transactions.

use std::time::Duration;

use super::{connect, engine};

const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];

/// Runs two overlapping transactions after `schema`, at each level and in both orders of their commits. Checks
/// whether the later commit succeeds.
async fn check_both_commit(schema: &str, [one, other]: [&str; 2], expected: bool) {
    for (level, statements) in LEVELS
        .iter()
        .flat_map(|level| [(level, [one, other]), (level, [other, one])])
    {
        let engine = engine().await;
        let mut clients = [connect(&engine), connect(&engine)];
        clients[0].try_sql(schema, "").await.unwrap();
        for (client, statement) in clients.iter_mut().zip(statements) {
            client
                .check(&format!("BEGIN ISOLATION LEVEL {level}"), "BEGIN")
                .await;
            client.try_sql(statement, "").await.unwrap();
        }
        clients[0].check("COMMIT", "COMMIT").await;
        let later = clients[1].sql("COMMIT").await;
        assert!(
            later.starts_with(if expected { "COMMIT" } else { "23P01" }),
            "{level}, {statements:?}: {later}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_of_two_overlapping_rows_commits() {
    let schema = "CREATE EXTENSION btree_gist; \
                  CREATE TABLE b (room int, during int4range, EXCLUDE USING gist (room WITH =, during WITH &&)); \
                  INSERT INTO b VALUES (1, '[1,3)')";
    for (other, expected) in [
        ("INSERT INTO b VALUES (1, '[6,5000)')", false),
        // The row keeps its index term.
        ("UPDATE b SET during = '[1,6)'", false),
        ("INSERT INTO b VALUES (2, '[5,7)')", true),
    ] {
        check_both_commit(
            schema,
            ["INSERT INTO b VALUES (1, '[5,7)')", other],
            expected,
        )
        .await;
    }
}

/// Like [`check_both_commit`], for statements of which the later may wait for the other's commit. Whether or not
/// it then commits too, the query `holds` must return true. The data of a COPY is one 0.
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
