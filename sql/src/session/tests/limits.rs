//! Limits on key size, column count and name length, and the hidden row ids of tables without a primary key.

use std::fmt::Write;
use std::sync::Arc;

use pontoon_engine::{Engine, EngineConfig};
use pontoon_kv::Db;
use tokio::runtime::Handle;

use super::{Client, connect, engine};

async fn assert_key_too_long(c: &mut Client, sql: &str, copy_data: &str, index: &str) {
    let output = c.copy(sql, copy_data).await;
    let expected = format!("exceeds maximum 65471 for index \"{index}\" / Index row references");
    assert!(
        output.starts_with("54000 index row size ") && output.contains(&expected),
        "{sql}: {}",
        output.chars().take(200).collect::<String>()
    );
}

/// As in PostgreSQL, dropped columns count, and the number is checked before the names.
#[tokio::test(flavor = "multi_thread")]
async fn no_statement_gives_a_table_more_than_1600_columns() {
    let engine = engine().await;
    let mut c = connect(&engine);
    let columns: Vec<_> = (1..=1_600).map(|i| format!("c{i} int")).collect();
    let columns = columns.join(", ");
    c.sql(&format!("CREATE TABLE t ({columns})")).await;
    c.sql("ALTER TABLE t DROP COLUMN c5").await;
    for sql in [
        "ALTER TABLE t ADD COLUMN x int".to_owned(),
        format!("CREATE TABLE u ({columns}, c1 int)"),
        format!("CREATE TABLE u ({columns}, LIKE t)"),
        format!("CREATE TABLE u AS SELECT {}1", "1, ".repeat(1_600)),
    ] {
        let output = c.copy(&sql, "").await;
        let start: String = output.chars().take(80).collect();
        assert!(start.starts_with("54011 "), "{start}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_write_refuses_values_too_long_for_an_index() {
    let engine = engine().await;
    let mut c = connect(&engine);
    c.sql("CREATE TABLE t (k text PRIMARY KEY, v text); CREATE INDEX ON t (v)")
        .await;
    c.sql("INSERT INTO t VALUES ('a', 'b')").await;
    let long = "repeat('x', 70000)";
    let bulk = format!("SELECT {long} || i, 'c' FROM generate_series(1, 40) i");
    let key = format!("{}\tc\n", "x".repeat(70_000));
    for (sql, copy_data, index) in [
        (format!("INSERT INTO t VALUES ({long}, 'c')"), "", "t_pkey"),
        (format!("INSERT INTO t VALUES ('c', {long})"), "", "t_v_idx"),
        (format!("INSERT INTO t {bulk}"), "", "t_pkey"),
        (
            format!("INSERT INTO t VALUES ({long}, 'c') ON CONFLICT (k) DO UPDATE SET v = 'd'"),
            "",
            "t_pkey",
        ),
        (
            format!("INSERT INTO t VALUES ('a') ON CONFLICT (k) DO UPDATE SET v = {long}"),
            "",
            "t_v_idx",
        ),
        (format!("UPDATE t SET k = {long}"), "", "t_pkey"),
        (format!("UPDATE t SET v = {long}"), "", "t_v_idx"),
        ("COPY t FROM STDIN".into(), key.as_str(), "t_pkey"),
    ] {
        assert_key_too_long(&mut c, &sql, copy_data, index).await;
    }
    c.check("SELECT * FROM t", "a|b\nSELECT 1").await;
    c.sql(&format!("CREATE TABLE u AS SELECT {long} AS v"))
        .await;
    assert_key_too_long(&mut c, "CREATE INDEX w ON u (v)", "", "w").await;
    assert_key_too_long(&mut c, "CREATE UNIQUE INDEX w ON u (v DESC)", "", "w").await;
    assert_key_too_long(&mut c, "ALTER TABLE u ADD PRIMARY KEY (v)", "", "u_pkey").await;
    c.check("SELECT length(v) FROM u", "70000\nSELECT 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lookups_accept_values_too_long_for_an_index() {
    let engine = engine().await;
    let mut c = connect(&engine);
    c.sql("CREATE TABLE t (k text PRIMARY KEY, v text); CREATE INDEX ON t (v)")
        .await;
    c.sql("INSERT INTO t VALUES ('a', 'a'), ('z', 'z')").await;
    c.sql("CREATE TABLE u AS SELECT repeat('x', 70000) AS v UNION ALL SELECT 'z'")
        .await;
    let long = "repeat('x', 70000)";
    for column in ["k", "v"] {
        for (condition, found) in [
            (format!("{column} = {long}"), ""),
            (format!("{column} IN ({long}, 'a', {long} || 'y')"), "a\n"),
            (format!("{column} > {long}"), "z\n"),
            (format!("{column} <= {long}"), "a\n"),
            (format!("{column} BETWEEN {long} AND {long} || 'y'"), ""),
            (format!("{column} IN (SELECT v FROM u)"), "z\n"),
        ] {
            let count = found.lines().count();
            let sql = format!("SELECT {column} FROM t WHERE {condition}");
            c.check(&sql, &format!("{found}SELECT {count}")).await;
        }
        let sql = format!("SELECT t.k FROM u JOIN t ON t.{column} = u.v");
        c.check(&sql, "z\nSELECT 1").await;
        c.check(
            &format!("DELETE FROM t WHERE {column} = {long}"),
            "DELETE 0",
        )
        .await;
        let sql = format!("SELECT k FROM t WHERE {column} = {long} FOR UPDATE");
        c.check(&sql, "SELECT 0").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_longest_keys_can_be_changed_and_deleted() {
    let engine = engine().await;
    let mut c = connect(&engine);
    c.sql("CREATE TABLE t (k text PRIMARY KEY, v int)").await;
    // The limit of 65,471 bytes includes 11 of key prefix and terminator, whose zero bytes are escaped to
    // two.
    for letters in 65_440..65_480 {
        let output = c
            .sql(&format!("INSERT INTO t VALUES (repeat('x', {letters}), 1)"))
            .await;
        if output.starts_with("54000") {
            assert!(letters > 65_450, "{output}");
            break;
        }
        assert!(letters < 65_470, "{output}");
    }
    assert!(c.sql("UPDATE t SET v = 2").await.starts_with("UPDATE "));
    assert!(c.sql("DELETE FROM t").await.starts_with("DELETE "));
    c.check("SELECT count(*) FROM t", "0\nSELECT 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn overlong_identifiers_are_truncated_with_a_notice() {
    let engine = engine().await;
    let mut c = connect(&engine);
    let (long, cut) = ("x".repeat(10_000), "x".repeat(63));
    let notice = format!("Notice: 42622 identifier \"{long}\" will be truncated to \"{cut}\"");
    c.check(
        &format!("CREATE TABLE {long} (a int)"),
        &format!("CREATE TABLE\n{notice}"),
    )
    .await;
    c.check(
        &format!("SELECT count(*) FROM \"{long}\""),
        &format!("0\nSELECT 1\n{notice}"),
    )
    .await;
    c.check(&format!("SELECT count(*) FROM {cut}"), "0\nSELECT 1")
        .await;
    let string = format!("SELECT length('{long}')");
    c.check(&string, "10000\nSELECT 1").await;
}

/// Two engines on one store stand for two nodes. Their row ids come from the timestamp oracle, so they are
/// unique across both and ascend in insertion order.
#[tokio::test(flavor = "multi_thread")]
async fn rows_without_a_key_never_replace_each_other() {
    let db = Db::in_memory();
    let one = super::open_engine(db.clone(), EngineConfig::default());
    let one = one.await.unwrap();
    let two = super::open_engine(db, EngineConfig::default())
        .await
        .unwrap();
    connect(&one).sql("CREATE TABLE t (a int)").await;
    let insert = |engine: &Arc<Engine>| {
        let (engine, runtime) = (Arc::clone(engine), Handle::current());
        let work = move || {
            runtime.block_on(async {
                let (mut c, mut output) = (connect(&engine), String::new());
                for _ in 0..5 {
                    let sql = "INSERT INTO t SELECT i FROM generate_series(1, 2000) i";
                    writeln!(output, "{}", c.sql(sql).await).unwrap();
                }
                output
            })
        };
        // Both at the same time.
        tokio::task::spawn_blocking(work)
    };
    let output = tokio::join!(insert(&one), insert(&two));
    let expected = "INSERT 0 2000\n".repeat(5);
    assert_eq!(output.0.unwrap(), expected);
    assert_eq!(output.1.unwrap(), expected);
    let mut c = connect(&one);
    c.check("SELECT count(*) FROM t", "20000\nSELECT 1").await;
    c.sql("TRUNCATE t").await;
    for (n, engine) in [&one, &two, &one, &two].into_iter().enumerate() {
        let sql = format!("INSERT INTO t VALUES ({n}0), ({n}1); INSERT INTO t VALUES ({n}2)");
        connect(engine).sql(&sql).await;
    }
    let all = "0\n1\n2\n10\n11\n12\n20\n21\n22\n30\n31\n32\nSELECT 12";
    c.check("SELECT a FROM t", all).await;
}
