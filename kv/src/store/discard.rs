//! A node's steps of [`crate::Db::discard`], which erases all versions of a span that is no longer read,
//! such as a dropped table. The node reports which ranges have no old intents, whose resolution could need
//! those versions; raises the span's safe point, so that older reads fail; and schedules the erasure.

use std::sync::Arc;

use futures::future::join_all;

use crate::error::Error;
use crate::keys::Span;
use crate::range::{Body, Replica, holds_bytes, into_error};
use crate::store::Store;
use crate::timestamp::Timestamp;

impl Store {
    /// Whether this node stores at least `bytes_min` bytes of versions in `span`.
    pub(crate) async fn holds_bytes(&self, span: Span, bytes_min: usize) -> Result<bool, Error> {
        let engine = Arc::clone(&self.engine);
        let measure = move || holds_bytes(&*engine, &span, bytes_min);
        self.runtime
            .blocking(measure)
            .await
            .unwrap_or(Err(Error::Cancelled))
    }

    /// The spans of the ranges that this node leads and that hold no intent of a transaction started before
    /// `at`.
    pub(crate) async fn intent_free_spans(&self, at: Timestamp) -> Vec<Span> {
        let mut replicas = self.router.replicas();
        replicas.retain(|replica| replica.is_presumed_leader());
        let spans = replicas
            .iter()
            .map(|replica| self.span_if_intent_free(replica, at));
        join_all(spans).await.into_iter().flatten().collect()
    }

    async fn span_if_intent_free(&self, replica: &Replica, at: Timestamp) -> Option<Span> {
        let before = replica.state().descriptor();
        // Once this returns, all acknowledged intents are applied.
        replica
            .close_timestamp(&*self.router.timestamps)
            .await
            .ok()?;
        let intents = replica.state().intents.older_than(at, 1).ok()?;
        let is_same = replica.state().descriptor().generation == before.generation;
        (intents.is_empty() && is_same).then_some(before.span)
    }

    /// Raises the safe point of the ranges inside `span` to `at`, and schedules the erasure of their
    /// versions. Returns whether both are complete on this node.
    pub(crate) async fn discard_local(&self, span: Span, at: Timestamp) -> Result<bool, Error> {
        self.reclaim
            .note_discarding(span.clone(), self.runtime.monotonic());
        let mut are_safe_points_raised = true;
        for replica in self.router.replicas() {
            let state = replica.state();
            if !span.covers(&state.descriptor().span) || state.safe_point() >= at {
                continue;
            }
            are_safe_points_raised = false;
            if replica.is_presumed_leader() {
                replica
                    .propose(Body::SafePoint(at))
                    .await
                    .map_err(into_error)?;
            }
        }
        if self.holds_bytes(span.clone(), 1).await? {
            self.reclaim.request_erase(span, at);
            return Ok(false);
        }
        Ok(are_safe_points_raised)
    }
}
