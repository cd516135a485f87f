//! Wall clocks that jump, and tests of what they may not harm.
//!
//! * Any clocks, and an operator who confirms wrong ones: the histories of the main workload stay correct.
//! * One wrong clock of three: timestamps stay true, also across elections and stops of all nodes.
//! * All clocks wrong: no history is collected before its time, and once they are set and confirmed, real times
//!   have the right timestamps or none.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pontoon_raft::SimClock;
use tokio::time::{Instant, sleep, timeout};

use crate::db::Db;
use crate::fault::Fault;
use crate::oracle::ClockChange;
use crate::sim::cluster::{Bug, Cluster, Shape, Stress};
use crate::sim::locks::keys_in_two_ranges;
use crate::sim::run::{heal, run_seed, simulate, start_cluster};
use crate::timestamp::Timestamp;
use crate::txn::TxnOptions;

/// Well above the skew that counts as none.
pub(super) const RETENTION_MS: u64 = 25_000;
/// How wrong a timestamp may be: elections put timestamps ahead.
const ERROR_MAX_MS: i64 = 20_000;
const HOUR_MS: i64 = 3_600_000;
/// The faults of a run.
const ROUNDS: usize = 6;

const THREE: Shape = Shape {
    nodes: 3,
    split: false,
    stress: Stress::Clocks,
};
const ONE: Shape = Shape { nodes: 1, ..THREE };

/// True time, and each machine's wall clock, which keeps its error across restarts.
pub(super) struct WallClocks {
    began: Instant,
    machines: Mutex<BTreeMap<usize, (Arc<SimClock>, i64)>>,
}

impl Default for WallClocks {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            machines: Mutex::default(),
        }
    }
}

impl WallClocks {
    fn true_ms(&self) -> i64 {
        1_700_000_000_000 + self.began.elapsed().as_millis() as i64
    }

    /// The clock of a new process. Its monotonic time has a new origin.
    pub(super) fn start(&self, node: usize) -> Arc<SimClock> {
        let mut machines = self.machines.lock();
        let error_ms = machines.get(&node).map_or(0, |(_, error_ms)| *error_ms);
        let clock = SimClock::new((self.true_ms() + error_ms).cast_unsigned());
        machines.insert(node, (Arc::clone(&clock), error_ms));
        clock
    }

    fn set_error(&self, node: usize, error_ms: i64) {
        if let Some((clock, before)) = self.machines.lock().get_mut(&node) {
            clock.jump_wall(error_ms - std::mem::replace(before, error_ms));
        }
    }
}

/// No error, or up to 30 days in either direction.
fn draw_error(cluster: &Cluster) -> i64 {
    cluster.draw(1..720).cast_signed() * HOUR_MS * [-1, 0, 1, 1][cluster.draw(0..4) as usize]
}

/// Makes the clock of one node or of all nodes jump, and sometimes confirms that.
pub(super) fn disturb(cluster: &Cluster, node: usize) {
    let (error_ms, all) = (draw_error(cluster), cluster.draw(0..2) == 0);
    for other in (0..cluster.nodes()).filter(|other| all || *other == node) {
        cluster.clocks().set_error(other, error_ms);
    }
    if let Some(db) = cluster.db(node).filter(|_| cluster.draw(0..3) == 0) {
        tokio::spawn(async move { confirm(&db).await });
    }
}

async fn confirm(db: &Db) -> bool {
    let confirmed = db.node().coordinator.change_clock(ClockChange::Confirm);
    matches!(timeout(Duration::from_secs(2), confirmed).await, Ok(Ok(_)))
}

/// Commits with the true times of their acknowledgements.
type Commits = Vec<(Timestamp, i64)>;

/// Commits about once a second, and checks that the safe points spare the commits within the retention.
async fn work(cluster: &Cluster, commits: &mut Commits, seconds: u64) -> Result<(), String> {
    for _ in 0..seconds {
        sleep(Duration::from_millis(cluster.draw(500..1_500))).await;
        let Some(db) = cluster.db(cluster.draw(0..cluster.nodes() as u64) as usize) else {
            continue;
        };
        let commit = async {
            let txn = db.begin(TxnOptions::default()).await?;
            txn.put(keys_in_two_ranges().0, "new".into())?;
            txn.commit().await
        };
        let committed = timeout(Duration::from_secs(1), commit).await;
        let true_ms = cluster.clocks().true_ms();
        commits.extend(
            committed
                .ok()
                .and_then(Result::ok)
                .map(|done| (done.timestamp, true_ms)),
        );
        let kept_from = true_ms - RETENTION_MS.cast_signed() + ERROR_MAX_MS / 2;
        let young = commits.iter().find(|(_, at_ms)| *at_ms > kept_from);
        if let Some((commit, at_ms)) = young.filter(|(commit, _)| *commit < safe_point(&db)) {
            return Err(format!(
                "{commit} is collected after {} ms",
                true_ms - at_ms
            ));
        }
    }
    Ok(())
}

fn safe_point(db: &Db) -> Timestamp {
    let replica = db.node().router.ranges.at(&keys_in_two_ranges().0);
    replica.map_or(Timestamp::ZERO, |replica| replica.state().safe_point())
}

/// Restarts one node or all, or changes a leader.
async fn interrupt(cluster: &Cluster) {
    let node = cluster.draw(0..cluster.nodes() as u64) as usize;
    let stopped = match cluster.draw(0..4) {
        0 => return cluster.transfer_leadership_and_back(),
        1 => node..node + 1,
        _ => 0..cluster.nodes(),
    };
    for node in stopped {
        cluster.crash(node).await;
    }
    sleep(Duration::from_millis(cluster.draw(500..8_000))).await;
    heal(cluster).await;
}

/// Runs with one wrong clock at a time or with equally wrong ones, and then sets them.
async fn run_faults(cluster: &Cluster, are_all_wrong: bool) -> Result<Commits, String> {
    let mut commits = Commits::new();
    work(cluster, &mut commits, 3).await?;
    for _ in 0..ROUNDS {
        let (wrong, error_ms) = (cluster.draw(0..3) as usize, draw_error(cluster));
        for node in 0..cluster.nodes() {
            let is_wrong = are_all_wrong || node == wrong;
            cluster
                .clocks()
                .set_error(node, if is_wrong { error_ms } else { 0 });
        }
        work(cluster, &mut commits, cluster.draw(0..3)).await?;
        interrupt(cluster).await;
        work(cluster, &mut commits, cluster.draw(4..8)).await?;
    }
    (0..cluster.nodes()).for_each(|node| cluster.clocks().set_error(node, 0));
    work(cluster, &mut commits, 3).await?;
    Ok(commits)
}

async fn run(shape: Shape, seed: u64, bug: Bug, are_all_wrong: bool) -> Result<(), String> {
    let (cluster, _) = start_cluster(shape, seed, bug).await?;
    let mut commits = run_faults(&cluster, are_all_wrong).await?;
    let db = cluster.db(0).ok_or("the node is down")?;
    let is_true = |time_ms: i64, true_ms: i64| (time_ms - true_ms).abs() <= ERROR_MAX_MS;
    if !are_all_wrong {
        let is_wrong =
            |(at, true_ms): &&(Timestamp, i64)| !is_true(at.millis().cast_signed(), *true_ms);
        if let Some((at, true_ms)) = commits.iter().find(is_wrong) {
            return Err(format!("the commit at {true_ms} has the timestamp {at}"));
        }
    } else if !confirm(&db).await {
        return Err("the right clocks cannot be confirmed".into());
    }
    let settled = commits.len();
    work(&cluster, &mut commits, RETENTION_MS / 1_000 + 15).await?;
    let (timeline, now) = (db.timeline().await.unwrap(), db.now().await.unwrap());
    for (index, (at, true_ms)) in commits.iter().enumerate() {
        let around =
            [-ERROR_MAX_MS, ERROR_MAX_MS].map(|ms| timeline.timestamp_at(true_ms + ms, now));
        let is_right = around[0].ok().is_none_or(|before| before <= *at)
            && around[1].map_or(index < settled, |after| *at <= after);
        if !is_right {
            return Err(format!(
                "{at} of {true_ms} is not within {around:?}: {timeline:?}"
            ));
        }
    }
    for db in (0..cluster.nodes()).filter_map(|node| cluster.db(node)) {
        for replica in db.node().router.replicas() {
            db.node()
                .store
                .collect(&replica, Timestamp::MAX)
                .await
                .unwrap();
        }
    }
    sleep(Duration::from_secs(1)).await;
    if commits
        .get(settled)
        .is_none_or(|(first, _)| safe_point(&db) < *first)
    {
        let (first, kept) = (commits.get(settled), safe_point(&db));
        return Err(format!(
            "{first:?} is not collected at {now}, only {kept}: {timeline:?}"
        ));
    }
    for node in 0..cluster.nodes() {
        cluster.crash(node).await;
    }
    cluster.failures().pop().map_or(Ok(()), Err)
}

/// One seed, or a sixteenth of `PONTOON_SIM_SEEDS`.
pub(super) fn seeds() -> std::ops::Range<u64> {
    let first = super::number("PONTOON_SIM_FIRST_SEED").unwrap_or(0);
    first..first + super::number("PONTOON_SIM_SEEDS").map_or(1, |count| count.div_ceil(16))
}

fn assert_harmless(shape: Shape, are_all_wrong: bool) {
    for seed in seeds() {
        let outcome = simulate(run(shape, seed, Bug::None, are_all_wrong));
        assert_eq!(outcome, Ok(()), "seed {seed}");
    }
}

fn assert_found(shape: Shape, fault: Fault, are_all_wrong: bool, expected: &str) {
    let run = |seed| simulate(run(shape, seed, Bug::Protocol(fault), are_all_wrong));
    let found = (0..50).find_map(|seed| Some((seed, run(seed).err()?)));
    let (seed, finding) = found.expect("the planted bug was not found");
    println!("{seed}: {finding}");
    assert!(finding.contains(expected), "{finding}");
}

#[test]
fn histories_are_correct_with_any_clocks() {
    for seed in seeds() {
        let shape = Shape {
            split: true,
            ..THREE
        };
        assert_eq!(run_seed(shape, seed, Bug::None).err(), None, "seed {seed}");
    }
}

#[test]
fn one_wrong_clock_of_three_changes_no_timestamp() {
    assert_harmless(THREE, false);
}

#[test]
fn wrong_clocks_on_all_nodes_destroy_no_history() {
    assert_harmless(THREE, true);
    assert_harmless(ONE, true);
}

#[test]
fn an_oracle_that_follows_a_jump_is_found() {
    assert_found(THREE, Fault::FollowsClockJump, false, "has the timestamp");
}

#[test]
fn a_new_coordinator_that_trusts_its_own_clock_is_found() {
    assert_found(THREE, Fault::TrustsOwnClock, false, "has the timestamp");
}

#[test]
fn history_that_a_stop_has_aged_is_found() {
    assert_found(ONE, Fault::AgesByTimestamps, true, "is collected after");
}
