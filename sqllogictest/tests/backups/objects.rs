//! Every type and kind of object comes back: `pg_dumpall` of a restored cluster equals that of the original.

use std::path::Path;
use std::process::Command;

use pontoon_sqllogictest::server::{PontoonNode, postgres_program, skips_without_postgres};

use crate::{answer, connect, host, pontoon, text};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

fn program(name: &str, node: &PontoonNode, arguments: &[&str]) -> String {
    let output = Command::new(postgres_program(name))
        .args([
            "-h",
            "127.0.0.1",
            "-U",
            "postgres",
            "-p",
            &node.address().port.to_string(),
        ])
        .args(arguments)
        .envs([
            ("PGCLIENTENCODING", "UTF8"),
            ("PSQLRC", "/dev/null"),
            ("PGTZ", "UTC"),
        ])
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{name} {arguments:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    // Two lines of a dump hold a random key.
    let text = String::from_utf8(output.stdout).unwrap();
    Vec::from_iter(text.lines().filter(|line| !line.contains("restrict "))).join("\n")
}

fn load(node: &PontoonNode, database: &str, file: &str) {
    text(
        &mut connect(node, "postgres"),
        &format!("CREATE DATABASE {database}"),
    );
    program(
        "psql",
        node,
        &[
            "-v",
            "ON_ERROR_STOP=1",
            "-d",
            database,
            "-f",
            &format!("{ROOT}/{file}"),
        ],
    );
}

#[track_caller]
fn assert_same(found: &str, expected: &str) {
    let difference = found
        .lines()
        .zip(expected.lines())
        .find(|(found, expected)| found != expected);
    assert_eq!((difference, found.len()), (None, expected.len()));
}

#[test]
fn a_restored_cluster_dumps_as_the_original() {
    if skips_without_postgres() {
        return;
    }
    let (source, folder) = (
        PontoonNode::start_fresh().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let (url, passphrase) = (folder.path().to_str().unwrap(), "a long passphrase");
    load(&source, "shop", "tests/dumps/shop.sql");
    load(&source, "types", "tests/backups/types.sql");
    pontoon(
        &["backup", "--to", url, "--host", &host(&source)],
        passphrase,
    )
    .unwrap();
    // These rows and objects come from the record of changes.
    load(&source, "later", "tests/dumps/shop.sql");
    text(
        &mut connect(&source, "postgres"),
        "ALTER SYSTEM SET lock_timeout = '1h'",
    );
    pontoon(
        &[
            "backup",
            "--to",
            url,
            "--incremental",
            "--host",
            &host(&source),
        ],
        passphrase,
    )
    .unwrap();
    for file in crate::files(folder.path()) {
        let content = std::fs::read(&file).unwrap();
        assert!(
            !content.starts_with(b"PAR1") && !file.to_str().unwrap().contains("shop"),
            "{file:?}"
        );
    }

    // Its own roles have taken the OIDs of the backup's.
    let target = PontoonNode::start_fresh().unwrap();
    let mut admin = connect(&target, "postgres");
    text(
        &mut admin,
        "DO $$ BEGIN FOR n IN 1..300 LOOP EXECUTE 'CREATE ROLE own' || n; END LOOP; END $$",
    );
    pontoon(
        &["restore", "--from", url, "--host", &host(&target)],
        passphrase,
    )
    .unwrap();
    text(
        &mut admin,
        "DO $$ BEGIN FOR n IN 1..300 LOOP EXECUTE 'DROP ROLE own' || n; END LOOP; END $$",
    );
    assert_same(
        &program("pg_dumpall", &target, &[]),
        &program("pg_dumpall", &source, &[]),
    );
    assert_eq!(
        text(&mut connect(&target, "types"), "SHOW lock_timeout"),
        "1h"
    );
    let again = pontoon(
        &["restore", "--from", url, "--host", &host(&target)],
        passphrase,
    )
    .unwrap_err();
    assert!(again.contains("already exists and is not empty"), "{again}");
}

#[test]
fn a_table_comes_back_beside_the_original_and_in_another_database() {
    if skips_without_postgres() {
        return;
    }
    let (node, folder) = (
        PontoonNode::start_fresh().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let url = folder.path().to_str().unwrap();
    load(&node, "types", "tests/backups/types.sql");
    let mut types = connect(&node, "types");
    text(
        &mut types,
        &format!("BACKUP TABLE every, parted TO '{url}'"),
    );
    let rows = |name| format!("SELECT string_agg(own::text, E'\\n' ORDER BY id) FROM {name} own");
    let original = ["every", "parted"].map(|name| text(&mut types, &rows(name)));
    text(&mut types, "DELETE FROM every; DELETE FROM parted");

    let taken = answer(&mut types, &format!("RESTORE TABLE every FROM '{url}'")).unwrap_err();
    assert!(taken.contains("42P07"), "{taken}");
    let absent = answer(&mut types, &format!("RESTORE TABLE heap AS x FROM '{url}'")).unwrap_err();
    assert!(absent.contains("42P01"), "{absent}");
    text(
        &mut types,
        &format!("RESTORE TABLE every AS every_old, parted AS parted_old FROM '{url}'"),
    );
    assert_eq!(
        ["every_old", "parted_old"].map(|name| text(&mut types, &rows(name))),
        original
    );
    assert_eq!(
        text(
            &mut types,
            "INSERT INTO every_old DEFAULT VALUES RETURNING id, twice"
        ),
        "5|10"
    );

    let mut other = connect(&node, "postgres");
    text(
        &mut other,
        "CREATE TYPE mood AS ENUM ('ok', 'other', 'sad')",
    );
    text(
        &mut other,
        &format!("RESTORE TABLE types.public.every FROM '{url}'"),
    );
    assert_eq!(text(&mut other, &rows("every")), original[0]);
}

/// `PONTOON_REWRITE=1` writes the backup of the current format, unless that exists.
#[test]
fn the_backups_of_all_formats_restore() {
    if skips_without_postgres() {
        return;
    }
    let formats = Path::new(ROOT).join("backups");
    let current = formats.join("format-1");
    if std::env::var_os("PONTOON_REWRITE").is_some() && !current.exists() {
        let (node, url) = (PontoonNode::start_fresh().unwrap(), current.join("files"));
        load(&node, "types", "tests/backups/types.sql");
        let mut types = connect(&node, "types");
        text(&mut types, &format!("BACKUP TO '{}'", url.display()));
        text(
            &mut types,
            "ALTER TABLE heap ADD later int DEFAULT 7; DELETE FROM every WHERE id = 4; INSERT INTO heap VALUES ('new')",
        );
        text(
            &mut types,
            &format!("BACKUP TO '{}' WITH (incremental)", url.display()),
        );
        std::fs::write(current.join("rows.sql"), rows_of(&node)).unwrap();
    }
    let mut restored = 0;
    for format in std::fs::read_dir(formats)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        let (node, url) = (PontoonNode::start_fresh().unwrap(), format.join("files"));
        pontoon(&["backup", "verify", url.to_str().unwrap()], "").unwrap();
        pontoon(
            &[
                "restore",
                "--from",
                url.to_str().unwrap(),
                "--host",
                &host(&node),
            ],
            "",
        )
        .unwrap();
        assert_same(
            &rows_of(&node),
            &std::fs::read_to_string(format.join("rows.sql")).unwrap(),
        );
        restored += 1;
    }
    assert!(restored > 0);
}

fn rows_of(node: &PontoonNode) -> String {
    let tables = ["every", "heap", "parted", "totals"]
        .map(|name| format!("COPY (SELECT * FROM {name} ORDER BY 1) TO STDOUT"));
    let commands = tables.iter().flat_map(|sql| ["-c", sql]);
    program(
        "psql",
        node,
        &Vec::from_iter(["-d", "types"].into_iter().chain(commands)),
    )
}
