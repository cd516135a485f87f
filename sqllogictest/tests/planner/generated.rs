//! Generated statements on tables with random indexes get PostgreSQL's answers: without statistics, with fresh ones,
//! and with stale ones. `PONTOON_SEED` is the first seed, and `PONTOON_PLANNED` the number of statements.

use pontoon_sqllogictest::server::{Engine, PontoonNode, Server, skips_without_postgres};
use pontoon_sqllogictest::wire::Client;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::statements::{Generator, TABLES};
use crate::{LITTLE_MEMORY, Nodes, TwoNodes, connect, spread, text};

/// The most statements for each state of the statistics of one schema.
const STAGE_STATEMENTS_MAX: u64 = 400;

/// The rows lie around the end of summer time.
const SCHEMA: &str = "SET TimeZone = 'Europe/Berlin'; SET jit = off;
    CREATE TABLE shape (id int NOT NULL, a int, b int8, c int2 NOT NULL, s text COLLATE \"C\", v varchar(9) COLLATE \"C\",
        d date, ts timestamp, tz timestamptz, n numeric(8, 1), f float4, ok bool);
    CREATE TABLE large (LIKE shape, PRIMARY KEY (id)) WITH (autovacuum_enabled = off);
    CREATE TABLE medium (LIKE shape, PRIMARY KEY (c, id)) WITH (autovacuum_enabled = off);
    CREATE TABLE small (LIKE shape) WITH (autovacuum_enabled = off);
    CREATE VIEW both_tables AS SELECT * FROM small WHERE id < 20 UNION ALL SELECT * FROM large WHERE id >= 20;
    CREATE VIEW ranked AS SELECT id, a, b, rank() OVER (PARTITION BY a ORDER BY id) % 8 AS c, s, v, d, ts, tz, n, f, ok FROM small;
    CREATE VIEW latest AS SELECT DISTINCT ON (b) * FROM medium ORDER BY b, id DESC;
    CREATE VIEW active WITH (security_barrier) AS SELECT * FROM large WHERE ok;
    CREATE FUNCTION rows_below(most int) RETURNS SETOF medium LANGUAGE sql STABLE AS 'SELECT * FROM medium WHERE b < most'";

const PARTITIONS: [(&str, [&str; 3]); 3] = [
    (
        "RANGE (id)",
        [
            "FOR VALUES FROM (MINVALUE) TO (50)",
            "FOR VALUES FROM (200) TO (MAXVALUE)",
            "FOR VALUES FROM (50) TO (200)",
        ],
    ),
    (
        "RANGE (tz)",
        [
            "FOR VALUES FROM ('2025-10-24') TO ('2025-10-26')",
            "FOR VALUES FROM ('2025-10-26') TO ('2025-10-28')",
            "DEFAULT",
        ],
    ),
    (
        "LIST (a)",
        [
            "FOR VALUES IN (0)",
            "FOR VALUES IN (NULL, 1, 2, 30)",
            "DEFAULT",
        ],
    ),
];

fn insert(table: &str, from: u64, to: u64, seed: u64) -> String {
    format!("INSERT INTO {table} SELECT i, nullif(x % 50 * (y % 3) / 2, 7), nullif(y % 251, 9), x % 7, 'k' || nullif(x % 241, 3),
        'k' || nullif(y % 239, 5), date '2025-10-20' + nullif(x % 13, 0)::int, timestamp '2025-10-23' + nullif(y % 383, 1) * interval '30 min',
        timestamptz '2025-10-23' + nullif(x % 379, 1) * interval '30 min', nullif(x % 503, 2) / 2.0, nullif(y % 257, 4) + x % 2 / 10.0,
        nullif(y % 11, 0) > 3
        FROM (SELECT i, (i * i * 7919 + {0}) % 100003 AS x, (i * i * i + {0} * i) % 99991 AS y FROM generate_series({from}::int8, {to}) i) made", seed % 10_000)
}

/// The rows, or the error.
pub(crate) fn answer(
    client: &mut Client,
    sql: &str,
    is_ordered: bool,
) -> Result<Vec<Vec<Option<String>>>, String> {
    let mut rows = client.query(sql).map_err(|error| error.to_string())?.rows;
    if !is_ordered {
        rows.sort();
    }
    Ok(rows)
}

struct Comparison {
    clients: [Client; 2],
    generator: Generator,
    differences: Vec<String>,
    with_rows: u64,
}

impl Comparison {
    fn run(&mut self, sql: &str) {
        self.clients
            .iter_mut()
            .for_each(|client| drop(text(client, sql)));
    }

    /// A statement with parameters runs with several values, which its cached plans must suit.
    fn compare_one(&mut self, context: &str) {
        let generator = &mut self.generator;
        (generator.parameters, generator.aliases) =
            (generator.random.random_ratio(1, 4).then(Vec::new), 0);
        let (sql, is_ordered) = generator.statement();
        let mut runs = vec![sql.clone()];
        if let Some(parameters) = generator.parameters.take().filter(|all| !all.is_empty()) {
            let mut values = || {
                Vec::from_iter(
                    parameters
                        .iter()
                        .map(|(column, ty)| generator.constant(column, ty)),
                )
                .join(", ")
            };
            runs = (0..3)
                .map(|_| format!("EXECUTE q ({})", values()))
                .collect();
            self.run(&format!(
                "DEALLOCATE ALL; PREPARE q ({}) AS {sql}",
                Vec::from_iter(parameters.iter().map(|(_, ty)| *ty)).join(", ")
            ));
        }
        let mut has_rows = false;
        for run in runs {
            let [ours, theirs] = self
                .clients
                .each_mut()
                .map(|client| answer(client, &run, is_ordered));
            has_rows |= theirs.as_ref().is_ok_and(|rows| !rows.is_empty());
            if ours != theirs || theirs.is_err() {
                let plan = text(&mut self.clients[0], &format!("EXPLAIN {run}"));
                let [ours, theirs] = [ours, theirs].map(|answer| format!("{answer:?}"));
                self.differences.push(format!(
                    "{context}: {sql}\n{run:.200}\n  ours {ours:.300}\ntheirs {theirs:.300}\n{plan}"
                ));
            }
        }
        self.with_rows += u64::from(has_rows);
    }

    fn compare_schema(&mut self, node: &PontoonNode, seed: u64, statements: u64) {
        self.generator.random = SmallRng::seed_from_u64(seed);
        let (key, bounds) = PARTITIONS[usize::try_from(seed % 3).unwrap()];
        self.run(&format!("CREATE SCHEMA s{seed}; SET search_path = s{seed}; {SCHEMA}; CREATE TABLE parted (LIKE shape) PARTITION BY {key}"));
        for (number, bound) in bounds.iter().enumerate() {
            self.run(&format!("CREATE TABLE part{number} PARTITION OF parted {bound} WITH (autovacuum_enabled = off)"));
        }
        for (table, rows) in TABLES.into_iter().zip([1_100, 200, 30, 300]) {
            self.run(&insert(table, 0, rows, seed + rows));
            for _ in 0..self.generator.random.random_range(0..14) {
                let index = self.generator.index(table);
                self.run(&index);
            }
        }
        spread(
            node,
            &mut self.clients[0],
            "large",
            "(40), (90), (600), (800)",
        );
        spread(node, &mut self.clients[0], "medium", "(2), (4), (5)");
        let (analyze, growth) = (
            format!("ANALYZE {}", TABLES.join(", ")),
            insert("small", 31, 250, seed),
        );
        let changes = format!(
            "DELETE FROM large WHERE id BETWEEN 100 AND 500; UPDATE medium SET a = 7, ok = NOT ok WHERE b < 150; {growth}"
        );
        for (stage, step) in [("no", "SELECT"), ("fresh", &analyze), ("stale", &changes)] {
            self.run(step);
            text(&mut self.clients[1], &analyze);
            (0..statements)
                .for_each(|_| self.compare_one(&format!("seed {seed}, {stage} statistics")));
        }
    }
}

/// Runs every scan on DataFusion, with several partitions.
const FORCED: &str = "SET pontoon.force_datafusion = on; SET pontoon.workers = 2";

/// Compares this percentage of the statements, in a session with these settings.
fn compare(node: &PontoonNode, percent: u64, settings: &str) {
    let number =
        |name, default| std::env::var(name).map_or(default, |value| value.parse().unwrap());
    let (first, count) = (
        number("PONTOON_SEED", 1) + percent * 1_000,
        number("PONTOON_PLANNED", 900) * percent / 100,
    );
    let postgres = Server::start(Engine::Postgres).unwrap();
    let generator = Generator {
        random: SmallRng::seed_from_u64(0),
        parameters: None,
        aliases: 0,
    };
    let mut both = Comparison {
        clients: [connect(node), postgres.session().unwrap()],
        generator,
        differences: Vec::new(),
        with_rows: 0,
    };
    text(&mut both.clients[0], settings);
    let schemas = count.div_ceil(3 * STAGE_STATEMENTS_MAX);
    for seed in first..first + schemas {
        both.compare_schema(node, seed, count.div_ceil(3 * schemas));
        both.differences.sort_by_key(String::len);
        assert!(
            both.differences.is_empty(),
            "{} differences:\n{}",
            both.differences.len(),
            both.differences[..both.differences.len().min(4)].join("\n\n")
        );
    }
    println!(
        "{count} statements on {schemas} schemas, {} with rows",
        both.with_rows
    );
    assert!(both.with_rows > count / 2);
}

#[test]
fn on_one_node() {
    if !skips_without_postgres() {
        compare(&PontoonNode::start_fresh().unwrap(), 80, "RESET ALL");
    }
}

#[test]
fn through_a_node_without_rows() {
    if !skips_without_postgres() {
        compare(&TwoNodes::start().gateway, 20, "RESET ALL");
    }
}

#[test]
fn on_datafusion() {
    if !skips_without_postgres() {
        compare(&PontoonNode::start_fresh().unwrap(), 50, FORCED);
    }
}

#[test]
fn on_datafusion_through_a_node_without_rows() {
    if !skips_without_postgres() {
        compare(&TwoNodes::start().gateway, 15, FORCED);
    }
}

#[test]
fn on_datafusion_with_little_memory() {
    if !skips_without_postgres() {
        compare(&Nodes::start(1, &LITTLE_MEMORY).all[0], 10, FORCED);
    }
}

#[test]
fn in_stages_on_three_nodes() {
    if !skips_without_postgres() {
        for (percent, broadcast) in [(11, "DEFAULT"), (14, "0")] {
            let nodes = Nodes::start(3, &[]);
            compare(
                &nodes.all[1],
                percent,
                &format!("{FORCED}; SET pontoon.broadcast_max = {broadcast}"),
            );
            nodes.wait_until_idle();
        }
    }
}
