//! A backup and a restore give no user of the machine and no role more than it had.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use pontoon_sqllogictest::server::PontoonNode;

use crate::{answer, connect, files, text};

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

fn make_folder(path: &Path, mode: u32) {
    fs::create_dir_all(path).unwrap();
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

#[test]
fn files_are_closed_to_others_and_open_to_a_group_only_by_choice() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    make_folder(&data, 0o755);
    let node = PontoonNode::start_in(&data).unwrap();
    assert_eq!(mode(&data), 0o700);
    let mut client = connect(&node, "postgres");
    text(&mut client, "CREATE TABLE t AS SELECT 1 AS n");
    let probe = folder.path().join("probe");
    fs::write(&probe, "").unwrap();
    let left_by_umask = mode(&probe);
    for (of_root, of_files) in [(0o755, 0o600), (0o750, 0o640)] {
        let root = folder.path().join(format!("{of_root:o}"));
        make_folder(&root, of_root);
        let backup = format!("BACKUP TO '{}'", root.display());
        text(&mut client, &backup);
        let found = files(&root);
        assert!(found.len() > 3);
        for file in &found {
            assert_eq!(mode(file), of_files & left_by_umask, "{}", file.display());
        }
        // As an earlier release has left it.
        let series = found[0].ancestors().find(|own| own.parent() == Some(&root));
        make_folder(series.unwrap(), 0o755);
        text(&mut client, &backup);
        assert_eq!(mode(series.unwrap()), of_files | (of_files & 0o440) >> 2);
        assert_eq!(mode(&root), of_root);
    }
}

const SCHEMA: &str = "
    CREATE TYPE pair AS (n int, readers regrole[]);
    CREATE DOMAIN no_clerk AS regrole CHECK (VALUE <> 'clerk'::regrole);
    CREATE TABLE notes (owner regrole PRIMARY KEY, body text, shared pair[], checked no_clerk);
    CREATE INDEX ON notes (checked);
    INSERT INTO notes VALUES ('auditor', 'of auditor', ARRAY[(1, '{clerk, postgres}')::pair], 'auditor'),
        ('clerk', 'of clerk', NULL, NULL);
    ALTER TABLE notes ADD author regrole DEFAULT 'clerk';
    CREATE VIEW audited AS SELECT body FROM notes WHERE owner = ANY ('{auditor}'::regrole[]);
    CREATE FUNCTION auditor() RETURNS regrole RETURN 'auditor'::regrole;
    ALTER TABLE notes ENABLE ROW LEVEL SECURITY;
    CREATE POLICY own ON notes USING (owner = current_user::regrole);
    GRANT SELECT ON notes TO PUBLIC";

const QUESTIONS: [&str; 5] = [
    "SELECT * FROM notes ORDER BY body",
    "SELECT body FROM notes WHERE owner = 'clerk'::regrole",
    "SELECT body FROM notes WHERE checked = 'auditor'::regrole",
    "SELECT *, auditor() FROM audited",
    "SELECT 'clerk'::regrole::no_clerk",
];

#[test]
fn regrole_values_name_the_same_roles_in_a_cluster_with_other_oids() {
    let folder = tempfile::tempdir().unwrap();
    let location = folder.path().display();
    let source = PontoonNode::start_fresh().unwrap();
    let mut client = connect(&source, "postgres");
    text(&mut client, "CREATE ROLE auditor; CREATE ROLE clerk");
    text(&mut client, "CREATE DATABASE shop");
    let mut shop = connect(&source, "shop");
    text(&mut shop, SCHEMA);
    let expected = QUESTIONS.map(|sql| answer(&mut shop, sql));
    text(&mut client, &format!("BACKUP TO '{location}'"));

    // The OID of auditor belongs to another role; then the two roles have each other's.
    for (roles, objects) in [
        ("CREATE ROLE intern", "DATABASE shop"),
        (
            "CREATE ROLE clerk; CREATE ROLE auditor; CREATE ROLE intern",
            "",
        ),
    ] {
        let target = PontoonNode::start_fresh().unwrap();
        let mut client = connect(&target, "postgres");
        text(&mut client, roles);
        text(&mut client, &format!("RESTORE {objects} FROM '{location}'"));
        let mut shop = connect(&target, "shop");
        assert_eq!(QUESTIONS.map(|sql| answer(&mut shop, sql)), expected);
        for (role, seen) in [("intern", ""), ("auditor", "of auditor")] {
            let sql = format!("SET ROLE {role}; SELECT body FROM notes");
            assert_eq!(text(&mut shop, &sql), seen);
        }
    }

    text(
        &mut shop,
        "CREATE TABLE parts (owner regrole) PARTITION BY LIST (owner)",
    );
    text(&mut client, &format!("BACKUP TO '{location}'"));
    drop(shop);
    text(&mut client, "DROP DATABASE shop WITH (FORCE)");
    text(&mut client, "DROP ROLE clerk; CREATE ROLE clerk");
    let refusal = answer(
        &mut client,
        &format!("RESTORE DATABASE shop FROM '{location}'"),
    );
    assert!(refusal.unwrap_err().contains("partitioned by roles"));
}

#[test]
fn a_role_with_the_old_name_of_the_first_superuser_stays_another_role() {
    let folder = tempfile::tempdir().unwrap();
    let location = folder.path().display();
    let nodes = [(); 2].map(|()| PontoonNode::start_fresh().unwrap());
    let [mut source, mut target] = nodes.each_ref().map(|node| connect(node, "postgres"));
    text(
        &mut source,
        "CREATE ROLE admin SUPERUSER; SET SESSION AUTHORIZATION admin",
    );
    text(
        &mut source,
        "ALTER ROLE postgres RENAME TO first; CREATE ROLE postgres",
    );
    text(&mut source, &format!("BACKUP TO '{location}'"));
    text(&mut target, &format!("RESTORE FROM '{location}'"));
    let roles = "SELECT rolname, rolsuper FROM pg_roles WHERE rolname !~ '^pg_' ORDER BY 1";
    assert_eq!(text(&mut target, roles), "admin|t\nfirst|t\npostgres|f");
}
