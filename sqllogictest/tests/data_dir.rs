//! Data directories that must be refused, and a disk that fills up under a running node.

#![cfg(test)]

use std::fs;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::{PontoonNode, SmallDisk, report_skip};
use pontoon_sqllogictest::wire::{Client, WireError};

#[test]
fn a_directory_in_use_is_refused_and_the_running_node_is_unaffected() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let node = PontoonNode::start_in(&data).unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    client.query("CREATE TABLE t (id int PRIMARY KEY)").unwrap();
    let (code, output) = PontoonNode::expect_refusal(&data).unwrap();
    assert_eq!(code, Some(1), "{output}");
    assert!(output.contains(&data.display().to_string()), "{output}");
    assert!(output.contains("another pontoon process"), "{output}");
    client.query("INSERT INTO t VALUES (1)").unwrap();
    assert_eq!(
        client.scalar("SELECT count(*) FROM t").unwrap().as_deref(),
        Some("1")
    );
}

#[test]
fn a_directory_of_another_format_version_is_refused_and_keeps_its_data() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let mut node = PontoonNode::start_in(&data).unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    client.query("CREATE TABLE t (id int PRIMARY KEY)").unwrap();
    client.query("INSERT INTO t VALUES (1)").unwrap();
    node.kill9().unwrap();
    let format = fs::read_to_string(data.join("FORMAT")).unwrap();
    fs::write(data.join("FORMAT"), "pontoon data format 99\n").unwrap();
    let (code, output) = PontoonNode::expect_refusal(&data).unwrap();
    assert_eq!(code, Some(1), "{output}");
    assert!(output.contains("another version"), "{output}");
    assert!(output.contains("format 99"), "{output}");
    // With the right version everything is still there.
    fs::write(data.join("FORMAT"), format).unwrap();
    node.start_again().unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    assert_eq!(
        client.scalar("SELECT count(*) FROM t").unwrap().as_deref(),
        Some("1")
    );
}

#[test]
fn a_directory_with_unrelated_files_is_refused_and_unchanged() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    fs::create_dir(&data).unwrap();
    fs::write(data.join("letter.txt"), "dear").unwrap();
    let (code, output) = PontoonNode::expect_refusal(&data).unwrap();
    assert_eq!(code, Some(1), "{output}");
    assert!(output.contains("data directory"), "{output}");
    let names: Vec<_> = fs::read_dir(&data)
        .unwrap()
        .map(|e| e.unwrap().file_name())
        .collect();
    assert_eq!(names, ["letter.txt"]);
    // A file where the directory should be.
    let (code, output) = PontoonNode::expect_refusal(&data.join("letter.txt")).unwrap();
    assert_eq!(code, Some(1), "{output}");
}

/// How long the disk stays full.
const FULL_FOR: Duration = Duration::from_secs(20);
/// The node notices within this time that the disk is full, or has free space again.
const NOTICED_WITHIN: Duration = Duration::from_secs(30);

fn count(client: &mut Client) -> u32 {
    let counted = client.scalar("SELECT count(*) FROM t").unwrap();
    counted.unwrap().parse().unwrap()
}

/// Inserts rows until one is refused with PostgreSQL's error. Returns the number of acknowledged rows,
/// including the earlier `rows`.
fn insert_until_full(client: &mut Client, mut rows: u32) -> u32 {
    let wide = "y".repeat(100_000);
    let refusal = loop {
        match client.query(&format!("INSERT INTO t VALUES ({rows}, '{wide}')")) {
            Ok(_) => rows += 1,
            Err(error) => break error,
        }
        assert!(rows < 8_000, "800 MB fit on a disk of 400 MB");
    };
    let WireError::Server(refusal) = refusal else {
        panic!("expected a server error, got {refusal}")
    };
    assert_eq!(refusal.code, "53100", "{refusal}");
    assert!(
        refusal.message.ends_with("no space left on device"),
        "{refusal}"
    );
    let detail = refusal.detail.as_deref().unwrap_or_default();
    assert!(detail.contains("bytes are free"), "{detail}");
    assert!(refusal.hint.is_some());
    rows
}

/// A node that last sampled the disk while it was filling up refuses wide rows and still takes narrow ones.
fn wait_until_all_writes_are_refused(node: &PontoonNode) {
    let since = Instant::now();
    loop {
        let health = node.admin_page("/health?scope=write").unwrap();
        if health.starts_with("writes are refused") {
            return;
        }
        assert!(since.elapsed() < NOTICED_WITHIN, "{health}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_full_disk_loses_nothing_that_was_acknowledged() {
    let folder = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(&folder.path().join("disk"), 400) else {
        report_skip("mounting a small file system needs root");
        return;
    };
    let mut node = PontoonNode::start_in(&disk.path().join("data")).unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    client
        .query("CREATE TABLE t (id int PRIMARY KEY, v text)")
        .unwrap();
    client.query("INSERT INTO t VALUES (0, 'before')").unwrap();

    // Another program fills the disk.
    disk.fill().unwrap();
    let mut rows = insert_until_full(&mut client, 1);
    wait_until_all_writes_are_refused(&node);
    let full_since = Instant::now();
    let mut checks = 0;
    while full_since.elapsed() < FULL_FOR {
        assert_eq!(count(&mut client), rows);
        let mut other = Client::connect(&node.address()).unwrap();
        assert_eq!(count(&mut other), rows);
        let refused = other.query("INSERT INTO t VALUES (-1, 'z')").unwrap_err();
        assert_eq!(refused.code(), Some("53100"), "{refused}");
        checks += 1;
    }
    println!("{checks} checks while the disk was full");
    let health = node.admin_page("/health").unwrap();
    assert!(health.contains("writes are refused"), "{health}");
    let health = node.admin_page("/health?scope=read").unwrap();
    assert!(health.starts_with("ok"), "{health}");
    let health = node.admin_page("/health?scope=write").unwrap();
    assert!(health.starts_with("writes are refused"), "{health}");

    disk.free().unwrap();
    let freed_at = Instant::now();
    let insert = format!("INSERT INTO t VALUES ({rows}, 'after')");
    while let Err(error) = client.query(&insert) {
        assert_eq!(error.code(), Some("53100"), "{error}");
        assert!(freed_at.elapsed() < NOTICED_WITHIN, "{error}");
    }
    println!("writes after {} ms", freed_at.elapsed().as_millis());
    rows += 1;
    let health = node.admin_page("/health").unwrap();
    assert!(!health.contains("refused"), "{health}");
    let health = node.admin_page("/health?scope=write").unwrap();
    assert!(health.starts_with("ok"), "{health}");
    node.kill9().unwrap();
    node.start_again().unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    assert_eq!(count(&mut client), rows, "after a restart");

    // The node itself fills the disk.
    let before = rows;
    rows = insert_until_full(&mut client, rows);
    println!("{} rows of 100 kB fit", rows - before);
    assert!(rows - before > 300, "only {} rows fit", rows - before);
    assert_eq!(count(&mut client), rows);
    node.kill9().unwrap();
    // Another program consumes the reserved space while the node is down.
    disk.fill().unwrap();
    node.start_again().unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    assert_eq!(count(&mut client), rows, "after a restart on a full disk");
    drop(node);
    drop(disk);
}

/// Rows of 1 kB that do not compress, 100 per statement.
fn insert_noise(client: &mut Client, table: &str, batch: u32) -> Result<(), WireError> {
    let insert =
        format!("INSERT INTO {table} SELECT {batch} * 100 + n, v FROM noise WHERE n < 100");
    client.query(&insert).map(drop)
}

/// Inserts from `batch` on until ten statements in a row are refused; returns the next batch.
fn fill_with_noise(client: &mut Client, table: &str, mut batch: u32) -> u32 {
    let mut refusals = 0;
    while refusals < 10 {
        match insert_noise(client, table, batch) {
            Ok(()) => (batch, refusals) = (batch + 1, 0),
            Err(error) => {
                assert_eq!(error.code(), Some("53100"), "{error}");
                refusals += 1;
                std::thread::sleep(Duration::from_millis(50));
            }
        }
        assert!(batch < 8_000, "800 MB fit on a disk of 400 MB");
    }
    batch
}

/// Inserts 20 MB, waiting up to a minute for free space; returns the next batch.
fn insert_again(client: &mut Client, table: &str) -> u32 {
    const BATCHES: u32 = 200;
    let since = Instant::now();
    for batch in 0..BATCHES {
        while let Err(error) = insert_noise(client, table, batch) {
            assert_eq!(error.code(), Some("53100"), "{error}");
            assert!(
                since.elapsed() < Duration::from_secs(60),
                "batch {batch}: {error}"
            );
            std::thread::sleep(Duration::from_millis(100));
        }
    }
    BATCHES
}

#[test]
fn drop_and_truncate_reclaim_space_on_a_full_disk() {
    let rounds = std::env::var("PONTOON_DISK_ROUNDS").map_or(3, |n| n.parse().unwrap());
    let folder = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(&folder.path().join("disk"), 400) else {
        report_skip("mounting a small file system needs root");
        return;
    };
    let mut node = PontoonNode::start_in(&disk.path().join("data")).unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    let create = "CREATE TABLE t (id int PRIMARY KEY, v text)";
    let noise = "CREATE TABLE noise AS SELECT i / 32 AS n, string_agg(md5(i::text), '') AS v
                 FROM generate_series(0, 3231) i GROUP BY 1";
    client.query(noise).unwrap();
    client.query(create).unwrap();
    // AS OF SYSTEM TIME rounds down to a millisecond.
    client.query("SELECT pg_sleep(0.002)").unwrap();
    let before = client.scalar("SELECT now()").unwrap().unwrap();
    let (mut batch, mut first) = (0, None);
    for round in 0..rounds {
        let filled = fill_with_noise(&mut client, "t", batch);
        assert!(
            filled > *first.get_or_insert(filled) / 2,
            "only {filled} batches fit"
        );
        if round == 0 {
            client.query("DELETE FROM noise WHERE n = 100").unwrap();
        }
        let since = Instant::now();
        if round % 3 == 1 {
            client.query("TRUNCATE t").unwrap();
        } else {
            client.query("DROP TABLE t").unwrap();
            client.query(create).unwrap();
        }
        let dropped = since.elapsed();
        if round % 3 == 2 {
            node.kill9().unwrap();
            node.start_again().unwrap();
            client = Client::connect(&node.address()).unwrap();
        }
        batch = insert_again(&mut client, "t");
        let again = since.elapsed();
        println!(
            "{} MB fit; dropped in {dropped:.1?}; 20 MB inserted after {again:.1?}",
            filled / 10
        );
        assert_eq!(count(&mut client), batch * 100);
    }
    // A read of discarded history fails instead of returning no rows; other tables keep their history.
    let past = |table| format!("SELECT count(*) FROM {table} AS OF SYSTEM TIME '{before}'");
    let refused = client.query(&past("t")).unwrap_err();
    assert_eq!(refused.code(), Some("55000"), "{refused}");
    assert_eq!(
        client.scalar(&past("noise")).unwrap().as_deref(),
        Some("101")
    );
    drop(node);
    drop(disk);
}
