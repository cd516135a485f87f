//! Queries in several stages on three nodes: what their exchanges carry, the features that they meet, and their end.

use pontoon_sqllogictest::wire::Client;

use crate::{Nodes, connect, spread, text};

const THREE_JOINS: &str = "SELECT c.g, count(*), sum(a.id) FROM t a JOIN t b ON b.id = a.r JOIN t c ON c.id = b.r \
                           FULL JOIN t d ON d.r = c.g GROUP BY 1 ORDER BY 1";

/// The stages of a query, whose answer must be that of one node.
#[track_caller]
fn stages(client: &mut Client, sql: &str) -> String {
    let alone = text(client, &format!("SET pontoon.distribute = off; {sql}"));
    assert_eq!(
        text(client, &format!("SET pontoon.distribute = on; {sql}")),
        alone,
        "{sql}"
    );
    let plan = text(client, &format!("EXPLAIN (ANALYZE, DIST) {sql}"));
    assert!(
        !plan.contains("No plan fragments") && !plan.contains("instead"),
        "{plan}"
    );
    plan
}

/// The rows that all tasks have sent to other tasks.
fn sent_rows(plan: &str) -> u64 {
    let parts = plan
        .split([';', '\n'])
        .filter(|part| part.contains(" sent in "));
    parts
        .map(|part| {
            part.split_whitespace()
                .next()
                .unwrap()
                .parse::<u64>()
                .unwrap()
        })
        .sum()
}

fn check_exchanges(client: &mut Client) {
    let plan = stages(client, THREE_JOINS);
    assert_eq!(plan.matches("shuffled to 3 nodes").count(), 7, "{plan}");
    // The keys of the small side reach the scan of the large one, also through a further shuffle.
    for (large, key) in [
        ("t", "r"),
        ("t", "name"),
        ("(SELECT r, count(*) AS id FROM t GROUP BY 1)", "r"),
    ] {
        let sql = format!(
            "SELECT count(*), sum(b.id) FROM t a JOIN {large} b USING ({key}) WHERE a.g = 7"
        );
        // A task sends all rows if a busy machine delays the keys.
        assert!(
            (0..5).any(|_| (60..2_000).contains(&sent_rows(&stages(client, &sql)))),
            "{}",
            stages(client, &sql)
        );
    }
    for (sql, title) in [
        (
            "SELECT count(*) FROM t WHERE at < now() - interval '1 day'",
            "Aggregate over t",
        ),
        (
            "SELECT round(n), count(*) FROM t GROUP BY n ORDER BY 1",
            "Groups merged",
        ),
        (
            "SELECT g, count(DISTINCT n) FROM t GROUP BY 1 ORDER BY 1",
            "Aggregate over shuffled rows",
        ),
        (
            "SELECT count(*) FROM t a JOIN t b ON a.r = b.r WHERE a.g = 7 AND a.id + 0 = 7",
            "a join of shuffled rows",
        ),
        (
            "SELECT count(*) FROM t a LEFT JOIN t b ON a.r = b.r WHERE a.g < 0",
            "a join of shuffled rows",
        ),
        (
            "SELECT count(*), sum(id) FROM parted WHERE id > 10",
            "Aggregate over low, high",
        ),
    ] {
        let plan = stages(client, sql);
        assert!(plan.contains(title), "{plan}");
    }
}

fn check_snapshots_and_policies(client: &mut Client, writer: &mut Client) {
    let (before, then) = (text(client, THREE_JOINS), text(client, "SELECT now()"));
    text(
        client,
        "BEGIN; DECLARE c CURSOR FOR SELECT a.g + b.g FROM t a JOIN t b ON a.r = b.r; FETCH c",
    );
    text(writer, "UPDATE t SET g = 500 WHERE id % 1000 = 0");
    assert_eq!(text(client, THREE_JOINS), before);
    text(client, "DELETE FROM low WHERE id = 1");
    assert_eq!(
        text(client, "FETCH ALL c")
            .lines()
            .filter(|sum| sum.parse::<u32>().unwrap() < 200)
            .count(),
        5_999
    );
    assert_eq!(client.query("COMMIT").unwrap_err().code(), Some("40001"));
    assert_ne!(text(client, THREE_JOINS), before);
    text(client, &format!("BEGIN AS OF SYSTEM TIME '{then}'"));
    assert_eq!(text(client, THREE_JOINS), before);
    text(client, "COMMIT; CREATE ROLE tenant; GRANT SELECT ON t TO tenant; ALTER TABLE t ENABLE ROW LEVEL SECURITY;
        CREATE POLICY own ON t USING (g > current_setting('app.least')::int)");
    text(client, "SET ROLE tenant; SET app.least = 9");
    stages(
        client,
        "SELECT count(*) FROM t a JOIN t b ON a.r = b.r WHERE 1 / (a.g - 5) < 7",
    );
    assert_eq!(
        text(client, "SET app.least = 98; SELECT count(*) FROM t"),
        "66"
    );
    text(client, "RESET ROLE");
}

#[test]
fn stages_answer_as_one_node_does_and_leave_nothing() {
    let nodes = Nodes::start(3, &[]);
    let mut client = connect(&nodes.all[1]);
    text(&mut client, "CREATE TABLE t (id int PRIMARY KEY, r bigint, g int, name text, n numeric, at timestamptz);
        INSERT INTO t SELECT i, i * 7 % 6001, i % 100, 'n' || i, round(i % 7, i % 3), now() - i * interval '7 h' FROM generate_series(1, 6000) i;
        CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY RANGE (id);
        CREATE TABLE low PARTITION OF parted FOR VALUES FROM (0) TO (3000); CREATE TABLE high PARTITION OF parted DEFAULT;
        INSERT INTO parted SELECT id FROM t");
    spread(&nodes.all[1], &mut client, "t", "(1000), (3000), (5000)");
    spread(&nodes.all[1], &mut client, "high", "(4000), (5000)");
    text(&mut client, "ANALYZE; SET pontoon.broadcast_max = 0");
    check_exchanges(&mut client);
    // Two of the join's tasks have no left row, and release their right input unread.
    stages(
        &mut client,
        "SELECT count(*) FROM t a LEFT JOIN t b ON a.r = b.r + 0 WHERE a.g = 7 AND a.id + 0 = 7",
    );
    nodes.wait_until_idle();
    check_snapshots_and_policies(&mut client, &mut connect(&nodes.all[2]));
    let endless =
        "SELECT count(*) FROM t a JOIN t b USING (n) JOIN t c USING (n) JOIN t d ON d.g = c.g";
    for ms in (1..40).step_by(3).chain([100, 300, 1_000]) {
        let stopped = client.query_all(&format!("SET statement_timeout = {ms}; {endless}"));
        assert_eq!(stopped.unwrap_err().code(), Some("57014"));
    }
    nodes.wait_until_idle();
}
