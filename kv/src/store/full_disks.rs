//! Full disks in a cluster: a full node notifies the live nodes, and each decides by [`FullDisks`] which of
//! its replicas reject row writes or stop taking log entries. A full node still has its *reserve*, the space
//! kept for compactions and for commits that free space, until that is *exhausted* too.
//!
//! The notice is a separate RPC, since a node of an older release could not decode a heartbeat that carries
//! it. Range 1, the cluster metadata, is not blocked or paused by a notice: it is small, and every statement
//! needs it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use pontoon_raft::NodeId;

use crate::cluster::{Call, Recipient};
use crate::placement::{AVOIDED_FOR, FullDisks, FullNotice};
use crate::range::SYSTEM_RANGE;
use crate::routing::voters_of;
use crate::store::Store;

/// The interval between a full node's notices, and the timeout of each.
const INTERVAL: Duration = Duration::from_millis(500);

/// The time of each node's last full-disk notice, and whether its reserve was exhausted.
#[derive(Debug, Default)]
pub(crate) struct FullNodes(Mutex<BTreeMap<NodeId, (Duration, bool)>>);

impl Store {
    /// The last notices of all nodes that were full recently, this one included.
    pub(crate) fn full_notices(&self) -> BTreeMap<NodeId, FullNotice> {
        let now = self.runtime.monotonic();
        let mut received = self.full_nodes.0.lock();
        received.retain(|_, (at, _)| now.saturating_sub(*at) < AVOIDED_FOR);
        let notice = |(at, is_exhausted): (Duration, bool)| FullNotice {
            age: now.saturating_sub(at),
            is_exhausted,
        };
        received
            .iter()
            .map(|(node, last)| (*node, notice(*last)))
            .collect()
    }

    /// Records a node's full-disk notice, and applies it to the local replicas.
    pub(crate) fn note_full(&self, node: NodeId, is_exhausted: bool) {
        let last = (self.runtime.monotonic(), is_exhausted);
        self.full_nodes.0.lock().insert(node, last);
        self.apply_full_disks();
    }

    /// Runs after each sample of the local disk: sends a notice if one is due, and expires old ones.
    pub(crate) fn exchange_full_notices(&self) {
        let Some(peers) = &self.router.peers else {
            return;
        };
        let (me, disk_stats, notices) = (
            self.router.id(),
            self.disk_budget.stats(),
            self.full_notices(),
        );
        let is_current =
            |last: &FullNotice| last.age < INTERVAL && last.is_exhausted == disk_stats.is_exhausted;
        if !self.is_full() || notices.get(&me).is_some_and(is_current) {
            if !notices.is_empty() {
                self.apply_full_disks();
            }
            return;
        }
        self.note_full(me, disk_stats.is_exhausted);
        let call = match disk_stats.is_exhausted {
            true => Call::ReserveExhausted(me),
            false => Call::DiskFull(me),
        };
        for other in self
            .router
            .view_cache
            .alive()
            .into_iter()
            .filter(|node| *node != me)
        {
            let (runtime, sent) = (
                self.runtime.clone(),
                peers.call(Recipient::Node(other), call.clone()),
            );
            // A notice that is lost is followed by the next.
            self.runtime.spawn(async move {
                runtime.timeout(INTERVAL, sent).await;
            });
        }
    }

    /// Whether this node reports itself as full. Low space counts too: a leader that rejects only large
    /// commits may never fill its disk far enough to reject all, and without a notice its replicas would
    /// not move to a node with space.
    fn is_full(&self) -> bool {
        let disk_stats = self.disk_budget.stats();
        disk_stats.refuses || (disk_stats.is_nearly_full && self.router.view_cache.data_nodes() > 1)
    }

    fn full_disks(&self) -> FullDisks {
        FullDisks {
            view: self.router.view(),
            notices: self.full_notices(),
        }
    }

    /// Tells each local replica which full voter, if any, blocks its writes, and whether to pause replication
    /// to this node.
    fn apply_full_disks(&self) {
        let disks = self.full_disks();
        let is_any_full = disks.notices.values().any(FullNotice::is_in_force);
        let replicas = self.router.replicas().into_iter();
        for replica in replicas.filter(|local| local.state().range != SYSTEM_RANGE) {
            let configs = match is_any_full {
                true => voters_of(&replica),
                false => Vec::new(),
            };
            // The local disk is checked directly, which is more accurate than its notice.
            let full_node = disks
                .blocking_voter(&configs)
                .filter(|node| *node != self.router.id());
            // 0 stands for none.
            let number = full_node.unwrap_or_default().0;
            replica
                .state()
                .voter_with_full_disk
                .store(number, Ordering::Relaxed);
            replica
                .group()
                .pause_following(disks.pauses(self.router.id(), &configs));
        }
    }

    /// The nodes whose disks are full, this one included.
    pub fn full_nodes(&self) -> BTreeSet<NodeId> {
        let notices = self.full_notices().into_iter();
        let reported = notices.filter_map(|(node, notice)| notice.is_in_force().then_some(node));
        let own = self.is_full().then(|| self.router.id());
        reported
            .filter(|node| *node != self.router.id())
            .chain(own)
            .collect()
    }

    /// Whether any range rejects row writes because of a full disk.
    pub fn refuses_rows(&self) -> bool {
        if self.router.peers.is_none() {
            return self.disk_budget.stats().refuses;
        }
        let disks = self.full_disks();
        let mut ranges = self.router.range_voters().into_iter();
        ranges.any(|voters| {
            voters.range != SYSTEM_RANGE && disks.blocking_voter(&voters.configs).is_some()
        })
    }
}
