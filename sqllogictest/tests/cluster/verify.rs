//! Runs the isolation checkers against three nodes under injected faults: kills, freezes, range splits and
//! merges, clock jumps and drains.

use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::kill_command;
use pontoon_sqllogictest::verify::{self, Level, Options};
use pontoon_sqllogictest::wire::Client;

use super::clock::{self, Clock};
use super::{Cluster, run};

/// The successive offsets of a node's clock, in seconds.
const CLOCK_OFFSETS: [i64; 4] = [10, 0, -10, 0];
/// The number of fault kinds that [`inject_fault`] cycles through.
const FAULT_KINDS: usize = 6;

/// Sends a signal to a node.
fn signal(cluster: &Cluster, node: usize, name: &str) {
    let pid = cluster.nodes[node].pid().to_string();
    let sent = kill_command().args([name, &pid]).status();
    assert!(sent.unwrap().success());
}

/// Injects a fault that may cause errors but no anomaly.
fn inject_fault(cluster: &mut Cluster, clocks: &[Clock], number: usize) -> &'static str {
    // Every kind of fault reaches every node in turn.
    let (round, kind) = (number / FAULT_KINDS, number % FAULT_KINDS);
    let node = (round + kind) % 3;
    let pause = |ms| thread::sleep(Duration::from_millis(ms));
    match kind {
        0 => {
            cluster.nodes[node].kill9().unwrap();
            pause(2_500);
            cluster.nodes[node].start_again().unwrap();
            "kill -9"
        }
        1 => {
            signal(cluster, node, "-STOP");
            pause(3_000);
            signal(cluster, node, "-CONT");
            "freeze"
        }
        2 | 3 => {
            let what = if kind == 2 {
                "UNSPLIT ALL"
            } else {
                "SPLIT AT VALUES (2), (5), (11)"
            };
            for table in ["lists", "accounts", "registers"] {
                let sql = format!("ALTER TABLE pontoon_verify.{table} {what}");
                // The range may have no leader at the moment.
                let _ = Client::connect(&cluster.nodes[node].address())
                    .and_then(|mut client| client.query(&sql));
            }
            what
        }
        4 => {
            let ahead = CLOCK_OFFSETS[round / 3 % CLOCK_OFFSETS.len()];
            clocks[node].set_ahead(ahead);
            pause(1_000);
            match ahead {
                0 => "clock reset",
                _ => "clock jump",
            }
        }
        _ => {
            let host = cluster.nodes[node].rpc_address();
            run(&["node", "drain", "--insecure", "--host", &host]);
            "drain"
        }
    }
}

/// `PONTOON_VERIFY_SECS` sets the duration of the run.
#[test]
fn faults_cause_no_isolation_anomaly() {
    let secs = std::env::var("PONTOON_VERIFY_SECS");
    let secs = secs.ok().and_then(|secs| secs.parse().ok()).unwrap_or(30);
    let (mut cluster, clocks) = clock::start_cluster();
    cluster.wait_for_replicas();
    let options = Options {
        addresses: cluster
            .nodes
            .iter()
            .map(|node| node.address().into())
            .collect(),
        level: Level::Serializable,
        verified_level: Level::Strict,
        clients: 3,
        only: Vec::new(),
        seed: 1,
    };
    let (mut faults, began) = (0, Instant::now());
    let verdicts = verify::run(&options, |committed| {
        while began.elapsed() < Duration::from_secs(secs) {
            let fault = inject_fault(&mut cluster, &clocks, faults);
            faults += 1;
            thread::sleep(Duration::from_secs(1));
            println!(
                "{:>6.1?} {} committed, {fault}",
                began.elapsed(),
                committed()
            );
        }
    });
    let verdicts = verdicts.unwrap();
    let committed: u64 = verdicts.iter().map(|verdict| verdict.committed).sum();
    println!("{committed} transactions, {faults} faults");
    for verdict in &verdicts {
        println!("{verdict}\n  errors {:?}", verdict.errors);
    }
    assert!(verdicts.iter().all(|verdict| verdict.anomalies.is_empty()));
    assert!(verdicts.iter().all(|verdict| verdict.committed > 0));
}
