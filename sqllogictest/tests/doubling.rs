//! Short statements whose trees or values double at each level of nesting: shallow ones succeed, and deep
//! ones succeed or fail without exhausting memory. Also covers flat lists that become deep trees.

#![cfg(test)]

use std::time::Duration;

use pontoon_sqllogictest::server::PontoonNode;
use pontoon_sqllogictest::wire::{Address, Client, message};

/// How long an answer may take without optimisation, on a busy machine.
const WAIT_MAX: Duration = Duration::from_secs(180);
/// Levels of nesting.
const FEW: usize = 4;
const MANY: usize = 40;

/// Expressions that repeat their operand `@`, and are 1 where it is 1.
const REPEATING: &[&str] = &[
    "(@ BETWEEN 0 AND 5)::int",
    "(@ BETWEEN SYMMETRIC 5 AND 0)::int",
    "(1 BETWEEN SYMMETRIC @ AND 0)::int",
    "CASE @ WHEN 2 THEN 2 WHEN 1 THEN 1 END",
    "nullif(@, 0)",
    "((@, 1) < (1, 2))::int",
    "((@, 1) BETWEEN (0, 0) AND (1, 2))::int",
    "((@, 1) IN ((2, 2), (1, 1)))::int",
    "((1, 1) = (SELECT @, 1))::int",
    "(SELECT mode() WITHIN GROUP (ORDER BY @) FROM one)",
    "(SELECT @ ORDER BY 1)",
];

fn nested(form: &str, innermost: &str, levels: usize) -> String {
    (0..levels).fold(innermost.to_owned(), |inner, _| form.replace('@', &inner))
}

/// A node with a table `one` whose only value `n` is 1.
fn start() -> (PontoonNode, Client) {
    let node = PontoonNode::start_fresh().unwrap();
    let address = Address {
        wait_max: WAIT_MAX,
        ..node.address()
    };
    let mut client = Client::connect(&address).unwrap();
    client.query("CREATE TABLE one AS SELECT 1 AS n").unwrap();
    (node, client)
}

/// The value of a query, or its SQLSTATE.
fn answer(client: &mut Client, sql: &str) -> String {
    match client.scalar(sql) {
        Ok(value) => value.unwrap_or_default(),
        Err(error) => error
            .code()
            .map_or_else(|| error.to_string(), str::to_owned),
    }
}

#[test]
fn repeated_operands_are_limited() {
    let (_node, mut client) = start();
    for form in REPEATING {
        let sql = |levels| format!("SELECT {} FROM one", nested(form, "n", levels));
        assert_eq!(answer(&mut client, &sql(FEW)), "1", "{form}");
        let many = answer(&mut client, &sql(MANY));
        assert!(many == "54001" || many == "1", "{form}: {many}");
    }
}

#[test]
fn chains_of_operators_are_limited() {
    let (_node, mut client) = start();
    for link in [" OPERATOR(+) 1", " + CASE WHEN true THEN 1 END"] {
        let sql = |links| format!("SELECT 0{}", link.repeat(links));
        assert_eq!(answer(&mut client, &sql(100)), "100", "{link}");
        assert_eq!(answer(&mut client, &sql(20_000)), "54001", "{link}");
    }
    let chains = nested(&format!("(@{})", "+1".repeat(400)), "0", 100);
    assert_eq!(answer(&mut client, &format!("SELECT {chains}")), "54001");
}

#[test]
fn filter_pushdown_through_nested_subqueries_does_not_grow_exponentially() {
    let (_node, mut client) = start();
    for form in [
        "(SELECT n * n AS n FROM @) t",
        "(SELECT n * n AS n FROM @ GROUP BY 1) t",
    ] {
        let from = nested(form, "one", MANY);
        for (n, count) in [(1, "1"), (2, "0")] {
            let sql = format!("SELECT count(*) FROM {from} WHERE n = {n}");
            assert_eq!(answer(&mut client, &sql), count, "{form}");
        }
    }
}

#[test]
fn expansions_of_views_are_limited() {
    let (_node, mut client) = start();
    client.query("CREATE VIEW v0 AS SELECT n FROM one").unwrap();
    let refused = (1..MANY).find_map(|level| {
        let half = format!("SELECT n FROM v{}", level - 1);
        let view = format!("CREATE VIEW v{level} AS {half} UNION ALL {half}");
        client.query(&view).err().map(|error| (level, error))
    });
    let (level, error) = refused.unwrap();
    assert_eq!((level, error.code()), (13, Some("54001")), "{error}");
    assert_eq!(answer(&mut client, "SELECT sum(n) FROM v8"), "256");
}

#[test]
fn arrays_and_rows_that_repeat_a_value_beyond_1_gib_are_refused() {
    let (_node, mut client) = start();
    let long = "(SELECT repeat('x', 1000000 * n) AS v FROM one) t";
    let array = format!("(SELECT ARRAY[v] AS v FROM {long}) t");
    for from in [
        format!("(SELECT array_fill(v, ARRAY[2000]) AS v FROM {long}) t"),
        format!("(SELECT array_agg(v) AS v FROM {long}, generate_series(1, 1100)) t"),
        format!("(SELECT ARRAY(SELECT v FROM generate_series(1, 1100)) AS v FROM {long}) t"),
        nested("(SELECT v || v AS v FROM @) t", &array, 11),
        nested("(SELECT ROW(v, v) AS v FROM @) t", long, 11),
    ] {
        let sql = format!("SELECT count(v) FROM {from}");
        let state = answer(&mut client, &sql);
        assert!(state == "54000" || state == "53200", "{state}: {sql}");
    }
}

/// `count` items with `#` replaced by their numbers.
fn listed(item: &str, separator: &str, count: usize) -> String {
    let items = (1..=count).map(|number| item.replace('#', &number.to_string()));
    items.collect::<Vec<_>>().join(separator)
}

#[test]
fn long_lists_do_not_overflow_the_stack() {
    let (_node, mut client) = start();
    let (row, ones) = (listed("n", ",", 20_000), listed("1", ",", 20_000));
    let exists = listed("EXISTS (SELECT FROM one WHERE n = o.n)", " AND ", 5_000);
    let chain = |count| {
        let link = |n: usize| format!(", a{} AS MATERIALIZED (SELECT n FROM a{n})", n + 1);
        let links: String = (0..count).map(link).collect();
        format!("WITH a0 AS (SELECT n FROM one){links} SELECT n FROM a{count}")
    };
    let tables = |count| format!("SELECT count(*) FROM {}", listed("one a#", ",", count));
    for (sql, expected) in [
        (format!("SELECT ({row}, n) < ({ones}, 2) FROM one"), "t"),
        (format!("SELECT count(*) FROM one o WHERE {exists}"), "1"),
        (chain(1_000), "1"),
        (chain(30_000), "54001"),
        (tables(500), "1"),
        (tables(100_000), "54001"),
    ] {
        assert_eq!(answer(&mut client, &sql), expected, "{sql:.100}");
    }
}

#[test]
fn long_rows_are_ordered_by_their_first_difference() {
    const FIELDS: usize = 70;
    let (_node, mut client) = start();
    for at in 0..FIELDS {
        // The later fields compare the opposite way.
        for (here, later, expected) in [("2", "0", "t"), ("0", "2", "f"), ("NULL", "2", "")] {
            let mut fields = vec!["1"; at];
            fields.push(here);
            fields.resize(FIELDS, later);
            let (left, right) = (listed("n", ",", FIELDS), fields.join(","));
            let sql = format!("SELECT ({left}) <= ({right}) FROM one");
            assert_eq!(answer(&mut client, &sql), expected, "{sql}");
        }
    }
}

#[test]
fn views_nested_up_to_the_depth_limit_can_be_queried() {
    let (_node, mut client) = start();
    let rows = "CREATE TABLE v0 AS SELECT 1 AS n FROM generate_series(1, 600)";
    client.query(rows).unwrap();
    let mut create = |level: usize| {
        let form = "(SELECT t.n FROM @ LEFT JOIN one ON one.n = t.n) t";
        let from = nested(form, &format!("v{} t", level - 1), 290);
        client.query(&format!("CREATE VIEW v{level} AS SELECT n FROM {from}"))
    };
    (1..=5).for_each(|level| drop(create(level).unwrap()));
    assert_eq!(create(6).unwrap_err().code(), Some("54001"));
    assert_eq!(answer(&mut client, "SELECT sum(n) FROM v5"), "600");
    // The binder copies this subquery, and the row engine runs it.
    client.query("DELETE FROM v0").unwrap();
    let copied = "SELECT count(*) FROM one WHERE (SELECT count(n) FROM v5) BETWEEN 0 AND 0";
    assert_eq!(answer(&mut client, copied), "1");
}

#[test]
fn many_joins_over_an_input_that_cannot_be_distributed_are_planned() {
    let (_node, mut client) = start();
    let rows = "CREATE TABLE many AS SELECT 1 AS n FROM generate_series(1, 600); TABLE one";
    client.query_all(rows).unwrap();
    let joins = listed("LEFT JOIN one a# ON a#.n = t.n", " ", MANY);
    let sql = format!("SELECT count(*) FROM (TABLE many OFFSET 1) t {joins}");
    assert_eq!(answer(&mut client, &sql), "599");
}

#[test]
fn statements_that_are_slow_to_bind_do_not_block_other_sessions() {
    let (node, mut client) = start();
    // Each level binds its window twice. The text is short, so its length does not predict the cost.
    let form = "(SELECT rank() OVER w + rank() OVER w WINDOW w AS (ORDER BY @))";
    let endless = format!("SELECT {}\0", nested(form, "1", MANY));
    // Enough for every thread that serves sessions.
    let count = 4 * std::thread::available_parallelism().unwrap().get();
    let connect = |_| Client::connect(&node.address()).unwrap();
    let mut others: Vec<_> = (0..count).map(connect).collect();
    for other in &mut others {
        other.send(&message(b'Q', endless.as_bytes())).unwrap();
    }
    for _ in 0..20 {
        assert_eq!(answer(&mut client, "SELECT n FROM one"), "1");
    }
}
