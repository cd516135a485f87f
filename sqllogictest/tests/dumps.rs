//! PostgreSQL's own pg_dump, pg_dumpall and pg_restore move a database between Pontoon and PostgreSQL.
//!
//! A database that is restored into PostgreSQL again must dump as the original does.

#![cfg(test)]

use std::process::Command;

use pontoon_sqllogictest::server::{Engine, Server, postgres_program, skips_without_postgres};

const SHOP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/dumps/shop.sql");
/// Pontoon keeps the text of a view and PostgreSQL its tree, so views are compared by their rows.
const VIEWS: &str = "SELECT * FROM a_summary FULL JOIN names ON name = buyer ORDER BY name";

/// Runs one of PostgreSQL's programs; returns its stdout and stderr.
fn try_program(name: &str, server: &Server, database: &str, args: &[&str]) -> (String, String) {
    let output = Command::new(postgres_program(name))
        .args(["-h", "127.0.0.1", "-U", "postgres", "-p"])
        .arg(server.address().port.to_string())
        .args(args)
        .envs([
            ("PGDATABASE", database),
            ("PGCLIENTENCODING", "UTF8"),
            ("PSQLRC", "/dev/null"),
            ("LC_ALL", "C"),
        ])
        .output()
        .unwrap();
    let [out, messages] = [output.stdout, output.stderr].map(|b| String::from_utf8(b).unwrap());
    assert!(output.status.success(), "{name} {args:?}: {messages}");
    (out, messages)
}

/// Like `try_program`, but asserts that stderr is empty.
fn program(name: &str, server: &Server, database: &str, args: &[&str]) -> String {
    let (out, messages) = try_program(name, server, database, args);
    assert_eq!(messages, "", "{name} {args:?}");
    out
}

fn with_shop(engine: Engine) -> Server {
    let server = Server::start(engine).unwrap();
    program("createdb", &server, "postgres", &["shop"]);
    program("psql", &server, "shop", &["-f", SHOP]);
    server
}

/// Definitions, rows and sequence values as sorted lines, and the rows of the views.
fn contents(server: &Server, database: &str) -> Vec<String> {
    let text = program("pg_dump", server, database, &["-T", "spending"])
        + &program("psql", server, database, &["-c", VIEWS]);
    // These two lines hold a random key.
    let lines = text.lines().filter(|line| !line.contains("restrict "));
    let mut lines: Vec<String> = lines.map(str::to_owned).collect();
    lines.sort();
    lines
}

fn transfer(format: &str, (source, from): (&Server, &str), (target, to): (&Server, &str)) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("dump");
    let path = path.to_str().unwrap();
    let jobs = if format == "directory" { "-j2" } else { "-j1" };
    program("pg_dump", source, from, &["-F", format, jobs, "-f", path]);
    program("createdb", target, "postgres", &[to]);
    match format {
        "plain" => program("psql", target, to, &["-f", path]),
        "custom" => program(
            "pg_restore",
            target,
            to,
            &["--single-transaction", "-d", to, path],
        ),
        _ => program("pg_restore", target, to, &[jobs, "-d", to, path]),
    };
}

#[test]
fn pg_dump_round_trips_with_postgresql_in_plain_custom_and_directory_format() {
    if skips_without_postgres() {
        return;
    }
    let (postgres, pontoon) = (with_shop(Engine::Postgres), with_shop(Engine::Pontoon));
    let original = contents(&postgres, "shop");
    for format in ["plain", "custom", "directory"] {
        let [out, first, second, back] =
            ["out", "first", "second", "back"].map(|step| format!("{format}_{step}"));
        transfer(format, (&pontoon, "shop"), (&postgres, &out));
        assert_eq!(contents(&postgres, &out), original, "{out}");
        transfer(format, (&postgres, "shop"), (&pontoon, &first));
        transfer(format, (&pontoon, &first), (&pontoon, &second));
        transfer(format, (&pontoon, &second), (&postgres, &back));
        assert_eq!(contents(&postgres, &back), original, "{back}");
    }
}

#[test]
fn a_data_only_restore_with_disabled_triggers_loads_all_rows() {
    if skips_without_postgres() {
        return;
    }
    let pontoon = with_shop(Engine::Pontoon);
    // The row in `log` violates a NOT VALID check, and `--disable-triggers` does not disable checks.
    program("psql", &pontoon, "shop", &["-c", "DELETE FROM log"]);
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    program("pg_dump", &pontoon, "shop", &["-Fc", "-f", path]);
    program("createdb", &pontoon, "postgres", &["copy"]);
    for part in [
        &["--schema-only"][..],
        &["--data-only", "--disable-triggers"],
    ] {
        program(
            "pg_restore",
            &pontoon,
            "copy",
            &[part, &["-d", "copy", path]].concat(),
        );
    }
    let refresh = "REFRESH MATERIALIZED VIEW names";
    program("psql", &pontoon, "copy", &["-c", refresh]);
    assert_eq!(contents(&pontoon, "copy"), contents(&pontoon, "shop"));
}

#[test]
fn pg_dumpall_round_trips_with_postgresql() {
    if skips_without_postgres() {
        return;
    }
    let mut source = with_shop(Engine::Postgres);
    let setting = "ALTER DATABASE shop SET lock_timeout = '7s'";
    program("psql", &source, "postgres", &["-c", setting]);
    let original = contents(&source, "shop");
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    for engine in [Engine::Pontoon, Engine::Pontoon, Engine::Postgres] {
        program("pg_dumpall", &source, "postgres", &["-f", path]);
        source = Server::start(engine).unwrap();
        let (_, messages) = try_program("psql", &source, "postgres", &["-f", path]);
        // Every restore of pg_dumpall reports this error.
        let expected = "role \"postgres\" already exists";
        assert!(
            messages.lines().all(|line| line.ends_with(expected)),
            "{messages}"
        );
        let shown = program("psql", &source, "shop", &["-Atc", "SHOW lock_timeout"]);
        assert_eq!(shown, "7s\n");
    }
    assert_eq!(contents(&source, "shop"), original);
}

/// The answers are those of PostgreSQL 18, to queries like those of its pg_dump.
#[test]
fn a_database_can_report_postgresql_18() {
    let server = Server::start(Engine::Pontoon).unwrap();
    let mut earlier = server.session().unwrap();
    let setup = "ALTER DATABASE postgres SET pontoon.postgres_version = 18;
        CREATE TABLE t (id serial PRIMARY KEY, n int CHECK (n > 0) NOT ENFORCED, twice int GENERATED ALWAYS AS (n * 2));
        CREATE TABLE child () INHERITS (t); CREATE VIEW v AS SELECT id FROM t WHERE n = (SELECT max(c.n) FROM child c)";
    earlier.query_all(setup).unwrap();
    let mut later = server.session().unwrap();
    let constraints = "SELECT string_agg(concat_ws(' ', conname, contype, conenforced, conperiod, pg_get_constraintdef(oid)), ', ' ORDER BY conname)
        FROM pg_constraint WHERE conrelid = 't'::regclass";
    for (sql, expected) in [
        ("SHOW server_version_num", "180000"),
        ("SELECT left(version(), 15)", "PostgreSQL 18.0"),
        (
            constraints,
            "t_id_not_null n t f NOT NULL id, t_n_check c f f CHECK ((n > 0)) NOT ENFORCED, t_pkey p t f PRIMARY KEY (id)",
        ),
        (
            "SELECT concat(conislocal, coninhcount, to_jsonb(c) ? 'conenforced', c IS NULL) FROM pg_constraint c
             WHERE oid = (SELECT oid FROM pg_constraint WHERE conrelid = 'child'::regclass AND contype = 'n')",
            "f1tf",
        ),
        (
            "SELECT concat(attgenerated, attstattarget) FROM pg_attribute WHERE attrelid = 't'::regclass AND attnum = 3",
            "v",
        ),
        (
            "SELECT concat(last_value, is_called) FROM pg_sequence, pg_get_sequence_data(seqrelid)",
            "1f",
        ),
        (
            "SELECT regexp_replace(pg_get_viewdef('v'), '\\s+', ' ', 'g')",
            " SELECT id FROM t WHERE (n = ( SELECT max(c.n) AS max FROM child c));",
        ),
    ] {
        assert_eq!(later.scalar(sql).unwrap().as_deref(), Some(expected), "{sql}");
    }
    let changes = "CREATE TABLE named (a int CONSTRAINT needed NOT NULL, b int NOT NULL, c int NOT NULL, d daterange NOT NULL);
        CREATE EXTENSION btree_gist; ALTER TABLE named ADD UNIQUE (a, d WITHOUT OVERLAPS);
        ALTER TABLE named RENAME TO renamed; ALTER TABLE renamed DROP CONSTRAINT named_b_not_null;
        ALTER TABLE renamed RENAME CONSTRAINT named_c_not_null TO wanted; GRANT ALL ON renamed TO PUBLIC";
    later.query_all(changes).unwrap();
    let repeated = later.query("ALTER TABLE renamed ADD CONSTRAINT needed CHECK (a > 0)");
    assert_eq!(repeated.unwrap_err().code(), Some("42710"));
    // Under 15, the name is no constraint's.
    let skipped = "ALTER TABLE renamed DROP CONSTRAINT IF EXISTS needed";
    earlier.query(skipped).unwrap();
    for (sql, expected) in [
        (
            "SELECT string_agg(concat(conname, ' ', conperiod), ', ' ORDER BY conname) FROM pg_constraint WHERE conrelid = 'renamed'::regclass",
            "named_a_d_key t, named_d_not_null f, needed f, wanted f",
        ),
        (
            "SELECT concat(relacl, acldefault('r', relowner)) FROM pg_class WHERE relname = 'renamed'",
            "{postgres=arwdDxtm/postgres,=arwdDxtm/postgres}{postgres=arwdDxtm/postgres}",
        ),
        (
            "SELECT concat(num_timed, (SELECT count(*) >= 0 FROM pg_stat_io), current_setting('scram_iterations')) FROM pg_stat_checkpointer",
            "0t4096",
        ),
    ] {
        assert_eq!(
            later.scalar(sql).unwrap().as_deref(),
            Some(expected),
            "{sql}"
        );
    }
    let refusal = later
        .query("SET pontoon.postgres_version = 15")
        .unwrap_err();
    assert_eq!(refusal.code(), Some("55P02"));
    assert_eq!(
        earlier.query(constraints).unwrap_err().code(),
        Some("42703")
    );
}
