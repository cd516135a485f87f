//! Statistics: when they are sampled, where they go, and which roles see them.

use pontoon_sqllogictest::server::{Engine, PontoonNode, Server, skips_without_postgres};

use crate::{TwoNodes, connect, text, wait_for};

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, kind text, n int)";
const ROWS: &str = "SELECT reltuples FROM pg_class WHERE relname = 't'";
const COLUMNS: &str = "SELECT attname, null_frac, avg_width, n_distinct, most_common_vals, most_common_freqs, histogram_bounds,
    round(correlation::numeric, 3) FROM pg_stats WHERE tablename = 't' ORDER BY 1";

fn insert(from: u32, to: u32) -> String {
    format!(
        "INSERT INTO t SELECT i, CASE WHEN i % 10 < 6 THEN 'a b' WHEN i % 10 < 9 THEN 'c' END, greatest(-i, -90) FROM generate_series({from}, {to}) i"
    )
}

#[test]
fn statistics_follow_changes_reach_other_nodes_and_survive_a_restart() {
    let mut nodes = TwoNodes::start();
    let (mut writer, mut other) = (connect(&nodes.gateway), connect(&nodes.data));
    text(&mut writer, TABLE);
    assert_eq!(text(&mut other, ROWS), "-1");
    text(&mut writer, &insert(1, 1_000));
    wait_for(&mut other, ROWS, "1000");
    text(&mut other, "UPDATE t SET kind = 'z'");
    wait_for(
        &mut writer,
        "SELECT most_common_vals FROM pg_stats WHERE attname = 'kind'",
        "{z}",
    );
    text(
        &mut writer,
        &format!("BEGIN; {}; ANALYZE t; COMMIT", insert(1_001, 1_010)),
    );
    wait_for(&mut other, ROWS, "1010");
    // A sample of 300 rows.
    text(&mut writer, "SET default_statistics_target = 1; ANALYZE t");
    let columns = text(&mut writer, COLUMNS);
    assert!(columns.starts_with("id|0|4|-1|"), "{columns}");
    assert_eq!(text(&mut other, COLUMNS), columns);
    nodes.data.kill9().unwrap();
    nodes.data.start_again().unwrap();
    let mut restarted = connect(&nodes.data);
    assert_eq!(
        [ROWS, COLUMNS].map(|sql| text(&mut restarted, sql)),
        ["1010", &columns]
    );
}

#[test]
fn the_catalog_shows_what_postgres_shows() {
    if skips_without_postgres() {
        return;
    }
    let (node, postgres) = (
        PontoonNode::start_fresh().unwrap(),
        Server::start(Engine::Postgres).unwrap(),
    );
    let mut clients = [connect(&node), postgres.session().unwrap()];
    for step in [
        &format!(
            "{TABLE} WITH (autovacuum_enabled = off); {}; CREATE ROLE reader",
            insert(1, 400)
        ),
        "SET ROLE reader; ANALYZE t; RESET ROLE",
        "ANALYZE t (kind)",
        "ALTER TABLE t ALTER n SET STATISTICS 7",
        "VACUUM ANALYZE t",
        "ALTER TABLE t RENAME n TO m",
        "SET ROLE reader",
        "RESET ROLE; GRANT SELECT (kind) ON t TO reader; SET ROLE reader",
        "RESET ROLE; ALTER TABLE t ENABLE ROW LEVEL SECURITY; SET ROLE reader",
        "RESET ROLE; ALTER TABLE t DROP kind; ALTER TABLE t ADD kind text",
    ] {
        let [ours, theirs] = clients
            .each_mut()
            .map(|client| [step, ROWS, COLUMNS].map(|sql| text(client, sql)));
        assert_eq!(ours, theirs, "{step}");
    }
}

#[test]
fn a_distributed_join_with_an_empty_side_leaves_the_size_of_its_table() {
    let nodes = TwoNodes::start();
    let mut client = connect(&nodes.gateway);
    text(
        &mut client,
        "CREATE TABLE t AS SELECT generate_series(1, 900) n; CREATE TABLE nobody (n int)",
    );
    text(&mut client, "ANALYZE");
    assert_eq!(
        text(&mut client, "SELECT count(*) FROM t JOIN nobody USING (n)"),
        "0"
    );
    let plan = text(&mut client, "EXPLAIN TABLE t");
    assert!(plan.contains("rows=900 "), "{plan}");
}
