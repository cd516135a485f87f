//! [`Load`]: the requests to a range, what they cost, and which nodes send them.
//!
//! A *cost* is an estimate of the leader's processor time, in reads by key. A busy range also samples its keys, for
//! [`super::split_points`].
//!
//! Deterministic: the caller passes the elapsed time, and sampling depends only on the request count.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use pontoon_raft::NodeId;
use serde::{Deserialize, Serialize};

use super::anchor::AnchorVotes;
use super::split_points::{KeySample, KeySamples, SET_SAMPLES, SplitPoints};

/// The cost of a log entry with writes.
const ENTRY_COST: u64 = 8;
/// This many written keys cost as much as a read.
const WRITTEN_KEYS_PER_READ: u64 = 2;
/// This many scanned rows cost as much as a read.
const SCANNED_ROWS_PER_READ: u64 = 32;
/// The reported load is the median of this many updates, so that a single scan or load moves nothing.
const MEDIAN_UPDATES: usize = 9;

/// A range has no anchor if its whole cost exceeds that of its writes so many times.
const COST_PER_ANCHORED_WRITE: u64 = 8;

/// The cost per second from which a range samples its keys.
const SAMPLED_COST_MIN: f64 = 1_000.0;
/// The seconds over which a set of samples is spread.
const SET_SECONDS: f64 = 5.0;
/// 2^64 divided by the golden ratio: its multiples are spread evenly, whatever the period of a client's requests.
const GOLDEN_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

tokio::task_local! {
    /// The other node whose request is being evaluated.
    static SOURCE: NodeId;
}

/// Attributes the reads and writes of `evaluation`, in all ranges, to another node.
pub(crate) fn on_behalf_of<T>(
    node: NodeId,
    evaluation: impl Future<Output = T>,
) -> impl Future<Output = T> {
    SOURCE.scope(node, evaluation)
}

/// Half-life of the per-node request counts. A pause does not change the top node; equal load from another
/// node does after this long.
const HALF_LIFE: Duration = Duration::from_secs(10);

/// The node that sends the most requests to a range. The counts decay over time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RequestSource {
    /// The node.
    pub node: NodeId,
    /// Its requests.
    pub requests: u64,
    /// The requests of all nodes.
    pub total_requests: u64,
}

/// Statistics of the requests that this replica serves as leader.
#[derive(Debug, Default)]
pub(crate) struct Load {
    requests: AtomicU64,
    /// The cost of writes beyond that of a read, since the last `update`.
    write_cost: AtomicU64,
    /// Rows scanned since the last `update`.
    scanned_rows: AtomicU64,
    /// Requests from other nodes since the last `update`.
    remote_requests: Mutex<BTreeMap<NodeId, u64>>,
    rates: Mutex<RequestRates>,
    /// The probability that a read is sampled, as a share of `u64::MAX`.
    sampled_share: AtomicU64,
    samples: Mutex<KeySamples>,
    anchor_votes: Mutex<AnchorVotes>,
}

#[derive(Debug, Default)]
struct RequestRates {
    /// The request count and the range's generation at the last `update`.
    requests: u64,
    generation: u64,
    /// Requests per second, smoothed.
    rate: f64,
    /// Their cost per second without scanned rows, smoothed.
    cost: f64,
    /// The part of that which writes cause.
    write_cost: f64,
    /// The whole cost per second at the last updates.
    recent_costs: VecDeque<u64>,
    /// Decaying request count per node.
    recent_requests: BTreeMap<NodeId, f64>,
}

#[expect(clippy::cast_possible_truncation, reason = "rates are rounded down")]
impl Load {
    /// Counts a read of a key, or of a span that starts at it.
    pub(crate) fn note_read(&self, key: &[u8]) {
        self.note(1, |_| Some(KeySample::of_key(key)));
    }

    /// Counts the rows of a scan.
    pub(crate) fn note_scanned(&self, rows: usize) {
        self.scanned_rows.fetch_add(rows as u64, Ordering::Relaxed);
    }

    /// Counts a commit of sorted keys in this range alone, which a split between them would make more expensive.
    pub(crate) fn note_commit(&self, keys: &[Bytes]) {
        if let Some(first) = keys.first() {
            self.anchor_votes.lock().add(first);
        }
        self.note_write(keys, |draw| KeySample::of_commit(keys, draw));
    }

    /// Counts this range's part of a commit in several, whose other keys are sorted. Only an async commit names them all.
    pub(crate) fn note_prewrite(&self, keys: &[Bytes], primary: &Bytes, others: Option<&[Bytes]>) {
        let all = || others.into_iter().flatten().chain([primary]);
        let first = others
            .and_then(<[Bytes]>::first)
            .map_or(primary, |other| other.min(primary));
        let begins_here = keys.first().is_none_or(|own| own <= first);
        if others.is_some() || !begins_here {
            self.anchor_votes.lock().add(first);
        }
        let is_whole = begins_here && others.is_some();
        self.note_write(keys, |draw| {
            KeySample::of_part(keys, all().filter(|_| is_whole), draw)
        });
    }

    /// Reviews the anchor, once for each [`Self::update`]. `lower_range` finds the range of a key below this one.
    pub(crate) fn review_anchor(&self, lower_range: impl Fn(&[u8]) -> Option<u64>) {
        self.anchor_votes.lock().review(lower_range);
    }

    /// The lower range in which most commits of this one begin, unless its load is nearly all reads.
    pub(crate) fn anchor(&self) -> Option<u64> {
        let anchor = self.anchor_votes.lock().anchor?;
        let write_cost = self.rates.lock().write_cost as u64;
        (write_cost * COST_PER_ANCHORED_WRITE >= self.lasting_cost()).then_some(anchor)
    }

    fn note_write(&self, keys: &[Bytes], sampled: impl FnOnce(usize) -> Option<KeySample>) {
        let cost = ENTRY_COST + keys.len() as u64 / WRITTEN_KEYS_PER_READ;
        self.write_cost.fetch_add(cost - 1, Ordering::Relaxed);
        self.note(cost, sampled);
    }

    /// Counts a request. `sampled` takes a pseudo-random number.
    fn note(&self, cost: u64, sampled: impl FnOnce(usize) -> Option<KeySample>) {
        let request = self.requests.fetch_add(1, Ordering::Relaxed);
        let source = SOURCE.try_with(|node| *node).ok();
        if let Some(node) = source {
            *self.remote_requests.lock().entry(node).or_default() += 1;
        }
        let share = self.sampled_share.load(Ordering::Relaxed);
        let draw = request.wrapping_mul(GOLDEN_STEP);
        if draw < share.saturating_mul(cost)
            && let Some(mut sample) = sampled((draw >> 32) as usize)
        {
            sample.source = source;
            self.samples.lock().add(sample);
        }
    }

    /// Updates the statistics. `elapsed` is the time since the last call, and `generation` that of the range's bounds.
    pub(crate) fn update(&self, elapsed: Duration, local_node: NodeId, generation: u64) {
        let others = std::mem::take(&mut *self.remote_requests.lock());
        let requests = self.requests.load(Ordering::Relaxed);
        let seconds = elapsed.as_secs_f64().max(0.001);
        let mut rates = self.rates.lock();
        let new = requests.saturating_sub(std::mem::replace(&mut rates.requests, requests));
        let write_cost = self.write_cost.swap(0, Ordering::Relaxed);
        let cost = new + write_cost;
        rates.write_cost = (rates.write_cost + write_cost as f64 / seconds) / 2.0;
        let scan_cost = self.scanned_rows.swap(0, Ordering::Relaxed) / SCANNED_ROWS_PER_READ;
        rates.rate = (rates.rate + new as f64 / seconds) / 2.0;
        rates.cost = (rates.cost + cost as f64 / seconds) / 2.0;
        let whole_cost = (cost + scan_cost) as f64 / seconds;
        rates.recent_costs.push_front(whole_cost as u64);
        rates.recent_costs.resize(MEDIAN_UPDATES, 0);
        let decay = 0.5_f64.powf(seconds / HALF_LIFE.as_secs_f64());
        rates.recent_requests.retain(|_, requests| {
            *requests *= decay;
            *requests >= 1.0
        });
        let local_requests = new.saturating_sub(others.values().sum());
        for (node, new) in others.into_iter().chain([(local_node, local_requests)]) {
            *rates.recent_requests.entry(node).or_default() += new as f64;
        }
        let earlier = std::mem::replace(&mut rates.generation, generation);
        if earlier != generation && earlier > 0 {
            // These were requests for other keys.
            rates.recent_requests.clear();
            *self.samples.lock() = KeySamples::default();
        }
    }

    /// The cost per second of its reads by key and its writes, as of the last `update`.
    pub(crate) fn keyed_cost(&self) -> u64 {
        self.rates.lock().cost as u64
    }

    /// The cost per second that has lasted for most of the last updates.
    pub(crate) fn lasting_cost(&self) -> u64 {
        let mut costs = Vec::from(self.rates.lock().recent_costs.clone());
        costs.sort_unstable();
        costs.get(MEDIAN_UPDATES / 2).copied().unwrap_or_default()
    }

    /// Requests per second, as of the last `update`.
    pub(crate) fn per_second(&self) -> u64 {
        // The rate is non-negative and far below `u64::MAX`.
        self.rates.lock().rate as u64
    }

    /// The node with the most requests as of the last `update`; `None` if the range is idle.
    pub(crate) fn top_source(&self) -> Option<RequestSource> {
        let rates = self.rates.lock();
        let most = rates
            .recent_requests
            .iter()
            .max_by(|(_, a), (_, b)| a.total_cmp(b));
        let source = most.map(|(node, requests)| RequestSource {
            node: *node,
            requests: *requests as u64,
            total_requests: rates.recent_requests.values().sum::<f64>() as u64,
        });
        source.filter(|source| source.requests > 0)
    }

    /// The keys at which the samples suggest a split. Keys are sampled until the next call if the range is busy and
    /// `may_split`.
    pub(crate) fn split_points(&self, may_split: bool) -> SplitPoints {
        let cost = self.rates.lock().cost;
        let share = match may_split && cost >= SAMPLED_COST_MIN {
            true => SET_SAMPLES as f64 / SET_SECONDS / cost * u64::MAX as f64,
            false => 0.0,
        } as u64;
        self.sampled_share.store(share, Ordering::Relaxed);
        let mut samples = self.samples.lock();
        if share == 0 {
            *samples = KeySamples::default();
        }
        samples.split_points()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn key(n: u64) -> Bytes {
        Bytes::copy_from_slice(&n.to_be_bytes())
    }

    fn reads(load: &Load, node: Option<u64>, keys: impl Iterator<Item = u64>) {
        let read = || keys.for_each(|n| load.note_read(&key(n)));
        match node {
            Some(node) => SOURCE.sync_scope(NodeId(node), read),
            None => read(),
        }
    }

    #[test]
    fn the_rate_follows_the_requests() {
        let load = Load::default();
        for _ in 0..20 {
            reads(&load, None, 0..1_000);
            load.update(SECOND, NodeId(1), 1);
        }
        assert!((990..=1_000).contains(&load.per_second()));
        (0..20).for_each(|_| load.update(SECOND, NodeId(1), 1));
        assert_eq!(load.per_second(), 0);
    }

    #[test]
    fn the_cost_counts_writes_and_scans_once_they_last() {
        let load = Load::default();
        let keys = Vec::from_iter((0..4).map(key));
        let costs = (0..6).map(|_| {
            (0..100).for_each(|_| load.note_commit(&keys));
            load.note_scanned(64_000);
            load.update(SECOND, NodeId(1), 1);
            load.lasting_cost()
        });
        assert_eq!(Vec::from_iter(costs), [0, 0, 0, 0, 3_000, 3_000]);
        assert!((980..=1_000).contains(&load.keyed_cost()));
    }

    #[test]
    fn only_a_busy_range_is_split_between_its_sources() {
        let seconds_until_split = |rate: u64| {
            let load = Load::default();
            (1..60).find(|_| {
                reads(&load, None, 0..rate / 2);
                reads(&load, Some(2), (0..rate / 2).map(|n| n + (1 << 32)));
                load.update(SECOND, NodeId(1), 1);
                let boundaries = load.split_points(true).boundaries;
                boundaries == [key(1 << 32).slice(..4)]
            })
        };
        assert_eq!(seconds_until_split(900), None);
        for rate in [1_200, 50_000] {
            assert!((8..=16).contains(&seconds_until_split(rate).unwrap()));
        }
    }

    #[test]
    fn the_main_request_source_survives_a_pause_but_no_split() {
        let load = Load::default();
        let top_after_seconds = |n: u64, local_rate: u64, remote_rate: u64| {
            for _ in 0..n {
                reads(&load, None, 0..local_rate);
                reads(&load, Some(2), 0..remote_rate);
                load.update(SECOND, NodeId(1), 1);
            }
            load.top_source()
        };
        assert_eq!(top_after_seconds(1, 0, 0), None);
        let source = top_after_seconds(20, 10, 990).unwrap();
        assert_eq!(source.node, NodeId(2));
        assert!(source.requests > 10_000 && source.requests * 100 >= source.total_requests * 98);
        let later = top_after_seconds(10, 0, 0).unwrap();
        assert_eq!(later.node, NodeId(2));
        assert!(later.requests.abs_diff(source.requests / 2) < 10);
        assert_eq!(top_after_seconds(12, 1_000, 0).unwrap().node, NodeId(1));
        assert_eq!(top_after_seconds(300, 0, 0), None);
        assert!(top_after_seconds(5, 1_000, 0).is_some());
        load.update(SECOND, NodeId(1), 2);
        assert_eq!(load.top_source(), None);
    }
}
