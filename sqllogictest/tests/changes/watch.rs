//! `pontoon_watch` and `pontoon watch rows`.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use pontoon_sqllogictest::server::PontoonNode;
use pontoon_sqllogictest::wire::Client;

use super::{answer, assert_has, connect, output, pontoon, text};

/// Calls until a page is empty. Returns the changes, and advances `position`.
fn changes(client: &mut Client, position: &mut String, arguments: &str) -> Vec<String> {
    let mut all = Vec::new();
    loop {
        let sql = format!(
            "SELECT position, change, old, new FROM pontoon_watch('t', nullif('{position}', ''), wait => '0', {arguments})"
        );
        let page = text(client, &sql);
        let mut rows = Vec::from_iter(page.lines().map(|line| line.split_once('|').unwrap()));
        let (end, _) = rows.pop().unwrap();
        if rows.is_empty() && end == position {
            return all;
        }
        end.clone_into(position);
        all.extend(
            rows.iter()
                .map(|(_, change)| change.replace(['"', ' '], "")),
        );
    }
}

#[test]
fn a_watch_gives_the_rows_and_then_the_changes_that_its_role_may_see() {
    let node = PontoonNode::start_fresh().unwrap();
    let [mut owner, mut ann] = [(); 2].map(|()| connect(&node.address(), "postgres"));
    text(
        &mut owner,
        "CREATE TABLE t (id int PRIMARY KEY, n int, who name DEFAULT 'ann'); CREATE USER ann;
         INSERT INTO t VALUES (1, 1), (2, 2), (3, 30); INSERT INTO t VALUES (4, 4, 'bob');
         ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON t USING (who = current_user)",
    );
    text(&mut ann, "SET ROLE ann");
    assert_has(&answer(&mut ann, "SELECT pontoon_watch('t')"), "42501");
    text(&mut owner, "GRANT SELECT (id, n) ON t TO ann");
    assert_has(
        &answer(
            &mut ann,
            "SELECT pontoon_watch('t', filter => 'who IS NULL')",
        ),
        "42501",
    );
    let (mut position, arguments) = (
        String::new(),
        "filter => 'n < 10', snapshot => true, max_rows => 1",
    );
    assert_eq!(
        changes(&mut ann, &mut position, arguments),
        ["row||{n:1,id:1}", "row||{n:2,id:2}"]
    );
    let earlier = position.clone();
    text(
        &mut owner,
        "UPDATE t SET n = n + 1 WHERE id IN (1, 4); UPDATE t SET n = 3 WHERE id = 3; UPDATE t SET who = 'bob' WHERE id = 2; TRUNCATE t",
    );
    let expected = [
        "update|{n:1,id:1}|{n:2,id:1}",
        "insert||{n:3,id:3}",
        "delete|{n:2,id:2}|",
        "truncate||",
    ];
    assert_eq!(changes(&mut ann, &mut position, arguments), expected);
    assert_eq!(
        changes(&mut ann, &mut earlier.clone(), "filter => 'n < 10'"),
        expected
    );
    text(&mut owner, "REVOKE SELECT ON t FROM ann");
    assert_has(
        &answer(&mut ann, &format!("SELECT pontoon_watch('t', '{earlier}')")),
        "42501",
    );
}

#[test]
fn the_command_goes_on_through_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = PontoonNode::start_in(folder.path()).unwrap();
    let host = format!("127.0.0.1:{}", node.address().port);
    text(
        &mut connect(&node.address(), "postgres"),
        "CREATE TABLE t AS SELECT 1 AS a",
    );
    assert_has(
        &output(&mut pontoon(&["watch", "rows", "u", "--host", &host])).unwrap_err(),
        "\"u\" does not exist",
    );
    let mut child = pontoon(&["watch", "rows", "t", "--snapshot", "--host", &host])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let first = lines.next().unwrap().unwrap();
    node.kill9().unwrap();
    node.start_again().unwrap();
    text(
        &mut connect(&node.address(), "postgres"),
        "UPDATE t SET a = 2",
    );
    let second = lines.next().unwrap().unwrap();
    child.kill().unwrap();
    child.wait().unwrap();
    assert_has(&first, r#" row {"a": 1}"#);
    assert_has(&second, r#" update {"a": 1} -> {"a": 2}"#);
}

#[test]
fn a_position_shows_no_key_and_cannot_be_forged() {
    let node = PontoonNode::start_fresh().unwrap();
    let mut client = connect(&node.address(), "postgres");
    text(
        &mut client,
        "CREATE TABLE t (id text PRIMARY KEY); INSERT INTO t VALUES ('AAAAAA'), ('B')",
    );
    let position = text(
        &mut client,
        "SELECT position FROM pontoon_watch('t', snapshot => true, max_rows => 1) LIMIT 1",
    );
    assert!(!position.contains("414141414141"), "{position}");
    let (start, _) = position.rsplit_once(':').unwrap();
    assert_has(
        &answer(
            &mut client,
            &format!("SELECT pontoon_watch('t', '{start}:')"),
        ),
        "55000",
    );
    assert_has(
        &text(
            &mut client,
            &format!("SELECT new FROM pontoon_watch('t', '{position}')"),
        ),
        r#"{"id": "B"}"#,
    );
}

#[test]
fn a_schema_change_that_alters_rows_is_not_passed_in_silence() {
    let node = PontoonNode::start_fresh().unwrap();
    let (mut client, mut position) = (connect(&node.address(), "postgres"), String::new());
    text(
        &mut client,
        "CREATE TABLE t (id int, n int) PARTITION BY LIST (id); CREATE TABLE two AS SELECT 2 AS id, 2 AS n",
    );
    changes(&mut client, &mut position, "max_rows => 9");
    for (sql, expected) in [
        (
            "CREATE TABLE one PARTITION OF t FOR VALUES IN (1); CREATE INDEX ON t (n)",
            "",
        ),
        (
            "ALTER TABLE t ATTACH PARTITION two FOR VALUES IN (2)",
            "reload||",
        ),
        ("ALTER TABLE t ALTER n TYPE int USING n * 2", "reload||"),
        (
            "INSERT INTO t VALUES (1, 1); ALTER TABLE t ADD more int DEFAULT 5",
            "insert||{n:1,id:1,more:5}",
        ),
        (
            "DELETE FROM one; UPDATE t SET id = 1; UPDATE t SET id = 2",
            "delete|{n:1,id:1,more:5}|\
             delete|{n:4,id:2,more:5}|insert||{n:4,id:1,more:5}\
             delete|{n:4,id:1,more:5}|insert||{n:4,id:2,more:5}",
        ),
        ("ALTER TABLE t DETACH PARTITION two", "reload||"),
        ("TRUNCATE one", "reload||"),
        ("TRUNCATE t", "truncate||"),
        (
            "CREATE TABLE rest PARTITION OF t DEFAULT; DROP TABLE one",
            "reload||",
        ),
    ] {
        text(&mut client, sql);
        assert_eq!(
            changes(&mut client, &mut position, "max_rows => 9").concat(),
            expected,
            "{sql}"
        );
    }
    text(
        &mut client,
        "INSERT INTO t VALUES (3); ALTER TABLE t ADD hidden bool DEFAULT true; ALTER TABLE t ADD drawn serial",
    );
    assert_has(
        &answer(
            &mut client,
            &format!("SELECT pontoon_watch('t', '{position}')"),
        ),
        "no value for column \"hidden\"",
    );
}

#[test]
fn a_watch_follows_renamed_labels_and_a_table_that_returns() {
    let node = PontoonNode::start_fresh().unwrap();
    let (mut client, mut position) = (connect(&node.address(), "postgres"), String::new());
    text(
        &mut client,
        "CREATE TYPE level AS ENUM ('a', 'b'); CREATE TYPE pair AS (x int, l level);
         CREATE TABLE t (l level, m level[], p pair)",
    );
    changes(&mut client, &mut position, "max_rows => 9");
    for sql in [
        "INSERT INTO t VALUES ('a', '{a,b}', (1, 'b'))",
        "ALTER TYPE level RENAME VALUE 'a' TO 'z'; ALTER TYPE level RENAME VALUE 'b' TO 'a'",
        "TRUNCATE t",
    ] {
        text(&mut client, sql);
    }
    assert_eq!(
        changes(&mut client, &mut position, "max_rows => 9"),
        ["insert||{l:z,m:[z,a],p:{l:a,x:1}}", "truncate||"]
    );
    text(&mut client, "INSERT INTO t (p) VALUES ((1, 'a'))");
    text(
        &mut client,
        "ALTER TYPE pair DROP ATTRIBUTE l, ADD ATTRIBUTE other level",
    );
    let resumed = format!("SELECT pontoon_watch('t', '{position}')");
    assert_has(
        &answer(&mut client, &resumed),
        "does not fit its present type",
    );
    position.clear();
    changes(&mut client, &mut position, "max_rows => 9");
    text(&mut client, "DROP TABLE t");
    text(&mut client, "UNDROP TABLE t");
    // The watch has ended instead if the upkeep has seen the table gone.
    let resumed = format!("SELECT change FROM pontoon_watch('t', '{position}')");
    let resumed = answer(&mut client, &resumed);
    assert!(
        resumed.starts_with("reload") || resumed.contains("no longer kept"),
        "{resumed}"
    );
}
