//! [`RangeWrites`]: the writes of a transaction, grouped by range.

use std::sync::Arc;

use pontoon_raft::NodeId;

use crate::keys::{Span, after};
use crate::range::{Refusal, Writes};
use crate::routing::{Route, Router};

/// The writes of a transaction to one range.
pub(crate) struct RangeWrites {
    pub(crate) route: Route,
    pub(crate) writes: Arc<Writes>,
}

impl RangeWrites {
    /// A span that holds all of its keys.
    pub(crate) fn span(&self) -> Option<Span> {
        let (first, last) = self.writes.first_key().zip(self.writes.last_key())?;
        Some(Span {
            start: first.clone(),
            end: after(last),
        })
    }
}

impl Router {
    /// Groups writes by range, in key order.
    pub(crate) fn group_by_range(&self, writes: &Arc<Writes>) -> Result<Vec<RangeWrites>, Refusal> {
        let (mut parts, mut left) = (Vec::<RangeWrites>::new(), writes.as_slice());
        while let Some((first, _)) = left.first() {
            let route = self.route(first)?;
            let end = route.span().end;
            let (here, rest) = left.split_at(left.partition_point(|(key, _)| *key < end));
            // The range was split or merged during the loop.
            if here.is_empty() || parts.iter().any(|part| part.route.range() == route.range()) {
                return Err(Refusal::NotServed);
            }
            let writes = match here.len() == writes.len() {
                true => Arc::clone(writes),
                false => Arc::new(Writes::from_sorted(here.to_vec())),
            };
            parts.push(RangeWrites { route, writes });
            left = rest;
        }
        Ok(parts)
    }

    /// The node that a commit presumes to lead a range.
    pub(crate) fn leader_for_commit(&self, route: &Route) -> Option<NodeId> {
        match route.local_replica() {
            Some(replica) if self.is_presumed_leader(replica) => Some(self.id()),
            _ => self.led_by(route),
        }
    }

    /// Groups the parts by the nodes that are presumed to lead them. One without a known leader stays alone.
    pub(crate) fn group_by_leader<'p>(
        &self,
        parts: &'p [RangeWrites],
    ) -> Vec<Vec<&'p RangeWrites>> {
        let mut groups = Vec::<(Option<NodeId>, Vec<_>)>::new();
        for part in parts {
            let leader = self.leader_for_commit(&part.route);
            let mut known = groups.iter_mut();
            match known.find(|(node, _)| leader.is_some() && *node == leader) {
                Some((_, group)) => group.push(part),
                None => groups.push((leader, vec![part])),
            }
        }
        groups.into_iter().map(|(_, group)| group).collect()
    }
}
