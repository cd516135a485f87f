//! A node with little memory refuses statements that do not fit, runs those that do, and releases the memory.

#![cfg(test)]

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::PontoonNode;
use pontoon_sqllogictest::wire::{Address, Client};

/// The memory at which the node refuses large allocations.
const LIMIT_MIB: u64 = 400;
/// The allowed excess: running statements continue until their next reservation.
const EXCESS_MIB: u64 = 200;
/// The memory that the store may keep: its block cache, its active memtables and their overhead.
const STORE_MIB: u64 = 300;
/// The timeout for a response, and for the release of memory, on a busy machine.
const WAIT_MAX: Duration = Duration::from_secs(210);

/// Statements that would allocate more than the limit.
const LARGE: &[&str] = &[
    "SELECT length(repeat('x', 500000000))",
    "SELECT length(array_to_string(array_fill(1, ARRAY[100000]), repeat('x', 4000)))",
    "SELECT length(replace(repeat('x', 100000), 'x', repeat('y', 4000)))",
    "SELECT length(regexp_replace(repeat('x', 100000), 'x', repeat('y', 4000), 'g'))",
    "SELECT length(format('%400000000s', 'x'))",
    "SELECT length(string_agg(repeat('x', 10000), '')) FROM generate_series(1, 40000)",
    "SELECT length(array_agg(repeat('x', 10000 + n))::text) FROM generate_series(1, 30000) n",
    "SELECT length(jsonb_agg(repeat('x', 10000 + n))::text) FROM generate_series(1, 30000) n",
    "SELECT cardinality(array_fill(1, ARRAY[20000000]))",
    "SELECT cardinality(string_to_array(repeat('a,', 20000000), ','))",
    "SELECT cardinality(('{' || repeat('1,', 20000000) || '1}')::int[])",
    "SELECT jsonb_array_length(('[' || repeat('1,', 20000000) || '1]')::jsonb)",
];

/// Statements that would hold gigabytes of short rows. `WIDE` stands for 1,000 columns.
const MANY_ROWS: &[&str] = &[
    "SELECT generate_series(1, 30000000) ORDER BY 1 DESC LIMIT 1",
    "SELECT max(n) FROM generate_series(1.0, 30000000) n",
    "SELECT max(t) FROM generate_series(timestamp '2000-01-01', '2001-01-01', '1 s') t",
    "SELECT max(n) FROM unnest(array_fill(1, ARRAY[6000000])) WITH ORDINALITY u (one, n)",
    "SELECT WIDE FROM unnest(array_fill(1, ARRAY[100000])) n",
    "SELECT w.* FROM generate_series(1, 300) a, \
        LATERAL (SELECT WIDE FROM generate_series(a, a + 300) n OFFSET 0) w",
    "SELECT cardinality(array_agg(n ORDER BY -n)) FROM generate_series(1, 20000000) n",
];

/// 3,000 short rows, and one value of 1 MB that statements repeat for each of them. With statistics, the row engine
/// would run these, which shares the value.
const SHARED_TABLES: &str = "
CREATE TABLE many WITH (autovacuum_enabled = off) AS SELECT i AS id, md5(i::text) AS s FROM generate_series(1, 3000) i;
CREATE TABLE one WITH (autovacuum_enabled = off) AS SELECT 1 AS id, repeat('x', 1000000) AS v;
CREATE TABLE keyed (id int PRIMARY KEY, v text)";

/// These need few copies of the value at a time, and return 3,000.
const SHARED_STREAMED: &[&str] = &[
    "SELECT count(v || s) FROM many, one",
    "SELECT count(v) FROM many JOIN one ON one.id = least(many.id, 1)",
    "SELECT count(v) FROM many LEFT JOIN one ON v > s",
    "SELECT count(x) FROM (SELECT id, max((SELECT v FROM one)) OVER () AS x FROM many) w WHERE id > 0",
];

/// These materialize a copy for every row at the same time.
const SHARED_MATERIALIZED: &[&str] = &[
    "SELECT count(*) FROM many WHERE s || (SELECT v FROM one) = 'a'",
    "SELECT count(coalesce(nullif(s, s), repeat('x', 1000000))) FROM many",
    "INSERT INTO keyed SELECT i, repeat('x', 1000000) FROM generate_series(1, 3000) i ON CONFLICT (id) DO UPDATE SET id = 0",
    "SELECT count(*) FROM many GROUP BY repeat('x', 1000000), id",
    "SELECT max(length(x)) FROM (SELECT string_agg(repeat(s, 30), '') OVER (ORDER BY id) AS x FROM many) w",
];

fn start_with_limit(folder: &Path) -> PontoonNode {
    let limit = (LIMIT_MIB << 20).to_string();
    PontoonNode::start_with(folder, &["--memory-bytes", &limit]).unwrap()
}

fn connect(node: &PontoonNode) -> Client {
    let address = Address {
        wait_max: WAIT_MAX,
        ..node.address()
    };
    Client::connect(&address).unwrap()
}

/// Waits until the node uses `mib` or less.
fn wait_for_memory(node: &PontoonNode, mib: u64) {
    let kept = node.wait_for_resident_kib(mib * 1024, WAIT_MAX).unwrap() / 1024;
    assert!(kept <= mib, "the node keeps {kept} MiB, more than {mib}");
}

#[test]
fn statements_beyond_the_memory_limit_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with_limit(folder.path());
    let mut client = connect(&node);
    for sql in LARGE {
        let since = Instant::now();
        let error = client.query(sql).unwrap_err();
        assert_eq!(error.code(), Some("53200"), "{sql}: {error}");
        println!(
            "{:?} {} MiB: {sql}",
            since.elapsed(),
            node.resident_kib_max().unwrap() / 1024
        );
        let done = client
            .query("SELECT length(repeat('x', 50000000))")
            .unwrap();
        assert_eq!(done.rows, [[Some("50000000".to_owned())]], "after {sql}");
    }
    // They also fail when they run concurrently.
    thread::scope(|scope| {
        for sql in LARGE.iter().take(6) {
            let mut client = connect(&node);
            scope.spawn(move || assert!(client.query(sql).is_err()));
        }
    });
    let peak = node.resident_kib_max().unwrap() / 1024;
    assert!(peak < LIMIT_MIB + EXCESS_MIB, "peak of {peak} MiB");
    wait_for_memory(&node, LIMIT_MIB / 2);
}

/// The peak is not checked: the text is copied when it grows, which briefly doubles its memory.
#[test]
fn indentation_of_json_beyond_the_memory_limit_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with_limit(folder.path());
    let nested = "repeat('[', 500) || repeat('1,', 400000) || 1 || repeat(']', 500)";
    let sql = format!("SELECT length(jsonb_pretty(({nested})::jsonb))");
    let error = connect(&node).query(&sql).unwrap_err();
    assert_eq!(error.code(), Some("53200"), "{error}");
    wait_for_memory(&node, LIMIT_MIB / 2);
}

#[test]
fn many_short_rows_stay_within_the_limit() {
    let wide: Vec<_> = (0..1_000).map(|i| format!("n AS c{i}")).collect();
    for sql in MANY_ROWS {
        let folder = tempfile::tempdir().unwrap();
        let node = start_with_limit(folder.path());
        let answer = connect(&node).query(&sql.replace("WIDE", &wide.join(", ")));
        assert_eq!(answer.map(drop).unwrap_err().code(), Some("53200"), "{sql}");
        let peak = node.resident_kib_max().unwrap() / 1024;
        println!("{peak} MiB: {sql}");
        assert!(peak < LIMIT_MIB + EXCESS_MIB, "{peak} MiB: {sql}");
    }
}

#[test]
fn concurrent_large_strings_stay_within_the_limit() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with_limit(folder.path());
    let clients: Vec<_> = (0..12).map(|_| connect(&node)).collect();
    thread::scope(|scope| {
        for mut client in clients {
            scope.spawn(
                move || match client.scalar("SELECT length(repeat('x', 150000000))") {
                    Ok(length) => assert_eq!(length.as_deref(), Some("150000000")),
                    Err(error) => assert_eq!(error.code(), Some("53200"), "{error}"),
                },
            );
        }
    });
    // Each statement writes 16 MiB between two memory reservations.
    let peak = node.resident_kib_max().unwrap() / 1024;
    assert!(peak < LIMIT_MIB + EXCESS_MIB + 100, "peak of {peak} MiB");
}

#[test]
fn an_idle_node_frees_the_memory_of_a_large_transaction() {
    let folder = tempfile::tempdir().unwrap();
    let node = PontoonNode::start_with(folder.path(), &["--column-cache-bytes", "0"]).unwrap();
    let mut client = connect(&node);
    let table = "CREATE TABLE large (id int PRIMARY KEY, v text)";
    client.query(table).unwrap();
    let before_mib = node.resident_kib().unwrap() / 1024;
    for id in 0..400 {
        let row = format!("INSERT INTO large VALUES ({id}, repeat('x', 1000000))");
        client.query(&row).unwrap();
    }
    // One batch replaces all rows, which become old MVCC versions.
    client.query("DELETE FROM large").unwrap();
    wait_for_memory(&node, before_mib + STORE_MIB);
}

#[test]
fn an_idle_node_frees_its_buffers_and_caches() {
    /// A full block cache alone would take more.
    const KEPT_MIB: u64 = 110;
    let folder = tempfile::tempdir().unwrap();
    let node = PontoonNode::start_with(folder.path(), &["--column-cache-bytes", "0"]).unwrap();
    let mut client = connect(&node);
    let tables =
        "CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE parts (id int PRIMARY KEY)";
    client.query(tables).unwrap();
    let before_mib = node.resident_kib().unwrap() / 1024;
    let rows = "INSERT INTO t SELECT i, repeat('x', 8000) FROM generate_series(1, 20000) i";
    client.query(rows).unwrap();
    for at in 0..80 {
        let split = format!("ALTER TABLE parts SPLIT AT VALUES ({at})");
        client.query(&split).unwrap();
    }
    let mut bytes = || client.scalar("SELECT sum(octet_length(v)) FROM t").unwrap();
    assert_eq!(bytes().as_deref(), Some("160000000"));
    wait_for_memory(&node, before_mib + KEPT_MIB);
    assert_eq!(bytes().as_deref(), Some("160000000"));
}

#[test]
fn a_long_value_that_many_rows_share_stays_within_the_limit() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with_limit(folder.path());
    let mut client = connect(&node);
    client.query_all(SHARED_TABLES).unwrap();
    for sql in SHARED_STREAMED {
        let count = client.scalar(sql).unwrap_or_else(|e| panic!("{sql}: {e}"));
        assert_eq!(count.as_deref(), Some("3000"), "{sql}");
    }
    let spilled = "SELECT count(v) + max(r) FROM (SELECT v, rank() OVER (ORDER BY s) AS r FROM many, one WHERE many.id <= 800) w";
    assert_eq!(client.scalar(spilled).unwrap().as_deref(), Some("1600"));
    for sql in SHARED_MATERIALIZED {
        let error = client.query(sql).map(drop).expect_err(sql);
        assert_eq!(error.code(), Some("53200"), "{sql}: {error}");
    }
    let batched = "INSERT INTO keyed SELECT i, repeat('x', 1000000) FROM generate_series(1, 3000) i ON CONFLICT DO NOTHING";
    client.query(batched).unwrap();
    let peak = node.resident_kib_max().unwrap() / 1024;
    assert!(peak < LIMIT_MIB + EXCESS_MIB, "peak of {peak} MiB");
}

#[test]
fn bulk_writes_of_large_rows_use_bounded_memory() {
    /// A transaction's buffer before it spills, plus the node's base memory.
    const PEAK_MIB: u64 = 800;
    let node = PontoonNode::start_fresh().unwrap();
    let mut client = connect(&node);
    let table = "CREATE TABLE long (id int, v text DEFAULT repeat('x', 1000000))";
    client.query(table).unwrap();
    let rows = "SELECT i, repeat('x', 1000000) FROM generate_series(1, 1000) i";
    let lines = "1\n".repeat(1_000);
    for (sql, table, input) in [
        (format!("INSERT INTO long {rows}"), "long", None),
        (format!("CREATE TABLE made AS {rows}"), "made", None),
        (
            "COPY long (id) FROM STDIN".to_owned(),
            "long",
            Some(lines.as_bytes()),
        ),
    ] {
        client.query("BEGIN").unwrap();
        client.simple_with_copy(&sql, input).unwrap();
        let peak = node.resident_kib_max().unwrap() / 1024;
        assert!(peak < PEAK_MIB, "{peak} MiB for {sql}");
        let count = client.scalar(&format!("SELECT count(*) FROM {table}"));
        assert_eq!(count.unwrap().as_deref(), Some("1000"), "{sql}");
        client.query("ROLLBACK").unwrap();
    }
}

#[test]
fn a_statement_whose_syntax_tree_does_not_fit_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with_limit(folder.path());
    let mut client = connect(&node);
    for rows in [400_000, 2_000_000, 10_000_000] {
        let sql = format!("SELECT count(*) FROM (VALUES (1){}) v", ",(1)".repeat(rows));
        let error = client.query(&sql).unwrap_err();
        assert_eq!(error.code(), Some("53200"), "{rows} rows: {error}");
    }
    let peak = node.resident_kib_max().unwrap() / 1024;
    assert!(peak < LIMIT_MIB + EXCESS_MIB, "peak of {peak} MiB");
}

#[test]
fn set_operations_buffer_only_distinct_rows() {
    let folder = tempfile::tempdir().unwrap();
    let flags = ["--query-memory-bytes", "4000000"];
    let node = PontoonNode::start_with(folder.path(), &flags).unwrap();
    let mut client = connect(&node);
    // 400,000 rows of ten distinct values; buffering all would take five times the query memory limit.
    let many = "(SELECT (n % 10)::numeric FROM a, b)";
    let tables = "CREATE TABLE a AS SELECT n FROM generate_series(1, 10000) n;
        CREATE TABLE b AS SELECT k FROM generate_series(1, 40) k";
    client.query(tables).unwrap();
    for (query, count) in [
        ("MANY INTERSECT ALL VALUES (1.0), (1), (11)", "2"),
        ("VALUES (1.0), (1), (11) INTERSECT MANY", "1"),
        ("MANY EXCEPT ALL VALUES (1.0), (1), (11)", "399998"),
        ("MANY EXCEPT VALUES (1.0), (1), (11)", "9"),
        ("MANY INTERSECT ALL MANY", "400000"),
        ("MANY UNION VALUES (1.0), (11)", "11"),
        ("SELECT DISTINCT v FROM MANY m (v)", "10"),
        ("SELECT DISTINCT ON (v) v, 1 FROM MANY m (v)", "10"),
    ] {
        let sql = format!("SELECT count(*) FROM ({query}) q").replace("MANY", many);
        let answer = client.query(&sql).unwrap_or_else(|e| panic!("{sql}: {e}"));
        assert_eq!(answer.rows, [[Some(count.to_owned())]], "{sql}");
    }
    // Distinct rows beyond the limit spill.
    let sql = format!("SELECT n * 100.0 + k FROM a, b EXCEPT {many}");
    assert_eq!(client.query(&sql).unwrap().rows.len(), 400_000);
}

#[test]
fn a_write_to_many_indexes_builds_index_entries_in_bounded_chunks() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with_limit(folder.path());
    let mut client = connect(&node);
    let indexes = "CREATE INDEX ON t (n);".repeat(100);
    let table = format!("CREATE TABLE t (id int PRIMARY KEY, n int); {indexes}");
    client.query_all(&table).unwrap();
    // The entries of all rows take about 1 GB. The first chunk fails, so none is buffered.
    let values = format!("VALUES (1, 1){}", ", (1, 1)".repeat(60_000));
    for rows in [&values, "SELECT 1, 1 FROM generate_series(1, 60000)"] {
        let error = client.query(&format!("INSERT INTO t {rows}")).unwrap_err();
        assert_eq!(error.code(), Some("23505"), "{error}");
        let peak = node.resident_kib_max().unwrap() / 1024;
        assert!(peak < LIMIT_MIB + EXCESS_MIB, "peak of {peak} MiB");
    }
    // Each of these takes two chunks.
    let error = client.query("INSERT INTO t SELECT i % 700, 0 FROM generate_series(0, 700) i");
    assert_eq!(error.unwrap_err().code(), Some("23505"));
    for sql in [
        "INSERT INTO t SELECT i, 1 FROM generate_series(1, 700) i",
        "UPDATE t SET n = n + 1",
        "DELETE FROM t WHERE n = 2",
    ] {
        assert_eq!(client.query(sql).unwrap().affected(), 700, "{sql}");
    }
}
