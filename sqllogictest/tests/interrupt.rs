//! Each long-running computation stops at `statement_timeout`. PostgreSQL does not interrupt some of them, such
//! as LIKE, so this runs on Pontoon only.

#![cfg(test)]

use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::PontoonNode;
use pontoon_sqllogictest::wire::Client;

/// The allowed delay beyond the timeout, on a busy machine.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// `s` has 10,000 rows, and `w` has none.
const RUNAWAYS: &[&str] = &[
    // Operators that multiply rows.
    "SELECT count(*) FROM s a, s b, s c",
    "SELECT count(*) FROM s a, s b, s c WHERE a.id * b.id = c.id - 20000",
    "SELECT count(*) FROM s a JOIN s b ON a.id % 3 = b.id % 3 JOIN s c ON b.id % 3 = c.id % 3",
    "SELECT count(*) FROM s a LEFT JOIN s b ON a.id < b.id LEFT JOIN s c ON b.id < c.id",
    "SELECT count(*) FROM s a WHERE EXISTS \
        (SELECT FROM s b, s c WHERE a.id + b.id + c.id < 0)",
    "SELECT count(*) FROM generate_series(1, 100000000000) n",
    "SELECT generate_series(1, 100000000000)",
    "WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r) SELECT max(n) FROM r",
    "WITH RECURSIVE r(n) AS (SELECT 1 UNION SELECT (n + 1) % 1000000007 FROM r) SELECT max(n) FROM r",
    // Blocking operators, which consume all input before they emit a row.
    "SELECT a.id FROM s a, s b ORDER BY (a.id * b.id) % 1009, a.id, b.id",
    "SELECT count(*) FROM (SELECT DISTINCT a.id * 10000 + b.id FROM s a, s b) x",
    "SELECT count(DISTINCT a.id * 10000 + b.id) FROM s a, s b",
    "SELECT sum(n) FROM (SELECT (a.id * b.id) % 10007 AS k, count(*) AS n FROM s a, s b GROUP BY 1) x",
    "SELECT max(x) FROM (SELECT max(a.id % 7) OVER \
        (ORDER BY a.id ROWS BETWEEN 9000 PRECEDING AND 9000 FOLLOWING) AS x FROM s a, s b) y",
    "SELECT a.id FROM s a, s b EXCEPT SELECT b.id FROM s a, s b",
    // Functions over large values.
    "SELECT repeat('a', 2000000) LIKE '%' || repeat('a', 1000000) || 'b'",
    "SELECT length(translate(repeat('b', 100000000), \
        (SELECT string_agg(chr(n), '') FROM generate_series(1000, 50000) n), ''))",
    "SELECT a <@ b FROM (SELECT array_agg(n) AS a, array_agg(200001 - n) AS b \
        FROM generate_series(1, 200000) n) x",
    "SELECT a @> b FROM (SELECT jsonb_agg(n) AS a, jsonb_agg(200001 - n) AS b \
        FROM generate_series(1, 200000) n) x",
    "SELECT max(md5(repeat('x', 10000000 + n))) FROM generate_series(1, 100000) n",
    "SELECT max(length(upper(repeat('x', 10000000 + n)))) FROM generate_series(1, 100000) n",
    "SELECT max(length(encode(repeat('x', 10000000 + n)::bytea, 'base64'))) \
        FROM generate_series(1, 100000) n",
    "SELECT max(length(x::text)) FROM (SELECT json_agg(repeat('\"', 10000000 + n)) AS x \
        FROM generate_series(1, 100000) n GROUP BY n) x",
    // Numbers of thousands of digits.
    "SELECT max(ln(('0.' || repeat('0', 16000) || n)::numeric)) FROM generate_series(1, 10000) n",
    "SELECT max(gcd(repeat('9', 100000)::numeric, repeat('7', 99999)::numeric + n)) \
        FROM generate_series(1, 1000) n",
    "SELECT max(factorial(30000 + n)) FROM generate_series(1, 2000) n",
    "SELECT max(power(2.0000001 + n * 0.000001, 5000.5)) FROM generate_series(1, 1000000) n",
    // Statements that write.
    "CREATE TABLE made AS SELECT a.id FROM s a, s b, s c",
    "INSERT INTO w SELECT a.id + b.id + c.id FROM s a, s b, s c",
    "UPDATE s SET id = id WHERE (SELECT count(*) FROM s b, s c WHERE b.id < c.id + s.id) > 0",
    "DELETE FROM s USING s b, s c WHERE s.id + b.id + c.id < 0",
];

#[test]
fn statement_timeout_cancels_every_long_running_statement() {
    let server = PontoonNode::start_fresh().unwrap();
    let mut client = Client::connect(&server.address()).unwrap();
    client.query("CREATE TABLE s (id int PRIMARY KEY)").unwrap();
    client.query("CREATE TABLE w (id int)").unwrap();
    let rows = "INSERT INTO s SELECT generate_series(1, 10000)";
    assert_eq!(client.query(rows).unwrap().affected(), 10_000);
    client.query("SET statement_timeout = '300ms'").unwrap();
    for runaway in RUNAWAYS {
        let since = Instant::now();
        let ended = client.query(runaway);
        let took = since.elapsed();
        println!("{:>6} ms: {runaway}", took.as_millis());
        let error = ended
            .err()
            .unwrap_or_else(|| panic!("finished before the timeout: {runaway}"));
        assert_eq!(error.code(), Some("57014"), "{error}: {runaway}");
        assert!(took < WAIT_MAX, "{took:?}: {runaway}");
    }
    let left = client.scalar("SELECT count(*) FROM s").unwrap();
    assert_eq!(left.as_deref(), Some("10000"));
}
