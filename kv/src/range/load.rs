//! [`Load`]: the request rate of a range, and a split key that balances it.
//!
//! The keys of reads and writes are sampled. Their median becomes a split candidate, which is accepted only
//! if later requests fall on both sides of it. So an append-only range is not split repeatedly, and a range
//! with a single hot key is not split at all.
//!
//! It also tracks which node sends the most requests: see [`RequestSource`].
//!
//! Deterministic: the caller passes the elapsed time, and sampling depends only on the request count.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use pontoon_raft::NodeId;
use serde::{Deserialize, Serialize};

/// Sampling interval, in requests.
const SAMPLED_EVERY: u64 = 64;
/// Number of samples whose median becomes the candidate.
const MEDIAN_SAMPLES: usize = 64;
/// Number of samples that test a candidate.
const SAMPLES_MIN: u32 = 128;
/// Each side of a split needs at least `1 / SIDE_DIVISOR` of those samples.
const SIDE_DIVISOR: u32 = 4;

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
    /// Requests from other nodes since the last `update`.
    remote_requests: Mutex<BTreeMap<NodeId, u64>>,
    rates: Mutex<RequestRates>,
    samples: Mutex<Samples>,
}

#[derive(Debug, Default)]
struct RequestRates {
    /// The request count at the last `update`.
    requests: u64,
    /// Requests per second, smoothed.
    rate: f64,
    /// Decaying request count per node.
    recent_requests: BTreeMap<NodeId, f64>,
}

/// The sampled keys. They are collected until their median becomes the candidate; later ones test it.
#[derive(Debug, Default)]
struct Samples {
    keys: Vec<Bytes>,
    candidate: Option<SplitCandidate>,
}

/// A possible split key, with the number of later samples below it and at or above it.
#[derive(Debug)]
struct SplitCandidate {
    key: Bytes,
    below: u32,
    above: u32,
}

#[expect(clippy::cast_possible_truncation, reason = "rates are rounded down")]
impl Load {
    /// Counts a request for a key, or for a span that starts at it.
    pub(crate) fn note(&self, key: &[u8]) {
        let before = self.requests.fetch_add(1, Ordering::Relaxed);
        if before.is_multiple_of(SAMPLED_EVERY)
            && let Some(mut samples) = self.samples.try_lock()
        {
            samples.take(key);
        }
    }

    /// Attributes some of the counted requests to another node.
    pub(crate) fn note_remote_use(&self, node: NodeId, requests: u64) {
        if requests > 0 {
            *self.remote_requests.lock().entry(node).or_default() += requests;
        }
    }

    /// Updates the statistics and returns requests per second. `elapsed` is the time since the last call.
    pub(crate) fn update(&self, elapsed: Duration, local_node: NodeId) -> u64 {
        let others = std::mem::take(&mut *self.remote_requests.lock());
        let requests = self.requests.load(Ordering::Relaxed);
        let elapsed = elapsed.as_secs_f64();
        let mut rates = self.rates.lock();
        let new = requests.saturating_sub(rates.requests);
        rates.requests = requests;
        rates.rate = (rates.rate + new as f64 / elapsed.max(0.001)) / 2.0;
        let decay = 0.5_f64.powf(elapsed / HALF_LIFE.as_secs_f64());
        rates.recent_requests.retain(|_, requests| {
            *requests *= decay;
            *requests >= 1.0
        });
        let local_requests = new.saturating_sub(others.values().sum());
        for (node, new) in others.into_iter().chain([(local_node, local_requests)]) {
            *rates.recent_requests.entry(node).or_default() += new as f64;
        }
        rates.rate as u64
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

    /// A split key that balances the load, if one is found. Sampling restarts once a candidate is accepted or
    /// rejected.
    pub(crate) fn split_key(&self) -> Option<Bytes> {
        self.samples.lock().split_key()
    }
}

impl Samples {
    /// Adds `key` as a sample.
    fn take(&mut self, key: &[u8]) {
        match &mut self.candidate {
            Some(candidate) if *key < *candidate.key => candidate.below += 1,
            Some(candidate) => candidate.above += 1,
            None => {
                self.keys.push(Bytes::copy_from_slice(key));
                if self.keys.len() >= MEDIAN_SAMPLES {
                    self.keys.sort();
                    let key = self.keys.swap_remove(MEDIAN_SAMPLES / 2);
                    self.keys.clear();
                    self.candidate = Some(SplitCandidate {
                        key,
                        below: 0,
                        above: 0,
                    });
                }
            }
        }
    }

    fn split_key(&mut self) -> Option<Bytes> {
        let has_enough_samples = |c: &&SplitCandidate| c.below + c.above >= SAMPLES_MIN;
        let SplitCandidate { key, below, above } =
            self.candidate.as_ref().filter(has_enough_samples)?;
        let even = (*below).min(*above) >= (below + above) / SIDE_DIVISOR;
        let found = even.then(|| key.clone());
        self.candidate = None;
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(n: u64) -> [u8; 8] {
        n.to_be_bytes()
    }

    /// Requests needed to pick and test a candidate.
    const ENOUGH: u64 = SAMPLED_EVERY * (MEDIAN_SAMPLES as u64 + SAMPLES_MIN as u64 - 1) + 1;

    #[test]
    fn uniform_load_is_split_near_the_median() {
        let load = Load::default();
        for n in 0..ENOUGH {
            assert_eq!(load.split_key(), None);
            load.note(&key(n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32));
        }
        let middle = load.split_key().unwrap();
        let whole = 1_u64 << 32;
        let (least, most) = (key(whole / 4), key(whole / 4 * 3));
        assert!(*middle > least[..] && *middle < most[..]);
        assert_eq!(load.split_key(), None, "sampling restarts");
    }

    #[test]
    fn ascending_keys_and_a_single_hot_key_cause_no_split() {
        for key_step in [0, 1] {
            let load = Load::default();
            for n in 0..5 * ENOUGH {
                load.note(&key(n * key_step));
                assert_eq!(load.split_key(), None, "at {n}");
            }
        }
    }

    #[test]
    fn the_rate_follows_the_requests() {
        let load = Load::default();
        let second = Duration::from_secs(1);
        for _ in 0..20 {
            (0..1_000).for_each(|n| load.note(&key(n)));
            load.update(second, NodeId(1));
        }
        assert!((990..=1_000).contains(&load.per_second()));
        assert_eq!(load.update(second, NodeId(1)), load.per_second());
        (0..20).for_each(|_| _ = load.update(second, NodeId(1)));
        assert_eq!(load.per_second(), 0);
    }

    #[test]
    fn the_main_request_source_survives_a_pause() {
        let load = Load::default();
        let top_after_seconds = |n: u64, local_rate: u64, remote_rate: u64| {
            for _ in 0..n {
                (0..local_rate + remote_rate).for_each(|n| load.note(&key(n)));
                load.note_remote_use(NodeId(2), remote_rate);
                load.update(Duration::from_secs(1), NodeId(1));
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
    }
}
