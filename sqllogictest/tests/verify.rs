//! The isolation checkers on one node: they find anomalies at weak levels, and none at strong ones.
//!
//! Runs against PostgreSQL with `PONTOON_TEST_ENGINE=postgres`.

#![cfg(test)]

use std::thread;
use std::time::Duration;

use pontoon_sqllogictest::server::{Engine, Server};
use pontoon_sqllogictest::verify::{self, Level, Options, Verdict};

fn verify_for(secs: u64, server: &Server, of: (Level, Level), only: &[&str]) -> Vec<Verdict> {
    let options = Options {
        addresses: vec![server.address()],
        level: of.0,
        verified_level: of.1,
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
fn each_checker_finds_what_it_is_for() {
    let server = Server::start(Engine::under_test()).unwrap();
    let mut left = verify::names();
    let weak = (Level::ReadCommitted, Level::Strict);
    for _ in 0..20 {
        let verdicts = verify_for(3, &server, weak, &left);
        let blind = verdicts
            .iter()
            .filter(|verdict| verdict.anomalies.is_empty());
        left = blind.map(|verdict| verdict.checker).collect();
        if left.is_empty() {
            return;
        }
    }
    panic!("these find nothing at READ COMMITTED: {left:?}");
}

#[test]
fn each_level_forbids_what_it_says() {
    let server = Server::start(Engine::under_test()).unwrap();
    // PostgreSQL promises an order, not one that fits to time.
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
