//! The leader's side of a load: checks that its keys are unused, and resolves its runs.
//!
//! Both latch a span for reading, which excludes its writers, and the span's first key for writing. Of two
//! spans that overlap, one holds the other's first key, so they also exclude each other. Readers do not wait
//! for such latches, so the entries are acknowledged only when they are applied.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{LoadRows, LoadedRun, ResolveLoad};
use crate::concurrency::{LatchRequest, ReadSpan};
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::Span;
use crate::mvcc::Outcome;
use crate::range::command::Body;
use crate::range::replica::{Refusal, Replica};
use crate::range::two_phase::{Evaluated, RESOLVED_MAX};
use crate::storage::Space;
use crate::timestamp::Timestamp;

/// The most rows of other transactions between those of a new run. Readers of the run step over them.
const OTHER_ROWS_MAX: usize = if cfg!(test) { 3 } else { 16_384 };

/// Writes new keys of a large transaction as pending rows; replies whether it did.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LoadRequest {
    pub(crate) rows: LoadRows,
    /// The oldest read timestamp on which a write is based.
    pub(crate) base: Timestamp,
}

impl Replica {
    /// Writes pending rows. Returns false, without effect, unless the keys have no versions and their span has no
    /// intents or claims. That includes a repeated request; a prewrite of the same keys then finds the rows in place.
    pub(crate) async fn load(
        &self,
        LoadRequest { rows, base }: &LoadRequest,
    ) -> Result<bool, Refusal> {
        let evaluate = || {
            let state = self.state();
            // Below the safe point, a conflicting tombstone may have been collected.
            if *base < state.safe_point()
                || state.intents.may_have_any(&rows.first, &rows.last)
                || self.has_claims_in(&rows.span())
                || !(self.are_unused(rows)? || state.planted.has(Fault::LoadsOverVersions))
            {
                return Ok(Evaluated::Done(false));
            }
            self.admit_rows(rows.packed.len() as u64)?;
            Ok(Evaluated::Replicate(
                Body::Load(rows.clone()),
                Timestamp::MAX,
                true,
            ))
        };
        self.under_span_latch(&rows.span(), evaluate).await
    }

    /// Whether no key of `rows` has a version, and few keys between them have one.
    fn are_unused(&self, rows: &LoadRows) -> Result<bool, Error> {
        let (Span { start, end }, mut others) = (rows.span(), 0);
        let mut keys = rows.rows().map(|(key, _)| key).peekable();
        let mut stored = self
            .state()
            .engine
            .snapshot()
            .scan(Space::Newest, &start, &end, false);
        let mut are_unused = true;
        stored.for_each(&mut |used, _| {
            while keys.next_if(|key| **key < *used).is_some() {}
            others += 1;
            are_unused = others <= OTHER_ROWS_MAX && keys.peek().is_none_or(|key| **key != *used);
            are_unused
        })?;
        Ok(are_unused)
    }

    /// Resolves with one entry the runs from `first` to `last` of a committed transaction. After a rollback it
    /// removes a few thousand rows of `first`, from the key `from` on.
    pub(in crate::range) async fn resolve_runs(
        &self,
        (first, last): (&LoadedRun, &LoadedRun),
        outcome: Outcome,
        from: &Bytes,
    ) -> Result<(), Refusal> {
        let mut run = first.clone();
        match outcome {
            Outcome::Committed(_) => run.span.end = last.span.end.clone(),
            Outcome::RolledBack => {
                run.span.start = run.span.start.max(from.clone());
                let keys = run.keys(&*self.state().engine, RESOLVED_MAX + 1)?;
                run.span.end = keys.get(RESOLVED_MAX).cloned().unwrap_or(run.span.end);
            }
        }
        let resolve = ResolveLoad {
            start: run.start,
            outcome,
            span: run.span,
        };
        let evaluate = || {
            Ok(Evaluated::Replicate(
                Body::ResolveLoad(resolve.clone()),
                Timestamp::MAX,
                (),
            ))
        };
        self.under_span_latch(&resolve.span, evaluate).await
    }

    async fn under_span_latch<T>(
        &self,
        span: &Span,
        evaluate: impl Fn() -> Result<Evaluated<T>, Refusal>,
    ) -> Result<T, Refusal> {
        let read = ReadSpan::Range(span.clone());
        let latches = LatchRequest {
            writes: Arc::from([span.start.clone()]),
            reads: vec![read.clone()],
        };
        let evaluate = |_| match self.state().serves_span(&read) {
            true => evaluate(),
            false => Err(Refusal::NotServed),
        };
        self.under_latches_at(&latches, None, evaluate).await
    }
}
