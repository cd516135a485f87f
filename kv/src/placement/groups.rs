//! *Groups*: ranges that commit together get one leader. The first range of a group, its *root*, stands for all of them in
//! the balance, and the others follow it as they would follow their clients.
//!
//! Invariant: placement converges. Anchors have lower keys, so they form no cycle, and a follower counts neither as a
//! leadership nor as load, so its move changes no balance of leaders. The balance of replicas moves no root's leader.

use std::collections::BTreeMap;

use pontoon_raft::NodeId;

use crate::cluster::RangeReport;
use crate::placement::follow_workload::{DECISIVE_REQUESTS, top_requester};
use crate::placement::plan::{PlacementConfig, PlannerInput};
use crate::placement::tenant_groups::GroupLayout;
use crate::range::RequestSource;

/// The longest chain of anchors that is followed.
const DEPTH_MAX: usize = 8;

/// A commit costs about this many times as much across leaders. So a group with more than as many even shares of the
/// cluster's load gains by parting.
const SHARES_MAX: u64 = 3;
/// A group of up to this load stays together anyway.
const LIGHT_LOAD: u64 = 20_000;

/// Puts the load of each group at its root, and makes the root's leader the source of the others' requests. Only these
/// keep their [`RangeReport::anchor`], which then names the root.
pub(crate) fn fold_groups(input: &mut PlannerInput, config: &PlacementConfig) {
    let layout = GroupLayout::of(input, config);
    input.group_bounds = layout.bounds;
    if layout.roots.is_empty() && input.ranges.iter().all(|range| range.anchor.is_none()) {
        return;
    }
    let roots = roots(input, &layout.roots);
    let mut wholes = vec![0; input.ranges.len()];
    for (position, (range, root)) in input.ranges.iter().zip(&roots).enumerate() {
        if let Some(whole) = wholes.get_mut(root.unwrap_or(position)) {
            *whole += range.load();
        }
    }
    let share = wholes.iter().sum::<u64>() / (input.nodes.len() as u64).max(1);
    let load_max = LIGHT_LOAD.max(SHARES_MAX * share);
    for range in &mut input.ranges {
        range.anchor = None;
    }
    for (position, root) in roots.into_iter().enumerate() {
        let Some(root) = root else { continue };
        let whole = wholes.get(root).copied();
        let Ok([range, root]) = input.ranges.get_disjoint_mut([position, root]) else {
            continue;
        };
        // Noise must not part a group that has just met.
        let has_met = root.leader.node_store.node == range.leader.node_store.node;
        if whole <= Some(load_max + if has_met { load_max / 4 } else { 0 }) {
            let is_declared = layout.roots.contains_key(&range.descriptor.range);
            let next_leader = input.next_leaders.get(&root.descriptor.range);
            input.group_roots.insert(root.descriptor.range);
            follow(range, root, next_leader.copied(), is_declared);
        }
    }
}

/// The position of each range's root. `declared` has the anchors that tenant groups prescribe.
fn roots(input: &PlannerInput, declared: &BTreeMap<u64, u64>) -> Vec<Option<usize>> {
    let ids = input.ranges.iter().map(|range| range.descriptor.range);
    let positions = BTreeMap::from_iter(ids.zip(0..));
    let leaders = |range: &RangeReport| {
        let rule = input.rules.of(&range.descriptor.span);
        rule.map(|rule| (&rule.constraint, &rule.leaders))
            .filter(|constraints| *constraints != (&None, &None))
    };
    // A range's own rule comes first, and so do its own clients unless its table is declared.
    let anchors = Vec::from_iter(input.ranges.iter().map(|range| {
        let declared = declared.get(&range.descriptor.range).copied();
        let position = *positions.get(&declared.or(range.anchor)?)?;
        let anchor: &RangeReport = input.ranges.get(position)?;
        let clients = top_requester(range).filter(|_| declared.is_none());
        (anchor.descriptor.span.start < range.descriptor.span.start
            && clients.is_none_or(|node| node == anchor.leader.node_store.node)
            && leaders(range).is_none_or(|own| leaders(anchor) == Some(own)))
        .then_some(position)
    }));
    let root_of = |first: &Option<usize>| {
        let chain = std::iter::successors(*first, |anchor| *anchors.get(*anchor)?);
        chain.take(DEPTH_MAX).last()
    };
    anchors.iter().map(root_of).collect()
}

/// Passes the load of a range to its root. So it does with its clients, if it is declared and they are more.
fn follow(
    range: &mut RangeReport,
    root: &mut RangeReport,
    next_leader: Option<NodeId>,
    is_declared: bool,
) {
    let requests = |range: &RangeReport| range.top_source.map(|source| source.total_requests);
    // A factor keeps noise from choosing between two nodes.
    if is_declared && requests(range).map(|own| own / 2) > requests(root) {
        root.top_source = range.top_source;
    }
    root.cost = root.load() + range.load();
    (range.cost, range.requests) = (0, 0);
    range.anchor = Some(root.descriptor.range);
    range.top_source = Some(RequestSource {
        node: next_leader.unwrap_or(root.leader.node_store.node),
        requests: DECISIVE_REQUESTS,
        total_requests: DECISIVE_REQUESTS,
    });
}
