//! *Tenant groups*: indexes whose keys begin with the same column, as their tables [declare](TenantGroup). They are
//! divided at the same values, and the parts with one value form a [group](super::groups).
//!
//! ```text
//!  first index   |  a  |  b   |   c   |        a *piece* is a range of the first index, its root,
//!  second index  |  a  | b | b|   c   |        with the ranges that begin at its values
//! ```
//!
//! The bounds of the first index count for all. Another index passes a bound of its own to the first if an operator
//! has pinned it, if it parts the clients of different nodes, or if its piece is heavy.
//!
//! Invariant: splits and merges converge. Splits add no new value, and pieces merge only if they are far from heavy.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::cluster::RangeReport;
#[cfg(doc)]
use crate::cluster::TenantGroup;
use crate::keys::{self, Span};
use crate::placement::follow_workload::serve_different_nodes;
use crate::placement::plan::{PlacementConfig, PlannerInput};

/// A piece is heavy with this many times the load of two ranges that merge, or their size for each index.
const HEAVY_LOAD_FACTOR: u64 = 4;
const HEAVY_BYTES_FACTOR: u64 = 16;

/// What the tenant groups need.
#[derive(Default)]
pub(super) struct GroupLayout {
    /// The keys at which ranges must begin.
    pub(super) bounds: BTreeSet<Bytes>,
    /// The root of each other range of a piece.
    pub(super) roots: BTreeMap<u64, u64>,
}

/// The ranges of a piece beside its root, with the values at which they begin.
type Followers<'r> = Vec<(&'r RangeReport, &'r [u8])>;

/// Ranges in the order of their keys.
struct SortedRanges<'r>(Vec<&'r RangeReport>);

impl<'r> SortedRanges<'r> {
    fn holder(&self, key: &[u8]) -> Option<&'r RangeReport> {
        let after = (self.0).partition_point(|range| range.descriptor.span.start[..] <= *key);
        let range = self.0.get(after.checked_sub(1)?)?;
        range.descriptor.span.contains(key).then_some(range)
    }

    fn before(&self, range: &RangeReport) -> Option<&'r RangeReport> {
        let start = &range.descriptor.span.start;
        let position = (self.0).partition_point(|own| own.descriptor.span.start < *start);
        self.0.get(position.checked_sub(1)?).copied()
    }

    /// Those that begin within an index, with the columns of their first key.
    fn of_index(&self, prefix: &Bytes) -> impl Iterator<Item = (&'r RangeReport, &'r [u8])> {
        let first = (self.0).partition_point(|range| range.descriptor.span.start < *prefix);
        let later = self.0.iter().skip(first).copied();
        let within = later.take_while(|range| range.descriptor.span.start.starts_with(prefix));
        within.filter_map(|range| {
            let (_, columns) = keys::index_and_columns(&range.descriptor.span.start)?;
            Some((range, columns))
        })
    }
}

impl GroupLayout {
    pub(super) fn of(input: &PlannerInput, config: &PlacementConfig) -> Self {
        let (mut layout, mut groups) = (Self::default(), input.rules.tenant_groups().peekable());
        if groups.peek().is_some() {
            let mut ranges = SortedRanges(input.ranges.iter().collect());
            (ranges.0).sort_by_key(|range| &range.descriptor.span.start);
            groups.for_each(|indexes| layout.add(indexes, &ranges, (input, config)));
        }
        layout
    }

    /// Adds the group with these ascending prefixes, unless one range holds it all.
    fn add(
        &mut self,
        indexes: &[Bytes],
        ranges: &SortedRanges<'_>,
        (input, config): (&PlannerInput, &PlacementConfig),
    ) {
        let Some((first, others @ [.., last])) = indexes.split_first() else {
            return;
        };
        let end = Span::prefix(last).end;
        if (ranges.holder(first)).is_none_or(|range| end <= range.descriptor.span.end) {
            return;
        }
        self.bounds.extend(indexes.iter().cloned());
        let mut pieces = BTreeMap::<u64, Followers<'_>>::new();
        for (range, value) in others.iter().flat_map(|index| ranges.of_index(index)) {
            if let Some(root) = ranges.holder(&keys::key_with_columns(first, value)) {
                let root = root.descriptor.range;
                self.roots.insert(range.descriptor.range, root);
                pieces.entry(root).or_default().push((range, value));
            }
        }
        let light_bytes = config.merge_bytes.saturating_mul(indexes.len() as u64);
        let mut previous_bytes = 0;
        for (root, value) in ranges.of_index(first) {
            others.iter().for_each(|index| self.require(index, value));
            let followers = pieces.remove(&root.descriptor.range).unwrap_or_default();
            let all = || followers.iter().map(|(range, _)| *range).chain([root]);
            let bytes: u64 = all().map(|range| range.bytes).sum();
            if previous_bytes + bytes > light_bytes {
                self.require(first, value);
            }
            previous_bytes = bytes;
            let load: u64 = all().map(RangeReport::load).sum();
            let is_heavy = load > config.merge_load.saturating_mul(HEAVY_LOAD_FACTOR)
                || bytes > light_bytes.saturating_mul(HEAVY_BYTES_FACTOR);
            for (range, own) in &followers {
                let is_pinned = input.manual_splits.contains(&range.descriptor.span.start);
                let parts_clients =
                    (ranges.before(range)).is_some_and(|left| serve_different_nodes(left, range));
                if is_pinned || parts_clients || is_heavy && *own != value {
                    self.require(first, own);
                    self.bounds.insert(range.descriptor.span.start.clone());
                }
            }
        }
    }

    fn require(&mut self, index: &Bytes, value: &[u8]) {
        let key = keys::key_with_columns(index, value);
        if keys::is_within_limit(&key) {
            self.bounds.insert(key.into());
        }
    }
}
