//! A watch channel that wakes its receivers in FIFO order.
//!
//! Tokio's channel shards waiters with a random generator that cannot be seeded, which would make simulations
//! nondeterministic.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Poll, Waker};

use openraft_rt::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use openraft_rt::{OptionalSend, OptionalSync};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

/// This channel as an implementation of openraft's `Watch`.
pub(crate) struct OrderedWatch;

struct Channel<T> {
    value: RwLock<T>,
    /// Counts changes.
    version: AtomicU64,
    waiting: Mutex<Waiting>,
    senders: AtomicUsize,
    receivers: AtomicUsize,
}

/// The wakers of the waiting receivers, keyed by ids in order of arrival.
#[derive(Default)]
struct Waiting {
    last_id: u64,
    wakers: BTreeMap<u64, Waker>,
}

impl<T> Channel<T> {
    fn publish_change(&self) {
        self.version.fetch_add(1, Ordering::AcqRel);
        self.wake();
    }

    fn wake(&self) {
        let wakers = std::mem::take(&mut self.waiting.lock().wakers);
        wakers.into_values().for_each(Waker::wake);
    }
}

/// The sending end.
pub(crate) struct OrderedSender<T> {
    channel: Arc<Channel<T>>,
}

/// The receiving end.
pub(crate) struct OrderedReceiver<T> {
    channel: Arc<Channel<T>>,
    seen_version: u64,
}

impl<T> Clone for OrderedSender<T> {
    fn clone(&self) -> Self {
        self.channel.senders.fetch_add(1, Ordering::AcqRel);
        Self {
            channel: Arc::clone(&self.channel),
        }
    }
}

impl<T> Drop for OrderedSender<T> {
    fn drop(&mut self) {
        if self.channel.senders.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.channel.wake();
        }
    }
}

impl<T> Clone for OrderedReceiver<T> {
    fn clone(&self) -> Self {
        self.channel.receivers.fetch_add(1, Ordering::AcqRel);
        Self {
            channel: Arc::clone(&self.channel),
            seen_version: self.seen_version,
        }
    }
}

impl<T> Drop for OrderedReceiver<T> {
    fn drop(&mut self) {
        self.channel.receivers.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Watch for OrderedWatch {
    type Sender<T: OptionalSend + OptionalSync> = OrderedSender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = OrderedReceiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(init: T) -> (OrderedSender<T>, OrderedReceiver<T>) {
        let channel = Arc::new(Channel {
            value: RwLock::new(init),
            version: AtomicU64::new(0),
            waiting: Mutex::default(),
            senders: AtomicUsize::new(1),
            receivers: AtomicUsize::new(1),
        });
        (
            OrderedSender {
                channel: Arc::clone(&channel),
            },
            OrderedReceiver {
                channel,
                seen_version: 0,
            },
        )
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<OrderedWatch, T> for OrderedSender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        if self.channel.receivers.load(Ordering::Acquire) == 0 {
            return Err(SendError(value));
        }
        let before = std::mem::replace(&mut *self.channel.value.write(), value);
        self.channel.publish_change();
        drop(before);
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let modified = modify(&mut self.channel.value.write());
        if modified {
            self.channel.publish_change();
        }
        modified
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.channel.value.read()
    }

    fn subscribe(&self) -> OrderedReceiver<T> {
        self.channel.receivers.fetch_add(1, Ordering::AcqRel);
        let seen_version = self.channel.version.load(Ordering::Acquire);
        OrderedReceiver {
            channel: Arc::clone(&self.channel),
            seen_version,
        }
    }
}

/// Takes a waiting receiver off the list when its future is dropped.
struct WaiterGuard<'a, T> {
    channel: &'a Channel<T>,
    id: Option<u64>,
}

impl<T> Drop for WaiterGuard<'_, T> {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.channel.waiting.lock().wakers.remove(&id);
        }
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<OrderedWatch, T> for OrderedReceiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        let Self {
            channel,
            seen_version,
        } = self;
        let channel = &**channel;
        let mut waiter = WaiterGuard { channel, id: None };
        // Not `move`: that would copy `waiter.id`, and `waiter` would leave the waker on the list.
        poll_fn(|context| {
            // The sender increments the version before it takes this lock, so no change is missed.
            let mut waiting = channel.waiting.lock();
            let version = channel.version.load(Ordering::Acquire);
            if version != *seen_version {
                *seen_version = version;
                return Poll::Ready(Ok(()));
            }
            if channel.senders.load(Ordering::Acquire) == 0 {
                return Poll::Ready(Err(RecvError(())));
            }
            let id = *waiter.id.get_or_insert_with(|| {
                waiting.last_id += 1;
                waiting.last_id
            });
            waiting.wakers.insert(id, context.waker().clone());
            Poll::Pending
        })
        .await
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.channel.value.read()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.channel.value.read();
        self.seen_version = self.channel.version.load(Ordering::Acquire);
        value
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_cancelled_wait_leaves_no_waker_behind() {
        let (sender, mut receiver) = OrderedWatch::channel(0);
        for _ in 0..3 {
            assert!(receiver.changed().now_or_never().is_none());
        }
        assert_eq!(sender.channel.waiting.lock().wakers.len(), 0);
    }
}
