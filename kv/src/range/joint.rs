//! [`LatchedPrewrite`]: one range's part of a *joint prewrite*, which holds the latches of several ranges on one node
//! while it takes a timestamp and validates reads. If the ranges are [linked](super::link), it commits versions in place
//! of intents.
//!
//! Invariant: from [`LatchedPrewrite::block_readers`] on, a read of its keys at or above the timestamp waits, and then
//! finds the intents, the versions or nothing of this attempt.

use std::sync::Arc;

use pontoon_raft::Leadership;

use crate::concurrency::LatchGuard;
use crate::error::Error;
use crate::keys;
use crate::mvcc::{Outcome, Replaced};
use crate::oracle::{OracleReading, TimestampSource};
use crate::range::command::Body;
use crate::range::evaluate::{self, Checked, CommitRequest};
use crate::range::link::{ActiveLink, Carriage};
use crate::range::proposal::ProposalOutcome;
use crate::range::queue::{
    CheckedCommit, CheckedWrites, CommitTime, LinkedWrites, QueuedWork, commit_bytes,
};
use crate::range::replica::{Refusal, Replica};
use crate::range::two_phase::{Evaluated, PrewriteRequest, Prewritten, conflict, write_latches};
use crate::timestamp::Timestamp;

/// A commit with more bytes of keys and values writes intents, and so copies them to no other range.
pub(crate) const LINKED_BYTES_MAX: u64 = 64 << 10;

/// The links of a commit.
pub(crate) enum LinkRoute {
    /// From its first range to each of the others.
    Own(Vec<Arc<ActiveLink>>),
    /// From the node's carrier to all its ranges.
    Carried(Carriage),
}

/// Whether a transaction can commit through links.
pub(crate) enum LinkCheck {
    /// It can.
    Linked(LinkRoute),
    /// An earlier request has committed it, at this timestamp.
    Committed(Timestamp),
    /// It lacks a link, or has intents already.
    NeedsIntents,
}

/// A prewrite that holds its latches.
pub(crate) struct LatchedPrewrite<'a> {
    replica: &'a Replica,
    request: &'a PrewriteRequest,
    guard: LatchGuard,
    leadership: Leadership,
    rows_epoch: u64,
    /// The entry to propose; `None` before the evaluation, and if all intents exist.
    body: Option<Body>,
    /// The versions that a linked commit replaces.
    replaced: Vec<Replaced>,
}

impl Replica {
    /// Latches the keys of a prewrite. Readers still pass, so the caller may wait for the latches of another range.
    pub(crate) async fn latch_prewrite<'a>(
        &'a self,
        request: &'a PrewriteRequest,
    ) -> Result<LatchedPrewrite<'a>, Refusal> {
        let keys = request.admit(self)?;
        let guard = self.latched(write_latches(keys)).await;
        let rows_epoch = self.rows_epoch();
        let (Some(guard), Some(leadership)) = (guard, self.leadership()) else {
            return Err(Refusal::NeedsTwoPhases);
        };
        guard.set_owner(request.start);
        guard.admit_readers();
        Ok(LatchedPrewrite {
            replica: self,
            request,
            guard,
            leadership,
            rows_epoch,
            body: None,
            replaced: Vec::new(),
        })
    }
}

impl LatchedPrewrite<'_> {
    /// Makes readers wait. The timestamp is taken after this.
    pub(crate) fn block_readers(&self) {
        self.guard.block_readers();
    }

    /// Checks the writes for a commit at `reading`, and lets the readers below that pass. Returns the largest
    /// timestamp among the intents that the range will then have.
    pub(crate) fn evaluate(&mut self, reading: OracleReading) -> Result<Timestamp, Refusal> {
        self.guard.set_commit(reading.at);
        let evaluated = self.replica.evaluate_prewrite(self.request, reading);
        self.replica.check_rows_epoch(self.rows_epoch)?;
        let prewritten = match evaluated? {
            Evaluated::Done(prewritten) => prewritten,
            Evaluated::Replicate(body, _, prewritten) => {
                self.body = Some(body);
                prewritten
            }
        };
        match prewritten {
            Prewritten::Written(at) => Ok(at),
            Prewritten::Blocked(foreign) => Err(Refusal::Intent(foreign)),
        }
    }

    /// The open links for `parts`. Those that are missing count as wanted.
    fn links(parts: &[Self]) -> Option<LinkRoute> {
        let (source, targets) = parts.split_first()?;
        let bytes: u64 = parts.iter().map(|part| part.request.bytes()).sum();
        let mut keys = parts.iter().flat_map(|part| part.request.writes.keys());
        if bytes > LINKED_BYTES_MAX
            || !keys.all(|key| key[..] >= *keys::USER_MIN && keys::is_within_limit(key))
        {
            return None;
        }
        let leaders = parts.iter().map(|part| (part.replica, part.leadership));
        if let Some(carriage) = Carriage::find(leaders, bytes) {
            return Some(LinkRoute::Carried(carriage));
        }
        let link_to = |target: &Self| {
            let (from, to) = (source.replica.state(), target.replica.state());
            let terms = (source.leadership.term, target.leadership.term);
            let link = from.links.to(to.range);
            let link = link.filter(|link| (link.source_term, link.target_term) == terms);
            if link.is_none() {
                target.replica.want_link_from(from.range);
            }
            link
        };
        let links = Vec::from_iter(targets.iter().filter_map(link_to));
        (links.len() == targets.len()).then_some(LinkRoute::Own(links))
    }

    /// Checks the writes of all parts for a commit through links.
    pub(crate) fn check_links(
        parts: &mut [Self],
        timestamps: &dyn TimestampSource,
    ) -> Result<LinkCheck, Refusal> {
        let links = Self::links(parts);
        let has_intent = |part: &Self| {
            let keys = part.request.writes.keys();
            part.replica.no_intent_on(Timestamp::ZERO, keys).is_err()
                || (part
                    .replica
                    .check_unclaimed(part.request.writes.keys(), None))
                .is_err()
        };
        // A prewrite knows what to do with an intent or a claim, be it the transaction's own.
        if parts.iter().any(has_intent) {
            let commit = parts.iter().find_map(Self::recorded_commit);
            return Ok(commit.map_or(LinkCheck::NeedsIntents, LinkCheck::Committed));
        }
        let Some(links) = links else {
            return Ok(LinkCheck::NeedsIntents);
        };
        for part in parts {
            let checked = part.check_versions(timestamps);
            part.replica.check_rows_epoch(part.rows_epoch)?;
            match checked {
                Ok(Checked::Free(replaced)) => part.replaced = replaced,
                Ok(Checked::Committed(at)) => return Ok(LinkCheck::Committed(at)),
                Err(Refusal::Error(Error::TooLarge { .. })) => return Ok(LinkCheck::NeedsIntents),
                Err(refusal) => return Err(refusal),
            }
        }
        Ok(LinkCheck::Linked(links))
    }

    /// The timestamp at which a recovery has committed the transaction, if this part has its primary key.
    fn recorded_commit(&self) -> Option<Timestamp> {
        let PrewriteRequest { start, primary, .. } = self.request;
        self.request.writes.get(primary)?;
        match self.replica.txn_outcome(primary, *start).ok()?? {
            Outcome::Committed(commit) => Some(commit),
            Outcome::RolledBack => None,
        }
    }

    fn check_versions(&self, timestamps: &dyn TimestampSource) -> Result<Checked, Refusal> {
        let PrewriteRequest {
            start,
            primary,
            writes,
            ..
        } = self.request;
        let replica = self.replica;
        replica.check_serves_first_and_last(writes.first_key(), writes.last_key())?;
        // A push has rolled the transaction back, or may have.
        let is_fenced = *start < replica.state().safe_point()
            || writes.contains_key(primary) && replica.record(primary, *start)?.is_some();
        if is_fenced {
            return Err(conflict());
        }
        let request = CommitRequest {
            start: *start,
            writes: Arc::clone(writes),
            reads: Vec::new(),
            catalog_at: None,
        };
        Ok(evaluate::check_writes(replica, &request, timestamps)?)
    }

    /// Lets the readers below a commit's timestamp pass.
    pub(crate) fn set_commit(&self, commit: Timestamp) {
        self.guard.set_commit(commit);
    }

    /// Commits the parts that [`Self::check_links`] has passed, with one entry of the first range or the carrier.
    ///
    /// # Errors
    /// Only [`Error::Ambiguous`] may follow an effect.
    pub(crate) async fn commit_linked(
        parts: Vec<Self>,
        route: LinkRoute,
        time: CommitTime,
    ) -> Result<Timestamp, Refusal> {
        let first = parts.first().ok_or(Refusal::NeedsTwoPhases)?;
        let (source, leadership, start) = (first.replica, first.leadership, first.request.start);
        let bytes = |part: &Self| commit_bytes(&part.request.writes, &part.replaced);
        let bytes = parts.iter().map(bytes).sum();
        let mut parts = parts.into_iter().map(|part| {
            let (writes, replaced) = (Arc::clone(&part.request.writes), part.replaced);
            (part.guard, CheckedWrites { writes, replaced })
        });
        #[cfg(test)]
        source.delay_proposal().await;
        let answer = match route {
            LinkRoute::Carried(carriage) => carriage.commit((start, time), parts.collect()).await,
            LinkRoute::Own(links) => {
                let (guard, checked) = parts.next().ok_or(Refusal::NeedsTwoPhases)?;
                let linked = parts
                    .zip(links)
                    .map(|((guard, checked), link)| LinkedWrites {
                        link,
                        guard,
                        checked,
                    });
                let commit = QueuedWork::Commit(CheckedCommit {
                    start,
                    time,
                    checked: Some(checked),
                    linked: linked.collect(),
                });
                source.enqueue((guard, leadership), commit, bytes).await
            }
        };
        match answer? {
            (ProposalOutcome::Done, commit) => Ok(commit),
            (ProposalOutcome::Refused, _) => Err(Refusal::NeedsTwoPhases),
            (ProposalOutcome::Unknown, _) => Err(Error::Ambiguous.into()),
        }
    }

    /// Replicates the intents; returns whether they are certain to exist.
    pub(crate) async fn propose(self) -> Result<bool, Error> {
        let Some(body) = self.body else {
            return Ok(true);
        };
        let proposed = self
            .replica
            .propose_latched(self.guard, self.leadership, body);
        Ok(proposed.await? == ProposalOutcome::Done)
    }
}
