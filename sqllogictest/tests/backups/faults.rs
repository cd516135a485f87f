//! A damaged or missing file, a wrong key and a failing target are named, leave nothing behind, and show no secret.

use pontoon_sqllogictest::server::PontoonNode;

use crate::s3::{S3Server, SECRET};
use crate::{answer, connect, files, pontoon, text, wait_until};

const TABLE: &str = "CREATE TABLE t AS SELECT generate_series(1, 100) AS id";
const DATABASES: &str = "SELECT count(*) FROM pg_database";

#[test]
fn each_damaged_or_missing_file_is_named() {
    let (node, folder) = (
        PontoonNode::start_fresh().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let (url, mut client) = (folder.path().to_str().unwrap(), connect(&node, "postgres"));
    text(&mut client, TABLE);
    text(&mut client, &format!("BACKUP DATABASE postgres TO '{url}'"));
    for _ in 0..2 {
        text(&mut client, "UPDATE t SET id = id + 1");
        text(
            &mut client,
            &format!("BACKUP DATABASE postgres TO '{url}' WITH (incremental)"),
        );
    }
    let restore = format!("RESTORE DATABASE postgres AS copy FROM '{url}'");
    let mut all = files(folder.path());
    // The turns serve only the writer.
    all.retain(|file| !file.starts_with(folder.path().join("histories")));
    let last_segment = all
        .iter()
        .rfind(|own| own.to_str().unwrap().contains("/changes/"));
    for file in &all {
        let (name, whole) = (
            file.file_name().unwrap().to_str().unwrap(),
            std::fs::read(file).unwrap(),
        );
        let mut flipped = whole.clone();
        flipped[0] ^= 1;
        std::fs::write(file, flipped).unwrap();
        let verified = pontoon(&["backup", "verify", url], "").unwrap_err();
        assert!(
            verified.contains(name) && verified.contains("damaged"),
            "{verified}"
        );
        // A restore does not read the scripts.
        if !name.ends_with(".sql") {
            let error = answer(&mut client, &restore).unwrap_err();
            assert!(error.contains("XX001") && error.contains(name), "{error}");
        }
        std::fs::remove_file(file).unwrap();
        // Without its last segment, a series is a whole one that ends earlier.
        if Some(file) != last_segment {
            pontoon(&["backup", "verify", url], "").unwrap_err();
            if !name.ends_with(".sql") {
                let error = answer(&mut client, &restore).unwrap_err();
                assert!(error.contains("58P01"), "{name}: {error}");
            }
        }
        std::fs::write(file, whole).unwrap();
        assert_eq!(text(&mut client, DATABASES), "3");
    }
    assert!(
        pontoon(&["backup", "verify", url], "")
            .unwrap()
            .contains("all is whole")
    );
    text(&mut client, &restore);
    assert_eq!(
        text(
            &mut connect(&node, "copy"),
            "SELECT min(id), count(*) FROM t"
        ),
        "3|100"
    );
}

#[test]
fn bad_statements_are_refused() {
    let (node, folder) = (
        PontoonNode::start_fresh().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let (url, mut client) = (folder.path().to_str().unwrap(), connect(&node, "postgres"));
    text(
        &mut client,
        &format!("{TABLE}; CREATE VIEW v AS TABLE t; CREATE ROLE plain CREATEDB"),
    );
    text(
        &mut client,
        &format!("BACKUP TO '{url}' WITH (passphrase = 'the right one')"),
    );
    for (sql, expected) in [
        ("RESTORE FROM '@'", "28P01"),
        (
            "RESTORE FROM '@' WITH (passphrase = 'the wrong one')",
            "another passphrase",
        ),
        ("BACKUP TO '@'", "are encrypted"),
        (
            "RESTORE FROM '@' WITH (passphrase = 'the right one')",
            "42P04",
        ),
        (
            "RESTORE DATABASE other FROM '@' WITH (passphrase = 'the right one')",
            "3D000",
        ),
        (
            "RESTORE FROM '@' AT '-1 day' WITH (passphrase = 'the right one')",
            "no backup covers",
        ),
        ("RESTORE FROM '@' AT 'soon'", "not a moment"),
        ("RESTORE FROM '@/none'", "there are no backups"),
        (
            "BACKUP TO '@/new' WITH (passphrase = 'short')",
            "at least 8",
        ),
        ("BACKUP TO '@/new' WITH (keep = '1 day')", "42601"),
        ("BACKUP TO '@/pontoon-backups.json/x'", "could not create"),
        ("BACKUP TO 'relative'", "22023"),
        ("BACKUP TO 'gs://bucket'", "0A000"),
        ("BACKUP TABLE v TO '@/new'", "42809"),
        ("SCHEDULE BACKUP TABLE t TO '@/new'", "0A000"),
        ("BEGIN; BACKUP TO '@/new'", "25001"),
        ("DO $$ BEGIN EXECUTE 'BACKUP TO ''@/new'''; END $$", "0A000"),
        ("SET ROLE plain; BACKUP TO '@/new'", "42501"),
        ("SET ROLE plain; RESTORE TABLE t AS u FROM '@'", "42501"),
        ("PAUSE JOB 1", "42704"),
    ] {
        let error = answer(&mut client, &sql.replace('@', url)).unwrap_err();
        assert!(error.contains(expected), "{sql}: {error}");
        text(&mut client, "ROLLBACK");
    }
    assert!(!folder.path().join("new").exists());
}

#[test]
fn a_schedule_reports_a_lost_folder_and_loses_no_change() {
    let root = tempfile::tempdir().unwrap();
    let [data, folder, moved] = ["data", "backups", "moved"].map(|name| root.path().join(name));
    let url = folder.to_str().unwrap();
    let node = PontoonNode::start_with(&data, &["--backup-to", url]).unwrap();
    let mut client = connect(&node, "postgres");
    let failing = |count: u32| {
        node.admin_page("/metrics")
            .unwrap()
            .contains(&format!("\npontoon_backup_schedules_failing {count}"))
    };
    wait_until("the first backup", || {
        node.admin_page("/health")
            .unwrap()
            .contains("the last good backup is")
    });
    std::fs::rename(&folder, &moved).unwrap();
    text(&mut client, TABLE);
    wait_until("the failure", || failing(1));
    assert!(
        node.admin_page("/health")
            .unwrap()
            .contains(&format!("could not write to {url}"))
    );
    std::fs::rename(&moved, &folder).unwrap();
    wait_until("the recovery", || failing(0));
    text(&mut client, &format!("RESTORE TABLE t AS u FROM '{url}'"));
    assert_eq!(text(&mut client, "SELECT count(*) FROM u"), "100");
}

#[test]
fn the_keys_of_s3_appear_in_no_log_view_or_error() {
    let Some(mut s3) = S3Server::start() else {
        return;
    };
    let (node, url) = (PontoonNode::start_fresh().unwrap(), s3.url("keys"));
    let (mut client, mut shown) = (connect(&node, "postgres"), String::new());
    text(
        &mut client,
        &format!("{TABLE}; SET log_statement = 'all'; SET log_min_duration_statement = 0"),
    );
    let with = "WITH (passphrase = 'of9the9files')";
    text(&mut client, &format!("BACKUP TO '{url}' {with}"));
    text(
        &mut client,
        &format!("SELECT 1; RESTORE DATABASE postgres AS copy FROM '{url}' {with}"),
    );
    let views = [
        "pg_stat_activity",
        "pg_stat_statements",
        "pontoon_internal.jobs",
    ];
    shown.extend(views.map(|view| text(&mut connect(&node, "copy"), &format!("TABLE {view}"))));
    let wrong = answer(&mut client, &format!("BACKUP TO '{url}x' {with}")).unwrap_err();
    assert!(wrong.contains("58030") && wrong.contains("403"), "{wrong}");
    s3.stop();
    let unreachable = answer(&mut client, &format!("RESTORE FROM '{url}' {with}")).unwrap_err();
    assert!(
        unreachable.contains("could not read from s3://backups/keys"),
        "{unreachable}"
    );
    shown.extend([wrong, unreachable, node.whole_log()]);
    assert!(
        shown.contains("RESTORE DATABASE postgres AS copy FROM '***'"),
        "{shown}"
    );
    assert!(
        !shown.contains(SECRET) && !shown.contains("of9the9"),
        "{shown}"
    );
}
