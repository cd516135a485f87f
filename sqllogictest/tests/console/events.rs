//! The event log of one node, through the view, the command and the API. `cluster` has the events of lost nodes.

use std::process::Command;

use pontoon_sqllogictest::server::{PontoonNode, pontoon_binary};
use pontoon_sqllogictest::wire::Client;
use serde_json::{Value, json};

use super::{Api, node_with, wait_until};

/// The role and the message of each change of a role or a setting.
fn changes(client: &mut Client) -> Vec<String> {
    let sql = "SELECT role_name || ': ' || message FROM pontoon_internal.events WHERE kind LIKE '%changed'";
    let rows = client.query(sql).unwrap().rows;
    rows.into_iter().flatten().flatten().collect()
}

/// The standard output of `pontoon events`, or else its standard error.
fn events(node: &PontoonNode, flags: &[&str]) -> Result<String, String> {
    let mut command = Command::new(pontoon_binary());
    let host = format!("127.0.0.1:{}", node.address().port);
    let output = command
        .args(["events", "--host", &host])
        .args(flags)
        .output();
    let output = output.unwrap();
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout).unwrap()),
        false => Err(String::from_utf8(output.stderr).unwrap()),
    }
}

#[test]
fn changes_of_roles_and_settings_are_recorded_once_if_they_commit_and_without_secrets() {
    let (node, mut client) = node_with("SET pontoon.force_replay = on");
    for sql in [
        "BEGIN; CREATE ROLE undone; ROLLBACK",
        "BEGIN",
        "CREATE ROLE ann LOGIN CREATEROLE PASSWORD 'hush-1'",
        "SAVEPOINT s; CREATE ROLE undone; ROLLBACK TO s",
        "DO $$ BEGIN CREATE ROLE undone; RAISE 'no'; EXCEPTION WHEN others THEN NULL; END $$",
        "GRANT pg_monitor TO ann WITH ADMIN OPTION",
        "COMMIT",
        "ALTER ROLE ann LOGIN; COMMENT ON ROLE ann IS 'no event'",
        "SET ROLE ann; CREATE ROLE bob; RESET ROLE",
        "ALTER ROLE bob PASSWORD 'hush-2' VALID UNTIL '2040-01-01 00:00+00' CONNECTION LIMIT 3",
        "ALTER ROLE bob RENAME TO \"new\nline\"; DROP ROLE \"new\nline\"; REVOKE pg_monitor FROM ann",
        "ALTER ROLE ann IN DATABASE postgres SET app.key = 'hush-3'",
        "ALTER DATABASE postgres SET work_mem = '8MB'; ALTER DATABASE postgres RESET ALL",
        "ALTER SYSTEM SET lock_timeout = '9s'",
        "ALTER SYSTEM SET pontoon.host_rules = 'host all all all trust'",
    ] {
        client.query_all(sql).expect(sql);
    }
    client
        .query_all("CREATE ROLE undone; SELECT 1 / 0")
        .unwrap_err();
    let expected = [
        r#"postgres: role "ann" is created: CREATEROLE, LOGIN, new password"#,
        r#"postgres: role "ann" is changed: member of "pg_monitor" with admin option"#,
        r#"ann: role "bob" is created, in a session of "postgres""#,
        r#"postgres: role "bob" is changed: CONNECTION LIMIT 3, new password, VALID UNTIL 2040-01-01 00:00:00+00"#,
        r#"postgres: role "bob" is changed: renamed to "new line""#,
        r#"postgres: role "new line" is dropped"#,
        r#"postgres: role "ann" is changed: no longer member of "pg_monitor""#,
        r#"postgres: parameter "app.key" is set for role "ann" in database "postgres""#,
        r#"postgres: parameter "work_mem" is set to "8MB" for database "postgres""#,
        r#"postgres: parameter "work_mem" is reset for database "postgres""#,
        r#"postgres: parameter "lock_timeout" is set to "9s" for the cluster"#,
        "postgres: the host rules are replaced",
    ];
    assert_eq!(changes(&mut client), expected);
    let log = node.whole_log();
    assert_eq!(log.matches(r#"role "ann" is created"#).count(), 1, "{log}");
    assert!(!log.contains("hush") && !log.contains("undone"), "{log}");
}

#[test]
fn the_command_and_the_route_filter_the_log_and_need_pg_monitor() {
    let (mut node, mut client) = node_with(
        "CREATE ROLE nobody LOGIN; CREATE ROLE watcher LOGIN IN ROLE pg_monitor;
         CREATE TABLE t AS SELECT 1 AS n FROM generate_series(1, 2)",
    );
    client
        .query("CREATE UNIQUE INDEX CONCURRENTLY ON t (n)")
        .unwrap_err();
    let failed = events(&node, &["--kind", "job_failed,damage", "--user", "watcher"]).unwrap();
    assert!(
        failed.contains(" UTC  n1  warning job_failed      job "),
        "{failed}"
    );
    assert!(failed.contains("could not create unique index"), "{failed}");
    assert_eq!(failed.lines().count(), 1, "{failed}");
    let refusal = events(&node, &["--user", "nobody"]).unwrap_err();
    assert!(
        refusal.contains("permission denied for view events"),
        "{refusal}"
    );
    let refusal = events(&node, &["--kind", "lost"]).unwrap_err();
    assert!(refusal.contains("node_lost"), "{refusal}");

    node.kill9().unwrap();
    node.start_again().unwrap();
    let faults = || events(&node, &["--severity", "warning", "--since", "1h", "--json"]).unwrap();
    wait_until("the crash is recorded", || faults().lines().count() == 2);
    let last = events(&node, &["--limit", "1", "--json"]).unwrap();
    let last: Value = serde_json::from_str(&last).unwrap();
    assert_eq!(
        (&last["kind"], &last["node_id"]),
        (&json!("node_crashed"), &json!(1))
    );

    let api = Api::as_operator(&node);
    let newest = api.get("/events?kind=role_changed&limit=1").ok();
    let message = r#"role "watcher" is created: LOGIN, member of "pg_monitor""#;
    assert_eq!(newest["events"][0]["message"], message, "{newest}");
    assert_eq!(
        (&newest["is_truncated"], &newest["is_stale"]),
        (&json!(true), &json!(false))
    );
    assert_eq!(api.get("/events?severity=error").ok()["events"], json!([]));
    for query in ["limit=0", "limit=5001", "kind=lost", "severity=", "order=1"] {
        assert_eq!(
            api.get(&format!("/events?{query}")).refusal(),
            (400, "08P01")
        );
    }
}
