//! Events that are recorded only if their transaction commits, and reads of the event log.
//!
//! Such an event is a row that the transaction writes, so a rollback, a savepoint and a replay treat it like the
//! change that it describes. Before the cluster version allows the log, the commit queues it instead.

use crate::cluster::{Feature, decode_row, encode_row};
use crate::error::Error;
use crate::events::{EVENTS_PER_KIND_MAX, Event, EventKind, shorten};
use crate::keys;
use crate::oracle::Timeline;
use crate::timestamp::Timestamp;
use crate::txn::state::State;
use crate::txn::{Savepoint, ScanOptions, Txn};

/// An event of an open transaction.
pub(super) struct UncommittedEvent {
    /// The last savepoint that was created before it.
    after: Savepoint,
    kind: EventKind,
    role: Option<String>,
    message: String,
    /// Its row is among the transaction's writes.
    is_written: bool,
}

impl State {
    /// Forgets the events that were recorded since a savepoint.
    pub(super) fn undo_events(&mut self, savepoint: Savepoint) {
        self.events.retain(|event| event.after < savepoint);
    }
}

impl Txn {
    /// Records an event if and when this transaction commits. `role` is the SQL role that has caused it.
    ///
    /// # Errors
    /// Those of a write; [`Error::Unavailable`] without a majority.
    pub async fn record_event(
        &self,
        kind: EventKind,
        role: Option<&str>,
        message: &str,
    ) -> Result<(), Error> {
        let router = &self.txn_context().router;
        let (role, message) = (role.map(shorten), shorten(message));
        let is_written = self.supports(Feature::Events);
        if is_written {
            let now = router.timestamps.next_reading().await?.at;
            let event = Event {
                role: role.clone(),
                ..Event::new(kind, router.id(), now.millis(), message.clone())
            };
            let key = keys::event_key(kind.name(), now, 0);
            self.put(key.into(), encode_row(&event)?)?;
        }
        let mut state = self.inner.state.lock();
        let after = Savepoint(state.next_savepoint);
        state.events.push(UncommittedEvent {
            after,
            kind,
            role,
            message,
            is_written,
        });
        Ok(())
    }

    /// Logs the events of a transaction that has committed.
    pub(super) fn publish_events(&self, events: Vec<UncommittedEvent>) {
        let queue = &self.txn_context().router.event_queue;
        for event in events {
            let (kind, role) = (event.kind, event.role.as_deref());
            if event.is_written {
                kind.log(&event.message, role);
                queue.note_growth(kind.name());
            } else {
                queue.record_past(kind, &event.message, role, std::time::Duration::ZERO);
            }
        }
    }

    /// The event log in real time, oldest first.
    pub(crate) async fn events(&self, timeline: &Timeline) -> Result<Vec<Event>, Error> {
        let options = ScanOptions {
            reverse: true,
            ..ScanOptions::default()
        };
        let mut scan = self.scan(keys::event_span(), options);
        let mut events: Vec<(Vec<u8>, Event)> = Vec::new();
        let (mut kind, mut count) = (String::new(), 0);
        while let Some(batch) = scan.next_batch().await? {
            for (key, stored) in batch.iter() {
                let mut event: Event = decode_row(stored)?;
                // Its time counts back from its writing, possibly into a period with another lead.
                let written = keys::event_order(key).first_chunk().copied();
                let written =
                    written.map_or(Timestamp::MAX, |own| Timestamp(u64::from_be_bytes(own)));
                let at = Timestamp::from_millis(event.at_ms);
                let time_ms = timeline.time_of(at).min(timeline.time_of(written.max(at)));
                event.at_ms = time_ms.max(0).cast_unsigned();
                if event.kind != kind {
                    (kind, count) = (event.kind.clone(), 0);
                }
                count += 1;
                // The others are about to be removed.
                if count <= EVENTS_PER_KIND_MAX {
                    events.push((keys::event_order(key).to_vec(), event));
                }
            }
        }
        events.sort_by(|a, b| (a.1.at_ms, &a.0).cmp(&(b.1.at_ms, &b.0)));
        Ok(events.into_iter().map(|(_, event)| event).collect())
    }
}
