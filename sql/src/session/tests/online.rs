//! Schema changes that read a table while other sessions write it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pontoon_catalog::database::POSTGRES_DATABASE;
use pontoon_catalog::store::rows;
use pontoon_engine::Engine;
use pontoon_kv::TxnOptions;
use pontoon_types::Oid;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::{Client, connect, engine};

const ROWS: u32 = 600;

async fn with_table() -> (Arc<Engine>, Client) {
    let engine = engine().await;
    let mut c = connect(&engine);
    let schema = format!(
        "CREATE DOMAIN d int; CREATE TABLE t (id int PRIMARY KEY, a int, v d); \
         CREATE TABLE p (LIKE t) PARTITION BY RANGE (id); CREATE TABLE known (id int PRIMARY KEY); \
         INSERT INTO known VALUES (1); INSERT INTO t SELECT i, i, 1 FROM generate_series(1, {ROWS}) i"
    );
    c.try_sql(&schema, "").await.unwrap();
    (engine, c)
}

/// Runs `ddl` while three sessions insert, update and delete rows all over `t`. Every statement must succeed.
async fn under_writes(engine: &Arc<Engine>, c: &mut Client, ddl: &str) {
    let is_done = Arc::new(AtomicBool::new(false));
    let writers = (0..3).map(|number| {
        let (mut writer, is_done) = (connect(engine), Arc::clone(&is_done));
        tokio::spawn(async move {
            let mut turn = 0;
            while !is_done.load(Ordering::Relaxed) {
                turn += 1;
                let id = (turn * 61 * 3 + number) % ROWS;
                let statement = match turn % 3 {
                    0 => format!("DELETE FROM t WHERE id = {id}"),
                    1 => format!("UPDATE t SET a = a + {ROWS} WHERE id = {id}"),
                    _ => {
                        format!("INSERT INTO t VALUES ({id}, {id}, 1) ON CONFLICT (id) DO NOTHING")
                    }
                };
                writer.try_sql(&statement, "").await.unwrap();
                tokio::task::yield_now().await;
            }
        })
    });
    let writers = Vec::from_iter(writers);
    sleep(Duration::from_millis(20)).await;
    let outcome = c.try_sql(ddl, "").await;
    is_done.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.await.unwrap();
    }
    assert!(outcome.is_ok(), "{ddl}: {outcome:?}");
}

/// Checks that the index `i` on `a` has exactly the entries of the rows.
async fn check_index(c: &mut Client) {
    c.sql("SET enable_seqscan = off").await;
    let by_index = "SELECT a, id FROM t WHERE a >= 0 ORDER BY a";
    let plan = c.sql(&format!("EXPLAIN {by_index}")).await;
    assert!(plan.contains("using i on t"), "{plan}");
    let rows = c.sql("SELECT a, id FROM t ORDER BY a + 0").await;
    c.check(by_index, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_built_under_writes_matches_the_rows() {
    for create in ["INDEX", "INDEX CONCURRENTLY", "UNIQUE INDEX CONCURRENTLY"] {
        let (engine, mut c) = with_table().await;
        under_writes(&engine, &mut c, &format!("CREATE {create} i ON t (a)")).await;
        check_index(&mut c).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writers_fail_no_change_that_reads_the_table() {
    let (engine, mut c) = with_table().await;
    for ddl in [
        "ALTER TABLE t ADD CHECK (a >= 0)",
        "ALTER TABLE t ALTER a SET NOT NULL",
        "ALTER DOMAIN d ADD CHECK (VALUE > 0)",
        "ALTER TABLE t ADD FOREIGN KEY (v) REFERENCES known",
        "ALTER TABLE p ATTACH PARTITION t FOR VALUES FROM (0) TO (1000)",
        "ALTER TABLE p ALTER a TYPE bigint",
    ] {
        under_writes(&engine, &mut c, ddl).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_waits_for_an_open_writer_and_sees_its_rows() {
    for (write, ddl, state) in [
        (
            "INSERT INTO t VALUES (0, 0, 0)",
            "ALTER DOMAIN d ADD CHECK (VALUE > 0)",
            "23514",
        ),
        (
            "COPY t FROM STDIN",
            "ALTER TABLE t ADD CHECK (v > 0)",
            "23514",
        ),
        (
            "UPDATE t SET a = 1 WHERE id = 2",
            "CREATE UNIQUE INDEX i ON t (a)",
            "23505",
        ),
        (
            "UPDATE t SET a = 1 WHERE id = 99",
            "CREATE UNIQUE INDEX CONCURRENTLY i ON t (a)",
            "23505",
        ),
    ] {
        let (engine, mut c) = with_table().await;
        let mut writer = connect(&engine);
        writer.check("BEGIN", "BEGIN").await;
        writer.try_sql(write, "0\t0\t0\n").await.unwrap();
        let commit = async {
            sleep(Duration::from_millis(100)).await;
            writer.check("COMMIT", "COMMIT").await;
        };
        let (outcome, ()) = tokio::join!(c.sql(ddl), commit);
        assert!(outcome.starts_with(state), "{ddl}: {outcome}");
        c.check("SELECT to_regclass('i')", "NULL\nSELECT 1").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_timeout_ends_the_wait_for_a_writer() {
    let (engine, mut c) = with_table().await;
    let mut writer = connect(&engine);
    writer.sql("BEGIN; DELETE FROM t WHERE id = 1").await;
    c.sql("SET lock_timeout = 50").await;
    for ddl in [
        "CREATE INDEX ON t (a)",
        "CREATE INDEX CONCURRENTLY ON t (a)",
    ] {
        c.check(ddl, "55P03 canceling statement due to lock timeout")
            .await;
    }
    writer
        .check("DELETE FROM t WHERE id = 2; COMMIT", "DELETE 1\nCOMMIT")
        .await;
}

const IS_VALID: &str = "SELECT indisvalid FROM pg_index WHERE indexrelid = to_regclass('i')";

/// Pauses a build of the index `i` in the middle. Returns its statement and its job.
async fn paused_build(engine: &Arc<Engine>, c: &mut Client) -> (JoinHandle<String>, String) {
    let (mut holder, mut builder) = (connect(engine), connect(engine));
    holder
        .sql("BEGIN; SELECT FROM t WHERE id = 400 FOR UPDATE")
        .await;
    let statement =
        tokio::spawn(async move { builder.sql("CREATE INDEX CONCURRENTLY i ON t (a)").await });
    let progress = "SELECT tuples_done >= 384 FROM pg_stat_progress_create_index";
    c.await_row(progress, "t").await;
    let job = c
        .first_row("SELECT job_id FROM pontoon_internal.jobs WHERE state = 'running'")
        .await;
    c.first_row(&format!("PAUSE JOB {job}")).await;
    holder.check("COMMIT", "COMMIT").await;
    (statement, job)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_build_is_unused_until_a_node_finishes_it() {
    let (engine, mut c) = with_table().await;
    let (statement, job) = paused_build(&engine, &mut c).await;
    c.first_row(&format!("CANCEL JOB {job}")).await;
    assert!(statement.await.unwrap().starts_with("57014"));
    c.check(IS_VALID, "SELECT 0").await;

    let (statement, job) = paused_build(&engine, &mut c).await;
    statement.abort();
    c.check(IS_VALID, "f\nSELECT 1").await;
    c.check(
        "SET enable_seqscan = off; SELECT id FROM t WHERE a = 500",
        "SET\n500\nSELECT 1",
    )
    .await;
    c.check("UPDATE t SET a = a + 1000 WHERE id IN (5, 505)", "UPDATE 2")
        .await;
    c.first_row(&format!("RESUME JOB {job}")).await;
    c.await_row(IS_VALID, "t").await;
    check_index(&mut c).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_build_of_an_earlier_release_becomes_a_job() {
    let (engine, mut c) = with_table().await;
    paused_build(&engine, &mut c).await.0.abort();
    let index = Oid(c
        .first_row("SELECT 'i'::regclass::oid")
        .await
        .parse()
        .unwrap());
    let row = serde_json::json!({"database": POSTGRES_DATABASE, "index": index, "next_key": [], "rows_done": 0});
    let txn = engine.db.begin(TxnOptions::default()).await.unwrap();
    txn.put(
        rows::index_job_key(POSTGRES_DATABASE, index),
        rows::encode(&row).unwrap(),
    )
    .unwrap();
    txn.commit().await.unwrap();
    pontoon_ddl::adopt_earlier_builds(Arc::downgrade(&engine)).await;
    c.await_row(IS_VALID, "t").await;
    check_index(&mut c).await;
}
