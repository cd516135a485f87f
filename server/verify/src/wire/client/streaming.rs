//! COPY of any size in both directions, and the description of a query's result.
//!
//! Only one message is in memory at a time. A caller that abandons a COPY must drop the client, which makes
//! the server roll back.

use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

use super::super::error::{ServerError, WireError};
use super::super::frame::{Frame, message};
use super::{
    Client, Column, Outcome, columns_and_typmods, parse_message, query_message, unexpected,
};

/// A blocked write of COPY data pauses this often to read. Otherwise a server that is blocked on sending
/// notices would never take the data.
const READ_INTERVAL: Duration = Duration::from_millis(100);

impl Client {
    /// The result columns of one statement with their typmods. The statement does not run.
    ///
    /// # Errors
    /// As [`Client::query_all`].
    pub fn describe(&mut self, sql: &str) -> Result<Vec<(Column, i32)>, WireError> {
        let (describe, sync) = (message(b'D', b"S\0"), message(b'S', &[]));
        self.send(&[parse_message(sql), describe, sync].concat())?;
        let description = self.wait_for(b"Tn")?;
        self.collect(None)?;
        Ok(columns_and_typmods(&description.body))
    }

    /// Starts a `COPY FROM STDIN` or `COPY TO STDOUT`. [`Client::write_copy`] and [`Client::end_copy`] continue
    /// the first, [`Client::read_copy`] the second.
    ///
    /// # Errors
    /// As [`Client::query_all`].
    pub fn begin_copy(&mut self, sql: &str) -> Result<(), WireError> {
        self.send(&query_message(sql))?;
        self.wait_for(b"GH").map(drop)
    }

    /// Sends a piece of COPY data.
    ///
    /// # Errors
    /// As [`Client::query_all`]; the server's error may concern an earlier piece, and ends the COPY.
    pub fn write_copy(&mut self, data: &[u8]) -> Result<(), WireError> {
        self.send_while_reading(&message(b'd', data))
    }

    /// Ends the data, and waits for the result of the COPY.
    ///
    /// # Errors
    /// As [`Client::query_all`].
    pub fn end_copy(&mut self) -> Result<Outcome, WireError> {
        self.send_while_reading(&message(b'c', &[]))?;
        Ok(self.collect(None)?.pop().unwrap_or_default())
    }

    /// The next row of COPY data; `None` once the statement has succeeded.
    ///
    /// # Errors
    /// As [`Client::query_all`].
    pub fn read_copy(&mut self) -> Result<Option<Vec<u8>>, WireError> {
        match self.wait_for(b"dc")? {
            Frame { kind: b'd', body } => Ok(Some(body)),
            _ => self.collect(None).map(|_| None),
        }
    }

    /// The next frame of one of these kinds.
    fn wait_for(&mut self, kinds: &[u8]) -> Result<Frame, WireError> {
        loop {
            let frame = self.next_frame()?;
            match frame.kind {
                kind if kinds.contains(&kind) => return Ok(frame),
                b'E' => return Err(self.failure(&frame)),
                b'N' => self.report_notice(&frame.body),
                b'1' | b't' | b'S' | b'A' => {}
                other => {
                    self.dead = true;
                    return Err(unexpected(other));
                }
            }
        }
    }

    /// The error of an ErrorResponse, once the session is ready again or dead.
    fn failure(&mut self, frame: &Frame) -> WireError {
        // A connection that ends meanwhile marks the session dead, and the server's error tells why.
        let _ = self.collect(None);
        ServerError::parse(&frame.body).into()
    }

    /// Sends a whole message, even if an error arrives meanwhile: the server discards it then.
    ///
    /// Invariant: nothing is read once the message is sent, since the answer to CopyDone belongs to the caller.
    fn send_while_reading(&mut self, mut rest: &[u8]) -> Result<(), WireError> {
        let (deadline, mut error) = (self.deadline(), None);
        self.set_write_timeout(READ_INTERVAL)?;
        loop {
            if error.is_none() {
                error = self.poll_error()?;
            }
            match self.write_some(&mut rest) {
                Ok(()) => break,
                Err(blocked) if is_blocked(&blocked) && Instant::now() < deadline => {}
                Err(failed) => {
                    let failed = self.write_failure(failed);
                    let reason = error.or_else(|| self.poll_error().ok()?);
                    return Err(
                        reason.map_or(failed, |frame| ServerError::parse(&frame.body).into())
                    );
                }
            }
        }
        self.set_write_timeout(self.address.wait_max)?;
        error.map_or(Ok(()), |frame| Err(self.failure(&frame)))
    }

    /// Reads the frames that have arrived during COPY, up to an ErrorResponse.
    fn poll_error(&mut self) -> Result<Option<Frame>, WireError> {
        loop {
            let frame = self.reader.poll(self.stream.as_mut());
            match frame.inspect_err(|_| self.dead = true)? {
                Some(frame) if frame.kind == b'N' => self.report_notice(&frame.body),
                Some(frame) if frame.kind != b'E' => {}
                error => return Ok(error),
            }
        }
    }

    /// Writes and flushes `rest`. After an error, it holds the bytes that are not written.
    fn write_some(&mut self, rest: &mut &[u8]) -> io::Result<()> {
        while !rest.is_empty() {
            match self.stream.write(rest)? {
                0 => return Err(ErrorKind::WriteZero.into()),
                count => *rest = rest.get(count..).unwrap_or_default(),
            }
        }
        self.stream.flush()
    }

    fn set_write_timeout(&self, timeout: Duration) -> Result<(), WireError> {
        let socket = self.stream.socket();
        socket
            .set_write_timeout(Some(timeout))
            .map_err(WireError::Io)
    }
}

fn is_blocked(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted
    )
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};

    use super::super::super::{Address, Transport};
    use super::*;

    /// A server whose next answer has arrived by the time that a write returns.
    #[derive(Debug)]
    struct InstantServer {
        answers: VecDeque<Vec<u8>>,
        arrived: VecDeque<u8>,
        socket: TcpStream,
    }

    impl Read for InstantServer {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            match self.arrived.is_empty() {
                true => Err(ErrorKind::WouldBlock.into()),
                false => self.arrived.read(buffer),
            }
        }
    }

    impl Write for InstantServer {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.arrived
                .extend(self.answers.pop_front().unwrap_or_default());
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl Transport for InstantServer {
        fn socket(&self) -> &TcpStream {
            &self.socket
        }
    }

    #[test]
    fn an_immediate_answer_to_the_end_of_the_data_is_not_lost() {
        let ready = message(b'Z', b"I");
        let done = [message(b'C', b"COPY 1\0"), ready.clone()].concat();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = Address::local(listener.local_addr().unwrap().port());
        let server = InstantServer {
            answers: [ready, message(b'G', &[0; 3]), Vec::new(), done].into(),
            arrived: VecDeque::new(),
            socket: address.dial().unwrap(),
        };
        let mut client =
            Client::start(Box::new(server), &address, &[], |_| Ok(Vec::new())).unwrap();
        client.begin_copy("COPY t FROM STDIN").unwrap();
        client.write_copy(b"1\n").unwrap();
        assert_eq!(client.end_copy().unwrap().affected(), 1);
    }
}
