//! Plans are guarded by the rows that they read and the requests that they send, as EXPLAIN ANALYZE counts them.

use pontoon_sqllogictest::server::PontoonNode;
use pontoon_sqllogictest::wire::Client;
use serde_json::Value;

use crate::{TwoNodes, connect, text};

fn rows_below(node: &Value) -> u64 {
    let number = |name| node[name].as_u64().unwrap_or(0);
    assert!(
        node["Actual Total Time"].is_number() && node["Total Cost"].is_number(),
        "{node:#}"
    );
    let is_scan = node["Relation Name"].is_string() && node["Operation"].is_null();
    let own = u64::from(is_scan)
        * number("Actual Loops")
        * (number("Actual Rows") + number("Rows Removed by Filter"));
    own + node["Plans"]
        .as_array()
        .into_iter()
        .flatten()
        .map(rows_below)
        .sum::<u64>()
}

/// Runs statements, and checks the rows that the last one reads.
#[track_caller]
pub(crate) fn assert_reads(client: &mut Client, script: &str, most: u64) {
    let (before, last) = script.rsplit_once("; ").unwrap_or(("", script));
    let plan: Value = text(
        client,
        &format!("{before}; EXPLAIN (ANALYZE, FORMAT JSON) {last}"),
    )
    .parse()
    .unwrap();
    let read = rows_below(&plan[0]["Plan"]);
    assert!(
        (1..=most).contains(&read),
        "{script} reads {read} rows:\n{}",
        text(client, &format!("EXPLAIN ANALYZE {last}"))
    );
}

fn load(node: &PontoonNode) -> Client {
    let mut client = connect(node);
    text(&mut client, include_str!("shop.sql"));
    text(&mut client, "ANALYZE");
    client
}

#[test]
fn a_statement_reads_what_its_result_needs() {
    let node = PontoonNode::start_fresh().unwrap();
    let mut client = load(&node);
    for (most, script) in include_str!("rows_read.tsv")
        .lines()
        .filter_map(|line| line.split_once('\t'))
    {
        assert_reads(&mut client, script, most.parse().unwrap());
    }
}

#[test]
fn cached_plans_follow_growth_and_skew_and_lookups_survive_a_wrong_estimate() {
    let node = PontoonNode::start_fresh().unwrap();
    let mut client = connect(&node);
    text(
        &mut client,
        "CREATE TABLE t (id int PRIMARY KEY, k int, v int) WITH (autovacuum_enabled = off); CREATE INDEX ON t (k)",
    );
    text(
        &mut client,
        "ANALYZE t; PREPARE joined AS SELECT * FROM t a JOIN t b ON b.id = a.v WHERE a.id = 5; EXECUTE joined",
    );
    text(
        &mut client,
        "INSERT INTO t SELECT i, greatest(i - 4990, 0), i FROM generate_series(1, 5000) i",
    );
    assert_reads(&mut client, "EXECUTE joined", 2);
    text(
        &mut client,
        "ANALYZE t; PREPARE skewed AS SELECT sum(v) FROM t WHERE k = $1",
    );
    for (value, scan) in [(0, "Seq Scan"), (7, "Index Scan")].repeat(7) {
        assert!(text(&mut client, &format!("EXPLAIN EXECUTE skewed ({value})")).contains(scan));
    }
    let underestimated = "SELECT count(b.v) FROM t a JOIN t b ON b.id = a.v WHERE a.v * 0 = 0";
    let plan = text(&mut client, &format!("EXPLAIN ANALYZE {underestimated}"));
    assert!(
        plan.contains("Nested Loop") && plan.contains("Later Loops"),
        "{plan}"
    );
    assert_eq!(text(&mut client, underestimated), "5000");
}

#[test]
fn lookups_on_another_node_share_their_requests() {
    let nodes = TwoNodes::start();
    drop(load(&nodes.data));
    let page = "SELECT * FROM orders o JOIN users u ON u.id = user_id LEFT JOIN items ON order_id = o.id ORDER BY o.id LIMIT 40";
    let plan = text(
        &mut connect(&nodes.gateway),
        &format!("EXPLAIN (ANALYZE, DIST) {page}"),
    );
    let words = Vec::from_iter(plan.split([' ', '=', ',', '\n']));
    let counts = words
        .windows(2)
        .filter(|pair| pair[1].starts_with("request"))
        .filter_map(|pair| pair[0].parse::<u32>().ok());
    assert!(
        plan.contains("Nested Loop") && (1..=6).contains(&counts.sum::<u32>()),
        "{plan}"
    );
}

#[test]
fn a_condition_on_ctid_reads_only_its_rows() {
    let node = PontoonNode::start_fresh().unwrap();
    let mut client = connect(&node);
    for (key, value) in [
        ("int PRIMARY KEY", "i - 9"),
        ("int8 PRIMARY KEY", "(i - 9) * 100"),
        ("uuid PRIMARY KEY", "md5(i::text)::uuid"),
        ("text PRIMARY KEY", "CASE i WHEN 2 THEN '' ELSE i::text END"),
        ("text, PRIMARY KEY (n, k)", "i % 99"),
        ("int", "i"),
    ] {
        let table = format!(
            "DROP TABLE IF EXISTS t; CREATE TABLE t (n int, k {key});
             INSERT INTO t SELECT i, {value} FROM generate_series(2, 3001) i; ANALYZE t"
        );
        text(&mut client, &table);
        let mut rows = 0;
        for pages in [0, 1, 2, 5, 70_000, u32::MAX].windows(2) {
            let (low, high) = (pages[0], pages[1]);
            let query =
                format!("SELECT count(*) FROM t WHERE ctid BETWEEN '({low},0)' AND '({high},0)'");
            let found: u64 = text(&mut client, &query).parse().unwrap();
            let plan = text(
                &mut client,
                &format!("EXPLAIN (ANALYZE, FORMAT JSON) {query}"),
            );
            let read = rows_below(&plan.parse::<Value>().unwrap()[0]["Plan"]);
            // The rows of the page that ends the range are read too.
            assert!(read <= found + 330, "{key}: {query} reads {read} rows");
            rows += found;
        }
        assert_eq!(rows, 3000, "{key}");
        let one = text(&mut client, "SELECT ctid FROM t WHERE n = 77");
        for condition in [
            format!("ctid = '{one}'"),
            format!("ctid IN ('{one}', '(0,9)', NULL)"),
            format!("ctid = ANY ('{{\"{one}\", \"{one}\"}}')"),
            format!("ctid = '{one}' OR ctid = '(0,9)'"),
        ] {
            let query = format!("SELECT n FROM t WHERE {condition}");
            assert_eq!(text(&mut client, &query), "77", "{key}: {query}");
            assert_reads(&mut client, &query, 1);
        }
        let batch = "DELETE FROM t WHERE ctid IN (SELECT ctid FROM t LIMIT 10)";
        assert_reads(&mut client, batch, 20);
        assert_eq!(text(&mut client, "SELECT count(*) FROM t"), "2990");
    }
}
