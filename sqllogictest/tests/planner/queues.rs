//! Queues, and what a serializable transaction validates of a scan that stops early.

use pontoon_sqllogictest::server::PontoonNode;
use pontoon_sqllogictest::wire::Client;

use crate::rows_read::assert_reads;
use crate::{TwoNodes, connect, text};

const JOBS: &str = "CREATE TABLE jobs (id int PRIMARY KEY, worker int); CREATE INDEX ON jobs (id) WHERE worker IS NULL;
    CREATE TABLE log (n int); INSERT INTO jobs SELECT generate_series(1, 400)";
const CLAIM: &str = "UPDATE jobs SET worker = 1 WHERE id = (SELECT id FROM jobs WHERE worker IS NULL ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id";

/// Whether a transaction that has run `read` commits after another has run `write`. Its read of
/// `pg_stat_activity` keeps a replay from hiding a conflict.
fn commits_after([first, second]: &mut [Client; 2], read: &str, write: &str) -> bool {
    text(
        first,
        &format!(
            "BEGIN; {read}; SELECT count(*) FROM pg_stat_activity; INSERT INTO log VALUES (1)"
        ),
    );
    text(second, write);
    first
        .query("COMMIT")
        .inspect_err(|error| assert_eq!(error.code(), Some("40001")))
        .is_ok()
}

#[test]
fn only_the_rows_that_a_scan_has_passed_conflict() {
    let node = PontoonNode::start_fresh().unwrap();
    let mut clients = [connect(&node), connect(&node)];
    text(&mut clients[0], JOBS);
    let (page, newest) = (
        "SELECT * FROM jobs ORDER BY id LIMIT 3",
        "SELECT max(id) FROM jobs",
    );
    let none_left = "SELECT id FROM jobs WHERE id > 900 LIMIT 1 FOR UPDATE SKIP LOCKED";
    let unless_busy = "SELECT id FROM jobs j WHERE NOT EXISTS (SELECT FROM jobs WHERE worker = j.id) ORDER BY id DESC LIMIT 1 FOR UPDATE SKIP LOCKED";
    for (read, write, commits) in [
        (page, "DELETE FROM jobs WHERE id = 4", true),
        (page, "DELETE FROM jobs WHERE id = 3", false),
        (page, "INSERT INTO jobs VALUES (4)", false),
        (newest, "DELETE FROM jobs WHERE id = 399", true),
        (newest, "INSERT INTO jobs VALUES (500)", false),
        (CLAIM, CLAIM, true),
        (
            CLAIM,
            "DELETE FROM jobs WHERE id < 3; INSERT INTO jobs VALUES (0)",
            true,
        ),
        (none_left, "INSERT INTO jobs VALUES (901)", false),
        (
            unless_busy,
            "UPDATE jobs SET worker = 901 WHERE id = 100",
            false,
        ),
    ] {
        assert_eq!(
            commits_after(&mut clients, read, write),
            commits,
            "{read}, then {write}"
        );
    }
    text(&mut clients[1], &format!("BEGIN; {CLAIM}; {CLAIM}"));
    assert_reads(&mut clients[0], CLAIM, 4);
    assert!(commits_after(&mut clients, CLAIM, "COMMIT"), "skipped jobs");
}

#[test]
fn workers_claim_each_job_once_without_an_error() {
    let nodes = TwoNodes::start();
    let mut client = connect(&nodes.data);
    text(&mut client, JOBS);
    for level in ["SERIALIZABLE", "READ COMMITTED"] {
        let work = |mut client: Client| {
            let claim = || {
                let job = text(
                    &mut client,
                    &format!("BEGIN ISOLATION LEVEL {level}; {CLAIM}"),
                );
                text(&mut client, "COMMIT");
                job.parse::<u32>().ok()
            };
            Vec::from_iter(std::iter::from_fn(claim))
        };
        let clients = [&nodes.data, &nodes.gateway]
            .repeat(3)
            .into_iter()
            .map(connect);
        let mut claimed: Vec<u32> = std::thread::scope(|scope| {
            let workers = Vec::from_iter(clients.map(|client| scope.spawn(|| work(client))));
            workers
                .into_iter()
                .flat_map(|worker| worker.join().unwrap())
                .collect()
        });
        claimed.sort_unstable();
        assert_eq!(claimed, Vec::from_iter(1..=400), "{level}");
        text(&mut client, "UPDATE jobs SET worker = NULL");
    }
}
