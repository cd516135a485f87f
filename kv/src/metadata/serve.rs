//! Watches of the cluster metadata, served by the coordinator (`docs/internals/watches.md`).
//!
//! A *watch* is a long poll for changes, and a *revision* the timestamp up to which they are delivered.
//!
//! The coordinator, the leader of range 1, keeps no state per watcher: a request carries its last revision, and
//! changes are read from MVCC history. So a slow watcher blocks nothing, a watch survives
//! coordinator failover, and requests are idempotent.
//!
//! Invariant: a response contains every commit between the request's revision and its own, once and
//! in order, and no commit that is not applied.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use crate::cluster::{
    Call, CallAnswer, NOTIFICATION_RETENTION_MS, Topic, WatchEvent, WatchRequest, WatchResponse,
    WatchedKind,
};
use crate::fault::Fault;
use crate::keys::Span;
use crate::metadata::MetadataService;
use crate::mvcc::KeyChange;
use crate::range::{ChangePage, EventCounter, Refusal, Replica};
use crate::routing::{PushPolicy, unexpected_response};
use crate::timestamp::Timestamp;

/// The longest that one request waits for a change.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(10);
/// How often a waiting request checks that this node is still the coordinator.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Added to a request's wait to give its RPC timeout.
const RPC_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of changes per response, unless one commit has more.
pub(super) const CHANGES_MAX: usize = 1_000;
/// A response ends with the commit whose notifications reach this size.
pub(super) const NOTIFICATION_BYTES_MAX: usize = 4 << 20;
/// The delay of the injected late-subscription fault.
const LATE_SUBSCRIPTION_DELAY: Duration = Duration::from_millis(20);

impl MetadataService {
    /// Sends one watch request to the coordinator, which may be this node.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`] if the target is not the coordinator, with a hint if it has one.
    pub(crate) async fn watch(&self, request: WatchRequest) -> Result<WatchResponse, Refusal> {
        if self.router.coordinating().is_ok() {
            return self.watch_local(&request).await;
        }
        let time_limit = Duration::from_millis(request.wait_ms.into()).min(WAIT_MAX) + RPC_TIMEOUT;
        match self
            .router
            .call_coordinator(Call::Watch(request), time_limit)
            .await?
        {
            CallAnswer::Watched(response) => Ok(response),
            _ => Err(unexpected_response()),
        }
    }

    /// Serves a watch on the coordinator. Returns as soon as there are events, or when the wait ends.
    pub(crate) async fn watch_local(
        &self,
        request: &WatchRequest,
    ) -> Result<WatchResponse, Refusal> {
        let wait = Duration::from_millis(request.wait_ms.into()).min(WAIT_MAX);
        let until = self.runtime.monotonic() + wait;
        loop {
            let (system, _) = self.router.coordinating()?;
            // Sample the counter first: the read sees earlier writes, and later ones end the wait.
            let writes = match request.is_for_notifications() {
                true => &system.state().notification_writes,
                false => &system.state().metadata_writes,
            };
            let mut seen = writes.count();
            let response = self.read_metadata(&system, request).await?;
            if response.has_events() || self.runtime.monotonic() >= until {
                return Ok(response);
            }
            if self.router.planted.has(Fault::SubscribesLate) {
                self.runtime.sleep(LATE_SUBSCRIPTION_DELAY).await;
                seen = writes.count();
            }
            self.wait_for_write(writes, seen, until).await?;
        }
    }

    /// Waits for a write or the deadline. Fails if this node stops coordinating or is
    /// draining.
    async fn wait_for_write(
        &self,
        writes: &EventCounter,
        seen: u64,
        until: Duration,
    ) -> Result<(), Refusal> {
        loop {
            let left = until.saturating_sub(self.runtime.monotonic());
            let poll_interval = left.min(POLL_INTERVAL);
            let woken = self
                .runtime
                .timeout(poll_interval, writes.wait_past(seen))
                .await;
            if woken.is_some() || poll_interval == left {
                return Ok(());
            }
            self.router.coordinating()?;
            if self.router.stopping.load(Ordering::Relaxed) {
                return Err(Refusal::NotLeader(None));
            }
        }
    }

    async fn read_metadata(
        &self,
        system: &Replica,
        request: &WatchRequest,
    ) -> Result<WatchResponse, Refusal> {
        let spans: Vec<Span> = request.topics.iter().map(|topic| topic.span()).collect();
        let change_page = loop {
            let at = match self.router.timestamps.try_now() {
                Some(now) => now,
                None => self.router.timestamps.now().await?,
            };
            let change_page = system.changes(&spans, request.since, at, CHANGES_MAX).await;
            match change_page {
                Ok(change_page) => break (change_page, at),
                Err(Refusal::Intent(foreign)) => {
                    let policy = PushPolicy {
                        upto: at,
                        force: false,
                    };
                    self.router.wait_for_intent(&foreign, policy).await?;
                }
                Err(refusal) => {
                    // Usually the leader has changed meanwhile.
                    self.router.coordinating()?;
                    return Err(refusal);
                }
            }
        };
        Ok(match change_page {
            (page, at) if request.is_for_notifications() => notifications(page, request.since, at),
            (ChangePage::Changes(changes, upto), _) => {
                debug_assert!(request.since <= upto, "Invariant: revisions do not go back");
                WatchResponse {
                    revision: upto,
                    kind: WatchedKind::Changes,
                    events: changes.into_iter().filter_map(event).collect(),
                }
            }
            (ChangePage::Rows(rows), at) => WatchResponse {
                revision: at,
                kind: match request.since {
                    Timestamp::ZERO => WatchedKind::Rows,
                    _ => WatchedKind::Compacted,
                },
                events: rows.into_iter().filter_map(event).collect(),
            },
        })
    }
}

/// The response to a watch of notifications. It has no previous values, and no rows once it is compacted.
fn notifications(page: ChangePage, since: Timestamp, at: Timestamp) -> WatchResponse {
    let is_kept = at.millis().saturating_sub(since.millis()) <= NOTIFICATION_RETENTION_MS / 2;
    let (ChangePage::Changes(mut changes, mut revision), true) = (page, is_kept) else {
        return WatchResponse {
            revision: at,
            kind: WatchedKind::Compacted,
            events: Vec::new(),
        };
    };
    let mut bytes = 0;
    let last = changes.iter().find(|change| {
        bytes += change.value.as_ref().map_or(0, Bytes::len);
        bytes >= NOTIFICATION_BYTES_MAX
    });
    revision = last.map_or(revision, |last| last.commit);
    changes.retain(|change| change.commit <= revision);
    let events = changes.into_iter().filter_map(|change| {
        event(KeyChange {
            old: None,
            ..change
        })
    });
    WatchResponse {
        revision,
        kind: WatchedKind::Changes,
        events: events.collect(),
    }
}

fn event(change: KeyChange) -> Option<WatchEvent> {
    let topic = Topic::of(&change.key)?;
    // A topic's span is a one-byte key prefix.
    let prefix = topic.span().start.len();
    Some(WatchEvent {
        revision: change.commit,
        topic,
        key: Bytes::copy_from_slice(change.key.get(prefix..)?),
        value: change.value,
        old: change.old,
    })
}

impl WatchResponse {
    /// Whether the response carries more than a new revision.
    pub(crate) fn has_events(&self) -> bool {
        !self.events.is_empty() || self.kind != WatchedKind::Changes
    }
}
