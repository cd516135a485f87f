//! [`Notifier`]: carries notifications from the transactions of a node to the listening sessions of all nodes.
//!
//! A transaction writes its notifications to one row of its node, a *slot*. While a node has listeners, it watches
//! all slots, which gives it each commit once and in order (`docs/internals/watches.md`).
//!
//! Invariant: an [`Inbox`] gets every notification on its channels in commit order, or else it is marked as
//! incomplete, which ends its session.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::Interrupts;
use pontoon_kv::cluster::{Topic, WatchResponse, WatchedKind};
use pontoon_kv::{Db, SessionLock, Timestamp, Txn, keys};
use pontoon_plan::result::Notification;
use pontoon_types::Oid;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use crate::cancel::await_commit;

/// The most that may wait for one session.
pub(crate) const INBOX_BYTES_MAX: usize = 128 << 20;
/// The length of one request of the watch.
const WATCH_TIME: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// How long a commit waits for its own notifications to come back.
const ECHO_TIME_MAX: Duration = Duration::from_secs(2);

/// A channel and a payload.
pub(crate) type Message = (Arc<str>, Arc<str>);

/// The memory that a notification takes.
pub(crate) fn bytes_of(channel: &str, payload: &str) -> usize {
    size_of::<Notification>() + channel.len() + payload.len()
}

/// The value of a slot: the notifications of one transaction.
#[derive(Serialize, Deserialize)]
pub(crate) struct NotificationBatch {
    pub(crate) database: u32,
    pub(crate) sender: i32,
    pub(crate) messages: Vec<(String, String)>,
}

/// The notifications that wait for a session.
#[derive(Default)]
pub(crate) struct Inbox {
    pub(crate) queue: Mutex<InboxQueue>,
    pub(crate) filled: Notify,
}

#[derive(Default)]
pub(crate) struct InboxQueue {
    /// With their commit timestamps.
    pub(crate) waiting: Vec<(Timestamp, Notification)>,
    pub(crate) bytes: usize,
    /// Why notifications are missing.
    pub(crate) loss: Option<SqlError>,
}

impl Inbox {
    fn push(&self, commit: Timestamp, notification: &Notification) {
        let mut queue = self.queue.lock();
        if queue.loss.is_some() {
            return;
        }
        queue.bytes += bytes_of(&notification.channel, &notification.payload);
        if queue.bytes > INBOX_BYTES_MAX {
            drop(queue);
            return self.lose(
                "The session did not leave its transaction, or the client did not read them.",
            );
        }
        queue.waiting.push((commit, notification.clone()));
        self.filled.notify_one();
    }

    fn lose(&self, detail: &'static str) {
        let error = SqlError::new(
            SqlState::ADMIN_SHUTDOWN,
            "terminating connection because it has missed notifications",
        );
        let mut queue = self.queue.lock();
        queue.waiting = Vec::new();
        queue.loss = Some(
            error
                .with_detail(detail)
                .with_hint("Connect again, and LISTEN again."),
        );
        self.filled.notify_one();
    }
}

#[derive(Default)]
struct Listeners {
    /// By database and channel.
    inboxes: HashMap<(Oid, Arc<str>), Vec<Arc<Inbox>>>,
    /// The task of the watch.
    task: Option<AbortHandle>,
}

#[derive(Default)]
struct Slots {
    /// Those that no transaction is using, with their last commit.
    free: BTreeSet<(Timestamp, u32)>,
    count: u32,
}

/// A node's part in LISTEN and NOTIFY.
pub(crate) struct Notifier {
    db: Db,
    runtime: Handle,
    slots: Mutex<Slots>,
    listeners: Mutex<Listeners>,
    /// The inboxes have all commits up to this one.
    delivered: watch::Sender<Timestamp>,
}

impl Notifier {
    pub(crate) fn new(db: Db) -> Arc<Self> {
        Arc::new(Self {
            db,
            runtime: Handle::current(),
            slots: Mutex::default(),
            listeners: Mutex::default(),
            delivered: watch::Sender::new(Timestamp::ZERO),
        })
    }

    /// Commits a transaction together with its notifications.
    pub(crate) async fn commit(
        &self,
        txn: &Txn,
        batch: &NotificationBatch,
        interrupts: &Interrupts,
        fence: &[Arc<SessionLock>],
    ) -> Result<Timestamp, SqlError> {
        let value = postcard::to_vec(batch).map_err(SqlError::internal)?;
        let (written, slot) = self.take_slot(txn.read_timestamp());
        txn.put(
            keys::notification_key(self.db.node().id().0, slot).into(),
            value.into(),
        )?;
        let committed = await_commit(interrupts, txn, fence).await;
        let written = match &committed {
            Ok(commit) => Some(*commit),
            // The slot may still be written, so it stays out of use.
            Err(error) if error.state == SqlState::TRANSACTION_RESOLUTION_UNKNOWN => None,
            Err(_) => Some(written),
        };
        self.slots
            .lock()
            .free
            .extend(written.map(|written| (written, slot)));
        committed
    }

    /// A slot that has not been written since a snapshot, so that writing it causes no conflict.
    fn take_slot(&self, snapshot: Timestamp) -> (Timestamp, u32) {
        let mut slots = self.slots.lock();
        if let Some(&free) = slots.free.range(..=(snapshot, u32::MAX)).next_back() {
            slots.free.remove(&free);
            return free;
        }
        slots.count += 1;
        (Timestamp::ZERO, slots.count)
    }

    /// Waits a moment for the inboxes to have a commit.
    pub(crate) async fn await_delivery(&self, commit: Timestamp) {
        let mut delivered = self.delivered.subscribe();
        // After the timeout they arrive like those of other sessions.
        let _ = timeout(
            ECHO_TIME_MAX,
            delivered.wait_for(|delivered| *delivered >= commit),
        )
        .await;
    }

    pub(crate) fn subscribe(&self, channel: (Oid, Arc<str>), inbox: &Arc<Inbox>) {
        self.listeners
            .lock()
            .inboxes
            .entry(channel)
            .or_default()
            .push(Arc::clone(inbox));
    }

    pub(crate) fn unsubscribe(&self, channel: &(Oid, Arc<str>), inbox: &Arc<Inbox>) {
        let mut listeners = self.listeners.lock();
        if let Some(inboxes) = listeners.inboxes.get_mut(channel) {
            inboxes.retain(|other| !Arc::ptr_eq(other, inbox));
            if inboxes.is_empty() {
                listeners.inboxes.remove(channel);
            }
        }
        if listeners.inboxes.is_empty()
            && let Some(task) = listeners.task.take()
        {
            task.abort();
        }
    }

    /// Makes the node watch, and returns the present. The subscribed inboxes get all that commits from now on.
    pub(crate) async fn start_watching(self: &Arc<Self>) -> Result<Timestamp, SqlError> {
        let now = self.db.now().await?;
        let start = || {
            self.runtime
                .spawn(follow(Arc::downgrade(self), self.db.clone(), now))
                .abort_handle()
        };
        self.listeners.lock().task.get_or_insert_with(start);
        Ok(now)
    }

    /// How full the fullest inbox is, from 0 to 1.
    pub(crate) fn usage(&self) -> f64 {
        let listeners = self.listeners.lock();
        let fullest = listeners
            .inboxes
            .values()
            .flatten()
            .map(|inbox| inbox.queue.lock().bytes)
            .max();
        (fullest.unwrap_or(0) as f64 / INBOX_BYTES_MAX as f64).min(1.0)
    }

    fn deliver(&self, response: &WatchResponse) {
        let listeners = self.listeners.lock();
        let lose_all = |detail| {
            listeners
                .inboxes
                .values()
                .flatten()
                .for_each(|inbox| inbox.lose(detail))
        };
        if response.kind != WatchedKind::Changes {
            lose_all("The node had no contact with the others for several minutes.");
        }
        for event in &response.events {
            let Ok(batch) = postcard::from_bytes::<NotificationBatch>(
                event.value.as_deref().unwrap_or_default(),
            ) else {
                lose_all("The node cannot read the notifications of a transaction.");
                continue;
            };
            for (channel, payload) in batch.messages {
                let key = (Oid(batch.database), Arc::from(channel));
                if let Some(inboxes) = listeners.inboxes.get(&key) {
                    let notification = Notification {
                        sender: batch.sender,
                        channel: key.1,
                        payload: payload.into(),
                    };
                    inboxes
                        .iter()
                        .for_each(|inbox| inbox.push(event.revision, &notification));
                }
            }
        }
        self.delivered.send_replace(response.revision);
    }
}

/// Watches the slots of all nodes, until the task is aborted.
async fn follow(notifier: Weak<Notifier>, db: Db, mut since: Timestamp) {
    loop {
        let watched = db.watch(&[Topic::Notifications], since, WATCH_TIME).await;
        match (watched, notifier.upgrade()) {
            (Ok(response), Some(notifier)) => {
                notifier.deliver(&response);
                since = response.revision;
            }
            (Err(error), Some(_)) => {
                tracing::debug!(%error, "cannot watch notifications, will retry");
                sleep(RETRY_DELAY).await;
            }
            (_, None) => return,
        }
    }
}
