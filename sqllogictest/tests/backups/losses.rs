//! Health says what the location can restore now, and a schedule replaces what it has lost.

use std::path::{Path, PathBuf};

use pontoon_sqllogictest::server::PontoonNode;

use crate::bucket::Bucket;
use crate::disaster::start_cluster;
use crate::{await_backup, await_event, await_health, connect, files_with, text, wait_until};

const TABLE: &str = "CREATE TABLE t AS SELECT generate_series(1, 100) AS id";

fn flip_a_bit(file: &Path) {
    let mut bytes = std::fs::read(file).unwrap();
    bytes[10] ^= 1;
    std::fs::write(file, bytes).unwrap();
}

/// Harms the file of a running schedule that `choose` takes from those whose paths contain `part`.
fn a_schedule_replaces(
    part: &str,
    choose: fn(&[PathBuf]) -> Option<&PathBuf>,
    harm: fn(&Path),
    error: &str,
) {
    let (node, folder) = (
        PontoonNode::start_fresh().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let (url, mut client) = (folder.path().to_str().unwrap(), connect(&node, "postgres"));
    text(&mut client, TABLE);
    text(&mut client, &format!("SCHEDULE BACKUP TO '{url}'"));
    await_backup(&mut client);
    text(&mut client, "DELETE FROM t WHERE id > 60");
    await_backup(&mut client);
    let (all, mut manifests) = (
        files_with(folder.path(), part),
        files_with(folder.path(), "manifest"),
    );
    harm(choose(&all).unwrap());
    await_event(&node, "backup_fault", error);
    let harmed = manifests.pop();
    wait_until("a new full backup", || {
        files_with(folder.path(), "manifest").pop() > harmed
    });
    await_event(&node, "backup", "work again");
    text(&mut client, &format!("RESTORE TABLE t AS u FROM '{url}'"));
    assert_eq!(text(&mut client, "SELECT count(*) FROM u"), "60");
}

#[test]
fn a_damaged_file_of_a_verified_backup_is_found() {
    a_schedule_replaces("/rows.", <[_]>::first, flip_a_bit, "its checksum differs");
}

#[test]
fn a_damaged_segment_is_found() {
    a_schedule_replaces("/changes/", <[_]>::last, flip_a_bit, "its checksum differs");
}

#[test]
fn a_missing_last_segment_is_found() {
    let remove = |file: &Path| std::fs::remove_file(file).unwrap();
    a_schedule_replaces(
        "/changes/",
        <[_]>::last,
        remove,
        "no files with the changes",
    );
}

#[test]
fn health_has_no_good_backup_while_the_only_one_is_gone() {
    let (node, bucket) = (PontoonNode::start_fresh().unwrap(), Bucket::start());
    let mut client = connect(&node, "postgres");
    text(&mut client, &format!("SCHEDULE BACKUP TO '{}'", bucket.url));
    await_health(&node, "the last good backup is");
    {
        let mut state = bucket.state();
        state.files.retain(|key, _| !key.contains("/full/"));
        state.quota = Some(0);
    }
    await_health(&node, "there is no finished backup");
    await_event(&node, "backup_fault", "of the backup is missing");
    bucket.state().quota = None;
    await_health(&node, "the last good backup is");
    assert_eq!(bucket.manifests(), 1);
}

#[test]
fn a_schedule_verifies_the_backup_that_it_adopts() {
    let node = PontoonNode::start_fresh().unwrap();
    let mut client = connect(&node, "postgres");
    text(&mut client, TABLE);
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [whole, damaged] = folders.each_ref().map(|folder| folder.path());
    for folder in [whole, damaged] {
        text(&mut client, &format!("BACKUP TO '{}'", folder.display()));
    }
    await_health(&node, "and is not checked");
    text(
        &mut client,
        &format!("SCHEDULE BACKUP TO '{}'", whole.display()),
    );
    wait_until("the verification", || {
        node.admin_page("/metrics")
            .unwrap()
            .contains("\npontoon_backup_verified_age_seconds ")
    });
    assert_eq!(files_with(whole, "manifest").len(), 1);

    flip_a_bit(&files_with(damaged, "/rows.")[0]);
    text(
        &mut client,
        &format!("SCHEDULE BACKUP TO '{}'", damaged.display()),
    );
    await_event(&node, "backup_fault", "its checksum differs");
    await_backup(&mut client);
    text(
        &mut client,
        &format!("RESTORE TABLE t AS u FROM '{}'", damaged.display()),
    );
}

#[test]
fn the_flag_begins_anew_when_no_node_has_the_earlier_folder() {
    let root = tempfile::tempdir().unwrap();
    let folder = root.path().join("backups");
    let url = folder.to_str().unwrap();
    let mut nodes = start_cluster(root.path(), 3, &["--backup-to", url]);
    text(&mut connect(&nodes[0], "postgres"), TABLE);
    await_backup(&mut connect(&nodes[0], "postgres"));
    nodes.iter_mut().for_each(|node| node.kill9().unwrap());
    std::fs::remove_dir_all(&folder).unwrap();
    for at in [0, 2] {
        nodes[at].spawn_again().unwrap();
    }
    nodes[1].start_again().unwrap();
    wait_until("a full backup on the new disk", || {
        !files_with(&folder, "manifest").is_empty()
    });
    let mut client = connect(&nodes[1], "postgres");
    text(&mut client, &format!("RESTORE TABLE t AS u FROM '{url}'"));
    assert_eq!(text(&mut client, "SELECT count(*) FROM u"), "100");
}
