//! Three nodes in separate network namespaces, under load from clients of every node. The faults are full, one-
//! way and partial partitions, a frozen process and a slow disk.
//!
//! Nodes that reach a majority resume within [`RESUMES_WITHIN`], and the others return an error within
//! `statement_timeout`. All work again within [`HEALS`] of the end of the fault. Every acknowledged write is
//! complete and visible, and leadership settles.
//!
//! `PONTOON_FAULT_ROUNDS=n` injects every fault n times, each time at the current coordinator.
//! `PONTOON_FAULT_VERIFY=1` adds the isolation checkers; they overload two processors, so times and elections
//! are then not checked. Without namespaces the test prints the reason and is skipped.

mod lab;
mod load;

use std::thread;
use std::time::{Duration, Instant};

use lab::{Disk, Lab, tool};
use load::{APART, Asked, Load, STATEMENT_MAX};
use pontoon_sqllogictest::server::PontoonNode;
use pontoon_sqllogictest::verify::{self, Level, Options};
use pontoon_sqllogictest::wire::Client;

use super::{Cluster, WAIT_MAX};

/// A majority is without an answer no longer.
const RESUMES_WITHIN: Duration = Duration::from_secs(5);
/// Every node works again so long after the end of a fault.
const HEALS: Duration = Duration::from_secs(5);
/// The allowed delay beyond `statement_timeout`, on a busy machine.
const ANSWERS: Duration = Duration::from_millis(500);
/// How long a fault lasts: longer than a statement and the time to notice.
const LASTS: Duration = Duration::from_secs(9);
/// Quiet between two faults.
const CALM: Duration = Duration::from_secs(2);
/// Without a fault, at the end.
const STEADY: Duration = Duration::from_secs(20);
/// Elections of a range in a minute at most.
const ELECTIONS_A_MINUTE: u64 = 3;

/// A cluster in a lab.
struct Trial {
    cluster: Cluster,
    disks: Vec<Disk>,
    lab: Lab,
    /// How many ranges there are.
    ranges: u64,
    /// The violated expectations.
    failures: Vec<String>,
}

impl Drop for Trial {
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
    /// The node whose process does not run, if one does not.
    frozen: Option<usize>,
}

impl Trial {
    fn start() -> Self {
        let lab = Lab::make(3);
        let folder = tempfile::tempdir().unwrap();
        let mut disks = Vec::new();
        let mut nodes: Vec<PontoonNode> = Vec::new();
        for number in 0..3 {
            let path = folder.path().join(format!("n{}", number + 1));
            match Disk::make(&path) {
                Ok(disk) => disks.push(disk),
                // Whatever is there of it is a directory.
                Err(reason) => println!("the slow disk is left out: {reason}"),
            }
            let first = nodes.first().map(PontoonNode::rpc_address);
            let mut flags = vec!["--insecure"];
            flags.extend(first.iter().flat_map(|first| ["--join", first]));
            nodes.push(PontoonNode::start_at(lab.home(number), &path, &flags).unwrap());
        }
        let cluster = Cluster { nodes, folder };
        cluster.wait_for_replicas();
        let mut client = cluster.client(0);
        client
            .query("CREATE TABLE kept (id bigint PRIMARY KEY, other bigint NOT NULL)")
            .unwrap();
        let split = format!("ALTER TABLE kept SPLIT AT VALUES ({APART})");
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
            let said: Vec<_> = pages.collect();
            for (node, others) in [(0, [1, 2]), (1, [2, 0]), (2, [0, 1])] {
                let name = format!("n{}", node + 1);
                if said.iter().all(|said| said.as_ref() == Some(&name)) {
                    return (node, others);
                }
            }
            assert!(since.elapsed() < WAIT_MAX, "who coordinates? {said:?}");
            thread::sleep(Duration::from_millis(50));
        }
    }

    /// Elections that were won so far, those of all ranges.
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

    fn expect(&mut self, is_so: bool, what: String) {
        if !is_so {
            println!("    NOT AS ASKED FOR: {what}");
            self.failures.push(what);
        }
    }

    /// Injects and heals a fault, and measures its effect on the clients.
    fn strike<T>(
        &mut self,
        load: &Load,
        fault: &Fault,
        begin: impl FnOnce(&Self) -> T,
        end: impl FnOnce(&Self, T),
    ) {
        let name = fault.name;
        let before = self.elections(None);
        let struck = load.now();
        let begun = begin(self);
        thread::sleep(RESUMES_WITHIN);
        let early = self.elections(fault.frozen);
        thread::sleep(LASTS.saturating_sub(RESUMES_WITHIN));
        let late = self.elections(fault.frozen) - early;
        let ends = load.now();
        end(self, begun);
        println!("{name}, at {:.1} s:", struck.as_secs_f64());
        // Requests that were pending at the end of the fault have finished by then.
        for node in 0..3 {
            let healed = self.wait_until_it_works(load, node, ends);
            println!(
                "    n{} works {} ms after the end",
                node + 1,
                healed.as_millis()
            );
            let text = format!("{name}: n{} worked only {healed:?} after the end", node + 1);
            self.expect(healed <= HEALS, text);
        }
        for node in &fault.majority {
            for asked in [Asked::Write, Asked::Read] {
                let pause = longest_pause(load, *node, asked, (struck, ends));
                println!(
                    "    n{} {asked:?}: {} ms without success",
                    node + 1,
                    pause.as_millis()
                );
                let text = format!("{name}: n{} {asked:?} stood still for {pause:?}", node + 1);
                self.expect(pause <= RESUMES_WITHIN, text);
            }
        }
        for node in &fault.minority {
            let (slowest, refused) = answers(load, *node, (struck, ends));
            println!(
                "    n{}: the slowest answer took {} ms, the first error came after {:?}",
                node + 1,
                slowest.as_millis(),
                refused
            );
            let text = format!("{name}: n{} took {slowest:?} to answer", node + 1);
            self.expect(slowest <= STATEMENT_MAX + ANSWERS, text);
            let text = format!("{name}: n{} answered no error", node + 1);
            self.expect(refused.is_some(), text);
        }
        thread::sleep(CALM);
        let all = self.elections(None) - before;
        println!(
            "    elections of {} ranges: {all}, of which {late} while the fault lasted on",
            self.ranges
        );
        let text = format!("{name}: {all} elections, {late} of them late");
        // A quiescent range elects a leader on its first request, which may be late; but none keeps changing
        // leaders.
        let in_turn = late > 0 && all > self.ranges;
        self.expect(all <= ELECTIONS_A_MINUTE * self.ranges && !in_turn, text);
    }

    /// The time from `since` until the node has served both a read and a write.
    fn wait_until_it_works(&self, load: &Load, node: usize, since: Duration) -> Duration {
        loop {
            let answers = load.answers(node, since);
            let first = |asked: Asked| {
                let mut good = answers.iter().filter(|a| a.asked == asked && a.good);
                good.find(|a| a.began >= since).map(|a| a.ended - since)
            };
            if let (Some(write), Some(read)) = (first(Asked::Write), first(Asked::Read)) {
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

    /// Every fault once.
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
            move |trial: &Self| {
                let process = trial.cluster.nodes[leader].pid().to_string();
                tool("kill", &[signal, &process]).unwrap();
            }
        };
        self.strike(load, &frozen, signal("-STOP"), |trial, ()| {
            signal("-CONT")(trial)
        });
        if self.disks.len() == 3 {
            let (leader, _) = self.coordinator();
            let slow = Fault {
                name: "a slow disk of the coordinator",
                majority: vec![0, 1, 2],
                minority: Vec::new(),
                frozen: None,
            };
            self.strike(
                load,
                &slow,
                |trial| trial.disks[leader].slow(),
                |_, slow| drop(slow),
            );
        }
    }

    /// Ways that are cut.
    fn partitions(&mut self, load: &Load) {
        let kinds = [
            "a coordinator cut off",
            "a coordinator that is not heard",
            "a coordinator that hears nobody",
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
                "a coordinator that is not heard" => {
                    (vec![(leader, one), (leader, other)], Some(leader))
                }
                "a coordinator that hears nobody" => {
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
            let begin = |trial: &Self| cuts.iter().for_each(|(from, to)| trial.lab.cut(*from, *to));
            self.strike(load, &fault, begin, |trial, ()| trial.lab.heal());
        }
    }

    /// No fault.
    fn steady(&mut self, load: &Load) {
        let before = self.elections(None);
        let since = load.now();
        thread::sleep(STEADY);
        let until = load.now();
        for node in 0..3 {
            let pause = longest_pause(load, node, Asked::Write, (since, until));
            println!(
                "steady: n{} without success for {} ms",
                node + 1,
                pause.as_millis()
            );
        }
        let elections = self.elections(None) - before;
        println!("steady: elections in {STEADY:?}: {elections}");
        // Of all ranges together no more than one might have.
        let limit = ELECTIONS_A_MINUTE * STEADY.as_secs() / 60;
        let text = format!("{elections} elections in {STEADY:?} without a fault");
        self.expect(elections <= limit, text);
    }
}

/// The longest time without an answer that is no error, in the window.
fn longest_pause(
    load: &Load,
    node: usize,
    asked: Asked,
    (from, to): (Duration, Duration),
) -> Duration {
    let answers = load.answers(node, from);
    let good = answers
        .iter()
        .filter(|a| a.asked == asked && a.good && a.ended < to);
    let mut ends: Vec<Duration> = good.map(|a| a.ended).collect();
    ends.insert(0, from);
    ends.push(to);
    let pauses = ends.windows(2).map(|pair| pair[1].saturating_sub(pair[0]));
    pauses.max().unwrap_or_default()
}

/// How long the slowest answer of a node took, counted within the window, and when the first error
/// came.
fn answers(
    load: &Load,
    node: usize,
    (from, to): (Duration, Duration),
) -> (Duration, Option<Duration>) {
    let answers = load.answers(node, from);
    let took = answers
        .iter()
        .map(|a| a.ended.min(to).saturating_sub(a.began));
    let mut errors = answers.iter().filter(|a| !a.good && a.ended <= to);
    let refused = errors.next().map(|a| a.ended - from);
    (took.max().unwrap_or_default(), refused)
}

#[test]
fn a_network_that_fails_costs_seconds_and_no_rows() {
    if let Some(reason) = Lab::why_not() {
        println!("left out: {reason}");
        return;
    }
    let rounds = std::env::var("PONTOON_FAULT_ROUNDS").ok();
    let rounds = rounds.and_then(|rounds| rounds.parse().ok()).unwrap_or(1);
    let mut trial = Trial::start();
    let load = Load::new(
        trial
            .cluster
            .nodes
            .iter()
            .map(PontoonNode::address)
            .collect(),
    );
    let mut strike = || {
        load.run(|| {
            for _ in 0..rounds {
                trial.round(&load);
            }
            trial.steady(&load);
        });
    };
    let mut impossible = Vec::new();
    if std::env::var_os("PONTOON_FAULT_VERIFY").is_some() {
        let options = Options {
            addresses: load.addresses(),
            level: Level::Serializable,
            verified_level: Level::Strict,
            clients: 2,
            only: Vec::new(),
            seed: 1,
        };
        for verdict in verify::run(&options, |_| strike()).unwrap() {
            println!("{verdict}");
            impossible.extend(verdict.anomalies);
        }
        // They are about times, and elections of the ranges of before.
        trial.failures.clear();
    } else {
        strike();
    }
    assert!(impossible.is_empty(), "{impossible:#?}");
    for node in &trial.cluster.nodes {
        load.judge_all(&mut Client::connect(&node.address()).unwrap());
    }
    println!("{}", load.summary());
    trial.failures.extend(load.wrong());
    assert!(trial.failures.is_empty(), "{:#?}", trial.failures);
}
