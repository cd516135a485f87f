//! A node's range reports: the payload of its heartbeat, and [`RangeMetrics`].

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::cluster::{RangeReport, Report, Usage};
use crate::range::{Replica, StoredBytes};
use crate::storage::Space;
use crate::store::Store;

/// Metrics of a node's ranges.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RangeMetrics {
    /// Replicas on the node.
    pub replicas: usize,
    /// Replicas that are leaders.
    pub leaders: usize,
    /// Replicas of idle ranges, which send no Raft messages.
    pub quiescent: usize,
    /// Replicas that neither lead with a quorum nor have recent leader contact, so they take no writes.
    pub without_quorum: usize,
    /// Followers and learners whose replication lag is large or unknown, in the ranges that this node
    /// leads.
    pub behind: usize,
    /// Requests per second to the ranges that the node leads.
    pub requests: u64,
    /// Bytes of the ranges that the node leads, roughly.
    pub bytes: u64,
    /// Commits since the start that have joined an entry of another range than their own.
    pub carried_commits: u64,
}

impl Store {
    /// The size of the data files of all replicas on this node.
    pub fn file_bytes(&self) -> StoredBytes {
        StoredBytes {
            rows: self.engine.file_bytes(Space::Newest),
            history: self.engine.file_bytes(Space::History),
        }
    }

    /// Collects the metrics of this node's ranges.
    pub fn range_metrics(&self) -> RangeMetrics {
        let (replicas, led) = (self.router.replicas(), self.report().leads);
        let behind = |range: &RangeReport| {
            let members = range.membership.members.keys();
            members
                .filter(|member| !range.has_caught_up(**member))
                .count()
        };
        let quiescent = replicas.iter().filter(|r| r.group().is_quiescent());
        let without_quorum = replicas.iter().filter(|r| !r.group().has_leader());
        RangeMetrics {
            replicas: replicas.len(),
            leaders: led.len(),
            quiescent: quiescent.count(),
            without_quorum: without_quorum.count(),
            behind: led.iter().map(behind).sum(),
            requests: led.iter().map(|range| range.requests).sum(),
            bytes: led.iter().map(|range| range.bytes).sum(),
            carried_commits: (self.opener.services.carrier.carried).load(Ordering::Relaxed),
        }
    }

    /// Builds this node's heartbeat report.
    pub fn report(&self) -> Report {
        let replicas = self.router.replicas();
        let summary = |replica: &Arc<Replica>| {
            let state = replica.state();
            (
                state.range,
                replica.group().replica(),
                state.is_initialized(),
            )
        };
        let leads = replicas
            .iter()
            .filter(|replica| replica.is_presumed_leader());
        Report {
            row: self.router.row.lock().clone(),
            usage: Usage {
                disk_bytes: self.volume_bytes,
                free_bytes: self.disk_budget.stats().free_bytes.unwrap_or_default(),
                data_bytes: self.engine.disk_bytes(),
            },
            replicas: replicas.iter().map(summary).collect(),
            leads: leads.map(|replica| report_of(replica)).collect(),
            stopping: self.router.stopping.load(Ordering::Relaxed),
        }
    }
}

/// A range as its leader reports it.
pub(crate) fn report_of(replica: &Replica) -> RangeReport {
    let status = replica.group().status();
    let last = status.last.map_or(0, |last| last.index);
    let lags = status.membership.members.keys().map(|member| {
        let matched = status.matched.get(member).copied().flatten();
        let behind = matched.map(|matched| last.saturating_sub(matched.index));
        let own = *member == replica.group().replica();
        (*member, if own { Some(0) } else { behind })
    });
    let lags = lags.collect();
    let node_store = status.membership.members.get(&replica.group().replica());
    let descriptor = replica.state().descriptor();
    // A frozen range may be merged away before the report arrives.
    let is_unfrozen = descriptor.frozen.is_none();
    RangeReport {
        descriptor,
        leader: pontoon_raft::Peer {
            replica: replica.group().replica(),
            node_store: node_store.copied().unwrap_or_default(),
        },
        lags,
        is_membership_stable: is_unfrozen
            && status.membership_committed
            && status.membership.configs.len() == 1,
        membership: status.membership,
        bytes: replica.state().size(),
        requests: replica.state().load.per_second(),
        top_source: replica.state().load.top_source(),
        term: status.term,
        cost: replica.state().load.lasting_cost(),
        anchor: replica.state().load.anchor(),
    }
}
