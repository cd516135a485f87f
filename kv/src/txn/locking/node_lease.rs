//! Node leases: the session locks (advisory locks) of a node's clients expire when its heartbeats stop, and
//! other nodes may then acquire them. Heartbeats go to the *coordinator*, the leader of range 1.
//!
//! ```text
//!  node          sends an accepted heartbeat       HOLDER_LEASE: its clients have lost their locks
//!                x---------------------------------|
//!  coordinator    x receives it                            OBSERVER_LEASE: others may take the locks
//!                 |----------------------------------------|
//! ```
//!
//! Invariant: a node sees its lease expire before any other node is told that it has. The node
//! counts from sending its last acknowledged heartbeat. The coordinator counts from receiving it
//! or, if newly elected, from taking over, which is after its predecessor accepted any heartbeat.
//! Clocks are not compared, but none may run more than 25% slower than another.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pontoon_raft::NodeId;

use crate::cluster::{Call, CallAnswer};
use crate::concurrency::Owner;
use crate::error::Error;
use crate::fault::Fault;
use crate::timestamp::Timestamp;
use crate::txn::TxnContext;

/// The lease duration as the node itself counts it.
const HOLDER_LEASE: Duration = Duration::from_secs(7);
/// The lease duration as other nodes count it.
const OBSERVER_LEASE: Duration = Duration::from_secs(10);
/// The poll interval while waiting for a valid lease.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout for asking the coordinator about a node's last heartbeat.
const RPC_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of this node's lease.
#[derive(Debug, Default)]
pub(crate) struct NodeLease {
    /// When the last acknowledged heartbeat was sent.
    renewed_at: Option<Duration>,
    /// The lease epoch: it increases whenever an expired lease is renewed.
    epoch: u64,
}

impl NodeLease {
    fn renew_lease(&mut self, sent_at: Duration) {
        if self.is_lease_expired(sent_at) {
            self.epoch += 1;
        }
        self.renewed_at = Some(sent_at);
    }

    fn is_lease_expired(&self, now: Duration) -> bool {
        self.renewed_at
            .is_none_or(|renewed_at| now.saturating_sub(renewed_at) > HOLDER_LEASE)
    }
}

impl TxnContext {
    /// Renews the lease: the coordinator has acknowledged the heartbeat sent at `sent_at`.
    pub(crate) fn renew_lease(&self, sent_at: Duration) {
        self.lease.lock().renew_lease(sent_at);
    }

    /// The epoch of this node's lease, or `None` while the lease is expired. A session lock is valid while
    /// the epoch stays the same. A node without peers needs no lease: its epoch is always 0.
    pub fn valid_lease(&self) -> Option<u64> {
        if self.router.peers.is_none() {
            return Some(0);
        }
        let now = self.runtime.monotonic();
        let lease = self.lease.lock();
        (!lease.is_lease_expired(now)).then_some(lease.epoch)
    }

    /// Waits for a valid lease and returns its epoch, as [`Self::valid_lease`] does.
    ///
    /// # Errors
    /// [`Error::Unavailable`] on timeout.
    pub(crate) async fn wait_for_lease(&self) -> Result<u64, Error> {
        let time_limit = Duration::from_millis(self.router.config.request_timeout_ms);
        let began = self.runtime.monotonic();
        loop {
            if let Some(lease) = self.valid_lease() {
                return Ok(lease);
            }
            if self.runtime.monotonic().saturating_sub(began) >= time_limit {
                return Err(Error::Unavailable {
                    message: "this node cannot reach the other nodes".into(),
                });
            }
            self.runtime.sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the ids (start timestamps) of the transactions among `owners` that may still be open. A
    /// transaction has ended if its node reports so, or does not respond and has an expired lease.
    pub(crate) async fn filter_open(
        &self,
        owners: impl Iterator<Item = Owner>,
    ) -> BTreeSet<Timestamp> {
        let mut by_node: BTreeMap<NodeId, Vec<Timestamp>> = BTreeMap::new();
        let troubles = &self.router.troubles;
        for owner in owners.filter(|owner| !troubles.is_abandoned(owner.node, owner.txn)) {
            by_node.entry(owner.node).or_default().push(owner.txn);
        }
        let mut all = BTreeSet::new();
        for (node, txns) in by_node {
            if node == self.router.id() {
                all.extend(txns.into_iter().filter(|txn| self.is_open(*txn)));
                continue;
            }
            match self
                .router
                .try_call_node(node, Call::OpenTxns(txns.clone()))
                .await
            {
                Some(CallAnswer::OpenTxns(open)) => all.extend(open),
                _ if self.is_peer_lease_expired(node).await => {}
                _ => all.extend(txns),
            }
        }
        all
    }

    /// Whether the coordinator confirms that another node's lease has expired.
    async fn is_peer_lease_expired(&self, node: NodeId) -> bool {
        if self.router.planted.has(Fault::EarlyLockTakeover) {
            return true;
        }
        let response = match self
            .router
            .call_node(self.router.id(), Call::HeartbeatAgeOf(node))
            .await
        {
            Err(_) => {
                self.router
                    .call_coordinator(Call::HeartbeatAgeOf(node), RPC_TIMEOUT)
                    .await
            }
            response => response,
        };
        matches!(response, Ok(CallAnswer::HeartbeatAge(age_ms)) if age_ms >= as_millis(OBSERVER_LEASE))
    }
}

/// In milliseconds.
pub(crate) fn as_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewing_an_expired_lease_changes_its_epoch() {
        let at = Duration::from_millis;
        let mut lease = NodeLease::default();
        assert!(lease.is_lease_expired(at(0)), "it was not heard yet");
        lease.renew_lease(at(500));
        let before = lease.epoch;
        lease.renew_lease(at(7_400));
        assert_eq!(lease.epoch, before);
        assert!(!lease.is_lease_expired(at(14_400)));
        assert!(lease.is_lease_expired(at(14_401)));
        lease.renew_lease(at(14_500));
        assert!(!lease.is_lease_expired(at(14_500)));
        assert_ne!(lease.epoch, before);
    }
}
