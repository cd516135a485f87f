//! The message loop of one session.
//!
//! All complete frames in the input buffer are processed in one pass. The large future of a pass is boxed and
//! freed afterwards, so an idle connection costs only its two small buffers and its session. A panic during a
//! pass ends just this session, with `XX000`.
//!
//! `Invariant:` after an error in the extended protocol every frame but Terminate is dropped up to the next
//! Sync. Unless the session ends, one ReadyForQuery follows each Query and each Sync that is processed; `COPY
//! FROM STDIN` ignores Sync.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use pgwire::messages::PgWireFrontendMessage as Frontend;
use pontoon_replication::Walsender;
use pontoon_sql::error::Severity;
use pontoon_sql::result::{Format, SideMessage, TransactionStatus};
use pontoon_sql::session::{CancelHandle, Session};
use pontoon_sql::{SqlError, SqlState, scheduling};

use super::admission::SessionSlot;
use super::frames::Frame;
use super::io::{Io, OutputMark, Stream, WaitOutcome};
use super::out;
use crate::metrics::Metrics;

/// How often an idle session checks that it still holds its advisory locks.
const LOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A longer statement is slow to parse and bind, so the session first moves from the thread that it shares
/// with other sessions to the thread pool for long statements.
const LONG_STATEMENT_BYTES: usize = 4 << 10;
/// The corresponding threshold for other frames, such as Bind with its parameters.
const LONG_FRAME_BYTES: usize = 16 << 10;
/// Frames per statement (Bind, Describe, Execute, Sync). A pass checks once per this many frames whether it
/// has run for too long, since the check reads the clock.
const STATEMENT_FRAMES: usize = 4;

/// The execution state of a portal. The session holds its statement and parameters, and the rest of its result
/// while it is suspended; it has no state here then.
pub(crate) enum Portal {
    /// Bound, not run. Holds the formats of the result columns.
    Bound(Vec<Format>),
    /// Completed. Holds the verb that answers another Execute (`SELECT 0`); `None` makes it an error.
    Finished(Option<&'static str>),
}

/// Whether the connection stays open.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Next {
    /// Continue with the next frame.
    Continue,
    /// The client has terminated or disconnected, or the framing is invalid.
    Close,
}

/// A connection past its start-up.
pub(crate) struct Connection<S> {
    pub(crate) io: Io<S>,
    pub(crate) session: Session,
    pub(crate) cancel: CancelHandle,
    pub(crate) metrics: Arc<Metrics>,
    /// Counts the session against the node's limit. Some slots are reserved for superusers.
    slot: Arc<SessionSlot>,
    /// The unnamed portal, kept out of `portals` because it is by far the most used.
    pub(crate) unnamed: Option<Portal>,
    pub(crate) portals: HashMap<String, Portal>,
    /// The portal of the last Bind and the start of its answer, while only Describe has followed.
    pub(crate) last_bind: Option<(String, OutputMark)>,
    /// When the idle timeout of the current wait expires. Notifications do not renew it.
    idle_until: Option<Instant>,
    /// The next frame is a Sync whose implicit transaction has already ended.
    pub(crate) is_finished_early: bool,
    /// Set for a session of the console: a SELECT of the simple protocol ends after this many rows, and COPY
    /// with the client is refused.
    pub(crate) console_rows_max: Option<usize>,
    /// Set for a replication connection.
    pub(crate) walsender: Option<Box<Walsender>>,
    /// Frames are dropped up to the next Sync.
    skipping: bool,
    /// Shutdown or termination has interrupted the statement: only the FATAL error remains to be sent.
    ending: bool,
}

fn is_long(frame: &Frame) -> bool {
    let short_max = match frame.kind {
        b'Q' | b'P' => LONG_STATEMENT_BYTES,
        _ => LONG_FRAME_BYTES,
    };
    frame.body.len() > short_max
}

impl<S: Stream> Connection<S> {
    /// Takes over after start-up; ReadyForQuery was not sent yet.
    pub(crate) fn new(
        mut io: Io<S>,
        session: Session,
        slot: SessionSlot,
        metrics: Arc<Metrics>,
    ) -> Self {
        let cancel = session.cancel_handle();
        io.termination = session.termination();
        io.set_encoding(session.client_encoding());
        Self {
            io,
            session,
            cancel,
            metrics,
            slot: Arc::new(slot),
            unnamed: None,
            portals: HashMap::new(),
            last_bind: None,
            idle_until: None,
            is_finished_early: false,
            console_rows_max: None,
            walsender: None,
            skipping: false,
            ending: false,
        }
    }

    /// Serves the client to the end of the session.
    pub(crate) fn serve(self) -> impl Future<Output = ()> {
        pontoon_kv::Traffic::counted(self.serve_messages())
    }

    async fn serve_messages(mut self) {
        self.session.report_idle();
        out::ready(&mut self.io.out, self.session.status());
        self.io.flush().await;
        // A client may send its first messages without waiting for the end of its login.
        let mut has_early_input = !self.io.input.is_empty();
        loop {
            scheduling::return_to_session_thread().await;
            let woken = match self.slot.is_reserved() {
                _ if std::mem::take(&mut has_early_input) => WaitOutcome::Input,
                false => self.wait().await,
                true => Box::pin(self.wait_in_reserved_slot()).await,
            };
            match woken {
                WaitOutcome::Input => self.idle_until = None,
                WaitOutcome::Notified => {
                    self.write_notifications();
                    self.io.flush().await;
                    self.io.shrink();
                    continue;
                }
                WaitOutcome::Closed => break,
                WaitOutcome::Shutdown => {
                    self.send_termination(SqlError::new(
                        SqlState::ADMIN_SHUTDOWN,
                        "terminating connection due to administrator command",
                    ));
                    break;
                }
            }
            match AssertUnwindSafe(Box::pin(self.process_frames()))
                .catch_unwind()
                .await
            {
                // A client may wait for the error before it sends Sync, and its Flush has been dropped.
                Ok(Next::Continue) if self.skipping => self.io.flush().await,
                Ok(Next::Continue) => self.io.shrink(),
                Ok(Next::Close) => break,
                Err(panic) => {
                    let what = panic_text(&*panic);
                    tracing::error!("an internal error has ended a session: {what}");
                    self.send_termination(SqlError::internal(what));
                    break;
                }
            }
        }
        self.io.close().await;
    }

    /// Waits for input or a notification. Closes the session on its idle timeout or when it must terminate.
    async fn wait(&mut self) -> WaitOutcome {
        let limit = self.session.idle_timeout();
        let until = limit.map(|limit| {
            *self
                .idle_until
                .get_or_insert_with(|| Instant::now() + limit)
        });
        loop {
            let left = until.map(|until| until.saturating_duration_since(Instant::now()));
            let lock_check = self.session.has_locks().then_some(LOCK_CHECK_INTERVAL);
            let woken = match left.into_iter().chain(lock_check).min() {
                None => Some(self.wait_for_event().await),
                Some(limit) => tokio::time::timeout(limit, self.wait_for_event())
                    .await
                    .ok(),
            };
            let error = match (self.session.reason_to_end(), woken) {
                (Some(reason), _) => reason,
                (None, Some(woken)) => return woken,
                (None, None) if left.is_some_and(|left| left <= LOCK_CHECK_INTERVAL) => {
                    self.session.idle_error()
                }
                (None, None) => continue,
            };
            self.send_termination(error);
            return WaitOutcome::Closed;
        }
    }

    async fn wait_for_event(&mut self) -> WaitOutcome {
        if !self.session.is_listening() {
            return self.io.wait().await;
        }
        let notified = Box::pin(self.session.notified());
        tokio::select! {
            biased;
            woken = self.io.wait() => woken,
            () = notified => WaitOutcome::Notified,
        }
    }

    fn write_notifications(&mut self) {
        for notification in self.session.take_notifications() {
            out::notification(&mut self.io.out, &notification);
        }
    }

    /// Waits for input, unless another superuser evicts the session from its slot.
    async fn wait_in_reserved_slot(&mut self) -> WaitOutcome {
        if self.session.status() != TransactionStatus::Idle {
            return self.wait().await;
        }
        let slot = Arc::clone(&self.slot);
        tokio::select! {
            biased;
            woken = self.wait() => woken,
            () = slot.taken_over() => {
                self.send_termination(
                    SqlError::new(
                        SqlState::IDLE_SESSION_TIMEOUT,
                        "terminating idle connection, as a superuser needs its slot",
                    )
                    .with_detail("All connections are in use, and the last ones are reserved for superusers."),
                );
                WaitOutcome::Closed
            }
        }
    }

    /// Sends the FATAL error that ends the session.
    fn send_termination(&mut self, mut error: SqlError) {
        error.0.severity = Severity::Fatal;
        out::error(&mut self.io.out, &error);
    }

    /// Processes all complete frames in the input buffer.
    async fn process_frames(&mut self) -> Next {
        let mut frame_count = 0_usize;
        loop {
            if self.io.closed {
                return Next::Close;
            }
            if self.io.must_end() {
                return Next::Continue;
            }
            let mut frame = match self.io.take_frame() {
                Ok(Some(frame)) if is_long(&frame) => {
                    scheduling::move_to_pool().await;
                    frame
                }
                Ok(Some(frame)) => frame,
                Ok(None) => return Next::Continue,
                Err(e) => {
                    self.send_termination(e);
                    return Next::Close;
                }
            };
            // A long pipeline of short statements must not block the thread's other sessions.
            if frame_count.is_multiple_of(STATEMENT_FRAMES) || frame.kind == b'Q' {
                scheduling::yield_if_long().await;
            }
            frame_count += 1;
            // Only `exit_on_error` ends a session from within.
            if self.frame(&mut frame).await == Next::Close || (self.ending && !self.io.must_end()) {
                return Next::Close;
            }
        }
    }

    async fn frame(&mut self, frame: &mut Frame) -> Next {
        if self.skipping && !matches!(frame.kind, b'S' | b'X') {
            return Next::Continue;
        }
        if frame.kind == b'F' {
            Box::pin(self.function_call(frame)).await;
            self.sync().await;
            return Next::Continue;
        }
        let encoding = (!frame.body.is_ascii()).then(|| self.session.client_encoding());
        let message = match frame.decode(encoding.flatten()) {
            Ok(message) => message,
            Err(e) if frame.kind == b'Q' => {
                self.report(e);
                self.ready().await;
                return Next::Continue;
            }
            // As PostgreSQL: COPY frames outside COPY are dropped, whatever they hold.
            Err(_) if matches!(frame.kind, b'd' | b'c' | b'f') => return Next::Continue,
            Err(e) => {
                // PostgreSQL looks the statement of a Bind up before it reads the rest.
                let unknown = frame
                    .bound_statement()
                    .and_then(|name| self.session.describe_statement(name).err());
                self.fail_batch(unknown.unwrap_or(e));
                return Next::Continue;
            }
        };
        let last_bind = self.last_bind.take();
        let done = match message {
            Frontend::Query(query) => {
                Box::pin(self.query(&query.query)).await;
                self.ready().await;
                Ok(())
            }
            Frontend::Parse(parse) => self.parse(parse).await,
            Frontend::Bind(bind) => self.bind(bind).await,
            Frontend::Describe(describe) => {
                self.last_bind = last_bind;
                self.describe(&describe)
            }
            Frontend::Execute(execute) => {
                let portal = execute.name.as_deref().unwrap_or_default();
                let rows_max = usize::try_from(execute.max_rows).unwrap_or(0);
                let done = self.execute(portal, rows_max).await;
                done.inspect_err(|error| self.retract_stale_bind(last_bind, portal, error))
            }
            Frontend::Close(close) => {
                self.close(&close);
                Ok(())
            }
            Frontend::Flush(_) => {
                self.io.flush().await;
                Ok(())
            }
            Frontend::Sync(_) => {
                self.sync().await;
                Ok(())
            }
            Frontend::Terminate(_) => return Next::Close,
            // Only the messages of COPY remain.
            _ => Ok(()),
        };
        if let Err(e) = done {
            self.fail_batch(e);
        }
        Next::Continue
    }

    /// Records the statistics of a finished statement; `rows` is `None` after an error.
    pub(crate) fn note_end(&mut self, began: Instant, rows: Option<u64>) {
        let duration = began.elapsed();
        self.metrics.statement_times.observe(duration);
        self.session.note_end(duration, rows);
    }

    /// Sends an error, reports the failure to the session, and drops the execution state of all portals.
    pub(crate) fn report(&mut self, error: SqlError) {
        self.metrics.errors.add();
        self.session.note_error(&error);
        // As in PostgreSQL, the termination error replaces the statement's own.
        let is_interrupted = matches!(
            error.state,
            SqlState::QUERY_CANCELED | SqlState::CONNECTION_FAILURE
        );
        self.ending |= is_interrupted && self.io.must_end();
        if !self.ending {
            self.write_notices_and_parameters();
            let timeout = is_interrupted
                .then(|| self.session.transaction_timeout_error())
                .flatten();
            self.ending = timeout.is_some() || self.session.exits_on_error();
            let error = timeout.unwrap_or_else(|| self.session.redacted(error));
            match self.ending {
                true => self.send_termination(error),
                false => out::error(&mut self.io.out, &error),
            }
        }
        self.session.fail();
        self.drop_portals();
    }

    /// Reports an error in the extended protocol, and starts dropping frames up to the next Sync.
    fn fail_batch(&mut self, error: SqlError) {
        self.report(error);
        self.skipping = true;
    }

    async fn sync(&mut self) {
        self.skipping = false;
        if !std::mem::take(&mut self.is_finished_early)
            && let Err(e) = self.session.finish().await
        {
            self.report(e);
        }
        self.ready().await;
    }

    /// Sends ReadyForQuery and flushes.
    async fn ready(&mut self) {
        if self.ending {
            return;
        }
        let status = self.session.status();
        match status {
            TransactionStatus::Idle => self.drop_portals(),
            TransactionStatus::Failed => Box::pin(self.session.undo_failed_savepoint()).await,
            _ => {}
        }
        self.write_notices_and_parameters();
        self.write_notifications();
        self.session.report_idle();
        out::ready(&mut self.io.out, status);
        self.io.flush().await;
    }

    /// Notices and changed parameters that the session has gathered.
    pub(crate) fn write_notices_and_parameters(&mut self) {
        for message in self.session.take_messages() {
            if matches!(message, SideMessage::Parameter("client_encoding", _)) {
                self.io.set_encoding(self.session.client_encoding());
            }
            out::side_message(&mut self.io.out, &message);
        }
    }

    pub(crate) fn drop_portals(&mut self) {
        self.unnamed = None;
        if !self.portals.is_empty() {
            self.portals.clear();
        }
    }
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|s| (*s).to_owned());
    let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
    text.unwrap_or_else(|| "panic".to_owned())
}
