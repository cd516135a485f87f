//! What the leaders of a source and a target do for a link: open it, deliver and forget its records, and settle it.
//!
//! Deliveries take no latches. Their keys are latched already, or the range serves nothing.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pontoon_raft::Leadership;
use serde::{Deserialize, Serialize};

use super::active::{ActiveLink, DELIVERY_BYTES};
use super::stored::{LinkChange, OutboxRecord};
use crate::fault::Fault;
use crate::range::command::Body;
use crate::range::proposal::ProposalOutcome;
use crate::range::replica::{Refusal, Replica};
use crate::range::split_merge::BOUNDS_LATCH;
use crate::range::two_phase::write_latches;
use crate::timestamp::Timestamp;

/// How long a freeze waits for the end of the range's links, and how often it looks.
const UNLINK_TIMEOUT: Duration = Duration::from_secs(2);
const UNLINK_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Consecutive records of a closed link.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OutboxPage {
    /// The number of the last one.
    upto: u64,
    commits: Bytes,
    /// No record follows.
    is_last: bool,
}

impl Replica {
    /// Counts a commit that has lacked a link from `source` to this range, and has one opened after several.
    pub(in crate::range) fn want_link_from(&self, source: u64) {
        if (self.state().links).note_demand(source, self.runtime.monotonic()) {
            self.services.link_work.add(self.state().range);
        }
    }

    /// Opens the link `id` from `source`, which has the lower keys, to this range. It admits records once this node has
    /// applied the entry.
    pub(crate) async fn open_link(
        &self,
        source: &Arc<Self>,
        id: Timestamp,
    ) -> Option<Arc<ActiveLink>> {
        let is_changing = |end: &Self| end.state().reconfiguration_lock.try_lock().is_err();
        if is_changing(source) || is_changing(self) {
            return None;
        }
        // No freeze is in flight under this latch.
        let guard = self.latched(write_latches(Arc::from([BOUNDS_LATCH])));
        let (guard, leadership) = (guard.await?, self.leadership()?);
        guard.admit_readers();
        let [from, to] = [&**source, self].map(|replica| replica.state().descriptor().span.start);
        let terms = [source.leadership()?.term, leadership.term];
        let (link, links) = (
            ActiveLink::new(id.0, source, terms, to),
            &self.state().links,
        );
        if from >= link.target || !links.add_inbound(&link) {
            return None;
        }
        source.state().links.add_outbound(self.state().range, &link);
        let open = Body::Link(LinkChange::Open {
            link: link.id,
            source: from,
        });
        let opened = self.propose_latched(guard, leadership, open).await;
        if matches!(opened, Ok(ProposalOutcome::Done)) && link.is_open() {
            return Some(link);
        }
        // A commit may have used it if it has been open. The applied state then ends it.
        link.close();
        if links.stored_inbound(link.id).is_none() {
            links.remove_inbound(link.id);
        }
        None
    }

    /// Closes the links of this range, and waits for a short time until it stores none.
    pub(in crate::range) async fn unlink(&self) {
        let (links, until) = (
            &self.state().links,
            self.runtime.monotonic() + UNLINK_TIMEOUT,
        );
        links.close_all();
        while !links.is_empty() && self.runtime.monotonic() < until {
            self.services.link_work.add(self.state().range);
            self.runtime.sleep(UNLINK_POLL_INTERVAL).await;
        }
    }

    /// Delivers committed records of a link to this range, and waits until that is applied.
    pub(crate) async fn deliver(&self, link: &ActiveLink) -> Result<(), Refusal> {
        let Some(delivery) = link.next_delivery() else {
            return Ok(());
        };
        let term = link.target_term;
        self.propose_in(Leadership { term }, Body::Link(delivery))
            .await
    }

    /// Removes the records of a link from this range, up to a delivered one.
    pub(crate) async fn forget_records(&self, link: u64, upto: u64) -> Result<(), Refusal> {
        let forget = Body::Link(LinkChange::Forget { link, upto });
        self.propose(forget).await.map(drop)
    }

    /// Closes a link from the range that began at `first_key`, and returns its records after the number `after`.
    ///
    /// Invariant: no record is added afterwards. The link admits none in this term, a commit that has found it open has
    /// marked latches here until it is applied, and a leader has applied all entries of earlier terms.
    pub(crate) async fn close_outbound_link(
        &self,
        first_key: &Bytes,
        (link, after): (u64, u64),
    ) -> Result<OutboxPage, Refusal> {
        let (state, epoch) = (self.state(), self.rows_epoch());
        let leadership = self.await_leadership().await?;
        let span = state.descriptor().span;
        if !state.planted.has(Fault::SettlesWithoutFence) {
            state.links.close_outbound(link);
            let applied = self.while_leading(state.latches.wait_for_linked_commits());
            applied.await.ok_or(Refusal::NotServed)?;
        }
        if self.leadership() != Some(leadership) || !state.contains(first_key) {
            return Err(Refusal::NotServed);
        }
        // A range that has absorbed the source has none of its records.
        let numbers = state.links.stored_records(link);
        let (first, last) = numbers.map_or((after, after), RangeInclusive::into_inner);
        // The target has delivered more meanwhile, and refuses this page.
        let last = if first > after + 1 {
            after
        } else {
            last.max(after)
        };
        let (mut commits, mut upto) = (Vec::new(), after);
        while upto < last && commits.len() < DELIVERY_BYTES {
            upto += 1;
            let record = OutboxRecord::read(&*state.engine, &span.start, link, upto)?;
            commits.extend_from_slice(&record.commits);
        }
        self.check_rows_epoch(epoch)?;
        Ok(OutboxPage {
            upto,
            commits: commits.into(),
            is_last: upto == last,
        })
    }

    /// Delivers the records of a closed link that follow the number `after`. The range may be waiting for that to serve.
    pub(crate) async fn settle_link(
        &self,
        (link, after): (u64, u64),
        page: OutboxPage,
    ) -> Result<(), Refusal> {
        let delivery = LinkChange::Deliver {
            link,
            after,
            upto: page.upto,
            commits: page.commits,
            closes: page.is_last,
        };
        let leadership = self.lead_group().await?;
        self.propose_in(leadership, Body::Link(delivery)).await
    }

    /// Whether the range with `key` may still need the records of a link.
    pub(crate) async fn has_inbound_link(&self, key: &Bytes, link: u64) -> Result<bool, Refusal> {
        self.await_leadership().await?;
        let has_link = self.state().links.stored_inbound(link).is_some();
        match self.state().contains(key) {
            true => Ok(has_link),
            false => Err(Refusal::NotServed),
        }
    }
}
