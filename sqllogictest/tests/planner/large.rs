//! The queries of `large.sql` get PostgreSQL's answers from parallel plans: in memory, and when their operators spill.

use pontoon_sqllogictest::server::{Engine, PontoonNode, Server, skips_without_postgres};
use pontoon_sqllogictest::wire::Client;

use crate::generated::answer;
use crate::{LITTLE_MEMORY, Nodes, connect, spread, text};

/// Returns the client of the node, which has the tables.
fn compare(node: &PontoonNode) -> Client {
    let postgres = Server::start(Engine::Postgres).unwrap();
    let mut clients = [connect(node), postgres.session().unwrap()];
    let mut statements = include_str!("large.sql").split("\n\n");
    let tables = statements.next().unwrap();
    clients
        .iter_mut()
        .for_each(|client| drop(text(client, tables)));
    spread(node, &mut clients[0], "fact", "(20000), (50000), (80000)");
    text(&mut clients[0], "SET pontoon.workers = 2");
    let differences = Vec::from_iter(statements.filter_map(|sql| {
        let [ours, theirs] = clients.each_mut().map(|client| answer(client, sql, false));
        (ours != theirs || theirs.is_err()).then(|| {
            format!(
                "{sql}\n  ours {:.600}\ntheirs {:.600}",
                format!("{ours:?}"),
                format!("{theirs:?}")
            )
        })
    }));
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
    let [client, _] = clients;
    client
}

#[test]
fn in_memory() {
    if skips_without_postgres() {
        return;
    }
    let node = PontoonNode::start_fresh().unwrap();
    let mut client = compare(&node);
    let join = "SELECT count(*) FROM dim LEFT JOIN fact USING (k) WHERE weight = 1";
    let plan = text(&mut client, &format!("EXPLAIN (COSTS OFF) {join}"));
    for part in [
        "Hash Right Join",
        "Parallel Seq Scan on fact",
        "Dynamic Filter: k",
        "Workers Planned: 2",
    ] {
        assert!(plan.contains(part), "{plan}");
    }
    let plan = text(&mut client, &format!("EXPLAIN (ANALYZE, VERBOSE) {join}"));
    assert!(
        plan.contains("Rows Removed by Filter: 54")
            && plan.contains("KvScanExec: table=fact, partitions=2"),
        "{plan}"
    );
    for serial in [
        format!("EXPLAIN {join} AND random() < 2"),
        format!("SET max_parallel_workers_per_gather = 0; EXPLAIN {join}"),
    ] {
        assert!(!text(&mut client, &serial).contains("Parallel"), "{serial}");
    }
}

#[test]
fn with_little_memory() {
    if !skips_without_postgres() {
        compare(&Nodes::start(1, &LITTLE_MEMORY).all[0]);
    }
}

#[test]
fn on_three_nodes_with_little_memory() {
    if !skips_without_postgres() {
        let nodes = Nodes::start(3, &LITTLE_MEMORY);
        compare(&nodes.all[1]);
        nodes.wait_until_idle();
    }
}

/// The workers of a cursor read on between its batches, and must not see the later statements of its transaction.
#[test]
fn a_parallel_cursor_keeps_its_snapshot() {
    let node = PontoonNode::start_fresh().unwrap();
    let (mut reader, mut writer) = (connect(&node), connect(&node));
    text(
        &mut writer,
        "CREATE TABLE t AS SELECT i, 1 AS v FROM generate_series(1, 140000) i; CREATE TABLE one AS SELECT 1 AS v; ANALYZE t, one; SELECT sum(i + v) FROM t",
    );
    let query = "SELECT t.v FROM t JOIN one ON t.v >= one.v";
    text(&mut reader, "SET pontoon.workers = 2");
    assert!(text(&mut reader, &format!("EXPLAIN {query}")).contains("Parallel"));
    text(
        &mut reader,
        &format!("BEGIN ISOLATION LEVEL READ COMMITTED; DECLARE c CURSOR FOR {query}"),
    );
    let mut rows = 0;
    for round in 0..15 {
        rows += text(&mut reader, "FETCH 10000 FROM c")
            .lines()
            .inspect(|v| assert_eq!(*v, "1"))
            .count();
        text(
            &mut writer,
            &format!("UPDATE t SET v = 2 WHERE i = {}", 140_000 - round),
        );
        text(
            &mut reader,
            &format!("UPDATE t SET v = 3 WHERE i = {}", 139_000 - round),
        );
    }
    assert_eq!(rows, 140_000);
}

/// A table that exceeds the memory of the column cache is read from files, of which a scan skips what it can.
#[test]
fn scans_prune_the_files_of_a_large_table() {
    let folder = tempfile::tempdir().unwrap();
    let node = PontoonNode::start_with(
        &folder.path().join("data"),
        &["--column-cache-bytes", "2MiB"],
    )
    .unwrap();
    let (mut client, mut earlier) = (connect(&node), connect(&node));
    text(
        &mut client,
        "CREATE TABLE t (id int PRIMARY KEY, n bigint, day date, label text, gone text, price numeric);
         INSERT INTO t SELECT i, i, date '2000-01-01' + i / 1000, CASE WHEN i > 10 THEN lpad(i::text, 6, '0') END, 'x', i / 100.0
           FROM generate_series(1, 200000) i;
         ALTER TABLE t DROP gone, ADD added int DEFAULT 7",
    );
    text(&mut client, "ANALYZE t");
    assert_eq!(
        text(
            &mut client,
            "SELECT count(*), sum(added), sum(price)::bigint FROM t"
        ),
        "200000|1400000|200001000"
    );
    text(&mut earlier, "BEGIN; SELECT 1 FROM t WHERE id = 1");
    // These rows move into and out of the bounds of their chunks.
    text(
        &mut client,
        "UPDATE t SET n = -5, day = '1999-01-01', label = NULL WHERE id = 150000; UPDATE t SET n = 999999, day = '2030-01-01', label = 'z' WHERE id = 3;
         DELETE FROM t WHERE id = 4",
    );
    for (condition, before, after) in [
        ("n < 11", "10|55", "9|150048"),
        ("11 > n AND price > 0", "10|55", "9|150048"),
        ("n = 5 OR n > 199999", "2|200005", "3|200008"),
        (
            "day < timestamp '2000-01-01' + interval '1 day'",
            "999|499500",
            "998|649493",
        ),
        ("label IS NULL", "10|55", "9|150048"),
        ("label > '199999'", "1|200000", "2|200003"),
    ] {
        let query = format!("SELECT count(*), sum(id) FROM t WHERE {condition}");
        assert_eq!(
            [text(&mut earlier, &query), text(&mut client, &query)],
            [before, after],
            "{condition}"
        );
        let plan = text(&mut client, &format!("EXPLAIN ANALYZE {query}"));
        assert!(plan.contains("Chunks Pruned"), "{plan}");
    }
    let first = "SELECT id FROM t ORDER BY n LIMIT 2";
    assert_eq!(text(&mut client, first), "150000\n1");
    let plan = text(
        &mut client,
        &format!("SET pontoon.workers = 1; EXPLAIN ANALYZE {first}"),
    );
    assert!(plan.contains("Chunks Pruned"), "{plan}");
}
