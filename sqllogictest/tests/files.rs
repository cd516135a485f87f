//! `pontoon import` and `pontoon export` against a node: round trips, errors, rights, and logins with TLS.

#![cfg(test)]

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use pontoon_sqllogictest::server::{PontoonNode, pontoon_binary};
use pontoon_sqllogictest::wire::Client;
use tempfile::TempDir;

/// A node, and a directory that is the working and the home directory of the commands.
struct Site {
    client: Client,
    node: PontoonNode,
    folder: TempDir,
}

impl Site {
    fn start(sql: &str) -> Self {
        Self::of(PontoonNode::start_fresh().unwrap(), sql)
    }

    fn of(node: PontoonNode, sql: &str) -> Self {
        let mut client = Client::connect(&node.address()).unwrap();
        client.query_all(sql).unwrap();
        let folder = tempfile::tempdir().unwrap();
        Self {
            client,
            node,
            folder,
        }
    }

    /// The command whose arguments are the words of `line`, with `~` for a space within one.
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(pontoon_binary());
        command
            .args(line.split_whitespace().map(|word| word.replace('~', " ")))
            .env_clear()
            .env("HOME", self.folder.path())
            .env("PGPORT", self.node.address().port.to_string())
            .current_dir(self.folder.path());
        command
    }

    /// Standard output and standard error of a command that succeeds.
    #[track_caller]
    fn run(&self, line: &str) -> String {
        outcome(&mut self.command(line)).unwrap()
    }

    #[track_caller]
    fn assert_fails(&self, line: &str, parts: &[&str]) {
        let message = outcome(&mut self.command(line)).unwrap_err();
        assert!(parts.iter().all(|part| message.contains(part)), "{message}");
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.folder.path().join(name), content).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.folder.path().join(name)).unwrap()
    }

    /// The rows as the server prints them, ordered by the first column.
    fn rows(&mut self, table: &str) -> String {
        let sql = format!("COPY (SELECT * FROM {table} ORDER BY 1) TO STDOUT");
        String::from_utf8(self.client.query(&sql).unwrap().copied).unwrap()
    }
}

fn outcome(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() {
        Ok(text)
    } else {
        Err(text)
    }
}

/// Ordinary and extreme values of many types.
const EVERY_TYPE: &str = r#"
    CREATE TYPE mood AS ENUM ('sad', 'ok');
    CREATE DOMAIN cents AS numeric(12,2);
    CREATE TABLE source (
        id int PRIMARY KEY, flag bool, small int2, big int8, single float4, double float8, price numeric(10,3),
        exact numeric, odd numeric, words text, fixed char(4), day date, far date, clock time, local timestamp,
        moment timestamptz, span interval, key uuid, raw bytea, document jsonb, numbers int[], names text[],
        grid int[], moments timestamptz[], documents jsonb[], cash money, during int4range, "Mixed 1" varchar(9),
        feeling mood, amount cents);
    INSERT INTO source VALUES
        (1, true, -32768, 9223372036854775807, 0.1, 1e-300, 1.234, 12345678901234567890.123456789, 'NaN',
         E' a,"b";\t\\N\r\n é😀 ', 'ab', '2024-02-29', 'infinity', '23:59:59.999999', '2024-01-31 10:00:00.5',
         '1850-01-31 10:00+05:30', '1 year -2 days 00:00:00.000001', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11',
         '\x00ff', '{"a": [1.10, "x\n"]}', '{1,NULL}', '{"a,b","","NULL",NULL,"\\\""}', '{{1,2},{3,4}}',
         '{"2024-01-31 10:00Z"}', '{"[1]","\"a\""}', -1234.5, '[1,5)', '007', 'ok', 1.5),
        (2, false, 0, -1, 'NaN', '-Infinity', -0.001, -0.000000001, 1e60, '=1+1', '', '0044-03-15 BC',
         '12345-01-01', '00:00', '0001-01-01 00:00 BC', '2024-07-01 00:00Z', '0', NULL, '', '"text"', '{}', '{}',
         '[0:1]={1,2}', '{}', '{}', 0, 'empty', '', 'sad', -1000);
    INSERT INTO source (id, words) VALUES (3, '="x"'), (4, ''), (5, NULL), (6, repeat('0"', 300));
    CREATE TABLE target (LIKE source);
    ALTER DATABASE postgres SET datestyle = 'German, DMY';
    ALTER DATABASE postgres SET timezone = 'Europe/Amsterdam';
"#;

#[test]
fn every_format_gives_back_the_same_rows() {
    let mut site = Site::start(EVERY_TYPE);
    let expected = site.rows("source");
    for (file, flags) in [
        ("t.csv", ""),
        ("t.tsv.gz", ""),
        ("sheet.csv", "--spreadsheet"),
        ("german.csv", "--spreadsheet --decimal comma"),
        ("t.jsonl", ""),
        ("t.parquet", ""),
    ] {
        let printed = site.run(&format!("export {file} --table source {flags}"));
        assert!(
            printed.starts_with(&format!("exported 6 rows to {file}\n")),
            "{printed}"
        );
        site.client.query("TRUNCATE target").unwrap();
        site.run(&format!("import {file} --table target"));
        assert_eq!(site.rows("target"), expected, "{file}");
    }
    let sheet = site.read("sheet.csv");
    for text in ["007", "=1+1", "9223372036854775807"] {
        assert!(sheet.contains(&format!(",\"=\"\"{text}\"\"\",")), "{text}");
    }
    let created = site.run("import t.parquet --create");
    for column in [
        "price numeric(10,3)",
        "odd numeric",
        "grid integer[]",
        "key uuid",
        "feeling text",
    ] {
        assert!(created.contains(&format!(" {column},\n")), "{created}");
    }
    assert_eq!(site.rows("t"), expected);
}

#[test]
fn a_file_as_a_spreadsheet_saves_it_creates_its_table() {
    let mut site = Site::start("SELECT 1");
    site.write(
        "Sales 2024.csv",
        b"Verkauf;;;\r\n;;;\r\nName;PLZ;Preis (EUR);Order\r\nM\xfcller;01067;1.234,50;31.01.2024\r\n\
          ;;;\r\nK\xf6nig;80331;-2,5;01.02.2024\r\n",
    );
    let printed = site.run("import Sales~2024.csv --create --type preis_eur=numeric(8,2)");
    let expected = "CREATE TABLE sales_2024 (\n    name text,\n    plz text,\n    preis_eur numeric(8,2),\n    \
        \"order\" date\n);\nimported 2 rows into sales_2024\n";
    assert!(printed.starts_with(expected), "{printed}");
    for note in [
        "windows-1252",
        "the header is line 3",
        "1 empty row",
        "\"01067\" in line 4",
    ] {
        assert!(printed.contains(note), "{printed}");
    }
    let rows = "König\t80331\t-2.50\t2024-02-01\nMüller\t01067\t1234.50\t2024-01-31\n";
    assert_eq!(site.rows("sales_2024"), rows);
    site.assert_fails("import Sales~2024.csv --create", &["sales_2024 exists"]);
    site.assert_fails(
        "import Sales~2024.csv --table other",
        &["no table other", "--create"],
    );
}

#[test]
fn rows_pass_through_standard_output_and_input() {
    let mut site = Site::start(
        "CREATE TABLE t (n int, twice int GENERATED ALWAYS AS (2 * n) STORED, d int DEFAULT 7)",
    );
    let query = "--query SELECT~n,~0~AS~twice~FROM~generate_series(1,~2)~n;";
    assert_eq!(site.run(&format!("export {query}")), "n,twice\n1,0\n2,0\n");
    for format in ["csv", "jsonl", "parquet"] {
        let exported = site
            .command(&format!("export {query} --format {format}"))
            .output()
            .unwrap();
        let mut import = site.command("import - --table t --quiet");
        let mut import = import
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        import
            .stdin
            .take()
            .unwrap()
            .write_all(&exported.stdout)
            .unwrap();
        assert!(import.wait().unwrap().success(), "{format}");
    }
    assert_eq!(
        site.rows("t"),
        "1\t2\t7\n".repeat(3) + &"2\t4\t7\n".repeat(3)
    );
}

#[test]
fn a_bad_row_is_named_by_its_line_and_leaves_nothing() {
    let mut site = Site::start(
        "CREATE TABLE parents (id int PRIMARY KEY); INSERT INTO parents VALUES (1);
         CREATE TABLE t (id int PRIMARY KEY, note text, parent int2 REFERENCES parents)",
    );
    // The rows before and after the bad one fill several pieces of COPY data.
    let filler = "x".repeat(500);
    let rows =
        |ids: std::ops::Range<u32>| String::from_iter(ids.map(|id| format!("{id},{filler},1\n")));
    let (before, after) = (rows(1..1_001), rows(2_000..3_000));
    for (row, problem) in [
        ("7,a,1", "duplicate key"),
        (
            "1001,a,99999",
            "column \"parent\": value \"99999\" is out of range",
        ),
        ("1001,a,2", "foreign key"),
        ("1001,a,one", "\"one\" is not a number"),
    ] {
        site.write(
            "t.csv",
            format!("Title\n\nid,note,parent\n0,\"two\nlines\",1\n\n{before}{row}\n{after}"),
        );
        site.assert_fails("import t.csv", &["pontoon: line 1007: ", problem]);
        assert_eq!(site.rows("t"), "");
    }
    site.assert_fails(
        "import t.csv --create --table new --type parent=int",
        &["line 1007"],
    );
    assert_eq!(
        site.client.scalar("SELECT to_regclass('new')").unwrap(),
        None
    );
    site.write("t.jsonl", "{\"id\": 1}\n\n{\"note\": \"a\"}\n");
    site.assert_fails("import t.jsonl", &["line 3: null value"]);
}

#[test]
fn a_failed_export_keeps_the_old_file() {
    let site = Site::start("CREATE TABLE t AS SELECT generate_series(1, 20000) AS n");
    for file in ["old.csv", "old.parquet"] {
        site.write(file, "old");
        let failing = format!("export {file} --query SELECT~1~/~(20000~-~n)~FROM~t");
        site.assert_fails(&failing, &["division by zero"]);
        assert_eq!(site.read(file), "old");
    }
    site.assert_fails(
        "export new.csv --query DELETE~FROM~t~RETURNING~n",
        &["read-only"],
    );
    site.assert_fails(
        "export new.jsonl --table t --spreadsheet",
        &["does not apply"],
    );
    assert_eq!(fs::read_dir(site.folder.path()).unwrap().count(), 2);
}

#[test]
fn a_role_needs_the_rights_of_copy_and_no_more() {
    let mut site = Site::start("CREATE TABLE t (n int); CREATE USER ann");
    site.write("t.csv", "n\n1\n");
    for line in [
        "import t.csv",
        "import t.csv --create --table new",
        "export out.csv --table t",
    ] {
        site.assert_fails(&format!("{line} --user ann"), &["permission denied"]);
    }
    assert!(!site.folder.path().join("out.csv").exists());
    site.client.query("GRANT INSERT ON t TO ann").unwrap();
    site.run("import t.csv --user ann");
    assert_eq!(site.rows("t"), "1\n");
}

#[test]
fn a_login_has_tls_a_password_and_a_verified_node() {
    // An authority for clients makes a node on loopback offer TLS. Any certificate serves as one.
    let data = tempfile::tempdir().unwrap();
    let first = PontoonNode::start_secure(&data.path().join("first"), &[]).unwrap();
    let other_certificate = first.data_dir().join("certs/ca.crt");
    let flags = ["--tls-client-ca", other_certificate.to_str().unwrap()];
    let mut site = Site::of(
        PontoonNode::start_with(&data.path().join("data"), &flags).unwrap(),
        "CREATE USER ann PASSWORD 'ſecret/1'; CREATE TABLE t (n int, words text); GRANT ALL ON t TO ann;
         CREATE FUNCTION echo() RETURNS trigger LANGUAGE plpgsql
             AS 'BEGIN RAISE NOTICE ''%'', NEW.words; RETURN NEW; END';
         CREATE TRIGGER echo BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION echo()",
    );
    let rules = "ALTER SYSTEM SET pontoon.host_rules = 'hostssl all all all scram-sha-256'";
    site.client.query(rules).unwrap();
    site.write(
        "node.crt",
        fs::read(site.node.data_dir().join("certs/sql.crt")).unwrap(),
    );
    site.write("other.crt", fs::read(other_certificate).unwrap());

    let query = "export --query SELECT~ssl~FROM~pg_stat_ssl~WHERE~pid=pg_backend_pid()";
    let url =
        |password, rest| format!("--url postgresql://ann:{password}@127.0.0.1/postgres?{rest}");
    let verified = "sslmode=verify-full&sslrootcert=node.crt&channel_binding=require";
    for rest in [verified, "", "sslmode=allow", "channel_binding=disable"] {
        assert_eq!(
            site.run(&format!("{query} {}", url("secret%2F1", rest))),
            "ssl\ntrue\n"
        );
    }
    for (password, rest, reason) in [
        ("wrong", verified, "password authentication failed"),
        ("secret%2F1", "sslmode=disable", "no encryption"),
        ("secret%2F1", "sslmode=verify-ca", "--sslrootcert"),
        (
            "secret%2F1",
            "sslmode=require&sslrootcert=other.crt",
            "not signed by",
        ),
        ("", "", "PGPASSWORD"),
    ] {
        let message =
            outcome(&mut site.command(&format!("{query} {}", url(password, rest)))).unwrap_err();
        assert!(message.contains(reason), "{message}");
        assert!(
            !message.contains("secret") && !message.contains("wrong"),
            "{message}"
        );
    }

    site.write(".pgpass", "localhost:*:*:ann:secret/1\n");
    let from_file = format!("{query} --user ann");
    for (mode, expected) in [(0o644, "chmod 600"), (0o600, "ssl\ntrue\n")] {
        fs::set_permissions(
            site.folder.path().join(".pgpass"),
            fs::Permissions::from_mode(mode),
        )
        .unwrap();
        let (Ok(printed) | Err(printed)) = outcome(&mut site.command(&from_file));
        assert!(printed.contains(expected), "{printed}");
    }

    // Both directions carry megabytes at once: the rows, and a notice for each.
    let row = format!("1,{}\n", "x".repeat(20_000));
    site.write("t.csv", format!("n,words\n{}", row.repeat(200)));
    let mut import =
        site.command("import t.csv --user ann --sslmode verify-ca --sslrootcert node.crt");
    let printed = outcome(import.env("PGPASSWORD", "secret/1")).unwrap();
    assert!(printed.starts_with("imported 200 rows"));
    assert_eq!(printed.matches("notice: x").count(), 200);
}

#[test]
fn a_folder_of_parquet_files_is_one_table() {
    let mut site = Site::start(
        "CREATE TABLE a AS SELECT 1 AS id; CREATE TABLE b AS SELECT 2 AS id, 'x'::text AS note",
    );
    for (table, year) in [("a", 2023), ("b", 2024)] {
        fs::create_dir_all(site.folder.path().join(format!("sales/year={year}"))).unwrap();
        site.run(&format!(
            "export sales/year={year}/part.parquet --table {table}"
        ));
    }
    site.write("sales/_SUCCESS", "");
    site.run("import sales --create");
    assert_eq!(
        site.rows("(SELECT id, note, year FROM sales)"),
        "1\t\\N\t2023\n2\tx\t2024\n"
    );
}

#[test]
fn copy_leaves_out_only_the_rows_that_on_error_covers() {
    let mut site = Site::start(
        "CREATE DOMAIN past AS date CHECK (VALUE < '2100-01-01'); CREATE TABLE t (id int PRIMARY KEY, day past)",
    );
    let mut copy = |options: &str, rows: &str| {
        let sql = format!("COPY t FROM STDIN (FORMAT csv, {options})");
        match site.client.simple_with_copy(&sql, Some(rows.as_bytes())) {
            Ok(outcomes) => outcomes[0].affected().to_string(),
            Err(error) => error.code().unwrap().to_owned(),
        }
    };
    let rows = "1,2024-01-31\nx,2024-01-31\n3,2024-02-30\n4,\n";
    assert_eq!(copy("ON_ERROR stop", rows), "22P02");
    assert_eq!(copy("REJECT_LIMIT 1", rows), "22023");
    assert_eq!(copy("ON_ERROR ignore, REJECT_LIMIT 1", rows), "22P02");
    assert_eq!(copy("ON_ERROR ignore, REJECT_LIMIT 2", rows), "2");
    assert_eq!(copy("ON_ERROR ignore", "5,2999-01-01\n"), "0");
    assert_eq!(copy("ON_ERROR ignore", "5,\n1,\n"), "23505");
    assert_eq!(copy("ON_ERROR ignore", "5,,\n"), "22P04");
    assert_eq!(site.rows("t"), "1\t2024-01-31\n4\t\\N\n");
}
