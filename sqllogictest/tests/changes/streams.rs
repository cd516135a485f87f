//! Slots and subscriptions where they meet limits, secrets, backups and a salvage.

use pontoon_sqllogictest::server::{PontoonNode, PostgresCluster, skips_without_postgres};
use pontoon_sqllogictest::wire::{Client, message};

use super::{answer, assert_has, connect, output, pontoon, text, wait_for};

const STATUS: &str =
    "SELECT status FROM pontoon_internal.jobs WHERE kind = 'subscription' AND state = 'running'";

#[test]
fn test_decoding_prints_what_postgresql_does() {
    if skips_without_postgres() {
        return;
    }
    let (postgres, node) = (
        PostgresCluster::start_fresh().unwrap(),
        PontoonNode::start_fresh().unwrap(),
    );
    let [theirs, ours] = [postgres.address(), node.address()].map(|address| {
        let mut client = connect(&address, "postgres");
        for sql in [
            "CREATE TABLE t (id int PRIMARY KEY, n numeric, a text[]); CREATE TABLE child (t int REFERENCES t ON DELETE CASCADE);
             ALTER TABLE child REPLICA IDENTITY FULL",
            "SELECT pg_create_logical_replication_slot('s', 'test_decoding')",
            "INSERT INTO t VALUES (1, 1.50, '{a,\"b c\"}'), (2, NULL, NULL); INSERT INTO child VALUES (2)",
            "BEGIN; UPDATE t SET id = 3 WHERE id = 1; SAVEPOINT a; DELETE FROM t; ROLLBACK TO a; INSERT INTO t VALUES (4); COMMIT",
            "BEGIN; INSERT INTO t VALUES (5); ROLLBACK",
            "INSERT INTO t VALUES (4, 4) ON CONFLICT (id) DO UPDATE SET n = excluded.n; DELETE FROM t WHERE id = 2",
            "DO $$BEGIN INSERT INTO t VALUES (6), (4); EXCEPTION WHEN unique_violation THEN INSERT INTO t VALUES (7); END$$",
            "ALTER TABLE t ALTER n TYPE text; TRUNCATE t, child",
        ] {
            text(&mut client, sql);
        }
        text(&mut client, "SELECT data FROM pg_logical_slot_get_changes('s', NULL, NULL, 'include-xids', '0', 'skip-empty-xacts', '1')")
    });
    assert_has(&theirs, "table public.child: DELETE: t[integer]:2");
    assert_eq!(ours, theirs);
}

#[test]
fn a_consumer_that_reads_nothing_loses_its_slot_and_holds_up_no_writer() {
    let node = PontoonNode::start_fresh().unwrap();
    let mut client = connect(&node.address(), "postgres");
    text(
        &mut client,
        "ALTER SYSTEM SET max_slot_wal_keep_size = '1MB'",
    );
    text(&mut client, "CREATE TABLE t (words text)");
    let mut consumer =
        Client::connect_with(&node.address(), &[("replication", "database")]).unwrap();
    text(
        &mut consumer,
        "CREATE_REPLICATION_SLOT s LOGICAL test_decoding",
    );
    consumer
        .send(&message(b'Q', b"START_REPLICATION SLOT s LOGICAL 0/0\0"))
        .unwrap();
    wait_for(&mut client, "SELECT active FROM pg_replication_slots", "t");
    text(
        &mut client,
        "INSERT INTO t SELECT repeat(md5(i::text), 1000) FROM generate_series(1, 600) i",
    );
    wait_for(
        &mut client,
        "SELECT wal_status, active FROM pg_replication_slots",
        "lost|f",
    );
    wait_for(
        &mut client,
        "SELECT message FROM pontoon_internal.events",
        "slot \"s\" is lost",
    );
    assert_has(
        &answer(
            &mut client,
            "SELECT pg_logical_slot_get_changes('s', NULL, NULL)",
        ),
        "55000",
    );
    wait_for(
        &mut client,
        "SELECT state FROM pontoon_internal.jobs WHERE kind = 'change stream'",
        "succeeded",
    );
}

#[test]
fn odd_tables_follow_in_both_directions() {
    const TABLES: &str = "CREATE TYPE pair AS (a int, b int); CREATE TABLE empty (); CREATE TABLE odd (n int, p pair, r regclass);
        CREATE TABLE shifted (id int PRIMARY KEY DEFERRABLE, words text);
        CREATE TABLE booked (id int PRIMARY KEY, during int4range, EXCLUDE USING gist (during WITH &&));
        ALTER TABLE odd REPLICA IDENTITY FULL; ALTER TABLE shifted REPLICA IDENTITY FULL";
    const CONTENT: &str = "SELECT (SELECT count(*) FROM empty), (SELECT string_agg(o::text, '') FROM odd o),
        (SELECT string_agg(s::text, '' ORDER BY id) FROM shifted s), (SELECT string_agg(b::text, '' ORDER BY id) FROM booked b)";
    if skips_without_postgres() {
        return;
    }
    let (postgres, node) = (
        PostgresCluster::start_fresh().unwrap(),
        PontoonNode::start_fresh().unwrap(),
    );
    for (name, from, to, shift) in [
        ("inward", postgres.address(), node.address(), 10),
        ("outward", node.address(), postgres.address(), 1),
    ] {
        let [mut source, mut copy] = [&from, &to].map(|address| {
            text(
                &mut connect(address, "postgres"),
                &format!("CREATE DATABASE {name}"),
            );
            let mut client = connect(address, name);
            text(&mut client, TABLES);
            client
        });
        text(
            &mut source,
            "INSERT INTO empty DEFAULT VALUES; INSERT INTO odd VALUES (1, (1, 2), 'odd'); INSERT INTO shifted VALUES (1, 'a'), (2, 'b');
             INSERT INTO booked VALUES (1, '[1,2)'), (2, '[2,3)'); CREATE PUBLICATION p FOR ALL TABLES",
        );
        text(
            &mut copy,
            &format!(
                "CREATE SUBSCRIPTION {name} CONNECTION 'host=127.0.0.1 port={} dbname={name} user=postgres' PUBLICATION p",
                from.port
            ),
        );
        wait_for(
            &mut copy,
            "SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel",
            "t",
        );
        text(
            &mut source,
            &format!(
                "UPDATE odd SET n = 2; UPDATE shifted SET id = id + 1; UPDATE booked SET during = int4range(id + {shift}, id + {shift} + 1)"
            ),
        );
        wait_for(&mut copy, CONTENT, &text(&mut source, CONTENT));
    }
}

/// The kinds of the row messages that a publication `p` gives to the slot `s`.
const KINDS: &str = "SELECT string_agg(chr(get_byte(data, 0)), '') FILTER (WHERE chr(get_byte(data, 0)) IN ('I', 'U', 'D'))
    FROM pg_logical_slot_get_binary_changes('s', NULL, NULL, 'proto_version', '1', 'publication_names', 'p')";

#[test]
fn a_publication_holds_for_swaps_and_for_open_writers() {
    let node = PontoonNode::start_fresh().unwrap();
    let [mut owner, mut writer] = [(); 2].map(|()| connect(&node.address(), "postgres"));
    text(
        &mut owner,
        "CREATE TABLE t (id int PRIMARY KEY, u int UNIQUE); INSERT INTO t VALUES (1, 1), (2, 2); CREATE PUBLICATION p",
    );
    text(
        &mut owner,
        "SELECT pg_create_logical_replication_slot('s', 'pgoutput')",
    );
    text(
        &mut writer,
        "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 FROM t",
    );
    text(
        &mut owner,
        "ALTER PUBLICATION p ADD TABLES IN SCHEMA public",
    );
    let end = answer(&mut writer, "INSERT INTO t VALUES (3, 3); COMMIT");
    assert_eq!(
        text(&mut owner, KINDS),
        if end.contains("40001") { "" } else { "I" }
    );
    for (actions, kinds) in [("insert, delete", ""), ("update", "DUI")] {
        text(
            &mut owner,
            &format!("ALTER PUBLICATION p SET (publish = '{actions}')"),
        );
        text(&mut owner, "UPDATE t SET u = 3 - u WHERE id < 3");
        assert_eq!(text(&mut owner, KINDS), kinds);
    }
}

#[test]
fn a_copy_outlasts_a_rewrite_and_rows_are_found_in_tables_that_differ() {
    if skips_without_postgres() {
        return;
    }
    let (postgres, node) = (
        PostgresCluster::start_fresh().unwrap(),
        PontoonNode::start_fresh().unwrap(),
    );
    let [mut source, mut copy] =
        [postgres.address(), node.address()].map(|address| connect(&address, "postgres"));
    text(
        &mut source,
        "CREATE TABLE a AS SELECT 1 AS n; CREATE TYPE e AS ENUM ('x'); CREATE TABLE b (id numeric PRIMARY KEY, v int, es e[])",
    );
    text(
        &mut source,
        "INSERT INTO b VALUES (1.26, 1); CREATE PUBLICATION p FOR ALL TABLES",
    );
    text(
        &mut copy,
        "CREATE TABLE a (n int CHECK (pg_advisory_xact_lock_shared(1) IS NOT NULL)); CREATE TYPE e AS ENUM ('x');
         CREATE TABLE b (id numeric(5, 1), v bigint, es e[]) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF b (PRIMARY KEY (id)) DEFAULT;
         SELECT pg_advisory_lock(1)",
    );
    let port = postgres.address().port;
    text(
        &mut copy,
        &format!("CREATE SUBSCRIPTION s CONNECTION 'port={port}' PUBLICATION p WITH (binary)"),
    );
    wait_for(&mut copy, STATUS, "copying public.a");
    let rewrite = "ALTER TABLE b ALTER v TYPE bigint";
    assert_has(
        &answer(
            &mut source,
            &format!("SET LOCAL lock_timeout = 100; {rewrite}"),
        ),
        "55P03",
    );
    text(&mut copy, "SELECT pg_advisory_unlock(1)");
    text(
        &mut source,
        &format!("{rewrite}; UPDATE b SET v = 2, es = '{{x}}'"),
    );
    wait_for(&mut copy, "TABLE b", "1.3|2|{x}");
}

/// A node whose database `copy` subscribes to its database `postgres`, and sessions in both.
fn mirrored(node: &PontoonNode) -> [Client; 2] {
    let (mut source, table) = (
        connect(&node.address(), "postgres"),
        "CREATE TABLE t (id int PRIMARY KEY, words text)",
    );
    text(&mut source, "CREATE DATABASE copy");
    text(
        &mut source,
        &format!("{table}; INSERT INTO t VALUES (1, 'a'); CREATE PUBLICATION p FOR TABLE t"),
    );
    let (mut copy, port) = (connect(&node.address(), "copy"), node.address().port);
    text(&mut copy, table);
    text(
        &mut copy,
        &format!("CREATE SUBSCRIPTION s CONNECTION 'port={port} password=hunter2' PUBLICATION p"),
    );
    wait_for(&mut copy, "TABLE t", "1|a");
    [source, copy]
}

#[test]
fn a_conflict_names_its_row_and_nothing_shows_the_password() {
    let node = PontoonNode::start_fresh().unwrap();
    let [mut source, mut copy] = mirrored(&node);
    text(&mut copy, "INSERT INTO t VALUES (2, 'own')");
    text(&mut source, "INSERT INTO t VALUES (2, 'b')");
    text(&mut source, "INSERT INTO t VALUES (3, 'c')");
    wait_for(&mut copy, STATUS, "Key (id)=(2) already exists");
    text(&mut copy, "DELETE FROM t WHERE id = 2");
    wait_for(&mut copy, "TABLE t ORDER BY id", "1|a\n2|b\n3|c");
    let mut shown = answer(
        &mut copy,
        "ALTER SUBSCRIPTION s CONNECTION 'password=hunter2 hunter2'",
    );
    assert_has(&shown, "42601");
    for view in [
        "pg_subscription",
        "pg_stat_statements",
        "pg_stat_activity",
        "pontoon_internal.jobs",
        "pontoon_internal.events",
    ] {
        shown += &text(&mut source, &format!("TABLE {view}"));
        shown += &answer(&mut copy, &format!("TABLE {view}"));
    }
    assert!(!(shown + &node.whole_log()).contains("hunter2"));
}

#[test]
fn a_restored_subscription_is_disabled() {
    let (node, folder) = (
        PontoonNode::start_fresh().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let ([mut source, _], path) = (mirrored(&node), folder.path().display());
    text(&mut source, &format!("BACKUP TO '{path}'"));
    text(
        &mut source,
        &format!("RESTORE DATABASE copy AS earlier FROM '{path}'"),
    );
    text(
        &mut source,
        &format!("RESTORE DATABASE postgres AS published FROM '{path}'"),
    );
    let subscriptions = "SELECT subname, subenabled FROM pg_subscription";
    assert_eq!(
        text(&mut connect(&node.address(), "earlier"), subscriptions),
        "s|f"
    );
    let published = "SELECT pubname, tablename FROM pg_publication_tables";
    assert_eq!(
        text(&mut connect(&node.address(), "published"), published),
        "p|t"
    );
}

#[test]
fn a_salvage_ends_every_stream() {
    let folder = tempfile::tempdir().unwrap();
    let (old, new) = (folder.path().join("old"), folder.path().join("new"));
    let mut node = PontoonNode::start_in(&old).unwrap();
    let [mut source, _] = mirrored(&node);
    let position = text(&mut source, "SELECT position FROM pontoon_watch('t')");
    node.kill9().unwrap();
    let report = output(pontoon(&["salvage", "--yes", "--into"]).arg(&new).arg(&old)).unwrap();
    assert_has(&report, "replication slot \"s\"");
    assert_has(&report, "subscription \"s\" is disabled");
    assert!(!report.contains("definition is lost"), "{report}");
    let node = PontoonNode::start_in(&new).unwrap();
    let mut source = connect(&node.address(), "postgres");
    assert_eq!(
        text(&mut source, "SELECT wal_status FROM pg_replication_slots"),
        "lost"
    );
    assert_has(
        &answer(
            &mut source,
            &format!("SELECT pontoon_watch('t', '{position}')"),
        ),
        "55000",
    );
    text(
        &mut source,
        "SELECT pg_create_logical_replication_slot('new', 'test_decoding')",
    );
    text(&mut source, "CREATE TABLE u AS SELECT 7 AS a");
    assert_has(
        &text(
            &mut source,
            "SELECT data FROM pg_logical_slot_get_changes('new', NULL, NULL)",
        ),
        "a[integer]:7",
    );
}

#[test]
fn a_subscriber_leaves_out_no_update_that_matters() {
    const TABLES: &str = "CREATE TABLE hot (id int PRIMARY KEY, n int); CREATE TABLE seen (n int);
        CREATE TABLE seats (id int PRIMARY KEY, seat int UNIQUE)";
    const CONTENT: &str =
        "SELECT array(SELECT hot FROM hot ORDER BY id), array(SELECT seats FROM seats ORDER BY id)";
    let node = PontoonNode::start_fresh().unwrap();
    let mut source = connect(&node.address(), "postgres");
    text(&mut source, "CREATE DATABASE copy");
    let mut copy = connect(&node.address(), "copy");
    text(&mut copy, TABLES);
    text(
        &mut source,
        &format!(
            "{TABLES}; INSERT INTO hot VALUES (1, 0), (2, 0); INSERT INTO seats VALUES (1, 1), (2, 2);
             CREATE PUBLICATION p FOR TABLE hot, seats"
        ),
    );
    let port = node.address().port;
    text(
        &mut copy,
        &format!("CREATE SUBSCRIPTION s CONNECTION 'port={port} dbname=postgres' PUBLICATION p"),
    );
    wait_for(&mut copy, CONTENT, &text(&mut source, CONTENT));
    text(
        &mut source,
        "UPDATE hot SET n = 1; UPDATE seats SET seat = 3 WHERE id = 1; UPDATE hot SET n = 2 WHERE id = 1;
         UPDATE seats SET seat = 1 WHERE id = 2; UPDATE hot SET id = 3 WHERE id = 1; INSERT INTO hot VALUES (1, 7);
         UPDATE seats SET seat = 2 WHERE id = 1; UPDATE hot SET n = 8 WHERE id = 1",
    );
    wait_for(&mut copy, CONTENT, &text(&mut source, CONTENT));
    text(
        &mut copy,
        "CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN INSERT INTO public.relay VALUES (NEW.n); RETURN NULL; END$$;
         CREATE TABLE relay (n int); CREATE RULE pass AS ON INSERT TO relay DO INSTEAD INSERT INTO seen VALUES (NEW.n);
         ALTER TABLE relay ENABLE ALWAYS RULE pass;
         CREATE TRIGGER see AFTER UPDATE ON hot FOR EACH ROW EXECUTE FUNCTION see(); ALTER TABLE hot ENABLE REPLICA TRIGGER see",
    );
    text(
        &mut source,
        "UPDATE hot SET n = 10 WHERE id = 2; UPDATE hot SET n = 20 WHERE id = 2",
    );
    wait_for(&mut copy, "SELECT sum(n) FROM seen", "30");
}

#[test]
fn transactions_that_have_gathered_share_a_commit() {
    if skips_without_postgres() {
        return;
    }
    let (postgres, node) = (
        PostgresCluster::start_fresh().unwrap(),
        PontoonNode::start_fresh().unwrap(),
    );
    let [mut source, mut copy] =
        [postgres.address(), node.address()].map(|address| connect(&address, "postgres"));
    let (table, port) = ("CREATE TABLE t (id int)", postgres.address().port);
    text(
        &mut source,
        &format!("{table}; INSERT INTO t VALUES (0); CREATE PUBLICATION p FOR TABLE t"),
    );
    text(&mut copy, table);
    text(
        &mut copy,
        &format!(
            "CREATE SUBSCRIPTION s CONNECTION 'host=127.0.0.1 port={port} user=postgres dbname=postgres' PUBLICATION p"
        ),
    );
    wait_for(&mut copy, "SELECT srsubstate FROM pg_subscription_rel", "r");
    text(&mut copy, "BEGIN; LOCK t");
    // The sender catches up after each, and says so.
    for id in 1..=100 {
        text(
            &mut source,
            &format!("INSERT INTO t VALUES ({id}); SELECT pg_sleep(0.005)"),
        );
    }
    text(&mut copy, "COMMIT");
    wait_for(&mut copy, "SELECT count(*) FROM t", "101");
    let commits = text(&mut copy, "SELECT count(DISTINCT xmin::text) FROM t");
    assert!(commits.parse::<u32>().unwrap() < 50, "{commits}");
}

#[test]
fn wal2json_sends_the_bounds_of_a_transaction_that_it_filters() {
    let node = PontoonNode::start_fresh().unwrap();
    let mut client = connect(&node.address(), "postgres");
    for sql in [
        "CREATE TABLE t (a int)",
        "SELECT pg_create_logical_replication_slot('s', 'wal2json')",
        "INSERT INTO t VALUES (1)",
    ] {
        text(&mut client, sql);
    }
    let changes = "SELECT string_agg(data, '') FROM pg_logical_slot_get_changes('s', NULL, NULL, \
        'format-version', '2', 'filter-tables', 'public.*')";
    assert_eq!(
        text(&mut client, changes),
        r#"{"action":"B"}{"action":"C"}"#
    );
}

#[test]
fn local_checks_defaults_and_generated_keys_see_the_changes_in_their_order() {
    let node = PontoonNode::start_fresh().unwrap();
    let tables = "CREATE TABLE child (id int PRIMARY KEY, a int); CREATE TABLE parent (id int PRIMARY KEY, a int)";
    let inserts = "INSERT INTO parent VALUES (2, 1); INSERT INTO child VALUES (2, 1)";
    let cases = [
        (
            "CREATE FUNCTION has(i int) RETURNS bool LANGUAGE sql AS 'SELECT EXISTS (SELECT FROM public.parent WHERE id = i)';
             ALTER TABLE child ADD CHECK (has(id))",
            inserts,
            "2|1",
        ),
        (
            "CREATE SEQUENCE q; ALTER TABLE child ADD n int DEFAULT nextval('q'); ALTER TABLE parent ADD n int DEFAULT nextval('q')",
            inserts,
            "2|1|2",
        ),
        (
            "DROP TABLE child; CREATE TABLE child (id int GENERATED ALWAYS AS (a * 2) STORED PRIMARY KEY, a int)",
            "INSERT INTO child VALUES (2, 1), (6, 3); UPDATE child SET id = 4, a = 2 WHERE id = 2;
             UPDATE child SET id = 2, a = 1 WHERE id = 6; UPDATE child SET id = 10, a = 5 WHERE id = 2",
            "4|2\n10|5",
        ),
    ];
    let (mut admin, port) = (connect(&node.address(), "postgres"), node.address().port);
    for (n, (local, writes, expected)) in cases.into_iter().enumerate() {
        let [mut source, mut copy] = ["source", "copy"].map(|name| {
            text(&mut admin, &format!("CREATE DATABASE {name}{n}"));
            let mut client = connect(&node.address(), &format!("{name}{n}"));
            text(&mut client, tables);
            client
        });
        text(&mut source, "CREATE PUBLICATION p FOR ALL TABLES");
        text(&mut copy, local);
        text(
            &mut copy,
            &format!(
                "CREATE SUBSCRIPTION s{n} CONNECTION 'port={port} dbname=source{n}' PUBLICATION p WITH (copy_data = false)"
            ),
        );
        text(&mut source, writes);
        wait_for(&mut copy, "TABLE child ORDER BY id", expected);
    }
}

#[test]
fn concurrent_subscriptions_create_and_drop_each_slot_once() {
    let [publisher, node] = [(); 2].map(|()| PontoonNode::start_fresh().unwrap());
    let (mut source, port) = (
        connect(&publisher.address(), "postgres"),
        publisher.address().port,
    );
    text(
        &mut source,
        "CREATE TABLE t (id int PRIMARY KEY); CREATE PUBLICATION p FOR TABLE t",
    );
    let mut clients = [0, 1, 2, 3].map(|n| {
        text(
            &mut connect(&node.address(), "postgres"),
            &format!("CREATE DATABASE d{n}"),
        );
        let mut client = connect(&node.address(), &format!("d{n}"));
        text(&mut client, "CREATE TABLE t (id int PRIMARY KEY)");
        client
    });
    let clauses =
        format!("CONNECTION 'port={port} dbname=postgres' PUBLICATION p WITH (enabled = false)");
    for (verb, clauses, slots) in [("CREATE", &*clauses, "8"), ("DROP", "", "0")] {
        std::thread::scope(|scope| {
            for (n, client) in clients.iter_mut().enumerate() {
                scope.spawn(move || {
                    for name in ["a", "b"] {
                        text(client, &format!("{verb} SUBSCRIPTION {name}{n} {clauses}"));
                    }
                });
            }
        });
        assert_eq!(
            text(&mut source, "SELECT count(*) FROM pg_replication_slots"),
            slots
        );
    }
}
