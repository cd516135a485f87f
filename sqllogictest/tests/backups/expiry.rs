//! Expiry spares what is still needed, and neither waits for a full backup nor stops one.

use std::path::Path;

use pontoon_sqllogictest::server::PontoonNode;

use crate::bucket::Bucket;
use crate::{
    await_backup, await_event, await_health, connect, files_with, pontoon, text, wait_until,
};

const TABLE: &str = "CREATE TABLE t AS SELECT generate_series(1, 100) AS id";
const SHORT: &str = "WITH (full_every = '1 s', keep = '1 s')";

/// Waits until a full backup has been written and has expired.
fn await_expiry(folder: &Path) {
    let latest = || files_with(folder, "manifest").pop();
    let (before, mut later) = (latest(), None);
    wait_until("a later full backup", || {
        later = latest();
        later > before
    });
    wait_until("it expires", || !later.as_ref().unwrap().exists());
}

#[test]
fn the_last_backup_of_a_dropped_database_stays() {
    let (node, folder) = (
        PontoonNode::start_fresh().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let (url, mut client) = (folder.path().to_str().unwrap(), connect(&node, "postgres"));
    text(&mut client, "CREATE DATABASE shop");
    text(&mut connect(&node, "shop"), TABLE);
    text(&mut client, &format!("BACKUP TO '{url}'"));
    text(&mut client, &format!("BACKUP TO '{url}'"));
    text(&mut connect(&node, "shop"), "DELETE FROM t WHERE id > 60");
    let moment = text(&mut client, "SELECT pg_export_snapshot()");
    text(&mut client, "DROP DATABASE shop WITH (FORCE)");
    text(&mut client, "CREATE DATABASE shop");
    text(
        &mut client,
        &format!("BACKUP TO '{url}' WITH (incremental)"),
    );
    text(&mut client, &format!("SCHEDULE BACKUP TO '{url}' {SHORT}"));
    await_expiry(folder.path());
    wait_until("only the later backup with rows is left", || {
        files_with(folder.path(), "/rows.").len() == 1
    });
    text(&mut client, &format!("SCHEDULE BACKUP TO '{url}'"));
    text(
        &mut client,
        &format!("RESTORE DATABASE shop AS old FROM '{url}' AT '{moment}'"),
    );
    assert_eq!(
        text(&mut connect(&node, "old"), "SELECT count(*) FROM t"),
        "60"
    );
    pontoon(&["backup", "verify", url], "").unwrap();
}

#[test]
fn a_database_that_no_full_backup_holds_stays() {
    let (node, folder) = (
        PontoonNode::start_fresh().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let (url, mut client) = (folder.path().to_str().unwrap(), connect(&node, "postgres"));
    text(&mut client, &format!("BACKUP TO '{url}'"));
    text(&mut client, "CREATE DATABASE brief");
    text(&mut connect(&node, "brief"), TABLE);
    let moment = text(&mut client, "SELECT pg_export_snapshot()");
    text(&mut client, "DROP DATABASE brief WITH (FORCE)");
    text(
        &mut client,
        &format!("BACKUP TO '{url}' WITH (incremental)"),
    );
    text(&mut client, &format!("SCHEDULE BACKUP TO '{url}' {SHORT}"));
    await_expiry(folder.path());
    text(&mut client, &format!("SCHEDULE BACKUP TO '{url}'"));
    text(
        &mut client,
        &format!("RESTORE DATABASE brief FROM '{url}' AT '{moment}'"),
    );
    assert_eq!(
        text(&mut connect(&node, "brief"), "SELECT count(*) FROM t"),
        "100"
    );
}

#[test]
fn a_schedule_fails_when_its_database_is_replaced_or_dropped() {
    let (node, folder) = (
        PontoonNode::start_fresh().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let (url, mut client) = (folder.path().to_str().unwrap(), connect(&node, "postgres"));
    text(&mut client, "CREATE DATABASE shop");
    text(
        &mut client,
        &format!("SCHEDULE BACKUP DATABASE shop TO '{url}' {SHORT}"),
    );
    await_backup(&mut client);
    text(&mut client, "ALTER DATABASE shop RENAME TO shop_before");
    text(&mut client, "CREATE DATABASE shop");
    await_health(
        &node,
        "database \"shop\" was replaced by another of that name",
    );
    await_event(&node, "backup_fault", "was replaced");
    text(&mut connect(&node, "shop_before"), TABLE);
    let moment = text(&mut client, "SELECT pg_export_snapshot()");
    text(&mut client, "DROP DATABASE shop");
    text(&mut client, "DROP DATABASE shop_before WITH (FORCE)");
    await_health(&node, "database shop was dropped");
    text(
        &mut client,
        &format!("RESTORE DATABASE shop_before FROM '{url}' AT '{moment}'"),
    );
    assert_eq!(
        text(&mut connect(&node, "shop_before"), "SELECT count(*) FROM t"),
        "100"
    );
}

#[test]
fn a_restore_keeps_its_backup_until_it_ends() {
    let (node, folder) = (
        PontoonNode::start_fresh().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let (url, mut client) = (folder.path().to_str().unwrap(), connect(&node, "postgres"));
    text(&mut client, TABLE);
    text(&mut client, &format!("BACKUP TO '{url}'"));
    text(&mut client, "DELETE FROM t WHERE id > 60");
    text(
        &mut client,
        &format!("BACKUP TO '{url}' WITH (incremental)"),
    );
    let manifest = files_with(folder.path(), "manifest").remove(0);
    let job = text(
        &mut client,
        &format!("RESTORE TABLE t AS u FROM '{url}' WITH (detached, rate = '1')"),
    );
    let (job, _) = job.split_once('|').unwrap();
    text(&mut client, &format!("PAUSE JOB {job}"));
    text(&mut client, &format!("SCHEDULE BACKUP TO '{url}' {SHORT}"));
    await_expiry(folder.path());
    // With its rate, the job would wait for minutes. A second restore reads the same files.
    let description = format!(
        "SELECT substring(description FROM 'as of (.*)') FROM pontoon_internal.jobs WHERE job_id = {job}"
    );
    let moment = text(&mut client, &description);
    text(
        &mut client,
        &format!("RESTORE TABLE t AS v FROM '{url}' AT '{moment}'"),
    );
    assert_eq!(text(&mut client, "SELECT count(*) FROM v"), "60");
    text(&mut client, &format!("CANCEL JOB {job}"));
    wait_until("the backup expires", || !manifest.exists());
}

#[test]
fn full_backups_go_on_without_the_right_to_delete() {
    let (node, bucket) = (PontoonNode::start_fresh().unwrap(), Bucket::start());
    let mut client = connect(&node, "postgres");
    bucket.state().refuses_deletes = true;
    text(
        &mut client,
        &format!("SCHEDULE BACKUP TO '{}' {SHORT}", bucket.url),
    );
    await_event(&node, "backup_fault", "old ones do not expire");
    let before = bucket.manifests();
    wait_until("more full backups", || bucket.manifests() >= before + 2);
    let health = node.admin_page("/health?scope=backup").unwrap();
    assert!(
        health.starts_with("ok") && !health.contains("fail"),
        "{health}"
    );
}

#[test]
fn a_shorter_keep_frees_a_full_location() {
    let (node, bucket) = (PontoonNode::start_fresh().unwrap(), Bucket::start());
    let (url, mut client) = (&bucket.url, connect(&node, "postgres"));
    for _ in 0..6 {
        text(&mut client, &format!("BACKUP TO '{url}'"));
    }
    let files = bucket.state().files.len();
    bucket.state().quota = Some(files);
    text(
        &mut client,
        &format!("SCHEDULE BACKUP TO '{url}' WITH (full_every = '1 s')"),
    );
    await_health(&node, "scheduled backups fail: could not write to");
    text(
        &mut client,
        &format!("SCHEDULE BACKUP TO '{url}' WITH (keep = '1 s')"),
    );
    await_backup(&mut client);
    assert!(bucket.manifests() < 6);
}
