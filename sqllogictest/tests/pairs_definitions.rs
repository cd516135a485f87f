//! Each kind of stored definition keeps its meaning and prints as in PostgreSQL under each kind of later change.
//!
//! Both servers get `schema.sql`, then the lines of `changes.sql` in a random order. After each change they must
//! agree on the rows of every view and on each line of `probes.sql`. `{name}` stands for the present name of an
//! object. `PONTOON_SEED` chooses the order, and the settings under which the definitions are made.

#![cfg(test)]

use pontoon_sqllogictest::server::{Engine, Server, skips_without_postgres};
use pontoon_sqllogictest::wire::Client;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

const SCHEMA: &str = include_str!("pairs_definitions/schema.sql");
const CHANGES: &str = include_str!("pairs_definitions/changes.sql");
const PROBES: &str = include_str!("pairs_definitions/probes.sql");

const DEFINING_SETTINGS: [&str; 3] = [
    "SET timezone = 'Asia/Tokyo'; SET datestyle = 'ISO, DMY'",
    "SET timezone = 'America/New_York'; SET intervalstyle = sql_standard",
    "SET timezone = 'UTC'; SET datestyle = 'German'",
];
/// The objects that change their names, each with the type of its OID.
const OBJECTS: [(&str, &str); 7] = [
    ("item", "regclass"),
    ("part", "regclass"),
    ("counter", "regclass"),
    ("pair", "regtype"),
    ("mood", "regtype"),
    ("twice", "regproc"),
    ("app", "regnamespace"),
];

/// The sorted rows of the statements, or the SQLSTATE of their error. Their writes are rolled back.
fn answer(client: &mut Client, sql: &str) -> Vec<String> {
    let outcomes = client.query_all(&format!("BEGIN; {sql}"));
    client.query_all("ROLLBACK").unwrap();
    let rows = match outcomes {
        Ok(all) => all.into_iter().flat_map(|outcome| outcome.rows),
        Err(error) => return vec![error.code().unwrap().to_owned()],
    };
    let line = |row: Vec<Option<String>>| {
        Vec::from_iter(row.iter().map(|value| value.as_deref().unwrap_or("NULL"))).join(" | ")
    };
    let mut lines = Vec::from_iter(rows.map(line));
    lines.sort();
    lines
}

struct Comparison {
    postgres: Client,
    pontoon: Client,
    /// The placeholder of each of the `OBJECTS`, and the query for its name in PostgreSQL.
    names: Vec<(String, String)>,
    differences: Vec<String>,
}

impl Comparison {
    fn with_names(&mut self, sql: &str) -> String {
        let used = self
            .names
            .iter()
            .filter(|(placeholder, _)| sql.contains(placeholder));
        used.fold(sql.to_owned(), |sql, (placeholder, query)| {
            sql.replace(placeholder, &self.postgres.scalar(query).unwrap().unwrap())
        })
    }

    fn run(&mut self, sql: &str) {
        for client in [&mut self.postgres, &mut self.pontoon] {
            client
                .query_all(sql)
                .unwrap_or_else(|error| panic!("{sql}: {error}"));
        }
    }

    fn expect(&mut self, sql: &str, expected: &[String]) {
        let found = answer(&mut self.pontoon, sql);
        if found != expected {
            let only = |own: &[String], other: &[String]| {
                Vec::from_iter(own.iter().filter(|line| !other.contains(line)).cloned()).join("\n")
            };
            let (missing, extra) = (only(expected, &found), only(&found, expected));
            self.differences.push(format!(
                "{sql}\n-- PostgreSQL\n{missing}\n-- Pontoon\n{extra}"
            ));
        }
    }

    fn compare(&mut self, sql: &str) -> Vec<String> {
        let expected = answer(&mut self.postgres, sql);
        self.expect(sql, &expected);
        expected
    }

    fn compare_all(&mut self) {
        let views = "SELECT viewname FROM pg_views WHERE schemaname = 'defs'";
        for view in answer(&mut self.postgres, views) {
            let rows = self.compare(&format!("TABLE defs.{view}"));
            // A text in another layout must still give the view's rows, in both servers.
            if view.starts_with("written") {
                let text = format!("SELECT pg_get_viewdef('defs.{view}')");
                let text = self.pontoon.scalar(&text).unwrap().unwrap();
                self.compare(&text);
                self.expect(&text, &rows);
            }
        }
        for probe in self.with_names(PROBES).lines() {
            let expected = self.compare(probe);
            let is_invalid =
                matches!(&expected[..], [state] if state.len() == 5 && state.starts_with("42"));
            assert!(!is_invalid, "{probe}: {expected:?}");
        }
    }
}

#[test]
fn stored_definitions_follow_every_change_as_in_postgresql() {
    if skips_without_postgres() {
        return;
    }
    let seed = std::env::var("PONTOON_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    let servers = [Engine::Postgres, Engine::Pontoon].map(|engine| Server::start(engine).unwrap());
    let [postgres, pontoon] = servers.each_ref().map(|server| server.session().unwrap());
    let mut both = Comparison {
        postgres,
        pontoon,
        names: Vec::new(),
        differences: Vec::new(),
    };
    both.run(DEFINING_SETTINGS.choose(&mut random).unwrap());
    SCHEMA.split_terminator(";\n").for_each(|sql| both.run(sql));
    for (name, ty) in OBJECTS {
        let oid = both.postgres.scalar(&format!("SELECT '{name}'::{ty}::oid"));
        let query = format!("SELECT {}::{ty}", oid.unwrap().unwrap());
        both.names.push((format!("{{{name}}}"), query));
    }
    let mut changes = Vec::from_iter(CHANGES.lines());
    changes.shuffle(&mut random);
    for change in changes {
        let change = both.with_names(change);
        both.run(&change);
        both.compare_all();
        let differences = both.differences.join("\n\n");
        assert!(
            differences.is_empty(),
            "seed {seed}, after {change}:\n\n{differences}"
        );
    }
}
