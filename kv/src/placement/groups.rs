//! *Groups*: ranges that commit together get one leader. The first range of a group, its *root*, stands for all of them in
//! the balance, and the others follow it as they would follow their clients.
//!
//! Invariant: placement converges. Anchors have lower keys, so they form no cycle, and a follower counts neither as a
//! leadership nor as load, so its move changes no balance of leaders.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::cluster::RangeReport;
use crate::placement::follow_workload::{DECISIVE_REQUESTS, top_requester};
use crate::placement::plan::PlannerInput;
use crate::range::RequestSource;

/// The longest chain of anchors that is followed.
const DEPTH_MAX: usize = 8;

/// A commit costs about this many times as much across leaders. So a group with more than as many even shares of the
/// cluster's load gains by parting.
const SHARES_MAX: u64 = 3;
/// A group of up to this load stays together anyway.
const LIGHT_LOAD: u64 = 20_000;

/// The input with the load of each group at its root, and with the root's leader as the source of the others' requests.
/// Only these keep their [`RangeReport::anchor`], which then names the root.
pub(super) fn folded(input: &PlannerInput) -> Cow<'_, PlannerInput> {
    if input.ranges.iter().all(|range| range.anchor.is_none()) {
        return Cow::Borrowed(input);
    }
    let by_id = BTreeMap::from_iter(input.ranges.iter().map(|own| (own.descriptor.range, own)));
    let leaders = |range: &RangeReport| {
        let rule = input.rules.of(&range.descriptor.span);
        rule.map(|rule| (&rule.constraint, &rule.leaders))
            .filter(|constraints| *constraints != (&None, &None))
    };
    // A range's own clients and its own rule come first.
    let anchor_of = |range: &RangeReport| {
        let anchor = *by_id.get(&range.anchor?)?;
        (anchor.descriptor.span.start < range.descriptor.span.start
            && top_requester(range).is_none_or(|node| node == anchor.leader.node_store.node)
            && leaders(range).is_none_or(|own| leaders(anchor) == Some(own)))
        .then_some(anchor)
    };
    let root_of = |range: &RangeReport| {
        let chain = std::iter::successors(anchor_of(range), |anchor| anchor_of(anchor));
        chain.take(DEPTH_MAX).last()
    };
    let mut wholes = BTreeMap::<u64, u64>::new();
    for range in &input.ranges {
        *wholes
            .entry(root_of(range).unwrap_or(range).descriptor.range)
            .or_default() += range.load();
    }
    let share = wholes.values().sum::<u64>() / (input.nodes.len() as u64).max(1);
    let load_max = LIGHT_LOAD.max(SHARES_MAX * share);
    let (mut folded, mut loads) = (input.clone(), BTreeMap::<u64, u64>::new());
    for range in &mut folded.ranges {
        let root = root_of(range).filter(|root| {
            // Noise must not part a group that has just met.
            let has_met = root.leader.node_store.node == range.leader.node_store.node;
            let load_max = load_max + if has_met { load_max / 4 } else { 0 };
            wholes.get(&root.descriptor.range) <= Some(&load_max)
        });
        range.anchor = root.map(|root| root.descriptor.range);
        let Some(root) = root else { continue };
        *loads.entry(root.descriptor.range).or_default() += range.load();
        (range.cost, range.requests) = (0, 0);
        let next_leader = input.next_leaders.get(&root.descriptor.range);
        range.top_source = Some(RequestSource {
            node: next_leader.copied().unwrap_or(root.leader.node_store.node),
            requests: DECISIVE_REQUESTS,
            total_requests: DECISIVE_REQUESTS,
        });
    }
    for range in &mut folded.ranges {
        if let Some(load) = loads.get(&range.descriptor.range) {
            range.cost = range.load() + load;
        }
    }
    Cow::Owned(folded)
}
