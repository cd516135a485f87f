//! Finds a split by *tenant*: one value at which all tables and indexes of a range's commits divide, so that each commit
//! stays on one side. Their keys then begin with the same column, whatever it is.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::split_points::separator;
use crate::keys::{INDEX_PREFIX_LEN, index_and_columns, key_with_columns};

/// A split cuts at most one request in so many. Indexes that fewer requests write stay whole.
const REQUESTS_PER_CUT: usize = 16;
/// The most indexes of a request that are recorded.
const INDEXES_MAX: usize = 32;

/// The tables and indexes of a request, and the least and the greatest of its keys without their prefixes.
#[derive(Clone, Debug)]
pub(super) struct TenantSample {
    indexes: Vec<[u8; INDEX_PREFIX_LEN]>,
    least: Bytes,
    greatest: Bytes,
}

impl TenantSample {
    /// `None` if no key is of a table.
    pub(super) fn of<'k>(keys: impl Iterator<Item = &'k [u8]>) -> Option<Self> {
        let (mut indexes, mut ends) = (Vec::new(), None::<(&[u8], &[u8])>);
        for (index, rest) in keys.filter_map(index_and_columns) {
            if !indexes.contains(index) && indexes.len() < INDEXES_MAX {
                indexes.push(*index);
            }
            ends = Some(ends.map_or((rest, rest), |(least, most)| {
                (least.min(rest), most.max(rest))
            }));
        }
        let (least, greatest) = ends?;
        Some(Self {
            indexes,
            least: Bytes::copy_from_slice(least),
            greatest: Bytes::copy_from_slice(greatest),
        })
    }

    fn is_cut_by(&self, value: &Bytes) -> bool {
        self.least < *value && *value <= self.greatest
    }
}

/// The value in the middle half of the samples that cuts the fewest. `None` unless many have several indexes.
pub(super) fn propose(samples: &mut [&TenantSample]) -> Option<Bytes> {
    let joint = samples.iter().filter(|sample| sample.indexes.len() > 1);
    if 4 * joint.count() < samples.len() {
        return None;
    }
    samples.sort_by(|one, other| one.least.cmp(&other.least));
    let (count, pairs) = (samples.len(), samples.iter().zip(samples.iter().skip(1)));
    let middle = pairs.enumerate().skip(count / 4).take(count / 2);
    let candidates = middle.filter(|(_, (below, above))| below.least < above.least);
    let ranked = candidates.map(|(position, (below, above))| {
        let value = separator(&below.least, &above.least);
        let cut = samples.iter().filter(|sample| sample.is_cut_by(&value));
        (cut.count(), position.abs_diff(count / 2), value)
    });
    ranked.min().map(|(.., value)| value)
}

/// The split keys for a value, in ascending order; none unless it divides these samples and cuts few.
pub(super) fn split_keys(samples: &[&TenantSample], value: &Bytes) -> Vec<Bytes> {
    let count =
        |holds: &dyn Fn(&TenantSample) -> bool| samples.iter().filter(|own| holds(own)).count();
    let (cut, above) = (
        count(&|own| own.is_cut_by(value)),
        count(&|own| own.least >= *value),
    );
    let larger_side = above.max(samples.len() - above);
    if cut * REQUESTS_PER_CUT > samples.len() || 5 * larger_side > 4 * samples.len() {
        return Vec::new();
    }
    let mut uses = BTreeMap::<_, usize>::new();
    for index in samples.iter().flat_map(|sample| &sample.indexes) {
        *uses.entry(index).or_default() += 1;
    }
    uses.retain(|_, uses| *uses * REQUESTS_PER_CUT >= samples.len());
    // The upper part of an index ends where the lower part of the next begins.
    let keys = uses
        .keys()
        .flat_map(|index| [index.to_vec(), key_with_columns(&index[..], value)]);
    keys.skip(1).map(Bytes::from).collect()
}
