//! The connection to one node for one message class (control, log, data or bulk traffic): at most one stream
//! ([`Exchange`]) at a time, opened on demand and reopened with backoff after a failure.
//!
//! ```text
//! Idle --call--> Live --broken--> Down --call after the backoff--> Live
//!  ^---unused for long---'
//! ```
//!
//! Invariant: the exchange of a live link has not ended; both change under the state lock.

use std::error::Error;
use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use pontoon_kv::cluster::{Recipient, ViewCache};
use pontoon_raft::NodeId;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tonic::codegen::Service;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use super::class::{Class, Counters};
use super::codec::{self, FrameReader};
use super::exchange::{DeliveryError, Exchange, Rejected, Ticket};
use super::handshake::{Hello, Identity};
use super::permanent_failure::{NotConnected, PermanentFailure};
use super::socket;

/// The initial reconnect backoff; it doubles with each failure.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// The maximum backoff.
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The maximum backoff exponent.
const DOUBLINGS_MAX: u32 = 5;
/// Timeout for opening the stream once connected.
const ACCEPT_TIME_MAX: Duration = Duration::from_secs(3);
/// After a failure, calls wait at most this long for the reconnect.
const SUSPECT_AFTER: Duration = Duration::from_millis(250);
/// How many times per idle timeout a link checks whether its stream is unused.
const IDLE_CHECKS: u32 = 10;

/// The destination of a link.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Target {
    /// A node, resolved by id.
    Node(NodeId),
    /// Any node at this address.
    Address(String),
}

impl From<Recipient> for Target {
    fn from(recipient: Recipient) -> Self {
        match recipient {
            Recipient::Node(node) => Self::Node(node),
            Recipient::Address(address) => Self::Address(address),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => node.fmt(f),
            Self::Address(address) => address.fmt(f),
        }
    }
}

/// State shared by the links of a node.
#[derive(Clone)]
pub(super) struct LinkContext {
    /// The cached cluster view, for node addresses.
    pub(super) view_cache: Arc<ViewCache>,
    /// The local node's identity.
    pub(super) identity: Arc<Identity>,
    /// The idle timeout of a stream.
    pub(super) idle_after: Duration,
    /// The runtime on which connection tasks are spawned, whichever thread makes the first call; `None`: the
    /// calling task's runtime.
    pub(super) runtime: Option<Handle>,
}

/// The connection to one node for one message class.
pub(super) struct Link {
    target: Target,
    class: Class,
    context: LinkContext,
    counters: Arc<Counters>,
    /// Failures since the last response.
    failures: AtomicU32,
    state: Mutex<State>,
}

struct State {
    stage: Stage,
    last_used: Instant,
    /// While the link is down, requests are relayed through a third node, but not before this time. Set when
    /// a relay could not reach the target either.
    relaying_suspended_until: Instant,
    /// Why the last attempt to open a stream failed, if the cause is permanent.
    permanent_failure: Option<PermanentFailure>,
}

enum Stage {
    Idle,
    Live(Arc<Exchange>),
    /// The stream has failed: calls fail with `reason` until the backoff ends at `until`.
    Down {
        until: Instant,
        reason: Arc<str>,
    },
}

/// How an exchange has ended.
enum End {
    /// It had no calls for the idle timeout.
    Idle,
    /// It broke.
    Broken(String),
}

impl Link {
    /// A link that is idle.
    pub(super) fn new(
        target: Target,
        class: Class,
        context: LinkContext,
        counters: Arc<Counters>,
    ) -> Self {
        Self {
            target,
            class,
            context,
            counters,
            failures: AtomicU32::new(0),
            state: Mutex::new(State {
                stage: Stage::Idle,
                last_used: Instant::now(),
                relaying_suspended_until: Instant::now(),
                permanent_failure: None,
            }),
        }
    }

    /// Fails fast if the link is down, which saves encoding the request.
    pub(super) fn check(&self) -> Result<(), DeliveryError> {
        match &self.state.lock().stage {
            Stage::Down { until, reason } if Instant::now() < *until => {
                Err(DeliveryError::Unsent(Arc::clone(reason)))
            }
            Stage::Live(exchange) => exchange.down_reason().map_or(Ok(()), |reason| {
                // A reconnect is in progress but overdue.
                Err(DeliveryError::Unsent(reason))
            }),
            Stage::Down { .. } | Stage::Idle => Ok(()),
        }
    }

    /// Why the last attempt to open a stream failed, if the cause is permanent.
    pub(super) fn permanent_failure(&self) -> Option<PermanentFailure> {
        self.state.lock().permanent_failure
    }

    /// Whether requests may be relayed through another node.
    pub(super) fn may_relay(&self) -> bool {
        Instant::now() >= self.state.lock().relaying_suspended_until
    }

    /// Suspends relaying after a relay could not reach the node either.
    pub(super) fn suspend_relaying(&self) {
        self.state.lock().relaying_suspended_until = Instant::now() + BACKOFF_MAX;
    }

    /// Queues an encoded request without waiting.
    pub(super) fn send(self: &Arc<Self>, id: u64, message: Bytes) -> Result<Ticket, DeliveryError> {
        let mut state = self.state.lock();
        let now = Instant::now();
        state.last_used = now;
        let exchange = match &state.stage {
            Stage::Live(exchange) => exchange,
            Stage::Down { until, reason } if now < *until => {
                return Err(DeliveryError::Unsent(Arc::clone(reason)));
            }
            Stage::Down { .. } | Stage::Idle => {
                let exchange = Exchange::new(Arc::clone(&self.counters));
                state.stage = Stage::Live(Arc::clone(&exchange));
                // Queue the call before the connection task can fail.
                let queued = exchange.enqueue(id, message);
                let run = Arc::clone(self).run(exchange);
                match &self.context.runtime {
                    Some(runtime) => drop(runtime.spawn(run)),
                    None => drop(tokio::spawn(run)),
                }
                return queued.map_err(|error| self.unsent(error));
            }
        };
        let queued = exchange.enqueue(id, message);
        queued.map_err(|error| self.unsent(error))
    }

    fn unsent(&self, error: Rejected) -> DeliveryError {
        DeliveryError::Unsent(match error {
            Rejected::Full => format!("the send queue for {} is full", self.target).into(),
            Rejected::Ended => format!("{}: the connection has just ended", self.target).into(),
            Rejected::Down(reason) => reason,
        })
    }

    /// Ends the current exchange, if any.
    pub(super) fn close(&self) {
        let stage = std::mem::replace(&mut self.state.lock().stage, Stage::Idle);
        if let Stage::Live(exchange) = stage {
            exchange.end("this node is stopping".into());
        }
    }

    /// Whether the link is unused or closed. A link that is down is not idle.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.state.lock().stage, Stage::Idle)
    }

    /// Drives an exchange until it ends, and starts the backoff if it failed.
    async fn run(self: Arc<Self>, exchange: Arc<Exchange>) {
        let end = tokio::select! {
            end = self.run_stream(&exchange) => end,
            () = exchange.ended() => return,
        };
        let reason: Arc<str> = match end {
            End::Idle => return,
            End::Broken(reason) => format!("{}: {reason}", self.target).into(),
        };
        let failures = self.failures.fetch_add(1, Ordering::Relaxed);
        let backoff = BACKOFF_MIN.saturating_mul(1 << failures.min(DOUBLINGS_MAX));
        if failures == 0 {
            tracing::debug!(class = %self.class, %reason, "a stream has broken");
        }
        let mut state = self.state.lock();
        // The link may have been closed meanwhile.
        if matches!(&state.stage, Stage::Live(live) if Arc::ptr_eq(live, &exchange)) {
            state.stage = Stage::Down {
                until: Instant::now() + backoff.min(BACKOFF_MAX),
                reason: Arc::clone(&reason),
            };
        }
        exchange.end(reason);
    }

    async fn run_stream(&self, exchange: &Arc<Exchange>) -> End {
        let opened = self.open_or_suspect(exchange).await;
        self.state.lock().permanent_failure = opened
            .as_ref()
            .err()
            .and_then(|failed| failed.permanent_failure);
        let mut answers = match opened {
            Ok(answers) => answers,
            Err(failed) => return End::Broken(failed.reason),
        };
        exchange.open();
        let mut idle_check = tokio::time::interval(self.context.idle_after / IDLE_CHECKS);
        loop {
            let answer = tokio::select! {
                answer = answers.next() => answer,
                _ = idle_check.tick() => {
                    if self.end_if_idle(exchange) {
                        return End::Idle;
                    }
                    continue;
                }
            };
            let frame = match answer {
                Ok(Some(frame)) => frame,
                Ok(None) => return End::Broken("the stream was closed".into()),
                Err(status) => return End::Broken(explain(&status)),
            };
            self.failures.store(0, Ordering::Relaxed);
            if exchange.complete_calls(frame).is_err() {
                tracing::warn!(
                    "a response from {} is malformed; check that all nodes run the same release",
                    self.target
                );
                return End::Broken("malformed response".into());
            }
        }
    }

    /// Ends an exchange after the idle timeout. Holds the lock, so that no call races with it.
    fn end_if_idle(&self, exchange: &Arc<Exchange>) -> bool {
        let mut state = self.state.lock();
        if state.last_used.elapsed() < self.context.idle_after || !exchange.is_idle() {
            return false;
        }
        state.stage = Stage::Idle;
        exchange.end("the connection was idle".into());
        true
    }

    /// Opens the stream. After a recent failure the attempt gets the full timeout, but calls stop waiting for
    /// it early.
    async fn open_or_suspect(&self, exchange: &Arc<Exchange>) -> Result<FrameReader, NotConnected> {
        let mut opening = Box::pin(self.open(exchange));
        if self.failures.load(Ordering::Relaxed) > 0 {
            match tokio::time::timeout(SUSPECT_AFTER, &mut opening).await {
                Ok(opened) => return opened,
                Err(_) => exchange.suspect(format!("{}: no connection", self.target).into()),
            }
        }
        opening.await
    }

    async fn open(&self, exchange: &Arc<Exchange>) -> Result<FrameReader, NotConnected> {
        let (node, address) = match &self.target {
            Target::Node(node) => (*node, self.context.view_cache.address(*node)),
            Target::Address(address) => (NodeId(0), Some(address.clone())),
        };
        let address = address.ok_or("its address is not known")?;
        let credentials = self.context.identity.credentials();
        let mut channel = socket::connect(&address, node, credentials).await?;
        let mut metadata = MetadataMap::new();
        Hello::new(&self.context.identity, node, self.class)
            .at_version(self.context.view_cache.cluster_version())
            .write(&mut metadata);
        let request = codec::request(metadata, exchange.frames());
        let opening = async {
            let ready = poll_fn(|cx| channel.poll_ready(cx)).await;
            ready.map_err(|error| error_chain(&error))?;
            let response = channel.call(request).await;
            let response = response.map_err(|error| Status::from_error(error.into()));
            let opened = response.and_then(FrameReader::of_response);
            opened.map_err(|status| NotConnected {
                reason: explain(&status),
                permanent_failure: PermanentFailure::of(&status),
            })
        };
        match tokio::time::timeout(ACCEPT_TIME_MAX, opening).await {
            Ok(opened) => opened,
            Err(_) => Err("it does not answer".into()),
        }
    }
}

/// Describes a status: the peer's rejection by its message, a transport error by its source chain, which
/// holds the cause.
fn explain(status: &Status) -> String {
    match (status.code(), status.source()) {
        (
            Code::FailedPrecondition
            | Code::InvalidArgument
            | Code::PermissionDenied
            | Code::Unauthenticated,
            _,
        )
        | (_, None) => status.message().to_owned(),
        (_, Some(source)) => error_chain(source),
    }
}

/// Formats an error with its source chain.
pub(super) fn error_chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        let more = error.to_string();
        if !text.contains(&more) {
            text.push_str(": ");
            text.push_str(&more);
        }
        source = error.source();
    }
    // When the peer is killed, rustls reports the missing close_notify in a text meant for programmers. It is
    // recognized by that text, since h2 does not pass on the error's type.
    match text.contains("without sending TLS close_notify") {
        true => "the connection was closed".to_owned(),
        false => text,
    }
}
