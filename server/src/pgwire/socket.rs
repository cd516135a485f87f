//! A client's socket, and disconnect detection for CPU-bound statements.
//!
//! A CPU-bound session does not read its socket, so it would miss a disconnect. But the socket's tokio
//! reactor runs on another thread meanwhile and records the event in the socket's readiness, which
//! [`DisconnectProbe`] reads from any thread without a system call and without consuming input.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use futures::FutureExt;
use parking_lot::Mutex;
use pontoon_sql::types::context::backend::Endpoints;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

/// A client's socket.
pub(crate) struct Socket {
    reader: OwnedReadHalf,
    /// Shared with the [`DisconnectProbe`], since either half reports the readiness of the whole socket. The
    /// probe locks it only while the session computes.
    writer: Arc<Mutex<OwnedWriteHalf>>,
}

/// Detects that the client of a [`Socket`] has disconnected.
pub(crate) struct DisconnectProbe(Weak<Mutex<OwnedWriteHalf>>);

impl Socket {
    /// Wraps a TCP stream.
    pub(crate) fn new(socket: TcpStream) -> Self {
        let (reader, writer) = socket.into_split();
        Self {
            reader,
            writer: Arc::new(Mutex::new(writer)),
        }
    }

    /// The disconnect detector for this socket.
    pub(crate) fn disconnect_probe(&self) -> DisconnectProbe {
        DisconnectProbe(Arc::downgrade(&self.writer))
    }

    /// Waits for bytes and copies them without taking them.
    pub(crate) async fn peek(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.reader.peek(bytes).await
    }

    pub(crate) fn endpoints(&self) -> io::Result<Endpoints> {
        Ok(Endpoints {
            client: self.reader.peer_addr()?,
            server: self.reader.local_addr()?,
        })
    }
}

impl DisconnectProbe {
    /// Whether the client has closed the connection, or it broke.
    pub(crate) fn is_hung_up(&self) -> bool {
        let Some(socket) = self.0.upgrade() else {
            return true;
        };
        let socket = socket.lock();
        // Completes at once if the reactor has recorded an event.
        let readiness = socket.ready(Interest::READABLE).now_or_never();
        readiness.is_some_and(|ready| ready.is_ok_and(|ready| ready.is_read_closed()))
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.reader).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.writer.lock()).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.writer.lock()).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.writer.lock()).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.writer.lock()).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_disconnect_is_detected_despite_unread_input() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut client = TcpStream::connect(address).await.unwrap();
        let mut socket = Socket::new(listener.accept().await.unwrap().0);
        let probe = socket.disconnect_probe();
        client.write_all(b"words").await.unwrap();
        assert_eq!(socket.read_u8().await.unwrap(), b'w');
        assert!(!probe.is_hung_up());
        drop(client);
        let noticed = async {
            while !probe.is_hung_up() {
                tokio::task::yield_now().await;
            }
        };
        let noticed = tokio::time::timeout(Duration::from_secs(30), noticed);
        noticed.await.expect("the end of the connection is noted");
        let mut rest = Vec::new();
        socket.read_to_end(&mut rest).await.unwrap();
        assert_eq!(rest, b"ords");
        drop(socket);
        assert!(probe.is_hung_up());
    }
}
