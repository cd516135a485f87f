//! The gateway's side of an async commit whose leaders validate its reads: each leader gets one [`JointPrewrite`] with
//! the writes of its ranges and all reads.
//!
//! Invariant: the largest timestamp of the leaders is the commit's. All keys were latched before it was issued, and its
//! leader has validated the reads up to it before any of its intents exists.
//! Invariant: two phases follow only if a leader has refused its part for certain. Its keys then get no intent of an
//! async commit, so no recovery commits the transaction.

use std::sync::Arc;

use futures::future::join_all;

use crate::error::Error;
use crate::fault::Fault;
use crate::mvcc::Outcome;
use crate::range::{Refusal, Writes, into_error};
use crate::requests::{CommitReceipt, JointPrewrite, LockedRanges};
use crate::routing::RangeWrites;
use crate::txn::multi_range::{Commit, send_txn_heartbeats, while_sending};

/// Each leader validates all reads, so a commit with more of them takes two phases.
pub(super) const VALIDATING_LEADERS_MAX: usize = 8;

/// The request for the leader of `parts`, which are some of the ranges of `whole`. It releases no lock: the next holder
/// has to read above the timestamps of all leaders.
fn request_for(whole: &JointPrewrite, parts: &[&RangeWrites]) -> JointPrewrite {
    let rows = parts.iter().flat_map(|part| part.writes.as_slice());
    let writes = Writes::from_sorted(rows.cloned().collect());
    let elsewhere = whole.writes.keys().filter(|key| !writes.contains_key(key));
    JointPrewrite {
        start: whole.start,
        primary: whole.primary.clone(),
        elsewhere: elsewhere.cloned().collect(),
        writes: Arc::new(writes),
        reads: whole.reads.clone(),
        catalog_at: whole.catalog_at,
        locks: LockedRanges {
            ranges: Vec::new(),
            ..whole.locks.clone()
        },
    }
}

/// What the leaders have answered.
#[derive(Default)]
struct Answers {
    /// The receipt with the largest timestamp.
    receipt: Option<CommitReceipt>,
    /// Some part may have intents, or get them later.
    is_uncertain: bool,
    /// A refusal without an effect; an error if there is one.
    refusal: Option<Refusal>,
}

impl FromIterator<Result<CommitReceipt, Refusal>> for Answers {
    fn from_iter<I: IntoIterator<Item = Result<CommitReceipt, Refusal>>>(all: I) -> Self {
        let mut answers = Self::default();
        for answer in all {
            match answer {
                Ok(receipt) => {
                    let both = answers.receipt.take().into_iter().chain([receipt]);
                    answers.receipt = both.max_by_key(|receipt| receipt.timestamp);
                }
                Err(Refusal::Error(Error::Ambiguous)) => answers.is_uncertain = true,
                Err(_) if matches!(answers.refusal, Some(Refusal::Error(_))) => {}
                Err(refusal) => answers.refusal = Some(refusal),
            }
        }
        answers
    }
}

impl Commit {
    /// Commits with one request to each leader. `None` if the transaction needs two phases or, under several leaders,
    /// has nothing to validate.
    pub(super) async fn prewrite_jointly(
        &mut self,
        whole: JointPrewrite,
    ) -> Result<Option<CommitReceipt>, Error> {
        let (txn_context, primary) = (Arc::clone(&self.txn_context), self.primary.clone());
        let router = &txn_context.router;
        let parts = router.group_by_range(&whole.writes).unwrap_or_default();
        let leaders = router.group_by_leader(&parts);
        let validates = !whole.reads.is_empty() || whole.locks.deferred.is_some();
        // The pieces of a large commit cannot follow the intents of some leaders.
        let may_divide = validates && !self.goes_in_pieces(&whole.writes);
        let leaders_max = if may_divide {
            VALIDATING_LEADERS_MAX
        } else {
            1
        };
        if parts.len() < 2 || leaders.len() > leaders_max {
            return Ok(None);
        }
        let primary_part = self.note_parts(&parts).map_err(into_error)?;
        let deadline = &router.deadline();
        let sent = async {
            if leaders.len() == 1 {
                return vec![router.send(&primary_part.route, whole, deadline).await];
            }
            let sends = leaders.iter().filter_map(|parts| {
                let mut request = request_for(&whole, parts);
                if router.planted.has(Fault::ValidatesAtOneLeader)
                    && !request.writes.contains_key(&primary)
                {
                    request.reads.clear();
                }
                Some(router.send(&parts.first()?.route, request, deadline))
            });
            join_all(sends).await
        };
        let heartbeats = send_txn_heartbeats(&txn_context, &primary, self.start);
        let answers = while_sending(heartbeats, sent).await;
        self.conclude(Answers::from_iter(answers)).await
    }

    async fn conclude(&mut self, answers: Answers) -> Result<Option<CommitReceipt>, Error> {
        if let Some(refusal) = answers.refusal {
            if answers.receipt.is_none() && !answers.is_uncertain {
                self.forget_spans();
            }
            // The clean-up records the rollback: a waiter on another node asks only the primary key.
            return match refusal {
                Refusal::Error(error) => Err(error),
                _ => Ok(None),
            };
        }
        let Some(receipt) = answers.receipt.filter(|_| !answers.is_uncertain) else {
            return Ok(Some(self.resolve_outcome(Error::Ambiguous).await?.into()));
        };
        self.unrecorded = receipt.has_intents;
        if !receipt.has_intents {
            self.forget_spans();
        }
        self.known_outcome = Some(Outcome::Committed(receipt.timestamp));
        Ok(Some(receipt))
    }
}
