//! One run of the simulator: faults while clients work, then healing, then checks.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use crate::db::Db;
use crate::keys::{self, Span};
use crate::range::{Capture, Replica};
use crate::sim::check::check;
use crate::sim::clients::{
    Client, End, History, Operation, REGISTERS, initial_split_keys, later_split_keys,
};
use crate::sim::cluster::{Bug, Cluster, Shape, Stress};
use crate::sim::damage::compare_sound_replicas;
use crate::sim::invariants::check_cluster;
use crate::sim::panics::Panics;
use crate::sim::watcher::{Watcher, change_metadata};
use crate::storage::Space;

/// The statistics of a successful run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Report {
    /// A hash of the whole history.
    pub(super) hash: u64,
    /// The history, one line per operation.
    pub(super) lines: Vec<String>,
    /// Acknowledged operations.
    pub(super) operations: usize,
    /// The final number of replicas on the first node.
    pub(super) ranges: usize,
    /// Quiescent replicas, summed over all samples.
    pub(super) quiescent_samples: usize,
    /// Completed merges.
    pub(super) merged: usize,
    /// Changes of the cluster's nodes, ranges and placement rules that a simulated subscriber received.
    pub(super) watched: usize,
}

/// The interval at which the nodes are sampled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Every nth sample also scans the stores.
const SAMPLES_PER_SCAN: u64 = 8;

/// Checks invariants and counts quiescent replicas for as long as it is polled.
async fn sample(cluster: &Cluster, quiescent_samples: &mut usize) {
    for number in 1..u64::MAX {
        if let Err(violation) = check_cluster(cluster, number.is_multiple_of(SAMPLES_PER_SCAN)) {
            cluster.fail(violation);
        }
        let nodes = (0..cluster.nodes()).filter_map(|node| cluster.db(node));
        let replicas = nodes.flat_map(|db| db.node().router.replicas());
        let quiescent = replicas.filter(|replica| replica.group().is_quiescent());
        *quiescent_samples += quiescent.count();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

const CLIENTS: u64 = 6;
/// How long clients work, in simulated time.
const WORK_MS: u64 = 7_000;
/// How long the cluster may take to converge after it is healed.
const HEALING_MS: u64 = 30_000;

/// Runs one seed; the error says what was found.
pub(super) fn run_seed(shape: Shape, seed: u64, bug: Bug) -> Result<Report, String> {
    simulate(run(shape, seed, bug))
}

/// Runs on a paused clock. A panic of any task is an error.
pub(super) fn simulate<T>(run: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .map_err(|error| error.to_string())?;
    let panics = Panics::watch();
    let outcome = runtime.block_on(async {
        tokio::select! {
            biased;
            // The panic is reported below.
            () = panics.wait_for_first() => Err(String::new()),
            outcome = run => outcome,
        }
    });
    // Tasks of crashed nodes may be left; they must not run during the next seed.
    drop(runtime);
    match panics.first() {
        Some(panic) => Err(format!("a task panicked: {panic}")),
        None => outcome,
    }
}

/// Starts a cluster and writes its initial rows; returns it with an empty history.
pub(super) async fn start_cluster(
    shape: Shape,
    seed: u64,
    bug: Bug,
) -> Result<(Cluster, History), String> {
    let cluster = Cluster::new(shape, seed, bug);
    cluster.set_network(0.0, 3);
    for node in 0..cluster.nodes() {
        cluster.start(node, node == 0).await;
    }
    let history = History::default();
    let mut setup = Client::new(&cluster, &history, seed);
    let deadline = Instant::now() + Duration::from_millis(HEALING_MS);
    while !(cluster.register_nodes().await && setup.set_up().await) {
        if Instant::now() > deadline {
            return Err(format!(
                "the cluster does not start: {:?}",
                cluster.failures()
            ));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok((cluster, history))
}

async fn run(shape: Shape, seed: u64, bug: Bug) -> Result<Report, String> {
    let (cluster, history) = start_cluster(shape, seed, bug).await?;
    let until = Instant::now() + Duration::from_millis(WORK_MS);
    let clients: Vec<_> = (0..CLIENTS)
        .map(|n| Client::new(&cluster, &history, seed.wrapping_mul(97).wrapping_add(n)))
        .map(|client| tokio::spawn(client.work(until)))
        .collect();
    let watcher = tokio::spawn(Watcher::new(&cluster, seed).work(until));
    let change_metadata = tokio::spawn(change_metadata(cluster.clone(), seed, until));
    let mut quiescent_samples = 0;
    {
        let sampling = std::pin::pin!(sample(&cluster, &mut quiescent_samples));
        let faults = std::pin::pin!(faults(&cluster, seed, until));
        futures::future::select(faults, sampling).await;
    }
    for client in clients {
        client
            .await
            .map_err(|error| format!("a client panicked: {error}"))?;
    }
    let panicked = |error| format!("a watcher panicked: {error}");
    let watcher = watcher.await.map_err(panicked)?;
    change_metadata.await.map_err(panicked)?;
    heal(&cluster).await;
    let deadline = Instant::now() + Duration::from_millis(HEALING_MS);
    let watched = watcher.final_check(deadline).await;
    let last_reads = final_reads(&cluster, &history, seed).await;
    let agreed = if last_reads.is_ok() {
        check_replicas_agree(&cluster).await
    } else {
        Ok(())
    };
    if let Some(failure) = cluster.failures().first() {
        return Err(failure.clone());
    }
    let records = history.records();
    check(&records)?;
    last_reads?;
    let watched = watched?;
    agreed?;
    check_cluster(&cluster, true)?;
    let mut hasher = std::hash::DefaultHasher::new();
    let lines: Vec<String> = records.iter().map(|record| format!("{record:?}")).collect();
    lines.hash(&mut hasher);
    let operations = records
        .iter()
        .filter(|r| matches!(r.end, End::Done(_)))
        .count();
    let ranges = cluster
        .db(0)
        .map_or(0, |db| db.node().router.replicas().len());
    for node in 0..cluster.nodes() {
        cluster.crash(node).await;
    }
    Ok(Report {
        ranges,
        hash: hasher.finish(),
        lines,
        operations,
        quiescent_samples,
        merged: cluster.merged(),
        watched,
    })
}

/// Injects random faults until the deadline.
pub(super) async fn faults(cluster: &Cluster, seed: u64, until: Instant) {
    let mut rng = SmallRng::seed_from_u64(seed ^ 0xfa17);
    while Instant::now() < until {
        let stress = cluster.stress();
        let speedup = if stress == Stress::LeaderRoundTrips {
            6
        } else {
            1
        };
        let pause_ms = rng.random_range(50..900) / speedup;
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        let node = rng.random_range(0..cluster.nodes());
        let down = Duration::from_millis(rng.random_range(1..1_200));
        if stress == Stress::Damage {
            compare_sound_replicas(cluster);
            if rng.random_range(0..4) == 0 {
                cluster.lose_store(node).await;
                continue;
            }
        }
        let (round_trips, range_changes, network_faults) = match stress {
            Stress::Clocks => {
                super::clocks::disturb(cluster, node);
                (2, 0, 0)
            }
            Stress::None | Stress::Large | Stress::Damage => (0, 0, 0),
            Stress::Moves => (2, 4, 0),
            Stress::LeaderRoundTrips => (9, 0, 0),
            Stress::LossyNetwork => (0, 0, 9),
        };
        match rng.random_range(0..12) {
            n if n < round_trips => {
                cluster.transfer_leadership_and_back();
                continue;
            }
            n if n < round_trips + range_changes => {
                cluster.change_random_membership_or_leader();
                continue;
            }
            n if n < round_trips + range_changes + network_faults => {
                cluster.set_network(rng.random_range(0.02..0.15), rng.random_range(2..40));
                continue;
            }
            _ => {}
        }
        match rng.random_range(0..if cluster.splits_ranges() { 12 } else { 8 }) {
            8..10 => {
                let keys = [initial_split_keys(), later_split_keys()].concat();
                cluster.split(&keys[rng.random_range(0..keys.len())]);
            }
            10.. => cluster.merge(),
            0..2 => {
                cluster.crash(node).await;
                tokio::time::sleep(down).await;
                cluster.start(node, false).await;
            }
            2 => {
                // A power cut of the whole site.
                for node in 0..cluster.nodes() {
                    cluster.crash(node).await;
                }
                tokio::time::sleep(down / 4).await;
                for node in 0..cluster.nodes() {
                    cluster.start(node, false).await;
                }
            }
            3..5 => {
                cluster.isolate(node);
                tokio::time::sleep(down).await;
                cluster.heal();
            }
            5 => cluster.set_network(rng.random_range(0.0..0.15), rng.random_range(2..40)),
            6 => cluster.set_network(0.0, 3),
            _ => {
                // A node that is cut off loses its power as well.
                cluster.isolate(node);
                tokio::time::sleep(down / 2).await;
                cluster.crash(node).await;
                cluster.heal();
                tokio::time::sleep(down / 2).await;
                cluster.start(node, false).await;
            }
        }
    }
}

pub(super) async fn heal(cluster: &Cluster) {
    cluster.heal();
    cluster.set_network(0.0, 3);
    for node in 0..cluster.nodes() {
        cluster.start(node, false).await;
    }
}

/// Reads everything once more, so that the checker detects lost writes.
async fn final_reads(cluster: &Cluster, history: &History, seed: u64) -> Result<(), String> {
    let mut reads: Vec<Operation> = (0..REGISTERS)
        .map(|register| Operation::Read { register, value: 0 })
        .collect();
    reads.extend([
        Operation::Total {
            total: 0,
            accounts: 0,
        },
        Operation::CountOnCall { people: 0 },
    ]);
    let deadline = Instant::now() + Duration::from_millis(HEALING_MS);
    for what in reads {
        let mut client_seed = seed;
        loop {
            let mut client = Client::new(cluster, history, client_seed);
            if client.perform(what.clone()).await {
                break;
            }
            if Instant::now() > deadline {
                return Err(format!(
                    "the healed cluster does not answer: {what:?}: {:?}\n{}",
                    client.last_error,
                    dump(cluster)
                ));
            }
            client_seed = client_seed.wrapping_add(1);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    Ok(())
}

/// Waits until all voters of each range have applied the same entries, then compares their rows.
pub(super) async fn check_replicas_agree(cluster: &Cluster) -> Result<(), String> {
    let nodes: Vec<Db> = (0..cluster.nodes())
        .filter_map(|node| cluster.db(node))
        .collect();
    if nodes.len() < cluster.nodes() {
        return Err("a node is down after healing".into());
    }
    let deadline = Instant::now() + Duration::from_millis(HEALING_MS);
    loop {
        let missing = match caught_up_voters(&nodes) {
            Ok(members) => return compare(&members),
            Err(missing) => missing,
        };
        if Instant::now() > deadline {
            return Err(format!(
                "the replicas do not catch up: {missing}\n{}",
                dump(cluster)
            ));
        }
        tokio::time::sleep(Duration::from_millis(7)).await;
    }
}

/// Formats the state of all replicas for a failure report.
fn dump(cluster: &Cluster) -> String {
    let mut text = String::new();
    for node in 0..cluster.nodes() {
        let Some(db) = cluster.db(node) else {
            text.push_str(&format!("node {node} is down\n"));
            continue;
        };
        for replica in db.node().router.replicas() {
            let status = replica.group().status();
            let state = replica.state();
            text.push_str(&format!(
                "n{} range {} {} {:?} term {} leads {} ({:?}) leader {:?} voters {:?} learners {:?} \
                 initialized {} applied {:?} last {:?} purged {:?} intents {} latches {} failure {:?} matched {:?}\n",
                node + 1,
                state.range,
                replica.group().replica(),
                state.descriptor(),
                status.term,
                status.leads,
                replica.leadership(),
                status.leader,
                status.membership.configs,
                status.membership.learners(),
                state.is_initialized(),
                state.applied().position,
                status.last,
                status.purged,
                state.intents.len(),
                state.latches.len(),
                status.failure,
                status.matched,
            ));
        }
    }
    text
}

/// The node of each voter of a range, with the range's span and the replica.
type Members = Vec<(Db, Span, Arc<Replica>)>;

/// The voters of all ranges if they have applied the same entries; otherwise the first mismatch.
fn caught_up_voters(nodes: &[Db]) -> Result<Vec<Members>, String> {
    let mut found = Vec::new();
    let mut covered = BTreeMap::new();
    for leader in nodes {
        for report in leader.node().store.report().leads {
            let range = report.descriptor.range;
            let span = report.descriptor.span.clone();
            covered.insert(span.start.clone(), span.end.clone());
            let mut members = Vec::new();
            let mut positions = BTreeSet::new();
            for replica in report.membership.voters() {
                let node_store = report.membership.members[&replica];
                let node = &nodes[node_store.node.0 as usize - 1];
                let local = node.node().router.ranges.of(range);
                let local = local.filter(|local| local.group().replica() == replica);
                let local =
                    local.ok_or_else(|| format!("{replica} of range {range} is not there"))?;
                if !report.is_membership_stable
                    || local.state().descriptor() != report.descriptor
                    || !local.state().intents.is_empty()
                {
                    return Err(format!("{replica} of range {range} is behind"));
                }
                positions.insert(local.state().applied().position);
                members.push((node.clone(), span.clone(), local));
            }
            if positions.len() > 1 {
                return Err(format!("members of range {range} are at {positions:?}"));
            }
            found.push(members);
        }
    }
    let mut next = keys::system_span().start;
    for (start, end) in covered {
        if start != next {
            return Err(format!("no leader for key {next:?}"));
        }
        next = end;
    }
    if next != keys::user_span().end {
        return Err(format!("no leader for key {next:?}"));
    }
    Ok(found)
}

/// Compares the rows of the voters of each range.
fn compare(ranges: &[Members]) -> Result<(), String> {
    for members in ranges {
        let rows: Vec<_> = members
            .iter()
            .map(|(db, span, _)| live_rows(db, span))
            .collect();
        if rows.windows(2).any(|pair| pair[0] != pair[1]) {
            return Err("the replicas differ".into());
        }
        let digest = |(_, span, replica): &(Db, Span, Arc<Replica>)| {
            Capture::take(replica.state(), span.clone()).digest().ok()
        };
        if members.iter().map(digest).collect::<BTreeSet<_>>().len() > 1 {
            return Err("the digests of the replicas differ".into());
        }
        let mut headers = rows
            .iter()
            .flatten()
            .flat_map(|(_, stored)| crate::mvcc::Header::decode(stored));
        if headers.any(|header| header.is_pending()) {
            return Err("a pending row lies in no run".into());
        }
    }
    Ok(())
}

/// The newest rows of a span, without tombstones: some replicas may already have collected those
/// below the safe point.
fn live_rows(db: &Db, span: &Span) -> Vec<(Bytes, Bytes)> {
    let snapshot = db.node().engine.snapshot();
    let mut rows = snapshot.scan(Space::Newest, &span.start, &span.end, false);
    let rows = std::iter::from_fn(move || rows.next().ok().flatten());
    let live = |(_, stored): &(Bytes, Bytes)| {
        crate::mvcc::Header::decode(stored).is_ok_and(|header| !header.tombstone)
    };
    rows.filter(live).collect()
}
