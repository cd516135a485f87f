//! The deterministic simulator: up to four nodes in one process, with a paused clock, an in-memory
//! network and disks, and all randomness drawn from a seed.
//!
//! A run builds a cluster, lets clients work on it under injected faults (power failures that lose
//! unsynced writes, partitions, lost and late messages), heals it, waits until the replicas
//! agree, and checks the history:
//! * acknowledged operations, ordered by their timestamps, explain every read (no lost write, no
//!   stale read, no read of a failed write);
//! * timestamps respect real time: an operation that ended before another began has the smaller one;
//! * transfers between bank accounts keep the total in every snapshot, and of two people who each leave only
//!   while the other is on call, one always stays (no write skew);
//! * the cached catalog equals a fresh read, and a write that depends on an old catalog version
//!   commits before the catalog changes;
//! * metadata watches agree with scans, on every node;
//! * a client's cached rows, updated by a span watch, agree with a scan;
//! * the invariants of the nodes' data structures hold whenever they are sampled;
//! * in the end the replicas hold the same rows;
//! * no replica has died, and none refuses to start;
//! * no task has panicked, including detached ones.
//!
//! All clients pause together periodically, so that ranges become quiescent and are woken again.
//!
//! The seeds begin at `PONTOON_SIM_FIRST_SEED`, or at 0.
//! `PONTOON_SIM_SEED=n` replays one seed. `PONTOON_SIM_SEEDS=n` sets how many seeds run with three nodes;
//! every second one starts with six ranges, which are split and merged during the workload. A quarter as many
//! run likewise with one node, a quarter with four nodes and moving replicas, an eighth with frequent leader
//! changes, an eighth with constant message delay and loss, and one in 32 with large transactions. The seeds
//! are sharded over several test cases, so that the test runner uses every core.
//!
//! Each test named `..._found` injects a bug and asserts that the checks detect it.
//!
//! * `bounds` tests that ranges never overlap, `past` historical reads, and `references` foreign keys.
//! * `table_locks` tests that a migration under a table lock loses no row, and `loads` that loads are atomic.
//! * `hanging_disks` tests that the other nodes take over from one whose disk hangs.
//! * `damage` loses stores and changes rows, and tests that the cluster rebuilds them.
//! * `watcher` checks metadata watches, which deliver the changes of the cluster metadata.
//! * `written` copies a table by listing the versions that commits have written.
//! * `prepared` tests that a prepared transaction keeps what it has read, and ends once.
//! * `events` tests the event log.
//! * `cached_span` checks span watches, which record the keys written in a span.
//! * `deadline` tests that a request's retries share one deadline, and `session_locks` advisory locks.
//! * `ordering` checks every read of transactions that span ranges against the order of the timestamps.
//! * `clocks` makes wall clocks jump, and checks timestamps and retention against true time.
//! * `fence` tests that no write commits after its session's lock has passed to another session.

#![expect(
    clippy::disallowed_methods,
    reason = "the simulator drives tokio's paused clock"
)]

mod bounds;
mod cached_span;
mod check;
mod clients;
mod clocks;
mod cluster;
mod damage;
mod deadline;
mod events;
mod fence;
mod hanging_disks;
mod invariants;
mod loads;
mod locks;
mod ordering;
mod panics;
mod past;
mod prepared;
mod queue;
mod references;
mod run;
mod session_locks;
mod stream;
mod table_locks;
mod watcher;
mod written;

use crate::fault::Fault;
use cluster::{Bug, Shape, Stress};
use run::{Report, run_seed};

/// The numeric value of an environment variable.
fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// The default number of seeds.
const SEEDS_DEFAULT: u64 = 16;
/// The number of test cases over which the seeds are sharded.
const SHARDS: u64 = 8;

/// The seeds of one shard. A replayed seed runs in every shard.
fn seeds_of_shard(shard: u64) -> impl Iterator<Item = u64> {
    let replayed = number("PONTOON_SIM_SEED");
    let first = number("PONTOON_SIM_FIRST_SEED").unwrap_or(0);
    let seeds = match replayed {
        Some(seed) => seed..seed + 1,
        None => first..first + number("PONTOON_SIM_SEEDS").unwrap_or(SEEDS_DEFAULT),
    };
    seeds.filter(move |seed| replayed.is_some() || seed % SHARDS == shard)
}

// Shapes are named after their number of nodes and their stress. `SPLIT`: the data spans several ranges.
const THREE: Shape = Shape {
    nodes: 3,
    split: false,
    stress: Stress::None,
};
const THREE_SPLIT: Shape = Shape {
    nodes: 3,
    split: true,
    stress: Stress::None,
};
const FOUR_MOVES: Shape = Shape {
    nodes: 4,
    split: true,
    stress: Stress::Moves,
};
const THREE_LEADER_ROUND_TRIPS: Shape = Shape {
    nodes: 3,
    split: true,
    stress: Stress::LeaderRoundTrips,
};
const THREE_LOSSY: Shape = Shape {
    nodes: 3,
    split: true,
    stress: Stress::LossyNetwork,
};
const THREE_LARGE: Shape = Shape {
    nodes: 3,
    split: true,
    stress: Stress::Large,
};
const ONE: Shape = Shape {
    nodes: 1,
    split: false,
    stress: Stress::None,
};
const ONE_SPLIT: Shape = Shape {
    nodes: 1,
    split: true,
    stress: Stress::None,
};

fn run_shard(shard: u64) {
    let shape = if shard.is_multiple_of(2) {
        THREE
    } else {
        THREE_SPLIT
    };
    run_seeds(shape, seeds_of_shard(shard));
}

fn run_seeds(shape: Shape, seeds: impl Iterator<Item = u64>) {
    let (mut runs, mut acknowledged, mut ranges_total, mut quiescent_total, mut hashes) =
        (0, 0, 0, 0, 0);
    let (mut merges, mut received) = (0, 0);
    for seed in seeds {
        match run_seed(shape, seed, Bug::None) {
            Ok(Report {
                operations,
                ranges,
                hash,
                quiescent_samples,
                merged,
                watched,
                ..
            }) => {
                merges += merged;
                received += watched;
                quiescent_total += quiescent_samples;
                acknowledged += operations;
                ranges_total += ranges;
                hashes ^= hash;
            }
            Err(failure) => panic!(
                "seed {seed}, {shape:?}: {failure}\nreplay with \
                 PONTOON_SIM_SEED={seed} cargo nextest run --workspace -E 'test(sim::seeds)'"
            ),
        }
        runs += 1;
    }
    // The last number is the same in every run of the same seeds.
    println!(
        "{runs} seeds, {acknowledged} acknowledged operations, {ranges_total} ranges in the end, {merges} \
         merged, {received} changes watched, {quiescent_total} samples of quiescent replicas, {hashes:x}"
    );
    assert!(
        runs == 0 || received > 0,
        "no change of metadata was watched"
    );
    let has_enough_merges = !shape.split || runs < 10 || merges > 0;
    assert!(has_enough_merges, "no range was ever merged");
}

#[test]
fn seeds_without_failure_0() {
    run_shard(0);
}

#[test]
fn seeds_without_failure_1() {
    run_shard(1);
}

#[test]
fn seeds_without_failure_2() {
    run_shard(2);
}

#[test]
fn seeds_without_failure_3() {
    run_shard(3);
}

#[test]
fn seeds_without_failure_4() {
    run_shard(4);
}

#[test]
fn seeds_without_failure_5() {
    run_shard(5);
}

#[test]
fn seeds_without_failure_6() {
    run_shard(6);
}

#[test]
fn seeds_without_failure_7() {
    run_shard(7);
}

#[test]
fn seeds_without_failure_on_a_single_node() {
    run_seeds(ONE, seeds_of_shard(0));
}

#[test]
fn seeds_without_failure_on_a_single_node_with_several_ranges() {
    run_seeds(ONE_SPLIT, seeds_of_shard(4));
}

#[test]
fn seeds_without_failure_while_replicas_move_0() {
    run_seeds(FOUR_MOVES, seeds_of_shard(0));
}

#[test]
fn seeds_without_failure_while_replicas_move_1() {
    run_seeds(FOUR_MOVES, seeds_of_shard(4));
}

#[test]
fn seeds_without_failure_while_leaders_change() {
    run_seeds(THREE_LEADER_ROUND_TRIPS, seeds_of_shard(2));
}

#[test]
fn seeds_without_failure_on_a_lossy_network() {
    run_seeds(THREE_LOSSY, seeds_of_shard(6));
}

#[test]
fn seeds_without_failure_with_large_transactions() {
    run_seeds(THREE_LARGE, seeds_of_shard(1).step_by(4));
}

#[test]
fn the_same_seed_gives_the_same_history() {
    let shapes = [
        THREE,
        THREE_SPLIT,
        ONE,
        ONE_SPLIT,
        FOUR_MOVES,
        THREE_LEADER_ROUND_TRIPS,
        THREE_LOSSY,
    ];
    for (shape, seed) in shapes.into_iter().zip(5..) {
        let (one, two) = (
            run_seed(shape, seed, Bug::None).unwrap(),
            run_seed(shape, seed, Bug::None).unwrap(),
        );
        let differs = one.lines.iter().zip(&two.lines).position(|(a, b)| a != b);
        if let Some(at) = differs {
            panic!(
                "seed {seed}, operation {at}: {} against {}",
                one.lines[at], two.lines[at]
            );
        }
        assert_eq!(one.hash, two.hash, "seed {seed}");
        // These two stresses delay some proposals on purpose, so fewer operations finish.
        let least = if matches!(
            shape.stress,
            Stress::LeaderRoundTrips | Stress::LossyNetwork
        ) {
            20
        } else {
            50
        };
        assert!(one.operations > least, "only {} operations", one.operations);
    }
}

/// The seeds of a search for an injected bug. `known` is a seed that shows it, until a change of the
/// protocol alters the histories. The search then goes on, and its test prints the seed to put in its place.
fn search_from(known: u64) -> impl Iterator<Item = u64> {
    const SEARCH_SEEDS_MAX: u64 = 1_000;
    known..known + SEARCH_SEEDS_MAX
}

/// Asserts that the checks detect an injected bug, and that the same seed passes without it.
fn assert_found(shape: Shape, bug: Bug, known: u64) {
    let found = search_from(known).find_map(|seed| Some((seed, run_seed(shape, seed, bug).err()?)));
    let Some((seed, found)) = found else {
        panic!("the planted bug was not found");
    };
    println!("{seed}: {found}");
    let without = run_seed(shape, seed, Bug::None);
    assert_eq!(without.err(), None, "seed {seed} fails without it");
}

#[test]
fn skipped_log_syncs_are_found() {
    assert_found(THREE, Bug::SkipSyncs, 0);
}

#[test]
fn skipped_read_validation_is_found() {
    assert_found(THREE, Bug::Protocol(Fault::SkipValidation), 0);
}

#[test]
fn missed_span_watch_events_are_found() {
    assert_found(THREE, Bug::Protocol(Fault::SkipWatchEvents), 8);
}

#[test]
fn metadata_watches_that_skip_in_flight_commits_are_found() {
    assert_found(THREE, Bug::Protocol(Fault::WatchSkipsCommitWait), 1);
}

#[test]
fn unchecked_inserts_are_found() {
    // Only a leader change lets two transactions lock the same key.
    assert_found(
        THREE_LEADER_ROUND_TRIPS,
        Bug::Protocol(Fault::SkipsInsertCheck),
        24,
    );
}

#[test]
fn reads_that_skip_in_flight_commits_are_found() {
    assert_found(ONE, Bug::Protocol(Fault::SkipWaits), 0);
}

#[test]
fn reads_that_ignore_intents_are_found() {
    assert_found(ONE_SPLIT, Bug::Protocol(Fault::SkipIntents), 0);
}

#[test]
fn reads_that_use_a_lagging_follower_are_found() {
    assert_found(THREE, Bug::Protocol(Fault::ClosesForLaggingFollower), 3);
}

#[test]
fn commit_timestamps_taken_before_intents_are_written_are_found() {
    assert_found(THREE_SPLIT, Bug::Protocol(Fault::EarlyTimestamps), 43);
}

#[test]
fn unreported_catalog_changes_are_found() {
    assert_found(
        THREE_SPLIT,
        Bug::Protocol(Fault::UnreportedCatalogChange),
        0,
    );
}

#[test]
fn catalog_changes_that_a_new_coordinator_forgets_are_found() {
    assert_found(
        THREE_LEADER_ROUND_TRIPS,
        Bug::Protocol(Fault::ForgetCatalogChange),
        5,
    );
}

#[test]
fn unreplicated_catalog_changes_are_found() {
    assert_found(
        THREE_LEADER_ROUND_TRIPS,
        Bug::Protocol(Fault::UnreplicatedCatalogChange),
        3,
    );
}

#[test]
fn skipped_range_bounds_checks_are_found() {
    assert_found(THREE_SPLIT, Bug::Protocol(Fault::SkipBounds), 26);
}

#[test]
fn merges_without_a_freeze_are_found() {
    assert_found(THREE_SPLIT, Bug::Protocol(Fault::SkipFreeze), 0);
}

#[test]
fn early_merges_are_found() {
    assert_found(THREE_SPLIT, Bug::Protocol(Fault::SkipFreezeWait), 1);
}

#[test]
fn skipped_term_checks_on_apply_are_found() {
    assert_found(
        THREE_LEADER_ROUND_TRIPS,
        Bug::Protocol(Fault::SkipTerms),
        86,
    );
}

#[test]
fn leases_that_are_too_long_are_found() {
    assert_found(THREE, Bug::LongLease, 261);
}

#[test]
fn reused_replica_ids_are_found() {
    assert_found(FOUR_MOVES, Bug::ReuseReplicas, 0);
}

#[test]
fn commits_before_all_intents_are_written_are_found() {
    assert_found(THREE_SPLIT, Bug::Protocol(Fault::DecidesEarly), 0);
}

#[test]
fn rollbacks_that_leave_no_record_are_found() {
    assert_found(THREE_SPLIT, Bug::Protocol(Fault::ForgetsRollbacks), 105);
}

#[test]
fn intents_written_after_a_rollback_are_found() {
    assert_found(THREE_SPLIT, Bug::Protocol(Fault::IntentAfterRollback), 2);
}

#[test]
fn unreplicated_rollbacks_are_found() {
    assert_found(THREE_SPLIT, Bug::Protocol(Fault::UnreplicatedRollback), 2);
}

#[test]
fn blind_retries_of_ambiguous_commits_are_found() {
    assert_found(THREE, Bug::Protocol(Fault::CommitsAgain), 25);
}

#[test]
fn unvalidated_refreshes_are_found() {
    assert_found(THREE, Bug::Protocol(Fault::UnvalidatedRefresh), 12);
}

#[test]
fn versions_that_are_collected_too_early_are_found() {
    assert_found(ONE, Bug::Protocol(Fault::CollectsEarly), 0);
}

#[test]
fn reads_that_skip_a_committing_large_transaction_are_found() {
    assert_found(THREE_LARGE, Bug::Protocol(Fault::KeepsOpenMark), 2);
}

#[test]
fn async_commit_recoveries_without_probes_are_found() {
    assert_found(THREE_SPLIT, Bug::Protocol(Fault::SkipsProbes), 6);
}

#[test]
fn records_that_a_shared_cleanup_removes_early_are_found() {
    assert_found(THREE_SPLIT, Bug::Protocol(Fault::ForgetsUnresolved), 129);
}
