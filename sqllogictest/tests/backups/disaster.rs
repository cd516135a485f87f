//! Three nodes run transfers and schema changes while they are backed up and killed. Then they are destroyed, and
//! other clusters restore a chosen moment and the latest one, also while their nodes are killed.
//!
//! `PONTOON_SEED` is the first seed, and `PONTOON_DISASTERS` the number of seeds. With that number each seed runs on a
//! folder and on S3, and restores into five nodes instead of three.

use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::PontoonNode;
use pontoon_sqllogictest::wire::{Address, Client};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::s3::S3Server;
use crate::{WAIT_MAX, answer, connect, text, wait_until};

const SCHEMA: &str = "CREATE TABLE branches (bid int PRIMARY KEY, balance int8); CREATE TABLE tellers (tid int PRIMARY KEY, balance int8);
    CREATE TABLE accounts (aid int PRIMARY KEY, balance int8, filler text); CREATE TABLE history (id int8, delta int);
    INSERT INTO branches SELECT generate_series(0, 3), 0; INSERT INTO tellers SELECT generate_series(0, 39), 0;
    INSERT INTO accounts SELECT g, 0, md5(g::text) FROM generate_series(0, 2999) g; CREATE UNIQUE INDEX ON history (id)";

/// All rows, and the schema.
const STATE: &str = "SELECT (SELECT md5(string_agg(a::text, '' ORDER BY aid)) FROM accounts a),
    (SELECT md5(string_agg(t::text, '' ORDER BY tid)) FROM tellers t), (SELECT sum(balance) FROM branches),
    (SELECT count(*) || '/' || sum(id) FROM history WHERE id > 0),
    (SELECT string_agg(relname, ',' ORDER BY relname) FROM pg_class WHERE relnamespace = 2200)";

const IS_BALANCED: &str = "SELECT sum(delta) = ALL (SELECT sum(balance) FROM accounts UNION ALL SELECT sum(balance) FROM tellers
    UNION ALL SELECT sum(balance) FROM branches) FROM history";

pub(crate) fn start_cluster(root: &Path, count: usize, flags: &[&str]) -> Vec<PontoonNode> {
    std::fs::create_dir_all(root).unwrap();
    let mut nodes = vec![PontoonNode::start_with(&root.join("0"), flags).unwrap()];
    let first = nodes[0].rpc_address();
    let flags = [flags, &["--join", &first]].concat();
    nodes.extend(
        (1..count).map(|n| PontoonNode::start_with(&root.join(n.to_string()), &flags).unwrap()),
    );
    let lacking = format!(
        "SELECT count(*) FROM pontoon_internal.ranges WHERE cardinality(replicas) < {} OR settled IS NOT TRUE",
        count.min(3)
    );
    wait_until("the ranges are replicated", || {
        text(&mut connect(&nodes[0], "postgres"), &lacking) == "0"
    });
    nodes
}

/// Runs a statement on any node that answers.
pub(crate) fn on_any(addresses: &[Address], sql: &str) -> String {
    let mut found = None;
    wait_until(sql, || {
        found = addresses
            .iter()
            .find_map(|address| answer(&mut Client::connect(address).ok()?, sql).ok());
        found.is_some()
    });
    found.unwrap()
}

/// Kills the node that runs the job of a kind, and starts it again once another has taken the job over.
pub(crate) fn kill_runner(nodes: &mut [PontoonNode], kind: &str) {
    let addresses = Vec::from_iter(nodes.iter().map(PontoonNode::address));
    let job = format!(
        "SELECT node_id, finished IS NULL FROM pontoon_internal.jobs WHERE kind = '{kind}'"
    );
    let before = on_any(&addresses, &job);
    let runner: usize = before
        .strip_suffix("|t")
        .expect("the job is running")
        .parse()
        .unwrap();
    nodes[runner - 1].kill9().unwrap();
    wait_until("another node has the job", || {
        on_any(&addresses, &job) != before
    });
    nodes[runner - 1].start_again().unwrap();
}

/// Transfers until `stop`, and notes when each commit was acknowledged.
fn transfer(
    address: &Address,
    seed: u64,
    stop: &AtomicBool,
    acknowledged: &Mutex<Vec<(u64, Instant)>>,
) {
    let (mut random, mut id) = (SmallRng::seed_from_u64(seed), seed % 4 * 1_000_000);
    while !stop.load(Ordering::Relaxed) {
        std::thread::sleep(Duration::from_millis(100));
        let Ok(mut client) = Client::connect(address) else {
            continue;
        };
        client.set_wait_max(WAIT_MAX);
        while !stop.load(Ordering::Relaxed) {
            let (account, delta) = (random.random_range(0..3_000), random.random_range(-99..99));
            id += 1;
            let sql = format!(
                "UPDATE accounts SET balance = balance + {delta} WHERE aid = {account};
                 UPDATE tellers SET balance = balance + {delta} WHERE tid = {account} % 40;
                 UPDATE branches SET balance = balance + {delta} WHERE bid = {account} % 4;
                 INSERT INTO history VALUES ({id}, {delta})"
            );
            if client.query(&sql).is_err() {
                break;
            }
            acknowledged.lock().unwrap().push((id, Instant::now()));
        }
    }
}

/// What a destroyed cluster has done.
struct Lifetime {
    moment: String,
    state_then: String,
    /// The transfers that were acknowledged over 10 s before the end.
    must_survive: Vec<u64>,
}

fn live_and_die(root: &Path, url: &str, seed: u64) -> Lifetime {
    let (mut nodes, mut random) = (start_cluster(root, 3, &[]), SmallRng::seed_from_u64(seed));
    let addresses = Vec::from_iter(nodes.iter().map(PontoonNode::address));
    let mut admin = connect(&nodes[0], "postgres");
    text(&mut admin, SCHEMA);
    text(
        &mut admin,
        "ALTER TABLE accounts SPLIT AT VALUES (1000), (2000)",
    );
    let (stop, acknowledged) = (AtomicBool::new(false), Mutex::new(Vec::new()));
    let await_transfers = |count: usize| {
        let goal = acknowledged.lock().unwrap().len() + count;
        wait_until("transfers commit", || {
            acknowledged.lock().unwrap().len() >= goal
        });
    };
    let (moment, end) = std::thread::scope(|scope| {
        let _stopper = Stopper(&stop);
        for (client, address) in (0..).zip(&addresses) {
            let (stop, acknowledged) = (&stop, &acknowledged);
            scope.spawn(move || transfer(address, seed * 4 + client, stop, acknowledged));
        }
        // At this rate the first kill comes during the full backup.
        text(
            &mut admin,
            &format!("SCHEDULE BACKUP TO '{url}' WITH (rate = '1kB')"),
        );
        await_transfers(20);
        kill_runner(&mut nodes, "backup schedule");
        on_any(&addresses, &format!("SCHEDULE BACKUP TO '{url}'"));
        let is_restorable = "SELECT status LIKE 'restorable%' FROM pontoon_internal.jobs";
        wait_until("the full backup", || {
            on_any(&addresses, is_restorable) == "t"
        });
        let changes = [
            "CREATE INDEX IF NOT EXISTS by_balance ON accounts (balance)",
            "ALTER TABLE accounts ADD IF NOT EXISTS note text DEFAULT 'none'",
            "ALTER TABLE tellers ALTER balance TYPE numeric",
            "CREATE TABLE IF NOT EXISTS copied AS TABLE branches",
        ];
        let (chosen, killed, mut moment) = (
            random.random_range(0..4),
            random.random_range(0..4),
            String::new(),
        );
        for (step, change) in changes.into_iter().enumerate() {
            on_any(&addresses, change);
            await_transfers(random.random_range(10..40));
            if step == chosen {
                moment = on_any(
                    &addresses,
                    &STATE.replacen("SELECT", "SELECT pg_export_snapshot(),", 1),
                );
            }
            if step == killed {
                kill_runner(&mut nodes, "backup schedule");
            }
        }
        let last_change = Instant::now();
        wait_until("transfers go on", || {
            last_change.elapsed() > Duration::from_secs(11)
        });
        let end = Instant::now();
        nodes.iter_mut().for_each(|node| node.kill9().unwrap());
        (moment, end)
    });
    let (moment, state_then) = moment.split_once('|').unwrap();
    let acknowledged = acknowledged.into_inner().unwrap().into_iter();
    Lifetime {
        moment: moment.to_owned(),
        state_then: state_then.to_owned(),
        must_survive: acknowledged
            .filter(|(_, at)| *at + Duration::from_secs(10) < end)
            .map(|(id, _)| id)
            .collect(),
    }
}

/// Stops the clients, also when an assertion fails.
pub(crate) struct Stopper<'a>(pub(crate) &'a AtomicBool);

impl Drop for Stopper<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn disaster(url: &str, seed: u64, restored_nodes: usize) {
    let root = tempfile::tempdir().unwrap();
    let life = live_and_die(&root.path().join("old"), url, seed);
    std::fs::remove_dir_all(root.path().join("old")).unwrap();
    let at_moment = format!("FROM '{url}' AT '{}'", life.moment);

    let one = PontoonNode::start_fresh().unwrap();
    let mut client = connect(&one, "postgres");
    text(&mut client, &format!("RESTORE {at_moment}"));
    assert_eq!(text(&mut client, STATE), life.state_then, "seed {seed}");
    text(
        &mut client,
        &format!("RESTORE DATABASE postgres AS latest FROM '{url}'"),
    );
    let mut latest = connect(&one, "latest");
    assert_eq!(text(&mut latest, IS_BALANCED), "t");
    let survivors = format!(
        "SELECT count(*) FROM history WHERE id = ANY (ARRAY{:?})",
        life.must_survive
    );
    assert_eq!(
        text(&mut latest, &survivors),
        life.must_survive.len().to_string(),
        "seed {seed}"
    );
    drop(one);

    let mut nodes = start_cluster(&root.path().join("new"), restored_nodes, &[]);
    let addresses = Vec::from_iter(nodes.iter().map(PontoonNode::address));
    text(
        &mut connect(&nodes[1], "postgres"),
        &format!("RESTORE {at_moment} WITH (detached, rate = '10kB')"),
    );
    wait_until("rows are staged", || {
        on_any(&addresses, "SELECT status > '' FROM pontoon_internal.jobs") == "t"
    });
    kill_runner(&mut nodes, "restore");
    let outcome = "SELECT state, error FROM pontoon_internal.jobs WHERE finished IS NOT NULL";
    wait_until("the restore ends", || {
        !on_any(&addresses, outcome).is_empty()
    });
    assert_eq!(on_any(&addresses, outcome), "succeeded|");
    assert_eq!(on_any(&addresses, STATE), life.state_then, "seed {seed}");
    println!(
        "seed {seed}: {} transfers had to survive",
        life.must_survive.len()
    );
}

#[test]
fn a_destroyed_cluster_is_restored_to_a_moment() {
    let Some(s3) = S3Server::start() else { return };
    let number = |name| {
        std::env::var(name)
            .ok()
            .map(|value| value.parse::<u64>().unwrap())
    };
    let first = number("PONTOON_SEED").unwrap_or(1);
    let Some(count) = number("PONTOON_DISASTERS") else {
        return disaster(&s3.url("disaster"), first, 3);
    };
    for seed in first..first + count {
        disaster(
            tempfile::tempdir().unwrap().path().to_str().unwrap(),
            seed,
            5,
        );
        disaster(&s3.url(&format!("seed{seed}")), seed, 5);
    }
}
