//! Partitioned tables: pruning, and changes of the tree under concurrent transactions.

use super::concurrent::check_invariant;
use super::{connect, engine};

const SCHEMA: &str = "CREATE TABLE p (k int, v text) PARTITION BY RANGE (k); \
                      CREATE TABLE low PARTITION OF p FOR VALUES FROM (0) TO (10); \
                      CREATE TABLE high PARTITION OF p FOR VALUES FROM (10) TO (20); \
                      CREATE TABLE rest PARTITION OF p DEFAULT; \
                      CREATE TABLE loose (k int, v text)";

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_scans_only_the_partitions_that_can_match() {
    let engine = engine().await;
    let mut c = connect(&engine);
    c.try_sql(SCHEMA, "").await.unwrap();
    c.try_sql("PREPARE q (int) AS SELECT * FROM p WHERE k = $1", "")
        .await
        .unwrap();
    for (statement, expected) in [
        ("SELECT * FROM p", "low high rest"),
        ("SELECT * FROM p WHERE k = 10", "high"),
        ("SELECT * FROM p WHERE k >= 0 AND k < 10", "low"),
        ("SELECT * FROM p WHERE k IN (1, 25)", "low rest"),
        ("SELECT * FROM p WHERE k IS NULL", "rest"),
        ("SELECT * FROM p WHERE k = 1 OR v = 'a'", "low high rest"),
        ("DELETE FROM p WHERE k = 3", "low"),
        ("EXECUTE q (12)", "high"),
    ] {
        let plan = c.sql(&format!("EXPLAIN {statement}")).await;
        let scanned = ["low", "high", "rest"]
            .into_iter()
            .filter(|name| plan.contains(&format!("Scan on {name}")));
        assert_eq!(
            Vec::from_iter(scanned).join(" "),
            expected,
            "{statement}\n{plan}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_row_commits_outside_the_bounds_of_its_partition() {
    for statements in [
        [
            "INSERT INTO p VALUES (25)",
            "CREATE TABLE new PARTITION OF p FOR VALUES FROM (20) TO (30)",
        ],
        [
            "INSERT INTO rest VALUES (25)",
            "ALTER TABLE p ATTACH PARTITION loose FOR VALUES FROM (20) TO (30)",
        ],
        [
            "INSERT INTO loose VALUES (1)",
            "ALTER TABLE p ATTACH PARTITION loose FOR VALUES FROM (20) TO (30)",
        ],
    ] {
        // Pruning misses a row that is in the wrong partition.
        let holds = "SELECT count(*) = (SELECT count(*) FROM p WHERE k = 1) + (SELECT count(*) FROM p WHERE k = 25) \
                     FROM p";
        check_invariant(SCHEMA, statements, holds).await;
    }
}
