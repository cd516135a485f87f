//! kill -9 of each node in turn, under two writers and a reader per node: no acknowledged write is lost,
//! writes resume soon, and ranges led by other nodes stay readable.
//!
//! `PONTOON_KILLS=n` sets the number of kills. The test prints how long writes and reads were unavailable.
//! It asserts the median write outage and the read pauses only from [`MEDIAN_SAMPLES_MIN`] kills on, which is
//! more than the default. Read pauses count only if the leader of range 1, which issues timestamps, survives.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::PontoonNode;
use pontoon_sqllogictest::wire::{Address, Client, WireError};

use super::{Cluster, WAIT_MAX};

/// Limits on the write outage after a kill: the maximum and the median.
const WRITE_OUTAGE_MAX: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(3)];
/// The minimum number of kills for a meaningful median.
const MEDIAN_SAMPLES_MIN: usize = 20;
/// The longest allowed pause of reads from ranges whose leader survives: enough for a busy machine, but
/// shorter than an election.
const READ_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Time for the nodes to report a leadership change to the coordinator, which is the leader of range 1.
const REPORT_DELAY: Duration = Duration::from_millis(1_500);

/// The writers' shared state.
struct Load {
    addresses: Vec<Address>,
    stop: AtomicBool,
    acknowledged: Mutex<BTreeSet<u64>>,
    /// The time of the last acknowledgement, in milliseconds since `began`.
    last_ms: AtomicU64,
    began: Instant,
    readers: Vec<Reader>,
}

/// The state of one node's reader.
struct Reader {
    /// Rows of ranges that the node leads itself.
    rows: Mutex<Vec<i64>>,
    pause: Mutex<Pause>,
}

/// Tracks a reader's longest time without a successful read.
struct Pause {
    /// The time of the last successful read, or of the last reassignment of rows.
    since: Instant,
    longest: Duration,
    /// The row whose read ended the longest pause, and the errors during that pause.
    row: i64,
    row_errors: Vec<String>,
    /// The errors since the last result.
    errors: Vec<String>,
}

impl Pause {
    fn new() -> Self {
        Self {
            since: Instant::now(),
            longest: Duration::ZERO,
            row: 0,
            row_errors: Vec::new(),
            errors: Vec::new(),
        }
    }

    fn answered(&mut self, row: i64) {
        let took = self.since.elapsed();
        let errors = std::mem::take(&mut self.errors);
        if took > self.longest {
            (self.longest, self.row, self.row_errors) = (took, row, errors);
        }
        self.since = Instant::now();
    }
}

/// Reads and verifies rows until it is stopped.
fn read(load: &Load, number: usize) {
    let (mut client, reader) = (None, &load.readers[number]);
    for n in 0.. {
        if load.stop.load(Ordering::Relaxed) {
            return;
        }
        let row = {
            let rows = reader.rows.lock().unwrap();
            rows.get(n % rows.len().max(1)).copied()
        };
        let connected = client
            .take()
            .or_else(|| Client::connect(&load.addresses[number]).ok());
        let (Some(row), Some(mut connected)) = (row, connected) else {
            thread::sleep(Duration::from_millis(20));
            continue;
        };
        let value = format!("SELECT n FROM presplit_reads WHERE id = {row}");
        // A killed node sends no error; its reader starts over.
        match connected.scalar(&value) {
            Ok(value) => {
                assert_eq!(value, Some((row * 7).to_string()));
                reader.pause.lock().unwrap().answered(row);
                client = Some(connected);
            }
            Err(error) => {
                if let WireError::Server(error) = &error {
                    assert!(error.code.starts_with("57P0"), "{error}");
                }
                reader.pause.lock().unwrap().errors.push(error.to_string());
            }
        }
        thread::sleep(Duration::from_millis(2));
    }
}

/// The leader of range 1, which issues all timestamps, and for each node a few rows of each range it leads.
fn leaderships(cluster: &Cluster, load: &Load) -> (Option<usize>, Vec<Vec<i64>>) {
    let sql = "SELECT leader_node, start_key, range_id FROM pontoon_internal.ranges \
               WHERE range_id = 1 OR (table_name = 'presplit_reads' AND start_key LIKE '%index 1, %')";
    let rows = super::retry(|| Client::connect(&load.addresses[0])?.query(sql)).rows;
    let mut coordinator = None;
    let mut led = vec![Vec::new(); cluster.nodes.len()];
    for row in rows {
        let [Some(leader), Some(start), Some(range)] = &row[..] else {
            continue;
        };
        let leader = leader.parse::<usize>().unwrap() - 1;
        if range == "1" {
            coordinator = Some(leader);
        } else {
            let from: i64 = start.rsplit(' ').next().unwrap().parse().unwrap();
            led[leader].extend(from..from + 9);
        }
    }
    (coordinator, led)
}

/// Assigns each reader the rows that its node leads, once leadership is stable. Returns the leader of
/// range 1.
fn assign_rows_to_readers(cluster: &Cluster, load: &Load) -> Option<usize> {
    let mut before = None;
    let since = Instant::now();
    let (coordinator, led) = loop {
        let now = leaderships(cluster, load);
        if before.as_ref() == Some(&now) {
            break now;
        }
        assert!(since.elapsed() < WAIT_MAX, "leadership does not settle");
        before = Some(now);
        thread::sleep(REPORT_DELAY);
    };
    for (reader, led) in load.readers.iter().zip(led) {
        *reader.rows.lock().unwrap() = led;
        *reader.pause.lock().unwrap() = Pause::new();
    }
    coordinator
}

/// Inserts on any available node until it is stopped.
fn write(load: &Load, writer: usize) {
    let mut client: Option<Client> = None;
    let mut node = writer;
    for n in 0.. {
        if load.stop.load(Ordering::Relaxed) {
            return;
        }
        let id = writer as u64 * 1_000_000_000 + n;
        let connected = match client.take() {
            Some(connected) => Some(connected),
            None => Client::connect(&load.addresses[node % load.addresses.len()]).ok(),
        };
        let Some(mut connected) = connected else {
            node += 1;
            thread::sleep(Duration::from_millis(20));
            continue;
        };
        let written = connected.query(&format!("INSERT INTO writes VALUES ({id}, {n})"));
        match written {
            Ok(_) => {
                load.acknowledged.lock().unwrap().insert(id);
                let now = load.began.elapsed().as_millis();
                load.last_ms.store(now as u64, Ordering::Relaxed);
                client = Some(connected);
            }
            Err(WireError::Server(error)) => {
                let allowed = ["57P01", "57P03", "08007", "08006", "40001", "40003"];
                assert!(allowed.contains(&error.code.as_str()), "{error}");
                client = Some(connected);
            }
            // The node is gone.
            Err(_) => node += 1,
        }
    }
}

#[test]
#[expect(clippy::too_many_lines, reason = "one scenario, in order")]
fn kill_9_of_any_node_loses_nothing() {
    let kills: usize = std::env::var("PONTOON_KILLS")
        .ok()
        .and_then(|kills| kills.parse().ok())
        .unwrap_or(6);
    let mut cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    cluster
        .client(0)
        .query(
            "CREATE TABLE writes (id bigint PRIMARY KEY, n bigint NOT NULL); \
             CREATE TABLE presplit_reads (id bigint PRIMARY KEY, n bigint NOT NULL); \
             INSERT INTO presplit_reads SELECT n, n * 7 FROM generate_series(0, 5999) n; \
             ALTER TABLE presplit_reads SPLIT AT SELECT n * 1000 FROM generate_series(0, 5) n",
        )
        .unwrap();
    cluster.wait_for_replicas();
    cluster.wait_for_balanced_leaders();
    let load = Arc::new(Load {
        addresses: cluster.nodes.iter().map(PontoonNode::address).collect(),
        stop: AtomicBool::new(false),
        acknowledged: Mutex::default(),
        last_ms: AtomicU64::new(0),
        began: Instant::now(),
        readers: (0..3)
            .map(|_| Reader {
                rows: Mutex::default(),
                pause: Mutex::new(Pause::new()),
            })
            .collect(),
    });
    let start = |work: fn(&Load, usize), count: usize| {
        (0..count)
            .map(move |number| (work, number))
            .collect::<Vec<_>>()
    };
    let clients = start(write, 2).into_iter().chain(start(read, 3));
    let clients: Vec<_> = clients
        .map(|(work, number)| {
            let load = Arc::clone(&load);
            thread::spawn(move || work(&load, number))
        })
        .collect();
    let (mut gaps, mut reads) = (Vec::new(), Vec::new());
    let mut deaths = vec![0; cluster.nodes.len()];
    for kill in 0..kills {
        let before = load.acknowledged.lock().unwrap().len();
        let since = Instant::now();
        while load.acknowledged.lock().unwrap().len() < before + 50 {
            assert!(since.elapsed() < WAIT_MAX, "no writes before kill {kill}");
            thread::sleep(Duration::from_millis(5));
        }
        let coordinator = assign_rows_to_readers(&cluster, &load);
        // Every second kill spares the coordinator, which issues timestamps. Picks the least-killed node.
        let may_die = |node: &usize| kill % 2 == 0 || Some(*node) != coordinator;
        let victims = (0..cluster.nodes.len()).filter(may_die);
        let victim = victims.min_by_key(|node| deaths[*node]).unwrap();
        deaths[victim] += 1;
        cluster.nodes[victim].kill9().unwrap();
        let killed = Instant::now();
        let killed_ms = load.began.elapsed().as_millis() as u64;
        // Waits until writes resume.
        let before = load.acknowledged.lock().unwrap().len();
        while load.last_ms.load(Ordering::Relaxed) < killed_ms
            || load.acknowledged.lock().unwrap().len() < before + 20
        {
            assert!(
                killed.elapsed() < WAIT_MAX,
                "writes do not resume after kill {kill}"
            );
            thread::sleep(Duration::from_millis(5));
        }
        gaps.push(killed.elapsed());
        if coordinator.is_some_and(|node| node != victim) {
            for (node, reader) in load.readers.iter().enumerate() {
                let reads_nothing = reader.rows.lock().unwrap().is_empty();
                if node == victim || reads_nothing {
                    continue;
                }
                let pause = reader.pause.lock().unwrap();
                let longest = pause.longest.max(pause.since.elapsed());
                if longest > READ_PAUSE_MAX {
                    println!(
                        "kill {kill} of node {victim}: {longest:?} without reads on node {node}, of row {}: {:?}, {:?}",
                        pause.row, pause.row_errors, pause.errors
                    );
                }
                reads.push(longest);
            }
        }
        cluster.nodes[victim].start_again().unwrap();
        cluster.wait_for_replicas();
    }
    load.stop.store(true, Ordering::Relaxed);
    for client in clients {
        client.join().unwrap();
    }
    let mut client = cluster.client(1);
    let found = client.query("SELECT id FROM writes").unwrap();
    let found: BTreeSet<u64> = found
        .rows
        .iter()
        .map(|row| row[0].as_deref().unwrap().parse().unwrap())
        .collect();
    let acknowledged = load.acknowledged.lock().unwrap();
    let lost: Vec<_> = acknowledged.difference(&found).collect();
    assert!(
        lost.is_empty(),
        "{} acknowledged rows are lost: {lost:?}",
        lost.len()
    );
    gaps.sort();
    reads.sort();
    let (most, median) = (*gaps.last().unwrap(), gaps[gaps.len() / 2]);
    println!(
        "{} kills, {} rows acknowledged; without writes: {} ms median, {} ms at most",
        gaps.len(),
        acknowledged.len(),
        median.as_millis(),
        most.as_millis()
    );
    println!("longest read pauses on surviving leaders: {reads:?}");
    // The median of few samples is unreliable.
    let enough = gaps.len() >= MEDIAN_SAMPLES_MIN;
    assert!(most <= WRITE_OUTAGE_MAX[0], "{gaps:?}");
    assert!(!enough || median <= WRITE_OUTAGE_MAX[1], "{gaps:?}");
    assert!(!enough || !reads.is_empty(), "every victim led range 1");
    let on_time = |pause: &Duration| *pause <= READ_PAUSE_MAX;
    assert!(!enough || reads.iter().all(on_time), "{reads:?}");
}
