//! The socket of a connection with its input and output buffers.
//!
//! While a statement runs, [`Io::run_cancellable`] keeps reading: new input is buffered, and a disconnect or a
//! shutdown of the node cancels the statement.

use std::future::{Future, poll_fn};
use std::io::ErrorKind;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use pontoon_sql::SqlError;
use pontoon_sql::engine::Termination;
use pontoon_sql::session::CancelHandle;
use pontoon_sql::types::encoding::Encoding;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;

use super::frames::{Frame, Framer};
use super::shutdown::Shutdown;

/// An output buffer that has grown beyond this is freed after a flush.
const OUT_BYTES_KEPT: usize = 1 << 20;
/// Output over this is written even before Sync.
pub(crate) const FLUSH_BYTES: usize = 64 << 10;
/// Space reserved in the input buffer for a read.
const READ_BYTES: usize = 8 << 10;
/// Buffers of an idle connection larger than this are given back.
const IDLE_BUFFER_BYTES_MAX: usize = 16 << 10;
/// Maximum bytes read ahead while a statement runs.
const READ_AHEAD_BYTES_MAX: usize = 1 << 20;

/// A byte stream to a client.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// Why waiting for input ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum WaitOutcome {
    /// There is more input.
    Input,
    /// The session may have notifications.
    Notified,
    /// The client closed the connection, or it broke.
    Closed,
    /// The node is shutting down, or the session is terminated.
    Shutdown,
}

/// A position in the output buffer.
#[derive(Clone, Copy)]
pub(crate) struct OutputMark {
    generation: u64,
    length: usize,
}

/// Socket and buffers.
pub(crate) struct Io<S> {
    socket: S,
    /// Bytes received and not yet decoded.
    pub(crate) input: BytesMut,
    framer: Framer,
    /// To be sent.
    pub(crate) out: BytesMut,
    /// The client's encoding, unless that is UTF-8.
    encoding: Option<Encoding>,
    /// The length of the start of `out` that is already in the client's encoding.
    converted: usize,
    /// Counts the conversions and flushes of `out`, which void an [`OutputMark`].
    generation: u64,
    shutdown: Shutdown,
    /// Signals that another session has terminated this one.
    pub(crate) termination: Termination,
    /// The client is gone; nothing more is read or written.
    pub(crate) closed: bool,
}

/// Writes and flushes `out`, and removes from it what is written.
fn poll_write_all(
    socket: &mut impl Stream,
    out: &mut BytesMut,
    cx: &mut Context<'_>,
) -> Poll<std::io::Result<()>> {
    while !out.is_empty() {
        match ready!(Pin::new(&mut *socket).poll_write(cx, out))? {
            0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
            count => out.advance(count),
        }
    }
    Pin::new(socket).poll_flush(cx)
}

impl<S: Stream> Io<S> {
    /// Wraps a socket and the input already read from it.
    pub(crate) fn new(socket: S, input: BytesMut, shutdown: watch::Receiver<bool>) -> Self {
        Self {
            socket,
            input,
            framer: Framer::default(),
            out: BytesMut::new(),
            encoding: None,
            converted: 0,
            generation: 0,
            shutdown: Shutdown::new(shutdown),
            termination: Termination::default(),
            closed: false,
        }
    }

    /// Whether the node shuts down or the session is terminated.
    pub(crate) fn must_end(&self) -> bool {
        self.shutdown.has_begun() || self.termination.is_requested()
    }

    /// The next complete frame of the input.
    pub(crate) fn take_frame(&mut self) -> Result<Option<Frame>, SqlError> {
        self.framer.take(&mut self.input)
    }

    /// Waits for more input.
    pub(crate) async fn wait(&mut self) -> WaitOutcome {
        if self.closed {
            return WaitOutcome::Closed;
        }
        if self.must_end() {
            return WaitOutcome::Shutdown;
        }
        self.input.reserve(READ_BYTES);
        tokio::select! {
            biased;
            read = self.socket.read_buf(&mut self.input) => match read {
                Ok(n) if n > 0 => WaitOutcome::Input,
                _ => {
                    self.closed = true;
                    WaitOutcome::Closed
                }
            },
            () = self.shutdown.begun() => WaitOutcome::Shutdown,
            () = self.termination.requested() => WaitOutcome::Shutdown,
        }
    }

    /// Waits for at most `limit` until the input has a frame's header, which is the whole of a Sync.
    pub(crate) async fn await_frame(&mut self, limit: Duration) {
        let reading = async {
            while self.input.len() < 5 && matches!(self.wait().await, WaitOutcome::Input) {}
        };
        let _ = tokio::time::timeout(limit, reading).await;
    }

    /// Gives back memory that an idle connection does not need.
    pub(crate) fn shrink(&mut self) {
        if self.input.is_empty() && self.input.capacity() > IDLE_BUFFER_BYTES_MAX {
            self.input = BytesMut::new();
        }
        if self.out.is_empty() && self.out.capacity() > IDLE_BUFFER_BYTES_MAX {
            self.out = BytesMut::new();
        }
    }

    /// Converts the output so far to the encoding that was in effect, and sets the one for further output.
    pub(crate) fn set_encoding(&mut self, encoding: Option<Encoding>) {
        if let Some(earlier) = std::mem::replace(&mut self.encoding, encoding) {
            let frames = self.out.get(self.converted..).unwrap_or_default().to_vec();
            self.out.truncate(self.converted);
            super::transcode::outgoing(&frames, earlier, &mut self.out);
        }
        self.converted = self.out.len();
        self.generation += 1;
    }

    /// The current end of the output.
    pub(crate) fn mark(&self) -> OutputMark {
        OutputMark {
            generation: self.generation,
            length: self.out.len(),
        }
    }

    /// Discards the output after `mark`, unless it has been converted or sent.
    pub(crate) fn retract(&mut self, mark: OutputMark) {
        if mark.generation == self.generation {
            self.out.truncate(mark.length);
        }
    }

    /// Writes all output.
    pub(crate) async fn flush(&mut self) {
        self.set_encoding(self.encoding);
        self.converted = 0;
        if !self.out.is_empty() {
            if !self.closed {
                let sent = async {
                    self.socket.write_all(&self.out).await?;
                    self.socket.flush().await
                };
                // A client that does not read cannot keep a terminated session alive.
                self.closed = tokio::select! {
                    biased;
                    sent = sent => sent.is_err(),
                    () = self.termination.requested() => true,
                };
            }
            self.out.clear();
            if self.out.capacity() > OUT_BYTES_KEPT {
                self.out = BytesMut::new();
            }
        }
    }

    /// Reads what has arrived, and writes output until all is sent, input arrives or `limit` passes. What remains
    /// may begin within a message: call [`Self::end_exchange`] before any other way of sending.
    pub(crate) async fn exchange(&mut self, limit: Duration) {
        self.set_encoding(self.encoding);
        let transfer = poll_fn(|cx| {
            self.input.reserve(READ_BYTES);
            let read = match self.input.len() < READ_AHEAD_BYTES_MAX {
                true => pin!(self.socket.read_buf(&mut self.input)).poll(cx)?,
                false => Poll::Pending,
            };
            if read == Poll::Ready(0) {
                return Poll::Ready(Err(ErrorKind::UnexpectedEof.into()));
            }
            match poll_write_all(&mut self.socket, &mut self.out, cx) {
                Poll::Pending => read.map(|_| Ok(())),
                written => written,
            }
        });
        self.closed |= matches!(tokio::time::timeout(limit, transfer).await, Ok(Err(_)));
        self.converted = self.out.len();
    }

    /// Sends the rest of the output, or gives the client up after `limit`.
    pub(crate) async fn end_exchange(&mut self, limit: Duration) {
        if tokio::time::timeout(limit, self.flush()).await.is_err() {
            self.closed = true;
            self.out.clear();
        }
    }

    /// Flushes if the output has reached the size threshold.
    pub(crate) async fn flush_if_large(&mut self) {
        if self.out.len() >= FLUSH_BYTES {
            self.flush().await;
        }
    }

    /// Runs `work` to its end, and signals `cancel` if the client disconnects or the node shuts down.
    pub(crate) async fn run_cancellable<F: Future>(
        &mut self,
        cancel: &CancelHandle,
        work: F,
    ) -> F::Output {
        let mut work = pin!(work);
        // The usual case: the work completes at once, without a poll of the socket or the shutdown signal.
        if let Poll::Ready(done) = futures::poll!(work.as_mut()) {
            return done;
        }
        let mut saw_shutdown = false;
        loop {
            let may_read = !self.closed && self.input.len() < READ_AHEAD_BYTES_MAX;
            if may_read && self.input.capacity() == self.input.len() {
                self.input.reserve(READ_BYTES);
            }
            tokio::select! {
                biased;
                done = work.as_mut() => return done,
                read = self.socket.read_buf(&mut self.input), if may_read => {
                    if !matches!(read, Ok(n) if n > 0) {
                        self.closed = true;
                        cancel.cancel();
                    }
                }
                () = self.shutdown.begun(), if !saw_shutdown => {
                    saw_shutdown = true;
                    cancel.cancel();
                }
            }
        }
    }

    /// Flushes and shuts down the socket.
    pub(crate) async fn close(&mut self) {
        self.flush().await;
        // The client may be gone already: nothing is left to do then.
        tokio::select! {
            biased;
            _ = self.socket.shutdown() => {}
            () = self.termination.requested() => {}
        }
    }
}
