//! The state of links in memory: [`Links`] on every replica, and an [`ActiveLink`] on the node that has opened one.
//!
//! Invariant: the latches of a record end only when the applied state shows it delivered or its link closed, or when its
//! entry is certain to have no effect. A change of leader does not end them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::stored::{InboundLink, LinkChange, StoredLinks};
use crate::concurrency::LatchGuard;
use crate::range::replica::Replica;

/// The most links of which a range is the target.
const INBOUND_MAX: usize = 32;
/// A link costs three entries or more, so it opens after this many commits within [`DEMAND_WINDOW`] have lacked it.
const DEMAND_MIN: u32 = if cfg!(test) { 1 } else { 8 };
const DEMAND_WINDOW: Duration = Duration::from_secs(1);
/// The most sources whose demand a target counts.
const DEMAND_SOURCES_MAX: usize = 256;
/// Undelivered commits of this size are delivered at once. A delivery ends with the record that reaches it.
pub(super) const DELIVERY_BYTES: usize = if cfg!(test) { 256 } else { 48 << 10 };

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// The target may not have applied the entry that opens it.
    Opening,
    Open,
    /// It admits no record, and awaits its settlement.
    Closed,
    /// The target has delivered all records.
    Settled,
}

/// A record whose delivery this node has not applied.
struct PendingRecord {
    number: u64,
    commits: Bytes,
    /// The latches of its keys in the target.
    guards: Vec<LatchGuard>,
    is_committed: bool,
}

struct ActiveState {
    stage: Stage,
    /// The number of the last record that has committed.
    committed: u64,
    pending: VecDeque<PendingRecord>,
}

/// A link between two replicas that lead on this node.
pub(crate) struct ActiveLink {
    pub(crate) id: u64,
    pub(super) source: Weak<Replica>,
    source_range: u64,
    pub(crate) source_term: u64,
    pub(crate) target_term: u64,
    /// The first key of the target.
    pub(in crate::range) target: Bytes,
    state: Mutex<ActiveState>,
    /// Signals that a delivery is urgent, or that the link has closed.
    pub(crate) urgent: Arc<Notify>,
    /// The commits that its source has [carried](super::carrier) since the last review.
    carried: AtomicU64,
}

impl ActiveLink {
    pub(super) fn new(
        id: u64,
        source: &Arc<Replica>,
        [source_term, target_term]: [u64; 2],
        target: Bytes,
    ) -> Arc<Self> {
        let state = ActiveState {
            stage: Stage::Opening,
            committed: 0,
            pending: VecDeque::new(),
        };
        Arc::new(Self {
            id,
            source: Arc::downgrade(source),
            source_range: source.state().range,
            source_term,
            target_term,
            target,
            state: Mutex::new(state),
            urgent: Arc::default(),
            carried: AtomicU64::new(0),
        })
    }

    pub(super) fn note_carried(&self) {
        self.carried.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn take_carried(&self) -> u64 {
        self.carried.swap(0, Ordering::Relaxed)
    }

    /// Whether it admits records.
    pub(crate) fn is_open(&self) -> bool {
        self.state.lock().stage == Stage::Open
    }

    /// Whether it is open, or about to be.
    fn is_in_use(&self) -> bool {
        matches!(self.state.lock().stage, Stage::Opening | Stage::Open)
    }

    /// Admits no further record.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        if state.stage != Stage::Settled {
            state.stage = Stage::Closed;
        }
        self.urgent.notify_one();
    }

    /// The number of the last record that has committed.
    pub(crate) fn committed(&self) -> u64 {
        self.state.lock().committed
    }

    /// Keeps the latches of a record that the source is about to propose, and returns its number. The source proposes
    /// one at a time.
    pub(in crate::range) fn add_record(&self, commits: Bytes, guards: Vec<LatchGuard>) -> u64 {
        let mut state = self.state.lock();
        let number = state.committed + 1;
        // Otherwise a later leader of the source has answered the settlement, so the entry has no effect.
        if state.stage != Stage::Settled {
            state.pending.push_back(PendingRecord {
                number,
                commits,
                guards,
                is_committed: false,
            });
        }
        number
    }

    /// The last record has committed.
    pub(in crate::range) fn commit_record(&self) {
        let mut state = self.state.lock();
        state.committed += 1;
        if let Some(record) = state.pending.back_mut() {
            record.is_committed = true;
            for guard in &record.guards {
                guard.signal_waiters_to(&self.urgent);
            }
        }
        let bytes = state.pending.iter().map(|record| record.commits.len());
        if bytes.sum::<usize>() >= DELIVERY_BYTES {
            self.urgent.notify_one();
        }
    }

    /// The entry of the last record has no effect.
    pub(in crate::range) fn drop_record(&self) {
        let mut state = self.state.lock();
        state.pending.pop_back_if(|record| !record.is_committed);
    }

    /// Lets go of the latches of all records; a planted bug.
    pub(in crate::range) fn release_latches(&self) {
        let mut state = self.state.lock();
        (state.pending.iter_mut()).for_each(|record| record.guards.clear());
    }

    /// The delivery of the first committed records, if there are any.
    pub(super) fn next_delivery(&self) -> Option<LinkChange> {
        let state = self.state.lock();
        let after = state.pending.front()?.number - 1;
        let (mut commits, mut upto) = (Vec::new(), after);
        for record in state.pending.iter().filter(|record| record.is_committed) {
            if commits.len() >= DELIVERY_BYTES {
                self.urgent.notify_one();
                break;
            }
            commits.extend_from_slice(&record.commits);
            upto = record.number;
        }
        (upto > after).then(|| LinkChange::Deliver {
            link: self.id,
            after,
            upto,
            commits: commits.into(),
            closes: false,
        })
    }

    /// Follows the applied state of the target. False once the link is settled.
    fn follow(&self, stored: &StoredLinks) -> bool {
        let mut state = self.state.lock();
        match (stored.inbound.get(&self.id), state.stage) {
            (Some(_), Stage::Opening) => state.stage = Stage::Open,
            (Some(link), _) => (state.pending).retain(|record| record.number > link.delivered),
            (None, Stage::Opening) => {}
            (None, _) => {
                state.stage = Stage::Settled;
                state.pending.clear();
                self.urgent.notify_one();
            }
        }
        state.stage != Stage::Settled
    }
}

/// What the leader of a range has to do for a link.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum LinkTask {
    /// Open a link from this range, and deliver its records.
    Run { source: u64 },
    /// Fetch the remaining records of this link, and close it.
    Settle { link: u64 },
    /// Remove the records of this link once its target has closed it.
    Forget { link: u64 },
}

/// The ranges of a node that have a new [`LinkTask`].
#[derive(Default)]
pub(crate) struct LinkWork {
    ranges: Mutex<BTreeSet<u64>>,
    added: Notify,
}

impl LinkWork {
    pub(crate) fn add(&self, range: u64) {
        self.ranges.lock().insert(range);
        self.added.notify_one();
    }

    /// Waits for an [`Self::add`], and takes the ranges.
    pub(crate) async fn take(&self) -> BTreeSet<u64> {
        self.added.notified().await;
        std::mem::take(&mut self.ranges.lock())
    }
}

#[derive(Default)]
struct LinksState {
    stored: StoredLinks,
    /// The unsettled links that this node has opened to the range, by id.
    inbound: BTreeMap<u64, Arc<ActiveLink>>,
    /// The latest link from the range to each target.
    outbound: BTreeMap<u64, Arc<ActiveLink>>,
    /// By source: since when commits have lacked a link, and how many.
    demand: BTreeMap<u64, (Duration, u32)>,
    /// No [carrier](super::carrier) takes its commits before this time.
    carrying_resumes: Duration,
}

/// The links of a replica.
#[derive(Default)]
pub(crate) struct Links {
    /// The term of the oldest stored link of which it is the target; 0 for none.
    term: AtomicU64,
    state: Mutex<LinksState>,
}

impl Links {
    /// Whether no link of an earlier term keeps the leader of `term` from serving.
    #[inline]
    pub(in crate::range) fn are_settled_before(&self, term: u64) -> bool {
        let oldest = self.term.load(Ordering::SeqCst);
        oldest == 0 || oldest == term
    }

    pub(crate) fn stored(&self) -> StoredLinks {
        self.state.lock().stored.clone()
    }

    /// A link that the range stores as its target.
    pub(crate) fn stored_inbound(&self, link: u64) -> Option<InboundLink> {
        self.state.lock().stored.inbound.get(&link).cloned()
    }

    /// The numbers of the records that the range stores for a link.
    pub(crate) fn stored_records(&self, link: u64) -> Option<RangeInclusive<u64>> {
        self.state.lock().stored.outbox.get(&link).cloned()
    }

    /// Whether the range stores a link from the range that begins at `first_key`.
    pub(crate) fn is_linked_from(&self, first_key: &[u8]) -> bool {
        let inbound = &self.state.lock().stored.inbound;
        inbound.values().any(|link| link.source == first_key)
    }

    /// Whether the range stores no link and no record.
    pub(in crate::range) fn is_empty(&self) -> bool {
        self.state.lock().stored == StoredLinks::default()
    }

    /// Takes the rows that are in the engine by now, and releases the latches of delivered records.
    pub(in crate::range) fn set_stored(&self, stored: StoredLinks) {
        let mut state = self.state.lock();
        let oldest = stored.inbound.values().map(|link| link.term).min();
        self.term.store(oldest.unwrap_or(0), Ordering::SeqCst);
        state.inbound.retain(|_, link| link.follow(&stored));
        state.stored = stored;
    }

    /// The open link from this range to `target`.
    pub(crate) fn to(&self, target: u64) -> Option<Arc<ActiveLink>> {
        let link = Arc::clone(self.state.lock().outbound.get(&target)?);
        link.is_open().then_some(link)
    }

    /// The open link from `source` to this range.
    pub(super) fn from(&self, source: u64) -> Option<Arc<ActiveLink>> {
        let inbound = &self.state.lock().inbound;
        let mut links = inbound.values().filter(|link| link.source_range == source);
        links.find(|link| link.is_open()).cloned()
    }

    pub(super) fn pause_carrying(&self, until: Duration) {
        self.state.lock().carrying_resumes = until;
    }

    pub(super) fn is_carrying_paused(&self, now: Duration) -> bool {
        now < self.state.lock().carrying_resumes
    }

    /// Counts a commit that has lacked a link from `source` to this range. True if one is due.
    pub(super) fn note_demand(&self, source: u64, now: Duration) -> bool {
        let demand = &mut self.state.lock().demand;
        demand.retain(|_, (since, _)| now < *since + DEMAND_WINDOW);
        if demand.len() >= DEMAND_SOURCES_MAX {
            return false;
        }
        let (_, count) = demand.entry(source).or_insert((now, 0));
        *count = count.saturating_add(1);
        *count == DEMAND_MIN
    }

    /// Registers a new link to this range; false if it has too many.
    pub(super) fn add_inbound(&self, link: &Arc<ActiveLink>) -> bool {
        let inbound = &mut self.state.lock().inbound;
        inbound.len() < INBOUND_MAX && inbound.insert(link.id, Arc::clone(link)).is_none()
    }

    /// Forgets a link that has failed to open, and so has no record.
    pub(super) fn remove_inbound(&self, link: u64) {
        self.state.lock().inbound.remove(&link);
    }

    /// Registers a new link from this range to `target`, and closes the one before it.
    pub(super) fn add_outbound(&self, target: u64, link: &Arc<ActiveLink>) {
        let outbound = &mut self.state.lock().outbound;
        outbound.retain(|_, link| link.is_in_use());
        if let Some(earlier) = outbound.insert(target, Arc::clone(link)) {
            earlier.close();
        }
    }

    /// Closes a link from this range, if this node has opened it.
    pub(super) fn close_outbound(&self, link: u64) {
        let state = self.state.lock();
        let outbound = state.outbound.values();
        outbound
            .filter(|active| active.id == link)
            .for_each(|active| active.close());
    }

    /// Closes all links of the range that this node has opened.
    pub(super) fn close_all(&self) {
        let state = self.state.lock();
        let links = state.inbound.values().chain(state.outbound.values());
        links.for_each(|link| link.close());
    }

    /// The tasks of a leader. A link that is in use has its own, which closes it when a term ends.
    pub(crate) fn take_tasks(&self) -> Vec<LinkTask> {
        let state = &mut *self.state.lock();
        let due = (state.demand).extract_if(.., |_, (_, count)| *count >= DEMAND_MIN);
        let mut tasks = Vec::from_iter(due.map(|(source, _)| LinkTask::Run { source }));
        let is_in_use = |active: &BTreeMap<u64, Arc<ActiveLink>>, link: u64| {
            (active.values()).any(|active| active.id == link && active.is_in_use())
        };
        let (inbound, outbox) = (state.stored.inbound.keys(), state.stored.outbox.keys());
        let closed = inbound.filter(|link| !is_in_use(&state.inbound, **link));
        tasks.extend(closed.map(|&link| LinkTask::Settle { link }));
        let left = outbox.filter(|link| !is_in_use(&state.outbound, **link));
        tasks.extend(left.map(|&link| LinkTask::Forget { link }));
        tasks
    }
}
