//! [`Movable`]: the ranges that rebalancing may move. They need no repair, have no change in progress, and were not
//! placed by a recent request of an operator.

use std::collections::BTreeMap;

use pontoon_raft::NodeId;

use crate::cluster::RangeReport;

/// The least loaded come first, because requests stall during a leadership transfer.
#[derive(Clone)]
pub(super) struct Movable<'r> {
    all: Vec<&'r RangeReport>,
    by_leader: BTreeMap<NodeId, Vec<&'r RangeReport>>,
}

impl<'r> Movable<'r> {
    pub(super) fn of(ranges: impl Iterator<Item = &'r RangeReport>) -> Self {
        let mut all = Vec::from_iter(ranges);
        all.sort_by_cached_key(|range| range.load());
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        for range in &all {
            by_leader
                .entry(range.leader.node_store.node)
                .or_default()
                .push(*range);
        }
        Self { all, by_leader }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &'r RangeReport> {
        self.all.iter().copied()
    }

    pub(super) fn led_by(&self, node: NodeId) -> impl Iterator<Item = &'r RangeReport> {
        self.by_leader.get(&node).into_iter().flatten().copied()
    }

    /// Leaves out a range that has got a step.
    pub(super) fn remove(&mut self, range: &RangeReport) {
        let led = self.by_leader.get_mut(&range.leader.node_store.node);
        for ranges in led.into_iter().chain([&mut self.all]) {
            ranges.retain(|other| !std::ptr::eq(*other, range));
        }
    }
}
