//! [`KeySamples`]: finds where a busy range should split.
//!
//! Requests are sampled in proportion to their cost. One set of samples proposes split keys, and the next set
//! tests them. So an append-only range, a single hot key and a passing burst cause no split.
//!
//! There are two kinds of keys. A *boundary* separates the keys of different nodes' clients, so that each part can
//! be led there. The *middle* divides the load, whichever nodes send it, and cuts through few commits.
//! Where the tables of a commit share their first column, each has such a key ([`super::tenants`]).
//! A boundary may separate the tables of a commit: each is divided by node, and their parts meet again on one leader.

use std::collections::BTreeMap;

use bytes::Bytes;
use pontoon_raft::NodeId;

use super::tenants::{self, TenantSample};
use crate::keys::INDEX_PREFIX_LEN;

/// The samples in a set.
pub(super) const SET_SAMPLES: usize = 512;
/// The samples that each side of a boundary needs.
const SIDE_SAMPLES_MIN: usize = 16;
/// The fall in Gini impurity, in samples, that makes a key a candidate. Chance reaches about half of it.
const PURITY_GAIN_MIN: f64 = 10.0;
/// A commit in two ranges costs each of them this many commits in one.
const CUT_COMMIT_FACTOR: usize = 2;
/// A boundary cuts at most one commit for this many samples on its smaller side.
const SAMPLES_PER_CUT_COMMIT: usize = 8;

/// A request for some keys.
#[derive(Clone, Debug)]
pub(super) struct KeySample {
    /// The first and the last of its keys in one table or index.
    first: Bytes,
    last: Bytes,
    /// The first and the last of its keys in this range, unless it writes other ranges too.
    ends: [Bytes; 2],
    /// All its keys, if it begins in this range.
    tenant: Option<TenantSample>,
    /// The node that sent it; `None` for this one.
    pub(super) source: Option<NodeId>,
}

impl KeySample {
    pub(super) fn of_key(key: &[u8]) -> Self {
        // A copy does not keep a message's buffer alive.
        let key = Bytes::copy_from_slice(key);
        Self {
            tenant: TenantSample::of([&key[..]].into_iter()),
            first: key.clone(),
            last: key.clone(),
            ends: [key.clone(), key],
            source: None,
        }
    }

    /// A commit of sorted keys, which stands for the index of the key that `draw` chooses.
    pub(super) fn of_commit(keys: &[Bytes], draw: usize) -> Option<Self> {
        let chosen = keys.get(draw.checked_rem(keys.len())?)?;
        let index = chosen.get(..INDEX_PREFIX_LEN).unwrap_or(chosen);
        let mut in_index = keys.iter().filter(|key| key.starts_with(index));
        let copy = |key: &Bytes| Bytes::copy_from_slice(key);
        Some(Self {
            first: copy(in_index.clone().next()?),
            last: copy(in_index.next_back()?),
            ends: [copy(keys.first()?), copy(keys.last()?)],
            tenant: TenantSample::of(keys.iter().map(|key| &key[..])),
            source: None,
        })
    }

    /// A range's part of a commit, which stands for the key that `draw` chooses. `all` are the keys of a commit that
    /// begins here.
    pub(super) fn of_part<'k>(
        keys: &[Bytes],
        all: impl Iterator<Item = &'k Bytes>,
        draw: usize,
    ) -> Option<Self> {
        Some(Self {
            tenant: TenantSample::of(all.map(|key| &key[..])),
            ..Self::of_key(keys.get(draw.checked_rem(keys.len())?)?)
        })
    }

    fn is_cut_by(&self, key: &Bytes) -> bool {
        self.first < *key && *key <= self.last
    }
}

/// Keys at which to split a range.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct SplitPoints {
    /// In ascending order.
    pub(crate) boundaries: Vec<Bytes>,
    pub(crate) middle: Option<Bytes>,
    /// The keys of a split by tenant, in ascending order. They may lie in other ranges.
    pub(crate) tenants: Vec<Bytes>,
}

/// The current set of samples, and the candidates of the previous one.
#[derive(Debug, Default)]
pub(super) struct KeySamples {
    samples: Vec<KeySample>,
    candidates: SplitPoints,
    tenant_candidate: Option<Bytes>,
}

impl KeySamples {
    pub(super) fn add(&mut self, sample: KeySample) {
        if self.samples.len() < SET_SAMPLES {
            self.samples.push(sample);
        }
    }

    /// The candidates that a complete set confirms. That set proposes the next ones.
    pub(super) fn split_points(&mut self) -> SplitPoints {
        if self.samples.len() < SET_SAMPLES {
            return SplitPoints::default();
        }
        let mut samples = std::mem::take(&mut self.samples);
        samples.sort_by(|one, other| one.first.cmp(&other.first));
        let mut next = SplitPoints {
            boundaries: Vec::new(),
            middle: (samples.get(SET_SAMPLES / 2)).map(|sample| sample.first.clone()),
            tenants: Vec::new(),
        };
        find_boundaries(&samples, &mut next.boundaries);
        let proposed = std::mem::replace(&mut self.candidates, next);
        let mut of_tenants = Vec::from_iter(samples.iter().flat_map(|sample| &sample.tenant));
        let value = std::mem::replace(
            &mut self.tenant_candidate,
            tenants::propose(&mut of_tenants),
        );
        let value = value.filter(|_| 2 * of_tenants.len() >= samples.len());
        SplitPoints {
            boundaries: confirmed_boundaries(&samples, &proposed.boundaries),
            middle: proposed.middle.filter(|key| divides_load(&samples, key)),
            tenants: value.map_or_else(Vec::new, |value| tenants::split_keys(&of_tenants, &value)),
        }
    }
}

/// The number of samples from each node.
#[derive(Default)]
struct SourceCounts {
    counts: BTreeMap<Option<NodeId>, usize>,
    total: usize,
}

impl SourceCounts {
    fn of(samples: &[KeySample]) -> Self {
        let mut counts = Self::default();
        samples.iter().for_each(|sample| counts.add(sample));
        counts
    }

    fn add(&mut self, sample: &KeySample) {
        *self.counts.entry(sample.source).or_default() += 1;
        self.total += 1;
    }

    fn remove(&mut self, sample: &KeySample) {
        *self.counts.entry(sample.source).or_default() -= 1;
        self.total -= 1;
    }

    /// The number of samples less their Gini impurity: all of them if they have one source.
    fn purity(&self) -> f64 {
        let squares: usize = self.counts.values().map(|count| count * count).sum();
        squares as f64 / self.total.max(1) as f64
    }

    /// Whether one node has three quarters of these samples, and at most a third of the others.
    fn has_other_source_than(&self, other: &Self) -> bool {
        self.counts.iter().any(|(source, count)| {
            let elsewhere = other.counts.get(source).copied().unwrap_or_default();
            4 * count >= 3 * self.total && 3 * elsewhere <= other.total
        })
    }
}

/// Partitions sorted samples by their source, as a decision tree does (Breiman et al., 1984).
fn find_boundaries(samples: &[KeySample], boundaries: &mut Vec<Bytes>) {
    let (mut below, mut above) = (SourceCounts::default(), SourceCounts::of(samples));
    let (purity_min, mut cuts) = (above.purity() + PURITY_GAIN_MIN, Vec::new());
    for (last, next) in samples.iter().zip(samples.iter().skip(1)) {
        below.add(last);
        above.remove(last);
        let purity = below.purity() + above.purity();
        let is_cut = last.first < next.first && below.total.min(above.total) >= SIDE_SAMPLES_MIN;
        if is_cut && purity > purity_min {
            cuts.push((purity, below.total, separator(&last.first, &next.first)));
        }
    }
    // Of the cuts that chance alone tells apart, the shortest key wins: it lies between two tenants, if any does.
    let best = cuts.iter().map(|(purity, ..)| *purity).fold(0.0, f64::max);
    cuts.retain(|(purity, ..)| *purity >= best - PURITY_GAIN_MIN / 2.0);
    cuts.sort_by(|one, other| (one.2.len().cmp(&other.2.len())).then(other.0.total_cmp(&one.0)));
    if let Some((_, count, key)) = cuts.into_iter().next() {
        let (below, above) = samples.split_at(count);
        find_boundaries(below, boundaries);
        boundaries.push(key);
        find_boundaries(above, boundaries);
    }
}

/// The shortest key above `lower` and up to `upper`. Between two tenants, that is the start of the second.
pub(super) fn separator(lower: &Bytes, upper: &Bytes) -> Bytes {
    let shared = lower.iter().zip(upper).take_while(|(a, b)| a == b).count();
    upper.slice(..upper.len().min(shared + 1))
}

fn confirmed_boundaries(samples: &[KeySample], candidates: &[Bytes]) -> Vec<Bytes> {
    let (mut parts, mut rest) = (Vec::new(), samples);
    for key in candidates {
        let (part, later) = rest.split_at(rest.partition_point(|sample| sample.first < *key));
        parts.push(SourceCounts::of(part));
        rest = later;
    }
    parts.push(SourceCounts::of(rest));
    let sides = parts.iter().zip(parts.iter().skip(1));
    let confirmed = candidates
        .iter()
        .zip(sides)
        .filter(|(key, (below, above))| {
            let smaller = below.total.min(above.total);
            let cut = samples.iter().filter(|sample| sample.is_cut_by(key));
            smaller >= SIDE_SAMPLES_MIN
                && cut.count() * SAMPLES_PER_CUT_COMMIT <= smaller
                && (below.has_other_source_than(above) || above.has_other_source_than(below))
        });
    confirmed.map(|(key, _)| key.clone()).collect()
}

/// Whether each side of `key` would have at most three quarters of the load.
fn divides_load(samples: &[KeySample], key: &Bytes) -> bool {
    let below = samples
        .iter()
        .filter(|sample| sample.ends[1] < *key)
        .count();
    let above = samples
        .iter()
        .filter(|sample| sample.ends[0] >= *key)
        .count();
    let cut = samples.len() - below - above;
    4 * (below.max(above) + cut * CUT_COMMIT_FACTOR) <= 3 * samples.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(tenant: u64, id: u64) -> Bytes {
        key_in(1, tenant, id)
    }

    fn key_in(table: u32, tenant: u64, id: u64) -> Bytes {
        let columns = [tenant, id].map(u64::to_be_bytes);
        [&crate::keys::table_prefix(table, 1), columns.as_flattened()]
            .concat()
            .into()
    }

    /// An entry of the second index of table 2, whose columns have a marker.
    fn entry(tenant: u64) -> Bytes {
        let mut key = crate::keys::table_prefix(2, 2);
        crate::keys::encode_not_null(&mut key);
        [&key[..], &tenant.to_be_bytes()].concat().into()
    }

    fn sample(first: Bytes, node: u64) -> KeySample {
        KeySample {
            source: (node > 0).then_some(NodeId(node)),
            ..KeySample::of_key(&first)
        }
    }

    fn commit(keys: &[Bytes], draw: u64, node: u64) -> KeySample {
        KeySample {
            source: (node > 0).then_some(NodeId(node)),
            ..KeySample::of_commit(keys, usize::try_from(draw).unwrap()).unwrap()
        }
    }

    /// The result of each of `sets` sets. `request` gets its number and a source of random numbers below a bound.
    fn results(
        sets: u64,
        request: impl Fn(u64, &mut dyn FnMut(u64) -> u64) -> KeySample,
    ) -> Vec<SplitPoints> {
        let (mut samples, mut seed) = (KeySamples::default(), 1_u64);
        let mut random = |bound: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) % bound
        };
        let size = SET_SAMPLES as u64;
        let result = |set: u64| {
            (0..size).for_each(|n| samples.add(request(set * size + n, &mut random)));
            samples.split_points()
        };
        (0..sets).map(result).collect()
    }

    #[test]
    fn boundaries_are_the_first_keys_of_each_nodes_tenants() {
        let found = results(2, |_, random| {
            let tenant = random(12);
            sample(key(tenant, random(20_000)), tenant / 2)
        });
        assert_eq!(found[0], SplitPoints::default(), "nothing is tested yet");
        let expected = [2, 4, 6, 8, 10].map(|tenant| key(tenant, 0).slice(..17));
        assert_eq!(found[1].boundaries, expected);
    }

    #[test]
    fn a_tenth_of_stray_requests_hides_no_boundary() {
        let found = results(20, |_, random| {
            let tenant = random(3);
            let node = if random(10) == 0 { random(3) } else { tenant };
            sample(key(tenant, 1_000 + random(20_000)), node)
        });
        let expected = [1, 2].map(|tenant| key(tenant, 0).slice(..17));
        for points in &found[1..] {
            assert_eq!(points.boundaries, expected);
        }
    }

    #[test]
    fn keys_that_all_nodes_use_have_a_middle_and_no_boundary() {
        for nodes in [[0, 1, 2, 3], [0, 0, 1, 1], [0, 0, 0, 1]] {
            let found = results(300, |_, random| {
                let node = nodes[usize::try_from(random(4)).unwrap()];
                sample(key(0, random(1_000)), node)
            });
            for points in &found[1..] {
                assert!(points.boundaries.is_empty(), "{points:?}");
                let middle = points.middle.as_ref().unwrap();
                assert!(key(0, 400) < *middle && *middle < key(0, 600));
            }
        }
    }

    #[test]
    fn ascending_keys_and_a_single_hot_key_cause_no_split() {
        for step in [0, 1] {
            let found = results(5, |n, _| sample(key(0, n * step), n / 100 % 3));
            assert!(found.iter().all(|points| *points == SplitPoints::default()));
        }
    }

    #[test]
    fn no_split_cuts_through_most_commits() {
        let found = results(5, |_, random| {
            let tenant = random(3);
            let keys = [key(tenant, random(20_000)), key(100 + tenant, 0)];
            commit(&keys[..1 + usize::from(random(4) > 0)], random(2), tenant)
        });
        assert!(found.iter().all(|points| *points == SplitPoints::default()));
    }

    #[test]
    fn each_table_of_a_commit_is_divided_between_the_nodes() {
        let found = results(2, |_, random| {
            let tenant = random(2);
            let keys = [1, 2].map(|table| key_in(table, tenant, random(20_000)));
            commit(&keys, random(2), tenant)
        });
        let expected = [(1, 1, 17), (2, 0, 5), (2, 1, 17)];
        let expected = expected.map(|(table, tenant, len)| key_in(table, tenant, 0).slice(..len));
        assert_eq!(found[1].boundaries, expected);
        assert_eq!(found[1].middle, None);
    }

    #[test]
    fn tables_that_share_their_first_column_are_divided_between_two_tenants() {
        let found = |is_shared: bool| {
            let mut found = results(2, |_, random| {
                let tenant = random(12);
                let other = if is_shared { tenant } else { random(12) };
                let keys = [
                    key_in(1, tenant, random(20_000)),
                    key_in(2, other, random(1 << 30)),
                    entry(other),
                ];
                commit(&keys, random(2), random(3))
            });
            found.remove(1)
        };
        assert_eq!(found(false), SplitPoints::default());
        let SplitPoints { tenants, .. } = found(true);
        let tenant = u64::from(*tenants[0].last().unwrap());
        assert!((5..=7).contains(&tenant));
        let expected = [(1, 17), (2, 9), (2, 17)];
        let rows = expected.map(|(table, len)| key_in(table, tenant, 0).slice(..len));
        let entries = [entry(tenant).slice(..9), entry(tenant)];
        assert_eq!(tenants, [&rows[..], &entries].concat());
    }
}
