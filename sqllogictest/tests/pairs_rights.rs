//! Each place that takes an expression, with each expression that needs a privilege, beside PostgreSQL: a role
//! without the privilege and a role with it get the same rows or the same SQLSTATE from both.
//!
//! Every pair runs under the first role. The seed, `PONTOON_SEED`, chooses what surrounds the expression, and the
//! pairs that also run under the second role.

#![cfg(test)]

use pontoon_sqllogictest::server::{Engine, Server, skips_without_postgres};
use pontoon_sqllogictest::wire::Client;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

const SETUP: &str = include_str!("pairs_rights/setup.sql");
const PLACES: &str = include_str!("pairs_rights/places.sql");
const EXPRESSIONS: &str = include_str!("pairs_rights/expressions.sql");
const STATEMENTS: &str = include_str!("pairs_rights/statements.sql");

/// Expressions that have the value of `@`.
const WRAPPERS: [&str; 6] = [
    "@",
    "abs(@)",
    "coalesce(@, 0)",
    "(ARRAY[@])[1]",
    "CASE WHEN @ > 0 THEN 1 END",
    "(@)::text::int",
];

/// The number of expressions that run in each place under the role with the privileges.
const HELD_PER_PLACE: usize = 3;

/// The sorted rows of the last statement, or the SQLSTATE.
type Answer = Result<Vec<Vec<Option<String>>>, String>;

fn entries(file: &str) -> Vec<&str> {
    file.lines()
        .filter(|line| !line.is_empty() && !line.starts_with("--"))
        .collect()
}

fn is_denied(answer: &Answer) -> bool {
    answer.as_ref().is_err_and(|code| code == "42501")
}

struct Database {
    client: Client,
    server: Server,
}

impl Database {
    fn start(engine: Engine) -> Self {
        let server = Server::start(engine).unwrap();
        let mut client = server.session().unwrap();
        client.query_all(SETUP).unwrap();
        Self { client, server }
    }

    /// Runs statements under a role, and rolls them back.
    fn answer(&mut self, role: &str, sql: &str) -> Answer {
        let script = format!("BEGIN; SET LOCAL ROLE {role}; {sql}");
        let outcomes = self.client.simple_with_copy(&script, Some(b"5\n"));
        self.client.query_all("ROLLBACK; DEALLOCATE ALL").unwrap();
        let mut rows = outcomes
            .map_err(|error| error.code().unwrap().to_owned())?
            .pop()
            .unwrap()
            .rows;
        rows.sort();
        Ok(rows)
    }
}

struct Comparison {
    postgres: Database,
    pontoon: Database,
    differences: Vec<String>,
    denied: usize,
    allowed: usize,
}

impl Comparison {
    fn compare(&mut self, role: &str, sql: &str) {
        let (expected, actual) = (
            self.postgres.answer(role, sql),
            self.pontoon.answer(role, sql),
        );
        if expected == actual {
            self.denied += usize::from(is_denied(&actual));
            self.allowed += usize::from(actual.is_ok());
            return;
        }
        // A place may take no such expression from any role. Then it does not matter which error comes first.
        let is_unsupported = self
            .pontoon
            .answer("postgres", sql)
            .is_err_and(|code| ["0A000", "42P17"].contains(&code.as_str()));
        if actual.is_ok() || !is_unsupported {
            self.differences.push(format!(
                "{role}: {sql}\n  PostgreSQL {expected:?}, Pontoon {actual:?}"
            ));
        }
    }
}

fn assert_dropped_role_creates_nothing(database: &mut Database) {
    let mut session = database.server.session().unwrap();
    session
        .query_all("CREATE ROLE gone; SET ROLE gone")
        .unwrap();
    database.client.query_all("DROP ROLE gone").unwrap();
    for sql in [
        "CREATE TABLE n ()",
        "CREATE TEMPORARY TABLE n ()",
        "CREATE VIEW n AS SELECT 1",
        "CREATE SEQUENCE n",
        "CREATE TYPE n AS ENUM ()",
    ] {
        assert_eq!(
            session.query(sql).unwrap_err().code(),
            Some("42704"),
            "{sql}"
        );
    }
}

#[test]
fn every_place_checks_every_privilege_as_postgresql_does() {
    if skips_without_postgres() {
        return;
    }
    let seed = std::env::var("PONTOON_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = SmallRng::seed_from_u64(seed);
    let mut both = Comparison {
        postgres: Database::start(Engine::Postgres),
        pontoon: Database::start(Engine::Pontoon),
        differences: Vec::new(),
        denied: 0,
        allowed: 0,
    };
    let mut expressions = entries(EXPRESSIONS);
    // Before 15.19, PostgreSQL stores an expression without USAGE on its types.
    let version = "SELECT WHERE current_setting('server_version_num')::int >= 150019";
    if both
        .postgres
        .answer("postgres", version)
        .unwrap()
        .is_empty()
    {
        expressions.retain(|expression| !expression.contains("private_number"));
    }
    for place in entries(PLACES) {
        let held = Vec::from_iter(
            (0..HELD_PER_PLACE).map(|_| ("holder", expressions.choose(&mut random).unwrap())),
        );
        for (role, expression) in expressions.iter().map(|own| ("lacking", own)).chain(held) {
            let wrapped = WRAPPERS
                .choose(&mut random)
                .unwrap()
                .replace('@', expression);
            both.compare(role, &place.replace('@', &format!("({wrapped})")));
        }
    }
    for statement in entries(STATEMENTS) {
        both.compare("lacking", statement);
        both.compare("holder", statement);
    }
    let Comparison {
        differences,
        denied,
        allowed,
        ..
    } = &both;
    assert!(
        differences.is_empty(),
        "seed {seed}, {} differences:\n{}",
        differences.len(),
        differences.join("\n")
    );
    assert!(
        *denied > 800 && *allowed > 400,
        "{denied} denied, {allowed} allowed"
    );
    assert_dropped_role_creates_nothing(&mut both.postgres);
    assert_dropped_role_creates_nothing(&mut both.pontoon);
}
