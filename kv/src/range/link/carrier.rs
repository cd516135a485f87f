//! On a busy node one range, the *carrier*, takes the small commits of the others into its entries, through links. So
//! the node pays for one entry at a time, however its clients' keys are split.
//!
//! The carrier is the range with the lowest keys among those that commit. A carried commit is a linked commit without
//! writes in its source.
//!
//! Invariant: its entry takes effect once it is acknowledged. It holds a read latch on [`BOUNDS_LATCH`] in the carrier
//! until the apply, as other commits hold write latches, so the carrier keeps its bounds.
//! Invariant: it never waits for that latch, which would be out of key order.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use parking_lot::Mutex;
use pontoon_raft::Leadership;

use super::active::ActiveLink;
use crate::concurrency::{LatchGuard, LatchRequest, ReadSpan};
use crate::fault::Fault;
use crate::keys;
use crate::range::queue::{
    CheckedCommit, CheckedWrites, CommitTime, LinkedWrites, QueueAnswer, QueuedWork, commit_bytes,
};
use crate::range::replica::Replica;
use crate::range::split_merge::BOUNDS_LATCH;
use crate::timestamp::Timestamp;

/// A commit with more bytes of keys and values costs more to replicate twice than its share of an entry.
const CARRIED_BYTES_MAX: u64 = 4 << 10;
/// A range without a commit of its own for this long carries no others.
const CARRIER_IDLE_MAX: Duration = Duration::from_millis(200);
/// How long a range keeps its commits after carrying has not paid.
const PAUSE: Duration = Duration::from_millis(if cfg!(test) { 200 } else { 10_000 });
/// Carrying does not pay if a range has this many commits for each entry anyway,
const COMMITS_PER_RECORD_MAX: u64 = 12;
/// or if requests for its keys force a delivery for fewer records than this.
const RECORDS_PER_URGENT_DELIVERY_MIN: u64 = 4;

struct Candidate {
    range: u64,
    first_key: Bytes,
    last_commit: Duration,
}

/// The carrier of a node.
#[derive(Default)]
pub(crate) struct CarrierChoice {
    chosen: Mutex<Option<Candidate>>,
    /// The commits that all carriers of the node have taken.
    pub(crate) carried: AtomicU64,
}

impl CarrierChoice {
    /// Notes a commit that begins in `range`, and returns the carrier.
    fn note_commit(&self, range: u64, first_key: &Bytes, now: Duration) -> u64 {
        let mut chosen = self.chosen.lock();
        match &*chosen {
            Some(other)
                if other.first_key < *first_key && now < other.last_commit + CARRIER_IDLE_MAX =>
            {
                other.range
            }
            _ => {
                *chosen = Some(Candidate {
                    range,
                    first_key: first_key.clone(),
                    last_commit: now,
                });
                range
            }
        }
    }
}

/// A place in the carrier's next entry for one commit.
pub(crate) struct Carriage {
    carrier: Arc<Replica>,
    guard: LatchGuard,
    /// From the carrier to each written range.
    links: Vec<Arc<ActiveLink>>,
}

impl Carriage {
    /// For a commit of `bytes` that is latched in `parts`, which are in key order. The links that it lacks count as
    /// wanted.
    pub(in crate::range) fn find<'a>(
        parts: impl Iterator<Item = (&'a Replica, Leadership)> + Clone,
        bytes: u64,
    ) -> Option<Self> {
        let (first, _) = parts.clone().next()?;
        if !first.queues_commands() || !first.services.gate.expects_several() {
            return None;
        }
        let (state, now) = (first.state(), first.runtime.monotonic());
        let first_key = state.descriptor.read().span.start.clone();
        if first_key[..] < *keys::USER_MIN {
            return None;
        }
        let range = (first.services.carrier).note_commit(state.range, &first_key, now);
        let is_paused = |(part, _): (&Replica, _)| part.state().links.is_carrying_paused(now);
        if range == state.range || bytes > CARRIED_BYTES_MAX || parts.clone().any(is_paused) {
            return None;
        }
        // The times of a carried range are old, since it has no entries of its own.
        let carrier = state
            .links
            .from(range)
            .and_then(|link| link.source.upgrade());
        if !carrier.as_deref().unwrap_or(first).is_busy() {
            return None;
        }
        let link_to = |(part, leadership): (&Replica, Leadership)| {
            let link = part.state().links.from(range);
            let link = link.filter(|link| link.target_term == leadership.term);
            if link.is_none() {
                part.want_link_from(range);
            }
            link
        };
        let links = Vec::from_iter(parts.clone().filter_map(link_to));
        let carrier = carrier.filter(|_| links.len() == parts.count())?;
        carrier.admit_rows(bytes).ok()?;
        let bounds = LatchRequest {
            writes: Arc::default(),
            reads: vec![ReadSpan::Point(BOUNDS_LATCH)],
        };
        let guard = carrier.state().latches.acquire(bounds).now_or_never()?;
        let term = carrier.leadership()?.term;
        (links.iter().all(|link| link.source_term == term)).then_some(Self {
            carrier,
            guard,
            links,
        })
    }

    /// Commits the writes of each part, whose latches stay until its delivery.
    pub(in crate::range) async fn commit(
        self,
        (start, time): (Timestamp, CommitTime),
        parts: Vec<(LatchGuard, CheckedWrites)>,
    ) -> QueueAnswer {
        let term = self.links.first().map_or(0, |link| link.source_term);
        let (mut linked, mut bytes) = (Vec::with_capacity(parts.len()), 0);
        for ((mut guard, checked), link) in parts.into_iter().zip(self.links) {
            if self.carrier.state().planted.has(Fault::ReleasesCarried) {
                let nothing = LatchRequest {
                    writes: Arc::default(),
                    reads: Vec::new(),
                };
                guard = self.carrier.state().latches.acquire(nothing).await;
            }
            bytes += commit_bytes(&checked.writes, &checked.replaced);
            link.note_carried();
            linked.push(LinkedWrites {
                link,
                guard,
                checked,
            });
        }
        let commit = QueuedWork::Commit(CheckedCommit {
            start,
            time,
            checked: None,
            linked,
        });
        (self.carrier.services.carrier.carried).fetch_add(1, Ordering::Relaxed);
        let latched = (self.guard, Leadership { term });
        self.carrier.enqueue(latched, commit, bytes).await
    }
}

impl Replica {
    /// Keeps the commits of this range from its carrier for a while, if its link has gained little by its last
    /// `records`, for which it had `urgent` early deliveries.
    pub(crate) fn review_carrying(&self, link: &ActiveLink, records: u64, urgent: u64) {
        let commits = link.take_carried();
        let is_useless = commits >= records * COMMITS_PER_RECORD_MAX
            || records < urgent * RECORDS_PER_URGENT_DELIVERY_MIN;
        if commits > 0 && is_useless {
            (self.state().links).pause_carrying(self.runtime.monotonic() + PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_range_carries_while_it_commits() {
        let choice = CarrierChoice::default();
        let carrier = |range, key: &'static str, ms| {
            choice.note_commit(range, &key.into(), Duration::from_millis(ms))
        };
        assert_eq!(carrier(7, "m", 0), 7);
        assert_eq!(carrier(8, "x", 10), 7);
        assert_eq!(carrier(9, "c", 20), 9);
        assert_eq!(carrier(7, "m", 210), 9);
        assert_eq!(carrier(7, "m", 220), 7);
    }
}
