//! Finds the range of a key and that range's leader, among the local replicas or in the range cache. The
//! cache is filled from the system range, which stores each range's *location*: its bounds and members.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use pontoon_raft::NodeId;

use crate::cluster::{RangeLocation, decode_row};
use crate::keys::{self, Span, after};
use crate::range::{Descriptor, Refusal, Replica, SYSTEM_RANGE};
use crate::requests::{RowPage, ScanPage};
use crate::routing::Router;
use crate::routing::range_cache::{RemoteRange, Route};

/// Range locations per response.
const LOCATION_BATCH_ROWS: u64 = 1_024;

/// Whether the range cache was found to be newer than this replica.
fn is_outdated(replica: &Replica) -> bool {
    replica.state().outdated.load(Ordering::Relaxed)
}

impl Router {
    /// The range that holds `key`.
    pub(crate) fn route(&self, key: &[u8]) -> Result<Route, Refusal> {
        let local = self.ranges.at(key);
        let trusted = |local: &&Arc<Replica>| !self.is_leaderless(local) && !is_outdated(local);
        if let Some(replica) = local.as_ref().filter(trusted) {
            return Ok(Route::Local(Arc::clone(replica)));
        }
        let system = keys::system_span();
        let remote = match system.contains(key) {
            true => self.system_location(),
            false => self.range_cache.at(key),
        };
        match (remote, local) {
            (Some(remote), Some(local)) if !remote.is_newer_than(&local) => {
                local.state().outdated.store(false, Ordering::Relaxed);
                Ok(Route::Local(local))
            }
            (Some(remote), _) => Ok(Route::Remote(remote)),
            (None, Some(local)) => Ok(Route::Local(local)),
            (None, None) => Err(Refusal::NotServed),
        }
    }

    /// Caches a range location. A local replica with older information is no longer used for routing: a
    /// lagging follower may have bounds from before a split.
    pub(crate) fn learn_location(&self, location: RangeLocation) {
        let local = self.ranges.at(&location.descriptor.span.start);
        let local = local.filter(|local| RemoteRange::new(location.clone()).is_newer_than(local));
        self.range_cache.learn(location);
        if let Some(local) = local {
            local.state().outdated.store(true, Ordering::Relaxed);
        }
    }

    /// Whether a replica knows no leader, as when it has missed its own removal from the range.
    pub(super) fn is_leaderless(&self, replica: &Replica) -> bool {
        self.peers.is_some()
            && replica.leadership().is_none()
            && replica.group().leader_hint().is_none()
    }

    /// The range that holds the first keys of `span`, or, in reverse, the last ones; with the part
    /// of the span that it holds.
    pub(crate) fn route_part(&self, span: &Span, reverse: bool) -> Result<(Route, Span), Refusal> {
        let found = if reverse {
            let local = self.ranges.before(&span.end);
            let remote = || self.range_cache.before(&span.end);
            match local {
                Some(local) if self.is_leaderless(&local) || is_outdated(&local) => {
                    match remote() {
                        Some(remote) if remote.is_newer_than(&local) => Some(Route::Remote(remote)),
                        _ => Some(Route::Local(local)),
                    }
                }
                Some(local) => Some(Route::Local(local)),
                None => remote().map(Route::Remote),
            }
        } else {
            self.route(&span.start).ok()
        };
        let part = found.and_then(|route| {
            let part = route.span().intersection(span)?;
            Some((route, part))
        });
        part.ok_or(Refusal::NotServed)
    }

    /// The replica on this node that holds all of `span`, if there is one.
    pub(crate) fn local_replica_of(&self, span: &Span) -> Option<Arc<Replica>> {
        let replica = self.ranges.at(&span.start)?;
        (span.end <= replica.state().descriptor().span.end).then_some(replica)
    }

    /// The location of the system range, as reported by the coordinator (the node that leads it).
    fn system_location(&self) -> Option<Arc<RemoteRange>> {
        let members = self.view_cache.system_members();
        if members.is_empty() {
            return None;
        }
        let location = RangeLocation {
            descriptor: Descriptor {
                range: SYSTEM_RANGE,
                generation: 1,
                span: keys::system_span(),
                frozen: None,
            },
            members,
            position: self.view_cache.system_position(),
        };
        let remote = RemoteRange::new(location);
        remote.try_other_node(self.view_cache.coordinator());
        Some(Arc::new(remote))
    }

    /// The presumed leader of a replica's range, if that is another node.
    pub(super) fn remote_leader(&self, replica: &Replica) -> Option<NodeId> {
        self.peers.as_ref()?;
        if replica.leadership().is_some() {
            return None;
        }
        let leader = replica.group().leader_hint()?.node_store.node;
        (leader != self.me.node_store.node).then_some(leader)
    }

    /// The node that leads a range, as far as is known here.
    pub(crate) fn led_by(&self, route: &Route) -> Option<NodeId> {
        match route {
            Route::Local(replica) if replica.leadership().is_some() => {
                Some(self.me.node_store.node)
            }
            Route::Local(replica) => replica
                .group()
                .leader_hint()
                .map(|peer| peer.node_store.node),
            Route::Remote(remote) => remote.leader(),
        }
    }

    /// Reloads all range locations into the range cache.
    pub(super) fn look_up_ranges(&self) -> BoxFuture<'_, Result<(), Refusal>> {
        Box::pin(async move {
            if self.peers.is_none() {
                return Ok(());
            }
            let mut unread = keys::location_span();
            let at = self.timestamps.now().await?;
            while unread.start < unread.end {
                let route = self.route(&unread.start)?;
                let request = ScanPage {
                    span: unread.clone(),
                    reverse: false,
                    at,
                    rows_max: LOCATION_BATCH_ROWS,
                    bytes_max: usize::MAX,
                };
                let RowPage { rows, more, .. } =
                    self.send(&route, request, &self.deadline()).await?;
                for (_, stored) in &rows {
                    self.learn_location(decode_row::<RangeLocation>(stored)?);
                }
                match rows.last() {
                    Some((last, _)) if more => unread.start = after(last),
                    _ => break,
                }
            }
            Ok(())
        })
    }
}
