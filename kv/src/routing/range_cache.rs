//! [`Route`]: how a range is reached, through a local replica or through its location (its bounds and
//! members). [`RangeCache`]: the locations that this node has looked up.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use pontoon_raft::NodeId;

use crate::cluster::RangeLocation;
use crate::keys::Span;
use crate::range::Replica;
use crate::timestamp::Timestamp;

/// A range as its cached location describes it, for a node without an up-to-date replica of it.
#[derive(Debug)]
pub(crate) struct RemoteRange {
    location: RangeLocation,
    leader: Mutex<Option<NodeId>>,
    /// The round-robin position among the members, used while no leader is presumed.
    next_member: AtomicUsize,
}

impl RemoteRange {
    pub(crate) fn new(location: RangeLocation) -> Self {
        Self {
            location,
            leader: Mutex::new(None),
            next_member: AtomicUsize::new(0),
        }
    }

    /// Whether the location has newer bounds than a local replica, or the same bounds and a newer membership.
    pub(crate) fn is_newer_than(&self, replica: &Replica) -> bool {
        let membership_position = replica.group().status().membership.position;
        let generation = replica.state().descriptor().generation;
        (self.location.descriptor.generation, self.location.position)
            > (generation, membership_position)
    }

    /// The next target: the presumed leader, or else the members in round-robin order.
    pub(crate) fn recipient(&self) -> Option<NodeId> {
        if let Some(leader) = *self.leader.lock() {
            return Some(leader);
        }
        let members = &self.location.members;
        let next_member = self.next_member.load(Ordering::Relaxed) % members.len().max(1);
        members.get(next_member).map(|peer| peer.node_store.node)
    }

    /// The presumed leader: the node that last answered as such, or that a hint named.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        *self.leader.lock()
    }

    /// Switches to `leader` if known, or else to the next member.
    pub(crate) fn try_other_node(&self, leader: Option<NodeId>) {
        *self.leader.lock() = leader;
        self.next_member.fetch_add(1, Ordering::Relaxed);
    }

    /// Records that `node` responded as the leader.
    pub(crate) fn answered(&self, node: NodeId) {
        let mut leader = self.leader.lock();
        if *leader != Some(node) {
            *leader = Some(node);
        }
    }
}

/// The route to a range.
#[derive(Clone)]
pub(crate) enum Route {
    /// There is a replica on this node.
    Local(Arc<Replica>),
    /// The range is reached through its cached location.
    Remote(Arc<RemoteRange>),
}

impl Route {
    /// The range id.
    pub(crate) fn range(&self) -> u64 {
        match self {
            Self::Local(replica) => replica.state().range,
            Self::Remote(remote) => remote.location.descriptor.range,
        }
    }

    /// Its keys, as far as is known here.
    pub(crate) fn span(&self) -> Span {
        match self {
            Self::Local(replica) => replica.state().descriptor().span,
            Self::Remote(remote) => remote.location.descriptor.span.clone(),
        }
    }

    /// The next target node of a remote range.
    pub(crate) fn recipient(&self) -> Option<NodeId> {
        match self {
            Self::Local(_) => None,
            Self::Remote(remote) => remote.recipient(),
        }
    }

    /// Redirects a remote route to `leader`.
    pub(crate) fn try_other_node(&self, leader: NodeId) {
        if let Self::Remote(remote) = self {
            remote.try_other_node(Some(leader));
        }
    }

    /// The replica on this node.
    pub(crate) fn local_replica(&self) -> Option<&Arc<Replica>> {
        match self {
            Self::Local(replica) => Some(replica),
            Self::Remote(_) => None,
        }
    }

    /// Whether the replica on this node serves follower reads at `at`.
    pub(crate) fn is_closed(&self, at: Timestamp) -> bool {
        self.local_replica()
            .is_some_and(|replica| at <= replica.state().closed_timestamp())
    }
}

/// The range cache, by start key.
#[derive(Debug, Default)]
pub(crate) struct RangeCache {
    by_start: RwLock<BTreeMap<Bytes, Arc<RemoteRange>>>,
}

impl RangeCache {
    /// Caches a location, replacing the older ones that it overlaps.
    pub(crate) fn learn(&self, location: RangeLocation) {
        let mut by_start = self.by_start.write();
        let span = &location.descriptor.span;
        // Cached spans do not overlap each other, so their ends ascend with their starts.
        let before_end = by_start.range::<Bytes, _>(..&span.end).rev();
        let overlapping = before_end
            .map(|(_, cached)| Arc::clone(cached))
            .take_while(|cached| cached.location.descriptor.span.end > span.start);
        let overlapping = Vec::from_iter(overlapping);
        let is_newer = |cached: &Arc<RemoteRange>| {
            cached.location == location || cached.location.is_newer_than(&location)
        };
        if overlapping.iter().any(is_newer) {
            return;
        }
        for cached in overlapping {
            by_start.remove(&cached.location.descriptor.span.start);
        }
        by_start.insert(span.start.clone(), Arc::new(RemoteRange::new(location)));
    }

    /// All locations, in key order.
    pub(crate) fn locations(&self) -> Vec<RangeLocation> {
        let by_start = self.by_start.read();
        by_start
            .values()
            .map(|remote| remote.location.clone())
            .collect()
    }

    /// The range that holds `key`.
    pub(crate) fn at(&self, key: &[u8]) -> Option<Arc<RemoteRange>> {
        let by_start = self.by_start.read();
        let bounds = (Bound::Unbounded, Bound::Included(key));
        let (_, remote) = by_start.range::<[u8], _>(bounds).next_back()?;
        let holds = remote.location.descriptor.span.contains(key);
        holds.then(|| Arc::clone(remote))
    }

    /// The range that holds the last keys before `end`.
    pub(crate) fn before(&self, end: &[u8]) -> Option<Arc<RemoteRange>> {
        let by_start = self.by_start.read();
        let bounds = (Bound::Unbounded, Bound::Excluded(end));
        let (_, remote) = by_start.range::<[u8], _>(bounds).next_back()?;
        let holds = end <= remote.location.descriptor.span.end.as_ref();
        holds.then(|| Arc::clone(remote))
    }
}
