//! The client side of one gRPC stream to another node: matches responses to pending calls.
//!
//! Every call completes, with its response or when the stream breaks. A call that had not been handed to the
//! stream by then was certainly not delivered; the outcome of the others is unknown.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt, future};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::class::Counters;
use super::codec::Frame;
use super::message::{self, Answer, Malformed};
use super::outbox::{Batches, Outbox, Refused, Tagged};

/// Maximum pending calls per stream, sent or not.
pub(super) const UNANSWERED_MAX: usize = 65_536;

/// Why a call has no response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum DeliveryError {
    /// It has not been sent.
    Unsent(Arc<str>),
    /// It may have arrived.
    Lost(Arc<str>),
}

/// Why a call is rejected before it is queued.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Rejected {
    /// Too many calls are pending.
    Full,
    /// The stream has ended, and the reason is not known yet.
    Ended,
    /// The stream has ended, or a reconnect is overdue ([`Exchange::suspect`]); holds the reason.
    Down(Arc<str>),
}

/// One stream of the gRPC method `Exchange`, from before it is opened until it has ended.
pub(super) struct Exchange {
    /// The send queue: encoded requests, tagged with their request ids.
    outbox: Arc<Outbox<u64>>,
    pending: Mutex<PendingCalls>,
    ended: Notify,
    counters: Arc<Counters>,
}

#[derive(Default)]
struct PendingCalls {
    /// By request id.
    calls: HashMap<u64, Call>,
    /// Why new calls are rejected, if they are.
    down: Option<Arc<str>>,
    /// The stream has ended, so `down` is permanent.
    ended: bool,
}

struct Call {
    /// It has been handed to the stream.
    sent: bool,
    answer: oneshot::Sender<Result<Answer, DeliveryError>>,
}

impl Exchange {
    /// Creates an exchange that queues calls until the stream opens.
    pub(super) fn new(counters: Arc<Counters>) -> Arc<Self> {
        Arc::new(Self {
            outbox: Outbox::new(false),
            pending: Mutex::default(),
            ended: Notify::new(),
            counters,
        })
    }

    /// Registers and queues a call.
    pub(super) fn enqueue(self: &Arc<Self>, id: u64, message: Bytes) -> Result<Ticket, Rejected> {
        let (sender, answer) = oneshot::channel();
        let mut pending = self.pending.lock();
        if let Some(reason) = &pending.down {
            return Err(Rejected::Down(Arc::clone(reason)));
        }
        if pending.calls.len() >= UNANSWERED_MAX {
            return Err(Rejected::Full);
        }
        // Under the lock, so that a message never reaches the stream before its call is registered.
        match self.outbox.push(id, message) {
            Ok(()) => {}
            Err(Refused::Full) => return Err(Rejected::Full),
            Err(Refused::Ended) => return Err(Rejected::Ended),
        }
        let call = Call {
            sent: false,
            answer: sender,
        };
        pending.calls.insert(id, call);
        drop(pending);
        Ok(Ticket {
            exchange: Arc::clone(self),
            id,
            answer,
        })
    }

    /// The stream of outgoing frames. Call it once.
    pub(super) fn frames(self: &Arc<Self>) -> impl Stream<Item = Frame> + Send + use<> {
        let exchange = Arc::clone(self);
        Batches(Arc::clone(&self.outbox)).filter_map(move |batch| {
            // A batch is never an error here: `end` gives the outbox no status to report.
            let frame = batch.ok().and_then(|batch| exchange.take_frame(batch));
            future::ready(frame)
        })
    }

    /// Marks a batch as sent and builds its frame, omitting cancelled calls.
    fn take_frame(&self, batch: Vec<Tagged<u64>>) -> Option<Frame> {
        let mut messages = Vec::with_capacity(batch.len());
        let mut pending = self.pending.lock();
        for (id, message) in batch {
            if let Some(call) = pending.calls.get_mut(&id) {
                call.sent = true;
                messages.push(message);
            }
        }
        drop(pending);
        let bytes = messages.iter().map(Bytes::len).sum();
        self.counters.sent(messages.len(), bytes);
        (!messages.is_empty()).then_some(Frame(messages))
    }

    /// Decodes a frame of responses and completes their calls.
    pub(super) fn complete_calls(&self, mut frame: Bytes) -> Result<(), Malformed> {
        let bytes = frame.len();
        let mut answers = Vec::new();
        while let Some(answer) = message::decode::<Answer>(&mut frame)? {
            answers.push(answer);
        }
        self.counters.received(answers.len(), bytes);
        let mut pending = self.pending.lock();
        for (id, answer) in answers {
            // The call may have been cancelled.
            if let Some(call) = pending.calls.remove(&id) {
                let _ = call.answer.send(Ok(answer));
            }
        }
        Ok(())
    }

    /// Starts sending and accepts calls again. Called when the peer has accepted the stream.
    pub(super) fn open(&self) {
        let mut pending = self.pending.lock();
        if !pending.ended {
            pending.down = None;
        }
        drop(pending);
        self.outbox.open();
    }

    /// Fails pending calls, and new ones until the stream opens. Used when reconnecting is slow.
    pub(super) fn suspect(&self, reason: Arc<str>) {
        self.fail(reason, false);
    }

    /// Ends the stream and fails all pending calls.
    pub(super) fn end(&self, reason: Arc<str>) {
        self.fail(reason, true);
        self.outbox.end(None);
        self.ended.notify_one();
    }

    fn fail(&self, reason: Arc<str>, ended: bool) {
        let mut pending = self.pending.lock();
        pending.ended |= ended;
        pending.down.get_or_insert_with(|| Arc::clone(&reason));
        let calls = std::mem::take(&mut pending.calls);
        drop(pending);
        for call in calls.into_values() {
            let reason = Arc::clone(&reason);
            let _ = call.answer.send(Err(if call.sent {
                DeliveryError::Lost(reason)
            } else {
                DeliveryError::Unsent(reason)
            }));
        }
    }

    /// Waits for [`Self::end`]. At most one task may wait.
    pub(super) async fn ended(&self) {
        self.ended.notified().await;
    }

    /// Why new calls are rejected, if they are.
    pub(super) fn down_reason(&self) -> Option<Arc<str>> {
        self.pending.lock().down.clone()
    }

    /// Whether no call is pending.
    pub(super) fn is_idle(&self) -> bool {
        self.pending.lock().calls.is_empty()
    }

    fn forget(&self, id: u64) {
        self.pending.lock().calls.remove(&id);
    }
}

/// A pending call. Dropping it discards the response, and the request too if it is still unsent.
pub(super) struct Ticket {
    exchange: Arc<Exchange>,
    id: u64,
    answer: oneshot::Receiver<Result<Answer, DeliveryError>>,
}

impl Ticket {
    /// Waits for the response.
    pub(super) async fn wait(mut self) -> Result<Answer, DeliveryError> {
        // Not expected: the sender is dropped unused only with the exchange, which `self` keeps alive.
        let lost = |_| Err(DeliveryError::Lost("the connection has ended".into()));
        (&mut self.answer).await.unwrap_or_else(lost)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        // A completed call is already unregistered.
        if !self.answer.is_terminated() {
            self.exchange.forget(self.id);
        }
    }
}
