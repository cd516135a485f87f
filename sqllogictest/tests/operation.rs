//! The operation of one node: TLS, shutdown, limits, memory of idle sessions, the log, table placement.

#![cfg(test)]

use std::collections::BTreeSet;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::{
    PontoonNode, postgres_program, skips_without_open_files, skips_without_openssl,
    skips_without_postgres,
};
use pontoon_sqllogictest::wire::{Client, ServerError, WireError};

/// The timeout for an expected event.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// Reads the next message, which must be an `ErrorResponse`.
fn read_error(client: &mut Client) -> ServerError {
    let frame = client.next_frame().unwrap();
    assert_eq!(frame.kind, b'E', "{frame:?}");
    ServerError::parse(&frame.body)
}

fn is_closed(client: &mut Client) -> bool {
    matches!(
        client.next_frame(),
        Err(WireError::Closed | WireError::Io(_))
    )
}

#[test]
fn a_client_connects_over_tls() {
    if skips_without_postgres() || skips_without_openssl() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let (cert, key) = (
        folder.path().join("cert.pem"),
        folder.path().join("key.pem"),
    );
    let made = Command::new("openssl")
        .args([
            "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2",
        ])
        .args(["-subj", "/CN=localhost", "-keyout"])
        .arg(&key)
        .arg("-out")
        .arg(&cert)
        .output()
        .unwrap();
    assert!(made.status.success(), "{made:?}");
    let flags = [
        "--tls-cert",
        cert.to_str().unwrap(),
        "--tls-key",
        key.to_str().unwrap(),
    ];
    let node = PontoonNode::start_with(&folder.path().join("data"), &flags).unwrap();
    let psql = |mode: &str, extra: &str| {
        let target = format!(
            "host=localhost hostaddr=127.0.0.1 port={} user=postgres sslmode={mode} {extra}",
            node.address().port
        );
        let output = Command::new(postgres_program("psql"))
            .args(["-XAt", &target, "-c", "SELECT 6 * 7", "-c", "\\conninfo"])
            .output()
            .unwrap();
        (
            output.status.success(),
            String::from_utf8_lossy(&output.stdout).into_owned(),
            String::from_utf8_lossy(&output.stderr).into_owned(),
        )
    };
    let (ok, answer, errors) = psql("require", "");
    assert!(ok && answer.starts_with("42\n"), "{answer}{errors}");
    assert!(answer.contains("TLSv1."), "{answer}");
    let known = format!("sslrootcert={}", cert.display());
    let (ok, answer, errors) = psql("verify-full", &known);
    assert!(ok && answer.starts_with("42\n"), "{answer}{errors}");
    // Clients of PostgreSQL 17 can begin with TLS at once (sslnegotiation=direct).
    let mut direct = Command::new("openssl");
    let address = format!("127.0.0.1:{}", node.address().port);
    direct.args(["s_client", "-connect", &address, "-alpn", "postgresql"]);
    let output = direct.stdin(Stdio::null()).output().unwrap().stdout;
    let output = String::from_utf8_lossy(&output);
    assert!(output.contains("ALPN protocol: postgresql"), "{output}");
    // Connections without TLS still work.
    let (ok, answer, errors) = psql("disable", "");
    assert!(ok && !answer.contains("TLSv1."), "{answer}{errors}");
}

#[test]
fn a_node_without_a_certificate_declines_tls() {
    if skips_without_postgres() {
        return;
    }
    let node = PontoonNode::start_fresh().unwrap();
    let target = format!(
        "host=127.0.0.1 port={} user=postgres sslmode=require",
        node.address().port
    );
    let output = Command::new(postgres_program("psql"))
        .args(["-XAt", &target, "-c", "SELECT 1"])
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && errors.contains("does not support SSL"),
        "{errors}"
    );
}

#[test]
fn sigterm_terminates_sessions_with_57p01_and_exits_with_status_0() {
    let mut node = PontoonNode::start_fresh().unwrap();
    let mut idle = Client::connect(&node.address()).unwrap();
    idle.query("CREATE TABLE t (id int PRIMARY KEY)").unwrap();
    let mut in_txn = Client::connect(&node.address()).unwrap();
    in_txn.query("BEGIN").unwrap();
    in_txn.query("INSERT INTO t VALUES (1)").unwrap();
    let mut running = Client::connect(&node.address()).unwrap();
    running
        .send(&pontoon_sqllogictest::wire::message(
            b'Q',
            b"SELECT pg_sleep(1000)\0",
        ))
        .unwrap();
    node.terminate().unwrap();
    for client in [&mut idle, &mut in_txn, &mut running] {
        let error = read_error(client);
        assert_eq!(error.code, "57P01", "{error}");
        assert_eq!(error.severity, "FATAL", "{error}");
        assert!(is_closed(client));
    }
    assert_eq!(
        node.wait_for_exit().unwrap(),
        Some(0),
        "{}",
        node.log_tail()
    );
    node.start_again().unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    let rows = client.scalar("SELECT count(*) FROM t").unwrap();
    assert_eq!(rows.as_deref(), Some("0"));
}

#[test]
fn idle_in_transaction_session_timeout_terminates_the_session() {
    let node = PontoonNode::start_fresh().unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    client
        .query("SET idle_in_transaction_session_timeout = '100ms'")
        .unwrap();
    client.query("BEGIN").unwrap();
    let error = read_error(&mut client);
    assert_eq!(error.code, "25P03", "{error}");
    assert_eq!(error.severity, "FATAL", "{error}");
    assert!(is_closed(&mut client));
}

#[test]
fn idle_session_timeout_applies_only_outside_transactions() {
    let node = PontoonNode::start_fresh().unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    client
        .query_all("BEGIN; SET idle_session_timeout = '100ms'")
        .unwrap();
    thread::sleep(Duration::from_millis(300));
    client.query("COMMIT").unwrap();
    let error = read_error(&mut client);
    assert_eq!(error.code, "57P05", "{error}");
    assert_eq!(error.severity, "FATAL", "{error}");
    assert!(is_closed(&mut client));
}

/// Runs more CPU-bound statements than there are processors; each would take minutes.
#[test]
fn cpu_bound_statements_do_not_block_other_sessions() {
    let node = PontoonNode::start_fresh().unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    client.query("CREATE TABLE s (id int PRIMARY KEY)").unwrap();
    client
        .query("INSERT INTO s SELECT generate_series(1, 400)")
        .unwrap();
    let long = b"SELECT count(*) FROM s a WHERE (SELECT count(*) FROM s b WHERE b.id + a.id > \
        (SELECT count(*) FROM s c WHERE c.id + b.id > a.id)) < 0\0";
    let count = thread::available_parallelism().map_or(1, usize::from) + 1;
    let mut busy: Vec<_> = (0..count)
        .map(|_| {
            let mut busy = Client::connect(&node.address()).unwrap();
            let request = pontoon_sqllogictest::wire::message(b'Q', long);
            busy.send(&request).unwrap();
            busy
        })
        .collect();
    for round in 0..200 {
        let mut other = Client::connect(&node.address()).unwrap();
        let insert = format!("INSERT INTO s VALUES ({})", 1_000 + round);
        assert_eq!(other.query(&insert).unwrap().affected(), 1);
        let found = format!("SELECT id FROM s WHERE id = {}", 1_000 + round);
        assert!(other.scalar(&found).unwrap().is_some());
    }
    for busy in &mut busy {
        busy.cancel().unwrap();
        // It was still running: no row follows the row description.
        let mut frames = std::iter::from_fn(|| busy.next_frame().ok());
        let answer = frames.find(|frame| frame.kind != b'T').unwrap();
        assert_eq!(answer.kind, b'E', "{answer:?}");
        assert_eq!(ServerError::parse(&answer.body).code, "57014");
    }
}

/// Opens a session, runs `before`, and sends `statement` without waiting for its result.
fn submit(node: &PontoonNode, before: &str, statement: &str) -> Client {
    let mut busy = Client::connect(&node.address()).unwrap();
    busy.query(before).unwrap();
    let mut text = statement.as_bytes().to_vec();
    text.push(0);
    let request = pontoon_sqllogictest::wire::message(b'Q', &text);
    busy.send(&request).unwrap();
    busy
}

/// The error that ends a statement, after any row description.
fn last_error(busy: &mut Client) -> ServerError {
    let mut frames = std::iter::from_fn(|| busy.next_frame().ok());
    let answer = frames.find(|frame| frame.kind != b'T').unwrap();
    assert_eq!(answer.kind, b'E', "{answer:?}");
    ServerError::parse(&answer.body)
}

fn sessions(node: &PontoonNode) -> u64 {
    let page = node.admin_page("/metrics").unwrap();
    let line = page
        .lines()
        .find_map(|l| l.strip_prefix("pontoon_sessions "));
    line.unwrap().parse().unwrap()
}

/// Runs more long joins than there are processors, and ends them by `statement_timeout`, by a cancel request
/// and by a disconnect.
#[test]
fn runaway_joins_do_not_block_writers_and_can_be_cancelled() {
    /// Each runs for minutes at least.
    const RUNAWAYS: [&str; 2] = [
        "SELECT count(*) FROM s a JOIN s b ON a.id < b.id JOIN s c ON b.id < c.id",
        // The join emits no row, so it must check for cancellation itself.
        "SELECT count(*) FROM s a, s b, s c WHERE a.id + b.id + c.id < 0",
    ];
    let node = PontoonNode::start_fresh().unwrap();
    let mut writer = Client::connect(&node.address()).unwrap();
    writer.query("CREATE TABLE s (id int PRIMARY KEY)").unwrap();
    writer
        .query("INSERT INTO s SELECT generate_series(1, 10000)")
        .unwrap();
    writer.query("CREATE TABLE w (id int PRIMARY KEY)").unwrap();
    let count = thread::available_parallelism().map_or(1, usize::from) + 1;
    let launch = |before: &str| -> Vec<Client> {
        let runaways = RUNAWAYS.iter().cycle().take(count.max(RUNAWAYS.len()));
        runaways.map(|join| submit(&node, before, join)).collect()
    };
    let (mut cancelled, abandoned) = (launch("SELECT 1"), launch("SELECT 1"));
    let mut timed_out = launch("SET statement_timeout = '2s'");
    for id in 0..200 {
        let insert = format!("INSERT INTO w VALUES ({id})");
        assert_eq!(writer.query(&insert).unwrap().affected(), 1);
    }
    for busy in &mut timed_out {
        let error = last_error(busy);
        assert_eq!(error.code, "57014", "{error}");
        assert!(error.message.contains("statement timeout"), "{error}");
    }
    for busy in &mut cancelled {
        busy.cancel().unwrap();
        let error = last_error(busy);
        assert_eq!(error.code, "57014", "{error}");
        assert!(error.message.contains("user request"), "{error}");
    }
    let left = sessions(&node) - abandoned.len() as u64;
    drop(abandoned);
    let since = Instant::now();
    while sessions(&node) > left {
        assert!(
            since.elapsed() < WAIT_MAX,
            "statements keep running after their clients disconnected"
        );
        thread::yield_now();
    }
}

#[test]
fn connections_beyond_max_connections_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let flags = ["--max-connections", "3"];
    let node = PontoonNode::start_with(&folder.path().join("data"), &flags).unwrap();
    let since = Instant::now();
    // The session that waited for the node to be ready may not have ended yet.
    let mut clients = Vec::new();
    while clients.len() < 3 {
        clients.extend(Client::connect(&node.address()).ok());
        assert!(since.elapsed() < WAIT_MAX);
    }
    let refused = Client::connect(&node.address()).err().unwrap();
    assert_eq!(refused.code(), Some("53300"), "{refused}");
    for client in &mut clients {
        let sql = "SELECT current_setting('max_connections') || ' ' || current_setting('superuser_reserved_connections')";
        assert_eq!(client.scalar(sql).unwrap().as_deref(), Some("3 0"));
    }
    clients.pop();
    while Client::connect(&node.address()).is_err() {
        assert!(since.elapsed() < WAIT_MAX, "no connection slot is freed");
    }
}

#[test]
fn idle_sessions_use_little_memory() {
    const SESSIONS: u64 = 2_000;
    /// Far above the measured value, which is printed.
    const SESSION_KIB_MAX: u64 = 64;
    if skips_without_open_files(3 * SESSIONS) {
        return;
    }
    let node = PontoonNode::start_fresh().unwrap();
    let open = || {
        let mut client = Client::connect(&node.address()).unwrap();
        client.query("SELECT 1").unwrap();
        client
    };
    let warm: Vec<_> = (0..20).map(|_| open()).collect();
    let before = node.resident_kib().unwrap();
    let since = Instant::now();
    let mut clients: Vec<_> = (0..SESSIONS).map(|_| open()).collect();
    let taken = since.elapsed();
    let each = node.resident_kib().unwrap().saturating_sub(before) / SESSIONS;
    println!(
        "{SESSIONS} sessions: {each} KiB each, opened in {} ms",
        taken.as_millis()
    );
    assert!(each <= SESSION_KIB_MAX, "{each} KiB per session");
    for client in clients.iter_mut().step_by(100) {
        client.query("SELECT 1").unwrap();
    }
    drop(warm);
}

#[test]
fn the_log_is_brief_and_can_be_formatted_as_json() {
    let folder = tempfile::tempdir().unwrap();
    let text = PontoonNode::start_in(&folder.path().join("text")).unwrap();
    let mut client = Client::connect(&text.address()).unwrap();
    client.query("CREATE TABLE t (id int PRIMARY KEY)").unwrap();
    let log = text.whole_log();
    assert!(log.contains("ready"), "{log}");
    assert!(log.lines().count() < 10, "{log}");

    let flags = ["--log-format", "json"];
    let json = PontoonNode::start_with(&folder.path().join("json"), &flags).unwrap();
    let mut client = Client::connect(&json.address()).unwrap();
    client.query("CREATE TABLE t (id int PRIMARY KEY)").unwrap();
    json.terminate().unwrap();
    assert_eq!(read_error(&mut client).code, "57P01");
    let mut json = json;
    json.wait_for_exit().unwrap();
    let log = json.whole_log();
    let lines: Vec<serde_json::Value> = log
        .lines()
        .map(|line| serde_json::from_str(line).unwrap_or_else(|e| panic!("{e}: {line}")))
        .collect();
    let logged = |text: &str| lines.iter().any(|line| line["fields"]["message"] == text);
    assert!(logged("ready") && logged("stopped"), "{log}");
    for line in &lines {
        assert!(
            line["timestamp"].is_string() && line["level"].is_string(),
            "{line}"
        );
        let is_library = !line["target"].as_str().unwrap().starts_with("pontoon");
        assert!(!is_library || line["level"] != "INFO", "{line}");
    }
}

/// Repeats a query until it returns `wanted`.
fn wait_for(client: &mut Client, sql: &str, wanted: &str) {
    let since = Instant::now();
    loop {
        let found = client.query(sql).map(|outcome| {
            let rows = outcome.rows.iter();
            let line = |row: &Vec<Option<String>>| {
                let cells = row.iter().map(|cell| cell.as_deref().unwrap_or("-"));
                cells.collect::<Vec<_>>().join("|")
            };
            rows.map(line).collect::<Vec<_>>().join("\n")
        });
        if found.as_deref().is_ok_and(|found| found == wanted) {
            return;
        }
        let rules = client.query("SELECT * FROM pontoon_internal.placement_rules");
        let rules = rules.map(|outcome| outcome.rows);
        assert!(
            since.elapsed() < MOVE_WAIT_MAX,
            "{sql}: {found:?}, not {wanted}; {rules:?}"
        );
        thread::sleep(Duration::from_millis(200));
    }
}

/// Longer than moving small ranges takes on a busy machine.
const MOVE_WAIT_MAX: Duration = Duration::from_secs(120);

#[test]
fn replicas_and_leaders_follow_placement_rules() {
    let folder = tempfile::tempdir().unwrap();
    let mut nodes: Vec<PontoonNode> = Vec::new();
    let localities = [
        "region=us,zone=a",
        "region=us,zone=b",
        "region=eu,zone=a",
        "region=eu,zone=b",
    ];
    for (number, locality) in (1..).zip(localities) {
        let path = folder.path().join(format!("n{number}"));
        let first = nodes.first().map(PontoonNode::rpc_address);
        let join = first.iter().flat_map(|first| ["--join", first]);
        let flags: Vec<_> = ["--locality", locality].into_iter().chain(join).collect();
        nodes.push(PontoonNode::start_with(&path, &flags).unwrap());
    }
    let mut client = Client::connect(&nodes[0].address()).unwrap();
    for (table, with) in [
        ("single", "replicas = 1, placement = 'region=eu,zone=b'"),
        ("usual", "fillfactor = 90"),
        ("led", "replicas = 3, leaders = 'region=eu,zone=a'"),
    ] {
        client
            .query(&format!(
                "CREATE TABLE {table} (id int PRIMARY KEY, v text) WITH ({with})"
            ))
            .unwrap();
        let rows = format!("INSERT INTO {table} SELECT n, 'v' || n FROM generate_series(1, 200) n");
        client.query(&rows).unwrap();
    }
    client.query("CREATE INDEX ON single (v)").unwrap();
    let rules =
        "SELECT table_name, satisfied, why FROM pontoon_internal.placement_rules ORDER BY 1";
    wait_for(&mut client, rules, "led|t|-\nsingle|t|-");
    // Tables with a rule are placed by it; the ranges between and around them keep three replicas.
    let members = "SELECT DISTINCT table_name, leader_node, cardinality(replicas), \
                   replicas[1] FROM pontoon_internal.ranges WHERE table_name = ";
    wait_for(&mut client, &format!("{members}'single'"), "single|4|1|4");
    let led = "SELECT leader_node, cardinality(replicas) FROM pontoon_internal.ranges \
               WHERE table_name = 'led'";
    wait_for(&mut client, led, "3|3");
    let others = "SELECT DISTINCT cardinality(replicas) FROM pontoon_internal.ranges \
                  WHERE range_id > 1 AND table_name IS NULL";
    wait_for(&mut client, others, "3");
    // An unsatisfiable rule is accepted, and moves no replica.
    let changed = client.query("ALTER TABLE single SET (placement = 'region=mars')");
    assert_eq!(changed.unwrap().tag, "ALTER TABLE");
    let why = "SELECT satisfied, why LIKE '%on n4, which is not region=mars; there are live nodes \
               of region=mars for 0 of 1 replicas' FROM pontoon_internal.placement_rules \
               WHERE table_name = 'single'";
    wait_for(&mut client, why, "f|t");
    let stuck = "SELECT DISTINCT why LIKE '%no other node of region=mars can hold one' \
                 FROM pontoon_internal.moves WHERE what = 'stuck'";
    wait_for(&mut client, stuck, "t");
    // A satisfiable rule moves the table, including concurrent writes, and still applies after TRUNCATE.
    client
        .query("ALTER TABLE single SET (placement = 'region=us,zone=b'), ALTER v SET NOT NULL")
        .unwrap();
    client
        .query("INSERT INTO single VALUES (201, 'v201')")
        .unwrap();
    wait_for(&mut client, &format!("{members}'single'"), "single|2|1|2");
    let count = "SELECT count(*), count(DISTINCT v) FROM single WHERE v >= 'v'";
    wait_for(&mut client, count, "201|201");
    client.query("TRUNCATE single").unwrap();
    wait_for(&mut client, &format!("{members}'single'"), "single|2|1|2");
    client.query("DROP TABLE single").unwrap();
    client
        .query("ALTER TABLE led RESET (replicas, leaders)")
        .unwrap();
    wait_for(&mut client, rules, "");
}

/// The metric names in a text, without the suffixes of a histogram's series.
fn metric_names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !letter.is_ascii_lowercase() && letter != '_');
    let names = words.filter(|word| word.starts_with("pontoon_"));
    let parts = ["_bucket", "_sum", "_count"];
    names
        .map(|name| {
            parts
                .iter()
                .find_map(|part| name.strip_suffix(part))
                .unwrap_or(name)
        })
        .collect()
}

#[test]
fn the_manual_lists_every_metric_and_monitoring_uses_only_served_metrics() {
    let node = PontoonNode::start_fresh().unwrap();
    let page = node.admin_page("/metrics").unwrap();
    let served = metric_names(&page);
    let manual = include_str!("../../docs/reference/metrics.md");
    assert_eq!(metric_names(manual), served);
    for file in [
        include_str!("../../docs/monitoring/alerts.yml"),
        include_str!("../../docs/monitoring/dashboard.json"),
    ] {
        let used = metric_names(file);
        assert!(!used.is_empty() && used.is_subset(&served), "{used:?}");
    }
}

#[test]
fn an_application_that_does_not_retry_is_named_with_the_table_of_its_conflict() {
    let node = PontoonNode::start_fresh().unwrap();
    let mut other = Client::connect(&node.address()).unwrap();
    other
        .query_all("CREATE TABLE calm (n int); CREATE TABLE busy AS SELECT 0 AS n; CREATE TABLE notes (n int)")
        .unwrap();
    let steps = [
        "BEGIN",
        "TABLE calm",
        "TABLE busy",
        "INSERT INTO notes VALUES (1)",
    ];
    for name in ["careful", "careless"] {
        let mut client =
            Client::connect_with(&node.address(), &[("application_name", name)]).unwrap();
        steps
            .iter()
            .for_each(|sql| drop(client.query(sql).unwrap()));
        other.query("UPDATE busy SET n = n + 1").unwrap();
        let Err(WireError::Server(error)) = client.query("COMMIT") else {
            panic!("the commit has no conflict");
        };
        assert_eq!(
            error.detail.as_deref(),
            Some("Another transaction has changed table \"busy\".")
        );
        let length = if name == "careful" { steps.len() } else { 3 };
        steps[..length]
            .iter()
            .for_each(|sql| drop(client.query(sql).unwrap()));
        client.query("COMMIT").unwrap();
    }
    let events =
        "SELECT string_agg(message, '; ') FROM pontoon_internal.events WHERE kind = 'not_retried'";
    let polls = (0..600).map(|_| {
        thread::sleep(Duration::from_millis(100));
        other.scalar(events).unwrap()
    });
    assert_eq!(
        polls.flatten().next().unwrap(),
        "application \"careless\" has not retried 1 transaction after error 40001 in database \"postgres\"; if it is written \
         for PostgreSQL's default, run ALTER DATABASE postgres SET default_transaction_isolation = 'read committed'"
    );
}
