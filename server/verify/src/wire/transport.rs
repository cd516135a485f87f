//! [`Transport`]: the byte stream below a session, so that a caller can add TLS.

use std::fmt::Debug;
use std::io::{Read, Write};
use std::net::TcpStream;

/// A byte stream over one socket.
///
/// The socket's timeouts and its non-blocking mode apply to each call. A call that fails with `WouldBlock`
/// loses no bytes and can be repeated. Written bytes may be buffered until `flush`, and a read never waits
/// for them to be sent.
pub trait Transport: Read + Write + Debug + Send + Sync {
    /// The socket, for its options only.
    fn socket(&self) -> &TcpStream;
}

impl Transport for TcpStream {
    fn socket(&self) -> &TcpStream {
        self
    }
}
