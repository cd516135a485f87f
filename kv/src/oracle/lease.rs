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

/// How long a node relies on a lease.
const LEASE: Duration = Duration::from_millis(60);
/// The same soon after a catalog change, so that a series of changes is fast.
const SHORT_LEASE: Duration = Duration::from_millis(10);
/// How long after a catalog change leases are short. Brief in tests, so that simulated changes meet long leases.
const SHORT_LEASES_FOR: Duration = Duration::from_millis(if cfg!(test) { 50 } else { 2_000 });
/// The spares that a node requests with each batch of timestamps.
pub(crate) const SPARES: u32 = 512;
/// The age after which a spare is not used.
const SPARE_AGE_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Granted {
    /// Catalog changes that wait for their timestamps.
    changes: u32,
    end: Duration,
    short_until: Duration,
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
    /// Grants a lease of the returned length, unless a catalog change waits. The reading that it covers must be taken
    /// afterwards.
    pub(crate) fn grant(&self, now: Duration) -> Option<Duration> {
        let mut granted = self.0.lock();
        let lease = match (granted.changes, now < granted.short_until) {
            (0, true) => SHORT_LEASE,
            (0, false) => LEASE,
            _ => return None,
        };
        granted.end = granted.end.max(now + lease * 3 / 2);
        Some(lease)
    }

    /// Accounts for the leases of earlier terms.
    pub(crate) fn inherit(&self, now: Duration) {
        let mut granted = self.0.lock();
        granted.end = granted.end.max(now + LEASE * 3 / 2);
    }

    /// Stops granting leases.
    pub(crate) fn pause(&self, now: Duration) -> LeasePause<'_> {
        let mut granted = self.0.lock();
        granted.changes += 1;
        granted.short_until = granted.end.max(now) + SHORT_LEASES_FOR;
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
    /// Valid, and past three quarters of its time.
    Due,
    Ended,
}

/// A node's side: the spares of the oracle's last answer. All times are those of its monotonic clock.
#[derive(Default)]
pub(crate) struct Spares {
    unused: Range<u64>,
    catalog_changed_at: Timestamp,
    requested_at: Duration,
    lease: Duration,
    lease_end: Duration,
}

impl Spares {
    /// Takes the spares from `first` on, unless it has later ones. So no spare lies below the reading of its lease.
    pub(crate) fn refill(
        &mut self,
        first: OracleReading,
        requested_at: Duration,
        lease: Option<Duration>,
    ) {
        if first.at.0 >= self.unused.end {
            self.unused = first.at.0..first.at.0 + u64::from(SPARES);
            (self.catalog_changed_at, self.requested_at) = (first.catalog_changed_at, requested_at);
        }
        if let Some(lease) = lease {
            (self.lease, self.lease_end) = (lease, self.lease_end.max(requested_at + lease));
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
            left if left < self.lease / 4 => LeaseState::Due,
            left if left < self.lease / 2 => LeaseState::Ending,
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
        node.refill(reading(100, 7), sent, oracle.grant(sent));
        let pause = oracle.pause(sent);
        assert_eq!(oracle.grant(sent + LEASE), None);
        node.refill(reading(1_000, 7), sent + LEASE / 2, None);
        let mut at = |now| {
            node.take(now, Timestamp(7))
                .map(|(spare, lease)| (spare.at.0, lease))
        };
        assert_eq!(at(sent + LEASE / 2), Some((1_000, LeaseState::Valid)));
        assert_eq!(at(sent + LEASE * 3 / 4), Some((1_001, LeaseState::Ending)));
        assert_eq!(at(sent + LEASE * 7 / 8), Some((1_002, LeaseState::Due)));
        assert_eq!(at(sent + LEASE), Some((1_003, LeaseState::Ended)));
        assert_eq!(oracle.remaining(sent + LEASE), LEASE / 2);
        drop(pause);
        assert_eq!(oracle.grant(sent + LEASE), Some(SHORT_LEASE));
        let later = sent + LEASE * 2 + SHORT_LEASES_FOR;
        assert_eq!(oracle.grant(later), Some(LEASE));
    }

    #[test]
    fn a_late_answer_brings_no_spares_from_before_the_lease() {
        let (mut node, now) = (Spares::default(), Duration::ZERO);
        node.refill(reading(1_000, 900), now, Some(LEASE));
        node.refill(reading(100, 7), now, None);
        let spare = node.take(now, Timestamp(7));
        assert_eq!(spare, Some((reading(1_000, 900), LeaseState::Valid)));
    }

    #[test]
    fn a_spare_is_recent_and_knows_its_catalog() {
        let (mut node, now) = (Spares::default(), Duration::ZERO);
        assert_eq!(node.take(now, Timestamp::ZERO), None);
        node.refill(reading(100, u64::MAX), now, Some(LEASE));
        assert_eq!(node.take(now, Timestamp::ZERO), None);
        node.refill(reading(1_000, 7), now, None);
        assert_eq!(node.take(now, Timestamp(5_000)), None);
        assert_eq!(node.take(SPARE_AGE_MAX * 2, Timestamp::ZERO), None);
        let left = std::iter::from_fn(|| node.take(now, Timestamp::ZERO));
        assert_eq!(left.count(), SPARES as usize - 2);
    }
}
