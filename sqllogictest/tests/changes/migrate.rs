//! `pontoon migrate`, by the steps of `docs/operating/migrate.md`.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use pontoon_sqllogictest::server::{PontoonNode, PostgresCluster, skips_without_postgres};
use pontoon_sqllogictest::wire::Address;

use super::{answer, assert_has, connect, output, pontoon, text, wait_for};

const SCHEMA: &str = "
    CREATE ROLE readers; CREATE USER ann PASSWORD 'secret' IN ROLE readers;
    ALTER ROLE ann SET search_path = \"$user\", public; ALTER DATABASE shop SET work_mem = '7MB';
    ALTER ROLE ALL SET DateStyle = 'ISO, DMY'; ALTER ROLE ALL SET work_mem = '5MB';
    ALTER ROLE ALL SET lock_timeout = '9min';
    CREATE TYPE state AS ENUM ('new', 'paid');
    CREATE TABLE orders (id serial PRIMARY KEY, state state DEFAULT 'new', twice int GENERATED ALWAYS AS (id * 2) STORED);
    CREATE TABLE \"Odd 'Log\" (note text, at timestamptz DEFAULT now());
    CREATE TABLE parts (id int PRIMARY KEY, amount numeric) PARTITION BY HASH (id);
    CREATE TABLE parts_0 PARTITION OF parts FOR VALUES WITH (MODULUS 2, REMAINDER 0);
    CREATE TABLE parts_1 PARTITION OF parts FOR VALUES WITH (MODULUS 2, REMAINDER 1);
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
        AS $$BEGIN INSERT INTO public.\"Odd 'Log\" VALUES (NEW.id); RETURN NULL; END$$;
    CREATE TRIGGER note AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION note();
    INSERT INTO orders (state) SELECT 'paid' FROM generate_series(1, 100);
    INSERT INTO parts SELECT i, i / 7.0 FROM generate_series(1, 100) i;
    CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM parts; GRANT SELECT ON orders TO readers";

struct Sides {
    source: PostgresCluster,
    target: PontoonNode,
}

impl Sides {
    fn start() -> Self {
        let (source, target) = (
            PostgresCluster::start_fresh().unwrap(),
            PontoonNode::start_fresh().unwrap(),
        );
        text(
            &mut connect(&source.address(), "postgres"),
            "CREATE DATABASE shop",
        );
        let mut client = connect(&source.address(), "shop");
        text(&mut client, SCHEMA);
        // It is PostgreSQL's built-in default, and not Pontoon's.
        text(
            &mut client,
            "ALTER SYSTEM SET default_text_search_config = 'pg_catalog.simple'",
        );
        text(&mut client, "SELECT pg_reload_conf()");
        Self { source, target }
    }

    fn migrate(&self, flags: &[&str]) -> Command {
        let from = format!("postgresql://127.0.0.1:{}/shop", self.source.address().port);
        let host = format!("127.0.0.1:{}", self.target.address().port);
        pontoon(&[&["migrate", "--from", &from, "--host", &host], flags].concat())
    }

    /// Kills the command once it has printed a line that begins so.
    fn interrupt(&self, flags: &[&str], start: &str) {
        let mut child = self.migrate(flags).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().starts_with(start)));
        child.kill().unwrap();
        child.wait().unwrap();
    }
}

/// Inserts orders, at the other address whenever one refuses. Returns how many are acknowledged.
fn write_orders(addresses: [Address; 2], is_done: &AtomicBool) -> usize {
    let (mut at, mut client, mut count) = (0, connect(&addresses[0], "shop"), 0);
    while !is_done.load(Ordering::Relaxed) {
        match client.query("INSERT INTO orders DEFAULT VALUES") {
            Ok(_) => count += 1,
            Err(error) => {
                assert_eq!(error.code(), Some("25006"), "{error}");
                at = 1 - at;
                client = connect(&addresses[at], "shop");
            }
        }
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
    count
}

#[test]
fn a_database_moves_in_and_back_under_writes_and_interruptions() {
    if skips_without_postgres() {
        return;
    }
    let (sides, is_done) = (Sides::start(), AtomicBool::new(false));
    let addresses = [sides.source.address(), sides.target.address()];
    let (count, steps) = std::thread::scope(|scope| {
        let writer = scope.spawn(|| write_orders(addresses.clone(), &is_done));
        let steps = scope.spawn(|| {
            sides.interrupt(&[], "created");
            sides.interrupt(&["--cut-over"], "switched");
            assert_has(
                &output(&mut sides.migrate(&["--cut-over"])).unwrap(),
                "the target takes the writes",
            );
            let mut target = connect(&addresses[1], "shop");
            text(
                &mut target,
                "UPDATE \"Odd 'Log\" SET note = 'x' WHERE note = '7'",
            );
            text(&mut target, "DELETE FROM parts WHERE id < 9");
            assert_has(
                &answer(
                    &mut connect(&addresses[0], "shop"),
                    "BEGIN READ WRITE; DELETE FROM parts_1",
                ),
                "it has moved",
            );
            // A reader of the source holds up no switch.
            let mut reader = connect(&addresses[0], "shop");
            text(&mut reader, "BEGIN; SELECT count(*) FROM orders");
            assert_has(
                &output(&mut sides.migrate(&["--back"])).unwrap(),
                "both sides are equal",
            );
        });
        let steps = steps.join();
        is_done.store(true, Ordering::Relaxed);
        (writer.join().unwrap(), steps)
    });
    steps.unwrap();
    assert_has(
        &output(&mut sides.migrate(&[])).unwrap(),
        "both sides are equal",
    );
    let (mut source, mut target) = (
        connect(&addresses[0], "shop"),
        connect(&addresses[1], "shop"),
    );
    let counts = "SELECT (SELECT count(*) FROM orders), (SELECT count(*) FROM \"Odd 'Log\"), (SELECT count(*) FROM parts), * FROM total";
    assert_eq!(
        text(&mut source, counts),
        format!("{0}|{0}|92|100", count + 100)
    );
    assert_eq!(text(&mut target, counts), text(&mut source, counts));
    let kept = "SELECT current_setting('transaction_isolation'), current_setting('work_mem'), date '01/02/2024', \
        current_setting('lock_timeout'), to_tsvector('the running dogs'), \
        has_table_privilege('ann', 'orders', 'SELECT'), rolconfig FROM pg_roles WHERE rolname = 'ann'";
    assert_eq!(text(&mut target, kept), text(&mut source, kept));
    output(&mut sides.migrate(&["--finish"])).unwrap();
    let left = "SELECT (SELECT count(*) FROM pg_replication_slots) + (SELECT count(*) FROM pg_publication) \
        + (SELECT count(*) FROM pg_subscription) + (SELECT count(*) FROM pg_class WHERE relreplident = 'f')";
    assert_eq!(
        [text(&mut source, left), text(&mut target, left)],
        ["0", "0"]
    );
}

#[test]
fn what_cannot_move_or_differs_stops_the_move() {
    if skips_without_postgres() {
        return;
    }
    let sides = Sides::start();
    let (mut source, mut cluster) = (
        connect(&sides.source.address(), "shop"),
        connect(&sides.target.address(), "postgres"),
    );
    text(
        &mut source,
        "CREATE UNLOGGED TABLE cache (a int); CREATE EXTENSION dblink; ALTER TABLE orders ENABLE ALWAYS TRIGGER note;
         ALTER ROLE CURRENT_USER SET TimeZone = 'Asia/Tokyo'",
    );
    let refusal = output(&mut sides.migrate(&[])).unwrap_err();
    assert_has(&refusal, "does not move: EXTENSION dblink");
    assert_has(&refusal, "does not move: the rows of public.cache");
    assert_has(&refusal, "does not move: the trigger note on public.orders");
    text(&mut source, "ALTER TABLE orders ENABLE TRIGGER note");
    let made = "SELECT datname FROM pg_database WHERE datname = 'shop' UNION SELECT rolname FROM pg_roles WHERE rolname = 'ann'";
    assert_eq!(
        [
            text(&mut cluster, made),
            text(&mut source, "TABLE pg_publication")
        ],
        ["", ""]
    );

    output(&mut sides.migrate(&["--skip-unsupported"])).unwrap();
    let mut target = connect(&sides.target.address(), "shop");
    assert_eq!(
        text(&mut target, "SHOW TimeZone"),
        text(&mut source, "SHOW TimeZone")
    );
    assert_has(
        &answer(&mut target, "TRUNCATE parts"),
        "it is still being moved in",
    );
    text(
        &mut target,
        "SET session_replication_role = replica; UPDATE orders SET state = 'new' WHERE id = 5",
    );
    assert_has(
        &output(&mut sides.migrate(&["--cut-over"])).unwrap_err(),
        "public.orders: other values among its 100 rows",
    );
    text(
        &mut source,
        "UPDATE orders SET state = 'paid' WHERE id = 5; CREATE TABLE late (a int)",
    );
    wait_for(&mut target, "SELECT state FROM orders WHERE id = 5", "paid");
    assert_has(
        &output(&mut sides.migrate(&["--cut-over"])).unwrap_err(),
        "the new table public.late",
    );
    text(
        &mut source,
        "DROP TABLE late; CREATE SUBSCRIPTION own CONNECTION 'host=/none' PUBLICATION p WITH (connect = false);
         ALTER SUBSCRIPTION own ENABLE",
    );
    assert_has(
        &output(&mut sides.migrate(&["--cut-over"])).unwrap_err(),
        "would go on writing to the source: own",
    );
    text(&mut source, "ALTER SUBSCRIPTION own DISABLE");
    output(&mut sides.migrate(&["--cut-over", "--no-way-back"])).unwrap();
    assert_has(
        &output(&mut sides.migrate(&["--back"])).unwrap_err(),
        "has not followed",
    );
}
