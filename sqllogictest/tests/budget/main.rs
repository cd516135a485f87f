//! A node keeps within its memory budget, however large the work and however many the clients.

#![cfg(test)]

mod faults;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Barrier;
use std::thread;
use std::time::Duration;

use pontoon_sqllogictest::server::{PontoonNode, pontoon_binary};
use pontoon_sqllogictest::wire::{Address, Client};

const WAIT_MAX: Duration = Duration::from_secs(900);
const BUDGET_MIB: u64 = 384;
/// Running statements go on until their next check.
const EXCESS_MIB: u64 = 128;

fn start(folder: &Path) -> PontoonNode {
    let budget = format!("{BUDGET_MIB}MiB");
    PontoonNode::start_with(&folder.join("data"), &["--memory-bytes", &budget]).unwrap()
}

fn connect(node: &PontoonNode) -> Client {
    let address = Address {
        wait_max: WAIT_MAX,
        ..node.address()
    };
    Client::connect(&address).unwrap()
}

/// The first value of the last statement, or its number of rows.
#[track_caller]
fn run(client: &mut Client, sql: &str) -> String {
    let result = client.query(sql).unwrap_or_else(|e| panic!("{sql}: {e}"));
    let value = result.rows.first().and_then(|row| row[0].clone());
    value.unwrap_or_else(|| result.affected().to_string())
}

/// A size from the status of a process; 0 once it has ended.
fn status_kib(pid: u32, name: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    line.map_or(0, |text| {
        text.split_whitespace().next().unwrap().parse().unwrap()
    })
}

#[track_caller]
fn assert_within_budget(node: &PontoonNode, what: &str) {
    // An unoptimised program alone takes 150 MiB, of which the budget counts 64.
    let program_mib = status_kib(node.pid(), "RssFile:") / 1024;
    let peak = node.resident_kib_max().unwrap() / 1024 - program_mib.saturating_sub(64);
    println!("{peak} MiB: {what}");
    assert!(peak <= BUDGET_MIB + EXCESS_MIB, "{peak} MiB: {what}");
}

/// Runs `work` with the number of each of `count` sessions at once.
fn in_sessions(node: &PontoonNode, count: usize, work: impl Fn(&mut Client, usize) + Sync) {
    let (clients, barrier) = (
        Vec::from_iter((0..count).map(|_| connect(node))),
        Barrier::new(count),
    );
    thread::scope(|scope| {
        for (number, mut client) in clients.into_iter().enumerate() {
            let (work, barrier) = (&work, &barrier);
            scope.spawn(move || {
                barrier.wait();
                work(&mut client, number);
            });
        }
    });
}

#[test]
fn large_writes_finish() {
    let folder = tempfile::tempdir().unwrap();
    let node = start(folder.path());
    let mut client = connect(&node);
    run(
        &mut client,
        "CREATE TABLE t (id int PRIMARY KEY, n int, v text)",
    );
    for (sql, answer) in [
        (
            "INSERT INTO t SELECT i, 0, lpad(i::text, 20000) FROM generate_series(1, 6000) i",
            "6000",
        ),
        ("UPDATE t SET n = 1", "6000"),
        ("UPDATE t SET id = -id, v = v || ''", "6000"),
        // With these statistics, the planner expects the DELETE below to find no row.
        ("ANALYZE t", "0"),
        ("UPDATE t SET id = -id", "6000"),
        ("CREATE INDEX last ON t (right(v, 2000))", "0"),
        (
            "SELECT id FROM t WHERE right(v, 2000) = lpad('77', 2000) AND n = 1",
            "77",
        ),
        // The writes are small, and the versions that they replace are not.
        ("DELETE FROM t WHERE id > 1", "5999"),
        ("SELECT count(*) FROM t", "1"),
    ] {
        assert_eq!(run(&mut client, sql), answer, "{sql}");
        assert_within_budget(&node, sql);
    }
}

#[test]
fn upserts_and_cascades_of_many_rows_finish() {
    let folder = tempfile::tempdir().unwrap();
    let node = start(folder.path());
    let mut client = connect(&node);
    let tables = "CREATE TABLE t (id int PRIMARY KEY, n int);
        CREATE TABLE c (id int PRIMARY KEY REFERENCES t ON DELETE CASCADE)";
    client.query_all(tables).unwrap();
    for sql in [
        "INSERT INTO t SELECT generate_series, 0 FROM generate_series(1, 400000) ON CONFLICT DO NOTHING",
        "INSERT INTO t SELECT * FROM t ON CONFLICT (id) DO UPDATE SET n = 1",
        "INSERT INTO c SELECT id FROM t WHERE n = 1",
        "DELETE FROM t",
    ] {
        assert_eq!(run(&mut client, sql), "400000", "{sql}");
        assert_within_budget(&node, sql);
    }
    assert_eq!(run(&mut client, "SELECT count(*) FROM c"), "0");
}

#[test]
fn long_statements_and_temporary_tables_of_many_sessions_take_turns() {
    let folder = tempfile::tempdir().unwrap();
    let node = start(folder.path());
    run(&mut connect(&node), "CREATE TABLE t (id int, v text)");
    let rows = Vec::from_iter((0..5_000).map(|id| format!("({id}, 'a')")));
    let insert = format!("INSERT INTO t VALUES {}", rows.join(", "));
    let temporary =
        "CREATE TEMP TABLE own AS SELECT i, repeat('x', 1000) FROM generate_series(1, 5000) i";
    let all_have_one = Barrier::new(80);
    in_sessions(&node, 80, |client, _| {
        let counts = [&insert, temporary].map(|sql| client.query(sql).map(|done| done.affected()));
        all_have_one.wait();
        assert_eq!(counts.map(Result::unwrap), [5_000; 2]);
    });
    assert_within_budget(&node, "80 long statements and temporary tables");
}

#[test]
fn many_loads_of_short_rows_take_turns() {
    let folder = tempfile::tempdir().unwrap();
    let node = start(folder.path());
    run(&mut connect(&node), "CREATE TABLE t (n int)");
    let data = "1\n".repeat(30_000);
    in_sessions(&node, 80, |client, _| {
        let copy = client.simple_with_copy("COPY t FROM STDIN", Some(data.as_bytes()));
        assert_eq!(copy.unwrap()[0].affected(), 30_000);
    });
    assert_within_budget(&node, "80 loads of 60 KB");
}

#[test]
fn many_sorts_at_once_take_turns() {
    let folder = tempfile::tempdir().unwrap();
    let node = start(folder.path());
    let table =
        "CREATE TABLE t AS SELECT i, rpad(md5(i::text), 5000) AS v FROM generate_series(1, 1000) i";
    run(&mut connect(&node), table);
    in_sessions(&node, 60, |client, _| {
        let sort = "SELECT length(v) FROM (SELECT v FROM t ORDER BY v || i OFFSET 999) last";
        assert_eq!(run(client, sort), "5000");
    });
    assert_within_budget(&node, "60 sorts of 5 MB");
}

#[test]
fn an_open_cursor_does_not_keep_later_writes_in_memory() {
    let folder = tempfile::tempdir().unwrap();
    let node = start(folder.path());
    let (mut reader, mut writer) = (connect(&node), connect(&node));
    let tables =
        "CREATE TABLE t AS SELECT i, repeat('x', 2000) AS v FROM generate_series(1, 5000) i;
        CREATE TABLE later (v text)";
    writer.query_all(tables).unwrap();
    let cursor = "BEGIN; DECLARE c CURSOR FOR SELECT i FROM t WHERE v <> ''; FETCH 1 c";
    reader.query_all(cursor).unwrap();
    for _ in 0..500 {
        run(
            &mut writer,
            "INSERT INTO later VALUES (repeat('y', 900000))",
        );
    }
    assert_within_budget(&node, "writes beside a cursor");
    assert_eq!(reader.query("FETCH ALL c").unwrap().rows.len(), 4_999);
}

#[test]
fn defaults_that_take_no_stored_bytes_are_backed_up_and_restored() {
    let folder = tempfile::tempdir().unwrap();
    let node = start(folder.path());
    let mut client = connect(&node);
    let (default, backups) = ("x".repeat(100_000), folder.path().join("backups"));
    // The NaN needs a column that the first rows of its file do not.
    let table = format!(
        "CREATE TABLE t AS SELECT i, (CASE i WHEN 50 THEN 'NaN' ELSE 1.0 END)::numeric(9, 2) AS d
            FROM generate_series(1, 3000) i;
         ALTER TABLE t ADD COLUMN v text DEFAULT '{default}'"
    );
    client.query_all(&table).unwrap();
    run(&mut client, &format!("BACKUP TO '{}'", backups.display()));
    assert_within_budget(&node, "a backup");
    run(&mut client, "DROP TABLE t");
    run(
        &mut client,
        &format!("RESTORE TABLE t FROM '{}'", backups.display()),
    );
    assert_within_budget(&node, "a restore");
    let rows = "SELECT concat_ws(' ', count(*), sum(i), sum(i) FILTER (WHERE d = 'NaN')) FROM t";
    assert_eq!(run(&mut client, rows), "3000 4501500 50");
    assert_eq!(run(&mut client, "SELECT v FROM t WHERE i = 3000"), default);
}

/// The file is small, since its dictionary holds the value once.
#[test]
fn an_import_does_not_decode_many_long_values_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let node = start(folder.path());
    let (file, host) = (
        folder.path().join("docs.parquet"),
        format!("127.0.0.1:{}", node.address().port),
    );
    let pontoon = |verb: &str, more: &[&str]| {
        let mut command = Command::new(pontoon_binary());
        command
            .arg(verb)
            .arg(&file)
            .args(["--quiet", "--host", &host])
            .args(more);
        command.spawn().unwrap()
    };
    let query = "SELECT repeat('x', 100000) AS doc FROM generate_series(1, 1024)";
    assert!(
        pontoon("export", &["--query", query])
            .wait()
            .unwrap()
            .success()
    );
    let mut client = connect(&node);
    run(&mut client, "CREATE TABLE docs (doc text)");
    let (mut import, mut peak_kib) = (pontoon("import", &[]), 0);
    while import.try_wait().unwrap().is_none() {
        peak_kib = peak_kib.max(status_kib(import.id(), "RssAnon:"));
        thread::sleep(Duration::from_millis(10));
    }
    assert_eq!(run(&mut client, "SELECT count(*) FROM docs"), "1024");
    assert!(peak_kib < 100_000, "{peak_kib} KiB for 100 MB of values");
    assert_within_budget(&node, "an import");
}
