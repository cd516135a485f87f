//! `pg_stat_statements`, `log_lock_waits` and sizes, in a cluster and compared with PostgreSQL.

use std::thread;

use pontoon_sqllogictest::server::{Engine, PontoonNode, Server, skips_without_postgres};
use pontoon_sqllogictest::wire::{Client, bind_body};

use super::{Cluster, wait_for};

fn value(client: &mut Client, sql: &str) -> String {
    client.scalar(sql).unwrap().unwrap_or_default()
}

fn frame(kind: u8, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len() + 4).unwrap().to_be_bytes();
    [&[kind][..], &length, body].concat()
}

/// Sends frames, and returns the notices and errors that come until the server is ready again.
fn notices_of(client: &mut Client, frames: &[u8]) -> String {
    client.send(frames).unwrap();
    let answers = std::iter::repeat_with(|| client.next_frame().unwrap());
    let answers = answers.take_while(|answer| answer.kind != b'Z');
    let notices = answers.filter(|answer| b"NE".contains(&answer.kind));
    notices
        .map(|of| String::from_utf8(of.body).unwrap())
        .collect()
}

/// Runs statements by two clients, and reads their statistics by the second.
fn count_statements([mut one, mut other]: [Client; 2]) {
    one.query("CREATE EXTENSION IF NOT EXISTS pg_stat_statements")
        .unwrap();
    let again = one
        .query("CREATE EXTENSION pg_stat_statements")
        .unwrap_err();
    assert_eq!(again.code(), Some("42710"));
    let create =
        "CREATE EXTENSION IF NOT EXISTS pg_stat_statements WITH SCHEMA public VERSION '1.10'";
    one.query(&format!("{create} CASCADE")).unwrap();
    let mistyped = one.query(&format!("{create} CASCAD")).unwrap_err();
    assert_eq!(mistyped.code(), Some("42601"));
    let version = "SELECT extversion FROM pg_extension WHERE extname = 'pg_stat_statements'";
    assert_eq!(value(&mut other, version), "1.10");
    one.query("CREATE TABLE counted (k int PRIMARY KEY, v text)")
        .unwrap();
    other.query("SELECT pg_stat_statements_reset()").unwrap();
    one.query("INSERT INTO counted VALUES (1, 'a'), (2, 'b')")
        .unwrap();
    one.query("insert into counted\nvalues (-3, 'c'), (4, $$d$$)")
        .unwrap();
    other
        .query("INSERT INTO counted VALUES (5, 'e'), (6, 'f')")
        .unwrap();
    other
        .query("INSERT INTO counted VALUES (7, 'g'), (1, 'fails')")
        .unwrap_err();
    for key in ["1", "5"] {
        one.extended("UPDATE counted SET v = 'x' WHERE k >= $1", &[Some(key)])
            .unwrap();
    }
    one.query("SELECT pg_sleep(0.05) FROM counted WHERE k = 1")
        .unwrap();
    let shown = "SELECT string_agg(concat_ws('|', lower(translate(query, E'\\n', ' ')), calls, rows, \
                    toplevel AND userid = 10 AND mean_exec_time BETWEEN min_exec_time AND max_exec_time, \
                    total_exec_time >= 50 OR query !~ 'sleep'), E'\\n' ORDER BY lower(query)) \
                 FROM pg_stat_statements JOIN pg_database d ON d.oid = dbid WHERE query ~ 'counted'";
    assert_eq!(
        value(&mut other, shown),
        "insert into counted values ($1, $2), ($3, $4)|3|6|t|t\n\
         select pg_sleep($1) from counted where k = $2|1|1|t|t\n\
         update counted set v = $2 where k >= $1|2|7|t|t"
    );
    let reset = "SELECT pg_stat_statements_reset(0, 0, queryid) FROM pg_stat_statements WHERE query ~* '^insert'";
    other.query(reset).unwrap();
    let left = "SELECT count(*) FROM pg_stat_statements WHERE query ~ 'counted'";
    assert_eq!(value(&mut one, left), "2");
    let columns = one
        .query("SELECT * FROM pg_stat_statements")
        .unwrap()
        .columns
        .unwrap();
    assert_eq!((columns.len(), columns[17].name.as_str()), (43, "rows"));
}

#[test]
fn pg_stat_statements_aggregates_all_nodes() {
    let mut cluster = Cluster::start(2);
    wait_for("n2 ", || cluster.nodes[0].admin_page("/cluster").unwrap());
    count_statements([cluster.client(0), cluster.client(1)]);
    assert!(cluster.metric("pontoon_commit_duration_seconds_count") >= 5);

    cluster.nodes[1].kill9().unwrap();
    wait_for("n2 has not answered", || {
        cluster.nodes[0].admin_page("/cluster").unwrap()
    });
    for view in ["pg_stat_statements", "pg_stat_activity"] {
        let query = frame(b'Q', format!("SELECT * FROM {view}\0").as_bytes());
        let notices = notices_of(&mut cluster.client(0), &query);
        assert!(notices.contains("node n2 does not answer"), "{notices}");
    }
}

#[test]
fn pg_stat_statements_checks_hold_on_postgres() {
    if skips_without_postgres() {
        return;
    }
    let server = Server::start(Engine::Postgres).unwrap();
    count_statements([(); 2].map(|()| Client::connect(&server.address()).unwrap()));
}

#[test]
fn portal_fetched_in_batches_counts_as_one_call_with_all_rows() {
    let node = PontoonNode::start_fresh().unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    let mut frames = frame(b'P', b"\0SELECT generate_series(1, 5)\0\0\0");
    frames.extend(frame(b'B', &bind_body("", "", &[])));
    frames.extend(frame(b'E', b"\0\0\0\0\x02").repeat(3));
    frames.extend(frame(b'S', b""));
    assert_eq!(notices_of(&mut client, &frames), "");
    let counted =
        "SELECT calls || ' ' || rows FROM pg_stat_statements WHERE query ~ 'generate_series'";
    assert_eq!(value(&mut client, counted), "1 5");
}

#[test]
fn long_waits_for_locks_are_logged_on_the_node_of_the_waiter() {
    let cluster = Cluster::start(2);
    let mut holder = cluster.client(0);
    holder
        .query("CREATE TABLE t (k int PRIMARY KEY); INSERT INTO t VALUES (1)")
        .unwrap();
    let holding = value(&mut holder, "SELECT pg_backend_pid()");
    let waits = [
        (
            "SELECT * FROM t FOR UPDATE",
            "AccessExclusiveLock on a row of relation \"t\"",
        ),
        (
            "SELECT pg_advisory_xact_lock(7)",
            "ExclusiveLock on advisory lock [5,0,7,1]",
        ),
    ];
    // The first node leads the ranges.
    for (node, (sql, lock)) in [0, 1]
        .into_iter()
        .flat_map(|node| waits.map(|wait| (node, wait)))
    {
        let mut waiter = cluster.client(node);
        let pid = value(&mut waiter, "SELECT pg_backend_pid()");
        waiter
            .query("SET log_lock_waits = on; SET deadlock_timeout = 150")
            .unwrap();
        holder.query(&format!("BEGIN; {sql}")).unwrap();
        let waiting = thread::spawn(move || waiter.query(sql).unwrap());
        let log = || cluster.nodes[node].whole_log();
        let still = format!("process {pid} still waiting for {lock} after ");
        let line = wait_for(&still, log)
            .lines()
            .find(|line| line.contains(&still))
            .unwrap()
            .to_owned();
        assert!(
            line.ends_with(&format!(
                " ms, blocked by process {holding}  statement: {sql:?}"
            )),
            "{line}"
        );
        holder.query("COMMIT").unwrap();
        waiting.join().unwrap();
        assert_eq!(log().matches(&still).count(), 1);
        assert!(
            log().contains(&format!("process {pid} acquired {lock} after ")),
            "{}",
            log()
        );
    }
}

/// Checks the size functions on 3 MB of incompressible rows. The same assertions hold on PostgreSQL.
fn check_sizes(client: &mut Client) {
    let tables = "CREATE TABLE t (k int PRIMARY KEY, n int, v text); CREATE INDEX t_n ON t (n); \
                  CREATE TABLE empty (k int); CREATE VIEW v AS SELECT 1; \
                  INSERT INTO t SELECT i / 32, i / 32, string_agg(md5(i::text), '') \
                  FROM generate_series(0, 95999) i GROUP BY 1";
    client.query(tables).unwrap();
    for holds in [
        "pg_relation_size('t') BETWEEN 3e6 AND 4e6",
        "pg_relation_size('t_n') BETWEEN 5e4 AND 2e5",
        "pg_indexes_size('t') = pg_relation_size('t_n') + pg_relation_size('t_pkey')",
        "pg_total_relation_size('t') = pg_table_size('t') + pg_indexes_size('t')",
        "pg_relation_size('empty') + pg_total_relation_size('v') + pg_indexes_size('t_n') = 0",
        "pg_relation_size('t', 'init') = 0 AND pg_relation_size(1::oid) IS NULL",
        "pg_database_size(current_database()) >= pg_total_relation_size('t')",
        "(SELECT pg_database_size(oid) = pg_database_size(datname) FROM pg_database WHERE datname = 'template1')",
        "pg_tablespace_size('pg_default') >= pg_total_relation_size('t')",
    ] {
        assert_eq!(value(client, &format!("SELECT {holds}")), "t", "{holds}");
    }
    for (call, code) in [
        ("pg_relation_size('t', 'x')", "22023"),
        ("pg_database_size('x')", "3D000"),
        ("pg_tablespace_size('x')", "42704"),
    ] {
        let error = client.query(&format!("SELECT {call}")).unwrap_err();
        assert_eq!(error.code(), Some(code), "{error}");
    }
}

#[test]
fn size_function_checks_hold_on_postgres() {
    if skips_without_postgres() {
        return;
    }
    let server = Server::start(Engine::Postgres).unwrap();
    check_sizes(&mut server.session().unwrap());
}

#[test]
fn query_node_reports_sizes_of_rows_history_and_dropped_tables() {
    let mut cluster = Cluster::start(1);
    cluster.join_with_flags(2, &["--role", "query"]);
    let client = &mut cluster.client(1);
    check_sizes(client);
    let sizes = "SELECT string_agg(concat_ws(' ', kind, table_name, index_name, \
                 row_bytes / 1000000, history_bytes / 1000000), ', ') FROM pontoon_internal.sizes";
    client
        .query("ALTER TABLE t SPLIT AT VALUES (1000), (2000)")
        .unwrap();
    client
        .query("UPDATE t SET v = reverse(v) WHERE k BETWEEN 500 AND 1499")
        .unwrap();
    // A commit in two ranges resolves its intents after its answer.
    wait_for(
        "table t 3 1, index t t_n 0 0, table empty 0 0, dropped 0 0",
        || value(client, sizes),
    );
    assert!(
        cluster
            .client(0)
            .query("SELECT * FROM pontoon_internal.watch('splits', 0)")
            .unwrap()
            .rows
            .len()
            > 2
    );
    client.query("DROP TABLE t").unwrap();
    wait_for("table empty 0 0, dropped 0 4", || {
        value(&mut cluster.client(1), sizes)
    });
    // Its ranges may be merged again.
    let splits = "SELECT '[' || count(id) || ']' FROM pontoon_internal.watch('splits', 0)";
    wait_for("[0]", || value(&mut cluster.client(1), splits));
}
