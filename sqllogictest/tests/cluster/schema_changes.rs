//! Schema changes that read a table, with writers and observers on other nodes.

use std::thread;

use pontoon_sqllogictest::wire::Client;

use super::{Cluster, retry, wait_for};

/// More than one batch of an index build.
const ROWS: u32 = 5_000;

fn with_table() -> Cluster {
    let cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let schema = format!(
        "CREATE TABLE t (id int PRIMARY KEY, a int); \
         INSERT INTO t SELECT i, i FROM generate_series(1, {ROWS}) i"
    );
    cluster.client(0).query_all(&schema).unwrap();
    cluster
}

fn wait_until_true(client: &mut Client, query: &str) {
    let query = format!("SELECT CASE WHEN ({query}) THEN 'true' END");
    wait_for("true", || {
        client.scalar(&query).ok().flatten().unwrap_or_default()
    });
}

#[test]
fn a_check_waits_for_a_writer_on_another_node_and_sees_its_row() {
    let cluster = with_table();
    let (mut writer, mut changer) = (cluster.client(1), cluster.client(2));
    writer
        .query_all("BEGIN; INSERT INTO t VALUES (0, -1)")
        .unwrap();
    let is_blocked = format!("cardinality(pg_blocking_pids({})) > 0", changer.pid());
    let change = thread::spawn(move || changer.query_all("ALTER TABLE t ADD CHECK (a > 0)"));
    wait_until_true(&mut cluster.client(0), &is_blocked);
    writer.query_all("COMMIT").unwrap();
    let error = change.join().unwrap().unwrap_err();
    assert_eq!(error.code(), Some("23514"), "{error}");
}

#[test]
fn another_node_sees_and_finishes_the_index_build_of_a_killed_one() {
    let mut cluster = with_table();
    let (mut observer, mut locker, mut builder) =
        (cluster.client(0), cluster.client(1), cluster.client(2));
    // The build stops at this row.
    let lock = format!("BEGIN; SELECT FROM t WHERE id = {ROWS} FOR UPDATE");
    locker.query_all(&lock).unwrap();
    let build = thread::spawn(move || builder.query_all("CREATE INDEX CONCURRENTLY i ON t (a)"));
    let has_begun = "SELECT tuples_done > 0 FROM pg_stat_progress_create_index";
    wait_until_true(&mut observer, has_begun);
    cluster.nodes[2].kill9().unwrap();
    assert!(build.join().unwrap().is_err());

    retry(|| observer.query_all("UPDATE t SET a = -1 WHERE id = 1"));
    drop(locker);
    let is_valid = "SELECT indisvalid FROM pg_index WHERE indexrelid = 'i'::regclass";
    wait_until_true(&mut observer, is_valid);
    let mut ids_of = |a: i64| {
        let query = format!("SELECT id FROM t WHERE a = {a}");
        let plan = observer.query(&format!("EXPLAIN {query}")).unwrap().rows;
        assert!(format!("{plan:?}").contains("using i on t"), "{plan:?}");
        let rows = observer.query(&query).unwrap().rows;
        Vec::from_iter(rows.into_iter().flatten().flatten())
    };
    assert_eq!(ids_of(-1), ["1"]);
    assert!(ids_of(1).is_empty());
    assert_eq!(ids_of(ROWS.into()), [ROWS.to_string()]);
}
