//! Validates a read set in the ranges that hold it, several at a time.
//!
//! Invariant: every part of every read is checked in the range that holds it.

use std::collections::BTreeMap;

use futures::future::{BoxFuture, join_all, try_join_all};

use crate::error::Error;
use crate::keys::Span;
use crate::range::{DeferredLocks, ReadEntry, Refusal, into_error};
use crate::requests::CheckCurrent;
use crate::routing::{Deadline, PushPolicy, Route, Router};
use crate::timestamp::Timestamp;

/// The ranges that are asked at a time.
const RANGES_MAX: usize = 16;

/// Splits reads into the parts inside and outside `span`.
pub(crate) fn partition_reads(
    reads: &[ReadEntry],
    span: &Span,
) -> (Vec<ReadEntry>, Vec<ReadEntry>) {
    let (mut inside, mut elsewhere) = (Vec::new(), Vec::new());
    for ReadEntry { span: read, at } in reads {
        let at = *at;
        inside.extend(read.within(span).map(|span| ReadEntry { span, at }));
        let rest = read.outside(span).into_iter();
        elsewhere.extend(rest.map(|span| ReadEntry { span, at }));
    }
    (inside, elsewhere)
}

impl Router {
    /// Validates the read set of the transaction that started at `own`, after waiting for the commits up to `upto`: no
    /// key may have a commit after its read ([`ReadEntry::at`]). With `force`, younger transactions that block it are
    /// aborted.
    pub(crate) fn validate<'a>(
        &'a self,
        reads: &'a [ReadEntry],
        own: Timestamp,
        upto: Timestamp,
        force: bool,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let (mut left, deadline) = (reads.to_vec(), &self.deadline());
            loop {
                match self.try_validate(&mut left, own, upto, deadline).await {
                    Ok(()) => return Ok(()),
                    Err(Refusal::NotServed | Refusal::NotLeader(_)) => {
                        self.wait_for_ranges(deadline).await?;
                    }
                    Err(Refusal::Intent(foreign)) => {
                        let force = force && own < foreign.start;
                        self.wait_for_intent(&foreign, PushPolicy { upto, force })
                            .await?;
                        deadline.reset();
                    }
                    Err(refusal) => return Err(into_error(refusal)),
                }
            }
        })
    }

    /// [`Self::validate`] up to the first obstacle. Removes the valid reads from `left`.
    pub(super) async fn try_validate(
        &self,
        left: &mut Vec<ReadEntry>,
        own: Timestamp,
        upto: Timestamp,
        deadline: &Deadline,
    ) -> Result<(), Refusal> {
        while !left.is_empty() {
            let parts = self.take_parts(left)?;
            let checks = parts
                .iter()
                .map(|(route, reads)| self.validate_in(route, reads, own, upto, deadline));
            let answers = join_all(checks).await;
            let mut refused = None;
            for ((_, reads), answer) in parts.into_iter().zip(answers) {
                let Err(refusal) = answer else { continue };
                left.extend(reads);
                // An error ends the validation, so it precedes a reason to wait.
                if !matches!(refused, Some(Refusal::Error(_))) {
                    refused = Some(refusal);
                }
            }
            refused.map_or(Ok(()), Err)?;
            deadline.reset();
        }
        Ok(())
    }

    /// Whether the reads are certain to be [current](crate::requests::CheckCurrent). It waits for no commit and no range
    /// that moves.
    pub(crate) fn are_current(
        &self,
        mut left: Vec<ReadEntry>,
    ) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            let deadline = &self.deadline();
            let check = |(route, reads): (Route, Vec<ReadEntry>)| async move {
                match self.local_leader(&route, deadline).await? {
                    Some(replica) => replica.check_current(&reads, &*self.timestamps).await,
                    None => self.send(&route, CheckCurrent(reads), deadline).await,
                }
            };
            while !left.is_empty() {
                let Ok(parts) = self.take_parts(&mut left) else {
                    return Ok(false);
                };
                match try_join_all(parts.into_iter().map(check)).await {
                    Ok(_) => {}
                    Err(Refusal::Error(error)) if !matches!(error, Error::Conflict { .. }) => {
                        return Err(error);
                    }
                    Err(_) => return Ok(false),
                }
            }
            Ok(true)
        })
    }

    /// Checks in all their ranges at once that deferred locks would be granted now.
    ///
    /// # Errors
    /// [`Error::LockNotAvailable`], also if a range has moved.
    pub(crate) async fn check_locks(&self, locks: Option<&DeferredLocks>) -> Result<(), Refusal> {
        let Some(DeferredLocks { owner, rows }) = locks else {
            return Ok(());
        };
        let checked = async {
            let mut parts = BTreeMap::new();
            for row in rows {
                let (route, owner, rows) = (self.route(&row.0)?, *owner, Vec::new());
                let part = parts.entry(route.range());
                let (_, part) = part.or_insert((route, DeferredLocks { owner, rows }));
                part.rows.push(row.clone());
            }
            let deadline = &self.deadline();
            let check = |(route, part)| async move { self.send(&route, part, deadline).await };
            try_join_all(parts.into_values().map(check)).await
        };
        match Box::pin(checked).await {
            Ok(_) => Ok(()),
            Err(_) => Err(Error::LockNotAvailable.into()),
        }
    }

    /// Takes the reads of some ranges out of `left`: of at least one, or fails.
    fn take_parts(
        &self,
        left: &mut Vec<ReadEntry>,
    ) -> Result<Vec<(Route, Vec<ReadEntry>)>, Refusal> {
        let mut parts = Vec::new();
        while parts.len() < RANGES_MAX
            && let Some(Ok(route)) = left.first().map(|next| self.route(next.span.first_key()))
        {
            let (inside, elsewhere) = partition_reads(left, &route.span());
            if inside.is_empty() {
                break;
            }
            *left = elsewhere;
            parts.push((route, inside));
        }
        match parts.is_empty() {
            true => Err(Refusal::NotServed),
            false => Ok(parts),
        }
    }
}
