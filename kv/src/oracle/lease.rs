//! Spare timestamps and catalog leases, with which a node starts a transaction without waiting for the oracle.
//!
//! A *spare* is a timestamp that a node has received beyond its need. A *lease* is the oracle's promise to issue no
//! timestamp for a catalog change for a few milliseconds.
//!
//! Invariant: a lease ends on its node before the oracle takes it as ended. The node counts from before its request, and
//! the oracle from its arrival and half as long again. A new oracle assumes that its predecessor has just granted one.

use std::ops::Range;
use std::time::Duration;

use parking_lot::Mutex;

use super::OracleReading;
use crate::timestamp::Timestamp;

/// How long a node relies on a lease. Longer in tests, so that a simulated catalog change fits into one.
const LEASE: Duration = Duration::from_millis(if cfg!(test) { 60 } else { 10 });
/// The spares that a node requests with each batch of timestamps.
pub(crate) const SPARES: u32 = 512;
/// The age after which a spare is not used.
const SPARE_AGE_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Granted {
    /// Catalog changes that wait for their timestamps.
    changes: u32,
    end: Duration,
}

/// The oracle's side of the leases. All times are those of its monotonic clock.
#[derive(Default)]
pub(crate) struct GrantedLeases(Mutex<Granted>);

/// No lease is granted while this exists.
pub(crate) struct LeasePause<'a>(&'a GrantedLeases);

impl Drop for LeasePause<'_> {
    fn drop(&mut self) {
        self.0.0.lock().changes -= 1;
    }
}

impl GrantedLeases {
    /// Grants a lease unless a catalog change waits. The reading that it covers must be taken afterwards.
    pub(crate) fn grant(&self, now: Duration) -> bool {
        let mut granted = self.0.lock();
        if granted.changes == 0 {
            granted.end = granted.end.max(now + LEASE * 3 / 2);
        }
        granted.changes == 0
    }

    /// Accounts for the leases of earlier terms.
    pub(crate) fn inherit(&self, now: Duration) {
        let mut granted = self.0.lock();
        granted.end = granted.end.max(now + LEASE * 3 / 2);
    }

    /// Stops granting leases.
    pub(crate) fn pause(&self) -> LeasePause<'_> {
        self.0.lock().changes += 1;
        LeasePause(self)
    }

    /// The time until all leases have ended.
    pub(crate) fn remaining(&self, now: Duration) -> Duration {
        self.0.lock().end.saturating_sub(now)
    }
}

/// The state of a node's lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LeaseState {
    Valid,
    /// Valid, and past half of its time.
    Ending,
    Ended,
}

/// A node's side: the spares of the oracle's last answer. All times are those of its monotonic clock.
#[derive(Default)]
pub(crate) struct Spares {
    unused: Range<u64>,
    catalog_changed_at: Timestamp,
    requested_at: Duration,
    lease_end: Duration,
}

impl Spares {
    /// Takes the spares from `first` on. Answers must arrive in the order of their timestamps, so that an earlier lease
    /// covers the time since this one.
    pub(crate) fn refill(&mut self, first: OracleReading, requested_at: Duration, is_leased: bool) {
        self.unused = first.at.0..first.at.0 + u64::from(SPARES);
        (self.catalog_changed_at, self.requested_at) = (first.catalog_changed_at, requested_at);
        if is_leased {
            self.lease_end = requested_at + LEASE;
        }
    }

    /// A spare that is not older than the catalog change at `known_change`.
    pub(crate) fn take(
        &mut self,
        now: Duration,
        known_change: Timestamp,
    ) -> Option<(OracleReading, LeaseState)> {
        let (at, catalog_changed_at) = (Timestamp(self.unused.next()?), self.catalog_changed_at);
        if catalog_changed_at.max(known_change) > at || now > self.requested_at + SPARE_AGE_MAX {
            return None;
        }
        let lease = match self.lease_end.saturating_sub(now) {
            Duration::ZERO => LeaseState::Ended,
            left if left < LEASE / 2 => LeaseState::Ending,
            _ => LeaseState::Valid,
        };
        Some((
            OracleReading {
                at,
                catalog_changed_at,
            },
            lease,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(at: u64, catalog_changed_at: u64) -> OracleReading {
        let (at, catalog_changed_at) = (Timestamp(at), Timestamp(catalog_changed_at));
        OracleReading {
            at,
            catalog_changed_at,
        }
    }

    #[test]
    fn a_lease_ends_on_its_node_before_a_catalog_change_may_follow() {
        let (oracle, mut node, sent) = (GrantedLeases::default(), Spares::default(), LEASE);
        assert!(oracle.grant(sent));
        node.refill(reading(100, 7), sent, true);
        let pause = oracle.pause();
        assert!(!oracle.grant(sent + LEASE));
        node.refill(reading(1_000, 7), sent + LEASE / 2, false);
        let mut at = |now| {
            node.take(now, Timestamp(7))
                .map(|(spare, lease)| (spare.at.0, lease))
        };
        assert_eq!(at(sent + LEASE / 2), Some((1_000, LeaseState::Valid)));
        assert_eq!(at(sent + LEASE * 3 / 4), Some((1_001, LeaseState::Ending)));
        assert_eq!(at(sent + LEASE), Some((1_002, LeaseState::Ended)));
        assert_eq!(oracle.remaining(sent + LEASE), LEASE / 2);
        drop(pause);
        assert!(oracle.grant(sent + LEASE));
    }

    #[test]
    fn a_spare_is_recent_and_knows_its_catalog() {
        let (mut node, now) = (Spares::default(), Duration::ZERO);
        assert_eq!(node.take(now, Timestamp::ZERO), None);
        node.refill(reading(100, u64::MAX), now, true);
        assert_eq!(node.take(now, Timestamp::ZERO), None);
        node.refill(reading(1_000, 7), now, false);
        assert_eq!(node.take(now, Timestamp(5_000)), None);
        assert_eq!(node.take(SPARE_AGE_MAX * 2, Timestamp::ZERO), None);
        let left = std::iter::from_fn(|| node.take(now, Timestamp::ZERO));
        assert_eq!(left.count(), SPARES as usize - 2);
    }
}
