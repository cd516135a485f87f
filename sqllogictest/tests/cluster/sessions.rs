//! `pg_stat_activity`, `pg_cancel_backend` and `pg_terminate_backend` across nodes, and statement logging.

use std::thread;

use pontoon_sqllogictest::server::{Engine, PontoonNode, Server, skips_without_postgres};
use pontoon_sqllogictest::wire::{Address, Client};

use super::{Cluster, wait_for};

fn value(client: &mut Client, sql: &str) -> String {
    client.scalar(sql).unwrap().unwrap_or_default()
}

/// Opens a session, and returns it with its backend pid.
fn session(address: &Address) -> (Client, String) {
    let mut client = Client::connect(address).unwrap();
    let pid = value(&mut client, "SELECT pg_backend_pid()");
    (client, pid)
}

/// Waits until a session is shown with this state, wait event and text.
fn wait_until_shown(watcher: &Address, pid: &str, expected: &str) {
    let sql = format!(
        "SELECT format('[%s|%s|%s|%s]', state, wait_event, xact_start IS NOT NULL, query) \
         FROM pg_stat_activity WHERE pid = {pid}"
    );
    wait_for(&format!("[{expected}]"), || {
        value(&mut Client::connect(watcher).unwrap(), &sql)
    });
}

/// Monitors, cancels and terminates sessions on `worker` from `watcher`.
fn monitor_and_terminate(worker: &Address, watcher: &Address) {
    let (mut admin, own) = session(watcher);
    let (mut holder, holding) = session(worker);
    let (mut waiter, waiting) = session(worker);
    admin
        .query("CREATE TABLE t (k int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0)")
        .unwrap();
    holder.query("SET application_name = 'holder'").unwrap();
    wait_until_shown(
        watcher,
        &holding,
        "idle|ClientRead|f|SET application_name = 'holder'",
    );
    let identity_query = "SELECT concat_ws(' ', pid, datname, usename, client_port > 0, backend_start <= query_start) \
               FROM pg_stat_activity WHERE application_name = 'holder'";
    assert_eq!(
        value(&mut admin, identity_query),
        format!("{holding} postgres postgres t t")
    );

    let update = "UPDATE t SET v = v + 1";
    holder.query("BEGIN").unwrap();
    holder.query(update).unwrap();
    wait_until_shown(
        watcher,
        &holding,
        &format!("idle in transaction|ClientRead|t|{update}"),
    );
    thread::scope(|scope| {
        let waited = scope.spawn(|| waiter.query(update));
        wait_until_shown(
            watcher,
            &waiting,
            &format!("active|transactionid|t|{update}"),
        );
        let blockers = value(&mut admin, &format!("SELECT pg_blocking_pids({waiting})"));
        assert_eq!(blockers, format!("{{{holding}}}"));
        // An idle session terminates without waiting for client input, and releases its locks.
        let terminate = format!("SELECT pg_terminate_backend({holding}, 60000)");
        assert_eq!(value(&mut admin, &terminate), "t");
        waited.join().unwrap().unwrap();
    });
    assert_eq!(value(&mut admin, "SELECT v FROM t"), "1");
    assert!(holder.query("COMMIT").is_err());

    for (function, code) in [("cancel", "57014"), ("terminate", "57P01")] {
        let sleep = "SELECT pg_sleep(600)";
        thread::scope(|scope| {
            let slept = scope.spawn(|| waiter.query(sleep));
            wait_until_shown(watcher, &waiting, &format!("active|PgSleep|t|{sleep}"));
            assert_eq!(
                value(
                    &mut admin,
                    &format!("SELECT pg_{function}_backend({waiting})")
                ),
                "t"
            );
            assert_eq!(slept.join().unwrap().unwrap_err().code(), Some(code));
        });
    }
    wait_for("f", || {
        value(
            &mut session(watcher).0,
            &format!("SELECT pg_cancel_backend({waiting})"),
        )
    });

    let (mut failed, pid) = session(worker);
    failed.query("BEGIN").unwrap();
    failed.query("SELECT 1 / 0").unwrap_err();
    wait_until_shown(
        watcher,
        &pid,
        "idle in transaction (aborted)|ClientRead|f|SELECT 1 / 0",
    );
    for (call, code) in [
        (format!("pg_terminate_backend({pid}, -1)"), "22003"),
        (format!("pg_cancel_backend({own}), pg_sleep(600)"), "57014"),
        (format!("pg_terminate_backend({own})"), "57P01"),
    ] {
        assert_eq!(
            admin.query(&format!("SELECT {call}")).unwrap_err().code(),
            Some(code)
        );
    }
}

#[test]
fn sessions_are_monitored_and_terminated_from_another_node() {
    let cluster = Cluster::start(2);
    let [worker, watcher] = [0, 1].map(|node| cluster.nodes[node].address());
    wait_for("n2 ", || cluster.nodes[0].admin_page("/cluster").unwrap());
    assert_ne!(session(&worker).1[..1], session(&watcher).1[..1]);
    monitor_and_terminate(&worker, &watcher);
}

#[test]
fn sessions_are_monitored_and_terminated_on_postgres() {
    if skips_without_postgres() {
        return;
    }
    let server = Server::start(Engine::Postgres).unwrap();
    monitor_and_terminate(&server.address(), &server.address());
}

#[test]
fn statement_logging_follows_the_log_settings() {
    let node = PontoonNode::start_fresh().unwrap();
    let (mut client, pid) = session(&node.address());
    for sql in [
        "CREATE TABLE unlogged (k int)",
        "SET log_statement = 'ddl'",
        "CREATE TABLE t (k int)",
        "INSERT INTO t VALUES (1)",
        "SET log_statement = 'mod'",
        "INSERT INTO t\nVALUES (2); INSERT INTO t\nVALUES (2); SELECT 3",
        "EXPLAIN (ANALYZE false) DELETE FROM t",
        "RESET log_statement",
        "SET log_min_duration_statement = '1h'",
        "SELECT 4",
        "SET log_min_duration_statement = 20",
        "SELECT pg_sleep(0.03)",
    ] {
        client.query(sql).unwrap();
    }
    let log = node.whole_log();
    let lines = log
        .lines()
        .filter_map(|line| line.split_once("statement: "));
    let logged: Vec<&str> = lines.map(|(_, text)| text).collect();
    let expected = [
        r#""CREATE TABLE t (k int)""#,
        r#""INSERT INTO t\nVALUES (2)""#,
        r#""INSERT INTO t\nVALUES (2)""#,
        r#""SELECT pg_sleep(0.03)""#,
    ];
    assert_eq!(logged, expected.map(|text| format!("{text} pid={pid}")));
    assert_eq!(log.matches("INFO sql: duration: ").count(), 1, "{log}");
}
