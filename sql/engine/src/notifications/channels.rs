//! [`Channels`]: a session's LISTEN, UNLISTEN and NOTIFY, which take effect when their transaction commits.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::Interrupts;
use pontoon_kv::{Timestamp, Txn, TxnOptions};
use pontoon_plan::result::Notification;
use pontoon_types::Oid;

use super::notifier::{Inbox, Message, NotificationBatch, Notifier, bytes_of};
use crate::cancel::await_commit;
use crate::context::SharedSession;

/// PostgreSQL's limits.
const CHANNEL_BYTES_MAX: usize = 63;
const PAYLOAD_BYTES_MAX: usize = 7_999;
/// The most that one transaction may send.
const SENT_BYTES_MAX: usize = 64 << 20;

/// A change of the channels that a session listens on.
pub enum ChannelChange {
    Listen(Arc<str>),
    /// `None` for all.
    Unlisten(Option<Arc<str>>),
}

#[derive(Default)]
struct State {
    /// The notifications of the open transaction, in order and as a set.
    sent: Vec<Message>,
    distinct: HashSet<Message>,
    sent_bytes: usize,
    /// The changes of the open transaction.
    changes: Vec<ChannelChange>,
    /// The channels that the session listens on, in the order of LISTEN.
    active: Vec<Arc<str>>,
    /// The channels that fill the inbox, each with the time after which its notifications count. They are the
    /// active ones, and during a commit also those that it adds.
    subscribed: BTreeMap<Arc<str>, Timestamp>,
}

/// The notifications that a session sends and receives.
pub struct Channels {
    notifier: Arc<Notifier>,
    database: Oid,
    inbox: Arc<Inbox>,
    state: Mutex<State>,
}

impl Channels {
    pub(crate) fn new(notifier: &Arc<Notifier>, database: Oid) -> Self {
        Self {
            notifier: Arc::clone(notifier),
            database,
            inbox: Arc::default(),
            state: Mutex::default(),
        }
    }

    /// NOTIFY. A transaction sends equal notifications once.
    pub fn send(&self, channel: &str, payload: &str) -> Result<(), SqlError> {
        let invalid = |message| Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
        match channel.len() {
            0 => return invalid("channel name cannot be empty"),
            length if length > CHANNEL_BYTES_MAX => return invalid("channel name too long"),
            _ if payload.len() > PAYLOAD_BYTES_MAX => return invalid("payload string too long"),
            _ => {}
        }
        let (mut state, message) = (self.state.lock(), (channel.into(), payload.into()));
        if !state.distinct.contains(&message) {
            let bytes = state.sent_bytes + bytes_of(channel, payload);
            if bytes > SENT_BYTES_MAX {
                return Err(SqlError::new(
                    SqlState::PROGRAM_LIMIT_EXCEEDED,
                    "too many notifications in the NOTIFY queue",
                )
                .with_detail(format!(
                    "A transaction can send {} MiB.",
                    SENT_BYTES_MAX >> 20
                )));
            }
            state.distinct.insert(message.clone());
            state.sent.push(message);
            state.sent_bytes = bytes;
        }
        Ok(())
    }

    pub fn change(&self, change: ChannelChange) {
        self.state.lock().changes.push(change);
    }

    /// The number of notifications of the open transaction.
    pub fn sent_count(&self) -> usize {
        self.state.lock().sent.len()
    }

    /// The number of its changes.
    pub fn change_count(&self) -> usize {
        self.state.lock().changes.len()
    }

    /// Keeps only its first notifications.
    pub fn truncate_sent(&self, count: usize) {
        let state = &mut *self.state.lock();
        for message in state.sent.drain(count.min(state.sent.len())..) {
            state.sent_bytes -= bytes_of(&message.0, &message.1);
            state.distinct.remove(&message);
        }
    }

    /// Keeps only its first changes.
    pub fn truncate_changes(&self, count: usize) {
        self.state.lock().changes.truncate(count);
    }

    /// Whether its commit must go through [`SharedSession::commit_with_channels`].
    pub fn is_used(&self) -> bool {
        let state = self.state.lock();
        !state.sent.is_empty() || !state.changes.is_empty()
    }

    /// The channels that the session listens on.
    pub(crate) fn active(&self) -> Vec<Arc<str>> {
        self.state.lock().active.clone()
    }

    pub fn is_listening(&self) -> bool {
        !self.state.lock().active.is_empty()
    }

    /// Subscribes to the channels that the transaction adds. This precedes its commit, so none of its own
    /// notifications and none that commits later is missed.
    async fn subscribe(&self) -> Result<(), SqlError> {
        let mut added = Vec::new();
        {
            let state = &mut *self.state.lock();
            for change in &state.changes {
                if let ChannelChange::Listen(channel) = change
                    && !state.subscribed.contains_key(channel)
                {
                    self.notifier
                        .subscribe((self.database, Arc::clone(channel)), &self.inbox);
                    state.subscribed.insert(Arc::clone(channel), Timestamp::MAX);
                }
            }
            let waiting = state
                .subscribed
                .iter()
                .filter(|(_, since)| **since == Timestamp::MAX);
            added.extend(waiting.map(|(channel, _)| Arc::clone(channel)));
        }
        if !added.is_empty() {
            let now = self.notifier.start_watching().await?;
            self.state
                .lock()
                .subscribed
                .extend(added.into_iter().map(|channel| (channel, now)));
        }
        Ok(())
    }

    fn apply_changes(&self) {
        let state = &mut *self.state.lock();
        for change in state.changes.drain(..) {
            match change {
                ChannelChange::Listen(channel) if state.active.contains(&channel) => {}
                ChannelChange::Listen(channel) => state.active.push(channel),
                ChannelChange::Unlisten(Some(channel)) => {
                    state.active.retain(|other| *other != channel)
                }
                ChannelChange::Unlisten(None) => state.active.clear(),
            }
        }
    }

    /// Forgets what the transaction has not committed, and leaves the channels that are not active.
    pub(crate) fn end_transaction(&self) {
        let state = &mut *self.state.lock();
        (state.sent, state.sent_bytes) = (Vec::new(), 0);
        state.distinct.clear();
        state.distinct.shrink_to_fit();
        state.changes.clear();
        if state.subscribed.len() != state.active.len() {
            state.subscribed.retain(|channel, _| {
                let is_active = state.active.contains(channel);
                if !is_active {
                    self.notifier
                        .unsubscribe(&(self.database, Arc::clone(channel)), &self.inbox);
                }
                is_active
            });
        }
    }

    /// UNLISTEN * outside a transaction.
    pub fn discard(&self) {
        self.state.lock().active.clear();
        self.end_transaction();
    }

    /// Empties the inbox, and returns what is on the active channels.
    pub fn receive(&self) -> Vec<Notification> {
        let waiting = {
            let mut queue = self.inbox.queue.lock();
            queue.bytes = 0;
            std::mem::take(&mut queue.waiting)
        };
        let state = self.state.lock();
        let counts = |commit, channel: &str| {
            state
                .subscribed
                .get(channel)
                .is_some_and(|since| commit > *since)
        };
        let wanted = waiting
            .into_iter()
            .filter(|(commit, notification)| counts(*commit, &notification.channel));
        wanted.map(|(_, notification)| notification).collect()
    }

    /// Completes when the inbox may have changed since this last completed.
    pub async fn filled(&self) {
        self.inbox.filled.notified().await;
    }

    /// The error that ends a session which has missed notifications.
    pub fn loss(&self) -> Option<SqlError> {
        self.inbox.queue.lock().loss.clone()
    }
}

impl Drop for Channels {
    fn drop(&mut self) {
        self.discard();
    }
}

impl SharedSession {
    /// Commits a transaction that has used channels; `txn` is `None` if it has not reached the store.
    pub async fn commit_with_channels(
        &self,
        txn: Option<&Txn>,
        interrupts: &Interrupts,
    ) -> Result<(), SqlError> {
        let channels = &self.channels;
        interrupts.run(channels.subscribe()).await?;
        let owned = |(channel, payload): &Message| (channel.to_string(), payload.to_string());
        let messages = Vec::from_iter(channels.state.lock().sent.iter().map(owned));
        let batch = NotificationBatch {
            database: channels.database.0,
            sender: self.pid,
            messages,
        };
        // A transaction that only reads stays one, and so cannot conflict; another sends its notifications.
        let carrier = txn.filter(|txn| {
            !batch.messages.is_empty() && txn.has_writes() && !txn.options().read_only
        });
        if let (Some(txn), None) = (txn, carrier) {
            await_commit(interrupts, txn, &self.advisory.fence_of(txn)?).await?;
        }
        let (notifier, fence) = (&channels.notifier, || self.advisory.fence());
        let commit = match carrier {
            _ if batch.messages.is_empty() => None,
            Some(txn) => Some(notifier.commit(txn, &batch, interrupts, &fence()?).await?),
            None => {
                let txn = self.engine.db.begin(TxnOptions::default()).await?;
                Some(notifier.commit(&txn, &batch, interrupts, &fence()?).await?)
            }
        };
        channels.apply_changes();
        // As in PostgreSQL, a session has its own notifications when its commit ends.
        let is_own = |own: &Arc<str>| batch.messages.iter().any(|(channel, _)| **own == **channel);
        if let Some(commit) = commit.filter(|_| channels.active().iter().any(is_own)) {
            channels.notifier.await_delivery(commit).await;
        }
        Ok(())
    }
}
