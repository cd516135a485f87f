//! [`ColumnStatistics`]: the common values of a column and a histogram of the others. Estimates compare sort keys,
//! so no function of a statement sees a sampled value.

use pontoon_types::order::sort_key;
use pontoon_types::{Datum, Oid};
use serde::{Deserialize, Serialize};

/// A value with a longer sort key is counted but not kept.
const KEY_BYTES_MAX: usize = 256;
/// With more distinct values than this share of the rows, their number is taken to grow with the table.
const GROWING_SHARE: f64 = 0.1;

/// A value with its sort key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SampledValue {
    pub value: Datum,
    key: Vec<u8>,
}

/// The distribution of a column or an indexed expression. Each *share* is a fraction of all rows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ColumnStatistics {
    pub ty: Oid,
    pub null_share: f64,
    /// The average size of a value that is not NULL.
    pub value_bytes: f64,
    /// The number of distinct values or, if negative, their share, as `pg_stats.n_distinct`. 0 if unknown.
    pub distinct: f64,
    /// The most common values with their shares, in the order of the values.
    pub common: Vec<(SampledValue, f64)>,
    /// Divides the other values into groups of equally many rows.
    pub bounds: Vec<SampledValue>,
    /// Between the order of the values and that of the rows, from -1 to 1.
    pub correlation: Option<f64>,
}

/// The distinct values among `rows`, from how often each value of a sample occurs. The estimator is Duj1 of Haas
/// and Stokes, "Estimating the Number of Classes in a Finite Population", 1998.
pub fn estimate_distinct(counts: impl Iterator<Item = usize>, rows: f64) -> f64 {
    let (mut sampled, mut distinct, mut once) = (0.0, 0.0, 0.0);
    for count in counts {
        sampled += count as f64;
        distinct += 1.0;
        once += f64::from(count == 1);
    }
    if sampled == 0.0 {
        return 0.0;
    }
    (sampled * distinct / (sampled - once + once * sampled / rows.max(sampled))).round()
}

/// A value of the sample, and its rank in the order of the rows.
type Ranked = (SampledValue, usize);

fn correlation(sorted: &[Ranked]) -> Option<f64> {
    let count = sorted.len() as f64;
    let squares: f64 = sorted
        .iter()
        .enumerate()
        .map(|(at, (_, rank))| (at.abs_diff(*rank) as f64).powi(2))
        .sum();
    (count > 1.0).then(|| 1.0 - 6.0 * squares / (count * (count * count - 1.0)))
}

/// Where `key` lies between two sort keys, from 0 to 1.
fn interpolate(low: &[u8], high: &[u8], key: &[u8]) -> f64 {
    let shared = low.iter().zip(high).take_while(|(a, b)| a == b).count();
    let number = |key: &[u8]| {
        key.iter()
            .skip(shared)
            .take(8)
            .rfold(0.0, |rest, byte| (f64::from(*byte) + rest) / 256.0)
    };
    let width = number(high) - number(low);
    if width > 0.0 {
        ((number(key) - number(low)) / width).clamp(0.0, 1.0)
    } else {
        0.5
    }
}

impl ColumnStatistics {
    /// Summarises a sample, in the order of its rows, of a table with `rows` rows. It keeps up to `target` common
    /// values and groups.
    pub fn of(ty: Oid, sample: &[Datum], rows: f64, target: usize) -> Self {
        let present = || sample.iter().filter(|value| !value.is_null());
        let (sampled, count) = (sample.len().max(1) as f64, present().count() as f64);
        let fixed_bytes = pontoon_types::registry::registry()
            .type_info(ty)
            .map_or(-1, |info| info.len);
        let mut statistics = Self {
            ty,
            null_share: 1.0 - count / sampled,
            value_bytes: f64::from(fixed_bytes),
            distinct: 0.0,
            common: Vec::new(),
            bounds: Vec::new(),
            correlation: None,
        };
        let keyed = |value: &Datum| {
            let mut key = Vec::new();
            sort_key::append(value, ty, &mut key);
            SampledValue {
                value: value.clone(),
                key,
            }
        };
        let has_order = ty != Oid::JSON && !pontoon_types::geometry::is_geometric(ty);
        let mut sorted: Vec<Ranked> = present()
            .filter(|_| has_order)
            .map(keyed)
            .zip(0..)
            .collect();
        if fixed_bytes < 0 {
            let bytes = |value: &Datum| {
                value
                    .as_str()
                    .map_or_else(|| keyed(value).key.len(), |text| text.len() + 1)
            };
            statistics.value_bytes = present().map(bytes).sum::<usize>() as f64 / count.max(1.0);
        }
        sorted.sort_by(|a, b| a.0.key.cmp(&b.0.key));
        statistics.correlation = correlation(&sorted);
        let groups = Vec::from_iter(sorted.chunk_by(|a, b| a.0.key == b.0.key));
        let distinct = estimate_distinct(
            groups.iter().map(|group| group.len()),
            rows * count / sampled,
        );
        statistics.distinct = if distinct > rows * GROWING_SHARE {
            -distinct / rows
        } else {
            distinct
        };
        // In a partial sample, a value is common if chance does not explain its count.
        let expected = count / distinct.max(1.0);
        let is_complete = sampled >= rows || distinct <= target as f64;
        let count_min = if is_complete {
            2.0
        } else {
            expected + 4.0 * expected.sqrt() + 3.0
        };
        statistics.keep_values(groups, count_min, sampled, target);
        statistics
    }

    /// Fills `common` and `bounds` from the groups of equal values, which are in order.
    fn keep_values(
        &mut self,
        mut groups: Vec<&[Ranked]>,
        count_min: f64,
        sampled: f64,
        target: usize,
    ) {
        groups.retain(|group| {
            group
                .first()
                .is_some_and(|(value, _)| value.key.len() <= KEY_BYTES_MAX)
        });
        let mut common = Vec::from_iter(
            groups
                .iter_mut()
                .filter(|group| group.len() as f64 >= count_min),
        );
        common.sort_by_key(|group| std::cmp::Reverse(group.len()));
        for group in common.into_iter().take(target).map(std::mem::take) {
            self.common.extend(
                group
                    .first()
                    .map(|(value, _)| (value.clone(), group.len() as f64 / sampled)),
            );
        }
        self.common.sort_by(|a, b| a.0.key.cmp(&b.0.key));
        let steps = (groups.len() - self.common.len())
            .saturating_sub(1)
            .min(target);
        let others = Vec::from_iter(groups.into_iter().flatten());
        let bounds = (0..=steps).filter_map(|step| {
            others.get((others.len().saturating_sub(1) * step).checked_div(steps)?)
        });
        self.bounds = bounds.map(|(value, _)| value.clone()).collect();
    }

    /// The number of distinct values among `rows` rows, at least 1.
    pub fn distinct_among(&self, rows: f64) -> f64 {
        (if self.distinct < 0.0 {
            -self.distinct * rows
        } else {
            self.distinct
        })
        .max(1.0)
    }

    fn uncommon_share(&self) -> f64 {
        (1.0 - self.null_share - self.common.iter().map(|(_, share)| share).sum::<f64>()).max(0.0)
    }

    /// The share of `rows` rows that have one of these sort keys.
    pub fn share_of_keys(&self, keys: &[Vec<u8>], rows: f64) -> f64 {
        let others = (self.distinct_among(rows) - self.common.len() as f64).max(1.0);
        let uncommon = (self.uncommon_share() / others).max(1.0 / rows);
        let share = |key: &Vec<u8>| {
            let at = self
                .common
                .binary_search_by(|(value, _)| value.key.cmp(key));
            at.ok()
                .and_then(|at| self.common.get(at))
                .map_or(uncommon, |(_, share)| *share)
        };
        keys.iter().map(share).sum::<f64>().min(1.0)
    }

    /// The share of the rows whose sort key is less than `key`.
    pub fn share_below(&self, key: &[u8]) -> f64 {
        let common = self
            .common
            .iter()
            .take_while(|(value, _)| *value.key < *key);
        let above = self.bounds.partition_point(|bound| *bound.key < *key);
        let of_others = match (
            self.bounds.get(above.wrapping_sub(1)),
            self.bounds.get(above),
        ) {
            (None, None) => 0.5,
            (None, Some(_)) => 0.0,
            (Some(_), None) => 1.0,
            (Some(low), Some(high)) => {
                ((above - 1) as f64 + interpolate(&low.key, &high.key, key))
                    / (self.bounds.len() - 1) as f64
            }
        };
        common.map(|(_, share)| share).sum::<f64>() + of_others * self.uncommon_share()
    }
}
