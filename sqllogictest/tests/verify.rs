//! The isolation checkers on one node: they detect the anomalies that a level allows, and find none that it
//! forbids.
//!
//! Runs against PostgreSQL with `PONTOON_TEST_ENGINE=postgres`.

#![cfg(test)]

use std::thread;
use std::time::Duration;

use pontoon_sqllogictest::server::{Engine, Server};
use pontoon_sqllogictest::verify::{self, Level, Options, Verdict};

/// Runs the checkers for `secs` seconds. `pair` is the level to run at and the level to verify against.
fn verify_for(secs: u64, server: &Server, pair: (Level, Level), only: &[&str]) -> Vec<Verdict> {
    let options = Options {
        addresses: vec![server.address().into()],
        level: pair.0,
        verified_level: pair.1,
        clients: 4,
        only: only.iter().map(|name| (*name).to_owned()).collect(),
        seed: 1,
    };
    let wait = Duration::from_secs(secs);
    let verdicts = verify::run(&options, |_| thread::sleep(wait)).unwrap();
    for verdict in &verdicts {
        println!("{verdict}\n  errors {:?}", verdict.errors);
    }
    verdicts
}

#[test]
fn every_checker_detects_an_anomaly_at_read_committed() {
    let server = Server::start(Engine::under_test()).unwrap();
    let mut left = verify::names();
    let weak = (Level::ReadCommitted, Level::Strict);
    for _ in 0..20 {
        let verdicts = verify_for(3, &server, weak, &left);
        let clean = verdicts
            .iter()
            .filter(|verdict| verdict.anomalies.is_empty());
        left = clean.map(|verdict| verdict.checker).collect();
        if left.is_empty() {
            return;
        }
    }
    panic!("these checkers find no anomaly at READ COMMITTED: {left:?}");
}

#[test]
fn no_isolation_level_shows_an_anomaly_that_it_forbids() {
    let server = Server::start(Engine::under_test()).unwrap();
    // PostgreSQL guarantees serializability, but not strict serializability.
    let strictest = match Engine::under_test() {
        Engine::Pontoon => Level::Strict,
        Engine::Postgres => Level::Serializable,
    };
    for level in [Level::ReadCommitted, Level::RepeatableRead, strictest] {
        let verdicts = verify_for(3, &server, (level, level), &[]);
        let wrong = verdicts
            .iter()
            .filter(|verdict| !verdict.anomalies.is_empty());
        assert_eq!(wrong.count(), 0, "{level:?}");
    }
}
