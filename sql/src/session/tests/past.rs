//! Historical reads: AS OF SYSTEM TIME, exported snapshots, UNDROP TABLE and `pontoon_diff`.

use std::time::Duration;

use super::{connect, engine};

/// A timestamp with a short idle period on either side.
pub(super) async fn a_quiet_moment(client: &mut super::Client) -> String {
    let quiet = || tokio::time::sleep(Duration::from_millis(60));
    quiet().await;
    let now = client.sql("SELECT clock_timestamp()").await;
    quiet().await;
    now.lines().next().unwrap_or_default().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn as_of_system_time_reads_old_rows_and_schemas() {
    let engine = engine().await;
    let mut client = connect(&engine);
    client
        .sql("CREATE TABLE stock (id int PRIMARY KEY, n int); INSERT INTO stock VALUES (1, 10), (2, 5)")
        .await;
    let then = a_quiet_moment(&mut client).await;
    client
        .sql("UPDATE stock SET n = 11 WHERE id = 1; DELETE FROM stock WHERE id = 2")
        .await;
    client.sql("ALTER TABLE stock ADD COLUMN note text").await;
    client.sql("CREATE TABLE later (id int)").await;
    a_quiet_moment(&mut client).await;
    let as_of = format!("AS OF SYSTEM TIME '{then}'");
    let all = format!("SELECT * FROM stock {as_of} ORDER BY id");
    for _ in 0..2 {
        client
            .check("SELECT * FROM stock", "1|11|NULL\nSELECT 1")
            .await;
        client.check(&all, "1|10\n2|5\nSELECT 2").await;
        let aliased = format!("SELECT s.n FROM stock AS s {as_of} WHERE s.n > 5");
        client.check(&aliased, "10\nSELECT 1").await;
    }
    for now in ["now()", "'-1us'", "interval '0'"] {
        let sql = format!("SELECT n FROM stock AS OF SYSTEM TIME {now}");
        client.check(&sql, "11\nSELECT 1").await;
    }
    let sql = "SELECT n FROM stock AS OF SYSTEM TIME $1 WHERE id = $2";
    let found = client.prepared(sql, &[&then, "1"]).await.unwrap();
    assert_eq!(found, ["10", "SELECT 1"]);

    // Historical rows can be copied to a new table, even after the old one is dropped.
    let keep = format!("CREATE TABLE kept AS SELECT id, n FROM stock {as_of} WHERE n < 10");
    client.check(&keep, "SELECT 1").await;
    client.check("SELECT * FROM kept", "2|5\nSELECT 1").await;
    client.sql("DROP TABLE stock").await;
    let keep = format!("CREATE TABLE stock AS SELECT * FROM stock {as_of}");
    client.check(&keep, "SELECT 2").await;
    client
        .check("SELECT * FROM stock ORDER BY id", "1|10\n2|5\nSELECT 2")
        .await;

    // A whole transaction, also after the table is gone.
    client.sql("DROP TABLE stock").await;
    client.check(&format!("BEGIN {as_of}"), "BEGIN").await;
    client
        .check("SELECT count(*) FROM stock", "2\nSELECT 1")
        .await;
    client
        .check("SELECT sum(n) FROM stock", "15\nSELECT 1")
        .await;
    let unknown = "42P01 relation \"later\" does not exist";
    client.check("SELECT * FROM later", unknown).await;
    client.check("ROLLBACK", "ROLLBACK").await;
    client
        .sql("BEGIN; SET TRANSACTION AS OF SYSTEM TIME '-1us'")
        .await;
    client
        .check("SELECT count(*) FROM later", "0\nSELECT 1")
        .await;
    client.check("COMMIT", "COMMIT").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn execute_honours_as_of_system_time_in_a_prepared_statement() {
    let mut client = connect(&engine().await);
    client.sql("CREATE TABLE t AS SELECT 1 AS n").await;
    let then = a_quiet_moment(&mut client).await;
    client.sql("UPDATE t SET n = 2").await;
    let sql = format!("SELECT n FROM t AS OF SYSTEM TIME '{then}'");
    client.0.prepare("p", &sql, &[]).await.unwrap();
    client.0.finish().await.unwrap();
    client.check("EXECUTE p", "1\nSELECT 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_query_of_the_past_has_the_columns_of_its_time() {
    let engine = engine().await;
    let mut client = connect(&engine);
    client
        .sql("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 10)")
        .await;
    let then = a_quiet_moment(&mut client).await;
    for change in [
        "ALTER TABLE t ADD note text",
        "ALTER TABLE t ALTER id TYPE text",
        "ALTER TABLE t DROP n",
        "DROP TABLE t",
    ] {
        client.sql(change).await;
        let sql = format!("SELECT *, n FROM t AS OF SYSTEM TIME '{then}' WHERE id = $1");
        assert_eq!(
            client.prepared(&sql, &["1"]).await.unwrap(),
            ["1|10|10", "SELECT 1"],
            "{change}"
        );
    }
    let future = client
        .prepared("SELECT 1 FROM pg_class AS OF SYSTEM TIME '1 day'", &[])
        .await;
    assert_eq!(future.unwrap_err().state.code(), "22023");
}

#[tokio::test(flavor = "multi_thread")]
async fn as_of_system_time_refuses_writes_and_invalid_uses() {
    let engine = engine().await;
    let mut client = connect(&engine);
    client.sql("CREATE TABLE t (id int PRIMARY KEY)").await;
    a_quiet_moment(&mut client).await;
    let begin = "BEGIN AS OF SYSTEM TIME '-1us'";
    for (sql, what) in [
        ("INSERT INTO t VALUES (1)", "INSERT"),
        ("SELECT * FROM t FOR UPDATE", "SELECT FOR UPDATE"),
        ("CREATE TABLE u (id int)", "CREATE TABLE"),
    ] {
        client.check(begin, "BEGIN").await;
        let refused = format!("25006 cannot execute {what} in a read-only transaction");
        client.check(sql, &refused).await;
        client.sql("ROLLBACK").await;
    }
    client.check(begin, "BEGIN").await;
    let refused = "25006 a transaction AS OF SYSTEM TIME cannot be READ WRITE";
    client.check("SET TRANSACTION READ WRITE", refused).await;
    client.sql("ROLLBACK").await;

    let insert = client.sql("INSERT INTO t SELECT * FROM t AS OF SYSTEM TIME '-1s'");
    assert!(
        insert
            .await
            .starts_with("0A000 AS OF SYSTEM TIME in this statement")
    );
    let part = client.sql("SELECT * FROM (SELECT * FROM t AS OF SYSTEM TIME '-1s') u");
    assert!(part.await.starts_with("0A000 AS OF SYSTEM TIME for a part"));
    client.sql("BEGIN").await;
    let inside = client.sql("SELECT * FROM t AS OF SYSTEM TIME '-1s'").await;
    assert!(inside.starts_with("25001"), "{inside}");
    client.sql("ROLLBACK").await;
    for (when, why) in [
        ("'1 hour'", "22023 AS OF SYSTEM TIME is in the future"),
        ("'-1 hour'", "22023 the database did not exist at that time"),
        ("'soon'", "22023 AS OF SYSTEM TIME: invalid time \"soon\""),
        ("NULL::text", "22023 AS OF SYSTEM TIME must not be null"),
        (
            "5",
            "22023 AS OF SYSTEM TIME must be a timestamp or an interval",
        ),
    ] {
        let found = client
            .sql(&format!("SELECT * FROM t AS OF SYSTEM TIME {when}"))
            .await;
        assert!(found.starts_with(why), "{found}");
    }
    // `of` still works as an alias.
    client.check("SELECT * FROM t AS of", "SELECT 0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exported_snapshot_can_be_imported() {
    let engine = engine().await;
    let (mut one, mut other) = (connect(&engine), connect(&engine));
    one.sql("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
        .await;
    one.sql("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    let exported = one.sql("SELECT pg_export_snapshot()").await;
    let name = exported.lines().next().unwrap();
    other.sql("INSERT INTO t VALUES (2)").await;
    let set = format!("SET TRANSACTION SNAPSHOT '{name}'");
    other
        .check("BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY", "BEGIN")
        .await;
    other.check(&set, "SET").await;
    other.check("SELECT count(*) FROM t", "1\nSELECT 1").await;
    let late = "25001 SET TRANSACTION SNAPSHOT must be called before any query";
    other.check(&set, late).await;
    other.sql("ROLLBACK AND CHAIN").await;
    other.check("SELECT count(*) FROM t", "2\nSELECT 1").await;
    other.sql("ROLLBACK").await;
    other.check("SELECT count(*) FROM t", "2\nSELECT 1").await;
    // A read-write transaction sees the same snapshot, and conflicts with later writes.
    for (write, outcome) in [
        ("INSERT INTO t SELECT count(*) + 2 FROM t", "INSERT 0 1"),
        ("INSERT INTO t VALUES (2)", "40001"),
    ] {
        other.sql("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
        other.check(&set, "SET").await;
        other.check("SELECT count(*) FROM t", "1\nSELECT 1").await;
        let wrote = other.sql(write).await;
        assert!(wrote.starts_with(outcome), "{wrote}");
        other.sql("COMMIT").await;
    }
    other.check("SELECT * FROM t", "1\n2\n3\nSELECT 3").await;
    other.sql("BEGIN READ ONLY").await;
    let bad = "22023 invalid snapshot identifier: \"00000003-0000001B-2\"";
    other
        .check("SET TRANSACTION SNAPSHOT '00000003-0000001B-2'", bad)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn undrop_restores_a_table_into_its_renamed_schema() {
    let engine = engine().await;
    let mut client = connect(&engine);
    client
        .sql("CREATE SCHEMA a; CREATE TABLE a.t (n int); INSERT INTO a.t VALUES (1)")
        .await;
    client.check("DROP TABLE a.t", "DROP TABLE").await;
    client
        .check("ALTER SCHEMA a RENAME TO b", "ALTER SCHEMA")
        .await;
    client.check("UNDROP TABLE a.t", "UNDROP TABLE").await;
    client
        .check("ALTER TABLE b.t ADD CHECK (n > 0)", "ALTER TABLE")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn undrop_restores_rows_indexes_and_constraints() {
    let engine = engine().await;
    let mut client = connect(&engine);
    client
        .sql(
            "CREATE TABLE stock (id serial PRIMARY KEY, name text UNIQUE, n int CHECK (n >= 0)); \
             INSERT INTO stock (name, n) VALUES ('a', 1), ('b', 2); \
             CREATE INDEX by_n ON stock (n); ALTER TABLE stock RENAME TO goods",
        )
        .await;
    let existed = "42P07 relation \"goods\" already exists";
    let again = client.sql("UNDROP TABLE goods").await;
    assert!(again.starts_with(existed), "{again}");
    client.check("DROP TABLE goods", "DROP TABLE").await;
    let none = client.sql("UNDROP TABLE stock").await;
    assert!(
        none.starts_with("42P01 table \"stock\" does not exist"),
        "{none}"
    );
    client.sql("BEGIN; UNDROP TABLE goods; ROLLBACK").await;
    let after_rollback = client.sql("SELECT * FROM goods").await;
    assert!(after_rollback.starts_with("42P01"), "{after_rollback}");
    client
        .check("UNDROP TABLE public.goods", "UNDROP TABLE")
        .await;
    client
        .sql("INSERT INTO goods (name, n) VALUES ('c', 3)")
        .await;
    client
        .check(
            "SELECT id > 2, name FROM goods WHERE n >= 2 ORDER BY n",
            "f|b\nt|c\nSELECT 2",
        )
        .await;
    for (write, refused) in [
        ("INSERT INTO goods (name) VALUES ('a')", "23505"),
        ("UPDATE goods SET n = -1", "23514"),
    ] {
        let output = client.sql(write).await;
        assert!(output.starts_with(refused), "{output}");
    }
    client.check("DROP TABLE goods", "DROP TABLE").await;
    client
        .sql("CREATE TABLE other (n int); CREATE INDEX by_n ON other (n)")
        .await;
    let taken = client.sql("UNDROP TABLE goods").await;
    assert!(
        taken.starts_with("42P07 relation \"by_n\" already exists"),
        "{taken}"
    );
    client.check("DROP TABLE other", "DROP TABLE").await;
    client.check("UNDROP TABLE goods", "UNDROP TABLE").await;
    client
        .check("SELECT count(*) FROM goods", "3\nSELECT 1")
        .await;
    client.sql("ALTER TABLE goods RENAME TO wares").await;
    let after_rename = client.sql("UNDROP TABLE goods").await;
    assert!(
        after_rename.starts_with("42P01 table \"goods\" does not exist"),
        "{after_rename}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn pontoon_diff_lists_changes_between_two_timestamps() {
    let engine = engine().await;
    let mut client = connect(&engine);
    client
        .sql("CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'c')")
        .await;
    let then = a_quiet_moment(&mut client).await;
    client
        .sql("UPDATE t SET v = 'B' WHERE id = 2; UPDATE t SET v = v; DELETE FROM t WHERE id = 3; INSERT INTO t VALUES (4, NULL)")
        .await;
    a_quiet_moment(&mut client).await;
    let changed = "update|{\"v\": \"b\", \"id\": 2}|{\"v\": \"B\", \"id\": 2}\n\
                   delete|{\"v\": \"c\", \"id\": 3}|NULL\n\
                   insert|NULL|{\"v\": null, \"id\": 4}\nSELECT 3";
    let diff = format!("SELECT * FROM pontoon_diff('t', '{then}', now())");
    client.check(&diff, changed).await;
    let since = format!("SELECT change FROM pontoon_diff('t', '{then}')");
    client
        .check(&since, "update\ndelete\ninsert\nSELECT 3")
        .await;
    let before = format!("SELECT count(*) FROM pontoon_diff('t', '{then}', '{then}')");
    client.check(&before, "0\nSELECT 1").await;
}
