//! Three nodes in separate network namespaces, under load from clients of every node. The faults are full,
//! one-way and partial partitions, a frozen process and a slow disk.
//!
//! Nodes that reach a majority resume within [`RESUMES_WITHIN`], and the others return an error within
//! `statement_timeout`. All work again within [`HEALS_WITHIN`] of the end of the fault. Every acknowledged
//! write is complete and visible, and leadership settles.
//!
//! `PONTOON_FAULT_ROUNDS=n` injects every fault n times. Each fault targets the current *coordinator* (the
//! node that leads range 1), one of its followers, or the link between the two.
//! `PONTOON_FAULT_VERIFY=1` adds the isolation checkers; they overload two processors, so times and elections
//! are then not checked. Without namespaces the test prints the reason and is skipped.

mod hanging_disk;
mod lab;
mod load;

use std::thread;
use std::time::{Duration, Instant};

use lab::{Disk, Lab, tool};
use load::{Load, Op, PAIR_OFFSET, STATEMENT_MAX};
use pontoon_sqllogictest::server::{PontoonNode, report_skip};
use pontoon_sqllogictest::verify::{self, Level, Options};
use pontoon_sqllogictest::wire::Client;

use super::{Cluster, WAIT_MAX};

/// The longest time that nodes in the majority may be unavailable during a fault.
const RESUMES_WITHIN: Duration = Duration::from_secs(5);
/// Every node serves requests again within this time after a fault ends.
const HEALS_WITHIN: Duration = Duration::from_secs(5);
/// The allowed delay beyond `statement_timeout`, on a busy machine.
const TIMEOUT_SLACK: Duration = Duration::from_millis(500);
/// How long a fault lasts: longer than a statement plus the failure detection time.
const FAULT_DURATION: Duration = Duration::from_secs(9);
/// The pause between two faults.
const FAULT_INTERVAL: Duration = Duration::from_secs(2);
/// The duration of the final phase without faults.
const STEADY_TIME: Duration = Duration::from_secs(20);
/// The maximum number of elections: per range for each fault, and per minute for all ranges without faults.
const ELECTION_RATE_MAX: u64 = 3;

/// A cluster in network namespaces, with the failures found so far.
struct Testbed {
    cluster: Cluster,
    disks: Vec<Disk>,
    lab: Lab,
    /// How many ranges there are.
    ranges: u64,
    /// The violated expectations.
    failures: Vec<String>,
}

impl Drop for Testbed {
    fn drop(&mut self) {
        self.cluster.nodes.clear();
        // Dropped before their folder.
        self.disks.clear();
    }
}

/// The expected availability during a fault.
struct Fault {
    name: &'static str,
    /// Nodes that must keep serving.
    majority: Vec<usize>,
    /// Nodes that must return errors.
    minority: Vec<usize>,
    /// The node whose process is stopped by SIGSTOP, if any.
    frozen: Option<usize>,
}

impl Testbed {
    fn start() -> Self {
        let lab = Lab::make(3);
        let folder = tempfile::tempdir().unwrap();
        let mut disks = Vec::new();
        let mut nodes: Vec<PontoonNode> = Vec::new();
        for number in 0..3 {
            let path = folder.path().join(format!("n{}", number + 1));
            match Disk::make(&path) {
                Ok(disk) => disks.push(disk),
                // The node uses a plain directory instead.
                Err(reason) => report_skip(&format!("there is no slow disk: {reason}")),
            }
            let first = nodes.first().map(PontoonNode::rpc_address);
            let mut flags = vec!["--insecure"];
            flags.extend(first.iter().flat_map(|first| ["--join", first]));
            nodes.push(PontoonNode::start_at(lab.node_host(number), &path, &flags).unwrap());
        }
        let cluster = Cluster { nodes, folder };
        cluster.wait_for_replicas();
        let mut client = cluster.client(0);
        client
            .query("CREATE TABLE kept (id bigint PRIMARY KEY, other bigint NOT NULL)")
            .unwrap();
        let split = format!("ALTER TABLE kept SPLIT AT VALUES ({PAIR_OFFSET})");
        client.query(&split).unwrap();
        cluster.wait_for_replicas();
        let count = "SELECT count(*) FROM pontoon_internal.ranges";
        let ranges = client.scalar(count).unwrap().unwrap();
        Self {
            cluster,
            disks,
            lab,
            ranges: ranges.parse().unwrap(),
            failures: Vec::new(),
        }
    }

    /// The coordinator on which all nodes agree, and the two others.
    fn coordinator(&self) -> (usize, [usize; 2]) {
        let since = Instant::now();
        loop {
            let pages = self.cluster.nodes.iter().map(|node| {
                let page = node.admin_page("/cluster").unwrap();
                let mut lines = page.lines();
                let line = lines.find(|line| line.contains("alive, coordinates"));
                line.and_then(|line| line.get(..2)).map(str::to_owned)
            });
            let views: Vec<_> = pages.collect();
            for (node, others) in [(0, [1, 2]), (1, [2, 0]), (2, [0, 1])] {
                let name = format!("n{}", node + 1);
                if views.iter().all(|view| view.as_ref() == Some(&name)) {
                    return (node, others);
                }
            }
            assert!(since.elapsed() < WAIT_MAX, "coordinators: {views:?}");
            thread::sleep(Duration::from_millis(50));
        }
    }

    /// The number of elections won so far in all ranges, excluding the frozen node.
    fn elections(&self, frozen: Option<usize>) -> u64 {
        let nodes = self.cluster.nodes.iter().enumerate();
        let nodes = nodes.filter(|(number, _)| Some(*number) != frozen);
        let won = nodes.map(|(_, node)| -> u64 {
            let page = node.admin_page("/metrics").unwrap();
            let mut lines = page.lines();
            let won = lines.find_map(|line| line.strip_prefix("pontoon_raft_elections_total "));
            won.unwrap().parse().unwrap()
        });
        won.sum()
    }

    fn expect(&mut self, holds: bool, what: String) {
        if !holds {
            println!("    FAILED: {what}");
            self.failures.push(what);
        }
    }

    /// Injects and heals a fault, and measures its effect on the clients.
    fn inject<T>(
        &mut self,
        load: &Load,
        fault: &Fault,
        begin: impl FnOnce(&Self) -> T,
        end: impl FnOnce(&Self, T),
    ) {
        let name = fault.name;
        let before = self.elections(None);
        let injected = load.now();
        let begun = begin(self);
        thread::sleep(RESUMES_WITHIN);
        let early = self.elections(fault.frozen);
        thread::sleep(FAULT_DURATION.saturating_sub(RESUMES_WITHIN));
        let late = self.elections(fault.frozen) - early;
        let ends = load.now();
        end(self, begun);
        println!("{name}, at {:.1} s:", injected.as_secs_f64());
        // Requests that were pending at the end of the fault have finished by then.
        for node in 0..3 {
            let healed = self.wait_until_it_works(load, node, ends);
            println!(
                "    n{} works {} ms after the end",
                node + 1,
                healed.as_millis()
            );
            let text = format!("{name}: n{} worked only {healed:?} after the end", node + 1);
            self.expect(healed <= HEALS_WITHIN, text);
        }
        for node in &fault.majority {
            for op in [Op::Write, Op::Read] {
                let pause = longest_pause(load, *node, op, (injected, ends));
                println!(
                    "    n{} {op:?}: {} ms without success",
                    node + 1,
                    pause.as_millis()
                );
                let text = format!("{name}: n{} {op:?} stalled for {pause:?}", node + 1);
                self.expect(pause <= RESUMES_WITHIN, text);
            }
        }
        for node in &fault.minority {
            let (slowest, refused) = slowest_and_first_error(load, *node, (injected, ends));
            println!(
                "    n{}: the slowest answer took {} ms, the first error came after {:?}",
                node + 1,
                slowest.as_millis(),
                refused
            );
            let text = format!("{name}: n{} took {slowest:?} to answer", node + 1);
            self.expect(slowest <= STATEMENT_MAX + TIMEOUT_SLACK, text);
            let text = format!("{name}: n{} answered no error", node + 1);
            self.expect(refused.is_some(), text);
        }
        thread::sleep(FAULT_INTERVAL);
        let all = self.elections(None) - before;
        println!(
            "    elections of {} ranges: {all}, of which {late} late in the fault",
            self.ranges
        );
        let text = format!("{name}: {all} elections, {late} of them late");
        // A quiescent range elects a leader on its first request, which may be late; but none keeps
        // changing leaders.
        let flapping = late > 0 && all > self.ranges;
        self.expect(all <= ELECTION_RATE_MAX * self.ranges && !flapping, text);
    }

    /// The time from `since` until the node has served both a read and a write.
    fn wait_until_it_works(&self, load: &Load, node: usize, since: Duration) -> Duration {
        loop {
            let answers = load.answers(node, since);
            let first = |op: Op| {
                let mut ok = answers.iter().filter(|a| a.op == op && a.ok);
                ok.find(|a| a.began >= since).map(|a| a.ended - since)
            };
            if let (Some(write), Some(read)) = (first(Op::Write), first(Op::Read)) {
                return write.max(read);
            }
            assert!(
                load.now() < since + WAIT_MAX,
                "n{} does not heal:\n{}",
                node + 1,
                self.cluster.nodes[node].log_tail()
            );
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Injects every fault once.
    fn round(&mut self, load: &Load) {
        self.partitions(load);
        let (leader, others) = self.coordinator();
        let frozen = Fault {
            name: "a frozen coordinator",
            majority: others.to_vec(),
            minority: Vec::new(),
            frozen: Some(leader),
        };
        let signal = |signal: &'static str| {
            move |bed: &Self| {
                let process = bed.cluster.nodes[leader].pid().to_string();
                tool("kill", &[signal, &process]).unwrap();
            }
        };
        self.inject(load, &frozen, signal("-STOP"), |bed, ()| {
            signal("-CONT")(bed)
        });
        if self.disks.len() == 3 {
            let (leader, _) = self.coordinator();
            let slow = Fault {
                name: "a slow disk of the coordinator",
                majority: vec![0, 1, 2],
                minority: Vec::new(),
                frozen: None,
            };
            self.inject(
                load,
                &slow,
                |bed| bed.disks[leader].slow(),
                |_, slow| drop(slow),
            );
        }
    }

    /// Injects each kind of network partition.
    fn partitions(&mut self, load: &Load) {
        let kinds = [
            "a coordinator cut off",
            "a coordinator that cannot send",
            "a coordinator that cannot receive",
            "a follower cut off",
            "a coordinator and a follower cut off from each other",
        ];
        for name in kinds {
            let (leader, [one, other]) = self.coordinator();
            let both = |a: usize, b: usize| vec![(a, b), (b, a)];
            let (cuts, minority) = match name {
                "a coordinator cut off" => (
                    [both(leader, one), both(leader, other)].concat(),
                    Some(leader),
                ),
                "a coordinator that cannot send" => {
                    (vec![(leader, one), (leader, other)], Some(leader))
                }
                "a coordinator that cannot receive" => {
                    (vec![(one, leader), (other, leader)], Some(leader))
                }
                "a follower cut off" => ([both(one, leader), both(one, other)].concat(), Some(one)),
                _ => (both(leader, one), None),
            };
            let majority = (0..3).filter(|node| Some(*node) != minority);
            let fault = Fault {
                name,
                majority: majority.collect(),
                minority: minority.into_iter().collect(),
                frozen: None,
            };
            let begin = |bed: &Self| cuts.iter().for_each(|(from, to)| bed.lab.cut(*from, *to));
            self.inject(load, &fault, begin, |bed, ()| bed.lab.heal());
        }
    }

    /// Checks that leadership is stable without faults.
    fn steady(&mut self, load: &Load) {
        let before = self.elections(None);
        let since = load.now();
        thread::sleep(STEADY_TIME);
        let until = load.now();
        for node in 0..3 {
            let pause = longest_pause(load, node, Op::Write, (since, until));
            println!(
                "steady: n{} without success for {} ms",
                node + 1,
                pause.as_millis()
            );
        }
        let elections = self.elections(None) - before;
        println!("steady: elections in {STEADY_TIME:?}: {elections}");
        // All ranges together get the election budget of a single range.
        let limit = ELECTION_RATE_MAX * STEADY_TIME.as_secs() / 60;
        let text = format!("{elections} elections in {STEADY_TIME:?} without a fault");
        self.expect(elections <= limit, text);
    }
}

/// The longest time without a successful request, within the window.
fn longest_pause(load: &Load, node: usize, op: Op, (from, to): (Duration, Duration)) -> Duration {
    let answers = load.answers(node, from);
    let ok = answers
        .iter()
        .filter(|a| a.op == op && a.ok && a.ended < to);
    let mut ends: Vec<Duration> = ok.map(|a| a.ended).collect();
    ends.insert(0, from);
    ends.push(to);
    let pauses = ends.windows(2).map(|pair| pair[1].saturating_sub(pair[0]));
    pauses.max().unwrap_or_default()
}

/// A node's highest request latency within the window, and the time until its first error.
fn slowest_and_first_error(
    load: &Load,
    node: usize,
    (from, to): (Duration, Duration),
) -> (Duration, Option<Duration>) {
    let answers = load.answers(node, from);
    let took = answers
        .iter()
        .map(|a| a.ended.min(to).saturating_sub(a.began));
    let mut errors = answers.iter().filter(|a| !a.ok && a.ended <= to);
    let refused = errors.next().map(|a| a.ended - from);
    (took.max().unwrap_or_default(), refused)
}

#[test]
fn faults_cause_bounded_outages_and_lose_no_write() {
    if let Some(reason) = Lab::unavailable_reason() {
        report_skip(&reason);
        return;
    }
    let rounds = std::env::var("PONTOON_FAULT_ROUNDS").ok();
    let rounds = rounds.and_then(|rounds| rounds.parse().ok()).unwrap_or(1);
    let mut bed = Testbed::start();
    let load = Load::new(bed.cluster.nodes.iter().map(PontoonNode::address).collect());
    let mut run_faults = || {
        load.run(|| {
            for _ in 0..rounds {
                bed.round(&load);
            }
            bed.steady(&load);
        });
    };
    let mut anomalies = Vec::new();
    if std::env::var_os("PONTOON_FAULT_VERIFY").is_some() {
        let options = Options {
            addresses: load.addresses().into_iter().map(Into::into).collect(),
            level: Level::Serializable,
            verified_level: Level::Strict,
            clients: 2,
            only: Vec::new(),
            seed: 1,
        };
        for verdict in verify::run(&options, |_| run_faults()).unwrap() {
            println!("{verdict}");
            anomalies.extend(verdict.anomalies);
        }
        // The limits on times and elections do not hold with the checkers' additional load and ranges.
        bed.failures.clear();
    } else {
        run_faults();
    }
    assert!(anomalies.is_empty(), "{anomalies:#?}");
    for node in &bed.cluster.nodes {
        load.verify_all(&mut Client::connect(&node.address()).unwrap());
    }
    println!("{}", load.summary());
    bed.failures.extend(load.violations());
    assert!(bed.failures.is_empty(), "{:#?}", bed.failures);
}

#[test]
fn a_write_that_waits_behind_a_cut_link_does_not_commit_after_its_lock_has_passed() {
    if let Some(reason) = Lab::unavailable_reason() {
        return report_skip(&reason);
    }
    let bed = Testbed::start();
    let mut next = bed.cluster.client(0);
    next.query("INSERT INTO kept VALUES (1, 0)").unwrap();
    for lock in [
        "SELECT pg_advisory_lock(1)",
        "BEGIN; SELECT pg_advisory_xact_lock(1)",
    ] {
        let mut first = bed.cluster.client(2);
        super::retry(|| first.query("SELECT FROM kept"));
        first.query(lock).unwrap();
        for other in [0, 1] {
            bed.lab.cut(2, other);
            bed.lab.cut(other, 2);
        }
        let outcome = thread::scope(|scope| {
            let late = scope.spawn(move || {
                // Within the lease, and late enough to be still retrying when the link heals.
                thread::sleep(Duration::from_secs(5));
                first.query("UPDATE kept SET other = -1 WHERE id = 1; COMMIT")
            });
            let write = "SELECT pg_advisory_xact_lock(1); UPDATE kept SET other = 2 WHERE id = 1";
            super::retry(|| next.query(write));
            bed.lab.heal();
            late.join().unwrap().map(drop)
        });
        println!("{lock}: {outcome:?}");
        let value = super::retry(|| next.scalar("SELECT other FROM kept WHERE id = 1"));
        assert_eq!((outcome.is_ok(), value.as_deref()), (false, Some("2")));
    }
}
