//! A series holds one history, and a restore does not guess which one is meant.

use std::path::Path;
use std::process::Command;

use pontoon_sqllogictest::server::PontoonNode;
use pontoon_sqllogictest::wire::Client;

use crate::disaster::start_cluster;
use crate::{answer, await_backup, await_event, connect, files_with, series, text, wait_until};

const TABLE: &str = "CREATE TABLE t AS SELECT 'shared' AS who";

fn run(program: &str, arguments: &[&str]) {
    assert!(
        Command::new(program)
            .args(arguments)
            .status()
            .unwrap()
            .success()
    );
}

/// Copies the content of a directory into another, which keeps its inode if it exists.
fn copy_into(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    run("find", &[to.to_str().unwrap(), "-mindepth", "1", "-delete"]);
    run(
        "cp",
        &["-a", from.join(".").to_str().unwrap(), to.to_str().unwrap()],
    );
}

/// The rows of `t` in the latest moment of a series.
fn rows_in(client: &mut Client, url: &str, series: &str) -> String {
    text(
        client,
        &format!("RESTORE TABLE t AS probe FROM '{url}' WITH (series = '{series}')"),
    );
    let rows = text(
        client,
        "SELECT string_agg(who, ',' ORDER BY who) FROM probe",
    );
    text(client, "DROP TABLE probe");
    rows
}

/// The one series beside `first`.
fn other_series(url: &str, first: &str) -> String {
    let mut all = series(url);
    all.retain(|name| name != first);
    assert_eq!(all.len(), 1, "{all:?}");
    all.remove(0)
}

#[track_caller]
fn assert_asks(client: &mut Client, sql: &str) {
    let error = answer(client, sql).unwrap_err();
    assert!(error.contains("has backups of 2 clusters"), "{error}");
}

#[test]
fn a_copy_that_starts_first_neither_writes_nor_expires_the_series_of_the_original() {
    let root = tempfile::tempdir().unwrap();
    let [data, copied, folder] = ["data", "copy", "backups"].map(|name| root.path().join(name));
    let url = folder.to_str().unwrap();
    let mut original = PontoonNode::start_with(&data, &["--backup-to", url]).unwrap();
    let mut client = connect(&original, "postgres");
    text(&mut client, TABLE);
    await_backup(&mut client);
    text(&mut client, &format!("BACKUP TO '{url}'"));
    original.kill9().unwrap();
    let first = series(url).remove(0);
    let before = files_with(&folder, &first);

    copy_into(&data, &copied);
    let copy = PontoonNode::start_in(&copied).unwrap();
    let mut tester = connect(&copy, "postgres");
    await_event(
        &copy,
        "backup_fault",
        "the data directory was copied or moved",
    );
    text(&mut tester, "INSERT INTO t VALUES ('copy')");
    text(
        &mut tester,
        &format!("SCHEDULE BACKUP TO '{url}' WITH (full_every = '2 s', keep = '1 s')"),
    );
    await_backup(&mut tester);
    let second = other_series(url, &first);
    let oldest = files_with(&folder.join(&second), "manifest").remove(0);
    wait_until("the copy expires its own backups", || !oldest.exists());
    assert_eq!(files_with(&folder, &first), before);
    text(&mut tester, &format!("SCHEDULE BACKUP TO '{url}'"));

    original.start_again().unwrap();
    let mut client = connect(&original, "postgres");
    text(&mut client, "INSERT INTO t VALUES ('original')");
    await_backup(&mut client);
    assert_eq!(other_series(url, &first), second);
    assert_asks(&mut client, &format!("RESTORE TABLE t AS u FROM '{url}'"));
    assert_eq!(rows_in(&mut client, url, &first), "original,shared");
    assert_eq!(rows_in(&mut client, url, &second), "copy,shared");
}

#[test]
fn a_node_that_is_put_back_to_an_image_begins_a_new_series() {
    let root = tempfile::tempdir().unwrap();
    let [data, image, folder] = ["data", "image", "backups"].map(|name| root.path().join(name));
    let url = folder.to_str().unwrap();
    let mut node = PontoonNode::start_in(&data).unwrap();
    let increment = format!("BACKUP TO '{url}' WITH (incremental)");
    let change_and_back_up = |node: &mut PontoonNode, sql: &str| {
        let mut client = connect(node, "postgres");
        text(&mut client, sql);
        let outcome = text(&mut client, &increment);
        node.kill9().unwrap();
        outcome
    };
    change_and_back_up(&mut node, TABLE);
    let first = series(url).remove(0);
    copy_into(&data, &image);
    node.start_again().unwrap();
    let continued = change_and_back_up(&mut node, "UPDATE t SET who = 'mistake'");
    assert!(continued.contains("changes in"), "{continued}");

    copy_into(&image, &data);
    node.start_again().unwrap();
    let mut client = connect(&node, "postgres");
    text(&mut client, "INSERT INTO t VALUES ('later')");
    let begun = text(&mut client, &increment);
    assert!(begun.contains("rows in"), "{begun}");
    await_event(&node, "backup_fault", "put back to an earlier state");
    assert_asks(
        &mut client,
        &format!("RESTORE DATABASE postgres AS copy FROM '{url}'"),
    );
    assert_eq!(rows_in(&mut client, url, &first), "mistake");
    assert_eq!(
        rows_in(&mut client, url, &other_series(url, &first)),
        "later,shared"
    );
}

/// The clone of a whole machine has the same data directory, and shows only by the turns that it takes.
#[test]
fn a_running_schedule_leaves_its_series_once_a_clone_has_taken_a_turn() {
    let root = tempfile::tempdir().unwrap();
    let folder = root.path().join("backups");
    let url = folder.to_str().unwrap();
    let node = PontoonNode::start_with(&root.path().join("data"), &["--backup-to", url]).unwrap();
    let mut client = connect(&node, "postgres");
    text(&mut client, TABLE);
    await_backup(&mut client);
    let first = series(url).remove(0);
    let turns = folder.join("histories").join(&first);
    let take =
        |turn: &u64| std::fs::File::create_new(turns.join(format!("turn-{turn:012}"))).is_ok();
    (1..).find(take).unwrap();
    text(&mut client, "INSERT INTO t VALUES ('later')");
    await_event(
        &node,
        "backup_fault",
        "a copy of the cluster has written there",
    );
    await_backup(&mut client);
    assert_eq!(rows_in(&mut client, url, &first), "shared");
    assert_eq!(
        rows_in(&mut client, url, &other_series(url, &first)),
        "later,shared"
    );
}

#[test]
fn a_new_cluster_at_the_old_location_restores_the_old_rows_or_asks() {
    let folder = tempfile::tempdir().unwrap();
    let url = folder.path().to_str().unwrap();
    let old = PontoonNode::start_fresh().unwrap();
    let mut client = connect(&old, "postgres");
    for sql in [TABLE, "CREATE DATABASE shop", &format!("BACKUP TO '{url}'")] {
        text(&mut client, sql);
    }
    drop(old);
    let (first, new) = (series(url).remove(0), PontoonNode::start_fresh().unwrap());
    let mut client = connect(&new, "postgres");
    text(&mut client, &format!("BACKUP TO '{url}'"));
    let outcome = text(
        &mut client,
        &format!("RESTORE DATABASE postgres FROM '{url}'"),
    );
    assert!(
        outcome.contains(&format!("from series {first}")),
        "{outcome}"
    );
    assert_eq!(text(&mut client, "TABLE t"), "shared");

    // Now the new cluster's series has a table, so the old one no longer stands in for it.
    text(&mut client, "CREATE TABLE only_new ()");
    text(
        &mut client,
        &format!("BACKUP TO '{url}' WITH (incremental)"),
    );
    for objects in ["TABLE t AS u", "DATABASE shop", ""] {
        assert_asks(&mut client, &format!("RESTORE {objects} FROM '{url}'"));
    }
    text(
        &mut client,
        &format!("RESTORE TABLE only_new AS u FROM '{url}'"),
    );
    text(
        &mut client,
        &format!("RESTORE DATABASE shop FROM '{url}' WITH (series = '{first}')"),
    );
}

#[test]
fn a_cluster_that_had_a_table_at_the_moment_is_not_taken_for_a_new_one() {
    let folder = tempfile::tempdir().unwrap();
    let url = folder.path().to_str().unwrap();
    let nodes = [(); 2].map(|()| PontoonNode::start_fresh().unwrap());
    let mut clients = nodes.each_ref().map(|node| connect(node, "postgres"));
    for client in &mut clients {
        text(client, TABLE);
        text(client, &format!("BACKUP TO '{url}'"));
    }
    let moment = text(&mut clients[1], "SELECT pg_export_snapshot()");
    for client in &mut clients {
        text(client, &format!("BACKUP TO '{url}' WITH (incremental)"));
    }
    let [_, own] = &mut clients;
    text(own, "DROP TABLE t");
    text(own, &format!("BACKUP TO '{url}'"));
    assert_asks(own, &format!("RESTORE TABLE t FROM '{url}' AT '{moment}'"));
}

#[test]
fn a_copy_of_all_nodes_begins_a_new_series() {
    let root = tempfile::tempdir().unwrap();
    let [data, copied, folder] = ["data", "copy", "backups"].map(|name| root.path().join(name));
    let (url, mut nodes) = (folder.to_str().unwrap(), start_cluster(&data, 3, &[]));
    let mut client = connect(&nodes[1], "postgres");
    text(&mut client, TABLE);
    text(&mut client, &format!("SCHEDULE BACKUP TO '{url}'"));
    await_backup(&mut client);
    nodes.iter_mut().for_each(|node| node.kill9().unwrap());
    let first = series(url).remove(0);
    let before = files_with(&folder, &first);
    // The nodes keep their paths and ports.
    std::fs::rename(&data, &copied).unwrap();
    copy_into(&copied, &data);
    for at in [0, 2] {
        nodes[at].spawn_again().unwrap();
    }
    nodes[1].start_again().unwrap();
    let mut client = connect(&nodes[1], "postgres");
    text(&mut client, "INSERT INTO t VALUES ('copy')");
    await_backup(&mut client);
    assert_eq!(files_with(&folder, &first), before);
    assert_eq!(
        rows_in(&mut client, url, &other_series(url, &first)),
        "copy,shared"
    );
}

#[test]
fn the_series_of_release_c5f36ac_is_followed_by_a_new_one() {
    let root = tempfile::tempdir().unwrap();
    let release = Path::new(env!("CARGO_MANIFEST_DIR")).join("releases/c5f36ac");
    for archive in ["one-node.tar.xz", "backup.tar.xz"].map(|name| release.join(name)) {
        run(
            "tar",
            &[
                "-xf",
                archive.to_str().unwrap(),
                "-C",
                root.path().to_str().unwrap(),
            ],
        );
    }
    let [data, copied, folder] = ["one", "copy", "backup"].map(|name| root.path().join(name));
    copy_into(&data, &copied);
    let url = folder.to_str().unwrap();
    let first = series(url).remove(0);
    let before = files_with(&folder.join(&first), "");
    let upgrade = |data: &Path| {
        let node = PontoonNode::start_in(data).unwrap();
        let mut client = connect(&node, "postgres");
        text(&mut client, "CREATE TABLE since_upgrade AS SELECT 1 AS id");
        let outcome = text(
            &mut client,
            &format!("BACKUP TO '{url}' WITH (incremental)"),
        );
        assert!(outcome.contains("rows in"), "{outcome}");
        await_event(&node, "backup", "the cluster was upgraded");
    };
    upgrade(&data);
    let other = PontoonNode::start_fresh().unwrap();
    let restore = format!("RESTORE TABLE since_upgrade AS u FROM '{url}'");
    let mut client = connect(&other, "postgres");
    // Both series have this database, and count as one history.
    let outcome = text(
        &mut client,
        &format!("RESTORE DATABASE postgres AS whole FROM '{url}'"),
    );
    assert!(
        outcome.contains(&format!("from series {}", other_series(url, &first))),
        "{outcome}"
    );

    upgrade(&copied);
    let error = answer(&mut client, &restore).unwrap_err();
    assert!(error.contains("has backups of 3 clusters"), "{error}");
    assert_eq!(files_with(&folder.join(&first), ""), before);
}
