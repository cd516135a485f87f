//! [`StatementStatsTable`]: the statements that a node has run, for `pg_stat_statements`, with their
//! conflicts and round trips. They are in memory only.

use std::collections::BTreeMap;
use std::time::Duration;

use hashbrown::HashMap;
use parking_lot::Mutex;
use pontoon_kv::{CommitKind, Traffic};
use pontoon_parse::normal;
use pontoon_types::Oid;
use pontoon_types::context::statistics::{
    Durations, StatementConflicts, StatementFilter, StatementStatistics, StatementTraffic,
};

/// Number of independently locked shards.
const SHARDS: usize = 16;
/// Statements in a shard: about 5,000 on a node, as in PostgreSQL.
const SHARD_ENTRIES_MAX: usize = 320;
/// Number of least-used entries that a full shard evicts.
const EVICTED: usize = 32;
/// Statements with conflicts on a node. A further one evicts the one with the fewest.
const CONFLICTING_MAX: usize = 1_000;

/// How a conflict has ended.
#[derive(Clone, Copy)]
pub enum ConflictOutcome {
    /// The node repeats the work.
    Retried,
    /// The client gets the error.
    Failed,
}

struct Entry {
    statistics: StatementStatistics,
    /// Call count, decayed at each eviction.
    usage: f64,
    round_trips: u64,
    /// As in [`StatementTraffic::commits`].
    commits: [u64; 5],
}

/// A statement, by its role, its database and its fingerprint (`queryid`).
type Key = (Oid, Oid, i64);

/// The statements of a node.
#[derive(Default)]
pub struct StatementStatsTable {
    shards: [Mutex<HashMap<Key, Entry>>; SHARDS],
    conflicts: Mutex<HashMap<Key, StatementConflicts>>,
}

impl StatementStatsTable {
    fn shard(&self, (.., id): Key) -> Option<&Mutex<HashMap<Key, Entry>>> {
        // The fingerprint is an FNV hash, whose low bits are poorly distributed, so a middle byte is used.
        self.shards.get(usize::from(id.to_be_bytes()[3]) % SHARDS)
    }

    pub fn record_call(&self, key: Key, text: &str, duration: Duration, rows: u64) {
        let Some(shard) = self.shard(key) else { return };
        let times = Durations::of(duration.as_secs_f64() * 1e3);
        let add_to = |entry: &mut Entry| {
            entry.statistics.times.add(times);
            entry.statistics.rows += rows;
            entry.usage += 1.0;
        };
        if shard.lock().get_mut(&key).map(add_to).is_some() {
            return;
        }
        // Outside the lock: normalizing a long statement is slow.
        let statistics = StatementStatistics {
            role: key.0,
            database: key.1,
            id: key.2,
            query: normal::text(text),
            rows,
            times,
        };
        let mut entries = shard.lock();
        if entries.len() >= SHARD_ENTRIES_MAX {
            evict(&mut entries);
        }
        let entry = Entry {
            statistics,
            usage: 1.0,
            round_trips: 0,
            commits: [0; 5],
        };
        entries.entry(key).and_modify(add_to).or_insert(entry);
    }

    /// Adds the time and rows of a resumed portal to its statement, without counting another call.
    pub fn add_to_call(&self, key: Key, duration: Duration, rows: u64) {
        let Some(shard) = self.shard(key) else { return };
        if let Some(Entry { statistics, .. }) = shard.lock().get_mut(&key) {
            statistics.times.total_ms += duration.as_secs_f64() * 1e3;
            statistics.rows += rows;
        }
    }

    /// Adds round trips and a commit to a statement whose call is recorded.
    pub fn record_traffic(&self, key: Key, traffic: Traffic) {
        let Some(shard) = self.shard(key) else { return };
        if let Some(entry) = shard.lock().get_mut(&key) {
            entry.round_trips += u64::from(traffic.round_trips);
            let [single_range, linked, asynchronous, two_phase, large] = &mut entry.commits;
            match traffic.commit {
                Some(CommitKind::SingleRange) => *single_range += 1,
                Some(CommitKind::Linked) => *linked += 1,
                Some(CommitKind::Async) => *asynchronous += 1,
                Some(CommitKind::TwoPhase) => *two_phase += 1,
                Some(CommitKind::Large) => *large += 1,
                None => {}
            }
        }
    }

    pub(crate) fn traffic(&self) -> Vec<StatementTraffic> {
        let row = |entry: &Entry| StatementTraffic {
            role: entry.statistics.role,
            database: entry.statistics.database,
            id: entry.statistics.id,
            query: entry.statistics.query.clone(),
            calls: entry.statistics.times.calls,
            round_trips: entry.round_trips,
            commits: entry.commits,
        };
        let of_shard =
            |shard: &Mutex<HashMap<Key, Entry>>| Vec::from_iter(shard.lock().values().map(row));
        self.shards.iter().flat_map(of_shard).collect()
    }

    /// Counts a conflict. `text` is `None` for a statement that has already ended, and so has a recorded text.
    pub fn record_conflict(&self, key: Key, text: Option<&str>, outcome: ConflictOutcome) {
        let add_to = |entry: &mut StatementConflicts| match outcome {
            ConflictOutcome::Retried => entry.retries += 1,
            ConflictOutcome::Failed => entry.failures += 1,
        };
        if self.conflicts.lock().get_mut(&key).map(add_to).is_some() {
            return;
        }
        let recorded = || Some(self.shard(key)?.lock().get(&key)?.statistics.query.clone());
        let first = StatementConflicts {
            role: key.0,
            database: key.1,
            id: key.2,
            query: text.map(normal::text).or_else(recorded).unwrap_or_default(),
            retries: 0,
            failures: 0,
        };
        let mut all = self.conflicts.lock();
        if all.len() >= CONFLICTING_MAX {
            let rarest = all.iter().min_by_key(|(_, one)| one.retries + one.failures);
            let rarest = rarest.map_or(key, |(key, _)| *key);
            all.remove(&rarest);
        }
        add_to(all.entry(key).or_insert(first));
    }

    pub(crate) fn conflicts(&self) -> Vec<StatementConflicts> {
        self.conflicts.lock().values().cloned().collect()
    }

    pub(crate) fn all(&self) -> Vec<StatementStatistics> {
        let mut all = Vec::new();
        for shard in &self.shards {
            all.extend(shard.lock().values().map(|entry| entry.statistics.clone()));
        }
        all
    }

    pub(crate) fn reset(&self, filter: StatementFilter) {
        let is_chosen = |(role, database, id): Key| {
            filter.role.is_none_or(|filter| filter == role)
                && filter.database.is_none_or(|filter| filter == database)
                && filter.id.is_none_or(|filter| filter == id)
        };
        for shard in &self.shards {
            shard.lock().retain(|key, _| !is_chosen(*key));
        }
        self.conflicts.lock().retain(|key, _| !is_chosen(*key));
    }
}

fn evict(entries: &mut HashMap<Key, Entry>) {
    const DECAY: f64 = 0.99;
    let mut usages = Vec::with_capacity(entries.len());
    for (key, entry) in entries.iter_mut() {
        entry.usage *= DECAY;
        usages.push((entry.usage, *key));
    }
    usages.sort_unstable_by(|one, other| one.0.total_cmp(&other.0));
    for (_, key) in usages.iter().take(EVICTED) {
        entries.remove(key);
    }
}

/// The statistics of several nodes as one list.
pub(crate) fn summed(all: impl Iterator<Item = StatementStatistics>) -> Vec<StatementStatistics> {
    let mut sums: BTreeMap<Key, StatementStatistics> = BTreeMap::new();
    for one in all {
        let entry = sums
            .entry((one.role, one.database, one.id))
            .and_modify(|sum| {
                sum.times.add(one.times);
                sum.rows += one.rows;
            });
        entry.or_insert(one);
    }
    sums.into_values().collect()
}

/// The traffic of several nodes as one list, without the statements that have none.
pub(crate) fn summed_traffic(all: impl Iterator<Item = StatementTraffic>) -> Vec<StatementTraffic> {
    let mut sums: BTreeMap<Key, StatementTraffic> = BTreeMap::new();
    for one in all {
        let entry = sums
            .entry((one.role, one.database, one.id))
            .and_modify(|sum| {
                sum.calls += one.calls;
                sum.round_trips += one.round_trips;
                for (sum, count) in sum.commits.iter_mut().zip(one.commits) {
                    *sum += count;
                }
            });
        entry.or_insert(one);
    }
    sums.retain(|_, sum| sum.round_trips > 0 || sum.commits != [0; 5]);
    sums.into_values().collect()
}

/// The conflicts of several nodes as one list.
pub(crate) fn summed_conflicts(
    all: impl Iterator<Item = StatementConflicts>,
) -> Vec<StatementConflicts> {
    let mut sums: BTreeMap<Key, StatementConflicts> = BTreeMap::new();
    for one in all {
        let entry = sums
            .entry((one.role, one.database, one.id))
            .and_modify(|sum| {
                sum.retries += one.retries;
                sum.failures += one.failures;
            });
        entry.or_insert(one);
    }
    sums.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_statements_is_bounded_and_keeps_a_frequent_one() {
        let statistics = StatementStatsTable::default();
        let count =
            |id| statistics.record_call((Oid(10), Oid(5), id), "SELECT 1", Duration::ZERO, 1);
        for id in 1..50_000_i64 {
            count(id << 32);
            if id % 1_000 == 0 {
                count(0);
            }
        }
        let all = statistics.all();
        assert!((4_500..=SHARDS * SHARD_ENTRIES_MAX).contains(&all.len()));
        assert_eq!(
            all.iter().find(|entry| entry.id == 0).unwrap().times.calls,
            49
        );
    }
}
