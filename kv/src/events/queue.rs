//! [`EventQueue`]: the events that a node has recorded and the cluster does not have yet.
//!
//! Recording takes one short lock and touches neither disk nor network, so it works on any thread and during any fault.
//!
//! Invariant: an event gets its key once, before the first attempt to write it. An attempt whose outcome is unknown
//! is repeated with the same key, so the event is stored once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use pontoon_raft::NodeId;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::events::{Event, EventKind, shorten};
use crate::keys;
use crate::shell::Runtime;
use crate::timestamp::Timestamp;

/// A node queues this many events of each kind. Further ones are counted, and are only in the node's log.
pub const QUEUED_PER_KIND_MAX: usize = 100;

/// An event with its key, if it has one yet. Until then its time is not set either.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct QueuedEvent {
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) event: Event,
    /// When it was recorded, in milliseconds of the monotonic clock; negative if before that clock began.
    pub(crate) recorded_ms: i64,
}

#[derive(Debug, Default)]
struct QueueState {
    events: VecDeque<QueuedEvent>,
    dropped: BTreeMap<EventKind, u64>,
    /// The names of the kinds that have grown since their oldest rows were last removed.
    grown: BTreeSet<String>,
}

/// The events of a node that wait to be written. Components below the `Router` may hold it too.
#[derive(Debug)]
pub struct EventQueue {
    node: NodeId,
    runtime: Runtime,
    state: Mutex<QueueState>,
    has_work: Notify,
}

impl EventQueue {
    pub(crate) fn new(node: NodeId, runtime: Runtime) -> Self {
        Self {
            node,
            runtime,
            state: Mutex::default(),
            has_work: Notify::new(),
        }
    }

    /// The clock of [`QueuedEvent::recorded_ms`].
    pub(crate) fn now_ms(&self) -> i64 {
        i64::try_from(self.runtime.monotonic().as_millis()).unwrap_or(i64::MAX)
    }

    /// Logs an event and queues it. Never blocks and never fails.
    pub fn record(&self, kind: EventKind, message: &str) {
        self.record_past(kind, message, None, Duration::ZERO);
    }

    /// [`Self::record`] for an event that `role` has caused, and that happened `age` ago.
    pub(crate) fn record_past(
        &self,
        kind: EventKind,
        message: &str,
        role: Option<&str>,
        age: Duration,
    ) {
        let message = shorten(message);
        kind.log(&message, role);
        let mut queued = self.queued(kind, message);
        queued.event.role = role.map(str::to_owned);
        queued.recorded_ms -= i64::try_from(age.as_millis()).unwrap_or_default();
        let mut state = self.state.lock();
        let kinds = state.events.iter().map(|queued| &queued.event.kind);
        if kinds.filter(|name| *name == kind.name()).count() < QUEUED_PER_KIND_MAX {
            state.events.push_back(queued);
        } else {
            *state.dropped.entry(kind).or_default() += 1;
        }
        drop(state);
        self.has_work.notify_one();
    }

    fn queued(&self, kind: EventKind, message: String) -> QueuedEvent {
        QueuedEvent {
            key: None,
            event: Event::new(kind, self.node, 0, message),
            recorded_ms: self.now_ms(),
        }
    }

    /// Notes that the log has a new row of a kind.
    pub(crate) fn note_growth(&self, kind: &str) {
        self.state.lock().grown.insert(kind.to_owned());
        self.has_work.notify_one();
    }

    /// Takes the names of the kinds that have grown.
    pub(crate) fn take_grown(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.state.lock().grown)
    }

    /// Whether no event waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.state.lock().events.is_empty()
    }

    /// Waits until an event is queued or a kind has grown.
    pub(crate) async fn wait_for_work(&self) {
        while self.is_empty() && self.state.lock().grown.is_empty() {
            self.has_work.notified().await;
        }
    }

    /// The keys and rows of all queued events, which stay queued. `now` is a timestamp of the caller alone, issued at
    /// `now_ms`. Times count back from it, so they do not depend on this node's wall clock.
    pub(crate) fn rows(&self, now: Timestamp, now_ms: i64) -> Vec<(Vec<u8>, Event)> {
        let mut state = self.state.lock();
        let row = |(position, queued): (u32, &mut QueuedEvent)| {
            let key = queued.key.get_or_insert_with(|| {
                let age_ms = now_ms.saturating_sub(queued.recorded_ms).max(0);
                queued.event.at_ms = now.millis().saturating_sub(age_ms.unsigned_abs());
                keys::event_key(&queued.event.kind, now, position)
            });
            (key.clone(), queued.event.clone())
        };
        (0..).zip(&mut state.events).map(row).collect()
    }

    /// The queued events. Those that have no time yet get one that counts back from `wall_ms`.
    pub(crate) fn peek(&self, wall_ms: u64) -> Vec<Event> {
        let now_ms = self.now_ms();
        let timed = |queued: &QueuedEvent| Event {
            at_ms: match queued.key {
                Some(_) => queued.event.at_ms,
                None => wall_ms.saturating_sub(now_ms.abs_diff(queued.recorded_ms)),
            },
            ..queued.event.clone()
        };
        self.state.lock().events.iter().map(timed).collect()
    }

    /// Removes the first `count` events, which the cluster has now, and reports those that found no room.
    pub(crate) fn remove_written(&self, count: usize) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let written = state.events.drain(..count.min(state.events.len()));
        state.grown.extend(written.map(|queued| queued.event.kind));
        self.report_dropped(state);
    }

    fn report_dropped(&self, state: &mut QueueState) {
        for (kind, count) in std::mem::take(&mut state.dropped) {
            let (node, kind) = (self.node, kind.name());
            let message =
                format!("{count} more events of kind {kind} are only in the log of {node}");
            let queued = self.queued(EventKind::EventsDropped, message);
            state.events.push_back(queued);
        }
    }

    /// All events, for a node that stops.
    pub(crate) fn unwritten(&self) -> Vec<QueuedEvent> {
        let mut state = self.state.lock();
        self.report_dropped(&mut state);
        state.events.iter().cloned().collect()
    }

    /// Queues the events of [`Self::unwritten`] after a restart.
    pub(crate) fn put_back(&self, events: impl Iterator<Item = QueuedEvent>) {
        self.state.lock().events.extend(events);
        self.has_work.notify_one();
    }
}
