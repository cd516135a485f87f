//! [`LocalReplicas`]: the replicas that a node holds, found by key.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;
#[cfg(test)]
use pontoon_raft::invariant::{Violation, ensure};

use crate::keys::Span;
use crate::range::descriptor::Descriptor;
use crate::range::replica::Replica;

/// Maximum number of replicas that a lookup examines, going left from the key. The nearest ones may have been
/// merged into their left neighbour and not removed yet. Beyond this the lookup misses and the caller
/// retries.
const LOOKUP_STEPS_MAX: usize = 4;

/// The replicas on a node.
///
/// Invariant: their spans do not overlap, including those of replicas that await their initial snapshot.
/// A replica frozen for a merge is exempt: it stays listed until it is closed, and lookups by key skip it.
/// After a split, the upper keys have no replica until the new range is open; callers retry.
#[derive(Default)]
pub struct LocalReplicas {
    index: RwLock<ReplicaIndex>,
}

#[derive(Default)]
struct ReplicaIndex {
    by_range: BTreeMap<u64, Arc<Replica>>,
    /// The replicas whose bounds are known (generation above 0), by start key.
    by_start: BTreeMap<Bytes, Arc<Replica>>,
}

impl LocalReplicas {
    /// Adds a replica, or reindexes it after a snapshot.
    pub fn insert(&self, replica: Arc<Replica>) {
        let range = replica.state().range;
        let Descriptor {
            generation, span, ..
        } = replica.state().descriptor();
        let mut index = self.index.write();
        index
            .by_start
            .retain(|_, known| known.state().range != range);
        if generation > 0 {
            index.by_start.insert(span.start, Arc::clone(&replica));
        }
        index.by_range.insert(range, replica);
    }

    /// Forgets the replica of a range.
    pub fn remove(&self, range: u64) {
        let mut index = self.index.write();
        index
            .by_start
            .retain(|_, known| known.state().range != range);
        index.by_range.remove(&range);
    }

    /// The replica that holds `key`.
    pub fn at(&self, key: &[u8]) -> Option<Arc<Replica>> {
        let index = self.index.read();
        let bounds = (Bound::Unbounded, Bound::Included(key));
        // A range that was merged into its left neighbour may still be listed.
        let mut preceding = index
            .by_start
            .range::<[u8], _>(bounds)
            .rev()
            .take(LOOKUP_STEPS_MAX);
        let found = preceding.find(|(_, replica)| replica.state().contains(key));
        found.map(|(_, replica)| Arc::clone(replica))
    }

    /// The replica that holds the last keys before `end`.
    pub fn before(&self, end: &[u8]) -> Option<Arc<Replica>> {
        let index = self.index.read();
        let bounds = (Bound::Unbounded, Bound::Excluded(end));
        let mut preceding = index
            .by_start
            .range::<[u8], _>(bounds)
            .rev()
            .take(LOOKUP_STEPS_MAX);
        let found = preceding.find(|(_, replica)| {
            let descriptor = replica.state().descriptor();
            descriptor.frozen.is_none() && end <= descriptor.span.end.as_ref()
        });
        found.map(|(_, replica)| Arc::clone(replica))
    }

    /// The replica of a range.
    pub fn of(&self, range: u64) -> Option<Arc<Replica>> {
        self.index.read().by_range.get(&range).cloned()
    }

    /// The id of a range other than `range` whose replica holds keys of `span`, or expects them in its first
    /// snapshot.
    pub fn overlapping(&self, range: u64, span: &Span) -> Option<u64> {
        let index = self.index.read();
        let mut others = index.by_range.values();
        let found = others.find(|replica| {
            let state = replica.state();
            state.range != range && state.claimed_span().intersection(span).is_some()
        });
        found.map(|replica| replica.state().range)
    }

    /// All replicas, by range id.
    pub fn all(&self) -> Vec<Arc<Replica>> {
        self.index.read().by_range.values().cloned().collect()
    }
}

#[cfg(test)]
impl LocalReplicas {
    /// Verifies the invariants.
    pub(crate) fn check(&self) -> Result<(), Violation> {
        // A merged range stays frozen until it is closed.
        let live = self
            .all()
            .into_iter()
            .filter(|replica| !replica.state().is_frozen());
        let mut spans: Vec<Span> = live
            .map(|replica| replica.state().claimed_span())
            .filter(|span| span.start < span.end)
            .collect();
        spans.sort_by(|a, b| a.start.cmp(&b.start));
        ensure(
            spans.is_sorted_by(|a, b| a.end <= b.start),
            "the replicas of a node do not overlap",
        )
    }
}
