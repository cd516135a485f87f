//! The send queue of a stream.
//!
//! Whenever HTTP/2 flow control allows, the stream takes all queued messages, up to a limit, as one batch;
//! there is no batching timer. Meanwhile the queue's limits bound the memory that a slow peer can consume.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures::Stream;
use parking_lot::Mutex;
use tonic::Status;

/// Maximum messages per batch.
pub(super) const BATCH_MESSAGES_MAX: usize = 256;
/// Maximum bytes per batch; a longer message is sent alone.
pub(super) const BATCH_BYTES_MAX: usize = 1 << 20;
/// `push` refuses a message while this many are queued.
pub(super) const QUEUE_MESSAGES_MAX: usize = 32_768;
/// `push` refuses a message that takes the queue beyond this many bytes, unless the queue is empty.
pub(super) const QUEUE_BYTES_MAX: usize = 64 << 20;

/// An encoded message with a local value that is not sent: the request id on the client, the permits that
/// count the request as in flight on the server.
pub(super) type Tagged<T> = (T, Bytes);

/// Why a message cannot be queued.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Refused {
    /// The queue is full.
    Full,
    /// The stream has ended.
    Ended,
}

/// The send queue of a stream.
pub(super) struct Outbox<T> {
    state: Mutex<State<T>>,
}

struct State<T> {
    /// The other side has accepted the stream; nothing is sent before.
    open: bool,
    queue: VecDeque<Tagged<T>>,
    bytes: usize,
    /// Nothing is sent any more; `status` tells the other side why.
    ended: bool,
    status: Option<Status>,
    /// Wakes the stream when there is something to send.
    stream_waker: Option<Waker>,
    /// Wakes the task that waits for queue capacity.
    capacity_waker: Option<Waker>,
}

impl<T> Outbox<T> {
    /// An empty outbox. Messages stay queued until it is open.
    pub(super) fn new(open: bool) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State {
                open,
                queue: VecDeque::new(),
                bytes: 0,
                ended: false,
                status: None,
                stream_waker: None,
                capacity_waker: None,
            }),
        })
    }

    /// Queues a message, unless the queue is full.
    pub(super) fn push(&self, tag: T, message: Bytes) -> Result<(), Refused> {
        let state = self.state.lock();
        let full = state.queue.len() >= QUEUE_MESSAGES_MAX
            || state.bytes.saturating_add(message.len()) > QUEUE_BYTES_MAX;
        if full && !state.queue.is_empty() {
            return Err(Refused::Full);
        }
        self.add(state, tag, message)
    }

    /// Queues a message regardless of the limits; the caller must apply backpressure.
    pub(super) fn push_unbounded(&self, tag: T, message: Bytes) -> Result<(), Refused> {
        self.add(self.state.lock(), tag, message)
    }

    fn add(
        &self,
        mut state: parking_lot::MutexGuard<'_, State<T>>,
        tag: T,
        message: Bytes,
    ) -> Result<(), Refused> {
        if state.ended {
            return Err(Refused::Ended);
        }
        state.bytes = state.bytes.saturating_add(message.len());
        state.queue.push_back((tag, message));
        let waker = state.stream_waker.take();
        drop(state);
        wake(waker);
        Ok(())
    }

    /// Waits until the queue is below its byte limit or has ended. One task at a time may wait.
    pub(super) async fn wait_for_capacity(&self) {
        poll_fn(|cx| {
            let mut state = self.state.lock();
            if state.bytes < QUEUE_BYTES_MAX || state.ended {
                return Poll::Ready(());
            }
            state.capacity_waker = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Starts sending. Called when the other side has accepted the stream.
    pub(super) fn open(&self) {
        let mut state = self.state.lock();
        state.open = true;
        let waker = state.stream_waker.take();
        drop(state);
        wake(waker);
    }

    /// Ends the stream and drops the queued messages.
    pub(super) fn end(&self, status: Option<Status>) {
        let mut state = self.state.lock();
        if !state.ended {
            state.ended = true;
            state.status = status;
        }
        state.bytes = 0;
        let (queue, stream) = (std::mem::take(&mut state.queue), state.stream_waker.take());
        let capacity_waker = state.capacity_waker.take();
        // Unlock first: a tag's destructor may re-enter the outbox.
        drop(state);
        drop(queue);
        wake(stream);
        wake(capacity_waker);
    }

    fn poll_batch(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Vec<Tagged<T>>, Status>>> {
        let mut state = self.state.lock();
        if state.ended {
            return Poll::Ready(state.status.take().map(Err));
        }
        if !state.open || state.queue.is_empty() {
            state.stream_waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let mut batch = Vec::with_capacity(state.queue.len().min(BATCH_MESSAGES_MAX));
        let mut bytes = 0_usize;
        while let Some((_, next)) = state.queue.front() {
            let with_next = bytes.saturating_add(next.len());
            let full = batch.len() >= BATCH_MESSAGES_MAX || with_next > BATCH_BYTES_MAX;
            if full && !batch.is_empty() {
                break;
            }
            bytes = with_next;
            batch.extend(state.queue.pop_front());
        }
        state.bytes = state.bytes.saturating_sub(bytes);
        let capacity_waker = state.capacity_waker.take();
        drop(state);
        wake(capacity_waker);
        Poll::Ready(Some(Ok(batch)))
    }
}

fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

/// The single consumer of an outbox. Dropping it ends the outbox.
pub(super) struct Batches<T>(pub(super) Arc<Outbox<T>>);

impl<T> Stream for Batches<T> {
    type Item = Result<Vec<Tagged<T>>, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_batch(cx)
    }
}

impl<T> Drop for Batches<T> {
    fn drop(&mut self) {
        self.0.end(None);
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, StreamExt};

    use super::*;

    #[test]
    fn an_outbox_enforces_its_queue_and_batch_limits() {
        let outbox = Outbox::new(true);
        let mut batches = Batches(Arc::clone(&outbox));
        for i in 0..QUEUE_MESSAGES_MAX {
            outbox.push(i, Bytes::from_static(b"x")).unwrap();
        }
        assert_eq!(outbox.push(0, Bytes::new()), Err(Refused::Full));
        let batch = batches.next().now_or_never().unwrap().unwrap().unwrap();
        assert_eq!(batch.len(), BATCH_MESSAGES_MAX);
        while batches.next().now_or_never().is_some() {}

        // An empty queue accepts one message above its byte limit.
        outbox
            .push(0, Bytes::from(vec![0; QUEUE_BYTES_MAX + 1]))
            .unwrap();
        assert_eq!(outbox.push(1, Bytes::from_static(b"x")), Err(Refused::Full));
        assert!(outbox.wait_for_capacity().now_or_never().is_none());
        let batch = batches.next().now_or_never().unwrap().unwrap().unwrap();
        assert_eq!(batch.len(), 1);
        assert!(outbox.wait_for_capacity().now_or_never().is_some());

        let half = Bytes::from(vec![0; BATCH_BYTES_MAX / 2]);
        for i in 0..3 {
            outbox.push(i, half.clone()).unwrap();
        }
        let batch = batches.next().now_or_never().unwrap().unwrap().unwrap();
        assert_eq!(batch.len(), 2);
        drop(batches);
        assert_eq!(outbox.push(4, half), Err(Refused::Ended));
    }
}
