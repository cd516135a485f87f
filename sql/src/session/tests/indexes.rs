//! Partial and expression indexes change no answer, and their errors show the key.

use super::{connect, engine};

/// Each serves as the predicate of an index and as the condition of a query.
const TESTS: &[&str] = &[
    "a = 1",
    "a <> 1",
    "a < 1",
    "a <= 1::int8",
    "1 < a",
    "a >= 2",
    "a > 0.5",
    "a IN (1, 2)",
    "a IN (2, NULL)",
    "a NOT IN (1, 2)",
    "a IS NULL",
    "a IS NOT NULL",
    "NOT (a + 1 = 2)",
    "coalesce(a, 0) = 0",
    "b",
    "NOT b",
    "b = false",
    "b IS TRUE",
    "b IS NOT TRUE",
    "b IS NOT NULL",
    "t = 'x'",
    "t IN ('x', 'y')",
    "t > 'x'",
    "t IS NOT NULL",
    "a = 1 OR b",
    "a = 1 AND b",
    "a = 2 OR (a = 1 AND t = 'x')",
];

#[tokio::test(flavor = "multi_thread")]
async fn a_partial_index_is_read_only_if_it_has_all_rows_of_the_query() {
    let engine = engine().await;
    let mut c = connect(&engine);
    c.sql(
        "CREATE TABLE t AS SELECT a, b, t::varchar(5) FROM unnest(ARRAY[0, 1, 2, 3, NULL]) a, \
         unnest(ARRAY[true, false, NULL]) b, unnest(ARRAY['w', 'x', 'y', NULL]) t",
    )
    .await;
    let query = |condition: &str| format!("SELECT count(*) FROM t WHERE {condition}");
    let mut counts = Vec::new();
    for condition in TESTS {
        counts.push(c.sql(&query(condition)).await);
    }
    let mut used_for_others = Vec::new();
    for predicate in TESTS {
        c.sql(&format!("CREATE INDEX i ON t (abs(a)) WHERE {predicate}"))
            .await;
        for (condition, count) in TESTS.iter().zip(&counts) {
            let query = query(condition);
            assert_eq!(&c.sql(&query).await, count, "{condition} on {predicate}");
            let is_used = c.sql(&format!("EXPLAIN {query}")).await.contains("using i");
            if condition == predicate {
                assert!(is_used, "{predicate}");
            } else if is_used {
                used_for_others.push((*condition, *predicate));
            }
        }
        c.sql("DROP INDEX i").await;
    }
    for implication in [
        ("a = 1", "a IN (1, 2)"),
        ("a < 1", "a <= 1::int8"),
        ("a IN (1, 2)", "a IS NOT NULL"),
        ("b = false", "NOT b"),
        ("t = 'x'", "t IN ('x', 'y')"),
        ("a = 1 AND b", "a = 1 OR b"),
        ("a = 2 OR (a = 1 AND t = 'x')", "a IN (1, 2)"),
    ] {
        assert!(used_for_others.contains(&implication), "{implication:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_is_reported_with_the_key_expressions() {
    let engine = engine().await;
    let mut c = connect(&engine);
    c.sql("CREATE TABLE t (a int, \"B\" varchar(5)); INSERT INTO t VALUES (1, 'x'), (1, 'X')")
        .await;
    let create = "CREATE UNIQUE INDEX i ON t ((a + 1), lower(\"B\"))";
    let key = "Key ((a + 1), lower(\"B\"::text))=(2, x)";
    assert_eq!(
        c.copy(create, "").await,
        format!("23505 could not create unique index \"i\" / {key} is duplicated.")
    );
    c.sql(&format!("DELETE FROM t WHERE \"B\" = 'X'; {create}"))
        .await;
    assert_eq!(
        c.copy("COPY t FROM STDIN", "1\tX\n")
            .await
            .split(" / ")
            .nth(1),
        Some(&*format!("{key} already exists."))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_of_several_batches_may_exchange_its_keys() {
    let mut c = connect(&engine().await);
    // A batch has 8,192 rows of a table with seven indexes.
    c.first_row(
        "CREATE TABLE t (id int PRIMARY KEY, u int UNIQUE, n int);
         DO $$ BEGIN FOR i IN 1..5 LOOP CREATE INDEX ON t (n) WHERE n < 0; END LOOP; END $$;
         INSERT INTO t SELECT g, g, g FROM generate_series(1, 9000) g",
    )
    .await;
    let rows = |condition| format!("SELECT count(*) FROM t WHERE {condition}");
    for (change, result) in [
        ("id = id + 1", "id = n + 1"),
        ("u = 9001 - u", "u = 9001 - n AND u > 0"),
        ("id = -id", "id = -n - 1"),
    ] {
        c.check(&format!("UPDATE t SET {change}"), "UPDATE 9000")
            .await;
        assert_eq!(c.first_row(&rows(result)).await, "9000", "{change}");
    }
    let in_steps = "WITH none AS (DELETE FROM t WHERE n < 0) UPDATE t SET id = id + 1";
    c.check(in_steps, "UPDATE 9000").await;
    assert_eq!(c.first_row(&rows("id = -n")).await, "9000");
    let collision = c.sql("UPDATE t SET u = -(u % 8999)").await;
    assert!(collision.starts_with("23505"), "{collision}");
    assert_eq!(c.first_row(&rows("u > 0")).await, "9000");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upsert_of_several_batches_acts_as_one() {
    let mut c = connect(&engine().await);
    c.first_row(
        "CREATE TABLE t (id int PRIMARY KEY, u int UNIQUE, n bigint);
         DO $$ BEGIN FOR i IN 1..5 LOOP CREATE INDEX ON t (n) WHERE n < 0; END LOOP; END $$",
    )
    .await;
    let insert = |id, action| {
        format!(
            "INSERT INTO t SELECT {id}, {id}, 0 FROM generate_series(1, 9000) g ON CONFLICT (id) DO {action}"
        )
    };
    c.check(&insert("g % 8500", "NOTHING"), "INSERT 0 8500")
        .await;
    let twice = c.sql(&insert("g % 8600", "UPDATE SET n = 1")).await;
    assert!(twice.starts_with("21000"), "{twice}");
    // The subquery of the second batch does not see the first.
    let counting = "UPDATE SET n = 1 + (SELECT n FROM t first WHERE id = 1)";
    c.check(&insert("g", counting), "INSERT 0 9000").await;
    let totals = "SELECT count(*) || ' ' || sum(n) FROM t";
    assert_eq!(c.first_row(totals).await, "9001 8499");
}
