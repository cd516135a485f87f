//! One session: start-up, simple and extended requests, COPY, cancel.
//!
//! A simple or extended request ends at ReadyForQuery or marks the session dead; a dead session must be
//! replaced ([`Client::is_dead`]). Nothing here retries.

use std::io::{self, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use super::error::{ServerError, WireError};
use super::frame::{Frame, FrameReader, message, startup_message};

/// The server, user, database and timeout of a connection.
#[derive(Debug, Clone)]
pub struct Address {
    /// Host name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Role.
    pub user: String,
    /// Database.
    pub database: String,
    /// How long any single answer may take.
    pub wait_max: Duration,
}

impl Address {
    /// User `postgres`, database `postgres` on the loopback, with a 30 s timeout.
    pub fn local(port: u16) -> Self {
        Self {
            host: "127.0.0.1".to_owned(),
            port,
            user: "postgres".to_owned(),
            database: "postgres".to_owned(),
            wait_max: Duration::from_secs(30),
        }
    }

    /// A plain TCP connection to the server, nothing sent yet.
    ///
    /// Fails with `Io` if all addresses of the host refuse the connection.
    pub fn dial(&self) -> Result<TcpStream, WireError> {
        let addresses = (self.host.as_str(), self.port).to_socket_addrs();
        let mut dialed = Err(io::Error::new(io::ErrorKind::NotFound, "no such host"));
        for address in addresses.map_err(WireError::Io)? {
            dialed = dialed.or_else(|_| TcpStream::connect_timeout(&address, self.wait_max));
        }
        let stream = dialed.map_err(WireError::Io)?;
        stream.set_nodelay(true).map_err(WireError::Io)?;
        stream
            .set_write_timeout(Some(self.wait_max))
            .map_err(WireError::Io)?;
        Ok(stream)
    }
}

impl From<Address> for pontoon_client::Address {
    fn from(address: Address) -> Self {
        Self {
            host: address.host,
            port: address.port,
            user: address.user,
            database: address.database,
            wait_max: address.wait_max,
        }
    }
}

/// A result column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    /// Output name.
    pub name: String,
    /// Type oid.
    pub type_oid: u32,
}

/// The answer to one statement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcome {
    /// `None` for a statement without a result set; an empty result has its columns.
    pub columns: Option<Vec<Column>>,
    /// Rows in text form; `None` is NULL.
    pub rows: Vec<Vec<Option<String>>>,
    /// The output of COPY TO STDOUT.
    pub copied: Vec<u8>,
    /// The command tag, such as `INSERT 0 1`.
    pub tag: String,
}

impl Outcome {
    /// The number at the end of the command tag, or 0.
    pub fn affected(&self) -> u64 {
        self.tag
            .rsplit(' ')
            .next()
            .and_then(|word| word.parse().ok())
            .unwrap_or(0)
    }
}

/// One open session.
#[derive(Debug)]
pub struct Client {
    stream: TcpStream,
    reader: FrameReader,
    address: Address,
    pid: i32,
    /// The cancel key from BackendKeyData.
    secret: Vec<u8>,
    status: u8,
    dead: bool,
}

impl Client {
    /// Connects and waits until the session is ready.
    ///
    /// Fails with the server's error or the socket's.
    pub fn connect(address: &Address) -> Result<Self, WireError> {
        Self::connect_with(address, &[])
    }

    /// As [`Client::connect`], with further start-up parameters.
    ///
    /// # Errors
    /// As [`Client::connect`].
    pub fn connect_with(address: &Address, extra: &[(&str, &str)]) -> Result<Self, WireError> {
        let mut client = Self {
            stream: address.dial()?,
            reader: FrameReader::new(),
            address: address.clone(),
            pid: 0,
            secret: Vec::new(),
            status: b'I',
            dead: false,
        };
        let mut parameters = vec![
            ("user", address.user.as_str()),
            ("database", address.database.as_str()),
            ("client_encoding", "UTF8"),
        ];
        parameters.extend_from_slice(extra);
        client.send(&startup_message(&parameters))?;
        let deadline = client.deadline();
        loop {
            let frame = client.receive(deadline)?;
            match frame.kind {
                b'R' => client.send(&clear_text_answer(&frame.body)?)?,
                b'K' => {
                    let (pid, secret) = frame.body.split_at(frame.body.len().min(4));
                    client.pid = be_i32(pid);
                    client.secret = secret.to_vec();
                }
                b'Z' => {
                    client.status = frame.body.first().copied().unwrap_or(b'I');
                    return Ok(client);
                }
                b'E' => return Err(ServerError::parse(&frame.body).into()),
                b'S' | b'N' | b'v' => {}
                other => return Err(unexpected(other)),
            }
        }
    }

    /// The transaction status of the last ReadyForQuery: `b'I'`, `b'T'` or `b'E'`.
    pub fn status(&self) -> u8 {
        self.status
    }

    /// The session can no longer be used.
    pub fn is_dead(&self) -> bool {
        self.dead
    }

    /// Sets how long each further answer may take.
    pub fn set_wait_max(&mut self, wait_max: Duration) {
        self.address.wait_max = wait_max;
    }

    /// The server's process number for this session.
    pub fn pid(&self) -> i32 {
        self.pid
    }

    /// Runs a string of statements with the simple protocol; one outcome a statement.
    ///
    /// # Errors
    /// The first error of the server (the session is ready again), or a dead session.
    pub fn query_all(&mut self, sql: &str) -> Result<Vec<Outcome>, WireError> {
        self.simple_with_copy(sql, None)
    }

    /// As [`Client::query_all`], with `data` as the input of COPY FROM STDIN.
    ///
    /// # Errors
    /// As [`Client::query_all`].
    pub fn simple_with_copy(
        &mut self,
        sql: &str,
        data: Option<&[u8]>,
    ) -> Result<Vec<Outcome>, WireError> {
        self.send(&query_message(sql))?;
        self.collect(data)
    }

    /// As [`Client::query_all`], but returns only the last outcome.
    ///
    /// # Errors
    /// As [`Client::query_all`].
    pub fn query(&mut self, sql: &str) -> Result<Outcome, WireError> {
        Ok(self.query_all(sql)?.pop().unwrap_or_default())
    }

    /// Runs one statement and returns the first value of its first row as text.
    ///
    /// # Errors
    /// As [`Client::query_all`].
    pub fn scalar(&mut self, sql: &str) -> Result<Option<String>, WireError> {
        let outcome = self.query(sql)?;
        Ok(outcome
            .rows
            .into_iter()
            .next()
            .and_then(|row| row.into_iter().next())
            .flatten())
    }

    /// Runs one statement with the extended protocol, parameters and results as text.
    ///
    /// # Errors
    /// As [`Client::query_all`].
    pub fn extended(
        &mut self,
        sql: &str,
        parameters: &[Option<&str>],
    ) -> Result<Outcome, WireError> {
        let mut out = parse_message(sql);
        out.extend(message(b'B', &bind_body("", "", parameters)));
        out.extend(message(b'D', b"P\0"));
        // Executes the unnamed portal without a row limit.
        out.extend(message(b'E', &[0, 0, 0, 0, 0]));
        out.extend(message(b'S', &[]));
        self.send(&out)?;
        Ok(self.collect(None)?.pop().unwrap_or_default())
    }

    /// Cancels this session's statement, over a second connection.
    ///
    /// # Errors
    /// When the second connection cannot be made.
    pub fn cancel(&self) -> Result<(), WireError> {
        let mut stream = self.address.dial()?;
        // The code of a CancelRequest.
        let mut body = 80_877_102_i32.to_be_bytes().to_vec();
        body.extend_from_slice(&self.pid.to_be_bytes());
        body.extend_from_slice(&self.secret);
        let length = u32::try_from(body.len() + 4).unwrap_or(u32::MAX);
        let mut out = length.to_be_bytes().to_vec();
        out.extend_from_slice(&body);
        stream.write_all(&out).map_err(WireError::Io)
    }

    /// Sends bytes as they are.
    ///
    /// # Errors
    /// When the socket refuses them; the session is then dead.
    pub fn send(&mut self, bytes: &[u8]) -> Result<(), WireError> {
        let written = self.stream.write_all(bytes);
        let flushed = written.and_then(|()| self.stream.flush());
        flushed.map_err(|error| self.write_failure(error))
    }

    /// The next frame, whatever it is.
    ///
    /// # Errors
    /// As [`FrameReader::next`]; the session is then dead.
    pub fn next_frame(&mut self) -> Result<Frame, WireError> {
        let deadline = self.deadline();
        self.receive(deadline)
    }

    /// Collects results until ReadyForQuery; `data` is the input of COPY FROM STDIN.
    ///
    /// # Errors
    /// As [`Client::query_all`].
    pub fn collect(&mut self, data: Option<&[u8]>) -> Result<Vec<Outcome>, WireError> {
        let deadline = self.deadline();
        let mut outcomes = Vec::new();
        let mut current = Outcome::default();
        let mut failure: Option<ServerError> = None;
        loop {
            let frame = match self.receive(deadline) {
                Ok(frame) => frame,
                Err(WireError::Closed) => {
                    return Err(failure.map_or(WireError::Closed, WireError::from));
                }
                Err(error) => return Err(error),
            };
            match frame.kind {
                b'T' => current.columns = Some(row_description(&frame.body)),
                b'D' => current.rows.push(data_row(&frame.body)),
                b'C' => {
                    let end = frame.body.len().saturating_sub(1);
                    current.tag =
                        String::from_utf8_lossy(frame.body.get(..end).unwrap_or_default()).into();
                    outcomes.push(std::mem::take(&mut current));
                }
                b'I' | b's' => outcomes.push(std::mem::take(&mut current)),
                b'E' => {
                    failure.get_or_insert_with(|| ServerError::parse(&frame.body));
                    current = Outcome::default();
                }
                b'Z' => {
                    self.status = frame.body.first().copied().unwrap_or(b'I');
                    return failure.map_or(Ok(outcomes), |error| Err(error.into()));
                }
                b'G' => self.feed(data)?,
                b'd' => current.copied.extend_from_slice(&frame.body),
                b'N' | b'1' | b'2' | b'3' | b'n' | b't' | b'H' | b'c' | b'S' | b'A' => {}
                other => {
                    self.dead = true;
                    return Err(unexpected(other));
                }
            }
        }
    }

    /// Answers CopyInResponse with `data`, or with CopyFail if there is none.
    fn feed(&mut self, data: Option<&[u8]>) -> Result<(), WireError> {
        let out = match data {
            Some(bytes) => {
                let mut out = message(b'd', bytes);
                out.extend(message(b'c', &[]));
                out
            }
            None => message(b'f', b"no data\0"),
        };
        self.send(&out)
    }

    /// Marks the session dead after a failed write.
    fn write_failure(&mut self, error: io::Error) -> WireError {
        self.dead = true;
        match error.kind() {
            io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset => WireError::Closed,
            _ => WireError::Io(error),
        }
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.address.wait_max
    }

    fn receive(&mut self, deadline: Instant) -> Result<Frame, WireError> {
        self.reader
            .next(&mut self.stream, deadline, self.address.wait_max)
            .inspect_err(|_| self.dead = true)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        if !self.dead {
            // The server notices a closed socket too; a failure here changes nothing.
            let _ = self.send(&message(b'X', &[]));
        }
    }
}

/// Answers AuthenticationOk (0) and AuthenticationCleartextPassword (3).
fn clear_text_answer(body: &[u8]) -> Result<Vec<u8>, WireError> {
    match be_i32(body.get(..4).unwrap_or_default()) {
        0 => Ok(Vec::new()),
        3 => {
            let password = std::env::var("PGPASSWORD").unwrap_or_default();
            Ok(message(b'p', &[password.as_bytes(), &[0]].concat()))
        }
        other => Err(WireError::Protocol(format!(
            "authentication method {other}"
        ))),
    }
}

fn query_message(sql: &str) -> Vec<u8> {
    message(b'Q', &[sql.as_bytes(), &[0]].concat())
}

/// A Parse message: the unnamed statement, its text, and no parameter types.
fn parse_message(sql: &str) -> Vec<u8> {
    message(b'P', &[&[0], sql.as_bytes(), &[0, 0, 0]].concat())
}

/// The body of a Bind message: all parameters and results in text format.
pub fn bind_body(portal: &str, statement: &str, parameters: &[Option<&str>]) -> Vec<u8> {
    let mut body = Vec::new();
    for name in [portal, statement] {
        body.extend_from_slice(name.as_bytes());
        body.push(0);
    }
    body.extend_from_slice(&[0, 0]);
    let count = u16::try_from(parameters.len()).unwrap_or(u16::MAX);
    body.extend_from_slice(&count.to_be_bytes());
    for parameter in parameters {
        match parameter {
            Some(text) => {
                let length = u32::try_from(text.len()).unwrap_or(u32::MAX);
                body.extend_from_slice(&length.to_be_bytes());
                body.extend_from_slice(text.as_bytes());
            }
            None => body.extend_from_slice(&(-1_i32).to_be_bytes()),
        }
    }
    body.extend_from_slice(&[0, 0]);
    body
}

fn unexpected(kind: u8) -> WireError {
    WireError::Protocol(format!("unexpected message {:?}", char::from(kind)))
}

fn be_i32(bytes: &[u8]) -> i32 {
    bytes.try_into().map(i32::from_be_bytes).unwrap_or_default()
}

/// Takes `count` bytes off the front of `rest`; fewer when fewer are left.
fn take<'a>(rest: &mut &'a [u8], count: usize) -> &'a [u8] {
    let (head, tail) = rest.split_at(count.min(rest.len()));
    *rest = tail;
    head
}

fn take_u16(rest: &mut &[u8]) -> usize {
    take(rest, 2)
        .try_into()
        .map(u16::from_be_bytes)
        .unwrap_or_default()
        .into()
}

/// The columns that a RowDescription names.
pub fn row_description(body: &[u8]) -> Vec<Column> {
    let mut rest = body;
    let count = take_u16(&mut rest);
    let mut columns = Vec::with_capacity(count);
    for _ in 0..count {
        let end = rest.iter().position(|b| *b == 0).unwrap_or(rest.len());
        let name = String::from_utf8_lossy(take(&mut rest, end)).into_owned();
        // Skips the name's terminator, the table's OID and the column number.
        take(&mut rest, 1 + 4 + 2);
        let type_oid = take(&mut rest, 4)
            .try_into()
            .map(u32::from_be_bytes)
            .unwrap_or_default();
        // Skips the type's size, the typmod and the format code.
        take(&mut rest, 2 + 4 + 2);
        columns.push(Column { name, type_oid });
    }
    columns
}

/// The values of a DataRow, read as text; `None` is NULL.
pub fn data_row(body: &[u8]) -> Vec<Option<String>> {
    let mut rest = body;
    let count = take_u16(&mut rest);
    let mut row = Vec::with_capacity(count);
    for _ in 0..count {
        let length = be_i32(take(&mut rest, 4));
        row.push(
            usize::try_from(length)
                .ok()
                .map(|length| String::from_utf8_lossy(take(&mut rest, length)).into_owned()),
        );
    }
    row
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_data_row_distinguishes_null_from_the_empty_string() {
        let body = [0, 3, 0, 0, 0, 1, b'x', 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0];
        assert_eq!(
            data_row(&body),
            [Some("x".to_owned()), None, Some(String::new())]
        );
    }

    #[test]
    fn affected_rows_are_parsed_from_the_command_tag() {
        let outcome = Outcome {
            tag: "INSERT 0 3".to_owned(),
            ..Outcome::default()
        };
        assert_eq!(outcome.affected(), 3);
        assert_eq!(Outcome::default().affected(), 0);
    }
}
