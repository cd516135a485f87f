//! The gateway's requests for claims, and the sweep that releases those of transactions that have ended.
//!
//! Invariant: each part of a transaction's claims is placed in the range that holds it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;

use crate::error::Error;
use crate::keys::Span;
use crate::range::{ClaimRequest, ClaimSet, ReadEntry, Refusal, ReleaseClaims, into_error};
use crate::routing::{Deadline, PushPolicy, Route};
use crate::timestamp::Timestamp;
use crate::txn::TxnContext;

/// The ranges that are asked at a time.
const RANGES_MAX: usize = 16;

/// Places the claims of one transaction.
pub(super) struct Claimant<'a> {
    txn_context: &'a TxnContext,
    id: Timestamp,
    set: &'a ClaimSet,
    unchanged: &'a [ReadEntry],
    /// The spans whose claims are not placed yet.
    left: Vec<Span>,
    requests: u32,
    /// The bounds of each request that may have taken effect.
    pub(super) spans: Vec<Span>,
}

impl<'a> Claimant<'a> {
    /// `unchanged` has the reads and the written keys of `set`.
    pub(super) fn new(
        txn_context: &'a TxnContext,
        id: Timestamp,
        set: &'a ClaimSet,
        unchanged: &'a [ReadEntry],
    ) -> Self {
        Self {
            txn_context,
            id,
            set,
            unchanged,
            left: set.bounds().into_iter().collect(),
            requests: 0,
            spans: Vec::new(),
        }
    }

    /// Places all claims. It waits for commits in progress, none of which waits for a claim.
    pub(super) async fn claim_all(&mut self) -> Result<(), Error> {
        let router = &self.txn_context.router;
        let deadline = &router.deadline();
        while !self.left.is_empty() {
            match self.claim_some(deadline).await {
                Ok(()) => deadline.reset(),
                Err(Refusal::NotServed | Refusal::NotLeader(_)) => {
                    router.wait_for_ranges(deadline).await?;
                }
                Err(Refusal::Intent(foreign)) => {
                    let (upto, force) = (Timestamp::MAX, false);
                    let policy = PushPolicy { upto, force };
                    router.wait_for_intent(&foreign, policy).await?;
                    deadline.reset();
                }
                Err(refusal) => return Err(into_error(refusal)),
            }
        }
        Ok(())
    }

    /// Asks several ranges at once. The spans that are refused stay in `left`.
    async fn claim_some(&mut self, deadline: &Deadline) -> Result<(), Refusal> {
        let router = &self.txn_context.router;
        let (mut parts, mut refused) = (Vec::new(), None);
        while parts.len() < RANGES_MAX
            && refused.is_none()
            && let Some(mut span) = self.left.pop()
        {
            let first = self.set.first_from(&span.start);
            let Some(first) = first.filter(|first| *first < span.end) else {
                continue;
            };
            span.start = first;
            match router.route_part(&span, false) {
                Ok((route, part)) if part.start == span.start => {
                    self.left.extend(span.without(&part));
                    parts.push((route, self.request_for(&part), part));
                }
                _ => {
                    self.left.push(span);
                    refused = Some(Refusal::NotServed);
                }
            }
        }
        let send = |(route, request, part): (Route, ClaimRequest, Span)| async move {
            (router.send(&route, request, deadline).await, part)
        };
        for (answer, part) in join_all(parts.into_iter().map(send)).await {
            let Err(refusal) = answer else { continue };
            self.left.push(part);
            // An error ends the attempt, so it precedes a reason to wait.
            if !matches!(refused, Some(Refusal::Error(_))) {
                refused = Some(refusal);
            }
        }
        refused.map_or(Ok(()), Err)
    }

    fn request_for(&mut self, part: &Span) -> ClaimRequest {
        let within = |ReadEntry { span, at }: &ReadEntry| {
            let span = span.within(part)?;
            Some(ReadEntry { span, at: *at })
        };
        let set = self.set.within(part);
        let bounds = set.bounds().filter(|bounds| !self.spans.contains(bounds));
        self.spans.extend(bounds);
        self.requests += 1;
        ClaimRequest {
            id: self.id,
            number: self.requests,
            set,
            unchanged: self.unchanged.iter().filter_map(within).collect(),
        }
    }
}

impl TxnContext {
    /// Releases the claims of a transaction whose header is gone. After a failure the sweep does it.
    pub(super) async fn release_claims(&self, id: Timestamp, spans: &[Span]) {
        for spans in spans.chunks(RANGES_MAX) {
            let releases = spans.iter().map(|span| self.release_in(id, span.clone()));
            if let Some(error) = join_all(releases).await.into_iter().find_map(Result::err) {
                tracing::debug!(%error, %id, "the release of claims is left to the sweep");
                return;
            }
        }
    }

    async fn release_in(&self, id: Timestamp, mut left: Span) -> Result<(), Error> {
        while left.start < left.end {
            let deadline = &self.router.deadline();
            let release = || async {
                let (route, span) = self.router.route_part(&left, false)?;
                let end: Bytes = span.end.clone();
                let request = ReleaseClaims { id, span };
                self.router.send(&route, request, deadline).await?;
                Ok(end)
            };
            let end = self.router.while_ranges_move(deadline, release).await;
            left.start = end.map_err(into_error)?;
        }
        Ok(())
    }

    /// Releases the claims of ended transactions in the ranges that this node leads.
    ///
    /// Invariant: a header is read after its claim was seen, so a missing one was deleted, and is not yet to come.
    pub(in crate::txn) async fn release_ended_claims(self: &Arc<Self>) -> Result<(), Error> {
        let mut spans: BTreeMap<Timestamp, Vec<Span>> = BTreeMap::new();
        for replica in self.router.replicas() {
            let state = replica.state();
            if !state.claims.is_empty() && self.router.is_presumed_leader(&replica) {
                for id in state.claims.ids() {
                    spans.entry(id).or_default().push(state.descriptor().span);
                }
            }
        }
        for (id, spans) in spans {
            if self.has_prepared_ended(id).await? {
                self.release_claims(id, &spans).await;
            }
        }
        Ok(())
    }
}
