//! Type changes, removals, samples and imports as jobs. In tests a table of 500 rows is large.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use pontoon_catalog::store::rows::version_key;
use pontoon_catalog::table::key;
use pontoon_kv::{Key, LockMode, LockWait, ScanOptions, Span, TxnOptions};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::*;
use crate::session::SalvageCommands;

const ROWS: &str = "SELECT g, g, g % 7 || '' FROM generate_series(1, 600) g";
const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, a int UNIQUE, b text)";

async fn with_table(schema: &str) -> (Arc<Engine>, Client) {
    let engine = engine().await;
    let mut c = connect(&engine);
    c.first_row(&format!("{schema}; INSERT INTO t {ROWS}"))
        .await;
    (engine, c)
}

fn of_job(kind: &str, columns: &str) -> String {
    format!(
        "SELECT {columns} FROM pontoon_internal.jobs WHERE kind = '{kind}' ORDER BY job_id DESC"
    )
}

async fn keys_in(engine: &Engine, span: Span) -> Vec<Key> {
    let txn = engine.begin_reading().await.unwrap();
    let (mut scan, mut keys) = (txn.scan(span, ScanOptions::default()), Vec::new());
    while let Some(batch) = scan.next_batch().await.unwrap() {
        keys.extend(batch.iter().map(|(key, _)| Key::copy_from_slice(key)));
    }
    keys
}

/// Waits until all tables and indexes together have this many keys.
async fn await_keys(engine: &Engine, count: usize) {
    let all = async || {
        keys_in(engine, Span::prefix(&[pontoon_kv::keys::TABLE]))
            .await
            .len()
    };
    for _ in 0..3_000 {
        if all().await == count {
            return;
        }
        sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(all().await, count);
}

fn spawn_sql(engine: &Arc<Engine>, sql: &str) -> JoinHandle<String> {
    let (mut client, sql) = (connect(engine), sql.to_owned());
    tokio::spawn(async move { client.sql(&sql).await })
}

/// Runs `alter` up to its lock, and pauses it there. Returns the statement and its job.
async fn staged(engine: &Arc<Engine>, c: &mut Client, alter: &str) -> (JoinHandle<String>, String) {
    let mut holder = connect(engine);
    holder
        .first_row("BEGIN; UPDATE t SET b = b WHERE id = 1")
        .await;
    let statement = spawn_sql(engine, alter);
    c.await_row(&of_job("rewrite", "status"), "waiting for the table's lock")
        .await;
    let job = c.first_row(&of_job("rewrite", "job_id")).await;
    c.first_row(&format!("PAUSE JOB {job}")).await;
    holder.first_row("ROLLBACK").await;
    (statement, job)
}

/// Applies the same random writes to `t` and `mirror` until `is_done`.
async fn write_both(mut writer: Client, seed: u64, is_done: Arc<AtomicBool>) {
    let mut random = SmallRng::seed_from_u64(seed);
    while !is_done.load(Ordering::Relaxed) {
        // Each writer has its own rows.
        let [id, other] = [(); 2].map(|()| random.random_range(0..220) * 3 + seed);
        let write = match random.random_range(0..5) {
            0 => format!("DELETE FROM @ WHERE id = '{id}'"),
            1 => format!("UPDATE @ SET b = '{other}' WHERE id = '{id}'"),
            2 => format!(
                "DELETE FROM @ WHERE id = '{other}'; UPDATE @ SET id = '{other}' WHERE id = '{id}'"
            ),
            3 => format!(
                "DELETE FROM @ WHERE a = '{other}'; UPDATE @ SET a = '{other}' WHERE id = '{id}'"
            ),
            _ => format!(
                "DELETE FROM @ WHERE id = '{id}' OR a = '{id}'; INSERT INTO @ VALUES ('{id}', '{id}', '0')"
            ),
        };
        let both = ["t", "mirror"]
            .map(|name| write.replace('@', name))
            .join("; ");
        let outcome = writer.sql(&both).await;
        assert!(
            outcome.starts_with(char::is_alphabetic) || outcome.starts_with("40001"),
            "{outcome}"
        );
        sleep(Duration::from_millis(2)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_type_change_under_writes_keeps_every_row_and_entry() {
    let parted = "CREATE TABLE t (id int, a int, b text) PARTITION BY HASH (id);
        CREATE TABLE t0 PARTITION OF t FOR VALUES WITH (MODULUS 2, REMAINDER 0);
        CREATE TABLE t1 PARTITION OF t FOR VALUES WITH (MODULUS 2, REMAINDER 1); CREATE INDEX ON t (a)";
    let heap = "CREATE TABLE t (gone int, id int, a int CHECK (a >= 0)); ALTER TABLE t DROP gone, ADD b text DEFAULT 'x';
        CREATE INDEX ON t ((a % 9)) WHERE b > '2'; CREATE INDEX ON t (id)";
    for (schema, actions) in [
        (TABLE, "ALTER a TYPE numeric"),
        (
            TABLE,
            "ALTER id TYPE text, ALTER b TYPE int8 USING b::int8, ALTER b SET NOT NULL",
        ),
        (parted, "ALTER a TYPE int8"),
        (heap, "ALTER a TYPE int8"),
    ] {
        let (engine, mut c) = with_table(schema).await;
        c.first_row("CREATE TABLE mirror AS TABLE t").await;
        let is_done = Arc::new(AtomicBool::new(false));
        let spawn = |seed| tokio::spawn(write_both(connect(&engine), seed, Arc::clone(&is_done)));
        let writers = [0, 1, 2].map(spawn);
        c.check(&format!("ALTER TABLE t {actions}"), "ALTER TABLE")
            .await;
        is_done.store(true, Ordering::Relaxed);
        for writer in writers {
            writer.await.unwrap();
        }
        assert_eq!(c.first_row(&of_job("rewrite", "state")).await, "succeeded");
        let rows =
            |name| format!("SELECT string_agg(own::text, '' ORDER BY id::text) FROM {name} own");
        assert_eq!(
            c.first_row(&rows("t")).await,
            c.first_row(&rows("mirror")).await,
            "{actions}"
        );
        let catalogs = crate::session::operator::all_catalogs(&engine)
            .await
            .unwrap();
        for catalog in catalogs {
            let txn = engine.begin_reading().await.unwrap();
            let cx = engine
                .internal_runner(catalog.database, txn)
                .unwrap()
                .context(&catalog, Arc::from([]));
            for table in catalog.tables.values().filter(|own| !own.is_partitioned()) {
                for index in table.indexes.iter().filter(|own| !key::is_primary(own)) {
                    let matches = pontoon_exec::write::index_matches_rows(table, index, &cx);
                    assert!(matches.await.unwrap(), "{actions}: {}", index.name);
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_gives_the_rows_and_errors_of_a_transaction() {
    let schema = format!(
        "{TABLE}; CREATE TABLE child (id int REFERENCES t); CREATE DOMAIN small int CHECK (VALUE < 500);
         CREATE FUNCTION twice(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 2 * n; END';
         CREATE FUNCTION first() RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
         ALTER TABLE t ADD CHECK (a < 5000), ADD c int GENERATED BY DEFAULT AS IDENTITY UNIQUE DEFERRABLE"
    );
    for (actions, is_job) in [
        (
            "ALTER a TYPE timestamptz USING '2020-01-01'::timestamp + a * interval '1 day', DROP CONSTRAINT t_a_check",
            true,
        ),
        (
            "ALTER b TYPE text USING current_user || current_setting('app.unit') || a",
            true,
        ),
        ("ALTER id TYPE int8, ALTER c TYPE int8", true),
        ("ALTER a TYPE int8 USING twice(a)", true),
        ("ALTER a TYPE numeric(2)", true),
        ("ALTER a TYPE small", true),
        ("ALTER a TYPE int8 USING a / 2", true),
        ("ALTER a TYPE int8 USING a * 10", true),
        ("ALTER c TYPE int8 USING least(c, 599)", true),
        ("ALTER id TYPE int8 USING nullif(id, 9)", true),
        ("ALTER id TYPE int8 USING id + 9", true),
        ("ALTER a TYPE int8 USING a + first()", false),
        ("ALTER b TYPE int", false),
        ("ALTER a TYPE int8 USING a + floor(random())", false),
    ] {
        let mut seen = Vec::new();
        for (begin, commit) in [("", ""), ("BEGIN", "COMMIT")] {
            let (_engine, mut c) = with_table(&schema).await;
            c.first_row(
                "INSERT INTO child VALUES (5); CREATE ROLE ann; ALTER TABLE t OWNER TO ann; SET ROLE ann;
                 SET timezone = 'Asia/Tokyo'; SET app.unit = 'kg'; SET datestyle = 'German'; SET work_mem = '1GB';
                 SET default_transaction_isolation = 'read committed'; SET pontoon.force_replay = on",
            )
            .await;
            c.sql(begin).await;
            let outcome = c.sql(&format!("ALTER TABLE t {actions}")).await;
            c.sql(commit).await;
            seen.push((
                outcome,
                c.sql("INSERT INTO t (id) VALUES (0); SELECT * FROM t ORDER BY id")
                    .await,
            ));
            c.first_row("RESET ROLE").await;
            let owner = c.first_row(&of_job("rewrite", "owner")).await;
            assert_eq!(
                owner == "ann",
                is_job && begin.is_empty(),
                "{actions}: {}",
                seen[0].0
            );
        }
        assert_eq!(seen[0], seen[1], "{actions}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_type_change_follows_other_changes() {
    for (meanwhile, outcome, rows) in [
        ("UPDATE t SET a = -a", "ALTER TABLE", "600|-180300"),
        (
            "ALTER TABLE t ADD c int; UPDATE t SET c = 1, a = -a",
            "ALTER TABLE",
            "600|-180300",
        ),
        (
            "TRUNCATE t; INSERT INTO t VALUES (1, 7)",
            "ALTER TABLE",
            "1|7",
        ),
        (
            "CREATE UNIQUE INDEX ON t ((a + 1))",
            "ALTER TABLE",
            "600|180300",
        ),
        (
            "ALTER DOMAIN d ADD CHECK (VALUE < 9)",
            "23514",
            "600|180300",
        ),
        (
            "UPDATE t SET a = 40000 WHERE id = 600",
            "22003",
            "600|219700",
        ),
        (
            "ALTER TABLE t RENAME a TO z; ALTER TABLE t RENAME z TO a; DELETE FROM t WHERE id = 1",
            "ALTER TABLE",
            "599|180299",
        ),
    ] {
        let (engine, mut c) = with_table(&format!("CREATE DOMAIN d int2; {TABLE}")).await;
        let (statement, job) = staged(&engine, &mut c, "ALTER TABLE t ALTER a TYPE d").await;
        c.first_row(meanwhile).await;
        c.first_row(&format!("RESUME JOB {job}")).await;
        let ended = statement.await.unwrap();
        assert!(ended.starts_with(outcome), "{meanwhile}: {ended}");
        assert_eq!(
            c.first_row("SELECT count(*), sum(a) FROM t WHERE a > -999")
                .await,
            rows
        );
        c.first_row("DROP TABLE t").await;
        await_keys(&engine, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_type_change_leaves_nothing() {
    let (engine, mut c) = with_table(TABLE).await;
    let alter = "ALTER TABLE t ALTER a TYPE int8";
    let (statement, job) = staged(&engine, &mut c, alter).await;
    await_keys(&engine, 2_400).await;
    c.first_row(&format!("CANCEL JOB {job}")).await;
    assert_eq!(
        statement.await.unwrap(),
        format!("57014 job {job} was cancelled")
    );

    let (statement, _) = staged(&engine, &mut c, alter).await;
    engine.check_salvaged(false).await.unwrap();
    assert!(
        statement
            .await
            .unwrap()
            .starts_with("XX001 the cluster was salvaged")
    );

    let mut holder = connect(&engine);
    holder.first_row("BEGIN; DELETE FROM t WHERE id = 1").await;
    for (setting, state) in [("lock_timeout", "55P03"), ("statement_timeout", "57014")] {
        c.first_row(&format!("SET {setting} = 2000")).await;
        assert!(c.sql(alter).await.starts_with(state));
        c.first_row("RESET ALL").await;
    }
    holder.first_row("ROLLBACK").await;
    await_keys(&engine, 1_200).await;
    assert_eq!(c.first_row("SELECT pg_typeof(a) FROM t").await, "integer");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_type_change_keeps_a_write_that_has_passed_its_lock() {
    let (engine, mut c) = with_table("CREATE TABLE t (id int PRIMARY KEY, a int, b text)").await;
    let storage = c
        .first_row("SELECT 't'::regclass::oid")
        .await
        .parse()
        .unwrap();
    // The last transaction of the job waits for this lock just before its commit.
    let turn = connect(&engine)
        .0
        .shared
        .locks
        .begin_holder()
        .await
        .unwrap();
    turn.lock(
        &[version_key()],
        LockMode::AccessExclusive,
        LockWait::NoWait,
    )
    .await
    .unwrap();
    let statement = spawn_sql(&engine, "ALTER TABLE t ALTER a TYPE int8");
    while engine
        .db
        .node()
        .txn_context
        .locks()
        .await
        .iter()
        .all(|own| own.granted)
    {
        sleep(Duration::from_millis(10)).await;
    }
    let txn = engine.db.begin(TxnOptions::default()).await.unwrap();
    txn.delete(keys_in(&engine, key::table_span(storage)).await.remove(0))
        .unwrap();
    txn.commit().await.unwrap();
    drop(turn);
    assert_eq!(statement.await.unwrap(), "ALTER TABLE");
    assert_eq!(c.first_row("SELECT min(a), count(*) FROM t").await, "2|599");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_table_is_sampled_and_removed_by_jobs() {
    let engine = engine().await;
    let mut c = connect(&engine);
    c.first_row("CREATE TABLE t (id int); INSERT INTO t SELECT generate_series(1, 60000)")
        .await;
    let sampled = "statistics of table postgres.public.t|succeeded";
    c.await_row(&of_job("statistics", "description, state"), sampled)
        .await;
    assert_eq!(
        c.first_row("SELECT reltuples > 50000 FROM pg_class WHERE relname = 't'")
            .await,
        "t"
    );

    c.first_row("DROP TABLE t").await;
    c.await_row(&of_job("removal", "kind"), "removal").await;
    let job = c.first_row(&of_job("removal", "job_id")).await;
    assert!(
        c.sql(&format!("CANCEL JOB {job}"))
            .await
            .starts_with("55000")
    );
    await_keys(&engine, 0).await;
    c.await_row(&of_job("removal", "state"), "succeeded").await;
    c.first_row("UNDROP TABLE t").await;
    assert_eq!(c.first_row("SELECT count(*) FROM t").await, "60000");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_succeeds_only_with_its_rows() {
    let engine = engine().await;
    let (mut c, mut importer) = (connect(&engine), connect(&engine));
    c.first_row("CREATE TABLE t (id int)").await;
    for (control, end, state, count) in [
        ("", "ROLLBACK", "failed", "0"),
        ("", "ROLLBACK TO before; COMMIT", "failed", "0"),
        ("CANCEL", "COMMIT", "cancelled", "0"),
        ("", "COMMIT", "succeeded", "2"),
    ] {
        let copy = "BEGIN; SAVEPOINT before; COPY t FROM STDIN (JOB 't.csv', JOB_ROWS 2)";
        assert!(importer.copy(copy, "1\n2\n").await.ends_with("COPY 2"));
        let running = "import of t.csv into postgres.public.t|running";
        assert_eq!(
            c.first_row(&of_job("import", "description, state")).await,
            running
        );
        if !control.is_empty() {
            let job = c.first_row(&of_job("import", "job_id")).await;
            c.first_row(&format!("{control} JOB {job}")).await;
        }
        importer.sql(end).await;
        c.await_row(&of_job("import", "state"), state).await;
        assert_eq!(c.first_row("SELECT count(*) FROM t").await, count);
    }
}
