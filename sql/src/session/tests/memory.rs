//! Queries under a memory limit: failing, spilling, streaming, and the effect on concurrent queries. Also
//! checks that errors keep their SQLSTATE through joins.

use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use pontoon_engine::{Engine, EngineConfig};
use pontoon_kv::Db;

use super::{Client, connect};

const MIB: usize = 1 << 20;

/// A new engine with `memory_bytes` of query memory. It has not learnt table sizes from earlier queries, which
/// would change the plans.
async fn with_memory(db: &Db, memory_bytes: usize) -> std::sync::Arc<Engine> {
    let config = EngineConfig {
        memory_bytes,
        ..EngineConfig::default()
    };
    super::open_engine(db.clone(), config).await.unwrap()
}

/// `l(v)` from 0 to 599, `r(w, pad)` from 300 to 10,299 and `s(k)` from -600 to -1, with 3 MB in `r`.
async fn three_tables(db: &Db) {
    let mut client = connect(&with_memory(db, 512 * MIB).await);
    for sql in [
        "CREATE TABLE l AS SELECT v FROM generate_series(0, 599) v",
        "CREATE TABLE r AS SELECT w, repeat('x', 300) pad FROM generate_series(300, 10299) w",
        "CREATE TABLE s AS SELECT k FROM generate_series(-600, -1) k",
    ] {
        assert!(client.sql(sql).await.starts_with("SELECT"), "{sql}");
    }
}

/// A WITH that makes a table look small, so that a join holds it in memory.
fn underestimated(table: &str) -> String {
    format!("WITH {table} AS (SELECT * FROM {table} WHERE w * 0 = 0)")
}

/// Non-equi joins and their row counts. Between `l` and `r`, 44,850 pairs match; 301 rows of `l` and 9,701 of
/// `r` are unmatched.
const NON_EQUI_JOINS: &[(&str, u32)] = &[
    ("l JOIN r ON l.v > r.w", 44_850),
    ("l LEFT JOIN r ON l.v > r.w", 45_151),
    ("l RIGHT JOIN r ON l.v > r.w", 54_551),
    ("l FULL JOIN r ON l.v > r.w", 54_852),
    // Nested joins: the inner one emits its unmatched rows only once, so executing it again would lose them.
    ("l LEFT JOIN (r FULL JOIN s ON w = k) ON l.v > r.w", 45_151),
    ("l RIGHT JOIN (r FULL JOIN s ON w = k) ON l.v > r.w", 55_151),
    ("l FULL JOIN (r LEFT JOIN s ON w = k) ON l.v > r.w", 54_852),
    (
        "l RIGHT JOIN (SELECT * FROM r WHERE NOT EXISTS (SELECT FROM s WHERE k = w)) r ON l.v > r.w",
        54_551,
    ),
];

#[tokio::test(flavor = "multi_thread")]
async fn non_equi_joins_are_correct_in_memory_and_on_disk() {
    let db = Db::in_memory();
    three_tables(&db).await;
    for (join, rows) in NON_EQUI_JOINS {
        let sql = format!(
            "{} SELECT count(*), max(length(r.pad)) FROM {join}",
            underestimated("r")
        );
        let correct = format!("{rows}|300\nSELECT 1");
        let mut client = connect(&with_memory(&db, 512 * MIB).await);
        client.check(&sql, &correct).await;
        let mut client = connect(&with_memory(&db, 2 * MIB).await);
        client.check(&sql, &correct).await;
    }
}

/// DataFusion's join can lose the unmatched rows of `l` if memory runs out at its last input batch.
#[tokio::test(flavor = "multi_thread")]
async fn outer_joins_of_numbers_lose_no_rows_when_memory_is_short() {
    let db = Db::in_memory();
    three_tables(&db).await;
    // Two batches of 0.7 MB.
    let names: Vec<_> = (0..10).map(|number| format!("c{number}")).collect();
    let (columns, sum) = (names.join(", 1::int8 "), names.join(" + "));
    let create =
        format!("CREATE TABLE n AS SELECT w, 1::int8 {columns} FROM generate_series(300, 16683) w");
    let mut client = connect(&with_memory(&db, 512 * MIB).await);
    client.check(&create, "SELECT 16384").await;
    for (kind, rows) in [("LEFT", 45_151), ("FULL", 61_236)] {
        let sql = format!(
            "{} SELECT count(*), max({sum}) FROM l {kind} JOIN n ON l.v > n.w",
            underestimated("n")
        );
        let mut client = connect(&with_memory(&db, 512 * MIB).await);
        client.check(&sql, &format!("{rows}|10\nSELECT 1")).await;
        let mut client = connect(&with_memory(&db, MIB).await);
        client.check(&sql, &format!("{rows}|10\nSELECT 1")).await;
    }
}

/// Reserves all the memory that an unbounded sort could.
fn hog(engine: &Engine) -> MemoryReservation {
    let pool = std::sync::Arc::clone(engine.node_resources.task_context().memory_pool());
    let sort = MemoryConsumer::new("sort").with_can_spill(true);
    let sort = sort.register(&pool);
    while sort.try_grow(64 << 10).is_ok() {}
    sort
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_sort_does_not_make_small_queries_fail() {
    let db = Db::in_memory();
    three_tables(&db).await;
    let engine = with_memory(&db, 16 * MIB).await;
    let sort = hog(&engine);
    assert!(sort.size() > 8 * MIB);
    let mut client = connect(&engine);
    for (sql, rows) in [
        (
            "SELECT v FROM l ORDER BY v DESC OFFSET 598",
            "1\n0\nSELECT 2",
        ),
        ("SELECT v FROM l ORDER BY v DESC LIMIT 1", "599\nSELECT 1"),
        (
            "SELECT w, length(pad) FROM r ORDER BY w LIMIT 1",
            "300|300\nSELECT 1",
        ),
        ("SELECT count(*) FROM l JOIN r ON v = w", "300\nSELECT 1"),
        (
            "SELECT count(*) FROM l FULL JOIN s ON v > k",
            "360000\nSELECT 1",
        ),
        (
            "SELECT count(*) FROM (SELECT DISTINCT w FROM r) d",
            "10000\nSELECT 1",
        ),
    ] {
        client.check(sql, rows).await;
    }
}

async fn sorted_on_disk(client: &mut Client) -> String {
    client
        .sql(
            "SELECT w, length(pad) FROM r, generate_series(1, 4) ORDER BY pad, w DESC OFFSET 39999",
        )
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn sorts_spill_into_the_data_directory() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store");
    let db = Db::open(&path, pontoon_kv::DbConfig::default())
        .await
        .unwrap();
    three_tables(&db).await;
    let mut client = connect(&with_memory(&db, 2 * MIB).await);
    assert_eq!(sorted_on_disk(&mut client).await, "300|300\nSELECT 1");
    std::fs::remove_dir_all(path.join("scratch")).unwrap();
    assert_eq!(sorted_on_disk(&mut client).await, "300|300\nSELECT 1");
    assert!(path.join("scratch").is_dir());
    let config = EngineConfig {
        memory_bytes: 2 * MIB,
        disk_bytes: MIB as u64,
        ..EngineConfig::default()
    };
    let mut client = connect(&super::open_engine(db.clone(), config).await.unwrap());
    let refused = sorted_on_disk(&mut client).await;
    let expected = "53400 temporary file size exceeds the limit of this node (1024kB)";
    assert!(refused.starts_with(expected), "{refused}");
    db.shutdown().await.unwrap();
}

/// Without disk space each query fails, which shows that it spills.
#[tokio::test(flavor = "multi_thread")]
async fn joins_windows_set_operations_and_ctes_spill() {
    let db = Db::in_memory();
    three_tables(&db).await;
    let without_disk = EngineConfig {
        memory_bytes: 2 * MIB,
        disk_bytes: 0,
        ..EngineConfig::default()
    };
    let mut clients = [
        connect(&with_memory(&db, 2 * MIB).await),
        connect(&super::open_engine(db.clone(), without_disk).await.unwrap()),
    ];
    let wide = "SELECT w, pad || w AS pad FROM r, (VALUES (1), (2)) twice";
    for (query, rows) in [
        (
            format!("SELECT a.pad FROM ({wide}) a JOIN ({wide}) b USING (pad)"),
            40_000,
        ),
        (
            format!("SELECT lag(pad, 15000) OVER (ORDER BY w) FROM ({wide}) a"),
            5_000,
        ),
        (
            format!(
                "SELECT pad || n FROM ({wide}) a, generate_series(1, 3) n EXCEPT ALL SELECT pad || w || 1 FROM r"
            ),
            50_000,
        ),
        (
            format!("WITH a AS MATERIALIZED ({wide}) SELECT pad FROM a"),
            20_000,
        ),
    ] {
        let sql = format!("SELECT count(pad) FROM ({query}) q (pad)");
        clients[0].check(&sql, &format!("{rows}\nSELECT 1")).await;
        let refused = clients[1].sql(&sql).await;
        assert!(refused.starts_with("53400"), "{sql}\n{refused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_keep_their_sqlstate_through_joins() {
    let db = Db::in_memory();
    let engine = with_memory(&db, 512 * MIB).await;
    let mut client = connect(&engine);
    for table in ["a", "b", "c"] {
        let sql =
            format!("CREATE TABLE {table} AS SELECT k, k AS v FROM generate_series(1, 600) k");
        client.check(&sql, "SELECT 600").await;
    }
    for (expression, expected) in [
        ("1 / (v - v)", "22012 division by zero"),
        ("v + 2147483647", "22003 integer out of range"),
        (
            "('x' || v)::int",
            "22P02 invalid input syntax for type integer: \"x1\"",
        ),
    ] {
        let inner = format!("SELECT k, {expression} AS z FROM c");
        for join in [
            format!("b JOIN ({inner}) c USING (k)"),
            format!("a LEFT JOIN (b JOIN ({inner}) c USING (k)) USING (k)"),
            format!(
                "a LEFT JOIN (b LEFT JOIN (a a2 JOIN ({inner}) c USING (k)) USING (k)) USING (k)"
            ),
            format!("a LEFT JOIN (b JOIN ({inner}) c ON b.k < c.k) ON a.k > b.k"),
        ] {
            let sql = format!("SELECT sum(z) FROM {join}");
            client.check(&sql, expected).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_that_run_for_each_row_give_their_memory_back() {
    let mut client = connect(&with_memory(&Db::in_memory(), MIB).await);
    for inner in [
        "SELECT a FROM generate_series(1, n) a JOIN generate_series(1, n) b ON a = b",
        "SELECT a FROM generate_series(1, n) a GROUP BY a",
        "SELECT rank() OVER (ORDER BY a) FROM generate_series(1, n) a",
        "SELECT generate_series(1, n) UNION SELECT 1",
    ] {
        let sql = format!(
            "SELECT sum((SELECT max(a) FROM ({inner}) q (a))) FROM generate_series(1, 300) n"
        );
        client.check(&sql, "45150\nSELECT 1").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn uncorrelated_subqueries_stream_their_input() {
    let db = Db::in_memory();
    three_tables(&db).await;
    let mut client = connect(&with_memory(&db, 4 * MIB).await);
    for (expression, value) in [
        ("(SELECT count(*) FROM l, s)", "360000"),
        ("(SELECT v - k FROM l, s ORDER BY 1 DESC LIMIT 1)", "1199"),
        ("EXISTS (SELECT FROM l, s)", "t"),
        ("-600 IN (SELECT min(v + k) FROM l, s GROUP BY v)", "t"),
        ("cardinality(ARRAY(SELECT DISTINCT v FROM l, s))", "600"),
        (
            "(SELECT count(*) FROM l WHERE v > (SELECT avg(v) FROM l, s))",
            "300",
        ),
    ] {
        let sql = format!("SELECT {expression}");
        client.check(&sql, &format!("{value}\nSELECT 1")).await;
    }
}
