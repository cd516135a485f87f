//! Statements at and beyond a server's limits, generated from a seed.

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

/// One statement, with its parameters.
pub(crate) struct Extreme {
    /// Its category.
    pub(crate) kind: &'static str,
    /// Its text.
    pub(crate) sql: String,
    /// `None`: sent by the simple protocol.
    pub(crate) parameters: Option<Vec<String>>,
}

impl Extreme {
    /// The prefix of its text that a report shows.
    pub(crate) fn beginning(&self) -> String {
        self.sql.chars().take(150).collect()
    }
}

/// Tables that the statements read and write, apart from those of the ordinary client.
pub(crate) const TABLES: &str = "
CREATE TABLE long_keys (k text PRIMARY KEY, v text);
CREATE TABLE plain (id int, v text);
CREATE TABLE many (id int PRIMARY KEY, n int, s text);
INSERT INTO many SELECT i, i % 97, md5(i::text) FROM generate_series(1, 10000) i;";

type Draw = fn(&mut SmallRng) -> String;

const KINDS: &[(&str, Draw)] = &[
    ("long key", long_key),
    ("long name", long_name),
    ("many columns", many_columns),
    ("deep nesting", deep_nesting),
    ("doubling", doubling),
    ("exploding pattern", exploding_pattern),
    ("cross join", cross_join),
    ("endless rows", endless_rows),
    ("huge value", huge_value),
    ("shared value", shared_value),
    ("huge number", huge_number),
    ("large write", large_write),
    ("large sort", large_sort),
    ("long list", long_list),
];

/// Generates the next random statement.
pub(crate) fn draw(random: &mut SmallRng) -> Extreme {
    // As often as any other kind.
    if random.random_range(0..=KINDS.len()) == 0 {
        return many_parameters(random);
    }
    let (kind, draw) = KINDS.choose(random).unwrap();
    Extreme {
        kind,
        sql: draw(random),
        parameters: None,
    }
}

fn pick<'a>(random: &mut SmallRng, from: &[&'a str]) -> &'a str {
    from.choose(random).unwrap()
}

fn pick_number(random: &mut SmallRng, from: &[usize]) -> usize {
    *from.choose(random).unwrap()
}

/// A length near a size limit of keys, values or messages.
fn length(random: &mut SmallRng) -> usize {
    let at = [
        2_704,
        8_191,
        32_768,
        65_500,
        65_535,
        65_536,
        70_000,
        1 << 20,
    ];
    pick_number(random, &at) - random.random_range(0..60)
}

fn long_key(random: &mut SmallRng) -> String {
    let n = length(random);
    let letter = pick(random, &["x", "y", "\u{e9}", "\u{0}"]).replace('\0', "z");
    let key = format!("repeat('{letter}', {n})");
    match random.random_range(0..9) {
        0..=2 => format!("INSERT INTO long_keys VALUES ({key}, 'v') ON CONFLICT DO NOTHING"),
        3 => format!("UPDATE long_keys SET k = {key} || k WHERE length(k) < 70000"),
        4 => format!("DELETE FROM long_keys WHERE k >= {key}"),
        5 => "DELETE FROM long_keys".to_owned(),
        6 => format!("SELECT count(*) FROM long_keys WHERE k IN ({key}, 'a') OR k < {key}"),
        7 => format!(
            "INSERT INTO plain SELECT i, {key} FROM generate_series(1, 40) i; \
             CREATE INDEX ON plain (v); DELETE FROM plain"
        ),
        _ => format!(
            "INSERT INTO long_keys SELECT repeat(chr(96 + i % 26), {n}), 'v' \
             FROM generate_series(1, 26) i ON CONFLICT (k) DO UPDATE SET v = excluded.v"
        ),
    }
}

fn long_name(random: &mut SmallRng) -> String {
    let n = pick_number(random, &[63, 64, 10_000, 100_000]);
    let name = pick(random, &["a", "\u{e4}", "\"\""]).repeat(n);
    match random.random_range(0..6) {
        0 => format!("CREATE TABLE \"{name}\" (id int); DROP TABLE \"{name}\""),
        1 => format!("SELECT 1 AS \"{name}\""),
        2 => format!("BEGIN; SAVEPOINT \"{name}\"; ROLLBACK TO \"{name}\"; COMMIT"),
        3 => format!("PREPARE \"{name}\" AS SELECT 1; DEALLOCATE \"{name}\""),
        4 => format!("SELECT * FROM \"{name}\""),
        _ => format!("CREATE INDEX \"{name}\" ON many (n); DROP INDEX \"{name}\""),
    }
}

fn many_columns(random: &mut SmallRng) -> String {
    let n = pick_number(random, &[1_600, 1_601, 1_664, 1_665, 20_000]);
    let list = |item: fn(usize) -> String| (0..n).map(item).collect::<Vec<_>>().join(", ");
    match random.random_range(0..3) {
        0 => {
            let columns = list(|i| format!("c{i} int"));
            format!(
                "CREATE TABLE wide ({columns}); INSERT INTO wide DEFAULT VALUES; DROP TABLE wide"
            )
        }
        1 => format!("SELECT {}", list(|i| i.to_string())),
        _ => format!(
            "SELECT count(*) FROM many GROUP BY {}",
            list(|i| format!("n + {i}"))
        ),
    }
}

fn deep_nesting(random: &mut SmallRng) -> String {
    let n = pick_number(random, &[50, 500, 5_000, 100_000]);
    let around = |open: &str, inner: &str, close: &str| {
        format!("SELECT {}{inner}{}", open.repeat(n), close.repeat(n))
    };
    match random.random_range(0..9) {
        0 => around("(", "1", ")"),
        1 => around("NOT ", "true", ""),
        2 => around("- ", "1", ""),
        3 => around("(SELECT ", "1", ")"),
        4 => around("abs(", "1", ")"),
        5 => around("CASE WHEN true THEN ", "1", " END"),
        6 => around("", "1", " + 1"),
        7 => format!("SELECT '{}{}'::jsonb", "[".repeat(n), "]".repeat(n)),
        _ => format!("SELECT 1{}", " UNION ALL SELECT 1".repeat(n.min(5_000))),
    }
}

/// Short statements that double at each level when they are expanded.
fn doubling(random: &mut SmallRng) -> String {
    let levels = pick_number(random, &[8, 16, 40]);
    let nested = |form: &str, inner: &str| {
        (0..levels).fold(inner.to_owned(), |inner, _| form.replace('@', &inner))
    };
    let forms = [
        "(@ BETWEEN 0 AND 5)::int",
        "(@ BETWEEN SYMMETRIC 5 AND 0)::int",
        "CASE @ WHEN 1 THEN 1 WHEN 2 THEN 2 END",
        "nullif(@, 0)",
    ];
    match forms.get(random.random_range(0..=forms.len())) {
        Some(form) => format!("SELECT {} FROM many WHERE id = 1", nested(form, "n")),
        None => {
            let from = nested("(SELECT n - n AS n FROM @) t", "many");
            format!("SELECT count(*) FROM {from} WHERE n = 0")
        }
    }
}

fn exploding_pattern(random: &mut SmallRng) -> String {
    let n = pick_number(random, &[30, 1_000, 100_000, 1_000_000]);
    let text = format!("repeat('a', {n})");
    let patterns = [
        "(a*)*b",
        "(a|aa)+$b",
        "(((a{1,100}){1,100}){1,100})",
        "(.*)(.*)(.*)(.*)(.*)x",
        "a{255}{255}{255}",
        r"(a+)+\1b",
        "((((((a?)?)?)?)?)?)?b",
    ];
    let pattern = pick(random, &patterns);
    match random.random_range(0..5) {
        0 => format!("SELECT {text} ~ '{pattern}'"),
        1 => format!("SELECT length(regexp_replace({text}, '{pattern}', 'x', 'g'))"),
        2 => format!("SELECT count(*) FROM regexp_matches({text}, '{pattern}', 'g')"),
        3 => format!("SELECT {text} LIKE repeat('%a', {}) || 'b'", n.min(5_000)),
        _ => format!("SELECT {text} SIMILAR TO '{pattern}'"),
    }
}

fn cross_join(random: &mut SmallRng) -> String {
    let condition = pick(
        random,
        &["a.id < b.id", "a.id * b.id = -1", "a.s < b.s", "true"],
    );
    match random.random_range(0..4) {
        0 => format!("SELECT count(*) FROM many a, many b, many c WHERE {condition}"),
        1 => format!("SELECT a.*, b.* FROM many a JOIN many b ON {condition} ORDER BY b.s LIMIT 3"),
        2 => format!("SELECT sum(a.n) FROM many a LEFT JOIN many b ON {condition} AND b.n > 200"),
        _ => "SELECT count(*) FROM many a JOIN many b USING (n) JOIN many c USING (n)".to_owned(),
    }
}

fn endless_rows(random: &mut SmallRng) -> String {
    let n = pick(random, &["1000000000", "9223372036854775807"]);
    match random.random_range(0..5) {
        0 => format!("SELECT count(*) FROM generate_series(1, {n})"),
        1 => format!("SELECT sum(i) FROM generate_series(1, {n}) i WHERE i % 7 = 8"),
        2 => {
            "WITH RECURSIVE r AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM r) SELECT max(n) FROM r"
                .to_owned()
        }
        3 => "WITH RECURSIVE r AS (SELECT 1 AS n UNION ALL SELECT r.n FROM r, many) \
              SELECT count(*) FROM r"
            .to_owned(),
        _ => format!("SELECT generate_series(1, {n}) ORDER BY 1 DESC LIMIT 1"),
    }
}

fn huge_value(random: &mut SmallRng) -> String {
    let n = pick(random, &["100000000", "1000000000", "2147483647"]);
    let value = [
        "repeat('x', N)",
        "repeat(repeat('x', 1000), N / 1000)",
        "lpad('x', N, 'yz')",
        "string_agg(repeat('x', 100000), '') FROM generate_series(1, N / 100000)",
        "replace(repeat('x', 10000000), 'x', repeat('y', N / 1000000))",
        "array_fill(1, ARRAY[N])::text",
        "array_agg(i)::text FROM generate_series(1, N) i",
        "jsonb_agg(s)::text FROM many, generate_series(1, N / 100000)",
        "format('%' || N || 's', 'x')",
        "convert_from(convert_to(repeat('x', N), 'UTF8'), 'UTF8')",
    ];
    let value = pick(random, &value).replace('N', n);
    match value.split_once(" FROM ") {
        Some((value, from)) => format!("SELECT length({value}) FROM {from}"),
        None => format!("SELECT length({value})"),
    }
}

/// Statements that repeat one long value for each of many rows.
fn shared_value(random: &mut SmallRng) -> String {
    let n = pick_number(random, &[10_000, 200_000, 1_000_000]);
    let one = format!("(SELECT id, repeat(left(s, 1), {n}) AS v FROM many WHERE id = 1) one");
    match random.random_range(0..6) {
        0 => format!("SELECT max(length(v || s)) FROM many, {one}"),
        1 => format!("SELECT count(DISTINCT v) FROM many JOIN {one} ON one.id = least(n, 1)"),
        2 => format!("SELECT count(*) FROM many WHERE s || (SELECT v FROM {one}) = 'a'"),
        3 => format!("SELECT count(*) FROM many GROUP BY repeat('x', {n}), n"),
        4 => format!("SELECT rank() OVER (ORDER BY v, s) FROM many, {one} LIMIT 1"),
        _ => "SELECT count(a) FROM (SELECT array_agg(s) OVER () AS a FROM many) w".to_owned(),
    }
}

fn huge_number(random: &mut SmallRng) -> String {
    let numbers = [
        "power(10::numeric, 100000)",
        "power(2::numeric, 1000000)",
        "factorial(100000)",
        "exp(5000::numeric)",
        "repeat('9', 130000)::numeric * repeat('9', 130000)::numeric",
        "1 / repeat('7', 100000)::numeric",
        "sqrt(repeat('7', 100000)::numeric)",
        "round(1.5, 2147483647)",
        "9223372036854775807 + 1",
        "(-2147483648) / (-1)",
        "gcd(repeat('9', 30000)::numeric, repeat('7', 30000)::numeric)",
    ];
    format!("SELECT length(({})::text)", pick(random, &numbers))
}

fn large_write(random: &mut SmallRng) -> String {
    let rows = pick_number(random, &[10_000, 300_000]);
    match random.random_range(0..4) {
        0 => format!(
            "BEGIN; INSERT INTO plain SELECT i, md5(i::text) FROM generate_series(1, {rows}) i; \
             ROLLBACK"
        ),
        1 => "UPDATE many SET s = md5(s) WHERE n < 50".to_owned(),
        2 => format!(
            "CREATE TABLE copied AS SELECT * FROM many, generate_series(1, {})",
            rows / 10_000
        ),
        _ => "DROP TABLE IF EXISTS copied".to_owned(),
    }
}

fn large_sort(random: &mut SmallRng) -> String {
    let times = random.random_range(1..200);
    let from = format!("many, generate_series(1, {times}) i");
    match random.random_range(0..4) {
        0 => format!("SELECT s, i FROM {from} ORDER BY s || i::text OFFSET 1000 LIMIT 1"),
        1 => format!("SELECT count(DISTINCT s || i::text) FROM {from}"),
        2 => format!("SELECT max(r) FROM (SELECT rank() OVER (ORDER BY s, i) AS r FROM {from}) x"),
        _ => format!("SELECT count(*) FROM (SELECT s || i::text FROM {from} GROUP BY 1) x"),
    }
}

fn long_list(random: &mut SmallRng) -> String {
    let n = pick_number(random, &[1_000, 30_000, 200_000]);
    let list = (0..n).map(|i| i.to_string()).collect::<Vec<_>>().join(", ");
    match random.random_range(0..4) {
        0 => format!("SELECT count(*) FROM many WHERE id IN ({list})"),
        1 => format!("SELECT cardinality(ARRAY[{list}])"),
        2 => format!(
            "SELECT count(*) FROM (VALUES ({})) v",
            list.replace(", ", "), (")
        ),
        _ => format!(
            "SELECT count(*) FROM many WHERE id = {}",
            list.replace(", ", " OR id = ")
        ),
    }
}

fn many_parameters(random: &mut SmallRng) -> Extreme {
    let n = pick_number(random, &[1_000, 60_000, 65_535]);
    let placeholders = (1..=n)
        .map(|i| format!("${i}"))
        .collect::<Vec<_>>()
        .join(", ");
    let sql = match random.random_range(0..2) {
        0 => format!("SELECT count(*) FROM many WHERE id IN ({placeholders})"),
        _ => {
            let rows = placeholders.replace(", ", ", ''), (");
            format!("INSERT INTO plain VALUES ({rows}, '')")
        }
    };
    Extreme {
        kind: "many parameters",
        sql,
        parameters: Some((0..n).map(|i| i.to_string()).collect()),
    }
}
